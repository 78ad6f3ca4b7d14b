//! The window functions that read only the current row and earlier ones, evaluated for a whole batch.

use crate::error::external;
use crate::execution::window::Ranking;
use crate::functions::aggregates::BoundAggregate;
use datafusion::arrow::array::{Array, ArrayRef, BooleanArray, RecordBatch, UInt32Array, UInt64Array};
use datafusion::arrow::buffer::{BooleanBuffer, NullBuffer};
use datafusion::arrow::compute::kernels::zip::zip;
use datafusion::arrow::compute::{concat, take};
use datafusion::common::Result as DfResult;
use datafusion::logical_expr::{EmitTo, WindowFrameBound, WindowFrameUnits};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use datafusion::physical_expr::expressions::Literal;
use datafusion::physical_expr::window::{SlidingAggregateWindowExpr, StandardWindowExpr, WindowExpr};
use datafusion::physical_plan::windows::WindowUDFExpr;
use datafusion::scalar::ScalarValue;
use shard_plan::memory::column_bytes;
use std::fmt;
use std::sync::Arc;

/// The furthest that a function looks back. An aggregate makes one pass over the batch for each row of its frame.
const PRECEDING_MAX: usize = 512;

#[derive(Debug, Clone)]
pub enum Function {
    Rank(Ranking),
    Lag {
        value: Arc<dyn PhysicalExpr>,
        offset: usize,
        default: ScalarValue,
    },
    /// Over `ROWS BETWEEN n PRECEDING AND CURRENT ROW`.
    Aggregate {
        call: Arc<AggregateFunctionExpr>,
        args: Vec<Arc<dyn PhysicalExpr>>,
        preceding: usize,
    },
}

/// Where the rows of a batch are in their window partitions.
pub struct Positions {
    /// From 0.
    pub in_partition: Vec<u64>,
    /// The rows whose sort keys differ from those of the row before.
    pub starts_peers: BooleanBuffer,
}

/// What a function keeps from one batch to the next.
#[derive(Default)]
pub struct State {
    rank: u64,
    /// The arguments of the last rows.
    tail: Vec<ArrayRef>,
}

impl Function {
    /// `None` for a function that is left to DataFusion.
    pub fn of(expr: &Arc<dyn WindowExpr>, may_have_filter: bool) -> Option<Function> {
        match expr.as_any().downcast_ref::<SlidingAggregateWindowExpr>() {
            Some(_) if may_have_filter => None,
            Some(sliding) => Function::aggregate(sliding),
            None => Ranking::of(expr).map(Function::Rank).or_else(|| Function::lag(expr)),
        }
    }

    fn aggregate(sliding: &SlidingAggregateWindowExpr) -> Option<Function> {
        let (call, frame) = (sliding.get_aggregate_expr(), sliding.get_window_frame());
        let (
            WindowFrameUnits::Rows,
            WindowFrameBound::Preceding(ScalarValue::UInt64(Some(rows))),
            WindowFrameBound::CurrentRow,
        ) = (frame.units, &frame.start_bound, &frame.end_bound)
        else {
            return None;
        };
        let is_plain = call.fun().inner().downcast_ref::<BoundAggregate>()?.is_simple() && !call.is_distinct();
        let preceding = usize::try_from(*rows).ok().filter(|rows| is_plain && *rows <= PRECEDING_MAX)?;
        Some(Function::Aggregate { call: Arc::new(call.clone()), args: call.expressions(), preceding })
    }

    fn lag(expr: &Arc<dyn WindowExpr>) -> Option<Function> {
        let function = expr.as_any().downcast_ref::<StandardWindowExpr>()?.get_standard_func_expr();
        let call = function.as_any().downcast_ref::<WindowUDFExpr>()?;
        if !matches!(call.fun().name(), "lag" | "lead") {
            return None;
        }
        // Only the evaluator knows the direction and IGNORE NULLS, with which it would read from the partition's start.
        let row = PRECEDING_MAX + 1;
        let read = function.create_evaluator().ok()?.get_range(row, 2 * row).ok()?;
        if read.start == 0 || read.start >= row || read.end != row + 1 {
            return None;
        }
        let ty = function.field().ok()?.data_type().clone();
        let default = match call.args().get(2) {
            Some(default) => default.downcast_ref::<Literal>()?.value().cast_to(&ty).ok()?,
            None => ScalarValue::try_from(&ty).ok()?,
        };
        let value = function.expressions().pop().filter(|_| !ty.is_null() && !ty.is_nested())?;
        Some(Function::Lag { value, offset: row - read.start, default })
    }

