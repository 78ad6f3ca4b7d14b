//! The join of two inputs that do not fit in memory: both are sorted, on disk where they must be, and merged.

use crate::error::{SqlError, external};
use crate::execution::join::input::{Input, StreamExec};
use crate::execution::pool::BudgetPool;
use crate::functions::batch_memory::buffer_divisor;
use crate::functions::watch;
use datafusion::arrow::array::{RecordBatch, UInt32Array};
use datafusion::arrow::compute::{SortOptions, take_record_batch};
use datafusion::arrow::datatypes::Schema;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{JoinSide, Result as DfResult};
use datafusion::execution::TaskContext;
use datafusion::execution::runtime_env::RuntimeEnv;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr::{LexOrdering, PhysicalExpr, PhysicalSortExpr};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::joins::utils::JoinFilter;
use datafusion::physical_plan::joins::{HashJoinExec, SortMergeJoinExec};
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use futures::{StreamExt, TryStreamExt, stream};
use shard_plan::memory::MemoryBudget;
use std::sync::Arc;

/// Batches that a sort has room for, so that it can merge what it wrote to disk.
const SORTED_BATCHES: usize = 32;

/// A plan of one partition. Each sort spills at `sort_bytes`, so that the other one and the merge have their memory.
pub fn plan(
    hash: &HashJoinExec,
    [left, right]: [Input; 2],
    budget: &Arc<dyn MemoryBudget>,
    sort_bytes: usize,
    context: &TaskContext,
) -> DfResult<Arc<dyn ExecutionPlan>> {
    let on = hash.on().to_vec();
    let (left_keys, right_keys) = on.iter().cloned().unzip();
    let left = sorted(left, left_keys, budget, sort_bytes, context)?;
    let right = sorted(right, right_keys, budget, sort_bytes, context)?;
    let options = vec![SortOptions::default(); on.len()];
    let watched = watch::hash_join(hash)?;
    let filter = watched.filter().map(|filter| left_columns_first(filter, &left.schema())).transpose()?;
    let kind = *hash.join_type();
    let join = Arc::new(SortMergeJoinExec::try_new(left, right, on, filter, kind, options, hash.null_equality())?);
    let Some(columns) = &hash.projection else { return Ok(join) };
    let schema = join.schema();
    let columns = columns.iter().map(|&index| {
        let name = schema.field(index).name();
        (Arc::new(Column::new(name, index)) as Arc<dyn PhysicalExpr>, name.clone())
    });
    Ok(Arc::new(ProjectionExec::try_new(columns.collect::<Vec<_>>(), join)?))
}

/// DataFusion's merge join passes a filter the left columns first, and skips a filter without columns.
fn left_columns_first(filter: &JoinFilter, left: &Schema) -> DfResult<JoinFilter> {
    let sources = filter.column_indices();
    if sources.is_empty() {
        let unused = Schema::new(vec![left.field(0).clone().with_nullable(true)]);
        let sources = JoinFilter::build_column_indices(vec![0], Vec::new());
        return Ok(JoinFilter::new(filter.expression().clone(), sources, Arc::new(unused)));
    }
    let mut order: Vec<_> = (0..sources.len()).collect();
    order.sort_by_key(|at| sources[*at].side != JoinSide::Left);
    let expression = filter.expression().clone().transform_up(|expr| {
        let Some(column) = expr.downcast_ref::<Column>() else { return Ok(Transformed::no(expr)) };
        let index = order.iter().position(|at| *at == column.index()).expect("a filter lists its columns");
        Ok(Transformed::yes(Arc::new(Column::new(column.name(), index)) as Arc<dyn PhysicalExpr>))
    })?;
    let sources = order.iter().map(|at| sources[*at].clone()).collect();
    Ok(JoinFilter::new(expression.data, sources, Arc::new(filter.schema().project(&order)?)))
}

