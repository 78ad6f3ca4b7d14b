//! Pulls committed entries and snapshots from one controller at a time, and moves on when it fails or has no leader.

use std::collections::{BTreeMap, BTreeSet};

use cluster_base::invariants::Invariant;
use cluster_catalog::{Error, Result};
use cluster_types::{NodeId, NodeRole};
use prost::Message;

use super::config::TICKS_PER_SECOND;
use super::message::Answer;
use super::{Core, FORKED, Output, Request, Response, SnapshotRequest};
use crate::store::{Batch, Snapshot};

/// A download resumes after this many failed calls in a row, and starts over elsewhere after more.
const RESUMES_MAX: u32 = 1;
/// How long a fork is reported after it was last seen.
const FORKED_TICKS: u64 = 5 * TICKS_PER_SECOND;

#[derive(Default)]
pub(super) struct Fetcher {
    pub call: Option<u64>,
    pub download: Option<Download>,
    pub removed: bool,
    pub must_subscribe: bool,
    source: Option<NodeId>,
    /// The leader that the source last named.
    source_leader: Option<NodeId>,
    not_before: u64,
    despite_leader_until: u64,
    /// The snapshot generation of each controller that failed verification.
    damaged: BTreeMap<NodeId, u64>,
}

#[derive(Clone, Copy)]
pub(super) enum Download {
    Wanted,
    Partial { generation: u64, offset: u64, failures: u32 },
    Complete { generation: u64, term: u64 },
}

impl Core {
    pub(super) fn fetch_despite_leader(&mut self) {
        self.fetcher.despite_leader_until = self.ticks + TICKS_PER_SECOND;
    }

    pub(crate) fn fetch_from(&mut self, controller: NodeId) {
        if self.fetcher.source != Some(controller) {
            self.fetcher = Fetcher { source: Some(controller), ..Fetcher::default() };
        }
        self.fetch_despite_leader();
    }

    /// Leaves a download alone, because it would start over.
    pub(crate) fn catch_up_from(&mut self, node: NodeId) {
        if self.fetcher.download.is_none() {
            self.fetch_from(node);
        }
    }

    /// Keeps this node's history: a recovery may need it, and its segment files are numbered by it.
    pub(super) fn refuse_fork(&mut self) {
        if std::mem::replace(&mut self.forked_until, self.ticks + FORKED_TICKS) <= self.ticks {
            Invariant::History.violated(FORKED);
        }
        self.switch_source();
        self.fetcher.not_before = self.ticks + TICKS_PER_SECOND;
    }

    pub(super) fn fetch(&mut self) {
        let fetcher = &self.fetcher;
        let replicated = self.direct_leader().is_some() && self.ticks >= fetcher.despite_leader_until;
        let needed = !replicated || !self.is_intact() || fetcher.download.is_some();
        if !needed || fetcher.call.is_some() || self.ticks < fetcher.not_before {
            return;
        }
        if fetcher.source.is_none() {
            let sources = self.sources();
            self.fetcher.source = self.rng.choice(sources);
        }
        let Some(to) = self.fetcher.source else { return };
        let request = match self.fetcher.download.or(self.jobs.diverged_at.map(|_| Download::Wanted)) {
            None => Request::Fetch { after: self.applied.index, leader: self.fetcher.source_leader },
            Some(Download::Wanted) => Request::Snapshot(SnapshotRequest::Start {
                min_index: self.snapshot_index_needed(),
                damaged: self.fetcher.damaged.get(&to).copied(),
            }),
            Some(Download::Partial { generation, offset, .. }) => {
                Request::Snapshot(SnapshotRequest::Continue { generation, offset })
            }
            Some(Download::Complete { .. }) => return,
        };
        let call = self.next_id().sequence;
        self.fetcher.call = Some(call);
        self.outputs.push(Output::Call { call, to, request });
    }

    pub(super) fn on_fetched(&mut self, response: Option<Response>) -> Result<()> {
        self.fetcher.call = None;
        let Some(Response { term, leader, answer, chain, payload }) = response else {
            match &mut self.fetcher.download {
                Some(Download::Partial { failures, .. }) if *failures < RESUMES_MAX => *failures += 1,
                _ => self.switch_source(),
            }
            return Ok(());
        };
        (self.fetcher.source_leader, self.fetcher.must_subscribe) = (leader, false);
        match answer {
            Answer::Entries => match Batch::decode(&payload[..]) {
                // Raft may have delivered later commands since the request.
                Ok(batch) if batch.commit > self.applied.index && self.applied.chain.differs_from(&chain) => {
                    self.refuse_fork()
                }
                Ok(batch) if self.is_forked_from(&batch.entries) => self.refuse_fork(),
                Ok(batch) if !batch.entries.is_empty() => self.append_committed(term, batch.entries),
                Ok(batch) if leader.is_some() && batch.commit >= self.applied.index.max(self.awaited_index()) => {}
                _ => self.switch_source(),
            },
            Answer::Compacted => self.fetcher.download = Some(Download::Wanted),
            Answer::Chunk { generation, offset, last } => {
                self.store.write_download(offset, &payload)?;
                self.fetcher.download = Some(match last {
                    true => Download::Complete { generation, term },
                    false => Download::Partial { generation, offset: offset + payload.len() as u64, failures: 0 },
                });
            }
            Answer::Removed => {
                self.switch_source();
                self.fetcher.removed = true;
                self.fetcher.not_before = self.ticks + TICKS_PER_SECOND;
            }
            Answer::Subscribe => {
                self.switch_source();
                self.fetcher.must_subscribe = true;
            }
            Answer::Retry | Answer::Decided { .. } => self.switch_source(),
        }
        Ok(())
    }

    pub(super) fn on_download_read(&mut self, read: Result<Snapshot>) -> Result<()> {
        let Some(Download::Complete { generation, term }) = self.fetcher.download.take() else { return Ok(()) };
        match read {
            Err(Error::Corrupt { reason, .. }) => {
                tracing::warn!(reason, "a downloaded catalog snapshot is unreadable; requesting another");
                self.fetcher.damaged.extend(self.fetcher.source.map(|source| (source, generation)));
                self.switch_source();
                self.fetcher.not_before = self.ticks + TICKS_PER_SECOND;
                Ok(())
            }
            Ok(snapshot) if snapshot.state.contradicts(self.published.position_at(self.published.applied_index())) => {
                self.refuse_fork();
                Ok(())
            }
            read => self.install(term, read?),
        }
    }

    fn switch_source(&mut self) {
        let sources = self.sources();
        let fetcher = &mut self.fetcher;
        fetcher.source = sources.iter().find(|next| Some(**next) > fetcher.source).or(sources.first()).copied();
        fetcher.source_leader = None;
        fetcher.download = None;
        fetcher.not_before = self.ticks + 1;
    }

    fn sources(&self) -> BTreeSet<NodeId> {
        let topology = self.applied.state.topology();
        let registered = topology.nodes_with(NodeRole::Controller).map(|node| node.id);
        let remembered = self.config.mode.seeds().iter().chain(&self.store.meta.get().voters).copied();
        let known = registered.chain(remembered).chain(self.leader().map(|(leader, _)| leader));
        known.filter(|node| *node != self.config.node && !topology.is_removed(*node)).collect()
    }
}
