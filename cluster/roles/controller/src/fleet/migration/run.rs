//! One step of a migration: advances the hosts of the current wave, or starts the next wave.

use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::jobs::{Job, JobStatus, Transaction};
use cluster_catalog::topology::ClaimPhase;
use cluster_types::NodeId;

use super::hosts::Stepper;
use super::plan::{Members, group};
use super::steps::Unit;
use super::{Host, Migration, Mode, Phase, Progress, TENANT_KIND};
use crate::fleet::validation::{Observation, sickness};
use crate::fleet::{Gate, Probes, claims, instance, some_names};
use crate::jobs::StepResult;

/// Keeps a transaction within the size of a log entry.
const HOSTS_PER_STEP: usize = 150;
/// A job's claims do not expire, so an abandoned migration must give its hosts back.
const ABANDONED_MS: i64 = 15 * 60 * 1000;
const NO_EXECUTOR: &str = "waiting for an executor, such as `gamay migrate work`";

pub(in crate::fleet) fn step(
    gate: &Gate<'_>,
    probes: &mut Probes,
    observation: &mut Option<Observation>,
    job: &Job,
    changes: &mut Transaction,
) -> StepResult {
    let migration = Migration::load(gate.context.state, &job.id)?;
    let mut stepper = Stepper::new(gate, &migration, probes, changes);
    stepper.observe(observation);
    let advanced = migration.hosts.iter().filter(|host| stepper.advance(host, observation.as_ref()));
    if advanced.take(HOSTS_PER_STEP).count() == 0 {
        migration.conclude(gate, changes);
    }
    Ok(())
}

