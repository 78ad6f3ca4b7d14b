//! The window functions that read few rows around the current one, or keep a total, evaluated for a whole batch.

use crate::error::external;
use crate::execution::window::running::{Running, Total};
use crate::execution::window::{Ranking, decimal_sums};
use crate::functions::aggregates::BoundAggregate;
use datafusion::arrow::array::{Array, ArrayRef, BooleanArray, RecordBatch, UInt32Array, UInt64Array};
use datafusion::arrow::buffer::{BooleanBuffer, NullBuffer};
use datafusion::arrow::compute::kernels::zip::zip;
use datafusion::arrow::compute::{concat, take};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::Result as DfResult;
use datafusion::logical_expr::{EmitTo, WindowFrameBound, WindowFrameUnits};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use datafusion::physical_expr::expressions::Literal;
use datafusion::physical_expr::window::{
    PlainAggregateWindowExpr, SlidingAggregateWindowExpr, StandardWindowExpr, WindowExpr,
};
use datafusion::physical_plan::windows::WindowUDFExpr;
use datafusion::scalar::ScalarValue;
use shard_plan::memory::column_bytes;
use std::fmt;
use std::sync::Arc;

/// The furthest that a function looks back or ahead. An aggregate makes one pass over the batch for each row of its frame.
const PRECEDING_MAX: usize = 512;

#[derive(Debug, Clone)]
pub enum Function {
    Rank(Ranking),
    Lag {
        value: Arc<dyn PhysicalExpr>,
        offset: usize,
        default: ScalarValue,
    },
    Lead {
        value: Arc<dyn PhysicalExpr>,
        offset: usize,
        default: ScalarValue,
    },
    /// From the partition's start to the current row, or to its last peer.
    Running {
        kind: Running,
        value: Arc<dyn PhysicalExpr>,
        with_peers: bool,
    },
    /// Over `ROWS BETWEEN n PRECEDING AND CURRENT ROW`.
    Aggregate {
        call: Arc<AggregateFunctionExpr>,
        args: Vec<Arc<dyn PhysicalExpr>>,
        preceding: usize,
    },
}

/// Where the rows of a batch are in their window partitions. They include the rows that follow it, as far as functions look.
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
    total: Total,
    /// The arguments of the last rows.
    tail: Vec<ArrayRef>,
}

