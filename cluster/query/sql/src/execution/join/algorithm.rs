//! Chooses how a join runs, by looking at its inputs.
//!
//! The side that is estimated to be smaller is read first. If it ends, its keys filter the scans of the other side, and it is
//! hashed unless the other one turns out much smaller. Otherwise both sides are read in turns until one ends, or until
//! memory runs out and both are sorted.

use crate::error::{external, from_datafusion};
use crate::execution::join::input::{Batches, Input};
use crate::execution::join::{runtime_filter, size, small, sort_merge};
use crate::execution::leaves::LeafContext;
use crate::functions::batch_memory::buffer_divisor;
use crate::functions::watch;
use cluster_types::ErrorCode;
use datafusion::common::{JoinType, Result as DfResult};
use datafusion::error::DataFusionError;
use datafusion::execution::TaskContext;
use datafusion::physical_plan::joins::{HashJoinExec, PartitionMode};
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion::physical_plan::{ExecutionPlan, ExecutionPlanProperties, Partitioning};
use futures::{StreamExt, TryStreamExt, stream};
use std::sync::Arc;

/// The first side is read up to this many times the rows expected of the other, and at least [`FIRST_ROWS_MIN`].
const FIRST_ROWS_FACTOR: f64 = 4.0;
const FIRST_ROWS_MIN: usize = 65_536;
/// Before so many rows are hashed, the other side gets the chance to end with half as many.
const COSTLY_BUILD_ROWS: usize = 1 << 17;
/// A subquery is there to filter, so it goes first unless it is expected to have this many times the outer rows.
const SEMI_JOIN_BIAS: f64 = 4.0;
/// The least that is read of a side in its turn.
const TURN_BYTES_MIN: usize = 64 << 10;
/// With so many rows to hash and so many partitions, building one table for all would leave the other threads idle for longer
/// than it takes to partition both sides.
const PARTITIONED_ROWS_MIN: usize = 1 << 19;
const PARTITIONED_PARTITIONS_MIN: usize = 4;

/// The part of a join that one choice is made for.
pub struct Task {
    pub hash: Arc<HashJoinExec>,
    /// The one partition to join of two inputs that are partitioned by their keys; `None` joins all rows.
    pub partition: Option<usize>,
    pub output: Partitioning,
    pub context: Arc<TaskContext>,
}

impl Task {
    /// The output partitions, and a description for EXPLAIN ANALYZE.
    pub async fn start(self) -> DfResult<(Vec<Batches>, String)> {
        let may_spill = self.context.runtime_env().disk_manager.tmp_files_enabled();
        self.choose(may_spill).await.map_err(|error| if may_spill { error } else { with_spill_advice(error) })
    }

    async fn choose(self, may_spill: bool) -> DfResult<(Vec<Batches>, String)> {
        let leaves = LeafContext::of(&self.context)?;
        let budget = leaves.budget();
        let sharers = self.partition.map_or(1, |_| self.hash.left().output_partitioning().partition_count());
        let share = budget.limit() / 2 / sharers;
        let room = share / buffer_divisor();
        let sides = [self.hash.left(), self.hash.right()];
        let start = |side: usize| {
            let all = 0..sides[side].output_partitioning().partition_count();
            Input::start(sides[side], self.partition.map_or(all, |only| only..only + 1), &self.context, budget)
        };
        let estimates = sides.map(|side| size::estimate(side, &leaves));
        let expected = estimates.each_ref().map(|estimate| estimate.rows);
        let is_left_first = match self.hash.join_type() {
            JoinType::LeftSemi => expected[0] * SEMI_JOIN_BIAS <= expected[1],
            _ => expected[0] <= expected[1],
        };
        let first_estimate = &estimates[usize::from(!is_left_first)];
        let (first, second) = if is_left_first { (0, 1) } else { (1, 0) };
        let mut first = start(first)?;
        first.read(((expected[second] * FIRST_ROWS_FACTOR) as usize).max(FIRST_ROWS_MIN), room / 2).await?;
        let mut filtered = String::new();
        if first.has_ended()
            && self.partition.is_none()
            && let Some(keys) = runtime_filter::push_down(&self.hash, is_left_first, (&first, first_estimate), &leaves)?
        {
            filtered = format!(", the other one narrowed to {keys} keys");
        }
        let mut second = start(second)?;
        if first.has_ended() && first.rows() >= COSTLY_BUILD_ROWS {
            // Estimates miss correlations, so a runtime filter often leaves far fewer rows than expected.
            second.read(first.rows() / 2, first.bytes().min((room / 2).saturating_sub(first.bytes()))).await?;
        }
        let mut inputs = if is_left_first { [first, second] } else { [second, first] };
        if leaves.is_inline && self.output.partition_count() == 1 && small::supports(&self.hash) {
            for input in inputs.iter_mut().filter(|input| !input.has_ended()) {
                input.read(small::ROWS_MAX + 1, small::BYTES_MAX).await?;
            }
            if let Some(batch) = small::join(&self.hash, &inputs)? {
                let batches = stream::iter((batch.num_rows() > 0).then_some(Ok(batch)));
                return Ok((vec![batches.boxed()], format!("joined at once{filtered}")));
            }
        }
        read_until_one_ends(&mut inputs, room).await?;

        let fits = inputs.iter().any(Input::has_ended);
        let (plan, way) = if !fits && may_spill {
            (
                self.repartitioned(sort_merge::plan(&self.hash, inputs, budget, share / 2, &self.context)?)?,
                "sorted and merged",
            )
        } else {
            self.hashed(&watch::hash_join(&self.hash)?, inputs)?
        };
        let mut streams = Vec::new();
        for partition in 0..plan.output_partitioning().partition_count() {
            let batches = plan.execute(partition, self.context.clone())?;
            streams.push(if fits || may_spill { batches.boxed() } else { batches.map_err(with_spill_advice).boxed() });
        }
        streams.resize_with(self.output.partition_count(), || stream::empty().boxed());
        Ok((streams, format!("{way}{filtered}")))
    }

