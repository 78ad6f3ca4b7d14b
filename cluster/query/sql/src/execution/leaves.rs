//! The leaves of one running query above them.

use crate::context::ExecuteContext;
use crate::error::{Result, SqlError, external};
use crate::execution::execute::{LeafRunner, Portion, reduced};
use crate::execution::inline::{LEAF_BYTES_MAX, LEAF_ROWS_MAX};
use crate::execution::shared::SharedResults;
use crate::plan::LeafQuery;
use crate::stats::LeafStats;
use cluster_types::sync::lock;
use datafusion::arrow::array::{ArrayRef, RecordBatch};
use datafusion::common::Result as DfResult;
use datafusion::execution::TaskContext;
use shard_plan::memory::{MemoryBudget, Reservation, column_bytes};
use shard_plan::reduce::ReduceInput;
use shard_plan::{Expr, LeafPlan, ReducePlan, Scalar};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

/// What a [`crate::execution::leaf_table::LeafExec`] finds in its session.
pub struct LeafContext {
    runner: Arc<dyn LeafRunner>,
    pub(crate) context: ExecuteContext,
    /// The values of the plan's parameters.
    pub(crate) params: Arc<[Scalar]>,
    pub(super) shared: SharedResults,
    runs: Mutex<Vec<LeafRun>>,
    /// The query runs on the thread that received it, and fails if its leaves return much.
    pub(super) is_inline: bool,
}

/// A portion of a leaf that was answered.
#[derive(Debug, Clone)]
pub struct LeafRun {
    /// The leaf's.
    number: usize,
    returned: u64,
    pub rows: u64,
    pub nanos: u64,
    pub stats: LeafStats,
}

impl LeafContext {
    pub fn new(runner: Arc<dyn LeafRunner>, context: ExecuteContext) -> LeafContext {
        let (params, shared, runs) = Default::default();
        LeafContext { runner, context, params, shared, runs, is_inline: false }
    }

    pub(super) fn inline(self) -> LeafContext {
        LeafContext { is_inline: true, ..self }
    }

    /// What the leaves have returned so far, before it was reduced.
    pub(super) fn rows(&self) -> u64 {
        self.runs().iter().map(|run| run.returned).sum()
    }

    pub fn with_params(self, params: Arc<[Scalar]>) -> LeafContext {
        LeafContext { params, ..self }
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

    pub fn cores(&self) -> usize {
        self.runner.cores()
    }

    pub fn filter_keys_max(&self, leaf: &LeafPlan) -> usize {
        self.runner.filter_keys_max(leaf)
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
        lock(&self.runs)
    }

    /// Plain rows come portion by portion, so that none is a whole table; groups, orders and limits need all rows first.
    pub fn portions(&self, query: &LeafQuery) -> usize {
        if only_reads(&query.reduce) && !self.is_inline { self.runner.portions(&query.leaf).max(1) } else { 1 }
    }

    pub async fn scan(self: Arc<Self>, query: Arc<LeafQuery>, params: Arc<[Scalar]>, portion: Portion) -> Result<LeafRows> {
        self.context.check()?;
        let start = Instant::now();
        let mut answer = self.runner.run(query.leaf.clone(), params.clone(), portion).await?;
        let returned = answer.rows() as u64;
        let bytes = || column_bytes(answer.batches.iter().flat_map(RecordBatch::columns));
        if self.is_inline && (self.rows() + returned > LEAF_ROWS_MAX || bytes() > LEAF_BYTES_MAX) {
            return Err(SqlError::execution("the query needs a thread of its own"));
        }
        let as_scanned = answer.batches.iter().map(|batch| selected(&query.reduce, batch)).collect::<Option<Vec<_>>>();
        let mut batches = match as_scanned.filter(|_| only_reads(&query.reduce)) {
            Some(batches) => batches,
            None => {
                let (batch, limited) = reduced(&query.leaf, &query.reduce, &mut answer, &params, &self.context)?;
                answer.stats.num_groups_limit_reached |= limited;
                vec![batch.columns().to_vec()]
            }
        };
        batches.retain(|columns| row_count(columns) > 0);
        let nanos = u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX);
        let rows = batches.iter().map(|columns| row_count(columns) as u64).sum();
        self.runs().push(LeafRun { number: query.number, returned, rows, nanos, stats: answer.stats });
        let (bytes, mut memory) = (column_bytes(batches.iter().flatten()), Reservation::new(self.context.budget.clone()));
        memory.resize(bytes)?;
        Ok(LeafRows { batches: batches.into(), bytes, memory })
    }
}

/// The rows of a portion that no operator has taken yet.
pub struct LeafRows {
    batches: VecDeque<Vec<ArrayRef>>,
    bytes: usize,
    memory: Reservation,
}

impl LeafRows {
    /// Batches of at most `rows` rows in all, and none at the end. Whoever takes them counts their memory from here on.
    pub fn take(&mut self, rows: usize) -> Result<Vec<Vec<ArrayRef>>> {
        let (mut taken, mut room) = (Vec::new(), rows);
        while let Some(next) = self.batches.pop_front_if(|next| row_count(next) <= room) {
            room -= row_count(&next);
            taken.push(next);
        }
        if let Some(long) = self.batches.front_mut().filter(|_| taken.is_empty()) {
            taken.push(long.iter().map(|column| column.slice(0, rows)).collect());
            long.iter_mut().for_each(|column| *column = column.slice(rows, column.len() - rows));
        }
        self.bytes = self.bytes.saturating_sub(column_bytes(taken.iter().flatten()));
        self.memory.resize(if self.batches.is_empty() { 0 } else { self.bytes })?;
        Ok(taken)
    }
}

fn row_count(columns: &[ArrayRef]) -> usize {
    columns.first().map_or(0, |column| column.len())
}

/// The output of a reduce that only selects columns.
fn selected(reduce: &ReducePlan, batch: &RecordBatch) -> Option<Vec<ArrayRef>> {
    let column = |expr: &Expr| match expr {
        Expr::Column { index, .. } => batch.columns().get(*index as usize).cloned(),
        _ => None,
    };
    reduce.output.iter().take(reduce.visible).map(column).collect()
}

/// Whether each row of the table becomes a row of the answer by itself.
pub(crate) fn only_reads(reduce: &ReducePlan) -> bool {
    matches!(reduce.input, ReduceInput::Rows { .. })
        && reduce.order.is_empty()
        && reduce.limit.is_none()
        && reduce.offset == 0
}
