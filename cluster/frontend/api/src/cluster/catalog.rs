//! The replicated state, for troubleshooting.
//!
//! Table configs, cluster config values and records can hold credentials anywhere, so their contents are left out.

use super::context::Cluster;
use crate::ApiError;
use axum::Json;
use cluster_catalog::topology::{LEAD_PARTITIONS, TableAssignment};
use cluster_catalog::{State, Table};
use serde_json::{Value, json};

/// The most segments listed, shared equally among the tables.
const SEGMENTS_MAX: usize = 20_000;

/// This controller's copy of the catalog, without documents and credentials
#[utoipa::path(get, path = "/cluster/catalog", tag = "Cluster",
    responses((status = 200, description = "`{\"appliedIndex\", \"digest\", \"nodes\", \"tables\"}`")))]
pub(super) async fn show(cluster: Cluster) -> Result<Json<Value>, ApiError> {
    let mut shown =
        cluster.blocking(|context| Ok(describe(&context.state(), json!(context.catalog().status())))).await?;
    shown["archive"] = json!(cluster.context.archiver().flush(0).await);
    Ok(Json(shown))
}

fn describe(state: &State, raft: Value) -> Value {
    let topology = state.topology();
    json!({
        "clusterId": state.cluster(),
        "appliedIndex": state.applied_index(),
        "digest": format!("{:032x}", state.digest()),
        "logTimeMs": state.log_time_ms(),
        "featureLevel": state.feature_level(),
        "recoveryEpoch": state.recovery_epoch(),
        "raft": raft,
        "nodes": topology.nodes().collect::<Vec<_>>(),
        "leadPartitions": (0..LEAD_PARTITIONS).map(|partition| topology.lead(partition)).collect::<Vec<_>>(),
        "schemas": state.schemas().map(|row| json!({"name": row.name, "version": row.version})).collect::<Value>(),
        "tables": state.tables().map(|table| describe_table(state, table)).collect::<Value>(),
        "tombstones": state.tombstones().len(),
        "configKeys": state.configs().map(|(key, _)| key).collect::<Value>(),
        "recordCounts": state.record_namespaces().map(|name| (name, state.records(name).count())).collect::<Value>(),
    })
}

fn describe_table(state: &State, table: &Table) -> Value {
    let assignment = state.topology().assignment(table.incarnation);
    let slots = assignment.into_iter().flat_map(TableAssignment::slots);
    let limit = SEGMENTS_MAX / state.tables().len();
    let segments = table.segments().take(limit).map(|segment| {
        json!({
            "name": &*segment.name,
            "ordinal": segment.ordinal,
            "generation": segment.generation,
            "key": &*segment.key,
            "replicas": state.topology().replicas(table.incarnation, segment.ordinal),
        })
    });
    let log = table.stream().log().map(|log| {
        json!({"host": log.host, "epoch": log.epoch, "inSyncFollowers": state.log_followers(table.incarnation).nodes})
    });
    json!({
        "name": table.name,
        "incarnation": table.incarnation,
        "version": table.version,
        "assignmentVersion": assignment.map(TableAssignment::version),
        "enabled": table.enabled,
        "rows": table.rows(),
        "bytes": table.bytes(),
        "stagedPushes": table.staged().count(),
        "slots": slots.map(|(slot, servers)| json!({"slot": slot, "servers": servers})).collect::<Value>(),
        "streamLog": log,
        "segmentCount": table.segment_count(),
        "segmentsOmitted": table.segment_count().saturating_sub(limit),
        "segments": segments.collect::<Value>(),
    })
}
