//! Chooses among the overloads of a function or operator by PostgreSQL's rules.

use super::coercion::is_implicit;
use super::signatures::{SIGNATURES, Signature};
use super::{Operand, Rewriter, replace_null, unless_null};
use crate::error::{Result, SqlError};
use crate::syntax::rewrite::inference::constant_number;
use crate::syntax::sql_type::{Base, Scale, SqlType};

const TYPES: [Base; 14] = [
    Base::Boolean,
    Base::Int,
    Base::Long,
    Base::Decimal(Scale::Varies),
    Base::Float,
    Base::Double,
    Base::String,
    Base::Json,
    Base::Jsonb,
    Base::Bytes,
    Base::Date,
    Base::Timestamp,
    Base::TimestampTz,
    Base::Interval,
];

fn named(name: &str) -> Option<SqlType> {
    let (element, is_array) = name.strip_suffix("[]").map_or((name, false), |element| (element, true));
    TYPES.into_iter().find(|base| SqlType::from(*base).to_string() == element).map(|base| SqlType { base, is_array })
}

fn signatures(name: &str) -> impl Iterator<Item = &'static Signature> {
    SIGNATURES.iter().filter(move |(names, ..)| names.split(' ').any(|own| own == name))
}

pub(super) fn has_signature(name: &str) -> bool {
    signatures(name).next().is_some()
}

fn is_exact(a: SqlType, b: SqlType) -> bool {
    a.base.is_like(b.base) && a.is_array == b.is_array
}

fn is_preferred(ty: SqlType) -> bool {
    matches!(ty.single(), Some(Base::Double | Base::TimestampTz | Base::String | Base::Interval))
}

/// Keeps the candidates with the highest score.
fn keep_best<T>(candidates: &mut Vec<T>, score: impl Fn(&T) -> usize) {
    let best = candidates.iter().map(&score).max();
    candidates.retain(|candidate| Some(score(candidate)) == best);
}

/// The index of the parameter list that the arguments select.
pub(super) fn choose(name: &str, overloads: &[Vec<SqlType>], args: &[SqlType]) -> Result<usize> {
    let fits =
        |own: &&Vec<SqlType>| own.len() == args.len() && own.iter().zip(args).all(|(to, from)| is_implicit(*from, *to));
    let mut candidates: Vec<_> = overloads.iter().enumerate().filter(|(_, own)| fits(own)).collect();
    let count = |own: &[SqlType], test: &dyn Fn(SqlType, SqlType) -> bool| {
        own.iter().zip(args).filter(|(to, from)| test(**from, **to)).count()
    };
    // An untyped operand of an operator is first taken to have the type of the other.
    if let ([a, b], false) = (args, name.starts_with(char::is_alphabetic))
        && a.base.is_untyped() != b.base.is_untyped()
    {
        let known = if a.base.is_untyped() { *b } else { *a };
        keep_best(&mut candidates, |(_, own)| own.iter().all(|ty| is_exact(*ty, known)).into());
    }
    keep_best(&mut candidates, |(_, own)| count(own, &is_exact));
    keep_best(&mut candidates, |(_, own)| {
        count(own, &|from, to| !from.base.is_untyped() && (is_exact(from, to) || is_preferred(to)))
    });
    keep_best(&mut candidates, |(_, own)| count(own, &|from, to| from.base.is_untyped() && to == Base::String.into()));
    let is_one_category = |at: usize| {
        candidates.windows(2).all(|pair| {
            let (a, b) = (pair[0].1[at], pair[1].1[at]);
            is_implicit(a, b) || is_implicit(b, a)
        })
    };
    if (0..args.len()).all(is_one_category) {
        keep_best(&mut candidates, |(_, own)| count(own, &|from, to| from.base.is_untyped() && is_preferred(to)));
    }
    let types: Vec<String> = args.iter().map(ToString::to_string).collect();
    let call = match types.as_slice() {
        _ if name.starts_with(char::is_alphabetic) => format!("function {name}({})", types.join(", ")),
        [left, right] => format!("operator {left} {name} {right}"),
        _ => format!("operator {name} {}", types.join(" ")),
    };
    match candidates.as_slice() {
        [(index, _)] => Ok(*index),
        [] => Err(SqlError::validation(format!("{call} is not supported for these types"))),
        _ => Err(SqlError::validation(format!("{call} is not unique; add a cast"))),
    }
}

