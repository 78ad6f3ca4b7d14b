//! How many rows the inputs of joins have. Leaves are counted, because a filter can leave one row or all of them.

use crate::context::ExecuteContext;
use crate::error::{Result, SqlError};
use crate::execution::execute::{LeafRunner, Portion, reduced};
use crate::plan::LeafQuery;
use datafusion::arrow::datatypes::{DataType, Schema};
use datafusion::common::JoinType;
use shard_plan::reduce::ReduceInput;
use shard_plan::{AggregateCall, Expr, LeafOptions, LeafPlan, Output, ReducePlan, Registry, Scalar, scalar_at};
use std::sync::Arc;

/// An input of this many rows is worth distributing.
const LARGE_ROWS: f64 = 1e6;
/// So is one that takes this share of a query's memory.
const LARGE_SHARE: f64 = 0.25;
/// The assumed size of a value of variable width.
const VARIABLE_BYTES: usize = 32;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Size {
    pub rows: f64,
    /// The share of rows that filters have left.
    pub selectivity: f64,
    /// Holds even if join keys repeat on both sides.
    pub rows_max: f64,
}

impl Size {
    /// Of inputs that are not counted: system tables and lists of values.
    pub const SMALL: Size = Size::exactly(1000.0);

    pub const fn exactly(rows: f64) -> Size {
        Size { rows, selectivity: 1.0, rows_max: rows }
    }

    pub fn at_most(self, rows: f64) -> Size {
        let share = (rows / self.rows.max(1.0)).min(1.0);
        Size { rows: self.rows.min(rows), selectivity: self.selectivity * share, rows_max: self.rows_max.min(rows) }
    }

    /// With keys, each row of the larger table is assumed to have one partner in the smaller.
    pub fn of_join(left: Size, right: Size, kind: JoinType, has_keys: bool) -> Size {
        let matches = match has_keys {
            true => (left.rows * right.selectivity).max(right.rows * left.selectivity),
            false => left.rows * right.rows,
        };
        let pairs = left.rows_max.max(1.0) * right.rows_max.max(1.0);
        let selectivity = left.selectivity * right.selectivity;
        match kind {
            JoinType::Inner => Size { rows: matches, selectivity, rows_max: pairs },
            JoinType::Left => Size { rows: matches.max(left.rows), rows_max: pairs, ..left },
            JoinType::Right => Size { rows: matches.max(right.rows), rows_max: pairs, ..right },
            JoinType::Full => {
                Size { rows: matches.max(left.rows).max(right.rows), selectivity: 1.0, rows_max: pairs + 1.0 }
            }
            JoinType::LeftSemi => Size { rows: matches.min(left.rows), selectivity, ..left },
            JoinType::RightSemi => Size { rows: matches.min(right.rows), selectivity, ..right },
            JoinType::LeftAnti | JoinType::LeftMark => left,
            JoinType::RightAnti | JoinType::RightMark => right,
        }
    }
}

fn width(ty: &DataType) -> f64 {
    ty.primitive_width().unwrap_or(VARIABLE_BYTES) as f64
}

pub(super) fn row_bytes(schema: &Schema) -> f64 {
    schema.fields().iter().map(|field| width(field.data_type())).sum::<f64>().max(1.0)
}

pub(super) fn leaf_row_bytes(query: &LeafQuery) -> f64 {
    query.types.iter().map(|ty| width(&ty.arrow())).sum()
}

/// Says which inputs are worth distributing.
#[derive(Debug, Clone, Copy)]
pub(super) struct Threshold {
    rows: f64,
    bytes: f64,
}

impl Threshold {
    /// A server joins on one thread, so fewer servers than the broker has cores only help with their memory.
    pub fn new(servers: usize, broker_cores: usize, memory: usize) -> Threshold {
        let rows = if servers >= broker_cores { LARGE_ROWS } else { f64::INFINITY };
        Threshold { rows, bytes: memory as f64 * LARGE_SHARE }
    }

    pub fn is_reached(self, rows: f64, row_bytes: f64) -> bool {
        rows >= self.rows || rows * row_bytes >= self.bytes
    }
}

