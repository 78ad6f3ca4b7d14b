//! Scans a server's share of a join's tables through the leaf service of the same process.
//!
//! The broker names the segments, so all servers read the table version that it has pinned.

use super::calls::{Calls, lost};
use crate::distributed::buffer::ResponseBuffer;
use crate::distributed::call::Response;
use crate::distributed::gather;
use crate::distributed::realtime::RealtimeStats;
use crate::time_boundary::TimeBoundary;
use cluster_auth::Requester;
use cluster_base::rpc::{Handler, Request};
use cluster_leaf::protocol::{
    AggregateMode, EncodedPlan, ExecuteHeader, ExecuteRequest, Failure, MinOffsets, PartitionOffsets, PartitionRead,
    ResponseDecoder, encode_params,
};
use cluster_routing::observed::SegmentSet;
use cluster_sql::distributed::{Network, ServerScans};
use cluster_sql::{LeafFuture, LeafRunner, Portion, SqlError};
use cluster_types::{ErrorCode, Roles, TableIncarnation, TableType};
use futures_util::StreamExt;
use serde::{Deserialize, Serialize};
use shard_plan::memory::MemoryBudget;
use shard_plan::{LeafPlan, Scalar};
use std::collections::HashMap;
use std::sync::Arc;

/// What one server scans.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Share {
    /// By the name in plans.
    pub tables: HashMap<String, Vec<Scan>>,
    pub skip_upsert: bool,
    pub profile: bool,
}

/// A portion of an offline or a real-time table.
#[derive(Serialize, Deserialize)]
pub(super) struct Scan {
    pub table: TableIncarnation,
    pub is_realtime: bool,
    pub segments: SegmentSet,
    pub partitions: Vec<PartitionRead>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub min_offsets: PartitionOffsets,
    /// In `segments`.
    pub rows: u64,
    pub last_delete: Option<u64>,
    /// Encoded, if the table is a half of a hybrid one.
    pub boundary: Option<Vec<u8>>,
}

pub(super) struct ShareRunner {
    pub share: Share,
    pub user: Option<Requester>,
    pub leaves: Handler,
    pub calls: Arc<Calls>,
    pub budget: Arc<dyn MemoryBudget>,
    pub realtime: RealtimeStats,
    pub cores: usize,
}

impl ShareRunner {
    fn scans(&self, leaf: &LeafPlan) -> &[Scan] {
        self.share.tables.get(&leaf.table).map_or(&[], Vec::as_slice)
    }

    async fn scan(&self, scan: &Scan, leaf: &LeafPlan, params: &[Scalar]) -> Result<Response, Failure> {
        let half = if scan.is_realtime { TableType::Realtime } else { TableType::Offline };
        let boundary = scan.boundary.as_deref().map(TimeBoundary::decode).transpose()?;
        let restricted = boundary.map(|boundary| boundary.restrict(leaf, half));
        let plan = EncodedPlan::new(restricted.as_ref().unwrap_or(leaf), None);
        let (node, mode) = (self.calls.local(), AggregateMode::Partial);
        let header = ExecuteHeader {
            table: scan.table,
            cache_version: None,
            segments: scan.segments.clone(),
            partitions: scan.partitions.clone(),
            skip_upsert: self.share.skip_upsert,
            last_delete: scan.last_delete,
            plan_hash: plan.hash,
            mode,
            remaining_micros: self.calls.remaining().as_micros() as u64,
            profile: self.share.profile,
        };
        let min = MinOffsets::new(scan.min_offsets.clone(), false);
        let request = ExecuteRequest { header, plan: plan.bytes, params: encode_params(params)? };
        let body = request.encode_for(self.user.as_ref(), &min, false);
        let request = Request { caller: node, roles: Roles::SERVER, deadline: Some(self.calls.deadline), body };
        let mut frames = (self.leaves)(request);
        let (mut decoder, mut buffer) = (ResponseDecoder::default(), ResponseBuffer::new(self.budget.clone()));
        while let Some(Ok(frame)) = frames.next().await {
            let (batches, summary) = decoder.push(frame)?;
            buffer.push(batches, decoder.pending_bytes())?;
            if let Some(summary) = summary {
                self.realtime.add_offsets(scan.table, decoder.offsets());
                return Ok(Response { node, mode, buffer, summary });
            }
        }
        Err(crate::distributed::scatter::truncated())
    }

    fn error(&self, failure: Failure) -> SqlError {
        let lost = |reason: &str| lost(&self.calls.cluster, self.calls.local(), reason);
        match failure {
            Failure::Query { code, message } => {
                SqlError::new(ErrorCode::from_code(code).unwrap_or(ErrorCode::Unknown), message)
            }
            Failure::Overloaded(reason) => {
                SqlError::new(ErrorCode::ServerOutOfCapacity, format!("a server is overloaded: {reason}; retry later"))
            }
            Failure::Missing { reason, .. } | Failure::Unavailable(reason) => lost(&reason),
            Failure::UnknownPlan => lost("the plan was not accepted"),
        }
    }
}

impl LeafRunner for ShareRunner {
    fn run<'a>(&'a self, leaf: Arc<LeafPlan>, params: Arc<[Scalar]>, portion: Portion) -> LeafFuture<'a> {
        Box::pin(async move {
            let scans = self.scans(&leaf);
            let scans = if portion == Portion::WHOLE { scans } else { &scans[portion.at..=portion.at] };
            let mut responses = Vec::new();
            for scan in scans {
                responses.push(self.scan(scan, &leaf, &params).await.map_err(|failure| self.error(failure))?);
                if scan.is_realtime {
                    self.realtime.add(&responses[responses.len() - 1..]);
                }
            }
            gather::combine(&leaf, responses).await
        })
    }

    fn table_rows(&self, leaf: &LeafPlan) -> u64 {
        self.scans(leaf).iter().map(|scan| scan.rows).sum()
    }

    fn cores(&self) -> usize {
        self.cores
    }

    fn portions(&self, leaf: &LeafPlan) -> usize {
        self.scans(leaf).len()
    }
}

impl ServerScans for ShareRunner {
    fn summary(&self) -> Vec<u8> {
        self.realtime.encode()
    }
}
