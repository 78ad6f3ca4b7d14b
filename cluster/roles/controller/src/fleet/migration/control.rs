//! What an operator can do to a migration.

use std::collections::BTreeSet;

use cluster_catalog::jobs::{JobStatus, Signal, Transaction};
use serde::Deserialize;

use super::{Host, Migration, Mode, Phase, Progress, ROLLBACK_STEP};
use crate::fleet::resolve;
use crate::jobs::Context;
use crate::{Error, Result};

const STOPPED: &str = "the operator stopped its step";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Action {
    Pause,
    /// Also judges failed hosts again, without repeating their steps.
    Resume,
    /// Repeats the steps of failed hosts.
    Retry,
    Skip,
    Rollback,
    Cancel,
}

/// `Skip` and `Retry` apply to the named instances, by default to the failed ones. Returns the hosts that change.
pub fn control(
    context: Context<'_>,
    id: &str,
    action: Action,
    instances: &[String],
) -> Result<(Transaction, Vec<String>)> {
    apply(context, id, action, instances, false)
}

/// A `Cancel` or `Skip` that also has the executors stop the running steps.
pub fn control_by_force(
    context: Context<'_>,
    id: &str,
    action: Action,
    instances: &[String],
) -> Result<(Transaction, Vec<String>)> {
    if !matches!(action, Action::Cancel | Action::Skip) {
        return Err(Error::Invalid("force applies only to cancel and skip".to_owned()));
    }
    apply(context, id, action, instances, true)
}

fn apply(
    context: Context<'_>,
    id: &str,
    action: Action,
    instances: &[String],
    force: bool,
) -> Result<(Transaction, Vec<String>)> {
    let (state, migration) = (context.state, Migration::load(context.state, id)?);
    let (status, mut changes) = (migration.job.status, Transaction::on(migration.job));
    let allowed = match action {
        Action::Pause => matches!(status, JobStatus::Running | JobStatus::Paused),
        Action::Cancel | Action::Skip => !status.is_finished(),
        Action::Rollback => status != JobStatus::Cancelling && !migration.rollback,
        Action::Resume | Action::Retry => !matches!(status, JobStatus::Cancelling | JobStatus::Done),
    };
    let verb = format!("{action:?}").to_lowercase();
    if !allowed {
        let rollback = if migration.rollback { " after a rollback was requested" } else { "" };
        return Err(Error::Refused(format!("`{verb}` does not apply, because migration `{id}` is {status}{rollback}")));
    }
    let named = migration.targets(context, action, instances)?;
    let mut hosts = migration.with_neighbours(context, action, &named);
    if force && action == Action::Cancel {
        let awaits_restart = |nodes: &Vec<&Host<'_>>| nodes.iter().any(|host| host.awaits_restart(state));
        let returning =
            migration.units().filter(awaits_restart).flatten().filter(|host| host.progress.phase == Phase::Returning);
        hosts.extend(migration.in_phase(Phase::Running).chain(returning));
    }
    changes.event(id, format!("the operator requested: {verb}{}", if force { " by force" } else { "" }));
    for host in &hosts {
        if action == Action::Skip {
            host.keep_in_service(state, &mut changes);
        }
        let next = match (action, host.progress.phase) {
            (Action::Skip, Phase::Running) if force => host.revoking(Phase::Skipped, STOPPED.to_owned()),
            (Action::Cancel, Phase::Running) => host.revoking(Phase::Pending, STOPPED.to_owned()),
            (Action::Cancel, _) => host.entering(Phase::Pending, context.now_ms).because("it had not restarted"),
            (Action::Retry, _) if named.iter().all(|other| other.id != host.id) => {
                Progress { replacement: None, ..host.entering(Phase::Pending, context.now_ms) }
            }
            _ => migration.after(host, action, context)?,
        };
        host.save(state, &next, &mut changes);
    }
    if action == Action::Rollback {
        changes.put_step(id, ROLLBACK_STEP, &true);
    }
    let still_failed = action != Action::Rollback
        && migration.in_phase(Phase::Failed).any(|failed| hosts.iter().all(|host| host.id != failed.id));
    match action {
        Action::Pause => changes.signal(id, Signal::Pause),
        Action::Cancel if status == JobStatus::Cancelling => {}
        Action::Cancel => changes.signal(id, Signal::Cancel),
        Action::Skip if status != JobStatus::Halted => {}
        _ if still_failed => {}
        _ => {
            // In this order, jobs that were cancelled along the way stay cancelled.
            changes.set_status(id, JobStatus::Running, "");
            changes.signal(id, Signal::Resume);
        }
    }
    Ok((changes, hosts.iter().map(|host| host.name(state)).collect()))
}

