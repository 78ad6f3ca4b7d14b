//! Drives raft-rs: ticks, messages, persistence and applying.

use std::sync::Arc;

use cluster_base::invariants::Invariant;
use cluster_catalog::{Command, Error, Result};
use cluster_types::NodeId;
use prost::Message as _;
use raft::eraftpb::{ConfChangeV2, Entry, EntryType, Message, MessageType};
use raft::{RawNode, SnapshotStatus, StateRole, Storage};

use super::config::{ELECTION_TICKS, HEARTBEAT_TICKS, MESSAGE_BYTES_MAX};
use super::{Core, FORKED, Output};
use crate::store::{Batch, ChainHash, MemoryLog, Snapshot, Store};

const MESSAGES_IN_FLIGHT_MAX: usize = 64;
const UNCOMMITTED_BYTES_MAX: u64 = 64 << 20;

pub(super) fn start_raft(store: &Store, mut log: MemoryLog) -> RawNode<MemoryLog> {
    let meta = store.meta.get();
    (log.initial.hard_state.term, log.initial.hard_state.vote) = (meta.term, meta.vote);
    let config = raft::Config {
        id: meta.node.0,
        applied: store.snapshot_index,
        heartbeat_tick: HEARTBEAT_TICKS,
        election_tick: ELECTION_TICKS.start,
        max_election_tick: ELECTION_TICKS.end,
        max_size_per_msg: MESSAGE_BYTES_MAX,
        max_inflight_msgs: MESSAGES_IN_FLIGHT_MAX,
        max_uncommitted_size: UNCOMMITTED_BYTES_MAX,
        check_quorum: true,
        pre_vote: true,
        ..raft::Config::default()
    };
    RawNode::new(&config, log, &slog::Logger::root(slog::Discard, slog::o!())).expect("the configuration is valid")
}

impl Core {
    pub(super) fn tick_raft(&mut self) {
        let may_lead = self.may_lead();
        let raft = &mut self.raft.raft;
        if raft.state != StateRole::Leader && !may_lead {
            raft.election_elapsed += 1;
            return;
        }
        if raft.election_elapsed == 0 {
            self.election_timeout = self.rng.usize(ELECTION_TICKS);
        }
        // Overrides the value that raft-rs draws from a thread-local generator.
        raft.set_randomized_election_timeout(self.election_timeout);
        // A split vote is retried in half the time. Later rounds get the full time, in case disks are slow.
        if raft.state == StateRole::Candidate && raft.term == raft.raft_log.last_term() + 1 {
            raft.election_elapsed += 1;
        }
        raft.tick();
    }

    fn may_lead(&self) -> bool {
        let may_vote = !self.votes_withheld || self.is_sole_voter();
        self.config.mode.is_controller() && self.is_intact() && !self.resigning && may_vote
    }

    pub(super) fn receive(&mut self, message: Message) -> Result<()> {
        use MessageType::*;
        // A vote or an acknowledgement would vouch for entries that this node may have lost.
        if self.is_recovering() || message.to != self.config.node.0 || message.term == 0 {
            return Ok(());
        }
        let raft = &self.raft.raft;
        match MessageType::from_i32(message.msg_type) {
            Some(MsgSnapshot) => {
                self.fetch_despite_leader();
                return Ok(());
            }
            Some(MsgHeartbeat) if message.term >= raft.term && message.commit > raft.raft_log.last_index() => {
                tracing::warn!("the catalog's log lacks entries that this node acknowledged; fetching them again");
                self.follow(message.term);
                return self.store.meta.update(|meta| meta.recovering = true);
            }
            Some(MsgAppendResponse | MsgHeartbeatResponse) => {
                if let Some(leadership) = &mut self.leadership {
                    leadership.last_heard.insert(NodeId(message.from), self.ticks);
                }
            }
            // A leader of this term or a later one has every entry that this node has applied.
            Some(MsgAppend) if message.term >= raft.term && self.is_forked_from(&message.entries) => {
                self.refuse_fork();
                return Ok(());
            }
            Some(MsgRequestPreVote | MsgRequestVote) if self.votes_withheld => return Ok(()),
            Some(MsgTimeoutNow) if self.may_lead() => {}
            Some(MsgAppend | MsgHeartbeat) => {}
            Some(MsgRequestPreVote | MsgRequestPreVoteResponse | MsgRequestVote | MsgRequestVoteResponse) => {}
            _ => return Ok(()),
        }
        if let Err(error) = self.raft.step(message) {
            tracing::debug!(%error, "dropped a Raft message");
        }
        Ok(())
    }

