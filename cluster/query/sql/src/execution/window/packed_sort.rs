//! Sorts a window's input in memory, by keys that are packed into one integer with the row number.
//!
//! DataFusion sorts each batch and merges them all, which is several times slower. It still gets the inputs that need
//! more memory or wider keys.

use crate::error::external;
use crate::execution::join::input::{Batches, Input};
use crate::execution::leaves::LeafContext;
use crate::functions::batch_memory::{self, BATCH_ROWS, Buffer};
use crate::functions::watch;
use datafusion::arrow::array::{Array, ArrayRef, RecordBatch, UInt32Array};
use datafusion::arrow::compute::{SortOptions, concat_batches, sort_to_indices, take_record_batch};
use datafusion::common::Result as DfResult;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::{LexOrdering, PhysicalExpr};
use datafusion::physical_plan::metrics::{BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet};
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use futures::{StreamExt, TryStreamExt, stream};
use shard_plan::gather::is_variable_width;
use shard_plan::group::GroupTable;
use shard_plan::memory::Reservation;
use shard_plan::top_per_key::prefixes;
use std::fmt;
use std::sync::Arc;

/// The input of all partitions may take one part in so many of the query's memory. Sorting needs a few times more.
const MEMORY_PARTS: usize = 16;
/// A column of strings has 32-bit offsets.
const BYTES_MAX: usize = 1 << 30;
/// Two copies of the packed keys, and the ranks of one key.
const BYTES_PER_ROW: usize = 48;
const ROW_BITS: u32 = 32;
/// The first pass scatters the rows into at most so many buckets.
const BUCKET_BITS: u32 = 14;

#[derive(Debug)]
pub(super) struct PackedSortExec {
    input: Arc<dyn ExecutionPlan>,
    order: LexOrdering,
    properties: Arc<PlanProperties>,
    metrics: ExecutionPlanMetricsSet,
}

impl PackedSortExec {
    /// In place of a sort of all rows, each partition by itself.
    pub fn of(plan: &Arc<dyn ExecutionPlan>) -> Option<Arc<dyn ExecutionPlan>> {
        let sort = plan.downcast_ref::<SortExec>().filter(|sort| sort.fetch().is_none())?;
        let partitions = |plan: &Arc<dyn ExecutionPlan>| plan.properties().output_partitioning().partition_count();
        let (input, order, properties) = (sort.input().clone(), sort.expr().clone(), sort.properties().clone());
        let is_stable =
            !order.iter().any(|key| datafusion::physical_expr_common::physical_expr::is_volatile(&key.expr));
        (is_stable && partitions(plan) == partitions(&input) && !plan.schema().fields().is_empty())
            .then(|| Arc::new(PackedSortExec { input, order, properties, metrics: Default::default() }) as _)
    }

    /// For a plan of one partition.
    pub fn unpacked(&self) -> SortExec {
        SortExec::new(self.order.clone(), self.input.clone())
    }
}

impl DisplayAs for PackedSortExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PackedSortExec: expr=[{}]", self.order)
    }
}

impl ExecutionPlan for PackedSortExec {
    fn name(&self) -> &str {
        "PackedSortExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.input]
    }

    fn apply_expressions(
        &self,
        visit: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> DfResult<TreeNodeRecursion>,
    ) -> DfResult<TreeNodeRecursion> {
        self.order.iter().try_fold(TreeNodeRecursion::Continue, |state, key| state.visit_sibling(|| visit(&key.expr)))
    }

