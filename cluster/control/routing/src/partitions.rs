//! What servers say about the stream partitions that they consume.

use crate::observed::Observed;
use cluster_base::rpc::{Link, Method};
use cluster_catalog::realtime::Partition;
use cluster_catalog::topology::Node;
use cluster_catalog::{State, Table};
use cluster_types::{NodeId, NodeRole, Plane, Roles, TableIncarnation};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

/// Takes an `Option<TableIncarnation>` and returns a `Vec<PartitionStatus>`. Offsets change too often for reports.
pub static PARTITION_STATUS: Method =
    Method { name: "server.partitions", plane: Plane::Control, callers: Roles::BROKER.with(NodeRole::Controller) };

/// How well a replica can answer queries, best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Freshness {
    /// It has the rows of all sealed segments and is near the end of the stream, or the table is paused.
    Fresh,
    /// It has the rows of all sealed segments, but is behind the stream or stalled.
    Lagging,
    /// It lacks committed or sealed rows.
    Loading,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PartitionStatus {
    pub table: TableIncarnation,
    pub partition: u32,
    pub freshness: Freshness,
    /// The next offset to read.
    pub offset: u64,
    /// The stream's end offset, if known.
    pub end_offset: Option<u64>,
    /// Rows that are not committed yet.
    pub rows: u64,
    pub memory_bytes: u64,
    /// When the last message was consumed.
    pub last_consumed_ms: Option<i64>,
    /// The stream's timestamp of that message.
    pub last_message_ms: Option<i64>,
    /// Why it cannot consume or commit, and what to do.
    pub stalled: Option<String>,
}

impl PartitionStatus {
    pub fn offset_lag(&self) -> Option<u64> {
        self.end_offset.map(|end| end.saturating_sub(self.offset))
    }

    /// The age of the newest consumed message, or 0 at the end of the stream.
    pub fn delay_ms(&self, now_ms: i64) -> Option<i64> {
        match self.offset_lag() {
            Some(0) => Some(0),
            _ => self.last_message_ms.map(|produced| now_ms.saturating_sub(produced).max(0)),
        }
    }
}

/// The statuses of one table's consumers, or of all. A server that does not respond has none.
pub async fn fetch_statuses(
    link: &Arc<dyn Link>,
    observed: &Observed,
    table: Option<TableIncarnation>,
) -> Vec<(NodeId, PartitionStatus)> {
    let mut calls = Vec::new();
    for (&node, report) in &observed.servers {
        if report.tables.iter().any(|(id, of)| table.is_none_or(|table| table == *id) && !of.partitions.is_empty()) {
            let call = link.call_json::<_, Vec<PartitionStatus>>(node, &PARTITION_STATUS, &table, STATUS_TIMEOUT);
            calls.push(async move { (node, call.await.unwrap_or_default()) });
        }
    }
    let responses = futures_util::future::join_all(calls).await;
    responses.into_iter().flat_map(|(node, statuses)| statuses.into_iter().map(move |status| (node, status))).collect()
}

/// An assigned consumer, or the lack of any.
pub struct Replica<'a> {
    pub partition: &'a Partition,
    pub server: Option<&'a Node>,
    pub status: Option<&'a PartitionStatus>,
    /// `consuming`, `lagging`, `loading`, `paused`, `stalled`, `unreachable` or `unassigned`.
    pub state: &'static str,
    pub error: Option<&'a str>,
}

/// Has at least one entry for every partition, so that none goes missing when its servers do.
pub fn replicas<'a>(state: &'a State, table: &'a Table, statuses: &'a [(NodeId, PartitionStatus)]) -> Vec<Replica<'a>> {
    let own = statuses.iter().filter(|(_, status)| status.table == table.incarnation);
    let statuses: BTreeMap<_, _> = own.map(|(node, status)| ((*node, status.partition), status)).collect();
    let mut replicas = Vec::new();
    for partition in table.stream().partitions() {
        let before = replicas.len();
        for node in state.consumers(table.incarnation, partition.id).iter().filter_map(|id| state.topology().node(*id))
        {
            let status = statuses.get(&(node.id, partition.id)).copied();
            let (state, error) = match status.map(|status| (status.stalled.as_deref(), status.freshness)) {
                None => ("unreachable", Some("the server does not respond; see `gamay cluster status`")),
                Some((Some(reason), _)) => ("stalled", Some(reason)),
                Some((None, Freshness::Loading)) => ("loading", None),
                Some(_) if table.stream().pause().is_some() => ("paused", None),
                Some((None, Freshness::Lagging)) => ("lagging", None),
                Some((None, Freshness::Fresh)) => ("consuming", None),
            };
            replicas.push(Replica { partition, server: Some(node), status, state, error });
        }
        if replicas.len() == before {
            let error = Some("the table's tenant has no enabled REALTIME server; add, tag or enable one");
            replicas.push(Replica { partition, server: None, status: None, state: "unassigned", error });
        }
    }
    replicas
}
