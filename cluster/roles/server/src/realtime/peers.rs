//! Compares a replica's offset with those of the other replicas, and copies rows from their journals.
//!
//! A replica asks only while it recovers or lags, or after its consumer has stood still, so a healthy partition causes no calls.

use super::Consumers;
use super::journal::{Contents, Entry, Header};
use super::partition::Partition;
use super::segments::Segments;
use bytes::Bytes;
use cluster_base::rpc::{Method, Request, RpcError, from_json, to_json};
use cluster_catalog::realtime::ReadOffset;
use cluster_types::sync::lock;
use cluster_types::{NodeId, Plane, Roles, TableIncarnation};
use futures_util::future::join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// Takes a table and a partition, and returns a [`PeerOffset`].
static OFFSET: Method = Method { name: "server.replica_offset", plane: Plane::Control, callers: Roles::SERVER };
/// Takes a [`CopyRequest`], and returns a journal file in pieces, or nothing.
static COPY: Method = Method { name: "server.copy_journal", plane: Plane::Bulk, callers: Roles::SERVER };

const OFFSET_TIMEOUT: Duration = Duration::from_secs(1);
const COPY_TIMEOUT: Duration = Duration::from_secs(10);
const INTERVAL: Duration = Duration::from_secs(1);
const RECOVERY_INTERVAL: Duration = Duration::from_millis(250);
/// A consumer takes a turn every second, unless it is blocked or its process is suspended.
const UNCHECKED_MAX: Duration = Duration::from_secs(5);
const PIECE_BYTES: usize = 1 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PeerOffset {
    /// Queries on that replica may have read up to here.
    pub visible: Option<ReadOffset>,
    pub bound: Bound,
}

/// The queries that cannot have read past a [`PeerOffset`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Bound {
    /// Those on any replica, as far as that replica knows.
    AllReplicas,
    /// Those on that replica, and on replicas that it has succeeded.
    OwnQueries,
    Unknown,
}

#[derive(Serialize, Deserialize)]
struct CopyRequest {
    table: TableIncarnation,
    partition: u32,
    from: ReadOffset,
    topic_id: Option<String>,
}

/// One round of calls.
struct Round {
    /// `None` for a replica that did not respond.
    replies: Vec<(NodeId, Option<PeerOffset>)>,
    copied: Option<Copied>,
}

pub(super) struct Copied {
    /// The segment that the rows were requested for.
    pub sequence: u64,
    pub header: Header,
    pub entry: Entry,
}

/// When the replica last checked whether it is behind. After a gap, what its consumer knows is too old to tell.
pub(super) struct LastCheck {
    at: Mutex<Instant>,
    /// Queries that wait here share one comparison.
    comparing: tokio::sync::Mutex<()>,
}

impl LastCheck {
    pub fn new() -> LastCheck {
        LastCheck { at: Mutex::new(Instant::now()), comparing: Default::default() }
    }

    pub fn is_overdue(&self) -> bool {
        lock(&self.at).elapsed() >= UNCHECKED_MAX
    }

    fn note_turn(&self) {
        let (mut at, now) = (lock(&self.at), Instant::now());
        if now - *at < UNCHECKED_MAX {
            *at = now;
        }
    }
}

impl Partition {
    /// Finds out how far the other replicas have come, without the consumer, which may still be blocked.
    pub async fn compare_if_overdue(&self) {
        let _comparing = self.last_check.comparing.lock().await;
        if !self.last_check.is_overdue() {
            return;
        }
        let started = Instant::now();
        // The first call may find a connection that has expired meanwhile.
        let ask = |node| async move {
            let reply = match offset_of(self, node).await {
                None => offset_of(self, node).await,
                reply => reply,
            };
            Some((node, reply?.visible?))
        };
        let replies = join_all(self.peers(&self.services.state()).into_iter().map(ask)).await;
        lock(&self.peer_offsets).extend(replies.into_iter().flatten());
        *lock(&self.last_check.at) = started;
        self.wake();
    }
}

/// What the consumer knows of the other replicas. At most one round runs at a time.
#[derive(Default)]
pub(super) struct Peers {
    running: Option<flume::Receiver<Round>>,
    last_round: Option<Instant>,
    replies: Option<Vec<(NodeId, Option<PeerOffset>)>>,
    /// The last known offset of each replica that was ahead. It stays required when that replica fails.
    ahead: BTreeMap<NodeId, ReadOffset>,
    pub copied: Option<Copied>,
}

impl Peers {
    /// Keeps what an earlier consumer of the partition has learned.
    pub fn new(partition: &Partition) -> Peers {
        Peers { ahead: lock(&partition.peer_offsets).clone(), ..Peers::default() }
    }

    /// Takes the result of a finished round, and tells queries which offsets this replica has yet to reach.
    /// Returns whether a round has finished.
    pub fn update(&mut self, partition: &Partition, segments: &Segments) -> bool {
        partition.last_check.note_turn();
        let mut required = lock(&partition.peer_offsets);
        // Queries add offsets too.
        self.ahead.clone_from(&required);
        let was_running = self.running.is_some();
        match self.running.as_ref().map(flume::Receiver::try_recv) {
            None | Some(Err(flume::TryRecvError::Empty)) => {}
            Some(Err(flume::TryRecvError::Disconnected)) => self.running = None,
            Some(Ok(Round { replies, copied })) => {
                self.ahead.extend(replies.iter().filter_map(|(node, reply)| Some((*node, reply.as_ref()?.visible?))));
                // While rows arrive, the next round starts at once.
                self.last_round = copied.is_none().then(Instant::now);
                (self.running, self.replies, self.copied) = (None, Some(replies), copied);
            }
        }
        self.ahead.retain(|_, offset| !segments.has_reached(offset));
        required.clone_from(&self.ahead);
        was_running && self.running.is_none()
    }

