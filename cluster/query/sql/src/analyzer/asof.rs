//! Plans ASOF JOIN as a sort and merge: both inputs are unioned and sorted by key and time, and a window function
//! carries each right row forward to the left rows after it. The sort spills and the window streams.

use crate::error::{SqlError, external};
use crate::functions::carry_forward::CarryForward;
use crate::functions::internal::Internal;
use crate::traverse::Traverse;
use datafusion::common::metadata::FieldMetadata;
use datafusion::common::{JoinType, Result as DfResult};
use datafusion::logical_expr::expr::WindowFunction;
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{
    Expr, Filter, Join, LogicalPlan, LogicalPlanBuilder, Operator, Projection, Union, Window, WindowFrame,
    WindowFunctionDefinition, ident, lit,
};
use datafusion::scalar::ScalarValue;
use std::sync::Arc;

const TIME: &str = "gamay_time";
const IS_RIGHT: &str = "gamay_is_right";

/// The MATCH_CONDITION and ON of an ASOF JOIN.
pub fn conditions(join: &Join) -> Option<(&Expr, &Expr)> {
    let Expr::ScalarFunction(call) = join.filter.as_ref()? else { return None };
    (call.name() == Internal::AsOf.sql_name()).then(|| (&call.args[0], &call.args[1]))
}

/// Moves conditions on the left input below an ASOF JOIN. The optimizer could not move them below its window.
pub fn push_down_filter(plan: LogicalPlan) -> DfResult<LogicalPlan> {
    let LogicalPlan::Filter(filter) = &plan else { return Ok(plan) };
    let mut join = match filter.input.as_ref() {
        LogicalPlan::Join(join) if conditions(join).is_some() => join.clone(),
        _ => return Ok(plan),
    };
    let parts = split_conjunction(&filter.predicate).into_iter().cloned();
    let (left, others): (Vec<_>, Vec<_>) = parts.partition(|part| reads_only(part, &join.left));
    join.left = Arc::new(filtered(Arc::unwrap_or_clone(join.left), left)?);
    filtered(LogicalPlan::Join(join), others)
}

fn filtered(plan: LogicalPlan, conditions: Vec<Expr>) -> DfResult<LogicalPlan> {
    match conjunction(conditions) {
        Some(condition) => Filter::try_new(condition, Arc::new(plan)).map(LogicalPlan::Filter),
        None => Ok(plan),
    }
}

fn reads_only(expr: &Expr, input: &LogicalPlan) -> bool {
    let is_foreign = |expr: &Expr| match expr {
        Expr::Column(column) => !input.schema().has_column(column),
        Expr::ScalarSubquery(_) | Expr::InSubquery(_) | Expr::Exists(_) | Expr::OuterReferenceColumn(..) => true,
        _ => false,
    };
    expr.any_column_refs() && matches!(expr.exists(|expr| Ok(is_foreign(expr))), Ok(false))
}

/// The operator and operands of a comparison between the inputs, with the left input's operand first.
fn comparison(expr: &Expr, join: &Join) -> Option<(Operator, [Expr; 2])> {
    let Expr::BinaryExpr(binary) = expr else { return None };
    let (a, b) = (binary.left.as_ref(), binary.right.as_ref());
    let oriented = |op, left: &Expr, right: &Expr| {
        (reads_only(left, &join.left) && reads_only(right, &join.right)).then(|| (op, [left.clone(), right.clone()]))
    };
    oriented(binary.op, a, b).or_else(|| oriented(binary.op.swap()?, b, a))
}

pub fn plan(join: &Join, (matching, on): (&Expr, &Expr)) -> DfResult<LogicalPlan> {
    use Operator::{Eq, Gt, GtEq, Lt, LtEq};
    let invalid = |message: &str| external(SqlError::validation(message));
    let Some((op @ (Lt | LtEq | Gt | GtEq), times)) = comparison(matching, join) else {
        return Err(invalid("the MATCH_CONDITION of an ASOF JOIN must compare its two inputs with <, <=, > or >="));
    };
    let mut keys = Vec::new();
    for condition in split_conjunction(on).into_iter().filter(|condition| **condition != lit(true)) {
        let Some((Eq, pair)) = comparison(condition, join) else {
            return Err(invalid(
                "the ON of an ASOF JOIN must be TRUE, or equalities between its two inputs joined by AND",
            ));
        };
        keys.push((format!("gamay_key_{}", keys.len()), pair));
    }
    let partition_by: Vec<Expr> = keys.iter().map(|(name, _)| ident(name)).collect();
    keys.push((TIME.to_owned(), times));
    let both = Union::try_new(vec![padded(join, false, &keys)?, padded(join, true, &keys)?])?;

    // Left rows without a time come first and so match nothing. At equal times, the order of the sides decides.
    let order_by =
        vec![ident(TIME).sort(matches!(op, Gt | GtEq), true), ident(IS_RIGHT).sort(matches!(op, Gt | Lt), true)];
    let mut carried = Vec::new();
    let mut carry = |column: &str| {
        let function = WindowFunctionDefinition::WindowUDF(Arc::new(CarryForward.into()));
        let mut call = WindowFunction::new(function, vec![ident(column), ident(IS_RIGHT)]);
        (call.params.partition_by, call.params.order_by) = (partition_by.clone(), order_by.clone());
        call.params.window_frame = WindowFrame::new(Some(true));
        let name = format!("{column}_matched");
        carried.push(Expr::from(call).alias(&name));
        ident(name)
    };
    let mut outputs = Vec::new();
    for (index, column) in join.schema.columns().into_iter().enumerate() {
        let name = column_name(index);
        let value = if index < join.left.schema().fields().len() { ident(name) } else { carry(&name) };
        outputs.push(value.alias_qualified(column.relation, column.name));
    }
    let mut kept = vec![!ident(IS_RIGHT)];
    if join.join_type == JoinType::Inner {
        kept.push(carry(IS_RIGHT).is_not_null());
    }
    let window = LogicalPlan::Window(Window::try_new(carried, Arc::new(LogicalPlan::Union(both)))?);
    Projection::try_new(outputs, Arc::new(filtered(window, kept)?)).map(LogicalPlan::Projection)
}

/// One input with its sort keys, and NULL for the columns of the other.
fn padded(join: &Join, is_right: bool, keys: &[(String, [Expr; 2])]) -> DfResult<Arc<LogicalPlan>> {
    let mut columns = Vec::new();
    for (input, is_own) in [(&join.left, !is_right), (&join.right, is_right)] {
        for (qualifier, field) in input.schema().iter() {
            let metadata = Some(FieldMetadata::from(field.as_ref())).filter(|metadata| !metadata.is_empty());
            let null = Expr::Literal(ScalarValue::try_from(field.data_type())?, metadata);
            let value = if is_own { Expr::from((qualifier, field)) } else { null };
            columns.push(value.alias(column_name(columns.len())));
        }
    }
    columns.extend(keys.iter().map(|(name, pair)| pair[usize::from(is_right)].clone().alias(name)));
    columns.push(lit(is_right).alias(IS_RIGHT));
    let rows = LogicalPlanBuilder::from(if is_right { &join.right } else { &join.left }.clone()).project(columns)?;
    let can_match = keys.iter().filter(|_| is_right).map(|(name, _)| ident(name).is_not_null());
    filtered(rows.build()?, can_match.collect()).map(Arc::new)
}

fn column_name(index: usize) -> String {
    format!("gamay_column_{index}")
}
