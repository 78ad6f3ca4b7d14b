//! The leaves of one running query above them.

use crate::context::ExecuteContext;
use crate::error::{Result, SqlError, external};
use crate::execution::execute::{LeafRunner, Portion, reduced};
use crate::plan::LeafQuery;
use crate::stats::LeafStats;
use datafusion::arrow::array::RecordBatch;
use datafusion::common::Result as DfResult;
use datafusion::execution::TaskContext;
use futures::{Stream, StreamExt, stream};
use shard_plan::memory::{MemoryBudget, Reservation, column_bytes};
use shard_plan::reduce::ReduceInput;
use shard_plan::{LeafPlan, ReducePlan};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

/// Portions of a leaf that are on their way at once: the next is read while one is worked on.
const PORTIONS_AHEAD: usize = 2;

/// What a [`crate::execution::leaf_table::LeafExec`] finds in its session.
pub struct LeafContext {
    runner: Arc<dyn LeafRunner>,
    pub(crate) context: ExecuteContext,
    runs: Mutex<Vec<LeafRun>>,
}

/// A portion of a leaf that was answered.
#[derive(Debug, Clone)]
pub struct LeafRun {
    /// The leaf's.
    number: usize,
    pub rows: u64,
    pub nanos: u64,
    pub stats: LeafStats,
}

impl LeafContext {
    pub fn new(runner: Arc<dyn LeafRunner>, context: ExecuteContext) -> LeafContext {
        LeafContext { runner, context, runs: Mutex::default() }
    }

    /// Of the query that a task belongs to.
    pub fn of(context: &TaskContext) -> DfResult<Arc<LeafContext>> {
        let found = context.session_config().get_extension::<LeafContext>();
        found.ok_or_else(|| external(SqlError::execution("a leaf was run outside of a query")))
    }

    pub fn budget(&self) -> &Arc<dyn MemoryBudget> {
        &self.context.budget
    }

    /// Rows of the table that a leaf reads.
    pub fn table_rows(&self, leaf: &LeafPlan) -> u64 {
        self.runner.table_rows(leaf)
    }

    pub fn stats(&self) -> LeafStats {
        let mut all = LeafStats::default();
        self.runs().iter().for_each(|run| all.merge(&run.stats));
        all
    }

    /// What is known of the portions of a leaf.
    pub fn runs_of(&self, number: usize) -> Vec<LeafRun> {
        self.runs().iter().filter(|run| run.number == number).cloned().collect()
    }

    pub fn forget_runs(&self) {
        self.runs().clear();
    }

    fn runs(&self) -> MutexGuard<'_, Vec<LeafRun>> {
        self.runs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The rows of a leaf with the memory that they hold. Plain rows come portion by portion, so that none is a whole table;
    /// groups, orders and limits need all rows first.
    pub fn rows(
        self: Arc<Self>,
        query: Arc<LeafQuery>,
    ) -> impl Stream<Item = Result<(RecordBatch, Reservation)>> + Send + 'static {
        let portions = if only_reads(&query.reduce) { self.runner.portions(&query.leaf).max(1) } else { 1 };
        stream::iter(0..portions)
            .map(move |at| self.clone().run(query.clone(), Portion { at, of: portions }))
            .buffered(PORTIONS_AHEAD)
    }

    async fn run(self: Arc<Self>, query: Arc<LeafQuery>, portion: Portion) -> Result<(RecordBatch, Reservation)> {
        self.context.check()?;
        let start = Instant::now();
        let mut answer = self.runner.run(query.leaf.clone(), Arc::from([]), portion).await?;
        let (batch, limited) = reduced(&query.leaf, &query.reduce, &mut answer, &[], &self.context)?;
        answer.stats.num_groups_limit_reached |= limited;
        let nanos = u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX);
        self.runs().push(LeafRun { number: query.number, rows: batch.num_rows() as u64, nanos, stats: answer.stats });
        let mut memory = Reservation::new(self.context.budget.clone());
        memory.resize(column_bytes(batch.columns()))?;
        Ok((batch, memory))
    }
}

/// Whether each row of the table becomes a row of the answer by itself.
pub(crate) fn only_reads(reduce: &ReducePlan) -> bool {
    matches!(reduce.input, ReduceInput::Rows { .. })
        && reduce.order.is_empty()
        && reduce.limit.is_none()
        && reduce.offset == 0
}
