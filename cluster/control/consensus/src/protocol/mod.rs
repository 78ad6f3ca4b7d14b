//! One node's part in the replicated catalog, as a deterministic state machine.
//!
//! Every node runs the same core. A node that the leader does not replicate to (a broker, a server, or a controller that
//! is joining, cut off or repairing its log) fetches committed entries from any controller instead.

mod client;
mod config;
mod fetch;
mod jobs;
mod leader;
mod message;
mod reconfigure;
mod reopen;
mod replication;
mod serve;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_catalog::log::Disk;
use cluster_catalog::{Error, Recovery, Rejection, Result, State};
use cluster_types::{NodeId, OperationId};
use raft::{RawNode, StateRole};
use serde::Serialize;

use crate::store::{MemoryLog, Opened, Snapshot, Store};
pub(crate) use client::SUBMIT_SECONDS;
pub use config::{Config, Mode, TICK};
use config::{ELECTION_TICKS, TICKS_PER_SECOND};
pub use jobs::{Job, JobResult};
use message::Answer;
pub use message::{Input, Output, Request, Response, SnapshotRequest};

/// How long another node's word on who leads is believed.
const HINT_TICKS: u64 = 3 * TICKS_PER_SECOND;

pub(crate) const FORKED: &str = "this node's history differs from a controller's, which may have been restored from an old copy; \
                      stop one controller and run `gamay catalog recover` on it, while the other nodes run";

/// The Raft group as one node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Status {
    /// `None` during an election, or while this node is out of contact.
    pub leader: Option<NodeId>,
    pub term: u64,
    pub voters: Vec<NodeId>,
    /// Controllers without a vote.
    pub learners: Vec<NodeId>,
    pub applied_index: u64,
    /// This node's copy is new or was damaged, and has not caught up yet.
    pub recovering: bool,
    pub error: Option<String>,
    /// The node has stopped for another reason than its disk, so its copy cannot be trusted.
    #[serde(skip)]
    pub halted: bool,
}

impl Status {
    pub(crate) fn without_contact(state: &State) -> Status {
        let (applied_index, (voters, learners)) = (state.applied_index(), Default::default());
        Status {
            leader: None,
            term: 0,
            voters,
            learners,
            applied_index,
            recovering: applied_index == 0,
            error: None,
            halted: false,
        }
    }
}

#[derive(Clone, Copy)]
struct LeaderHint {
    leader: NodeId,
    term: u64,
    expires: u64,
}

pub struct Core {
    config: Config,
    raft: RawNode<MemoryLog>,
    store: Store,
    applied: Snapshot,
    /// Follows `applied`, except while that is known to be wrong.
    published: Arc<State>,
    leadership: Option<leader::Leadership>,
    hint: Option<LeaderHint>,
    submissions: BTreeMap<OperationId, client::Submission>,
    fetcher: fetch::Fetcher,
    held_fetches: BTreeMap<NodeId, serve::HeldFetch>,
    jobs: jobs::Jobs,
    outputs: Vec<Output>,
    rng: fastrand::Rng,
    session: u64,
    sequence: u64,
    ticks: u64,
    election_timeout: usize,
    wall_ms: i64,
    resigning: bool,
    pub(crate) votes_withheld: bool,
    recovery_mark_pending: bool,
    halt_ended: bool,
    /// After a failed write the disk's contents are unknown, so the node takes no part until it has read them again.
    failure: Option<String>,
    /// Set if the failure is one that [`Core::reopen`] can end.
    disk_failure: Option<reopen::DiskFailure>,
    /// Up to this tick, the node reports that it was offered entries or a snapshot of another history.
    forked_until: u64,
}

