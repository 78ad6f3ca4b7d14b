//! The leader's handling of proposals and barriers.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use cluster_catalog::deletion::Deletion;
use cluster_catalog::jobs::Op;
use cluster_catalog::topology::TopologyChange;
use cluster_catalog::{Body, Command, Error, Outcome, Rejection, State};
use cluster_types::{NodeId, NodeRole, OperationId, Roles};
use raft::StateRole;
use raft::eraftpb::Entry;

use super::Core;
use super::message::{Answer, Decision};
use crate::store::ChainHash;

/// Further requests are told to retry.
const WAITING_MAX: usize = 10_000;
const REJECTIONS_KEPT: usize = 1_024;

#[derive(Clone, Copy)]
pub(super) struct Caller {
    pub node: NodeId,
    pub roles: Roles,
    /// A call id if `node` is this node, otherwise a reply token.
    pub token: u64,
}

/// Exists from the moment a leader has applied the first entry of its term.
#[derive(Default)]
pub(super) struct Leadership {
    term: u64,
    pub since: u64,
    pub last_heard: BTreeMap<NodeId, u64>,
    /// Voters that are to be removed, and the tick at which that request lapses.
    pub leaving: BTreeMap<NodeId, u64>,
    /// The state after each command that is logged but not yet applied, by Raft index.
    speculative: VecDeque<(u64, Arc<State>)>,
    /// Of the last command in the log.
    chain: ChainHash,
    waiting: VecDeque<Waiting>,
    /// Rejections are not logged, so this keeps a delayed duplicate of a rejected request from being applied.
    rejections: VecDeque<(OperationId, Decision)>,
    /// Rounds of heartbeats that prove this node still leads.
    round_wanted: u64,
    round_started: u64,
    round_confirmed: u64,
}

/// A decision that holds once entry `index` is applied and `round` is confirmed.
struct Waiting {
    caller: Caller,
    index: u64,
    round: u64,
    decision: Decision,
}

impl Leadership {
    pub fn confirm(&mut self, context: &[u8]) {
        if let Ok(round) = context.try_into() {
            self.round_confirmed = self.round_confirmed.max(u64::from_le_bytes(round));
        }
    }

    pub fn take_state_after(&mut self, entry: &Entry) -> Option<Arc<State>> {
        let own = entry.term == self.term;
        self.speculative.pop_front_if(|(index, _)| own && *index == entry.index).map(|(_, state)| state)
    }
}

impl Core {
    pub(super) fn update_leadership(&mut self) {
        let term = self.raft.raft.term;
        let leads = self.raft.raft.state == StateRole::Leader && self.applied.term == term && self.failure.is_none();
        if let Some(ended) = self.leadership.take_if(|leadership| !leads || leadership.term != term) {
            ended.waiting.into_iter().for_each(|waiting| self.answer(waiting.caller, Answer::Retry));
        }
        if leads && self.leadership.is_none() {
            self.leadership = Some(Leadership {
                term,
                since: self.ticks,
                chain: self.applied.chain.clone(),
                ..Leadership::default()
            });
        }
    }

    /// The state after every entry in the leader's log.
    pub(super) fn head(&self) -> &Arc<State> {
        let newest = self.leadership.as_ref().and_then(|leadership| leadership.speculative.back());
        newest.map_or(&self.applied.state, |(_, state)| state)
    }

    pub(super) fn on_submit(&mut self, caller: Caller, term: u64, id: OperationId, command: Option<&Command>) {
        if self.admit(caller, term, id, command).is_none() {
            self.answer(caller, Answer::Retry);
        }
    }

    fn admit(&mut self, caller: Caller, term: u64, id: OperationId, command: Option<&Command>) -> Option<()> {
        let leadership = self.leadership.as_ref().filter(|own| own.term == term && own.waiting.len() < WAITING_MAX)?;
        let before = self.raft.raft.raft_log.last_index();
        let decision = match (leadership.rejections.iter().find(|(rejected, _)| *rejected == id), command) {
            (Some((_, decision)), _) => decision.clone(),
            (None, Some(command)) => self.decide(caller, command)?,
            (None, None) if self.head().topology().is_removed(caller.node) => {
                Decision::Rejected(Rejection::NodeRemoved { node: caller.node })
            }
            (None, None) => Decision::Applied { index: self.head().applied_index(), outcome: Outcome::Done },
        };
        let index = self.raft.raft.raft_log.last_index();
        let leadership = self.leadership.as_mut()?;
        if matches!(decision, Decision::Rejected(_)) && caller.node != self.config.node {
            leadership.rejections.truncate(REJECTIONS_KEPT - 1);
            leadership.rejections.push_front((id, decision.clone()));
        }
        // Committing a new entry proves leadership. Any other answer needs a round of heartbeats.
        let round = if index > before { 0 } else { leadership.round_started + 1 };
        leadership.round_wanted = leadership.round_wanted.max(round);
        leadership.waiting.push_back(Waiting { caller, index, round, decision });
        Some(())
    }

