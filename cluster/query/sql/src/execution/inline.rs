//! Runs a plan whose leaves return few rows on the thread that received the query, in one partition.
//!
//! Whether they do is known from the plan's last runs. A run that proves larger is given up and starts again on a thread
//! of its own.

use crate::error::{Result, from_datafusion};
use crate::execution::leaf_table::LeafTable;
use crate::execution::leaves::LeafContext;
use crate::execution::run_above;
use crate::functions::batch_memory::{self, Sizing};
use crate::functions::watch;
use crate::plan::{Body, Plan};
use crate::traverse::TraversePlan;
use cluster_types::ErrorCode;
use datafusion::arrow::array::RecordBatch;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::datasource::source_as_provider;
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::execution_plan::reset_plan_states;
use datafusion::prelude::SessionConfig;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

/// The most rows and bytes that the leaves of an inline run may return.
pub(super) const LEAF_ROWS_MAX: u64 = 4096;
pub(super) const LEAF_BYTES_MAX: usize = 1 << 20;
/// Small runs on other threads before a plan that was given up is tried again.
const RUNS_AFTER_FAILURE: u32 = 16;

/// What a plan has learnt from its runs. Its leaves share it, because [`Plan`] is an exhaustive public type.
#[derive(Debug, Default)]
pub struct History {
    /// Made after a small run. `None` inside if the operators cannot be run again.
    operators: OnceLock<Option<Operators>>,
    /// Small runs that are still needed.
    wait: AtomicU32,
}

#[derive(Debug)]
struct Operators {
    plan: Arc<dyn ExecutionPlan>,
    config: SessionConfig,
    sizing: Sizing,
}

impl History {
    pub fn of(plan: &Plan) -> Option<Arc<History>> {
        let Body::Above { plan, .. } = &plan.body else { return None };
        let mut found = None;
        let _ = plan.visit_nodes(|node| {
            if let LogicalPlan::TableScan(scan) = node {
                found =
                    source_as_provider(&scan.source)?.downcast_ref::<LeafTable>().and_then(|leaf| leaf.history.clone());
            }
            Ok(if found.is_some() { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
        });
        found
    }

    fn operators(&self) -> Option<&Operators> {
        self.operators.get()?.as_ref().filter(|_| self.wait.load(Relaxed) == 0)
    }

    /// Whether the next run is tried inline.
    pub fn is_small(&self) -> bool {
        self.operators().is_some()
    }

    /// Takes note of a run on the query's own thread, which must be the calling one.
    pub(super) async fn record(&self, plan: &LogicalPlan, leaves: &Arc<LeafContext>) {
        if leaves.rows() > LEAF_ROWS_MAX || !batch_memory::allows_threads() || batch_memory::buffer_divisor() > 1 {
            self.wait.fetch_max(1, Relaxed);
            return;
        }
        let _ = self.wait.try_update(Relaxed, Relaxed, |runs| runs.checked_sub(1));
        if self.operators.get().is_none() && watch::follows_tasks() {
            let config = run_above::settings(leaves);
            // An error here is that of a query that has just been cancelled.
            if let Ok(plan) = run_above::repeatable_operators(plan, &config, leaves).await {
                let _ = self.operators.set(plan.map(|plan| Operators { plan, config, sizing: batch_memory::sizing() }));
            }
        }
    }

    /// `None` if the query must run on a thread of its own, which also finds any error again.
    pub(super) async fn run(&self, plan: &Plan, leaves: LeafContext) -> Option<(Vec<RecordBatch>, Arc<LeafContext>)> {
        let (operators, leaves) = (self.operators()?, Arc::new(leaves));
        let work = async {
            let failed = |error| from_datafusion(error, ErrorCode::QueryExecution);
            let physical = reset_plan_states(operators.plan.clone()).map_err(failed)?;
            let config = operators.config.clone().with_extension(leaves.clone());
            let runtime = run_above::runtime_with(&leaves, &leaves.context.disk)?;
            run_above::collect(plan, physical, config, runtime, &leaves).await
        };
        let outcome: Result<_> = watch::inline(&leaves.context, &leaves.params, operators.sizing, work).await;
        if outcome.is_err() {
            self.wait.store(RUNS_AFTER_FAILURE, Relaxed);
        }
        Some((outcome.ok()?, leaves))
    }
}
