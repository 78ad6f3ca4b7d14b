//! Bounds the memory that DataFusion's operators allocate without reserving it.
//!
//! They size batches in rows, and joins and projections repeat one value for a whole batch. So when a row turns out too wide
//! for the batch size, the query starts again with smaller batches. Window operators buffer whole partitions; what they are
//! about to copy is reserved as it accumulates.

use crate::error::{SqlError, external};
use crate::traverse::{Traverse, TraversePlan};
use datafusion::arrow::array::{AsArray, RecordBatch, UInt32Array};
use datafusion::arrow::compute::take_record_batch;
use datafusion::common::Result as DfResult;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::execution::SendableRecordBatchStream;
use datafusion::logical_expr::{Expr, GroupingSet, LogicalPlan};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::scalar::ScalarValue;
use futures::{StreamExt, TryStreamExt, stream};
use shard_plan::gather::{array_bytes, range_bytes, widest};
use shard_plan::limits;
use std::cell::Cell;
use std::sync::Arc;

/// Rows per batch when rows are narrow.
pub const BATCH_ROWS: usize = 8192;
pub const TOO_WIDE: &str = "rows are too wide for the batch size";
/// A batch may take one part in so many of the query's memory.
const BATCHES_IN_MEMORY: usize = 16;
const BATCH_BYTES_MIN: usize = 8 << 20;
const BATCH_BYTES_MAX: usize = 256 << 20;
/// DataFusion copies a single value up to this many times between two checks, to pass it as a scalar and make it a column.
const VALUE_COPIES: usize = 3;
/// Growth of a window's buffers between two reservations.
const WINDOW_STEP: usize = 256 << 10;
/// A sort starts a stream for each batch that it holds, all in one step.
const SORT_BYTES_PER_BATCH: usize = 8 << 10;
/// Allows two restarts.
const BUFFER_DIVISOR_MAX: usize = 16;

/// An operator that holds its input, and what it has taken since its last output.
#[derive(Clone, Copy)]
pub enum Buffer {
    None,
    /// The bytes that it will copy into its next batch.
    Window(usize),
    /// The number of batches.
    Sort(usize),
}

#[derive(Debug, Clone, Copy)]
pub struct Sizing {
    rows: usize,
    bytes: usize,
    /// What window operators add to each row in constant arguments and results.
    window_width: usize,
    /// Scalar subqueries among their arguments.
    window_subqueries: usize,
    buffer_divisor: usize,
}

thread_local! {
    static SIZING: Cell<Sizing> = const {
        Cell::new(Sizing { rows: BATCH_ROWS, bytes: usize::MAX, window_width: 0, window_subqueries: 0, buffer_divisor: 1 })
    };
    /// The widest batch of one value, which may be the result of a scalar subquery.
    static SCALAR_WIDTH: Cell<usize> = const { Cell::new(0) };
    /// The most bytes that a sort, an aggregation or a hash join of this run has requested.
    static LARGEST_BUFFER: Cell<usize> = const { Cell::new(0) };
    /// That of the running operator.
    static BUFFER: Cell<Buffer> = const { Cell::new(Buffer::None) };
}