    fn hashed(
        &self,
        hash: &HashJoinExec,
        [mut left, mut right]: [Input; 2],
    ) -> DfResult<(Arc<dyn ExecutionPlan>, &'static str)> {
        let partitions = self.output.partition_count();
        let builds_left = (!left.has_ended(), left.bytes()) <= (!right.has_ended(), right.bytes());
        let build_rows = if builds_left { left.rows() } else { right.rows() };
        // DataFusion copies the build side into one batch without reserving it.
        shard_plan::limits::reserve(if builds_left { left.bytes() } else { right.bytes() }).map_err(external)?;
        let is_partitioned = build_rows >= PARTITIONED_ROWS_MIN && partitions >= PARTITIONED_PARTITIONS_MIN;
        let (mode, children) = if is_partitioned {
            let (left_keys, right_keys) = hash.on().iter().cloned().unzip();
            let by_key = |input: Input, keys| {
                let partitioned =
                    RepartitionExec::try_new(input.into_plan(partitions), Partitioning::Hash(keys, partitions));
                Ok::<_, DataFusionError>(Arc::new(partitioned?) as Arc<dyn ExecutionPlan>)
            };
            (PartitionMode::Partitioned, vec![by_key(left, left_keys)?, by_key(right, right_keys)?])
        } else {
            // Unless the operators above rely on the probe side's partitioning.
            if partitions > 1 && !matches!(self.output, Partitioning::Hash(..)) {
                if builds_left { right.rebalance() } else { left.rebalance() }
            }
            let counts = if builds_left { [1, partitions] } else { [partitions, 1] };
            (PartitionMode::CollectLeft, vec![left.into_plan(counts[0]), right.into_plan(counts[1])])
        };
        let join = hash.builder().reset_state().with_partition_mode(mode).with_new_children(children)?.build()?;
        Ok(match (builds_left, is_partitioned) {
            (true, false) => (Arc::new(join), "left side hashed"),
            (true, true) => (self.repartitioned(Arc::new(join))?, "left side hashed in partitions"),
            (false, false) => (self.repartitioned(join.swap_inputs(mode)?)?, "right side hashed"),
            (false, true) => (self.repartitioned(join.swap_inputs(mode)?)?, "right side hashed in partitions"),
        })
    }

    /// Restores a partitioning that the operators above rely on.
    fn repartitioned(&self, plan: Arc<dyn ExecutionPlan>) -> DfResult<Arc<dyn ExecutionPlan>> {
        match &self.output {
            Partitioning::Hash(_, 2..) => Ok(Arc::new(RepartitionExec::try_new(plan, self.output.clone())?)),
            _ => Ok(plan),
        }
    }
}

/// Always reads the side with fewer bytes so far. Gives up when both together exceed `room`, or the query has no more memory.
async fn read_until_one_ends([left, right]: &mut [Input; 2], room: usize) -> DfResult<()> {
    while !(left.has_ended() || right.has_ended() || left.is_refused() || right.is_refused()) {
        let Some(free) = room.checked_sub(left.bytes() + right.bytes()).filter(|free| *free > 0) else { break };
        let (behind, ahead) = if left.bytes() <= right.bytes() { (&mut *left, &*right) } else { (&mut *right, &*left) };
        let turn = ahead.bytes() - behind.bytes() + (ahead.bytes() / 4).max(TURN_BYTES_MIN);
        behind.read(usize::MAX, turn.min(free)).await?;
    }
    Ok(())
}

fn with_spill_advice(error: DataFusionError) -> DataFusionError {
    const ADVICE: &str = "; with a disk to write to (--spill-mib) the join would need less";
    let mut error = from_datafusion(error, ErrorCode::QueryExecution);
    if error.code == ErrorCode::ServerResourceLimitExceeded && !error.message.ends_with(ADVICE) {
        error.message.push_str(ADVICE);
    }
    external(error)
}