    fn with_new_children(
        self: Arc<Self>,
        mut children: Vec<Arc<dyn ExecutionPlan>>,
    ) -> DfResult<Arc<dyn ExecutionPlan>> {
        let (order, properties) = (self.order.clone(), self.properties.clone());
        Ok(Arc::new(PackedSortExec { input: children.swap_remove(0), order, properties, metrics: Default::default() }))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> DfResult<SendableRecordBatchStream> {
        let budget = LeafContext::of(&context)?.budget().clone();
        let bytes_max = budget.limit() / MEMORY_PARTS / self.properties.output_partitioning().partition_count();
        let mut input = Input::start(&self.input, partition..partition + 1, &context, &budget)?;
        let order = self.order.clone();
        let sorted = async move {
            // Wide rows need DataFusion's care with batch sizes.
            if batch_memory::batch_rows() == BATCH_ROWS {
                input.read(2 * bytes_max.min(BYTES_MAX) / BYTES_PER_ROW, bytes_max.min(BYTES_MAX)).await?;
            }
            if input.has_ended()
                && let Some(sorted) = in_memory(&input, &order, Reservation::new(budget))?
            {
                return Ok(sorted);
            }
            let sorted = SortExec::new(order, input.into_plan(1)).execute(0, context)?;
            DfResult::<Batches>::Ok(batch_memory::bounded(sorted, Buffer::Sort(0)).boxed())
        };
        let metrics = BaselineMetrics::new(&self.metrics, partition);
        let batches =
            stream::once(sorted).try_flatten().inspect_ok(move |batch| metrics.record_output(batch.num_rows()));
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches)))
    }
}

/// `None` if there is no memory for it, or the keys do not fit.
fn in_memory(input: &Input, order: &LexOrdering, mut memory: Reservation) -> DfResult<Option<Batches>> {
    if memory.resize(2 * input.bytes() + input.rows() * BYTES_PER_ROW).is_err() {
        return Ok(None);
    }
    let all = concat_batches(&input.schema, input.batches())?;
    let (mut packed, mut bits) = (vec![0; all.num_rows()], 0);
    for key in order {
        watch::check().map_err(external)?;
        let values = key.expr.evaluate(&all)?.into_array(all.num_rows())?;
        let Some(added) = append_key(&mut packed, &values, key.options)? else { return Ok(None) };
        bits += added;
        if bits + ROW_BITS > u128::BITS {
            return Ok(None);
        }
    }
    let rows = UInt32Array::from(sorted_rows(&packed, bits)?);
    drop(packed);
    memory.resize(input.bytes() + rows.get_buffer_memory_size()).map_err(external)?;
    let batch = move |start: usize| -> DfResult<RecordBatch> {
        let _charged = &memory;
        Ok(take_record_batch(&all, &rows.slice(start, BATCH_ROWS.min(rows.len() - start)))?)
    };
    Ok(Some(stream::iter((0..input.rows()).step_by(BATCH_ROWS).map(batch)).boxed()))
}

/// Puts a key's rank below the packed keys so far, and returns its bits. `None` for a type without ranks.
fn append_key(packed: &mut [u128], values: &ArrayRef, options: SortOptions) -> DfResult<Option<u32>> {
    let ranks = match prefixes(values, options.descending, options.nulls_first) {
        Some(_) if is_variable_width(values.data_type()) => string_ranks(values, options)?,
        Some(exact) => exact,
        None => return Ok(None),
    };
    let nulls = values.nulls().filter(|nulls| nulls.null_count() > 0);
    let valid = ranks.iter().enumerate().filter(|(row, _)| nulls.is_none_or(|nulls| nulls.is_valid(*row)));
    let (min, max) = valid.fold((u64::MAX, 0), |(min, max), (_, rank)| (min.min(*rank), max.max(*rank)));
    let last = u128::from(max.saturating_sub(min)) + u128::from(nulls.is_some());
    let (null, first) = if options.nulls_first && nulls.is_some() { (0, 1) } else { (last, 0) };
    let bits = u128::BITS - last.leading_zeros();
    for (row, (packed, rank)) in packed.iter_mut().zip(ranks).enumerate() {
        let is_null = nulls.is_some_and(|nulls| nulls.is_null(row));
        *packed = *packed << bits | if is_null { null } else { u128::from(rank - min) + first };
    }
    Ok(Some(bits))
}

