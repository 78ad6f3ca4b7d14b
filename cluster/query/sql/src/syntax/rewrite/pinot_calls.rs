//! Pinot's calls that have syntax of their own: operators written as functions, `STEPS(...)`, conditions inside strings.

use super::expr::{call, case, take, text};
use crate::error::{Result, SqlError};
use crate::syntax::dialect::parse;
use crate::syntax::visit::visit_expressions;
use cluster_statement::chain::{balanced, flatten};
use cluster_statement::options::split;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, SetExpr, UnaryOperator, Value,
};
use datafusion::sql::sqlparser::tokenizer::Span;
use shard_plan::function::canonical_name;
use std::ops::ControlFlow;

const MAX_CONDITION_DEPTH: usize = 16;
const MAX_CONDITION_BYTES: usize = 256 << 10;

/// Puts the arguments in the form that the function takes, or returns an expression that replaces the call.
pub(super) fn rewrite(name: &str, function: &mut Function, span: Span) -> Result<Option<Expr>> {
    if name == "groovy" || matches!(name, "clpdecode" | "clpencodedvarsmatch") {
        let what =
            if name == "groovy" { "Groovy; write a SQL expression" } else { "CLP; store the message as a STRING" };
        return Err(SqlError::validation(format!(
            "{} is not available, since Gamay does not support {what}",
            function.name
        )));
    }
    let is_plain = function.over.is_none() && function.filter.is_none() && function.within_group.is_empty();
    let Some(mut args) = arguments(function) else { return Ok(None) };
    let args = match (name, args.as_mut_slice()) {
        ("uuidv7", []) => vec![call("now", Vec::new(), span)],
        ("agomv", [periods]) => vec![take(periods), call("now", Vec::new(), span)],
        ("histogram", [value, Expr::Array(edges)]) => {
            // Pinot writes an infinite edge as "+Infinity".
            let edges: Vec<String> = edges.elem.iter().map(|edge| edge.to_string().replace(['"', '\''], "")).collect();
            vec![take(value), text(&edges.join(","))]
        }
        ("funnelcount", clauses) => match funnel_arguments(clauses)? {
            Some(args) => args,
            None => return Ok(None),
        },
        ("distinctcountthetasketch" | "distinctcountrawthetasketch", [_, _, conditions @ .., _]) => {
            for argument in conditions {
                if let Some(sql) = string(argument) {
                    **argument = condition(name, sql)?;
                }
            }
            return Ok(None);
        }
        ("filtermv", [array, predicate]) => {
            let mut args = vec![take(array)];
            let mut predicate = condition(name, string(predicate).ok_or_else(unsupported_predicate)?)?;
            prefix_notation(&mut predicate, &mut args).ok_or_else(unsupported_predicate)?;
            args
        }
        (_, args) if is_plain => return Ok(operator(name, args).map(|expr| Expr::Nested(Box::new(expr)))),
        _ => return Ok(None),
    };
    if let FunctionArguments::List(list) = &mut function.args {
        list.args = args.into_iter().map(|arg| FunctionArg::Unnamed(FunctionArgExpr::Expr(arg))).collect();
    }
    Ok(None)
}

fn arguments(function: &mut Function) -> Option<Vec<&mut Expr>> {
    let FunctionArguments::List(list) = &mut function.args else { return None };
    let expressions = list.args.iter_mut().map(|arg| match arg {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(expr),
        _ => None,
    });
    expressions.collect()
}

fn as_call(expr: &mut Expr) -> Option<(String, Vec<&mut Expr>)> {
    let Expr::Function(function) = expr else { return None };
    Some((canonical_name(&function.name.to_string()), arguments(function)?))
}

fn string(expr: &Expr) -> Option<&str> {
    let Expr::Value(value) = expr else { return None };
    if let Value::SingleQuotedString(text) = &value.value { Some(text) } else { None }
}

fn take_all(args: &mut [&mut Expr]) -> Vec<Expr> {
    args.iter_mut().map(|arg| take(arg)).collect()
}

