//! Expressions.

use super::{Binder, direction, split_name};
use crate::error::{Error, Result};
use crate::eval::{like, regex};
use crate::functions::{self, Function, Returns};
use crate::limits::{copy, reserve};
use crate::plan::{Aggregate, Compare, Extra, Node, Pattern, Test, Typed};
use crate::types::Ty;
use crate::value::Value;
use sqlparser::ast::{
    self, AccessExpr, BinaryOperator, DuplicateTreatment, Expr, FunctionArg, FunctionArgExpr, FunctionArgumentClause,
    FunctionArguments, Spanned, Subscript, UnaryOperator, WindowType,
};
use std::rc::Rc;

fn boxed(node: Node) -> Box<Node> {
    Box::new(node)
}

fn truth(node: Node) -> Typed {
    Typed { node, ty: Ty::BOOL }
}

fn negated(value: Typed, negated: bool) -> Typed {
    if negated { truth(Node::Not(boxed(value.node))) } else { value }
}

pub(super) fn call(function: Function, args: Vec<Typed>) -> Typed {
    let first = args.first().map_or(Ty::TEXT, |arg| arg.ty);
    let ty = match function.ty {
        Returns::Ty(ty) => ty,
        Returns::First => first,
        Returns::Element => first.element().unwrap_or(Ty::TEXT),
    };
    let args = args.into_iter().map(|arg| arg.node).collect();
    Typed { node: Node::Call(function, args), ty }
}

/// What a column without an alias is called.
pub(super) fn output_name(expr: &Expr) -> String {
    let last =
        |name: &ast::ObjectName| split_name(name).map_or_else(|_| "?column?".to_owned(), |(_, n)| n.value.clone());
    match expr {
        Expr::Identifier(name) => name.value.clone(),
        Expr::CompoundIdentifier(parts) => parts.last().map(|part| part.value.clone()).unwrap_or_default(),
        Expr::Function(function) => last(&function.name).to_ascii_lowercase(),
        Expr::Nested(inner) | Expr::Collate { expr: inner, .. } => output_name(inner),
        Expr::Cast { expr, data_type, .. } => match output_name(expr) {
            name if name == "?column?" => data_type.to_string().to_ascii_lowercase(),
            name => name,
        },
        Expr::Case { .. } => "case".to_owned(),
        Expr::Exists { .. } => "exists".to_owned(),
        Expr::Array(_) => "array".to_owned(),
        Expr::CompoundFieldAccess { root, access_chain } => match access_chain.last() {
            Some(AccessExpr::Dot(field)) => output_name(field),
            _ => output_name(root),
        },
        _ => "?column?".to_owned(),
    }
}

