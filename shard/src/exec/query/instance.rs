//! Writes the values of parameters into a copy of a plan, because kernels, star-trees and caches are chosen by literals.
//!
//! A value that a column is only compared with stays a parameter, so most lookups need no copy.

use crate::exec::expr::{ordered_column, rewrite, rewrite_output};
use crate::exec::query::prepared::{Prepared, expressions};
use crate::{lock, memory};
use shard_plan::{Expr, LeafPlan, Scalar, cast_scalar};
use std::sync::{Arc, Mutex};

/// The last copy is kept for the next query unless a value has more elements or bytes.
const KEPT_SIZE_MAX: usize = 1024;

/// Stays with a plan that needs copies.
#[derive(Debug)]
struct Template {
    /// The parameters that are written in.
    of_output: Vec<usize>,
    of_filter: Vec<usize>,
    last: Mutex<Option<(Values, Arc<LeafPlan>)>>,
}

/// Of the parameters that a copy has written in.
type Values = Vec<Option<Scalar>>;

pub(crate) fn instantiate(plan: &Arc<LeafPlan>, params: &[Scalar]) -> Arc<LeafPlan> {
    if plan.made.get::<Prepared>().is_some() {
        return plan.clone();
    }
    let _uncharged = memory::charge(None);
    let template = plan.made.get::<Template>().unwrap_or_else(|| Arc::new(Template::of(plan)));
    if template.of_output.is_empty() && template.of_filter.is_empty() {
        return plan.clone();
    }
    plan.made.keep(template.clone());
    let values = || template.of_output.iter().chain(&template.of_filter).map(|index| params.get(*index));
    let mut prepared = None;
    if let Some((known, copy)) = &*lock(&template.last) {
        let same = known.iter().zip(values()).take_while(|(known, value)| known.as_ref() == *value).count();
        if same == known.len() {
            return copy.clone();
        }
        prepared = copy.made.get::<Prepared>().filter(|_| same >= template.of_output.len());
    }
    let copy = Arc::new(copy_of(plan, params));
    prepared.into_iter().for_each(|prepared| copy.made.keep(prepared));
    if values().flatten().all(is_small) {
        *lock(&template.last) = Some((values().map(Option::<&Scalar>::cloned).collect(), copy.clone()));
    }
    copy
}

fn is_small(value: &Scalar) -> bool {
    match value {
        Scalar::List(_, values) => values.len() <= KEPT_SIZE_MAX && values.iter().all(is_small),
        Scalar::String(text) | Scalar::Json(text) => text.len() <= KEPT_SIZE_MAX,
        Scalar::Bytes(bytes) | Scalar::BigDecimal(bytes) => bytes.len() <= KEPT_SIZE_MAX,
        _ => true,
    }
}

/// A comparison of a column with a parameter.
fn is_compared(expr: &Expr) -> bool {
    let pair = |column: &Expr, value: &Expr| ordered_column(column).is_some() && matches!(value, Expr::Param { .. });
    match expr {
        Expr::Compare { left, right, .. } => pair(left, right) || pair(right, left),
        Expr::In { expr, list, .. } => pair(expr, list),
        _ => false,
    }
}

impl Template {
    fn of(plan: &LeafPlan) -> Template {
        let add = |expr: &Expr, found: &mut Vec<usize>| {
            expr.walk(&mut |part| {
                if let Expr::Param { index, .. } = part {
                    found.push(*index as usize);
                }
            });
        };
        let (mut of_output, mut of_filter) = (Vec::new(), Vec::new());
        expressions(&plan.output).into_iter().for_each(|expr| add(expr, &mut of_output));
        let mut open = Vec::from_iter(&plan.filter);
        while let Some(term) = open.pop() {
            match term {
                Expr::And(_) | Expr::Or(_) | Expr::Not(_) => open.extend(term.children()),
                _ if is_compared(term) => {}
                _ => add(term, &mut of_filter),
            }
        }
        Template { of_output, of_filter, last: Mutex::default() }
    }
}

fn copy_of(plan: &LeafPlan, params: &[Scalar]) -> LeafPlan {
    let one = |expr: &Expr| rewrite(expr, &|part| with_value(part, params));
    let output = rewrite_output(&plan.output, &|part| with_value(part, params));
    let term = |part: &Expr| match part {
        Expr::And(_) | Expr::Or(_) | Expr::Not(_) => None,
        _ => Some(if is_compared(part) { part.clone() } else { one(part) }),
    };
    let filter = plan.filter.as_ref().map(|filter| rewrite(filter, &term));
    let (table, columns, options) = (plan.table.clone(), plan.columns.clone(), plan.options.clone());
    LeafPlan { table, columns, filter, output, options, made: plan.made.clone() }
}

/// What replaces a parameter, or an expression that the planner would have written differently for a literal.
fn with_value(expr: &Expr, params: &[Scalar]) -> Option<Expr> {
    let value = |expr: &Expr| match expr {
        Expr::Param { index, ty } => params.get(*index as usize).filter(|value| value.ty() == *ty),
        _ => None,
    };
    match expr {
        Expr::Cast { expr, to, lenient: false } => cast_scalar(value(expr)?, *to).ok().map(Expr::Literal),
        Expr::Call { function, args, .. } if function == "likepattern" => {
            let [text, pattern, Expr::Literal(Scalar::Boolean(escapes)), Expr::Literal(Scalar::Boolean(insensitive))] =
                &args[..]
            else {
                return None;
            };
            // Only the function takes a backslash at the end for itself.
            let Scalar::String(pattern) =
                value(pattern).filter(|pattern| !matches!(pattern, Scalar::String(text) if text.ends_with('\\')))?
            else {
                return None;
            };
            let expr = Box::new(rewrite(text, &|part| with_value(part, params)));
            let (pattern, escape) = (pattern.to_string(), escapes.then_some('\\'));
            Some(Expr::Like { expr, pattern, escape, insensitive: *insensitive, negated: false })
        }
        _ => value(expr).cloned().map(Expr::Literal),
    }
}