    /// Whether `entries` would continue this node's applied entries, but belong to another history.
    pub(super) fn is_forked_from(&self, entries: &[Entry]) -> bool {
        let next = self.applied.index + 1;
        entries.first().is_some_and(|first| first.index <= next)
            && self.applied.chain.conflicts_with(entries.iter().filter(|entry| entry.index >= next))
    }

    pub(super) fn peer_unreachable(&mut self, node: NodeId) {
        self.raft.report_unreachable(node.0);
        // The leader's address may be in entries that this node has yet to receive.
        if self.direct_leader() == Some(node) {
            self.fetch_despite_leader();
        }
    }

    /// Becomes a follower in `term` or later.
    pub(super) fn follow(&mut self, term: u64) {
        let raft = &mut self.raft.raft;
        if term > raft.term || raft.state != StateRole::Follower {
            let term = term.max(raft.term);
            raft.become_follower(term, raft::INVALID_ID);
        }
    }

    /// Adds entries that a node in `term` knows to be committed. Every leader from that term on has them too, so
    /// adopting the term keeps this log consistent with any leader that it will accept.
    pub(super) fn append_committed(&mut self, term: u64, mut entries: Vec<Entry>) {
        let (commit, commit_term) = self.raft.raft.raft_log.commit_info();
        entries.retain(|entry| entry.index > commit);
        let contiguous = entries.iter().zip(commit + 1..).all(|(entry, index)| entry.index == index);
        if entries.is_empty() || !contiguous || self.raft.raft.state == StateRole::Leader {
            return;
        }
        self.follow(term);
        self.raft.raft.raft_log.maybe_append(commit, commit_term, commit + entries.len() as u64, &entries);
    }

    /// Restarts from a snapshot that was downloaded from a node in `term`, unless it is no longer needed.
    pub(super) fn install(&mut self, term: u64, snapshot: Snapshot) -> Result<()> {
        self.process_ready()?;
        if snapshot.index < self.snapshot_index_needed() || self.raft.raft.state == StateRole::Leader {
            return Ok(());
        }
        self.follow(term);
        self.process_ready()?;
        let old = self.raft.store();
        // Entries after the snapshot may have been acknowledged.
        let later = if old.contains(snapshot.index, snapshot.term) { old.entries_after(snapshot.index) } else { &[] };
        let commit = self.applied.index.max(snapshot.index);
        self.store.record_voters(&snapshot)?;
        self.store.install_download(&snapshot, later, commit)?;
        let mut log = MemoryLog::after(&snapshot);
        log.append(later.to_vec());
        log.initial.hard_state.commit = commit;
        self.raft = start_raft(&self.store, log);
        self.applied = snapshot;
        (self.jobs, self.forked_until) = Default::default();
        self.process_ready()
    }

    pub(super) fn snapshot_index_needed(&self) -> u64 {
        self.jobs.diverged_at.unwrap_or(self.applied.index + 1)
    }

    /// The applied entries after `index`, or `None` if they have been compacted.
    pub(super) fn applied_after(&self, index: u64) -> Option<Vec<Entry>> {
        if index >= self.applied.index {
            return Some(Vec::new());
        }
        let context = raft::GetEntriesContext::empty(false);
        self.raft.store().entries(index + 1, self.applied.index + 1, MESSAGE_BYTES_MAX, context).ok()
    }