fn operator(name: &str, args: &mut [&mut Expr]) -> Option<Expr> {
    let boxed = |expr: &mut Expr| Box::new(take(expr));
    let binary = |left: &mut Expr, op, right: &mut Expr| Expr::BinaryOp { left: boxed(left), op, right: boxed(right) };
    Some(match (name, args) {
        ("equals", [a, b]) => binary(a, BinaryOperator::Eq, b),
        ("notequals", [a, b]) => binary(a, BinaryOperator::NotEq, b),
        ("greaterthan", [a, b]) => binary(a, BinaryOperator::Gt, b),
        ("greaterthanorequal", [a, b]) => binary(a, BinaryOperator::GtEq, b),
        ("lessthan", [a, b]) => binary(a, BinaryOperator::Lt, b),
        ("lessthanorequal", [a, b]) => binary(a, BinaryOperator::LtEq, b),
        ("isnull", [a]) => Expr::IsNull(boxed(a)),
        ("isnotnull", [a]) => Expr::IsNotNull(boxed(a)),
        ("isdistinctfrom", [a, b]) => Expr::IsDistinctFrom(boxed(a), boxed(b)),
        ("isnotdistinctfrom", [a, b]) => Expr::IsNotDistinctFrom(boxed(a), boxed(b)),
        ("not", [a]) => Expr::UnaryOp { op: UnaryOperator::Not, expr: boxed(a) },
        ("and", all @ [_, _, ..]) => balanced(BinaryOperator::And, take_all(all)),
        ("or", all @ [_, _, ..]) => balanced(BinaryOperator::Or, take_all(all)),
        ("between", [a, low, high]) => {
            Expr::Between { expr: boxed(a), negated: false, low: boxed(low), high: boxed(high) }
        }
        ("in" | "notin", [a, list @ ..]) if !list.is_empty() => {
            Expr::InList { expr: boxed(a), list: take_all(list), negated: name == "notin" }
        }
        ("like" | "likevar", [a, pattern]) => {
            Expr::Like { negated: false, any: false, expr: boxed(a), pattern: boxed(pattern), escape_char: None }
        }
        ("case" | "casewhen", all @ [_, _, ..]) => {
            let (branches, otherwise) = all.as_chunks_mut();
            case(branches.iter_mut().map(|[when, then]| (take(when), take(then))).collect(), take_all(otherwise).pop())
        }
        _ => return None,
    })
}

/// `STEPS(a, b), CORRELATE_BY(key)` as `key, a, b`; `None` if there is no STEPS.
fn funnel_arguments(clauses: &mut [&mut Expr]) -> Result<Option<Vec<Expr>>> {
    if !clauses.iter_mut().any(|clause| as_call(clause).is_some_and(|(name, _)| name == "steps")) {
        return Ok(None);
    }
    let usage = || {
        SqlError::validation(
            "funnelcount takes STEPS(condition, ...), CORRELATE_BY(one key) and optionally SETTINGS with 'set', \
             'bitmap', 'sorted', 'partitioned', 'theta_sketch' or 'nominalEntries=N'",
        )
    };
    // Settings choose among Pinot's algorithms. The exact count is a valid answer for each of them.
    let is_setting = |setting: &str| {
        let key = canonical_name(setting.split('=').next().unwrap_or("").trim());
        matches!(key.as_str(), "set" | "bitmap" | "sorted" | "partitioned" | "thetasketch" | "nominalentries")
    };
    let (mut key, mut steps) = (None, Vec::new());
    for clause in clauses {
        let (name, mut args) = as_call(clause).ok_or_else(usage)?;
        match (name.as_str(), args.as_mut_slice()) {
            ("steps", all) if steps.is_empty() => steps = take_all(all),
            ("correlateby", [only]) if key.is_none() => key = Some(take(only)),
            ("settings", all) if all.iter().all(|setting| string(setting).is_some_and(is_setting)) => {}
            _ => return Err(usage()),
        }
    }
    steps.insert(0, key.ok_or_else(usage)?);
    Ok(Some(steps))
}

