//! Compares a replica's offset with those of the other replicas, and copies rows from their journals.
//!
//! A replica asks only while it recovers or lags, or after its consumer has stood still, so a healthy partition causes no calls.

use super::Consumers;
use super::journal::{Contents, Entry, Header};
use super::partition::Partition;
use super::segments::Segments;
use bytes::Bytes;
use cluster_base::rpc::{Method, Request, RpcError, from_json, to_json};
use cluster_catalog::State;
use cluster_catalog::realtime::ReadOffset;
use cluster_types::sync::lock;
use cluster_types::{NodeId, Plane, Roles, TableIncarnation};
use futures_util::future::join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Takes a table and a partition, and returns a [`PeerOffset`].
static OFFSET: Method = Method { name: "server.replica_offset", plane: Plane::Control, callers: Roles::SERVER };
/// Takes a [`CopyRequest`], and returns a journal file in pieces, or nothing.
static COPY: Method = Method { name: "server.copy_journal", plane: Plane::Bulk, callers: Roles::SERVER };

const OFFSET_TIMEOUT: Duration = Duration::from_secs(1);
const COPY_TIMEOUT: Duration = Duration::from_secs(10);
const INTERVAL: Duration = Duration::from_secs(1);
pub(super) const RECOVERY_INTERVAL: Duration = Duration::from_millis(250);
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

/// The offset of another replica.
pub(super) struct RequiredOffset {
    pub offset: ReadOffset,
    asked: Instant,
}

/// One round of calls.
struct Round {
    asked: Instant,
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

/// What the consumer knows of the other replicas. At most one round runs at a time.
#[derive(Default)]
pub(super) struct Peers {
    running: Option<flume::Receiver<Round>>,
    last_round: Option<Instant>,
    replies: Option<Vec<(NodeId, Option<PeerOffset>)>>,
    /// Those of [`Partition::peer_offsets`] that the consumer has not reached. Its view may lack more.
    ahead: Vec<ReadOffset>,
    pub copied: Option<Copied>,
}

impl Peers {
    /// Keeps what an earlier consumer of the partition has learned.
    pub fn new(partition: &Partition) -> Peers {
        Peers { ahead: partition.required_offsets(), ..Peers::default() }
    }

    /// Takes the result of a finished round, and tells queries which offsets this replica has yet to reach.
    /// Returns whether a round has finished.
    pub fn update(&mut self, partition: &Partition, segments: &Segments) -> bool {
        let was_running = self.running.is_some();
        match self.running.as_ref().map(flume::Receiver::try_recv) {
            None | Some(Err(flume::TryRecvError::Empty)) => {}
            Some(Err(flume::TryRecvError::Disconnected)) => self.running = None,
            Some(Ok(Round { asked, replies, copied })) => {
                partition.require_offsets(asked, &replies);
                // While rows arrive, the next round starts at once.
                self.last_round = copied.is_none().then(Instant::now);
                (self.running, self.replies, self.copied) = (None, Some(replies), copied);
            }
        }
        self.ahead = partition.required_offsets();
        self.ahead.retain(|offset| !segments.has_reached(offset));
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
        let others = partition.other_replicas(&services.state());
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
        self.ahead.iter().copied()
    }

    pub fn missing_offset(&self) -> Option<u64> {
        self.ahead().map(|at| at.offset).max()
    }

    /// Whether the last round shows that no query has read past this replica, given the bound of its own offset.
    pub fn confirm(&self, own: Bound) -> bool {
        self.ahead.is_empty() && self.replies.as_ref().is_some_and(|replies| bound_all_queries(replies, own))
    }
}

/// Whether no query can have read past all of these offsets. `replies` has an entry for each other replica.
pub(super) fn bound_all_queries(replies: &[(NodeId, Option<PeerOffset>)], own: Bound) -> bool {
    let bounds = || replies.iter().map(|(_, reply)| reply.map_or(Bound::Unknown, |reply| reply.bound)).chain([own]);
    bounds().any(|bound| bound == Bound::AllReplicas) || bounds().all(|bound| bound == Bound::OwnQueries)
}

impl Partition {
    pub fn other_replicas(&self, state: &State) -> Vec<NodeId> {
        let replicas = state.consumers(self.table, self.id).iter().copied();
        replicas.filter(|node| *node != self.services.link.local()).collect()
    }

    pub fn required_offsets(&self) -> Vec<ReadOffset> {
        lock(&self.peer_offsets).values().map(|required| required.offset).collect()
    }

    /// Replies may be handled out of order. The latest counts, not the greatest: a catalog recovery lowers offsets.
    pub fn require_offsets(&self, asked: Instant, replies: &[(NodeId, Option<PeerOffset>)]) {
        let mut required = lock(&self.peer_offsets);
        for (node, offset) in replies.iter().filter_map(|(node, reply)| Some((*node, reply.as_ref()?.visible?))) {
            if required.get(&node).is_none_or(|known| known.asked <= asked) {
                required.insert(node, RequiredOffset { offset, asked });
            }
        }
    }
}

pub(super) async fn offset_of(partition: &Partition, node: NodeId) -> Option<PeerOffset> {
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
    let asked = Instant::now();
    let ask = |node| async move { (node, offset_of(partition, node).await) };
    let replies = join_all(others.into_iter().map(ask)).await;
    let Some(request) = copy else { return Round { asked, replies, copied: None } };

    let is_ahead =
        |reply: &Option<PeerOffset>| reply.and_then(|reply| reply.visible).is_some_and(|at| !request.from.covers(&at));
    let sources: Vec<_> = replies.iter().filter(|(_, reply)| is_ahead(reply)).map(|(node, _)| *node).collect();
    for node in sources {
        match copy_from(partition, node, &request).await {
            Ok(None) => {}
            Ok(copied) => return Round { asked, replies, copied },
            Err(error) => {
                let table = &partition.table_name;
                tracing::warn!(%table, partition = partition.id, %node, %error, "cannot copy a replica's journal");
            }
        }
    }
    Round { asked, replies, copied: None }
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