    /// `None` if the caller should try again.
    fn decide(&mut self, caller: Caller, command: &Command) -> Option<Decision> {
        if !may_propose(caller, &command.body) {
            let reason = "a broker or server can only register itself; send other changes to a controller";
            return Some(Decision::Refused(reason.to_owned()));
        }
        if let Some(row) = self.head().operation(&command.operation) {
            return Some(Decision::Applied { index: row.index, outcome: row.outcome.clone() });
        }
        if self.head().topology().is_removed(caller.node) {
            return Some(Decision::Rejected(Rejection::NodeRemoved { node: caller.node }));
        }
        if let Body::Topology(TopologyChange::RemoveNode(node)) = command.body {
            match self.prepare_removal(node) {
                Ok(true) => {}
                Ok(false) => return None,
                Err(rejection) => return Some(Decision::Rejected(rejection)),
            }
        }
        self.log_command(command)
    }

    /// Stamps the command, tries it on the head, and logs it if it is accepted.
    pub(super) fn log_command(&mut self, command: &Command) -> Option<Decision> {
        let mut next = State::clone(self.head());
        let (index, log_time_ms) = (next.applied_index() + 1, next.log_time_ms().max(self.wall_ms));
        let data = match command.encode(log_time_ms) {
            Ok(data) => data,
            Err(Error::TooLarge { bytes, limit }) => return Some(Decision::TooLarge { bytes, limit }),
            Err(error) => return Some(Decision::Refused(error.chain())),
        };
        let outcome = match next.apply(index, log_time_ms, command) {
            Ok(outcome) => outcome,
            Err(rejection) => return Some(Decision::Rejected(rejection)),
        };
        let leadership = self.leadership.as_mut()?;
        let chain = ChainHash::of(&leadership.chain.0, &data);
        // Fails during a handover, or when too much is uncommitted.
        self.raft.propose(leadership.chain.0.clone(), data).ok()?;
        leadership.chain = chain;
        leadership.speculative.push_back((self.raft.raft.raft_log.last_index(), Arc::new(next)));
        Some(Decision::Applied { index, outcome })
    }

    pub(super) fn confirm_leadership(&mut self) {
        if let Some(leadership) = self.leadership.as_mut().filter(|own| own.round_wanted > own.round_started) {
            leadership.round_started = leadership.round_wanted;
            self.raft.read_index(leadership.round_started.to_le_bytes().to_vec());
        }
    }

    pub(super) fn answer_decided(&mut self) {
        while let Some(Leadership { waiting, round_confirmed, .. }) = &mut self.leadership
            && let Some(Waiting { caller, index, decision, .. }) =
                waiting.pop_front_if(|next| next.index <= self.applied.index && next.round <= *round_confirmed)
        {
            // A removed node receives no more entries.
            let wait_for = if self.applied.state.topology().is_removed(caller.node) { 0 } else { index };
            self.answer(caller, Answer::Decided { wait_for, decision });
        }
    }

    fn answer(&mut self, caller: Caller, answer: Answer) {
        if caller.node == self.config.node {
            self.on_submit_answer(caller.token, answer);
        } else {
            self.reply(caller.token, answer, Vec::new());
        }
    }
}

fn may_propose(caller: Caller, body: &Body) -> bool {
    caller.roles.contains(NodeRole::Controller)
        || (caller.roles.contains(NodeRole::Minion) && is_task_result(body))
        || matches!(body, Body::Realtime(change)
            if change.server() == Some(caller.node) && caller.roles.contains(NodeRole::Server))
        || matches!(body, Body::Topology(TopologyChange::RegisterNode(spec))
            if spec.id == caller.node && spec.roles.iter().all(|role| caller.roles.contains(role)))
}

/// A minion may replace segments and record that, but not change tables, users or nodes.
fn is_task_result(body: &Body) -> bool {
    match body {
        Body::ReserveSegments(_) | Body::AbortPush(_) | Body::ReplaceSegments(_) => true,
        Body::Topology(TopologyChange::Assign(_)) | Body::Deletion(Deletion::ExpectUnchanged { .. }) => true,
        Body::PushSegments(push) => !push.last,
        Body::PutRecord(record) => record.namespace.starts_with("task.table."),
        Body::Transaction(changes) => changes.ops.iter().all(|op| match op {
            Op::ExpectStep { key, .. } | Op::PutStep { key, .. } => key.starts_with("subtask/"),
            Op::Command(body) => is_task_result(body),
            _ => false,
        }),
        _ => false,
    }
}
