//! This node's proposals and barriers: sent to the leader, retried, and reported once the local state includes them.

use std::sync::Arc;

use cluster_catalog::{Applied, Command, Error, Result};
use cluster_types::Roles;

use super::config::TICKS_PER_SECOND;
use super::leader::Caller;
use super::message::{Answer, Decision};
use super::{Core, Output, Request};

pub(crate) const SUBMIT_SECONDS: u64 = 10;

pub(super) struct Submission {
    /// `None` for the barrier that ends recovery.
    id: Option<u64>,
    command: Option<Arc<Command>>,
    deadline: u64,
    phase: Phase,
}

enum Phase {
    Unsent { not_before: u64 },
    Sent { call: u64, term: u64 },
    Decided { wait_for: u64, decision: Decision },
}

impl Core {
    pub(super) fn submit(&mut self, id: Option<u64>, command: Option<Command>) {
        let key = self.next_id();
        let deadline = self.ticks + SUBMIT_SECONDS * TICKS_PER_SECOND;
        let phase = Phase::Unsent { not_before: 0 };
        self.submissions.insert(key, Submission { id, command: command.map(Arc::new), deadline, phase });
    }

    pub(super) fn send_submissions(&mut self) {
        // A barrier covers the leader's whole log, and so every surviving entry that this node ever acknowledged.
        if self.is_recovering() && !self.fetcher.removed && self.submissions.values().all(|own| own.id.is_some()) {
            self.submit(None, None);
        }
        let Some((leader, term)) = self.leader() else { return };
        let is_due = |submission: &Submission| match submission.phase {
            Phase::Unsent { not_before } => not_before <= self.ticks,
            Phase::Sent { term: sent_in, .. } => sent_in < term,
            Phase::Decided { .. } => false,
        };
        let due: Vec<_> = self.submissions.iter().filter(|(_, own)| is_due(own)).map(|(id, _)| *id).collect();
        for id in due {
            let call = self.next_id().sequence;
            let submission = self.submissions.get_mut(&id).expect("listed above");
            submission.phase = Phase::Sent { call, term };
            let command = submission.command.clone();
            if leader == self.config.node {
                let caller = Caller { node: leader, roles: Roles::CONTROLLER, token: call };
                self.on_submit(caller, term, id, command.as_deref());
            } else {
                let command = command.map(|command| Box::new((command.operation, command.body.clone())));
                self.outputs.push(Output::Call { call, to: leader, request: Request::Submit { term, id, command } });
            }
        }
    }

    pub(super) fn on_submit_answer(&mut self, answered: u64, answer: Answer) {
        let mut phases = self.submissions.values_mut().map(|submission| &mut submission.phase);
        if let Some(phase) = phases.find(|phase| matches!(phase, Phase::Sent { call, .. } if *call == answered)) {
            *phase = match answer {
                Answer::Decided { wait_for, decision } => Phase::Decided { wait_for, decision },
                _ => Phase::Unsent { not_before: self.ticks + 1 },
            };
        }
    }

    /// The highest committed index that a submission waits for.
    pub(super) fn awaited_index(&self) -> u64 {
        let awaited = |submission: &Submission| match submission.phase {
            Phase::Decided { wait_for, .. } => wait_for,
            _ => 0,
        };
        self.submissions.values().map(awaited).max().unwrap_or(0)
    }

    pub(super) fn finish_submissions(&mut self) -> Result<()> {
        let visible = if self.jobs.diverged_at.is_none() { self.applied.index } else { 0 };
        let is_over = |submission: &Submission| {
            submission.deadline <= self.ticks
                || matches!(submission.phase, Phase::Decided { wait_for, .. } if wait_for <= visible)
        };
        let mut recovered = false;
        for (_, submission) in self.submissions.extract_if(.., |_, submission| is_over(submission)) {
            let result = match submission.phase {
                Phase::Decided { wait_for, decision } if wait_for <= visible => into_result(decision),
                _ => Err(Error::NoQuorum { seconds: SUBMIT_SECONDS }),
            };
            match submission.id {
                Some(id) => self.outputs.push(Output::Done { id, result }),
                None => recovered = result.is_ok(),
            }
        }
        if recovered { self.store.meta.update(|meta| meta.recovering = false) } else { Ok(()) }
    }

    pub(super) fn fail_submissions(&mut self, reason: &str) {
        for id in std::mem::take(&mut self.submissions).into_values().filter_map(|submission| submission.id) {
            self.outputs.push(Output::Done { id, result: Err(Error::Poisoned { reason: reason.to_owned() }) });
        }
    }
}

pub(super) fn into_result(decision: Decision) -> Result<Applied> {
    match decision {
        Decision::Applied { index, outcome } => Ok(Applied { index, outcome }),
        Decision::Rejected(rejection) => Err(rejection.into()),
        Decision::TooLarge { bytes, limit } => Err(Error::TooLarge { bytes, limit }),
        Decision::Refused(reason) => Err(Error::Refused { reason }),
    }
}