impl Binder<'_, '_> {
    pub(super) fn expr(&mut self, expr: &Expr) -> Result<Typed> {
        reserve(size_of::<Node>())?;
        Ok(match expr {
            Expr::Identifier(name) => match self.column(std::slice::from_ref(name)) {
                // `current_schema` and its like need no brackets.
                Err(error) => match functions::find(&name.value.to_ascii_lowercase(), 0) {
                    Some(function) if name.quote_style.is_none() => call(function, Vec::new()),
                    _ => return Err(error),
                },
                column => column?,
            },
            Expr::CompoundIdentifier(parts) => self.column(parts)?,
            Expr::CompoundFieldAccess { root, access_chain } => self.access(root, access_chain)?,
            Expr::Nested(inner) | Expr::Collate { expr: inner, .. } => self.expr(inner)?,
            Expr::Value(value) => self.literal(&value.value)?,
            Expr::TypedString(typed) => {
                let value = self.literal(&typed.value.value)?;
                self.cast(value, &typed.data_type.to_string())?
            }
            Expr::Cast { expr, data_type, .. } => {
                let value = self.expr(expr)?;
                self.cast(value, &data_type.to_string()).map_err(|error| error.at(expr.span().start))?
            }
            Expr::IsNull(inner) => truth(Node::IsNull(boxed(self.expr(inner)?.node))),
            Expr::IsNotNull(inner) => negated(truth(Node::IsNull(boxed(self.expr(inner)?.node))), true),
            Expr::IsTrue(inner) => truth(Node::Is(boxed(self.expr(inner)?.node), true)),
            Expr::IsNotTrue(inner) => negated(truth(Node::Is(boxed(self.expr(inner)?.node), true)), true),
            Expr::IsFalse(inner) => truth(Node::Is(boxed(self.expr(inner)?.node), false)),
            Expr::IsNotFalse(inner) => negated(truth(Node::Is(boxed(self.expr(inner)?.node), false)), true),
            Expr::IsDistinctFrom(left, right) | Expr::IsNotDistinctFrom(left, right) => {
                let same = truth(Node::Same(boxed(self.expr(left)?.node), boxed(self.expr(right)?.node)));
                negated(same, matches!(expr, Expr::IsDistinctFrom(..)))
            }
            Expr::UnaryOp { op: UnaryOperator::Not, expr } => negated(self.expr(expr)?, true),
            Expr::UnaryOp { op: UnaryOperator::Plus, expr } => self.expr(expr)?,
            Expr::UnaryOp { op: UnaryOperator::Minus, expr } => {
                let zero = Typed { node: Node::Value(Value::Int(0)), ty: Ty::INT4 };
                let value = self.expr(expr)?;
                let ty = value.ty;
                Typed { ty, ..arithmetic(&BinaryOperator::Minus, zero, value)? }
            }
            Expr::BinaryOp { left, op, right } => self.binary(left, op, right)?,
            Expr::AnyOp { left, compare_op, right, .. } => self.quantified(left, compare_op, right, false)?,
            Expr::AllOp { left, compare_op, right } => self.quantified(left, compare_op, right, true)?,
            Expr::InList { expr, list, negated: not } => {
                let left = boxed(self.expr(expr)?.node);
                let values = list.iter().map(|value| Ok(self.expr(value)?.node)).collect::<Result<_>>()?;
                let values = boxed(Node::Array(values));
                negated(truth(Node::Quantified { left, test: Test::Compare(Compare::Eq), values, all: false }), *not)
            }
            Expr::InSubquery { expr, subquery, negated: not } => {
                let left = boxed(self.expr(expr)?.node);
                let values = boxed(Node::Collect(Rc::new(self.query(subquery)?)));
                negated(truth(Node::Quantified { left, test: Test::Compare(Compare::Eq), values, all: false }), *not)
            }
            Expr::Between { expr, negated: not, low, high } => {
                let value = self.expr(expr)?.node;
                let low = Node::Compare(boxed(copy(&value)?), Compare::GtEq, boxed(self.expr(low)?.node));
                let high = Node::Compare(boxed(value), Compare::LtEq, boxed(self.expr(high)?.node));
                negated(truth(Node::And(boxed(low), boxed(high))), *not)
            }
            Expr::Like { negated: not, expr: text, pattern, escape_char, .. }
            | Expr::ILike { negated: not, expr: text, pattern, escape_char, .. } => {
                let (text, mut with) = (self.expr(text)?.node, self.expr(pattern)?);
                if let Some(escape) = escape_char {
                    with = self.with_backslashes(with, &escape.value)?;
                }
                matched(text, Pattern::Like { any_case: matches!(expr, Expr::ILike { .. }) }, with.node, *not)?
            }
            Expr::Case { operand, conditions, else_result, .. } => {
                let operand = operand.as_ref().map(|operand| self.expr(operand)).transpose()?;
                let (mut branches, mut ty) = (Vec::new(), Ty::UNKNOWN);
                for branch in conditions {
                    let condition = self.expr(&branch.condition)?.node;
                    let condition = match &operand {
                        Some(operand) => Node::Compare(boxed(copy(&operand.node)?), Compare::Eq, boxed(condition)),
                        None => condition,
                    };
                    let value = self.expr(&branch.result)?;
                    ty = if ty == Ty::UNKNOWN { value.ty } else { ty };
                    branches.push((condition, value.node));
                }
                let otherwise = match else_result {
                    Some(value) => self.expr(value)?,
                    None => Typed { node: Node::Value(Value::Null), ty },
                };
                let ty = if ty == Ty::UNKNOWN { otherwise.ty } else { ty };
                Typed { node: Node::Case(branches, boxed(otherwise.node)), ty }
            }
            Expr::Exists { subquery, negated: not } => {
                negated(truth(Node::Exists(Rc::new(self.query(subquery)?))), *not)
            }
            Expr::Subquery(subquery) => {
                let plan = self.query(subquery)?;
                let ty = plan.columns.first().map_or(Ty::UNKNOWN, |(_, ty)| *ty);
                Typed { node: Node::Scalar(Rc::new(plan)), ty }
            }
            Expr::Array(array) => {
                let values = array.elem.iter().map(|value| self.expr(value)).collect::<Result<Vec<_>>>()?;
                let ty = values.first().map_or(Ty::TEXTS, |value| value.ty.array());
                Typed { node: Node::Array(values.into_iter().map(|value| value.node).collect()), ty }
            }
            Expr::Tuple(values) => {
                let values = values.iter().map(|value| self.expr(value)).collect::<Result<Vec<_>>>()?;
                call(known("row", values.len())?, values)
            }
            Expr::Function(function) => self.function_call(function)?,
            Expr::Substring { expr, substring_from, substring_for, .. } => {
                let one = Expr::value(ast::Value::Number("1".to_owned(), false));
                let from = substring_from.as_deref().unwrap_or(&one);
                self.named("substring", [Some(expr.as_ref()), Some(from), substring_for.as_deref()])?
            }
            Expr::Position { expr, r#in } => {
                self.named("position", [Some(r#in.as_ref()), Some(expr.as_ref()), None])?
            }
            Expr::Trim { expr, trim_where, trim_what, trim_characters } => {
                let what = trim_what.as_deref().or_else(|| trim_characters.as_ref().and_then(|which| which.first()));
                let name = match trim_where {
                    Some(ast::TrimWhereField::Leading) => "ltrim",
                    Some(ast::TrimWhereField::Trailing) => "rtrim",
                    _ => "btrim",
                };
                self.named(name, [Some(expr.as_ref()), what, None])?
            }
            other => return Err(Error::unsupported(other).at(other.span().start)),
        })
    }

    fn named(&mut self, name: &str, args: [Option<&Expr>; 3]) -> Result<Typed> {
        let args = args.into_iter().flatten().map(|arg| self.expr(arg)).collect::<Result<Vec<_>>>()?;
        Ok(call(known(name, args.len())?, args))
    }

    fn literal(&self, value: &ast::Value) -> Result<Typed> {
        let (value, ty) = match value {
            ast::Value::Number(number, _) => match number.parse::<i64>() {
                Ok(value) => (Value::Int(value), if i32::try_from(value).is_ok() { Ty::INT4 } else { Ty::INT8 }),
                Err(_) => (Value::from(number.as_str()).cast(Ty::FLOAT8)?, Ty::FLOAT8),
            },
            ast::Value::SingleQuotedString(text) | ast::Value::EscapedStringLiteral(text) => {
                (text.as_str().into(), Ty::TEXT)
            }
            ast::Value::DollarQuotedString(text) => (text.value.as_str().into(), Ty::TEXT),
            ast::Value::Boolean(value) => (Value::Bool(*value), Ty::BOOL),
            ast::Value::Null => (Value::Null, Ty::UNKNOWN),
            ast::Value::Placeholder(name) => {
                let at = name.trim_start_matches('$').parse::<usize>().ok().and_then(|n| n.checked_sub(1));
                let value = at.and_then(|at| self.params.get(at)).cloned();
                let value = value.ok_or_else(|| Error::new("42P02", format!("there is no parameter {name}")))?;
                let ty = match &value {
                    Value::Int(_) => Ty::INT8,
                    Value::Bool(_) => Ty::BOOL,
                    Value::Float(_) => Ty::FLOAT8,
                    Value::Array(_) => Ty::TEXTS,
                    _ => Ty::TEXT,
                };
                (value, ty)
            }
            other => return Err(Error::unsupported(other)),
        };
        Ok(Typed { node: Node::Value(value), ty })
    }

    fn cast(&self, value: Typed, name: &str) -> Result<Typed> {
        let ty = Ty::parse(name).ok_or_else(|| Error::new("42704", format!("type \"{name}\" does not exist")))?;
        if value.ty.is_object() && ty.is_text() {
            return Ok(Typed { node: Node::NameOf(boxed(value.node), value.ty), ty });
        }
        let node = match value.node {
            Node::Value(value) => Node::Value(self.tables.cast(&value, ty)?),
            node => Node::Cast(boxed(node), ty),
        };
        Ok(Typed { node, ty })
    }

    fn access(&mut self, root: &Expr, chain: &[AccessExpr]) -> Result<Typed> {
        // `t.column[1]` may come as the table with the column behind a dot.
        let mut parts = match root {
            Expr::Identifier(name) => vec![name.clone()],
            Expr::CompoundIdentifier(parts) => parts.clone(),
            _ => Vec::new(),
        };
        let mut rest = chain;
        let mut value = if parts.is_empty() {
            self.expr(root)?
        } else {
            while let [AccessExpr::Dot(Expr::Identifier(name)), more @ ..] = rest {
                parts.push(name.clone());
                rest = more;
            }
            self.column(&parts)?
        };
        for access in rest {
            value = match access {
                AccessExpr::Subscript(Subscript::Index { index }) => {
                    let ty = value.ty.element().unwrap_or(Ty::TEXT);
                    Typed { node: Node::Element(boxed(value.node), boxed(self.expr(index)?.node)), ty }
                }
                AccessExpr::Dot(Expr::Identifier(name)) => {
                    let at = match name.value.to_ascii_lowercase().as_str() {
                        "x" => 0,
                        "n" => 1,
                        field => {
                            field.strip_prefix('f').and_then(|n| n.parse::<usize>().ok()).unwrap_or(0).saturating_sub(1)
                        }
                    };
                    Typed { node: Node::Field(boxed(value.node), at), ty: Ty::INT4 }
                }
                AccessExpr::Subscript(other) => return Err(Error::unsupported(other)),
                AccessExpr::Dot(other) => return Err(Error::unsupported(other)),
            };
        }
        Ok(value)
    }

    fn binary(&mut self, left: &Expr, op: &BinaryOperator, right: &Expr) -> Result<Typed> {
        if let Some(pattern) = pattern(op) {
            let negated = matches!(operator_text(op).as_str(), "!~~" | "!~~*");
            return matched(self.expr(left)?.node, pattern, self.expr(right)?.node, negated);
        }
        let (mut left, mut right) = (self.expr(left)?, self.expr(right)?);
        // `typinput = 'array_in'` means the function of that name.
        let types = (left.ty, right.ty);
        for (object, name) in [(types.0, &mut right), (types.1, &mut left)] {
            if let (true, Node::Value(text @ Value::Text(_))) = (object.is_object(), &name.node) {
                name.node = Node::Value(self.tables.cast(text, object)?);
            }
        }
        if let Some(compare) = compare(op) {
            return Ok(truth(Node::Compare(boxed(left.node), compare, boxed(right.node))));
        }
        match op {
            BinaryOperator::And => Ok(truth(Node::And(boxed(left.node), boxed(right.node)))),
            BinaryOperator::Or => Ok(truth(Node::Or(boxed(left.node), boxed(right.node)))),
            BinaryOperator::StringConcat if left.ty.element().is_some() && right.ty.element().is_some() => {
                Ok(call(known("array_cat", 2)?, vec![left, right]))
            }
            BinaryOperator::StringConcat => {
                let text = |value: Typed| match value.ty.is_object() {
                    true => Typed { node: Node::NameOf(boxed(value.node), value.ty), ty: Ty::TEXT },
                    false => value,
                };
                let call = call(Function { strict: true, ..known("concat", 2)? }, vec![text(left), text(right)]);
                Ok(call)
            }
            op => arithmetic(op, left, right),
        }
    }

    /// Rewrites a LIKE pattern for the default escape character. A literal stays one, so that it is compiled once.
    fn with_backslashes(&self, pattern: Typed, escape: &ast::Value) -> Result<Typed> {
        let (function, escape) = (known("like_escape", 2)?, self.literal(escape)?);
        if let (Node::Value(pattern @ Value::Text(_)), Node::Value(escape @ Value::Text(_))) = (&pattern.node, &escape.node) {
            let value = (function.call)(self.tables, &[pattern.clone(), escape.clone()])?;
            return Ok(Typed { node: Node::Value(value), ty: Ty::TEXT });
        }
        Ok(call(function, vec![pattern, escape]))
    }

    fn quantified(&mut self, left: &Expr, op: &BinaryOperator, right: &Expr, all: bool) -> Result<Typed> {
        let left = boxed(self.expr(left)?.node);
        let values = match right {
            Expr::Subquery(subquery) => Node::Collect(Rc::new(self.query(subquery)?)),
            right => self.expr(right)?.node,
        };
        let test = match (compare(op), pattern(op)) {
            (Some(compare), _) => Test::Compare(compare),
            (None, Some(pattern)) => Test::Match(pattern),
            _ => return Err(Error::unsupported(format!("{op} ANY"))),
        };
        Ok(truth(Node::Quantified { left, test, values: boxed(values), all }))
    }

    fn function_call(&mut self, function: &ast::Function) -> Result<Typed> {
        let (_, called) = split_name(&function.name)?;
        let name = called.value.to_ascii_lowercase();
        let mut distinct = false;
        let mut order_by = function.within_group.as_slice();
        let args: &[FunctionArg] = match &function.args {
            FunctionArguments::None => &[],
            FunctionArguments::Subquery(subquery) => {
                let plan = self.query(subquery)?;
                let ty = plan.columns.first().map_or(Ty::TEXTS, |(_, ty)| ty.array());
                return if name == "array" {
                    Ok(Typed { node: Node::Collect(Rc::new(plan)), ty })
                } else {
                    Err(Error::unsupported(function))
                };
            }
            FunctionArguments::List(list) => {
                distinct = list.duplicate_treatment == Some(DuplicateTreatment::Distinct);
                for clause in &list.clauses {
                    match clause {
                        FunctionArgumentClause::OrderBy(keys) => order_by = keys,
                        other => return Err(Error::unsupported(other)),
                    }
                }
                &list.args
            }
        };
        let mut bound = Vec::new();
        for arg in args {
            match arg {
                FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => bound.push(self.expr(expr)?),
                FunctionArg::Unnamed(FunctionArgExpr::Wildcard) => {}
                other => return Err(Error::unsupported(other)),
            }
        }
        let mut order = Vec::new();
        for key in order_by {
            order.push((self.expr(&key.expr)?.node, direction(key)));
        }
        match &function.over {
            None => {}
            Some(WindowType::WindowSpec(window)) if name == "row_number" => {
                let partition = window.partition_by.iter().map(|by| Ok(self.expr(by)?.node)).collect::<Result<_>>()?;
                for key in &window.order_by {
                    order.push((self.expr(&key.expr)?.node, direction(key)));
                }
                return self.extra(Extra::RowNumber { partition, order }, Ty::INT8);
            }
            Some(_) => return Err(Error::unsupported(function)),
        }
        if let Some((kind, ty)) = aggregate(&name, bound.first().map_or(Ty::TEXT, |arg| arg.ty)) {
            let filter =
                function.filter.as_ref().map(|filter| self.expr(filter)).transpose()?.map(|filter| filter.node);
            let args = bound.into_iter().map(|arg| arg.node).collect();
            return self.extra(Extra::Aggregate { kind, args, distinct, order, filter }, ty);
        }
        match (name.as_str(), bound.as_slice()) {
            ("coalesce" | "ifnull", [.., last]) => {
                let ty = bound.iter().map(|value| value.ty).find(|ty| *ty != Ty::UNKNOWN).unwrap_or(Ty::TEXT);
                let present =
                    |value: &Typed| Ok((Node::Not(boxed(Node::IsNull(boxed(copy(&value.node)?)))), copy(&value.node)?));
                let branches = bound[..bound.len() - 1].iter().map(present).collect::<Result<_>>()?;
                return Ok(Typed { node: Node::Case(branches, boxed(copy(&last.node)?)), ty });
            }
            ("nullif", [value, other]) => {
                let equal = Node::Compare(boxed(copy(&value.node)?), Compare::Eq, boxed(copy(&other.node)?));
                let branches = vec![(equal, Node::Value(Value::Null))];
                return Ok(Typed { node: Node::Case(branches, boxed(copy(&value.node)?)), ty: value.ty });
            }
            _ => {}
        }
        let found = functions::find(&name, bound.len()).ok_or_else(|| {
            let types: Vec<String> = bound.iter().map(|arg| arg.ty.to_string()).collect();
            Error::new("42883", format!("function {name}({}) does not exist", types.join(", "))).at(called.span.start)
        })?;
        let value = call(found, bound);
        if found.set { self.extra(Extra::Set(value.node), value.ty) } else { Ok(value) }
    }

    /// A value that stands behind the columns of FROM.
    fn extra(&mut self, extra: Extra, ty: Ty) -> Result<Typed> {
        let level = self.scopes.len() - 1;
        let scope = &mut self.scopes[level];
        let Some(extras) = &mut scope.extras else {
            return Err(Error::new("42803", "aggregates and functions that return rows are not allowed here"));
        };
        extras.push(extra);
        let at = scope.width + extras.len() - 1;
        Ok(Typed { node: Node::Column { depth: 0, at }, ty })
    }
}

fn matched(text: Node, pattern: Pattern, with: Node, not: bool) -> Result<Typed> {
    let pattern = match (&with, pattern) {
        (Node::Value(Value::Text(with)), Pattern::Like { any_case }) => {
            Pattern::Ready { regex: Rc::new(like(with, any_case)?), negated: false }
        }
        (Node::Value(Value::Text(with)), Pattern::Regex { any_case, negated }) => {
            Pattern::Ready { regex: Rc::new(regex(with, any_case)?), negated }
        }
        (_, pattern) => pattern,
    };
    Ok(negated(truth(Node::Match(boxed(text), pattern, boxed(with))), not))
}

fn known(name: &str, args: usize) -> Result<Function> {
    functions::find(name, args).ok_or_else(|| Error::new("42883", format!("function {name} does not exist")))
}

fn aggregate(name: &str, first: Ty) -> Option<(Aggregate, Ty)> {
    Some(match name {
        "count" => (Aggregate::Count, Ty::INT8),
        "sum" => (Aggregate::Sum, Ty::INT8),
        "min" => (Aggregate::Min, first),
        "max" => (Aggregate::Max, first),
        "bool_and" | "every" => (Aggregate::All, Ty::BOOL),
        "bool_or" => (Aggregate::Any, Ty::BOOL),
        "array_agg" => (Aggregate::Array, first.array()),
        "string_agg" => (Aggregate::Text, Ty::TEXT),
        _ => return None,
    })
}

/// The operator as PostgreSQL writes it; `OPERATOR(pg_catalog.~)` is `~`.
fn operator_text(op: &BinaryOperator) -> String {
    match op {
        BinaryOperator::PGCustomBinaryOperator(parts) => parts.last().cloned().unwrap_or_default(),
        op => op.to_string(),
    }
}

fn compare(op: &BinaryOperator) -> Option<Compare> {
    Some(match operator_text(op).as_str() {
        "=" => Compare::Eq,
        "<>" | "!=" => Compare::NotEq,
        "<" => Compare::Lt,
        "<=" => Compare::LtEq,
        ">" => Compare::Gt,
        ">=" => Compare::GtEq,
        _ => return None,
    })
}

fn pattern(op: &BinaryOperator) -> Option<Pattern> {
    Some(match operator_text(op).as_str() {
        "~" => Pattern::Regex { any_case: false, negated: false },
        "~*" => Pattern::Regex { any_case: true, negated: false },
        "!~" => Pattern::Regex { any_case: false, negated: true },
        "!~*" => Pattern::Regex { any_case: true, negated: true },
        "~~" | "!~~" => Pattern::Like { any_case: false },
        "~~*" | "!~~*" => Pattern::Like { any_case: true },
        _ => return None,
    })
}

fn arithmetic(op: &BinaryOperator, left: Typed, right: Typed) -> Result<Typed> {
    type Compute = fn(i64, i64) -> Option<i64>;
    fn of(args: &[Value], compute: Compute) -> Result<Value> {
        let (left, right) = (args[0].int()?, args[1].int()?);
        compute(left, right)
            .map(Value::Int)
            .ok_or_else(|| Error::new("22003", "division by zero, or integer out of range"))
    }
    let call_of: fn(&crate::tables::Tables<'_>, &[Value]) -> Result<Value> = match operator_text(op).as_str() {
        "+" => |_, a| of(a, i64::checked_add),
        "-" => |_, a| of(a, i64::checked_sub),
        "*" => |_, a| of(a, i64::checked_mul),
        "/" => |_, a| of(a, i64::checked_div),
        "%" => |_, a| of(a, i64::checked_rem),
        "&" => |_, a| of(a, |a, b| Some(a & b)),
        "|" => |_, a| of(a, |a, b| Some(a | b)),
        _ => return Err(Error::unsupported(format!("operator {op}"))),
    };
    let ty = if left.ty == Ty::INT8 || right.ty == Ty::INT8 { Ty::INT8 } else { Ty::INT4 };
    Ok(call(Function { call: call_of, ty: Returns::Ty(ty), strict: true, set: false }, vec![left, right]))
}