fn sorted(
    input: Input,
    keys: Vec<Arc<dyn PhysicalExpr>>,
    budget: &Arc<dyn MemoryBudget>,
    sort_bytes: usize,
    context: &TaskContext,
) -> DfResult<Arc<dyn ExecutionPlan>> {
    let order = LexOrdering::new(keys.iter().map(watch::expression).map(PhysicalSortExpr::new_default));
    let order = order.ok_or_else(|| external(SqlError::planning("a join without keys was to be sorted")))?;
    let row_bytes = (input.bytes() / input.rows().max(1)).max(1);
    let rows =
        (sort_bytes / buffer_divisor() / SORTED_BATCHES / row_bytes).clamp(1, context.session_config().batch_size());
    let runtime = context.runtime_env();
    let runtime = RuntimeEnv {
        memory_pool: Arc::new(BudgetPool::part(budget.clone(), sort_bytes)),
        disk_manager: runtime.disk_manager.clone(),
        cache_manager: runtime.cache_manager.clone(),
        object_store_registry: runtime.object_store_registry.clone(),
    };
    let config = context.session_config().clone().with_batch_size(rows);
    let context = Arc::new(TaskContext::default().with_session_config(config).with_runtime(Arc::new(runtime)));
    let schema = input.schema.clone();
    let copies = stream::iter(input.replay(1)).flatten().map_ok(move |batch| stream::iter(copies(batch, rows)));
    let sort = SortExec::new(order, StreamExec::over(schema.clone(), vec![copies.try_flatten().boxed()]));
    // DataFusion's merge join panics if a key fails, so its keys stay plain columns and its inputs do the checks.
    Ok(StreamExec::over(schema, vec![watch::stream(sort.execute(0, context)?).boxed()]))
}

/// Copies, because a sort counts the whole buffer for each slice of it.
fn copies(batch: RecordBatch, rows: usize) -> impl Iterator<Item = DfResult<RecordBatch>> {
    (0..batch.num_rows()).step_by(rows).map(move |start| {
        let end = batch.num_rows().min(start + rows);
        Ok(take_record_batch(&batch, &UInt32Array::from_iter_values(start as u32..end as u32))?)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::ExecuteContext;
    use crate::functions::batch_memory::sizing;
    use datafusion::common::JoinType;
    use datafusion::physical_plan::collect;
    use datafusion::physical_plan::joins::HashJoinExecBuilder;
    use shard_plan::Registry;

    async fn join_ten_rows(budget: &Arc<dyn MemoryBudget>) -> DfResult<usize> {
        let batch = RecordBatch::try_from_iter([("k", Arc::new(UInt32Array::from_iter_values(0..10)) as _)])?;
        let side = || StreamExec::over(batch.schema(), vec![stream::iter([Ok(batch.clone())]).boxed()]);
        let (key, task) = (Arc::new(Column::new("k", 0)), Arc::new(TaskContext::default()));
        let hash = HashJoinExecBuilder::new(side(), side(), vec![(key.clone(), key)], JoinType::Inner).build()?;
        let inputs = [Input::start(&side(), 0..1, &task, budget)?, Input::start(&side(), 0..1, &task, budget)?];
        let batches = collect(plan(&hash, inputs, budget, 64 << 20, &task)?, task).await?;
        Ok(batches.iter().map(RecordBatch::num_rows).sum())
    }

    /// An inline query may make a fixed number of checks, so using some up makes each check fail in turn.
    #[tokio::test]
    async fn a_failed_check_is_an_error_and_no_panic() {
        let context = ExecuteContext::new(Arc::new(Registry::empty()), tokio::runtime::Handle::current()).unwrap();
        let params = Arc::from([]);
        let count_checks = async { (0..).take_while(|_| watch::check().is_ok()).count() };
        let checks = watch::inline(&context, &params, sizing(), count_checks).await;
        let mut results = Vec::new();
        for left in 0..40 {
            let join = async {
                (left..checks).for_each(|_| watch::check().unwrap());
                join_ten_rows(&context.budget).await.ok()
            };
            results.push(watch::inline(&context, &params, sizing(), join).await);
        }
        results.dedup();
        assert_eq!(results, [None, Some(10)]);
    }
}