fn result_type(result: &str, operands: &[Operand]) -> Option<SqlType> {
    let scales = operands.iter().map(|operand| match operand.ty.base {
        Base::Decimal(Scale::Fixed(scale)) => Some(scale),
        _ => None,
    });
    let scale = match result.strip_prefix("numeric(").and_then(|scale| scale.strip_suffix(')')) {
        None if result.starts_with('$') => return Some(operands.get(result[1..].parse::<usize>().ok()? - 1)?.ty),
        None => return named(result),
        Some("max") => scales.reduce(|a, b| Some(a?.max(b?)))?,
        Some("sum") => scales.reduce(|a, b| a?.checked_add(b?))?,
        Some("$2") => constant_number(&operands[1].expr).and_then(|n| n.parse::<i32>().ok()?.max(0).try_into().ok()),
        Some(digits) => digits.parse().ok(),
    };
    Some(Base::Decimal(scale.map_or(Scale::Varies, Scale::Fixed)).into())
}

impl Rewriter<'_> {
    pub(super) fn overloaded(&mut self, name: &str, mut operands: Vec<Operand>) -> Result<Operand> {
        let args: Vec<SqlType> = operands.iter().map(|operand| operand.ty).collect();
        let any_array = args.first().copied().filter(|ty| ty.is_array);
        let parameters = |list: &str| -> Option<Vec<SqlType>> {
            list.split_whitespace().map(|name| if name == "array" { any_array } else { named(name) }).collect()
        };
        let each = |signature: &'static Signature| {
            signature.1.split(',').filter_map(move |list| Some((signature, parameters(list)?)))
        };
        // A parameter is NULL until it has a value, and must not select an unsupported overload.
        let has_null = args.iter().any(|ty| ty.base == Base::Null);
        let candidates = signatures(name).filter(|signature| !(has_null && signature.3.is_empty()));
        let (found, overloads): (Vec<_>, Vec<_>) = candidates.flat_map(each).unzip();
        let index = choose(name, &overloads, &args)?;
        let (_, _, result, template) = found[index];
        if template.is_empty() {
            self.note_difference(name);
            return Err(SqlError::validation(format!("{name} of only strings is not supported; cast its numbers")));
        }
        if args.iter().zip(&overloads[index]).any(|(from, to)| (from.base, to.base) == (Base::Literal, Base::Interval))
        {
            self.note_difference("a string literal as an interval");
        }
        let mut is_null = false;
        if template.contains("pgregexp") || template.contains("pgsubstring") {
            operands.iter_mut().skip(1).for_each(|operand| is_null |= replace_null(operand, ""));
        }
        let converted = operands.into_iter().zip(&overloads[index]).map(|(operand, to)| self.convert(operand, *to));
        let converted = converted.collect::<Result<Vec<_>>>()?;
        let ty =
            result_type(result, &converted).ok_or_else(|| SqlError::planning(format!("{name} has no result type")))?;
        if template.starts_with('!') {
            let is_function = name.starts_with(char::is_alphabetic);
            self.note_difference(&if is_function {
                name.to_owned()
            } else {
                format!("{name} on {}", overloads[index][0])
            });
        }
        let exprs: Vec<_> = converted.into_iter().map(|operand| self.typed(operand.expr, operand.ty)).collect();
        Ok(unless_null(is_null, Operand { expr: self.expand(template.trim_start_matches('!'), exprs)?, ty }))
    }
}