    /// Starts a round if one is due. Wakes the consumer when it ends.
    pub fn ask(&mut self, partition: &Arc<Partition>, segments: &Segments, is_recovering: bool, wants_rows: bool) {
        let interval = if is_recovering { RECOVERY_INTERVAL } else { INTERVAL };
        if self.running.is_some() || self.copied.is_some() || self.last_round.is_some_and(|at| at.elapsed() < interval)
        {
            return;
        }
        let services = &partition.services;
        let mut others = services.state().consumers(partition.table, partition.id).to_vec();
        others.retain(|node| *node != services.link.local());
        if others.is_empty() {
            (self.replies, self.last_round) = (Some(Vec::new()), Some(Instant::now()));
            return;
        }
        let copy = wants_rows.then(|| CopyRequest {
            table: partition.table,
            partition: partition.id,
            from: segments.read_offset(),
            topic_id: segments.position.topic_id.clone(),
        });
        let (sender, receiver) = flume::bounded(1);
        let owned = partition.clone();
        services.runtime.spawn(async move {
            if sender.send(run_round(&owned, others, copy).await).is_ok() {
                owned.wake();
            }
        });
        self.running = Some(receiver);
    }

    /// The offsets that other replicas have shown to queries, and that this one has not reached.
    pub fn ahead(&self) -> impl Iterator<Item = ReadOffset> {
        self.ahead.values().copied()
    }

    pub fn missing_offset(&self) -> Option<u64> {
        self.ahead().map(|at| at.offset).max()
    }

    /// Whether the last round shows that no query has read past this replica, given the bound of its own offset.
    pub fn confirm(&self, own: Bound) -> bool {
        let Some(replies) = self.replies.as_ref().filter(|_| self.ahead.is_empty()) else { return false };
        let bounds = || replies.iter().map(|(_, reply)| reply.map_or(Bound::Unknown, |reply| reply.bound)).chain([own]);
        bounds().any(|bound| bound == Bound::AllReplicas) || bounds().all(|bound| bound == Bound::OwnQueries)
    }
}

async fn offset_of(partition: &Partition, node: NodeId) -> Option<PeerOffset> {
    let request = (partition.table, partition.id);
    partition
        .services
        .link
        .call_json::<_, Option<PeerOffset>>(node, &OFFSET, &request, OFFSET_TIMEOUT)
        .await
        .ok()
        .flatten()
}

async fn run_round(partition: &Partition, others: Vec<NodeId>, copy: Option<CopyRequest>) -> Round {
    let ask = |node| async move { (node, offset_of(partition, node).await) };
    let replies = join_all(others.into_iter().map(ask)).await;
    let Some(request) = copy else { return Round { replies, copied: None } };

    let is_ahead =
        |reply: &Option<PeerOffset>| reply.and_then(|reply| reply.visible).is_some_and(|at| !request.from.covers(&at));
    let sources: Vec<_> = replies.iter().filter(|(_, reply)| is_ahead(reply)).map(|(node, _)| *node).collect();
    for node in sources {
        match copy_from(partition, node, &request).await {
            Ok(None) => {}
            Ok(copied) => return Round { replies, copied },
            Err(error) => {
                let table = &partition.table_name;
                tracing::warn!(%table, partition = partition.id, %node, %error, "cannot copy a replica's journal");
            }
        }
    }
    Round { replies, copied: None }
}

async fn copy_from(partition: &Partition, node: NodeId, request: &CopyRequest) -> io::Result<Option<Copied>> {
    let frames = partition.services.link.call(node, &COPY, to_json(request), Some(COPY_TIMEOUT));
    let pieces: Vec<Bytes> = frames.try_collect().await.map_err(io::Error::other)?;
    let from = request.from;
    let decode = move || {
        let bytes = pieces.concat();
        let Some(contents) = Contents::parse(&bytes)? else { return Ok(None) };
        let entry = contents.merge_from(from.offset)?;
        Ok(entry.map(|entry| Copied { sequence: from.sequence, header: contents.header, entry }))
    };
    tokio::task::spawn_blocking(decode).await?
}

impl Consumers {
    pub(super) fn serve_peers(self: &Arc<Self>) {
        let (link, this) = (&self.services.link, self.clone());
        link.serve_json(&OFFSET, move |_, (table, partition): (TableIncarnation, u32)| {
            std::future::ready(Ok(this.partition(table, partition).and_then(|partition| partition.peer_offset())))
        });

        let this = self.clone();
        let copy = move |request: Request| {
            let this = this.clone();
            let pieces = async move {
                let request: CopyRequest = from_json(&request.body)?;
                let bytes = tokio::task::spawn_blocking(move || this.export(&request)).await;
                let bytes =
                    bytes.map_err(io::Error::from).flatten().map_err(|error| RpcError::Failed(error.to_string()))?;
                let pieces: Vec<_> = bytes.chunks(PIECE_BYTES).map(|piece| Ok(Bytes::copy_from_slice(piece))).collect();
                Ok::<_, RpcError>(stream::iter(pieces))
            };
            stream::once(pieces).try_flatten().boxed()
        };
        link.serve(&COPY, Arc::new(copy));
    }

    fn export(&self, request: &CopyRequest) -> io::Result<Vec<u8>> {
        let state = self.services.state();
        let Some((table, partition)) = state.table(request.table).zip(self.partition(request.table, request.partition))
        else {
            return Ok(Vec::new());
        };
        // An older catalog may lack the reset that separates the journal from the caller's segment.
        if table.stream().partition(partition.id).is_none_or(|of| of.consuming.sequence < request.from.sequence) {
            return Ok(Vec::new());
        }
        partition.journal.export(table.stream(), &request.from, request.topic_id.as_deref())
    }
}
