//! Calls to the servers that have loaded a segment.

use super::Distribution;
use crate::{Controller, Error, Result};
use cluster_base::blocking::block_on;
use cluster_base::rpc::{Method, RpcError, from_json, to_json};
use cluster_catalog::{Segment, Table};
use cluster_ingest::Cancel;
use cluster_routing::key_index::WATERMARKS;
use cluster_routing::rewrites::{CURRENT_ROWS, SegmentRequest};
use cluster_types::{NodeId, feature_level};
use futures_util::TryStreamExt;
use roaring::RoaringBitmap;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::Write;
use std::time::{Duration, Instant};

const QUERY_TIMEOUT: Duration = Duration::from_secs(600);
/// How long a server that is recorded as down may stay silent, if another replica could answer instead.
const DOWN_TIMEOUT: Duration = Duration::from_secs(5);
const CANCEL_POLL: Duration = Duration::from_millis(200);

/// The server that a call goes to.
#[derive(Clone, Copy)]
pub(crate) struct Callee {
    node: NodeId,
    has_fallback: bool,
}

impl From<NodeId> for Callee {
    fn from(node: NodeId) -> Callee {
        Callee { node, has_fallback: false }
    }
}

impl Controller {
    /// The rows of a committed upsert segment, delete markers included, that no committed row has replaced.
    ///
    /// Before one of these is removed, all other rows must be gone from this and all earlier segments of the partition.
    /// Otherwise a restart would bring back an older row of its key.
    pub fn current_rows(&self, table: &Table, segment: &Segment) -> Result<RoaringBitmap> {
        let cluster = self.replacing_cluster()?;
        cluster.on_any_replica(table, segment, |node, request| {
            let mut bytes = Vec::new();
            cluster.receive(node, &CURRENT_ROWS, &request, QUERY_TIMEOUT, &Cancel::new(), &mut bytes)?;
            RoaringBitmap::deserialize_from(&bytes[..]).map_err(|error| RpcError::Failed(error.to_string()))
        })
    }

    /// The TTL watermark of each row of a committed segment, if its file lacks them and should have them.
    pub fn missing_watermarks(&self, table: &Table, segment: &Segment) -> Result<Option<Vec<f64>>> {
        if self.state().feature_level() < feature_level::UPSERT_HISTORY {
            return Ok(None);
        }
        let cluster = self.replacing_cluster()?;
        cluster.on_any_replica(table, segment, |node, request| {
            let mut bytes = Vec::new();
            cluster.receive(node, &WATERMARKS, &request, QUERY_TIMEOUT, &Cancel::new(), &mut bytes)?;
            let values: Vec<f64> = bytes.as_chunks().0.iter().map(|value| f64::from_le_bytes(*value)).collect();
            match values.len() as u64 {
                0 => Ok(None),
                count if count == segment.rows => Ok(Some(values)),
                count => Err(RpcError::Failed(format!("got {count} watermarks for {} rows", segment.rows))),
            }
        })
    }
}

impl Distribution {
    /// Rotated by ordinal, which spreads the work on a table over its servers. Those that are down come last.
    pub(crate) fn loaded_replicas(&self, table: &Table, segment: &Segment) -> Vec<NodeId> {
        let (state, observed) = (self.catalog.snapshot(), self.observed.borrow().clone());
        let mut nodes = state.topology().replicas(table.incarnation, segment.ordinal).to_vec();
        nodes.retain(|node| observed.has(*node, table.incarnation, segment.ordinal, segment.generation));
        let first = segment.ordinal.0 as usize % nodes.len().max(1);
        nodes.rotate_left(first);
        nodes.sort_by_cached_key(|node| self.is_down(*node));
        nodes
    }

    fn is_down(&self, node: NodeId) -> bool {
        self.catalog.snapshot().topology().node(node).is_none_or(|node| !node.up)
    }

    pub(crate) fn request(&self, table: &Table, segment: &Segment) -> SegmentRequest {
        let index = self.catalog.snapshot().applied_index();
        SegmentRequest { table: table.incarnation, ordinal: segment.ordinal, generation: segment.generation, index }
    }

    /// Tries one replica after another. The error is [`Error::Busy`] unless a server refused the request for good.
    pub(crate) fn on_any_replica<T>(
        &self,
        table: &Table,
        segment: &Segment,
        call: impl Fn(Callee, SegmentRequest) -> Result<T, RpcError>,
    ) -> Result<T> {
        let name = &segment.name;
        let mut failure = match self.load_failure(table, segment) {
            Some(reason) => Error::Refused(format!("segment `{name}` cannot be loaded: {reason}")),
            None => Error::Busy(format!("no server has loaded segment `{name}`; see `gamay cluster status`")),
        };
        let nodes = self.loaded_replicas(table, segment);
        for (tried, &node) in nodes.iter().enumerate() {
            let has_fallback = nodes[tried + 1..].iter().any(|other| !self.is_down(*other));
            failure = match call(Callee { node, has_fallback }, self.request(table, segment)) {
                Ok(value) => return Ok(value),
                Err(RpcError::Refused(reason)) => Error::Refused(reason),
                Err(error) => Error::Busy(format!("segment `{name}`: {error}")),
            };
        }
        Err(failure)
    }

    /// The reason, if every replica has failed to load the segment.
    fn load_failure(&self, table: &Table, segment: &Segment) -> Option<String> {
        let (state, observed) = (self.catalog.snapshot(), self.observed.borrow().clone());
        let reasons = state.topology().replicas(table.incarnation, segment.ordinal).iter().map(|node| {
            let mut failed = observed.servers.get(node)?.tables.get(&table.incarnation)?.failed.iter();
            failed.find(|of| (of.0, of.1) == (segment.ordinal, segment.generation)).map(|of| of.2.clone())
        });
        reasons.collect::<Option<Vec<_>>>()?.pop()
    }

    pub(crate) fn query_any<T: DeserializeOwned>(
        &self,
        table: &Table,
        segment: &Segment,
        method: &'static Method,
    ) -> Result<T> {
        self.on_any_replica(table, segment, |node, request| self.query(node, method, &request))
    }

    pub(crate) fn query<T: DeserializeOwned>(
        &self,
        callee: impl Into<Callee>,
        method: &'static Method,
        request: &impl Serialize,
    ) -> Result<T, RpcError> {
        let mut bytes = Vec::new();
        self.receive(callee.into(), method, request, QUERY_TIMEOUT, &Cancel::new(), &mut bytes)?;
        from_json(&bytes)
    }

    /// Writes the response frames to `out`. Blocks.
    pub(crate) fn receive(
        &self,
        Callee { node, has_fallback }: Callee,
        method: &'static Method,
        request: &impl Serialize,
        limit: Duration,
        cancel: &Cancel,
        out: &mut impl Write,
    ) -> Result<(), RpcError> {
        block_on(async {
            let mut frames = self.link.call(node, method, to_json(request), Some(limit));
            let mut last_frame = Instant::now();
            while !cancel.is_cancelled() {
                let Ok(frame) = tokio::time::timeout(CANCEL_POLL, frames.try_next()).await else {
                    if has_fallback && last_frame.elapsed() >= DOWN_TIMEOUT && self.is_down(node) {
                        return Err(RpcError::Unreachable("it is down; see `gamay cluster status`".to_owned()));
                    }
                    continue;
                };
                let Some(frame) = frame? else { return Ok(()) };
                last_frame = Instant::now();
                out.write_all(&frame).map_err(|error| RpcError::Failed(error.to_string()))?;
            }
            Err(RpcError::Failed("cancelled".to_owned()))
        })
    }
}
