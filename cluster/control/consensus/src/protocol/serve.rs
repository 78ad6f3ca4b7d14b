//! Answers to other nodes.

use cluster_catalog::Command;
use cluster_types::{NodeId, Roles};
use prost::Message;

use super::leader::Caller;
use super::message::Answer;
use super::{Core, Output, Request, Response, SnapshotRequest};
use crate::store::{Batch, holds_command};

/// An empty answer after this time shows the caller that its controller is alive.
const HOLD_TICKS: u64 = 5;

pub(super) struct HeldFetch {
    token: u64,
    after: u64,
    leader: Option<NodeId>,
    until: u64,
}

impl Core {
    pub(super) fn serve(&mut self, token: u64, from: NodeId, roles: Roles, request: Request) {
        if self.failure.is_some() || !self.is_intact() || from == self.config.node {
            return self.reply(token, Answer::Retry, Vec::new());
        }
        match request {
            Request::Submit { term, id, command } => {
                let command = command.map(|command| Command::new(command.0, command.1));
                self.on_submit(Caller { node: from, roles, token }, term, id, command.as_ref());
            }
            _ if self.applied.state.topology().is_removed(from) => self.reply(token, Answer::Removed, Vec::new()),
            _ if self.applied.state.is_subscriber(roles) => self.reply(token, Answer::Subscribe, Vec::new()),
            Request::Fetch { after, leader } => {
                let fetch = HeldFetch { token, after, leader, until: self.ticks + HOLD_TICKS };
                if let Some(replaced) = self.held_fetches.insert(from, fetch) {
                    self.reply(replaced.token, Answer::Retry, Vec::new());
                }
            }
            Request::Snapshot(request) => {
                let (answer, bytes) = self.snapshot_chunk(request).unwrap_or((Answer::Retry, Vec::new()));
                self.reply(token, answer, bytes);
            }
        }
    }

    pub(super) fn answer_fetches(&mut self) {
        let (leader, index, ticks) = (self.direct_leader(), self.applied.index, self.ticks);
        let is_due = |fetch: &HeldFetch| fetch.after < index || fetch.leader != leader || fetch.until <= ticks;
        let due: Vec<_> = self.held_fetches.extract_if(.., |_, fetch| is_due(fetch)).collect();
        for (_, HeldFetch { token, after, .. }) in due {
            match self.applied_after(after) {
                Some(entries) => {
                    let is_complete = entries.last().is_some_and(|last| last.index == index);
                    let lacks_hash = is_complete && !entries.iter().any(holds_command);
                    let chain = if lacks_hash { self.applied.chain.0.clone() } else { Vec::new() };
                    let batch = Batch { entries, commit: index, ..Batch::default() };
                    let response = Response { chain, ..self.response(Answer::Entries, batch.encode_to_vec()) };
                    self.outputs.push(Output::Reply { token, response });
                }
                None => self.reply(token, Answer::Compacted, Vec::new()),
            }
        }
    }

    fn snapshot_chunk(&mut self, request: SnapshotRequest) -> Option<(Answer, Vec<u8>)> {
        let newest = self.store.snapshot_generation;
        let (generation, offset) = match request {
            SnapshotRequest::Continue { generation, offset } => (generation, offset),
            SnapshotRequest::Start { min_index, damaged } => {
                if self.store.snapshot_index < min_index || damaged == Some(newest) {
                    self.jobs.snapshot_wanted |= self.applied.index >= min_index && !self.jobs.running;
                    return None;
                }
                (newest, 0)
            }
        };
        let read = self.store.read_snapshot(generation, offset, self.config.chunk_bytes);
        self.jobs.snapshot_wanted |= read.is_err() && (generation, offset) == (newest, 0);
        read.ok().map(|(bytes, last)| (Answer::Chunk { generation, offset, last }, bytes))
    }
}