impl Migration<'_> {
    /// Updates the jobs from the phases of the hosts.
    fn conclude(&self, gate: &Gate<'_>, changes: &mut Transaction) {
        let (job, state) = (self.job, gate.context.state);
        if job.status == JobStatus::Cancelling {
            return self.cancel(gate, changes);
        }
        let ending = if self.rollback { JobStatus::Cancelled } else { JobStatus::Done };
        for (tenant, hosts) in self.tenants() {
            let status = match hosts {
                _ if hosts.iter().all(|host| host.progress.phase.is_settled()) => ending,
                _ if hosts.iter().any(|host| host.progress.phase == Phase::Failed) => JobStatus::Halted,
                _ if job.status == JobStatus::Running => JobStatus::Running,
                _ => JobStatus::Paused,
            };
            changes.progress(tenant, settled(hosts), hosts.len() as u64, "");
            if status != tenant.status {
                changes.set_status(&tenant.id, status, "");
            }
        }
        let done = self.units().filter(|nodes| nodes.iter().all(|node| node.progress.phase.is_settled())).count();
        let (done, total) = (done as u64, self.units.len() as u64);
        let (status, message) = if let Some(host) = self.in_phase(Phase::Failed).next() {
            let resume = if host.progress.failed_in == Some(Phase::Running) { "" } else { " `resume`," };
            let remedy = format!("run `gamay migrate retry`,{resume} `skip` or `rollback`");
            (JobStatus::Halted, format!("{} failed: {}; {remedy}", host.name(state), host.progress.message))
        } else if self.is_abandoned(gate.context.now_ms) {
            (
                JobStatus::Paused,
                "no executor took a step; continue with `gamay migrate resume --exec COMMAND`".to_owned(),
            )
        } else if done == total {
            (ending, self.summary())
        } else {
            (job.status, self.waiting_for(gate).unwrap_or_else(|| self.start_wave(gate, changes)))
        };
        changes.progress(job, done, total, &message);
        if status != job.status {
            changes.set_status(&job.id, status, message);
        }
    }

    fn is_abandoned(&self, now_ms: i64) -> bool {
        let active_ms = self.hosts.iter().map(|host| host.progress.since_ms).fold(self.job.updated_ms, i64::max);
        self.job.message.contains(NO_EXECUTOR) && now_ms - active_ms > ABANDONED_MS
    }

    /// Commands that are running keep their claims until they end.
    fn cancel(&self, gate: &Gate<'_>, changes: &mut Transaction) {
        let state = gate.context.state;
        let (tenants, others): (Vec<&Job>, Vec<&Job>) = state
            .jobs()
            .tree(&self.job.id)
            .into_iter()
            .skip(1)
            .filter(|job| !job.status.is_finished())
            .partition(|job| job.kind == TENANT_KIND);
        if self.in_phase(Phase::Running).next().is_some() || !others.is_empty() {
            let message = match self.in_phase(Phase::Running).any(|host| host.revoked().is_none()) {
                true => "waiting for the running steps to end; `gamay migrate cancel --force` stops them",
                false => "waiting for the running steps to end",
            };
            return changes.progress(self.job, self.job.done, self.job.total, message);
        }
        if let Some(host) = self.hosts.iter().find(|host| host.awaits_restart(state)) {
            let message = format!(
                "waiting for {} to restart; `gamay migrate cancel --force` ends its claim now",
                host.name(state)
            );
            return changes.progress(self.job, self.job.done, self.job.total, message);
        }
        self.hosts.iter().for_each(|host| host.keep_in_service(state, changes));
        tenants.iter().for_each(|tenant| changes.set_status(&tenant.id, JobStatus::Cancelled, ""));
        changes.set_status(&self.job.id, JobStatus::Cancelled, self.summary());
    }

    /// Returns the job's message.
    fn start_wave(&self, gate: &Gate<'_>, changes: &mut Transaction) -> String {
        if self.job.status != JobStatus::Running {
            return "no host is being worked on".to_owned();
        }
        let in_place = self.options.mode == Mode::InPlace;
        let done = self.in_phase(Phase::Done);
        let proven: BTreeSet<_> =
            done.filter_map(|host| Some(group(&host.tenant.id, gate.topology.node(host.subject())?))).collect();
        let pending = match self.ready_hosts(gate) {
            Ok(pending) => pending,
            Err(reason) => return reason,
        };
        let wave = match self.options.next_wave(gate, &pending, (!self.rollback).then_some(&proven)) {
            Ok(wave) => wave,
            Err(reason) => return reason,
        };
        let (number, phase) = (self.wave() + 1, if in_place { Phase::Draining } else { Phase::Offered });
        for host in self.hosts.iter().filter(|host| wave.nodes.contains(&host.id)) {
            let Some(node) = gate.topology.node(host.id) else { continue };
            let next = Progress {
                instance: instance(node),
                zone: node.zone.clone(),
                wave: number,
                host_id: host.host_id(gate.context.state).filter(|_| self.steps.unit == Unit::Host).map(str::to_owned),
                ..host.entering(phase, gate.context.now_ms)
            };
            host.save(gate.context.state, &next, changes);
        }
        let canary = if wave.canaries == wave.hosts { " (canary)" } else { "" };
        let message = format!(
            "wave {number} in zone {}{canary}: {}",
            wave.zone,
            some_names(gate.topology, wave.nodes.iter().copied())
        );
        changes.event(&self.job.id, &message);
        if in_place {
            changes.claim(claims::grant_to_job(gate, self.job, wave.nodes, self.options.waivers()));
        }
        message
    }

    /// The pending hosts that can be worked on, or why there is none.
    fn ready_hosts<'s>(&'s self, gate: &Gate<'s>) -> Result<Vec<Members<'s>>, String> {
        let mut running = BTreeMap::<&str, Vec<NodeId>>::new();
        for node in gate.topology.nodes().filter(|node| self.steps.unit == Unit::Host && gate.is_running(node)) {
            running.entry(&node.host_id).or_default().push(node.id);
        }
        let (mut ready, mut down, mut blocked) = (Vec::new(), Vec::new(), None);
        for mut hosts in self.units() {
            hosts.retain(|host| host.progress.phase == Phase::Pending);
            let member = |host: &&'s Host<'_>| {
                gate.topology.node(host.subject()).map(|node| (group(&host.tenant.id, node), node))
            };
            let members: Members<'s> = hosts.iter().filter_map(member).collect();
            // A host that failed by itself waits until it is back or is skipped.
            let is_untouched =
                self.options.mode == Mode::InPlace && hosts.iter().all(|host| host.progress.attempt == 0);
            let known_down = down.len();
            down.extend(members.iter().filter(|(_, node)| is_untouched && !node.up).map(|(_, node)| node.id));
            let on_host = members.iter().filter_map(|(_, node)| running.get(&*node.host_id)).flatten();
            match on_host.copied().find(|id| members.iter().all(|(_, node)| node.id != *id)) {
                _ if members.is_empty() || down.len() > known_down => {}
                Some(stranger) => blocked = Some((instance(members[0].1), some_names(gate.topology, [stranger]))),
                None => ready.push(members),
            }
        }
        match blocked {
            _ if !ready.is_empty() => Ok(ready),
            Some((node, stranger)) => Err(format!(
                "{node} shares its host with {stranger}, which was skipped or joined later; `gamay migrate skip {node}` goes on without the host"
            )),
            None => Err(format!(
                "waiting for {} to come back; `gamay migrate skip` goes on without",
                some_names(gate.topology, down)
            )),
        }
    }

    /// Describes the host that is furthest behind in the current wave.
    fn waiting_for(&self, gate: &Gate<'_>) -> Option<String> {
        let is_suspended = |host: &Host<'_>| {
            gate.topology.claim_on(host.id).is_some_and(|claim| claim.nodes[&host.id] == ClaimPhase::Suspended)
        };
        let active = self.hosts.iter().filter(|host| host.progress.phase.is_active());
        let host =
            active.min_by_key(|host| (!is_suspended(host), host.progress.phase, self.companions.contains(&host.id)))?;
        let Progress { phase, wave, zone, instance, .. } = &host.progress;
        let claim = gate.topology.claim_on(host.id).zip(gate.topology.node(host.id));
        let blocked = || claim.and_then(|(claim, node)| claims::waiting_for(gate, claim, node));
        let detail = match phase {
            Phase::Draining => blocked(),
            Phase::Offered => blocked().or_else(|| Some(NO_EXECUTOR.to_owned())),
            Phase::Running if host.revoked().is_some() => Some(host.progress.message.clone()),
            Phase::Running | Phase::Returning if is_suspended(host) => {
                blocked().map(|reason| format!("suspended, it must not stop: {reason}"))
            }
            Phase::Running if host.has_unclaimed_neighbour(gate.context.state) => {
                Some("it must not stop: a node without a claim has started on its host".to_owned())
            }
            Phase::Running => host.progress.executor.as_ref().map(|executor| format!("executor {executor}")),
            Phase::Returning if self.options.mode == Mode::OutOfPlace => {
                Some("waiting for its replacement to join".to_owned())
            }
            Phase::Returning => sickness(gate, host.id)
                .or_else(|| host.progress.started_ms.map(|_| "waiting for it to restart".to_owned())),
            _ => host
                .progress
                .job
                .as_ref()
                .and_then(|id| gate.context.state.jobs().get(id))
                .map(|job| job.message.clone()),
        };
        let detail =
            detail.filter(|detail| !detail.is_empty()).map(|detail| format!(" ({detail})")).unwrap_or_default();
        Some(format!("wave {wave} in zone {zone}: {instance} is {}{detail}", phase.name()))
    }

    fn summary(&self) -> String {
        // A host counts as its least successful node.
        let rank = |node: &&Progress| (!node.phase.is_settled(), node.phase, !node.message.is_empty());
        let hosts: Vec<&Progress> =
            self.units().filter_map(|nodes| nodes.into_iter().map(|node| &node.progress).max_by_key(rank)).collect();
        let in_phase = |phase| hosts.iter().filter(move |host| host.phase == phase);
        let done = |undo: bool| in_phase(Phase::Done).filter(|host| host.undo == undo).count();
        let counts = [
            (done(true), "rolled back"),
            (in_phase(Phase::Done).filter(|host| !host.message.is_empty()).count(), "with inconclusive checks"),
            (in_phase(Phase::Replaced).count(), "replaced"),
            (in_phase(Phase::Skipped).count(), "skipped"),
        ];
        let others = counts.iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!("{count} {what}"));
        std::iter::once(format!("{} of {} hosts migrated", done(false), hosts.len()))
            .chain(others)
            .collect::<Vec<_>>()
            .join(", ")
    }
}

fn settled(hosts: &[Host<'_>]) -> u64 {
    hosts.iter().filter(|host| host.progress.phase.is_settled()).count() as u64
}
