//! Writes the options of a column's text or vector index into the predicates on it.
//!
//! The analyzer and the distance function decide which rows match, so they must apply to segments without the index too.

use crate::analyzer::provider::RawTable;
use crate::catalog::{TableCatalog, TableInfo};
use crate::checkpoint::checkpoint;
use crate::traverse::{Traverse, TraversePlan};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, Result};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Expr, LogicalPlan, lit};
use datafusion::scalar::ScalarValue;
use segfmt::side_index::{IndexKind, Metric, TextOptions};
use shard_plan::search::text::format_options;
use shard_plan::search::vector::DEFAULT_NEIGHBOURS;
use std::sync::Arc;

pub(crate) fn apply(plan: LogicalPlan, tables: &[Arc<TableInfo>], catalog: &dyn TableCatalog) -> Result<LogicalPlan> {
    let has_options = |kind: &IndexKind| match kind {
        IndexKind::Text(options) => *options != TextOptions::default(),
        IndexKind::Vector(options) => options.metric != Metric::default(),
        _ => false,
    };
    let indexes = tables
        .iter()
        .flat_map(|table| catalog.side_indexes(&table.name).into_iter().map(move |index| (&table.name, index)));
    let indexes: Vec<_> = indexes.filter(|(_, index)| has_options(&index.kind)).collect();
    if indexes.is_empty() {
        return Ok(plan);
    }
    let rewritten = plan.rewrite_up(|node| {
        checkpoint();
        let (original, names) = (node.clone(), NamePreserver::new(&node));
        let complete = |mut expr: Expr| {
            let mut changed = false;
            if let Expr::ScalarFunction(call) = &mut expr
                && let Some(Expr::Column(column)) = call.args.first()
                && let Some((table, column)) = origin_in_inputs(&original, column)
            {
                let mut of_column = indexes.iter().filter(|(name, index)| *name == table && index.column == column);
                changed = of_column.any(|(_, index)| add_options(call, &index.kind));
            }
            Ok(Transformed::new_transformed(expr, changed))
        };
        node.rewrite_expressions(|expr| {
            let name = names.save(&expr);
            let completed = expr.transform_up(complete)?;
            Ok(if completed.transformed { completed.update_data(|expr| name.restore(expr)) } else { completed })
        })
    });
    Ok(rewritten?.data)
}

/// Options that the query states win.
fn add_options(call: &mut ScalarFunction, index: &IndexKind) -> bool {
    match (call.func.name(), index, call.args.as_mut_slice()) {
        ("textmatch", IndexKind::Text(options), [_, _]) => call.args.push(lit(format_options(options))),
        ("textmatch", IndexKind::Text(options), [_, _, Expr::Literal(ScalarValue::Utf8(Some(stated)), _)]) => {
            *stated = format!("{},{stated}", format_options(options));
        }
        ("vectorsimilarity", IndexKind::Vector(options), [_, _]) => {
            call.args.extend([lit(DEFAULT_NEIGHBOURS), lit(options.metric.name())]);
        }
        ("vectorsimilarity" | "vectorsimilarityradius", IndexKind::Vector(options), [_, _, _]) => {
            call.args.push(lit(options.metric.name()));
        }
        _ => return false,
    }
    true
}

/// The table and stored column behind a column of a node's input.
fn origin_in_inputs<'p>(node: &'p LogicalPlan, column: &Column) -> Option<(&'p str, &'p str)> {
    node.inputs().into_iter().find_map(|input| origin(input, input.schema().maybe_index_of_column(column)?))
}

fn origin(plan: &LogicalPlan, position: usize) -> Option<(&str, &str)> {
    match plan {
        LogicalPlan::TableScan(scan) => {
            Some((&scan.source.downcast_ref::<RawTable>()?.info.name, scan.projected_schema.field(position).name()))
        }
        LogicalPlan::Projection(projection) => match projection.expr.get(position)? {
            Expr::Alias(alias) => origin_in_inputs(plan, alias.expr.try_as_col()?),
            other => origin_in_inputs(plan, other.try_as_col()?),
        },
        LogicalPlan::SubqueryAlias(_) | LogicalPlan::Union(_) => origin(plan.inputs().first()?, position),
        _ => origin_in_inputs(plan, &Column::from(plan.schema().qualified_field(position))),
    }
}