/// Sorts only the distinct values.
fn string_ranks(values: &ArrayRef, options: SortOptions) -> DfResult<Vec<u64>> {
    let (mut distinct, mut groups) = (GroupTable::new(&[values.data_type().clone()]).map_err(external)?, Vec::new());
    distinct.assign(std::slice::from_ref(values), values.len(), &mut groups).map_err(external)?;
    let order = sort_to_indices(&distinct.keys().map_err(external)?[0], Some(options), None)?;
    let mut ranks = vec![0; order.len()];
    order.values().iter().zip(0..).for_each(|(group, rank)| ranks[*group as usize] = rank);
    Ok(groups.into_iter().map(|group| ranks[group as usize]).collect())
}

/// The row numbers by their keys of `bits` bits. Equal keys keep their order.
fn sorted_rows(keys: &[u128], bits: u32) -> DfResult<Vec<u32>> {
    let bucket_bits = bits.min(BUCKET_BITS).min((keys.len() / 8).max(1).ilog2());
    let bucket = |key: &u128| (key >> (bits - bucket_bits)) as usize;
    let mut next = vec![0; 1 << bucket_bits];
    keys.iter().for_each(|key| next[bucket(key)] += 1);
    let mut start = 0;
    next.iter_mut().for_each(|count| start += std::mem::replace(count, start));
    let mut scattered = vec![0; keys.len()];
    for (key, row) in keys.iter().zip(0..) {
        let at = &mut next[bucket(key)];
        scattered[*at] = key << ROW_BITS | row;
        *at += 1;
    }
    let mut start = 0;
    for end in next {
        shard_plan::limits::tick((end - start) * size_of::<u128>()).map_err(external)?;
        scattered[std::mem::replace(&mut start, end)..end].sort_unstable();
    }
    Ok(scattered.into_iter().map(|entry| entry as u32).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use datafusion::arrow::array::{Float64Array, Int64Array, StringArray};
    use datafusion::arrow::compute::{SortColumn, lexsort_to_indices};
    use proptest::option::weighted;
    use proptest::prelude::*;
    use proptest::sample::select;

    proptest! {
        #[test]
        fn orders_rows_as_arrow_does(
            rows in prop::collection::vec((
                weighted(0.8, select(&["", "a", "a long prefix 1", "a long prefix 2"][..])),
                weighted(0.8, select(&[i64::MIN, -1, 0, 5, i64::MAX][..])),
                weighted(0.8, select(&[f64::NEG_INFINITY, -1.5, 0.0, 2.0, f64::NAN][..])),
            ), 0..300),
            keys in prop::collection::vec((0..3_usize, any::<bool>(), any::<bool>()), 1..4),
        ) {
            let columns: [ArrayRef; 3] = [
                Arc::new(rows.iter().map(|row| row.0).collect::<StringArray>()),
                Arc::new(rows.iter().map(|row| row.1).collect::<Int64Array>()),
                Arc::new(rows.iter().map(|row| row.2).collect::<Float64Array>()),
            ];
            let (mut packed, mut bits, mut expected) = (vec![0; rows.len()], 0, Vec::new());
            for (column, descending, nulls_first) in keys {
                let (values, options) = (columns[column].clone(), SortOptions { descending, nulls_first });
                let mut longer = packed.clone();
                let added = append_key(&mut longer, &values, options).unwrap().unwrap();
                if bits + added + ROW_BITS <= u128::BITS {
                    (packed, bits) = (longer, bits + added);
                    expected.push(SortColumn { values, options: Some(options) });
                }
            }
            expected.push(SortColumn { values: Arc::new(UInt32Array::from_iter_values(0..rows.len() as u32)), options: None });
            prop_assert_eq!(sorted_rows(&packed, bits).unwrap(), lexsort_to_indices(&expected, None).unwrap().values().to_vec());
        }
    }
}
