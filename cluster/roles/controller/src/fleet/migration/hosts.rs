//! The transitions of a single host.

use std::collections::BTreeSet;
use std::task::Poll;

use cluster_catalog::jobs::{JobStatus, Transaction};
use cluster_catalog::topology::Node;
use cluster_types::{NodeId, NodeRole, Roles};

use super::executor::LEASE_MS;
use super::plan::is_spare;
use super::steps::Expect;
use super::{Host, Migration, Mode, Phase, Progress};
use crate::fleet::decommission::Decommission;
use crate::fleet::validation::{Observation, Outcome, Panel, sickness};
use crate::fleet::{Gate, Probes, claims, instance, moves};

/// One host may be replaced, plus one for this many migrated. A step that kills every host must not consume the fleet.
const MIGRATED_PER_REPLACEMENT: usize = 20;
const BASELINE_PERIODS: i64 = 4;
/// How old an answer may be that tells which process runs on a node.
const ANSWER_AGE_MS: i64 = 5_000;

pub(super) struct Stepper<'a> {
    gate: &'a Gate<'a>,
    migration: &'a Migration<'a>,
    probes: &'a mut Probes,
    changes: &'a mut Transaction,
    now_ms: i64,
    /// Whether new work may begin.
    proceeds: bool,
    wave: BTreeSet<NodeId>,
    migrated: BTreeSet<NodeId>,
    /// Spares and newly joined nodes that replace no host yet.
    free: Vec<&'a Node>,
    /// The units that have had a node replaced, and how many may.
    replaced: BTreeSet<usize>,
    replaced_max: usize,
}

