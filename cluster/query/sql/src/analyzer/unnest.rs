//! Plans UNNEST in FROM. DataFusion would make it a lateral join, which it cannot execute.

use crate::error::{SqlError, external};
use crate::functions::internal::Internal;
use crate::typing::type_of;
use datafusion::common::{Column, NullHandling, Result as DfResult, TableReference, UnnestOptions};
use datafusion::logical_expr::planner::{PlannedRelation, RelationPlanner, RelationPlannerContext, RelationPlanning};
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, LogicalPlanBuilder, ScalarUDF};
use datafusion::sql::sqlparser::ast::{self, Join, JoinConstraint, JoinOperator, TableFactor, Value};

/// Relies on the rewriter, which ends a nested join at each UNNEST and names all its columns.
#[derive(Debug)]
pub struct UnnestPlanner;

impl RelationPlanner for UnnestPlanner {
    fn plan_relation(
        &self,
        mut relation: TableFactor,
        context: &mut dyn RelationPlannerContext,
    ) -> DfResult<RelationPlanning> {
        let is_unnest = |join: &mut Join| matches!(join.relation, TableFactor::UNNEST { .. });
        let TableFactor::NestedJoin { table_with_joins, .. } = &mut relation else {
            return Ok(RelationPlanning::Original(Box::new(relation)));
        };
        let Some(join) = table_with_joins.joins.pop_if(is_unnest) else {
            return Ok(RelationPlanning::Original(Box::new(relation)));
        };
        let input = context.plan(relation)?;
        Ok(RelationPlanning::Planned(Box::new(PlannedRelation::new(unnest(input, join, context)?, None))))
    }
}

fn unnest(input: LogicalPlan, join: Join, context: &mut dyn RelationPlannerContext) -> DfResult<LogicalPlan> {
    use JoinConstraint::On;
    let TableFactor::UNNEST { alias: Some(alias), array_exprs, with_ordinality, .. } = join.relation else {
        return Err(external(SqlError::planning("an UNNEST was not given an alias")));
    };
    let (empty_arrays, condition) = match join.join_operator {
        JoinOperator::CrossJoin(JoinConstraint::None) => (NullHandling::Drop, None),
        JoinOperator::Join(On(on)) | JoinOperator::Inner(On(on)) => (NullHandling::Drop, Some(on)),
        JoinOperator::Left(On(on)) | JoinOperator::LeftOuter(On(on))
            if on == ast::Expr::value(Value::Boolean(true)) =>
        {
            (NullHandling::PreserveAndExpandEmpty, None)
        }
        _ => {
            let message = "join UNNEST with a comma, CROSS JOIN, INNER JOIN ... ON or LEFT JOIN ... ON TRUE";
            return Err(external(SqlError::validation(message)));
        }
    };
    let mut arrays = Vec::new();
    for array in array_exprs {
        let array = context.sql_to_expr(array, input.schema())?;
        if !type_of(&array.to_field(input.schema())?.1).map_err(external)?.is_some_and(|ty| ty.multi) {
            let message = format!("argument {} of UNNEST is not an array or multi-value column", arrays.len() + 1);
            return Err(external(SqlError::validation(message)));
        }
        arrays.push(array);
    }
    if with_ordinality {
        arrays.push(ScalarUDF::from(Internal::Positions).call(arrays.clone()));
    }
    let kept: Vec<Expr> = input.schema().columns().into_iter().map(Expr::Column).collect();
    let elements: Vec<_> = (0..arrays.len()).map(|n| Column::from_name(format!("gamay_unnest_{n}"))).collect();
    let arrays = arrays.into_iter().zip(&elements).map(|(array, element)| array.alias(&element.name));
    let table = TableReference::bare(alias.name.value);
    let outputs = elements
        .iter()
        .zip(alias.columns)
        .map(|(element, column)| Expr::Column(element.clone()).alias_qualified(Some(table.clone()), column.name.value));
    let mut rows = LogicalPlanBuilder::from(input)
        .project(kept.iter().cloned().chain(arrays))?
        .unnest_columns_with_options(elements.clone(), UnnestOptions::new().with_null_handling(empty_arrays))?
        .project(kept.into_iter().chain(outputs))?;
    if let Some(condition) = condition {
        let condition = context.sql_to_expr(condition, rows.schema())?;
        rows = rows.filter(condition)?;
    }
    rows.build()
}