    pub fn args(&self) -> &[Arc<dyn PhysicalExpr>] {
        match self {
            Function::Rank(_) => &[],
            Function::Lag { value, .. } => std::slice::from_ref(value),
            Function::Aggregate { args, .. } => args,
        }
    }

    pub fn needs_peers(&self) -> bool {
        matches!(self, Function::Rank(Ranking::Rank | Ranking::DenseRank))
    }

    pub fn evaluate(&self, state: &mut State, batch: &RecordBatch, positions: &Positions) -> DfResult<ArrayRef> {
        let in_partition = positions.in_partition.as_slice();
        match self {
            Function::Rank(ranking) => Ok(ranks(*ranking, &mut state.rank, positions)),
            Function::Lag { offset, default, .. } => {
                let (args, earlier) = self.args_with_tail(state, batch, *offset)?;
                let exists = has_preceding(in_partition, *offset);
                let sources = (0..in_partition.len()).map(|row| (earlier + row).saturating_sub(*offset) as u32);
                let sources = UInt32Array::new(sources.collect(), Some(NullBuffer::new(exists.values().clone())));
                let values = take(&args[0], &sources, None)?;
                Ok(if default.is_null() { values } else { zip(&exists, &values, &default.to_scalar()?)? })
            }
            Function::Aggregate { call, preceding, .. } => {
                let (args, earlier) = self.args_with_tail(state, batch, *preceding)?;
                aggregate_frames(call, &args, earlier, *preceding, in_partition)
            }
        }
    }

    /// The arguments of up to `rows` earlier rows and of the batch, and the number of those earlier rows.
    fn args_with_tail(&self, state: &mut State, batch: &RecordBatch, rows: usize) -> DfResult<(Vec<ArrayRef>, usize)> {
        let args = self.args().iter().map(|arg| arg.evaluate(batch)?.into_array(batch.num_rows()));
        let mut args = args.collect::<DfResult<Vec<_>>>()?;
        // One copy is made here, and the result may be another.
        shard_plan::limits::reserve(2 * column_bytes(args.iter().chain(&state.tail))).map_err(external)?;
        for (arg, tail) in args.iter_mut().zip(&state.tail) {
            *arg = concat(&[tail.as_ref(), arg.as_ref()])?;
        }
        let earlier = state.tail.first().map_or(0, |tail| tail.len());
        let last = |arg: &ArrayRef| arg.slice(arg.len().saturating_sub(rows), arg.len().min(rows));
        state.tail = args.iter().map(last).collect();
        Ok((args, earlier))
    }
}

impl fmt::Display for Function {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let args = self.args().iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        match self {
            Function::Rank(ranking) => write!(f, "{ranking:?}"),
            Function::Lag { offset, .. } => write!(f, "lag({args}, {offset})"),
            Function::Aggregate { call, preceding, .. } => {
                write!(f, "{}({args}) ROWS {preceding} PRECEDING", call.fun().name())
            }
        }
    }
}

fn ranks(ranking: Ranking, rank: &mut u64, positions: &Positions) -> ArrayRef {
    let values = positions.in_partition.iter().zip(&positions.starts_peers).map(|(position, starts_peers)| {
        *rank = match ranking {
            Ranking::DenseRank if *position > 0 => *rank + u64::from(starts_peers),
            Ranking::Rank if *position > 0 && !starts_peers => *rank,
            _ => position + 1,
        };
        *rank
    });
    Arc::new(UInt64Array::from_iter_values(values))
}

/// The rows with at least `rows` rows before them in their partition.
fn has_preceding(positions: &[u64], rows: usize) -> BooleanArray {
    BooleanArray::new(BooleanBuffer::collect_bool(positions.len(), |row| positions[row] >= rows as u64), None)
}

/// Each row's frame is a group. A pass adds to every group the row at one distance, the furthest first.
fn aggregate_frames(
    call: &AggregateFunctionExpr,
    args: &[ArrayRef],
    earlier: usize,
    preceding: usize,
    positions: &[u64],
) -> DfResult<ArrayRef> {
    let groups: Vec<usize> = (0..positions.len()).collect();
    let furthest = positions.iter().max().map_or(0, |position| preceding.min(*position as usize));
    let mut frames = call.create_groups_accumulator()?;
    for distance in (0..=furthest).rev() {
        let first = distance.saturating_sub(earlier);
        let shifted: Vec<_> =
            args.iter().map(|arg| arg.slice(earlier + first - distance, groups.len() - first)).collect();
        let in_frame = has_preceding(&positions[first..], distance);
        let filter = in_frame.has_false().then_some(&in_frame);
        frames.update_batch(&shifted, &groups[first..], filter, groups.len())?;
    }
    frames.evaluate(EmitTo::All)
}