    /// Persists and applies until raft-rs has nothing left. Messages leave only if all of it succeeds.
    pub(super) fn process_ready(&mut self) -> Result<()> {
        let mut messages = Vec::new();
        while self.raft.has_ready() {
            let mut ready = self.raft.ready();
            if let Some(hard) = ready.hs() {
                self.store.meta.update(|meta| (meta.term, meta.vote) = (hard.term, hard.vote))?;
            }
            if !ready.entries().is_empty() {
                self.append_to_log(ready.take_entries())?;
            }
            if let Some(leadership) = &mut self.leadership {
                ready.read_states().iter().for_each(|read| leadership.confirm(&read.request_ctx));
            }
            messages.extend(ready.take_messages().into_iter().chain(ready.take_persisted_messages()));
            let mut committed = ready.take_committed_entries();
            let mut rest = self.raft.advance_append(ready);
            messages.extend(rest.take_messages());
            committed.extend(rest.take_committed_entries());
            if let Some(last) = committed.last() {
                self.store.tail.write_trailer(last.index)?;
            }
            committed.iter().try_for_each(|entry| self.apply(entry))?;
            self.raft.advance_apply();
        }
        for message in messages {
            if message.msg_type() == MessageType::MsgSnapshot {
                // The leader goes back to probing until the follower has pulled a snapshot.
                self.raft.report_snapshot(message.to, SnapshotStatus::Finish);
            }
            self.outputs.push(Output::Raft(Box::new(message)));
        }
        self.update_leadership();
        Ok(())
    }

    fn append_to_log(&mut self, entries: Vec<Entry>) -> Result<()> {
        let batch = Batch { entries, commit: self.raft.raft.raft_log.committed, ..Batch::default() };
        self.store.tail.append(&batch)?;
        self.raft.mut_store().append(batch.entries);
        Ok(())
    }

    fn apply(&mut self, entry: &Entry) -> Result<()> {
        (self.applied.index, self.applied.term) = (entry.index, entry.term);
        let unknown = |reason: String| Error::UnknownCommand { index: entry.index, reason };
        match EntryType::from_i32(entry.entry_type) {
            Some(EntryType::EntryNormal) if entry.data.is_empty() => Ok(()),
            Some(EntryType::EntryNormal) => self.apply_command(entry),
            Some(EntryType::EntryConfChangeV2) => {
                let change = ConfChangeV2::decode(&entry.data[..]).map_err(|e| unknown(e.to_string()))?;
                self.applied.members = self.raft.apply_conf_change(&change).map_err(|e| unknown(e.to_string()))?;
                // A snapshot keeps the members' addresses readable if the log is damaged.
                self.jobs.snapshot_wanted |= change.changes.is_empty();
                // Syncs the commit index: a restart must not fall back to the previous members.
                self.append_to_log(Vec::new())?;
                self.store.record_voters(&self.applied)
            }
            _ => Err(unknown(format!("entry type {}", entry.entry_type))),
        }
    }

    fn apply_command(&mut self, entry: &Entry) -> Result<()> {
        if self.applied.chain.conflicts_with([entry]) {
            self.stop_publishing(Invariant::History, Error::Refused { reason: FORKED.to_owned() })?;
        }
        self.applied.chain = ChainHash::of(&entry.context, &entry.data);
        if let Some(state) = self.leadership.as_mut().and_then(|leadership| leadership.take_state_after(entry)) {
            self.applied.state = state;
            return Ok(());
        }
        let index = self.applied.state.applied_index() + 1;
        let (log_time_ms, command) = Command::decode(index, &entry.data)?;
        self.jobs.note_digest(&self.applied.state, &command);
        match Arc::make_mut(&mut self.applied.state).apply(index, log_time_ms, &command) {
            Ok(_) => Ok(()),
            // The leader logs only commands that its own state accepts.
            Err(rejection) => self.diverged(Error::UnknownCommand { index, reason: rejection.to_string() }),
        }
    }
}
