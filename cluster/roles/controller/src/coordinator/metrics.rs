//! A controller's metrics. Only the leader exports those of the whole cluster, so that sums count nothing twice.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use cluster_base::gauges::Gauges;
use cluster_catalog::State;
use cluster_catalog::jobs::JobStatus;
use cluster_routing::hybrid::Hybrid;
use cluster_types::clock::now_ms;
use cluster_types::sync::lock;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use super::Coordinator;
use crate::rebalance::{Progress, TableParams, status};

/// How long a finished job keeps its series.
const FINISHED_JOB_MS: i64 = 15 * 60 * 1000;

impl Coordinator {
    /// Table health visits every segment, so a scrape starts that on `runtime` and reports the previous result.
    pub fn metrics(self: &Arc<Self>, runtime: Handle) -> impl Fn() -> Gauges + Send + Sync + use<> {
        let (weak, health) = (Arc::downgrade(self), tokio::sync::watch::Sender::new(Gauges::default()));
        let refresh: Mutex<Option<JoinHandle<Gauges>>> = Mutex::default();
        move || {
            let Some(this) = weak.upgrade() else { return Gauges::default() };
            let (state, leads, mut out) = (this.state(), this.catalog.is_leader(), Gauges::default());
            if leads {
                let mut refresh = lock(&refresh);
                if refresh.as_ref().is_none_or(JoinHandle::is_finished) {
                    let (this, health) = (this.clone(), health.clone());
                    *refresh = Some(runtime.spawn_blocking(move || health.send_replace(this.health_gauges())));
                }
                out = health.borrow().clone();
                out.set("catalog_frozen", "1 from a recovery until it is resumed", &[], state.is_frozen().into());
                let failing = this.archiver.is_failing().into();
                out.set("catalog_archive_failing", "1 while changes cannot be archived", &[], failing);
                add_nodes(&state, &mut out);
                add_jobs(&state, &mut out);
                super::fleet::add_gauges(&state, &mut out);
            } else {
                health.send_replace(Gauges::default());
            }
            out.set("controller_leader", "1 on the Raft leader", &[], leads.into());
            out.set("raft_term", "The Raft term", &[], this.catalog.status().term as f64);
            out.set("catalog_applied_index", "Commands applied to the catalog", &[], state.applied_index() as f64);
            out
        }
    }

    fn health_gauges(&self) -> Gauges {
        let (state, mut out) = (self.state(), Gauges::default());
        for (table, health) in self.tables_health(&state) {
            let waiting = Hybrid::waiting_segments(&state, table);
            for (name, help, value) in [
                ("table_segments", "Visible segments", health.segments),
                ("table_bytes", "Bytes of one replica", table.bytes() as usize),
                ("table_unavailable_segments", "Segments without an online replica", health.unavailable_segments),
                ("table_under_replicated_segments", "Segments that lack replicas", health.under_replicated_segments),
                ("table_poorly_spread_segments", "Segments in too few zones", health.poorly_spread_segments),
                ("table_missing_replicas", "Replicas that are not online", health.missing_replicas),
                ("table_retention_waiting_segments", "Expired segments that are not copied to offline yet", waiting),
            ] {
                out.set(name, help, &[("table", &table.name)], value as f64);
            }
            for (reason, count) in health.misplaced_by.by_reason() {
                let labels = [("table", table.name.as_str()), ("reason", reason)];
                out.set("table_misplaced_replicas", "Replicas that a rebalance would move", &labels, count as f64);
            }
        }
        out
    }
}

fn add_nodes(state: &State, out: &mut Gauges) {
    let mut counts = BTreeMap::<_, [u32; 3]>::new();
    for node in state.topology().nodes() {
        let position = if state.topology().is_claimed(node.id) { 2 } else { usize::from(!node.up) };
        node.roles.iter().for_each(|role| counts.entry((role, &node.zone)).or_default()[position] += 1);
    }
    for ((role, zone), counts) in counts {
        for (state, count) in ["up", "down", "maintenance"].into_iter().zip(counts) {
            out.set("nodes", "Nodes", &[("role", &role.to_string()), ("zone", zone), ("state", state)], count.into());
        }
    }
}

fn add_jobs(state: &State, out: &mut Gauges) {
    let (mut counts, now_ms) = (BTreeMap::<_, u32>::new(), now_ms());
    for job in state.jobs().all().filter(|job| !job.status.is_finished() || now_ms - job.updated_ms < FINISHED_JOB_MS) {
        *counts.entry((&job.kind, job.status)).or_default() += 1;
        let (Some(params), Ok(progress)) = (TableParams::of(job), Progress::of(job)) else { continue };
        let labels = [("job_id", job.id.as_str()), ("table", params.table_name.as_str())];
        let ended_ms = if job.status.is_finished() { job.updated_ms } else { now_ms };
        for (name, help, value) in [
            ("rebalance_running", "1 until the job has finished", u64::from(!job.status.is_finished())),
            ("rebalance_failed", "1 if the job has failed", u64::from(job.status == JobStatus::Failed)),
            (
                "rebalance_stuck",
                "1 while it makes no progress",
                u64::from(progress.stuck && job.status == JobStatus::Running),
            ),
            ("rebalance_retries", "Attempts after the first", u64::from(status::attempts(job, &params, &progress) - 1)),
            ("rebalance_elapsed_seconds", "The job's duration", (ended_ms - job.created_ms).max(0) as u64 / 1000),
            ("rebalance_remaining_additions", "Replicas yet to load", progress.remaining.additions),
            ("rebalance_remaining_removals", "Replicas yet to delete", progress.remaining.removals),
            ("rebalance_converging_replicas", "Replicas being loaded or deleted", progress.converging),
            ("rebalance_planned_bytes", "Bytes to copy", progress.total.bytes),
            ("rebalance_remaining_bytes", "Bytes yet to copy", progress.remaining.bytes),
        ] {
            out.set(name, help, &labels, value as f64);
        }
        out.set(
            "rebalance_progress_ratio",
            "The share that is done",
            &labels,
            job.done as f64 / job.total.max(1) as f64,
        );
        let bounds = progress.eta_seconds.map(|eta| [("low", eta.low), ("expected", eta.expected), ("high", eta.high)]);
        for (bound, seconds) in bounds.into_iter().flatten() {
            out.set(
                "rebalance_eta_seconds",
                "Time left to copy",
                &[labels[0], labels[1], ("bound", bound)],
                seconds as f64,
            );
        }
    }
    for ((kind, status), count) in counts {
        let help = "Jobs that are unfinished or ended in the last 15 minutes";
        out.set("jobs", help, &[("kind", kind), ("status", &status.to_string())], count.into());
    }
}