impl<'a> Stepper<'a> {
    pub fn new(
        gate: &'a Gate<'a>,
        migration: &'a Migration<'a>,
        probes: &'a mut Probes,
        changes: &'a mut Transaction,
    ) -> Stepper<'a> {
        let (hosts, count) = (&migration.hosts, |phase| migration.in_phase(phase).count());
        let units_in =
            |phase| migration.in_phase(phase).map(|host| migration.unit_of[&host.id]).collect::<BTreeSet<_>>();
        let selected: BTreeSet<NodeId> = hosts.iter().map(|host| host.id).collect();
        let taken: BTreeSet<NodeId> = hosts.iter().filter_map(|host| host.progress.replacement).collect();
        let is_free = |node: &&Node| {
            let qualifies = match selected.contains(&node.id) {
                true => migration.options.mode == Mode::InPlace && is_spare(node),
                false => is_spare(node) || !migration.bystanders.contains(&node.id),
            };
            qualifies && node.enabled && gate.is_available(node.id) && !taken.contains(&node.id)
        };
        Stepper {
            gate,
            migration,
            probes,
            changes,
            now_ms: gate.context.now_ms,
            proceeds: migration.job.status == JobStatus::Running && count(Phase::Failed) == 0,
            wave: hosts.iter().filter(|host| host.progress.phase.is_active()).map(Host::subject).collect(),
            migrated: migration.in_phase(Phase::Done).map(Host::subject).collect(),
            free: gate.topology.nodes().filter(is_free).collect(),
            replaced: &units_in(Phase::Replacing) | &units_in(Phase::Replaced),
            replaced_max: 1 + units_in(Phase::Done).len() / MIGRATED_PER_REPLACEMENT,
        }
    }

    /// Observes the wave once all its hosts are back, since their absence would skew the load of the others.
    pub fn observe(&mut self, observation: &mut Option<Observation>) {
        let (gate, migration) = (self.gate, self.migration);
        let absent =
            migration.hosts.iter().any(|host| (Phase::Draining..Phase::Validating).contains(&host.progress.phase));
        let latest_ms =
            migration.in_phase(Phase::Validating).map(|host| host.progress.since_ms).max().filter(|_| !absent);
        observation.take_if(|observation| latest_ms.is_none_or(|latest_ms| latest_ms > observation.started_ms));
        let Some(latest_ms) = latest_ms else { return };
        let start = || {
            let subject = |host: &Host<'_>| {
                Some((
                    self.panel(gate.topology.node(host.subject())?),
                    host.progress.baseline.clone().unwrap_or_default(),
                ))
            };
            let subjects = migration.in_phase(Phase::Validating).filter_map(subject).collect();
            Observation::new(
                subjects,
                self.now_ms.max(latest_ms),
                self.period_ms(),
                migration.options.latency_tolerance_percent,
            )
        };
        observation.get_or_insert_with(start).advance(self.probes, self.now_ms, |node| sickness(gate, node));
    }

    /// Returns whether the host changed.
    pub fn advance(&mut self, host: &Host<'_>, observation: Option<&Observation>) -> bool {
        let next = self.turn_back(host).or_else(|| self.next(host, observation));
        next.inspect(|next| host.save(self.gate.context.state, next, self.changes)).is_some()
    }

    fn next(&mut self, host: &Host<'_>, observation: Option<&Observation>) -> Option<Progress> {
        let (phase, now_ms) = (host.progress.phase, self.now_ms);
        let enter = |phase| host.entering(phase, now_ms);
        let migration = self.migration;
        let neighbours = || migration.neighbours(host);
        let is_left_over = || {
            let mut selected = neighbours().filter(|other| !migration.companions.contains(&other.id));
            migration.companions.contains(&host.id) && selected.all(|other| other.progress.phase > Phase::Done)
        };
        match (phase, self.gate.topology.node(host.id)) {
            (Phase::Failed | Phase::Done | Phase::Replaced | Phase::Skipped, _) => None,
            (Phase::Retiring | Phase::Replacing, _) => self.delegate(host),
            // The step goes on for the others, under this node's token.
            (Phase::Running, None)
                if neighbours().any(|other| {
                    other.progress.phase == Phase::Running && self.gate.topology.node(other.id).is_some()
                }) =>
            {
                self.supervise(host)
            }
            (_, None) => Some(enter(Phase::Skipped).because("it was removed from the cluster")),
            (Phase::Pending, _) if is_left_over() => {
                Some(enter(Phase::Skipped).because("no selected node of its host is left"))
            }
            (Phase::Pending, Some(node)) => {
                let dead = self.in_place() && host.progress.attempt == 0 && !node.up && self.is_overdue(node.since_ms);
                dead.then(|| enter(Phase::Skipped).because("it was down before its turn"))
            }
            (Phase::Draining | Phase::Offered, _)
                if !self.proceeds
                    || host.has_unclaimed_neighbour(self.gate.context.state)
                    || neighbours().any(|other| other.progress.phase == Phase::Pending) =>
            {
                Some(enter(Phase::Pending))
            }
            (Phase::Draining, Some(node)) => self.drain(host, node),
            (Phase::Offered, _) if self.in_place() && !self.gate.topology.is_claimed(host.id) => {
                Some(enter(Phase::Pending))
            }
            // A crash while the host waits for an executor must not pass for the step's restart.
            (Phase::Offered, Some(node)) => match self.process_to_replace(host, node) {
                Poll::Ready(started_ms @ Some(_)) if started_ms != host.progress.started_ms => {
                    Some(Progress { started_ms, ..host.progress.clone() })
                }
                _ => None,
            },
            (Phase::Running, _) => self.supervise(host),
            (Phase::Returning, Some(node)) if self.in_place() => self.await_return(host, node),
            (Phase::Returning, Some(node)) => self.await_replacement(host, node),
            (_, _) if self.gate.topology.node(host.subject()).is_none() => {
                let failed = Progress { replacement: None, failed_in: Some(Phase::Returning), ..enter(Phase::Failed) };
                host.keep_in_service(self.gate.context.state, self.changes);
                Some(failed.because("its replacement was removed from the cluster"))
            }
            // In a large fleet, unrelated outages hit hosts under observation. A second one fails the health check.
            (Phase::Validating, Some(node)) if self.in_place() && !node.up && !host.progress.relapsed => {
                Some(Progress { relapsed: true, ..enter(Phase::Returning) }.because("it went down during validation"))
            }
            (Phase::Moving, _) => self.delegate(host),
            (Phase::Validating, _) => self.validate(host, observation?),
        }
    }

    /// Puts a host on the way back after a rollback was requested, unless it is in a step that has to end first.
    fn turn_back(&mut self, host: &Host<'_>) -> Option<Progress> {
        if !self.migration.rollback || host.progress.undo {
            return None;
        }
        let awaits_restart = |host: &Host<'_>| host.awaits_restart(self.gate.context.state);
        if awaits_restart(host) || self.migration.neighbours(host).any(awaits_restart) {
            return None;
        }
        let phase = match host.progress.phase {
            Phase::Running | Phase::Retiring | Phase::Replacing | Phase::Replaced => return None,
            Phase::Returning | Phase::Done if !self.in_place() => return None,
            _ if self.in_place() && host.progress.attempt > 0 => Phase::Pending,
            _ if host.progress.replacement.is_some() => Phase::Retiring,
            _ => Phase::Skipped,
        };
        host.keep_in_service(self.gate.context.state, self.changes);
        let replacement = host.progress.replacement.filter(|_| !self.in_place());
        Some(Progress { undo: true, replacement, ..host.entering(phase, self.now_ms) })
    }

    fn drain(&mut self, host: &Host<'_>, node: &Node) -> Option<Progress> {
        let Some(claim) = self.gate.topology.claim_on(host.id) else {
            return Some(host.entering(Phase::Pending, self.now_ms));
        };
        // After the first attempt, the host no longer shows how it was before the migration.
        if host.progress.baseline.is_none() && host.progress.attempt == 0 {
            let (panel, length_ms) = (self.panel(node), BASELINE_PERIODS * self.period_ms());
            let Poll::Ready(baseline) = panel.baseline(self.probes, host.progress.since_ms, length_ms) else {
                return None;
            };
            return Some(Progress { baseline: Some(baseline), ..host.progress.clone() });
        }
        if self.gate.topology.is_stoppable(host.id) {
            let Poll::Ready(started_ms) = self.process_to_replace(host, node) else { return None };
            return Some(Progress { started_ms, ..host.entering(Phase::Offered, self.now_ms) });
        }
        let failed = claims::drains(self.gate, claim)
            .find(|job| matches!(job.status, JobStatus::Failed | JobStatus::Cancelled))?;
        Some(self.fail(host, format!("job `{}` did not move the sole replicas: {}", failed.id, failed.message)))
    }

    /// The start time of the process that the step has to restart, if there is one.
    fn process_to_replace(&mut self, host: &Host<'_>, node: &Node) -> Poll<Option<i64>> {
        let is_expected =
            self.migration.steps.expect == Expect::Restart && !self.migration.companions.contains(&host.id);
        if !is_expected || !self.gate.is_running(node) {
            return Poll::Ready(None);
        }
        self.probes.start_time(host.id, self.now_ms - ANSWER_AGE_MS).map_or(Poll::Pending, |ms| Poll::Ready(Some(ms)))
    }

    /// Ends a running step whose lease or time is over.
    fn supervise(&self, host: &Host<'_>) -> Option<Progress> {
        if self.now_ms > host.progress.since_ms + LEASE_MS {
            // Draining notes the process again, so that this attempt's restart cannot pass for the next one's.
            let phase = if self.migration.steps.expect == Expect::Restart { Phase::Draining } else { Phase::Offered };
            let offered = || host.entering(phase, self.now_ms).because("its executor sent no heartbeat");
            return Some(Progress { executor: None, ..host.after_revocation(self.now_ms).unwrap_or_else(offered) });
        }
        let (step, seconds) = host.progress.running.as_ref().zip(self.migration.steps.step_timeout_seconds)?;
        (step.revoked.is_none() && self.now_ms - step.began_ms > i64::from(seconds) * 1000)
            .then(|| host.revoking(Phase::Failed, format!("its step took longer than {seconds} s")))
    }

    fn await_return(&mut self, host: &Host<'_>, node: &Node) -> Option<Progress> {
        let (migration, &Progress { since_ms, started_ms, .. }) = (self.migration, &host.progress);
        if started_ms.is_some_and(|before| self.probes.confirm(host.id, since_ms, |vitals| vitals.started_ms != before))
        {
            return Some(Progress { started_ms: None, ..host.progress.clone() });
        }
        let (problem, restarted) = (sickness(self.gate, host.id), started_ms.is_none());
        // An answer from before a delayed reboot says nothing about a node that need not restart.
        let recent_ms = if migration.companions.contains(&host.id) { self.now_ms - ANSWER_AGE_MS } else { since_ms };
        if problem.is_none() && restarted && self.has_caught_up(host.id, since_ms.max(recent_ms)) {
            // Until then the host may still go down, so all its nodes keep their claim.
            let mut waiting = migration.neighbours(host).filter(|other| other.progress.phase == Phase::Returning);
            let phase = if host.progress.undo { Phase::Done } else { Phase::Validating };
            return waiting.all(|other| other.progress.started_ms.is_none()).then(|| host.entering(phase, self.now_ms));
        }
        // With an empty disk, the host comes back as a new node.
        let reinstalled = !node.up && self.free.iter().any(|new| instance(new) == instance(node));
        if !reinstalled && !self.is_overdue(since_ms) {
            return None;
        }
        if node.up {
            // A host that has only just stopped still counts as up.
            let lease_ms = self.gate.settings.lease_ms as i64;
            let responds = self.probes.start_time(host.id, since_ms).is_some();
            let reason = match problem {
                None if responds && !restarted => {
                    "its step did not restart it; the command must restart every selected node of the host, unless you pass --expect nothing".to_owned()
                }
                problem => format!(
                    "it did not become healthy in time: {}",
                    problem.as_deref().unwrap_or("it does not respond")
                ),
            };
            return self.is_overdue(since_ms + 2 * lease_ms).then(|| self.fail(host, reason));
        }
        let unit = migration.unit_of[&host.id];
        if !reinstalled && !self.replaced.contains(&unit) && self.replaced.len() >= self.replaced_max {
            return Some(
                self.fail(host, "it did not come back, and too many hosts were replaced already; check the host step"),
            );
        }
        self.replaced.insert(unit);
        let replacement = self.take_free(node);
        if replacement.is_none() && node.roles != Roles::SERVER {
            return Some(self.fail(
                host,
                format!("it did not come back; join a new {} in zone {}, then resume", node.roles, node.zone),
            ));
        }
        let reason = if reinstalled { "it came back with an empty disk" } else { "it did not come back" };
        Some(Progress { replacement, ..host.entering(Phase::Replacing, self.now_ms) }.because(reason))
    }

    fn await_replacement(&mut self, host: &Host<'_>, old: &Node) -> Option<Progress> {
        match host.progress.replacement {
            Some(new) if sickness(self.gate, new).is_none() && self.has_caught_up(new, host.progress.since_ms) => {
                self.changes.ops.extend(Decommission::of(old.id, Some(new)).preparation(self.gate).ops);
                let phase = if old.roles.contains(NodeRole::Server) { Phase::Moving } else { Phase::Validating };
                Some(host.entering(phase, self.now_ms))
            }
            _ if self.is_overdue(host.progress.since_ms) => {
                Some(self.fail(host, format!("no healthy {} joined in zone {} to replace it", old.roles, old.zone)))
            }
            Some(_) => None,
            // A running step may yet name the node that it has added.
            None if self.migration.in_phase(Phase::Running).next().is_some() => None,
            None => self.take_free(old).map(|new| Progress { replacement: Some(new), ..host.progress.clone() }),
        }
    }

    fn validate(&mut self, host: &Host<'_>, observation: &Observation) -> Option<Progress> {
        let checks = observation.results.get(&host.subject())?;
        self.changes.put_step(&host.tenant.id, host.checks_key(), checks);
        if let Some(check) = checks.iter().find(|check| check.outcome == Outcome::Failed) {
            return Some(self.fail(host, format!("{} check: {}", check.name, check.detail)));
        }
        let next = host.entering(if self.in_place() { Phase::Done } else { Phase::Retiring }, self.now_ms);
        let open: Vec<_> = checks
            .iter()
            .filter(|check| check.outcome == Outcome::Inconclusive)
            .map(|check| check.name.as_str())
            .collect();
        Some(if open.is_empty() {
            next
        } else {
            next.because(format!("inconclusive: too little traffic to judge {}", open.join(", ")))
        })
    }

    /// Starts or follows the job that moves the host's data or removes it.
    fn delegate(&mut self, host: &Host<'_>) -> Option<Progress> {
        let (state, progress) = (self.gate.context.state, &host.progress);
        let Some(job) = progress.job.as_ref().and_then(|id| state.jobs().get(id)) else {
            return self.proceeds.then(|| self.start_job(host));
        };
        match (job.status, progress.phase) {
            (JobStatus::Done, Phase::Moving) => Some(host.entering(Phase::Validating, self.now_ms)),
            (JobStatus::Done, Phase::Retiring) => {
                Some(host.entering(Phase::Done, self.now_ms).because(&progress.message))
            }
            (JobStatus::Done, _) => Some(host.entering(Phase::Replaced, self.now_ms).because(&progress.message)),
            (JobStatus::Cancelled, _) if self.migration.job.status == JobStatus::Cancelling => {
                Some(Progress { job: None, ..progress.clone() })
            }
            (JobStatus::Failed | JobStatus::Cancelled, _) => {
                Some(self.fail(host, format!("job `{}` is {}: {}", job.id, job.status, job.message)))
            }
            _ => None,
        }
    }

    fn start_job(&mut self, host: &Host<'_>) -> Progress {
        let (gate, parent) = (self.gate, Some(host.tenant.id.as_str()));
        let id = gate.context.state.new_id(&format!("{}.{}", host.tenant.id, host.id));
        let plan = match host.progress.replacement {
            Some(new) if host.progress.undo && !self.in_place() => Decommission::of(new, Some(host.id)),
            new => Decommission::of(host.id, new),
        };
        if host.progress.phase == Phase::Moving {
            self.changes.ops.extend(plan.preparation(gate).ops);
            moves::start(gate, &id, parent, plan.evacuation(gate), self.changes);
        } else if let Err(reason) = plan.create(gate, &id, parent, self.changes) {
            return self.fail(host, reason);
        }
        Progress { job: Some(id), ..host.progress.clone() }
    }

    /// A server's replacement must be in its zone, so that replicas stay spread.
    fn take_free(&mut self, old: &Node) -> Option<NodeId> {
        let fits =
            |new: &Node| new.roles == old.roles && (new.zone == old.zone || !old.roles.contains(NodeRole::Server));
        let rank = |new: &Node| {
            (instance(new) != instance(old), new.zone != old.zone, new.tags != old.tags, new.sku != old.sku)
        };
        let best = (0..self.free.len()).filter(|at| fits(self.free[*at])).min_by_key(|at| rank(self.free[*at]))?;
        Some(self.free.swap_remove(best).id)
    }

    /// Whether the node responds and follows the catalog.
    fn has_caught_up(&mut self, node: NodeId, since_ms: i64) -> bool {
        let index = self.gate.topology.claim_on(node).map_or(self.migration.job.version, |claim| claim.index);
        self.probes.confirm(node, since_ms, |vitals| vitals.applied_index >= index)
    }

    fn fail(&self, host: &Host<'_>, reason: impl std::fmt::Display) -> Progress {
        host.entering(Phase::Failed, self.now_ms).because(reason)
    }

    fn panel(&self, node: &Node) -> Panel {
        Panel::choose(self.gate, node, &self.wave, &self.migrated)
    }

    fn in_place(&self) -> bool {
        self.migration.options.mode == Mode::InPlace
    }

    fn period_ms(&self) -> i64 {
        i64::from(self.migration.options.observe_seconds) * 1000
    }

    fn is_overdue(&self, since_ms: i64) -> bool {
        self.now_ms - since_ms > i64::from(self.migration.options.return_timeout_seconds) * 1000
    }
}