impl<'a> Migration<'a> {
    fn targets(&self, context: Context<'_>, action: Action, instances: &[String]) -> Result<Vec<&Host<'a>>> {
        let failed: Vec<_> = self.in_phase(Phase::Failed).collect();
        match action {
            Action::Skip | Action::Retry if !instances.is_empty() => {
                let find = |(id, name)| {
                    let host = self.hosts.iter().find(|host| host.id == id);
                    host.ok_or_else(|| Error::Invalid(format!("{name} is not part of migration `{}`", self.job.id)))
                };
                resolve(context.state.topology(), instances)?.into_iter().map(find).collect()
            }
            _ if !instances.is_empty() => Err(Error::Invalid("only skip and retry take instances".to_owned())),
            Action::Skip | Action::Retry if failed.is_empty() => {
                Err(Error::Refused("no host has failed; name an instance, or resume".to_owned()))
            }
            Action::Skip | Action::Retry | Action::Resume => Ok(failed),
            Action::Pause | Action::Rollback | Action::Cancel => Ok(Vec::new()),
        }
    }

    /// A host's step is repeated for all its nodes, and skipped for all that have not finished it.
    fn with_neighbours<'s>(
        &'s self,
        context: Context<'_>,
        action: Action,
        named: &[&'s Host<'a>],
    ) -> Vec<&'s Host<'a>> {
        let follows = |host: &&Host<'_>| match (action, host.progress.phase) {
            (Action::Skip, phase) => {
                phase <= Phase::Running || host.progress.failed_in.is_some_and(|phase| phase <= Phase::Running)
            }
            (Action::Retry, Phase::Running | Phase::Replacing | Phase::Replaced) => false,
            (Action::Retry, _) => context.state.topology().node(host.id).is_some(),
            _ => false,
        };
        let all = named.iter().copied().chain(named.iter().flat_map(|host| self.neighbours(host)).filter(follows));
        let mut seen = BTreeSet::new();
        all.filter(|host| seen.insert(host.id)).collect()
    }

    fn after(&self, host: &Host<'_>, action: Action, context: Context<'_>) -> Result<Progress> {
        let (progress, in_place) = (&host.progress, self.options.mode == Mode::InPlace);
        let refuse = |why: &str| {
            Err(Error::Refused(format!("{} is {}; {why}", host.name(context.state), progress.phase.name())))
        };
        let phase = match (action, progress.phase, progress.failed_in) {
            (Action::Skip, Phase::Running, _) => {
                return refuse("wait until that step ends, or pass --force to stop it");
            }
            (Action::Skip, Phase::Retiring, _) => return refuse("wait until that step ends"),
            (Action::Skip, Phase::Done | Phase::Replaced, _) => return refuse("there is nothing to skip"),
            (Action::Skip, ..) => Phase::Skipped,
            (Action::Resume, _, Some(Phase::Running)) => {
                return refuse("its step did not succeed, so retry or skip it");
            }
            (Action::Resume, _, Some(Phase::Draining)) => Phase::Pending,
            // A spare may have joined since.
            (Action::Resume, _, Some(Phase::Replacing)) => Phase::Returning,
            (Action::Resume, _, Some(phase)) => phase,
            // The new host exists already.
            (_, _, Some(phase @ (Phase::Moving | Phase::Validating | Phase::Retiring))) if !in_place => phase,
            (_, Phase::Failed, _) => Phase::Pending,
            (_, Phase::Skipped, _) if !self.rollback => Phase::Pending,
            _ => return refuse("only a failed or skipped host can be retried"),
        };
        let replacement = progress.replacement.filter(|_| !in_place && phase != Phase::Pending);
        Ok(Progress { replacement, ..host.entering(phase, context.now_ms) })
    }
}