/// The most rows that a leaf can return, if its plan limits them.
pub(super) fn leaf_limit(query: &LeafQuery) -> Option<f64> {
    match &query.leaf.output {
        Output::Groups { keys, .. } if keys.is_empty() => Some(1.0),
        _ => query.reduce.limit.map(|limit| limit as f64),
    }
}

/// Counts the rows that pass the leaf's filter, and estimates its groups from the distinct values of each key.
pub(super) async fn measure(
    query: &LeafQuery,
    params: &Arc<[Scalar]>,
    runner: &dyn LeafRunner,
    context: &ExecuteContext,
) -> Result<Size> {
    if let Some(limit) = leaf_limit(query) {
        let table = Size::exactly(runner.table_rows(&query.leaf) as f64);
        return Ok(Size { rows_max: limit, ..table.at_most(limit) });
    }
    let keys = match &query.leaf.output {
        Output::Groups { keys, .. } => keys.as_slice(),
        Output::Rows { .. } => &[],
    };
    let count = call(&context.registry, "count", vec![]).ok_or_else(|| SqlError::planning("count is missing"))?;
    let distinct = |key: &Expr| call(&context.registry, "distinctcounthll", vec![key.clone()]);
    let distinct: Vec<_> = keys.iter().map(distinct).collect::<Option<_>>().unwrap_or_default();
    let (numbers, table_rows) =
        aggregate(&query.leaf, [vec![count], distinct].concat(), params, runner, context).await?;
    let (matched, distinct) = (numbers[0], &numbers[1..]);
    let groups = distinct.iter().map(|values| values.max(1.0)).reduce(|a, b| a * b);
    Ok(Size {
        rows: groups.map_or(matched, |groups| groups.min(matched)),
        selectivity: matched / table_rows.max(matched).max(1.0),
        // The sketches' error is a few percent, and they do not count NULL.
        rows_max: match keys.iter().any(|key| key.ty().multi) {
            true => f64::INFINITY,
            false => groups.map_or(matched, |groups| (groups * 2f64.powi(keys.len() as i32)).min(matched)),
        },
    })
}

/// `None` if the function does not take the arguments as they are.
fn call(registry: &Registry, function: &str, args: Vec<Expr>) -> Option<AggregateCall> {
    let (aggregate, types) = (registry.aggregate(function)?, args.iter().map(Expr::ty).collect::<Vec<_>>());
    let ty = aggregate.resolve(&types, &[]).ok().filter(|signature| signature.args == types)?.result;
    let (function, version) = (aggregate.name().to_owned(), aggregate.state_version());
    Some(AggregateCall { function, version, args, params: Vec::new(), filter: None, ty })
}

/// The values of counting aggregates over the rows that pass the leaf's filter, and the rows of its table.
async fn aggregate(
    leaf: &LeafPlan,
    aggregates: Vec<AggregateCall>,
    params: &Arc<[Scalar]>,
    runner: &dyn LeafRunner,
    context: &ExecuteContext,
) -> Result<(Vec<f64>, f64)> {
    let reduce = ReducePlan {
        output: (0..).zip(&aggregates).map(|(index, call)| Expr::Column { index, ty: call.ty }).collect(),
        names: aggregates.iter().map(|call| call.function.clone()).collect(),
        visible: aggregates.len(),
        input: ReduceInput::Groups { keys: Vec::new(), aggregates: aggregates.clone() },
        having: None,
        order: Vec::new(),
        offset: 0,
        limit: None,
    };
    let leaf = Arc::new(LeafPlan {
        output: Output::Groups { keys: Vec::new(), aggregates, limit: None },
        options: LeafOptions { num_groups_limit: None, top: None, ..leaf.options.clone() },
        ..leaf.clone()
    });
    let mut answer = runner.run(leaf.clone(), params.clone(), Portion::WHOLE).await?;
    let (row, _) = reduced(&leaf, &reduce, &mut answer, params, context)?;
    let mut numbers = Vec::new();
    for (column, output) in row.columns().iter().zip(&reduce.output) {
        numbers.push(match scalar_at(column.as_ref(), output.ty(), 0)? {
            Scalar::Long(number) => number as f64,
            Scalar::Int(number) => number.into(),
            _ => 0.0,
        });
    }
    Ok((numbers, answer.stats.total_docs as f64))
}