impl Core {
    /// Reads the directory and applies its committed entries. A sole voter returns as leader.
    pub fn open(disk: Arc<dyn Disk>, config: Config) -> Result<(Core, Recovery)> {
        let bootstrap = matches!(config.mode, Mode::Bootstrap { .. });
        let Opened { store, snapshot, log, notes } = Store::open(disk, config.mode.cluster(), config.node, bootstrap)?;
        if !config.mode.is_controller() && store.meta.get().voters.contains(&config.node) {
            let reason = "this node is a voting controller; start it with the controller role".to_owned();
            return Err(Error::Refused { reason });
        }
        let snapshot_index = snapshot.state.applied_index();
        let mut rng = fastrand::Rng::with_seed(config.seed);
        let mut core = Core {
            raft: replication::start_raft(&store, log),
            published: snapshot.state.clone(),
            applied: snapshot,
            leadership: None,
            hint: None,
            submissions: BTreeMap::new(),
            fetcher: fetch::Fetcher::default(),
            held_fetches: BTreeMap::new(),
            jobs: jobs::Jobs::default(),
            outputs: Vec::new(),
            session: rng.u64(..),
            sequence: 0,
            ticks: 0,
            election_timeout: ELECTION_TICKS.start,
            wall_ms: 0,
            resigning: false,
            votes_withheld: false,
            recovery_mark_pending: false,
            halt_ended: false,
            failure: None,
            disk_failure: None,
            forked_until: 0,
            config,
            store,
            rng,
        };
        core.process_ready()?;
        if core.is_sole_voter() && !core.is_recovering() {
            core.raft.campaign().expect("a voter can campaign");
            core.process_ready()?;
        }
        core.verify_replay()?;
        core.publish();
        let replayed = core.applied.state.applied_index() - snapshot_index;
        Ok((core, Recovery { snapshot_index, replayed, notes }))
    }

    /// Handles `inputs` with one log sync for all of them. `wall_ms` is used only to stamp log time. The caller must
    /// publish [`Core::state`] before it acts on the outputs.
    pub fn step(&mut self, inputs: impl IntoIterator<Item = Input>, wall_ms: i64) -> Vec<Output> {
        self.wall_ms = wall_ms;
        for input in inputs {
            let handled = self.handle(input);
            self.fail_on(handled);
        }
        if self.failure.is_none() {
            let advanced = self.advance();
            self.fail_on(advanced);
        }
        if let Some(reason) = self.failure.clone() {
            self.fail_submissions(&reason);
        }
        std::mem::take(&mut self.outputs)
    }

    pub fn state(&self) -> &Arc<State> {
        &self.published
    }

    /// Publishes nothing older than `state` from now on.
    pub(crate) fn publish_after(&mut self, state: Arc<State>) {
        self.published = state;
        self.publish();
    }

    pub(crate) fn must_subscribe(&self) -> bool {
        self.fetcher.must_subscribe
    }

    pub(crate) fn commands_after(&self, index: u64) -> Option<Vec<Vec<u8>>> {
        let count = self.applied.state.applied_index().saturating_sub(index);
        self.raft.store().last_commands(self.applied.index, count as usize)
    }

    pub(crate) fn halt(&mut self, reason: String) {
        self.fail_on(Err(Error::Refused { reason }));
    }

    /// Stops voting until the leader confirms that this node has every entry. A sole voter has nobody to ask.
    /// Returns false if that is not on the disk yet.
    pub(crate) fn mark_recovering(&mut self) -> bool {
        if !self.config.mode.is_controller() || self.is_sole_voter() {
            return true;
        }
        if self.failure.is_none() {
            self.follow(0);
            self.update_leadership();
            let recorded = self.store.meta.update(|meta| meta.recovering = true);
            self.fail_on(recorded);
        }
        self.recovery_mark_pending = self.failure.is_some();
        !self.recovery_mark_pending
    }

    pub fn status(&self) -> Status {
        let leader = self.leader();
        let removed = self.fetcher.removed.then(|| Rejection::NodeRemoved { node: self.config.node }.to_string());
        let forked = (self.ticks < self.forked_until).then(|| FORKED.to_owned());
        // New voters are shown only once their promotion is complete: until then the old majority is still needed.
        let old = &self.applied.members.voters_outgoing;
        let (voters, mut learners): (Vec<_>, Vec<_>) =
            self.applied.voters().into_iter().partition(|voter| old.is_empty() || old.contains(&voter.0));
        learners.extend(self.applied.learners());
        Status {
            leader: leader.map(|(leader, _)| leader),
            term: leader.map_or(self.raft.raft.term, |(_, term)| term),
            voters,
            learners,
            applied_index: self.published.applied_index(),
            recovering: !self.is_intact(),
            error: self.failure.clone().or(removed).or(forked).or_else(|| self.jobs.snapshot_error.clone()),
            halted: self.failure.is_some() && self.disk_failure.is_none(),
        }
    }

