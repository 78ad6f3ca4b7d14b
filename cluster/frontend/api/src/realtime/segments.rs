//! Uncommitted segments as Pinot lists and describes them.

use super::RealtimeTable;
use crate::ApiError;
use crate::cluster::ClusterContext;
use axum::http::StatusCode;
use axum::{Extension, Json};
use cluster_catalog::realtime::OpenSegment;
use cluster_catalog::{Segment, State, Table};
use cluster_routing::observed::Observed;
use cluster_routing::partitions::{Freshness, PartitionStatus, Replica, replicas};
use cluster_types::NodeRole;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// With their partition ids.
pub(crate) fn open_segments(table: &Table) -> impl Iterator<Item = (u32, &OpenSegment)> {
    table.stream().partitions().flat_map(|partition| partition.open_segments().map(|segment| (partition.id, segment)))
}

/// Adds the uncommitted segments to an ideal state or, with `observed`, to an external view.
pub(crate) fn with_consuming(
    mut view: Value,
    state: &State,
    tables: &[Arc<Table>],
    observed: Option<&Observed>,
) -> Value {
    for table in tables {
        for (partition, segment) in open_segments(table) {
            let servers = state.consumers(table.incarnation, partition).iter().filter_map(|id| {
                let freshness = match observed {
                    Some(observed) => observed.servers.get(id)?.freshness(table.incarnation, partition),
                    None => Some(Freshness::Fresh),
                };
                let name = if freshness.is_some_and(|is| is < Freshness::Loading) { "CONSUMING" } else { "OFFLINE" };
                Some((state.topology().node(*id)?.instance_name(NodeRole::Server), name))
            });
            view["REALTIME"][&segment.name] = servers.collect();
        }
    }
    view
}

/// The metadata of the uncommitted segments, by name.
pub(crate) fn open_metadata(tables: &[Arc<Table>]) -> impl Iterator<Item = (String, Value)> {
    tables.iter().flat_map(|table| {
        open_segments(table).map(|(_, segment)| {
            let end = segment.sealed.as_ref().map(|sealed| sealed.end);
            let status = if end.is_some() { "COMMITTING" } else { "IN_PROGRESS" };
            let mut metadata = Value::Object(offset_fields(status, segment.start.offset, end));
            metadata["segment.name"] = json!(segment.name);
            metadata["segment.table.name"] = json!(table.name);
            metadata["segment.creation.time"] = json!(segment.created_ms.to_string());
            (segment.name.clone(), metadata)
        })
    })
}

/// What the metadata of a committed segment has in addition.
pub(crate) fn committed_fields(table: &Table, segment: &Segment) -> Map<String, Value> {
    table.stream().offsets(segment.ordinal).map(|of| offset_fields("DONE", of.start, Some(of.end))).unwrap_or_default()
}

fn offset_fields(status: &str, start: u64, end: Option<u64>) -> Map<String, Value> {
    let fields = [("status", status.to_owned()), ("startOffset", start.to_string())];
    let fields = fields.into_iter().chain(end.map(|end| ("endOffset", end.to_string())));
    fields.map(|(key, value)| (format!("segment.realtime.{key}"), value.into())).collect()
}

/// The offsets, lag and state of every consumer
#[utoipa::path(get, path = "/tables/{tableName}/consumingSegmentsInfo", tag = "Table", params(("tableName" = String, Path)),
    responses((status = 200, description = "`{_segmentToConsumingInfoMap: {segment: [consumer]}}`"),
    (status = 404, description = "no such table")))]
pub(super) async fn consuming_info(
    cluster: Option<Extension<Arc<ClusterContext>>>,
    RealtimeTable(table): RealtimeTable,
) -> Result<Json<Value>, ApiError> {
    let cluster = cluster.ok_or_else(|| ApiError::new(StatusCode::NOT_IMPLEMENTED, "this router has no servers"))?;
    let (statuses, state) = (cluster.partition_statuses(Some(table.incarnation)).await, cluster.state());
    let (mut segments, mut silent) = (BTreeMap::<_, Vec<_>>::new(), BTreeSet::new());
    for replica in replicas(&state, &table, &statuses) {
        let consumers = segments.entry(&replica.partition.consuming.name).or_default();
        match replica.status {
            Some(status) => consumers.push(consumer_info(&replica, status)),
            None => silent.extend(replica.server.map(|node| node.id)),
        }
    }
    Ok(Json(json!({"_segmentToConsumingInfoMap": segments, "serversFailingToRespond": silent.len()})))
}

fn consumer_info(replica: &Replica<'_>, status: &PartitionStatus) -> Value {
    let map = |value: Option<u64>| json!({status.partition.to_string(): value.map_or_else(|| "UNKNOWN".to_owned(), |value| value.to_string())});
    let availability = status.last_consumed_ms.zip(status.last_message_ms).map(|(at, sent)| at.saturating_sub(sent));
    json!({
        "serverName": replica.server.map(|node| node.instance_name(NodeRole::Server)),
        "consumerState": if matches!(replica.state, "paused" | "stalled") { "NOT_CONSUMING" } else { "CONSUMING" },
        "lastConsumedTimestamp": status.last_consumed_ms.unwrap_or(-1),
        "partitionToOffsetMap": map(Some(status.offset)),
        "partitionOffsetInfo": {
            "currentOffsetsMap": map(Some(status.offset)),
            "latestUpstreamOffsetMap": map(status.end_offset),
            "recordsLagMap": map(status.offset_lag()),
            "availabilityLagMsMap": map(availability.map(|lag| lag.max(0).unsigned_abs())),
        },
        "error": replica.error,
    })
}
