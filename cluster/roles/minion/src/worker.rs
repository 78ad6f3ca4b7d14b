//! Claims subtasks and runs each on a thread.

use crate::attempt::{Attempt, Claim};
use crate::config::TaskKind;
use crate::subtask::{Params, Status, Subtask, Work};
use crate::{Minion, delete, is_conflict, metadata, tasks};
use anyhow::{Result, anyhow};
use cluster_base::tasks::report_join;
use cluster_catalog::State;
use cluster_catalog::jobs::{Job, JobStatus, Transaction};
use cluster_catalog::topology::Node;
use cluster_controller::assign::is_stale;
use cluster_types::clock::now_ms;
use cluster_types::retry::RetryPolicy;
use cluster_types::{NodeRole, error_chain};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const CONFLICT_RETRY: RetryPolicy = RetryPolicy::constant_millis(500);

/// The nodes that run tasks: the enabled minions, or the controllers if there are none.
pub fn workers(state: &State) -> (NodeRole, Vec<&Node>) {
    let has_minions = state.topology().nodes_with(NodeRole::Minion).any(|node| node.enabled);
    let role = if has_minions { NodeRole::Minion } else { NodeRole::Controller };
    (role, state.topology().nodes_with(role).filter(|node| node.enabled || !has_minions).collect())
}

/// The nodes that may start this work now.
fn candidates<'a>(state: &'a State, work: &Work, tag: Option<&str>) -> Vec<&'a Node> {
    let (role, mut nodes) = match work {
        Work::Purge | Work::Erase => {
            (NodeRole::Controller, state.topology().nodes_with(NodeRole::Controller).collect())
        }
        _ => workers(state),
    };
    let tag = tag.filter(|_| role == NodeRole::Minion);
    nodes.retain(|node| {
        node.up && !state.topology().is_claimed(node.id) && tag.is_none_or(|tag| node.tags.contains(tag))
    });
    nodes
}

pub(crate) fn why_waiting(state: &State, subtask: &Subtask, tag: Option<&str>) -> String {
    if candidates(state, &subtask.work, tag).is_empty() {
        let tagged = tag.map(|tag| format!(" with the tag `{tag}`")).unwrap_or_default();
        return format!("no minion{tagged} is available; see `gamay cluster status`");
    }
    subtask.message.clone()
}

pub(crate) fn is_known(job: &Job) -> bool {
    job.format == 1 && (job.kind == delete::job::KIND || TaskKind::named(&job.kind).is_some())
}

/// A node builds for one task and one `DELETE` at a time, so that a long merge does not delay an erasure.
fn competes(one: &Subtask, other: &Subtask) -> bool {
    let lane = |subtask: &Subtask| match subtask.work {
        Work::Rewrite { .. } => 0,
        Work::Erase => 1,
        _ => 2,
    };
    lane(one) == lane(other)
}

struct CancelOnDrop<'a>(&'a Minion);

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        self.0.running().iter().for_each(|claim| claim.cancel.cancel());
    }
}