    /// Records how far the log reaches, so that the next start notices any loss.
    pub fn close(mut self) -> Result<()> {
        if self.failure.is_some() { Ok(()) } else { self.store.raise_floor() }
    }

    fn handle(&mut self, input: Input) -> Result<()> {
        match input {
            Input::Submit { id, command } => self.submit(Some(id), command),
            Input::Request { token, from, roles, request } => self.serve(token, from, roles, request),
            _ if self.failure.is_some() => {}
            Input::Tick => self.tick()?,
            Input::Raft(message) => self.receive(*message)?,
            Input::Unreachable(node) => self.peer_unreachable(node),
            Input::Response { call, response } => self.on_response(call, response)?,
            Input::JobDone(result) => self.on_job_done(result)?,
            Input::Resign => {
                self.resigning = true;
                self.reconfigure();
            }
        }
        self.update_leadership();
        Ok(())
    }

    fn tick(&mut self) -> Result<()> {
        self.ticks += 1;
        self.reconfigure();
        self.tick_raft();
        if self.ticks.is_multiple_of(TICKS_PER_SECOND) {
            self.store.raise_floor()?;
        }
        Ok(())
    }

    fn advance(&mut self) -> Result<()> {
        self.send_submissions();
        self.propose_digest();
        self.confirm_leadership();
        self.process_ready()?;
        self.publish();
        self.answer_decided();
        self.finish_submissions()?;
        self.answer_fetches();
        self.start_job()?;
        self.fetch();
        Ok(())
    }

    fn on_response(&mut self, call: u64, response: Option<Response>) -> Result<()> {
        if let Some(Response { term, leader: Some(leader), .. }) = response
            && leader != self.config.node
            && self.hint.is_none_or(|hint| hint.term <= term)
        {
            self.hint = Some(LeaderHint { leader, term, expires: self.ticks + HINT_TICKS });
        }
        if self.fetcher.call == Some(call) {
            return self.on_fetched(response);
        }
        self.on_submit_answer(call, response.map_or(Answer::Retry, |response| response.answer));
        Ok(())
    }

    fn publish(&mut self) {
        // A reopened log may be behind what was published before.
        if self.jobs.diverged_at.is_none() && self.applied.state.progress() >= self.published.progress() {
            self.published = self.applied.state.clone();
        }
    }

    fn fail_on(&mut self, result: Result<()>) {
        if let Err(error) = result {
            tracing::error!(error = error.chain(), "the catalog stopped on this node");
            self.disk_failure = reopen::DiskFailure::of(&error);
            let advice = if self.disk_failure.is_some() { "; it resumes once the disk works again" } else { "" };
            self.failure = Some(error.chain() + advice);
            self.update_leadership();
        }
    }

    /// The leader, if it is this node or has recently sent Raft messages to it.
    fn direct_leader(&self) -> Option<NodeId> {
        let raft = &self.raft.raft;
        let recent = raft.state == StateRole::Leader || raft.election_elapsed < ELECTION_TICKS.start;
        (raft.leader_id != raft::INVALID_ID && recent && self.failure.is_none()).then_some(NodeId(raft.leader_id))
    }

    /// The leader and its term, at first or second hand.
    fn leader(&self) -> Option<(NodeId, u64)> {
        let term = self.raft.raft.term;
        let hint = self.hint.filter(|hint| hint.expires > self.ticks && hint.term >= term && self.failure.is_none());
        self.direct_leader().map(|leader| (leader, term)).or(hint.map(|hint| (hint.leader, hint.term)))
    }

    fn is_sole_voter(&self) -> bool {
        self.applied.voters() == [self.config.node]
    }

    fn is_recovering(&self) -> bool {
        self.store.meta.get().recovering
    }

    fn is_intact(&self) -> bool {
        !self.is_recovering() && self.jobs.diverged_at.is_none()
    }

    fn next_id(&mut self) -> OperationId {
        self.sequence += 1;
        OperationId { session: self.session, sequence: self.sequence }
    }

    fn response(&self, answer: Answer, payload: Vec<u8>) -> Response {
        Response { term: self.raft.raft.term, leader: self.direct_leader(), answer, chain: Vec::new(), payload }
    }

    fn reply(&mut self, token: u64, answer: Answer, payload: Vec<u8>) {
        let response = self.response(answer, payload);
        self.outputs.push(Output::Reply { token, response });
    }
}