/// Sets the batch size for the plan that this thread is about to run.
pub fn start(plan: &LogicalPlan, memory_limit: usize) -> DfResult<()> {
    let (mut widest_node, mut window_width, mut subqueries) = (1usize, 0usize, 0usize);
    let mut window_subqueries = 0;
    plan.visit_nodes(|node| {
        let (mut width, earlier) = (0, subqueries);
        node.apply_expressions(|root| {
            width += size_of::<u64>();
            root.apply(|expr| {
                match expr {
                    Expr::Literal(value, _) => width += value_bytes(value),
                    Expr::ScalarSubquery(_) => subqueries += 1,
                    Expr::GroupingSet(GroupingSet::Cube(keys)) => width += size_of::<u64>() << keys.len().min(32),
                    Expr::GroupingSet(GroupingSet::GroupingSets(sets)) => width += size_of::<u64>() * sets.len(),
                    _ => {}
                }
                Ok(TreeNodeRecursion::Continue)
            })
        })?;
        widest_node = widest_node.max(width);
        if matches!(node, LogicalPlan::Window(_)) {
            window_width = window_width.max(width);
            window_subqueries += subqueries - earlier;
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    let bytes = (memory_limit / BATCHES_IN_MEMORY).clamp(BATCH_BYTES_MIN, BATCH_BYTES_MAX) / subqueries.max(1);
    let rows = (bytes / widest_node).clamp(1, BATCH_ROWS);
    SIZING.set(Sizing { rows, bytes, window_width, window_subqueries, buffer_divisor: 1 });
    SCALAR_WIDTH.set(0);
    LARGEST_BUFFER.set(0);
    BUFFER.set(Buffer::None);
    Ok(())
}

pub fn sizing() -> Sizing {
    SIZING.get()
}

/// For a thread that helps with the plan of another.
pub fn adopt(sizing: Sizing) {
    SIZING.set(sizing);
}

/// Whether the plan may run on several threads. Wide rows are tracked by each thread for itself.
pub fn allows_threads() -> bool {
    let sizing = SIZING.get();
    sizing.rows == BATCH_ROWS && sizing.window_subqueries == 0
}

/// If this has fallen after a run failed, the run is to be repeated.
pub fn batch_rows() -> usize {
    SIZING.get().rows
}

/// Lowers the batch size to what another node of the query needs.
pub fn limit_rows(rows: usize) {
    SIZING.set(Sizing { rows: rows.clamp(1, batch_rows()), ..SIZING.get() });
}

/// Divides the memory at which sorts, aggregations and joins spill.
pub fn buffer_divisor() -> usize {
    SIZING.get().buffer_divisor
}

pub fn record_buffer(bytes: usize) {
    LARGEST_BUFFER.set(LARGEST_BUFFER.get().max(bytes));
}

/// Makes the operators of the next run spill earlier. False if their buffers were small already.
///
/// Each buffers as much as it can. That may leave no memory for scans and other operators, or for the sort keys or the
/// hash table of narrow rows.
pub fn shrink_buffers(memory_limit: usize) -> bool {
    let sizing = SIZING.get();
    SIZING.set(Sizing { buffer_divisor: (sizing.buffer_divisor * 4).min(BUFFER_DIVISOR_MAX), ..sizing });
    sizing.buffer_divisor < BUFFER_DIVISOR_MAX && LARGEST_BUFFER.take() > memory_limit / BUFFER_DIVISOR_MAX / 2
}

/// The variable-width part of a value.
pub fn value_bytes(value: &ScalarValue) -> usize {
    match value {
        ScalarValue::List(list) => array_bytes(list.as_ref()),
        _ => value.size().saturating_sub(size_of::<ScalarValue>()),
    }
}

/// What a value takes as one row of a column.
pub fn result_bytes(value: &ScalarValue) -> usize {
    value_bytes(value) + size_of::<u64>()
}

/// Call for a value that may be repeated in every row of a batch.
pub fn admit_width(width: usize) -> DfResult<()> {
    let sizing = SIZING.get();
    if sizing.rows == 1 || width.saturating_mul(sizing.rows) <= sizing.bytes {
        return limits::reserve(VALUE_COPIES * width.max(SCALAR_WIDTH.get())).map_err(external);
    }
    // A quarter, so that there are few restarts.
    SIZING.set(Sizing { rows: (sizing.bytes / width / 4).max(1), ..sizing });
    Err(external(SqlError::execution(TOO_WIDE)))
}

/// Adds to what the running window operator will copy. Does nothing in other operators.
pub fn grow_window(bytes: usize) -> DfResult<()> {
    let Buffer::Window(before) = BUFFER.get() else { return Ok(()) };
    let after = before.saturating_add(bytes);
    BUFFER.set(Buffer::Window(after));
    if after / WINDOW_STEP == before / WINDOW_STEP { Ok(()) } else { limits::reserve(after).map_err(external) }
}

/// Applies the limits to an operator's output.
pub fn bounded(mut batches: SendableRecordBatchStream, empty: Buffer) -> SendableRecordBatchStream {
    let schema = batches.schema();
    let mut buffer = empty;
    let polled = stream::poll_fn(move |context| {
        let consumer = BUFFER.replace(buffer);
        let next = batches.poll_next_unpin(context);
        let filled = BUFFER.replace(consumer);
        buffer = if next.is_ready() { empty } else { filled };
        next
    });
    let admitted = polled.map(|batch| batch.and_then(admit)).map_ok(|batch| stream::iter(split(batch)));
    Box::pin(RecordBatchStreamAdapter::new(schema, admitted.try_flatten()))
}

/// Reserves for an UNNEST of the columns `lists`. It expands a row in one piece, however long its arrays are, and repeats
/// the other columns for each element.
pub fn before_unnest(batches: SendableRecordBatchStream, lists: Arc<[usize]>) -> SendableRecordBatchStream {
    let schema = batches.schema();
    let reserve = move |batch: RecordBatch| {
        let arrays: Vec<_> = lists.iter().filter_map(|list| batch.column(*list).as_list_opt::<i32>()).collect();
        let expanded = |row: usize| {
            let elements = arrays.iter().map(|array| array.value_length(row) as usize).max().unwrap_or(0);
            if elements <= batch_rows() {
                return 0;
            }
            let copies = |column| if lists.contains(&column) { 1 } else { elements };
            let columns = batch.columns().iter().enumerate();
            columns.map(|(at, column)| copies(at) * range_bytes(column.as_ref(), row..row + 1)).sum()
        };
        limits::reserve_column((0..batch.num_rows()).map(expanded).max().unwrap_or(0)).map_err(external)?;
        Ok(batch)
    };
    Box::pin(RecordBatchStreamAdapter::new(schema, batches.map(move |batch| batch.and_then(&reserve))))
}

fn admit(batch: RecordBatch) -> DfResult<RecordBatch> {
    let width: usize = batch.columns().iter().map(|column| widest(column.as_ref())).sum();
    admit_width(width)?;
    limits::reserve(width * batch.num_rows().min(batch_rows())).map_err(external)?;
    if batch.num_rows() == 1 && batch.num_columns() == 1 {
        SCALAR_WIDTH.set(SCALAR_WIDTH.get().max(width));
    }
    let Sizing { rows, bytes, window_width, window_subqueries, .. } = SIZING.get();
    match BUFFER.get() {
        Buffer::Window(_) => {
            let bytes: usize = batch.columns().iter().map(|column| array_bytes(column.as_ref())).sum();
            grow_window(bytes + batch.num_rows() * (window_width + window_subqueries * SCALAR_WIDTH.get()))?;
        }
        // Only small batches are that many. The sort spills before it holds more than the query's memory.
        Buffer::Sort(held) if rows < BATCH_ROWS => {
            let held = held + batch.num_rows().div_ceil(rows);
            BUFFER.set(Buffer::Sort(held));
            limits::reserve((held * SORT_BYTES_PER_BATCH).min(bytes.saturating_mul(BATCHES_IN_MEMORY)))
                .map_err(external)?;
        }
        Buffer::Sort(_) | Buffer::None => {}
    }
    Ok(batch)
}

/// Cuts an oversized batch. The parts are copies, because a sort would count the whole buffer for each slice.
fn split(batch: RecordBatch) -> impl Iterator<Item = DfResult<RecordBatch>> {
    let (rows, step) = (batch.num_rows(), batch_rows());
    let keep = batch.num_columns() == 0 || rows == 0 || (step == BATCH_ROWS && rows <= 2 * step);
    (0..if keep { 1 } else { rows }).step_by(step).map(move |start| {
        if keep {
            return Ok(batch.clone());
        }
        let len = step.min(rows - start);
        Ok(take_record_batch(&batch.slice(start, len), &UInt32Array::from_iter_values(0..len as u32))?)
    })
}