impl Minion {
    pub(crate) async fn work(self: &Arc<Self>) {
        let (_stopping, mut states) = (CancelOnDrop(self), self.coordinator.catalog().watch());
        loop {
            let is_idle = !states.borrow_and_update().jobs().unfinished().any(is_known) && self.running().is_empty();
            if is_idle && states.changed().await.is_err() {
                return;
            }
            let this = self.clone();
            let joined = self.runtime.spawn_blocking(move || this.claim_subtasks()).await;
            if let Some(Err(error)) = report_join("minion", joined)
                && !is_conflict(&error)
            {
                tracing::warn!(error = error_chain(&*error), "cannot claim a subtask");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn claim_subtasks(self: &Arc<Self>) -> Result<()> {
        // In this order, so that the state has the result of every thread that has ended.
        let mut running = self.running().clone();
        let (state, local, now) = (self.state(), self.link.local(), now_ms());
        running.iter().filter(|claim| !claim.is_held(&state)).for_each(|claim| claim.cancel.cancel());
        let mut jobs: Vec<_> = state.jobs().unfinished().filter(|job| is_known(job)).collect();
        jobs.retain(|job| job.status == JobStatus::Running && !metadata::is_stopped(&state, &job.kind));
        // The job that has waited longest goes first.
        jobs.sort_by_key(|job| job.version);
        for job in jobs {
            let params: Params = job.params()?;
            for (key, subtask) in Subtask::of(job)? {
                let replace_by = |next: &Subtask| {
                    let mut changes = Transaction::default();
                    changes.expect_step(job, key);
                    changes.put_step(&job.id, key, next);
                    self.commit(changes)
                };
                if (subtask.status, subtask.worker) == (Status::Running, Some(local))
                    && !running.iter().any(|claim| claim.job.id == job.id && claim.key == key)
                {
                    replace_by(&subtask.failed("its worker restarted", now))?;
                } else if subtask.status == Status::Init
                    && subtask.not_before_ms <= now
                    && !running.iter().any(|claim| competes(&claim.subtask, &subtask))
                    && candidates(&state, &subtask.work, params.config.worker_tag()).iter().any(|node| node.id == local)
                {
                    let (worker, started_ms) = (Some(local), Some(now));
                    let subtask =
                        Subtask { status: Status::Running, worker, started_ms, job_attempt: job.attempt, ..subtask };
                    replace_by(&subtask)?;
                    let (job, key, index) = (job.clone(), key.to_owned(), state.applied_index());
                    let claim = Arc::new(Claim { job, key, subtask, index, cancel: Default::default() });
                    running.push(claim.clone());
                    self.running().push(claim.clone());
                    let this = self.clone();
                    self.runtime.spawn_blocking(move || this.run_subtask(&claim));
                }
            }
        }
        Ok(())
    }

    fn run_subtask(&self, claim: &Arc<Claim>) {
        let before = self.state();
        let run = || {
            let attempt = Attempt::start(self, claim)?;
            match claim.subtask.work {
                Work::Rewrite { segment } => delete::erase::rewrite(&attempt, segment),
                Work::Erase => delete::erase::finish(&attempt),
                _ => tasks::run(&attempt),
            }
        };
        let outcome =
            catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|_| Err(anyhow!("it crashed; see the worker's log")));
        if let Err(error) = outcome {
            let (reason, now) = (error_chain(&*error), now_ms());
            tracing::info!(job = claim.job.id, subtask = claim.key, reason, "a subtask did not complete");
            // An input that was replaced meanwhile may be gone from its servers.
            let is_outdated = matches!(error.downcast_ref(), Some(cluster_controller::Error::Busy(_)))
                && lost_segments(&before, &self.state(), &claim.subtask);
            let next = match is_outdated || is_conflict(&error) || claim.cancel.is_cancelled() {
                true => Subtask {
                    not_before_ms: now + CONFLICT_RETRY.delay(0, now as u64).as_millis() as i64,
                    ..claim.subtask.ended(Status::Init, &reason, now)
                },
                false => claim.subtask.failed(&reason, now),
            };
            // If this is lost, the next round finds the subtask without a thread.
            if let Err(error) = self.commit(claim.update(&next)) {
                let (job, subtask) = (&claim.job.id, &claim.key);
                if is_stale(&error) {
                    tracing::info!(
                        job,
                        subtask,
                        error = error_chain(&error),
                        "a subtask was cancelled or reassigned before it ended"
                    );
                } else {
                    tracing::warn!(
                        job,
                        subtask,
                        error = error_chain(&error),
                        "cannot record that a subtask did not complete"
                    );
                }
            }
        }
        self.running().retain(|other| !Arc::ptr_eq(other, claim));
    }
}

fn lost_segments(before: &State, after: &State, subtask: &Subtask) -> bool {
    before.table(subtask.table).zip(after.table(subtask.table)).is_some_and(|(before, after)| {
        before.segments().any(|old| after.segment_by_ordinal(old.ordinal).is_none_or(|new| new.key != old.key))
    })
}
