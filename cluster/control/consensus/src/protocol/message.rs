//! What goes into and comes out of the core, and what nodes send each other besides Raft's own messages.

use std::time::Duration;

use cluster_catalog::{Applied, Body, Command, Outcome, Rejection, Result};
use cluster_types::{NodeId, OperationId, Roles};
use raft::eraftpb::Message;
use serde::{Deserialize, Serialize};

use super::jobs::{Job, JobResult};

pub enum Input {
    /// Due every [`super::TICK`]. Missed ticks are not made up, so a stalled process blames nobody for its own pause.
    Tick,
    /// A proposal, or a barrier if there is no command. Ids must not repeat.
    Submit {
        id: u64,
        command: Option<Command>,
    },
    Raft(Box<Message>),
    /// Raft messages to this node could not be delivered.
    Unreachable(NodeId),
    Request {
        token: u64,
        from: NodeId,
        roles: Roles,
        request: Request,
    },
    /// `None` if the call failed or timed out.
    Response {
        call: u64,
        response: Option<Response>,
    },
    JobDone(JobResult),
    /// Hand over leadership and stand for no more elections.
    Resign,
}

pub enum Output {
    /// May be lost, repeated or reordered.
    Raft(Box<Message>),
    /// Must lead to an [`Input::Response`] within the request's timeout.
    Call {
        call: u64,
        to: NodeId,
        request: Request,
    },
    Reply {
        token: u64,
        response: Response,
    },
    /// The result of an [`Input::Submit`].
    Done {
        id: u64,
        result: Result<Applied>,
    },
    /// Slow work for another thread.
    Job(Job),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Request {
    /// Valid only in `term`, so that a delayed attempt cannot take effect after a later one was rejected.
    Submit {
        term: u64,
        id: OperationId,
        command: Option<Box<(OperationId, Body)>>,
    },
    /// Asks for committed entries. Held briefly if there are none and the caller already knows the leader.
    Fetch {
        after: u64,
        leader: Option<NodeId>,
    },
    Snapshot(SnapshotRequest),
}

impl Request {
    pub fn timeout(&self) -> Duration {
        Duration::from_millis(match self {
            Request::Submit { .. } => 3_000,
            Request::Fetch { .. } => 1_500,
            Request::Snapshot(_) => 4_000,
        })
    }
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum SnapshotRequest {
    /// `damaged` names a generation of the callee that failed verification.
    Start {
        min_index: u64,
        damaged: Option<u64>,
    },
    Continue {
        generation: u64,
        offset: u64,
    },
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Response {
    pub(super) term: u64,
    /// Set only if the sender is in contact with it.
    pub(super) leader: Option<NodeId>,
    pub(super) answer: Answer,
    /// With entries that hold no command, and so no hash: that of the sender's last command.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) chain: Vec<u8>,
    #[serde(skip)]
    pub(super) payload: Vec<u8>,
}

impl Response {
    /// A line of JSON, then the binary payload.
    pub(crate) fn encode(&self) -> Vec<u8> {
        [&serde_json::to_vec(self).expect("plain data")[..], b"\n", &self.payload].concat()
    }

    /// The result of a proposal or barrier, unless it must be sent again.
    pub(crate) fn decision(self) -> Option<Result<Applied>> {
        if let Answer::Decided { decision, .. } = self.answer {
            Some(super::client::into_result(decision))
        } else {
            None
        }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Response> {
        let end = memchr::memchr(b'\n', bytes)?;
        Some(Response { payload: bytes[end + 1..].to_vec(), ..serde_json::from_slice(&bytes[..end]).ok()? })
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Answer {
    /// Not here, or not now.
    Retry,
    /// The caller reports the decision once it has applied the log up to `wait_for`.
    Decided { wait_for: u64, decision: Decision },
    /// The payload is a batch of entries.
    Entries,
    /// The caller needs a snapshot.
    Compacted,
    /// The payload is a part of a snapshot file.
    Chunk { generation: u64, offset: u64, last: bool },
    /// The caller was removed from the cluster.
    Removed,
    /// The caller may not have the log, because subscriptions are on.
    Subscribe,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Decision {
    Applied { index: u64, outcome: Outcome },
    Rejected(Rejection),
    TooLarge { bytes: usize, limit: usize },
    Refused(String),
}