impl Function {
    /// `None` for a function that is left to DataFusion.
    pub fn of(expr: &Arc<dyn WindowExpr>, may_have_filter: bool) -> Option<Function> {
        if let Some(plain) = expr.as_any().downcast_ref::<PlainAggregateWindowExpr>() {
            return Function::running(plain).filter(|_| !may_have_filter);
        }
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

    fn running(plain: &PlainAggregateWindowExpr) -> Option<Function> {
        let (call, frame) = (plain.get_aggregate_expr(), plain.get_window_frame());
        let is_running = frame.start_bound.is_unbounded() && frame.end_bound == WindowFrameBound::CurrentRow;
        let kind = Running::of(call.fun().inner().downcast_ref::<BoundAggregate>()?)?;
        let [value] = <[_; 1]>::try_from(call.expressions()).ok().filter(|_| is_running && !call.is_distinct())?;
        Some(Function::Running { kind, value, with_peers: frame.units != WindowFrameUnits::Rows })
    }

    /// LAG or LEAD.
    fn lag(expr: &Arc<dyn WindowExpr>) -> Option<Function> {
        let function = expr.as_any().downcast_ref::<StandardWindowExpr>()?.get_standard_func_expr();
        let call = function.as_any().downcast_ref::<WindowUDFExpr>()?;
        if !matches!(call.fun().name(), "lag" | "lead") {
            return None;
        }
        // Only the evaluator knows the direction and IGNORE NULLS, with which it would read to an end of the partition.
        let row = PRECEDING_MAX + 1;
        let read = function.create_evaluator().ok()?.get_range(row, 2 * row).ok()?;
        // An offset of 0 reads the same rows as a LEAD of 1.
        let is_one = |offset: &Arc<dyn PhysicalExpr>| {
            let offset = offset.downcast_ref::<Literal>().map(|offset| offset.value().cast_to(&DataType::Int64));
            matches!(offset, Some(Ok(ScalarValue::Int64(Some(-1 | 1)))))
        };
        let is_zero = read == (row..row + 1) && !call.args().get(1).is_none_or(is_one);
        if read.start == 0 || read.end == 2 * row || is_zero {
            return None;
        }
        let ty = function.field().ok()?.data_type().clone();
        let default = match call.args().get(2) {
            Some(default) => default.downcast_ref::<Literal>()?.value().cast_to(&ty).ok()?,
            None => ScalarValue::try_from(&ty).ok()?,
        };
        let value = function.expressions().pop().filter(|_| !ty.is_null() && !ty.is_nested())?;
        Some(match row - read.start {
            0 => Function::Lead { value, offset: read.end - row, default },
            offset => Function::Lag { value, offset, default },
        })
    }

    pub fn args(&self) -> &[Arc<dyn PhysicalExpr>] {
        match self {
            Function::Rank(_) => &[],
            Function::Lag { value, .. } | Function::Lead { value, .. } | Function::Running { value, .. } => {
                std::slice::from_ref(value)
            }
            Function::Aggregate { args, .. } => args,
        }
    }

    pub fn needs_peers(&self) -> bool {
        matches!(self, Function::Rank(Ranking::Rank | Ranking::DenseRank)) || self.reads_later_peers()
    }

    pub fn reads_later_peers(&self) -> bool {
        matches!(self, Function::Running { with_peers: true, .. })
    }

    pub fn rows_ahead(&self) -> usize {
        if let Function::Lead { offset, .. } = self { *offset } else { 0 }
    }

    /// The values for the first `rows` rows of `all`.
    pub fn evaluate(
        &self,
        state: &mut State,
        all: &RecordBatch,
        rows: usize,
        positions: &Positions,
    ) -> DfResult<ArrayRef> {
        let (batch, in_partition) = (&all.slice(0, rows), &positions.in_partition[..rows]);
        match self {
            Function::Rank(ranking) => Ok(ranks(*ranking, &mut state.rank, in_partition, &positions.starts_peers)),
            Function::Lead { value, offset, default } => {
                let values = value.evaluate(all)?.into_array(all.num_rows())?;
                shard_plan::limits::reserve(column_bytes([&values])).map_err(external)?;
                let is_there =
                    |row: usize| positions.in_partition.get(row + offset).is_some_and(|at| *at >= *offset as u64);
                let sources = (0..rows).map(|row| (row + offset).min(values.len() - 1) as u32);
                shifted(&values, sources, BooleanArray::new(BooleanBuffer::collect_bool(rows, is_there), None), default)
            }
            Function::Running { kind, value, with_peers } => {
                let ends = with_peers.then(|| last_peers(in_partition, &positions.starts_peers));
                kind.evaluate(
                    &mut state.total,
                    &value.evaluate(batch)?.into_array(rows)?,
                    in_partition,
                    ends.as_deref(),
                )
            }
            Function::Lag { offset, default, .. } => {
                let (args, earlier) = self.args_with_tail(state, batch, *offset)?;
                let sources = (0..rows).map(|row| (earlier + row).saturating_sub(*offset) as u32);
                shifted(&args[0], sources, has_preceding(in_partition, *offset), default)
            }
            Function::Aggregate { call, preceding, .. } => {
                let (args, earlier) = self.args_with_tail(state, batch, *preceding)?;
                decimal_sums::evaluate(call, &args, *preceding, in_partition)
                    .unwrap_or_else(|| aggregate_frames(call, &args, earlier, *preceding, in_partition))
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
            Function::Lead { offset, .. } => write!(f, "lead({args}, {offset})"),
            Function::Running { kind, .. } => write!(f, "running {kind:?}({args})"),
            Function::Aggregate { call, preceding, .. } => {
                write!(f, "{}({args}) ROWS {preceding} PRECEDING", call.fun().name())
            }
        }
    }
}

/// The values at `sources`, and `default` where no such row exists.
fn shifted(
    values: &ArrayRef,
    sources: impl Iterator<Item = u32>,
    exists: BooleanArray,
    default: &ScalarValue,
) -> DfResult<ArrayRef> {
    let sources = UInt32Array::new(sources.collect(), Some(NullBuffer::new(exists.values().clone())));
    let values = take(values, &sources, None)?;
    Ok(if default.is_null() { values } else { zip(&exists, &values, &default.to_scalar()?)? })
}

/// For each row, the last one with the same partition and sort keys.
fn last_peers(in_partition: &[u64], starts_peers: &BooleanBuffer) -> Vec<u32> {
    let mut ends: Vec<u32> = (0..in_partition.len() as u32).collect();
    for row in (1..ends.len()).rev().filter(|row| in_partition[*row] > 0 && !starts_peers.value(*row)) {
        ends[row - 1] = ends[row];
    }
    ends
}

fn ranks(ranking: Ranking, rank: &mut u64, in_partition: &[u64], starts_peers: &BooleanBuffer) -> ArrayRef {
    let values = in_partition.iter().zip(starts_peers).map(|(position, starts_peers)| {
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