/// Parses a condition that was written as a string. It may not contain a query, whose tables the statement would hide.
fn condition(function: &str, sql: &str) -> Result<Expr> {
    let invalid = |reason: &str| SqlError::validation(format!("invalid condition '{sql:.80}' in {function}: {reason}"));
    if sql.len() > MAX_CONDITION_BYTES {
        return Err(invalid(&format!("the limit is {MAX_CONDITION_BYTES} bytes")));
    }
    let statement = split(format!("SELECT 1 WHERE ({sql}\n)").into(), Default::default());
    let parsed = statement.and_then(|mut statement| parse(&mut statement, MAX_CONDITION_DEPTH));
    let (_, mut query) = parsed.map_err(|error| invalid(&error.message))?;
    let condition = if let SetExpr::Select(select) = query.body.as_mut() { select.selection.take() } else { None };
    let condition =
        condition.filter(|_| query.to_string() == "SELECT 1").ok_or_else(|| invalid("expected one expression"))?;
    let found = visit_expressions(&condition, |expr| match expr {
        Expr::Subquery(_) | Expr::InSubquery { .. } | Expr::Exists { .. } => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    });
    if found.is_break() { Err(invalid("subqueries are not allowed")) } else { Ok(condition) }
}

fn unsupported_predicate() -> SqlError {
    SqlError::validation(
        "filtermv takes a string literal that tests v with a comparison, IN, BETWEEN, LIKE or REGEXP_LIKE, combined \
         with AND, OR and NOT, such as 'v > 1'",
    )
}

fn is_element(expr: &Expr) -> bool {
    matches!(expr, Expr::Identifier(name) if name.value.eq_ignore_ascii_case("v"))
}

/// Appends the predicate of `filterMv` as operators followed by their operands.
fn prefix_notation(predicate: &mut Expr, out: &mut Vec<Expr>) -> Option<()> {
    use BinaryOperator::{And, Eq, Gt, GtEq, Lt, LtEq, NotEq, Or};
    if let Some((op, operands)) = flatten(predicate) {
        *predicate = balanced(op, operands);
    }
    if let Expr::InList { negated: true, .. } | Expr::Between { negated: true, .. } | Expr::Like { negated: true, .. } =
        predicate
    {
        out.push(text("not"));
    }
    match predicate {
        Expr::Nested(inner) => prefix_notation(inner, out)?,
        Expr::UnaryOp { op: UnaryOperator::Not, expr } => {
            out.push(text("not"));
            prefix_notation(expr, out)?;
        }
        Expr::BinaryOp { left, op: op @ (And | Or), right } => {
            out.push(text(&op.to_string().to_lowercase()));
            prefix_notation(left, out)?;
            prefix_notation(right, out)?;
        }
        Expr::BinaryOp { left, op: op @ (Eq | NotEq | Lt | LtEq | Gt | GtEq), right } if is_element(left) => {
            out.extend([text(&op.to_string()), take(right)]);
        }
        Expr::Between { expr, low, high, .. } if is_element(expr) => {
            out.extend([text("and"), text(">="), take(low), text("<="), take(high)]);
        }
        Expr::InList { expr, list, .. } if is_element(expr) && !list.is_empty() => {
            let equals = |value| Expr::BinaryOp { left: expr.clone(), op: Eq, right: Box::new(value) };
            prefix_notation(&mut balanced(Or, list.drain(..).map(equals).collect()), out)?;
        }
        // Pinot's LIKE ignores case.
        Expr::Like { expr, pattern, any: false, escape_char: None, .. } if is_element(expr) => {
            out.extend([text("ilike"), take(pattern)]);
        }
        other => {
            let (name, mut args) = as_call(other).filter(|(name, _)| name == "regexplike")?;
            let [value, pattern] = args.as_mut_slice() else { return None };
            out.extend([text(&name), is_element(value).then(|| take(pattern))?]);
        }
    }
    Some(())
}
