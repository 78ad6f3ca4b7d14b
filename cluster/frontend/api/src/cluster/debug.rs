//! Pinot's routes for finding out what is wrong with a table.

use super::context::{Cluster, ClusterContext};
use super::directory::Directory;
use super::replica_states::{ReplicaState, segment_status};
use crate::extract::{Path, Query, Tables};
use crate::parameters::{TypeParameter, in_database};
use crate::realtime::RealtimeTable;
use crate::{ApiError, AppState};
use axum::Json;
use axum::http::HeaderMap;
use cluster_catalog::{Segment, Table};
use cluster_placement::health::assigned;
use cluster_routing::observed::Observed;
use cluster_routing::partitions::replicas;
use cluster_types::NodeRole;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// The most segments that one table's description lists.
const SEGMENTS_MAX: usize = 10_000;

type Response = Result<Json<Value>, ApiError>;

pub(super) fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::new()
        .routes(routes!(status))
        .routes(routes!(tables))
        .routes(routes!(segment))
        .routes(routes!(bad_segments))
        .routes(routes!(pauseless))
}

/// A consuming segment that does not consume on some server.
struct Stall {
    partition: u32,
    segment: String,
    server: Option<String>,
    error: String,
}

async fn stalls(context: &ClusterContext, table: &Table) -> Vec<Stall> {
    let (statuses, state) = (context.partition_statuses(Some(table.incarnation)).await, context.state());
    let stalled = replicas(&state, table, &statuses).into_iter().filter_map(|replica| {
        Some(Stall {
            partition: replica.partition.id,
            segment: replica.partition.consuming.name.clone(),
            server: replica.server.map(|node| node.instance_name(NodeRole::Server)),
            error: replica.error?.to_owned(),
        })
    });
    stalled.collect()
}

/// The first problem, if there is any.
async fn problem(cluster: &Cluster, table: std::sync::Arc<Table>) -> Result<Option<String>, ApiError> {
    if let Some(stall) = stalls(&cluster.context, &table).await.first() {
        return Ok(Some(format!("partition {}: {}", stall.partition, stall.error)));
    }
    if table.stream().pause().is_some() {
        return Ok(Some("consumption is paused".to_owned()));
    }
    let health = cluster.blocking(move |context| Ok(context.table_health(&context.state(), &table))).await?;
    Ok((health.unavailable_segments > 0)
        .then(|| format!("{} segments have no online replica", health.unavailable_segments)))
}

fn ingestion_status(problem: Option<String>) -> Value {
    let state = if problem.is_some() { "UNHEALTHY" } else { "HEALTHY" };
    json!({"ingestionState": state, "errorMessage": problem.unwrap_or_default()})
}

/// Whether every partition consumes and every segment is online
#[utoipa::path(get, path = "/tables/{tableName}/status", tag = "Table", params(("tableName" = String, Path), TypeParameter),
    responses((status = 200, description = "`{ingestionStatus: {ingestionState, errorMessage}}`"), (status = 404, description = "no such table")))]
async fn status(cluster: Cluster, Tables(tables): Tables) -> Response {
    let mut first = None;
    for table in tables {
        first = first.or(problem(&cluster, table).await?);
    }
    Ok(Json(json!({"ingestionStatus": ingestion_status(first)})))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct Verbosity {
    /// 0 lists only the segments, servers and brokers with a problem; 1 lists all
    verbosity: Option<u32>,
}

/// The state of a table's segments, servers and brokers
#[utoipa::path(get, path = "/debug/tables/{tableName}", tag = "Table", params(("tableName" = String, Path), TypeParameter, Verbosity),
    responses((status = 200, description = "one entry for each half"), (status = 404, description = "no such table")))]
async fn tables(cluster: Cluster, Tables(tables): Tables, Query(level): Query<Verbosity>) -> Response {
    let mut halves = Vec::new();
    for table in tables {
        let (directory, all) = (Directory::of(&cluster.app), level.verbosity > Some(0));
        let status = ingestion_status(problem(&cluster, table.clone()).await?);
        let mut half =
            cluster.blocking(move |context| Ok(describe_table(&directory, &context.observed(), &table, all))).await?;
        half["ingestionStatus"] = status;
        halves.push(half);
    }
    Ok(Json(halves.into()))
}

fn describe_table(directory: &Directory, observed: &Observed, table: &Table, all: bool) -> Value {
    let (mut segments, mut errors, mut reported, mut estimated) = (Vec::new(), BTreeMap::<_, u64>::new(), 0, 0);
    let topology = directory.state.topology();
    let consumers = table.stream().partitions().flat_map(|of| directory.state.consumers(table.incarnation, of.id));
    errors.extend(consumers.map(|id| (*id, 0)));
    for segment in table.segments() {
        let mut states = BTreeSet::new();
        for node in assigned(topology, table, segment) {
            let online = ReplicaState::of(observed, node.id, table, segment) == ReplicaState::Online;
            *errors.entry(node.id).or_default() += u64::from(!online);
            (reported, estimated) = (reported + segment.bytes * u64::from(online), estimated + segment.bytes);
            states.insert(online);
        }
        if (all || states.first() != Some(&true)) && segments.len() < SEGMENTS_MAX {
            segments.push(describe_segment(directory, observed, table, segment));
        }
    }
    let servers = errors.iter().filter(|(_, errors)| all || **errors > 0).filter_map(|(id, errors)| {
        Some(json!({"serverName": topology.node(*id)?.instance_name(NodeRole::Server), "numErrors": errors}))
    });
    let brokers = directory.of_table(table, NodeRole::Broker);
    let listed = brokers.iter().filter(|node| all || !node.up).map(|node| {
        let view = if node.up { "ONLINE" } else { "OFFLINE" };
        json!({"brokerName": node.instance_name(NodeRole::Broker), "idealState": "ONLINE", "externalView": view})
    });
    json!({
        "tableName": table.name,
        "numSegments": table.segment_count() + crate::realtime::segments::open_segments(table).count(),
        "numServers": errors.len(),
        "numBrokers": brokers.len(),
        "segmentDebugInfos": segments,
        "serverDebugInfos": servers.collect::<Value>(),
        "brokerDebugInfos": listed.collect::<Value>(),
        "tableSize": {"reportedSize": format!("{reported} bytes"), "estimatedSize": format!("{estimated} bytes")},
    })
}

fn describe_segment(directory: &Directory, observed: &Observed, table: &Table, segment: &Segment) -> Value {
    let servers = assigned(directory.state.topology(), table, segment).map(|node| {
        let state = ReplicaState::of(observed, node.id, table, segment);
        (node.instance_name(NodeRole::Server), server_state("ONLINE", state.name(), segment.bytes, state.error()))
    });
    json!({"segmentName": &*segment.name, "serverState": servers.collect::<Value>()})
}

fn server_state(ideal: &str, actual: &str, bytes: u64, error: Option<&str>) -> Value {
    let error = error.map(|error| json!({"errorMessage": error}));
    json!({"idealState": ideal, "externalView": actual, "segmentSize": format!("{bytes} bytes"), "errorInfo": error})
}

/// The state of a segment on each of its servers
#[utoipa::path(get, path = "/debug/segments/{tableName}/{segmentName}", tag = "Segment",
    params(("tableName" = String, Path), ("segmentName" = String, Path)),
    responses((status = 200, description = "`{segmentName, serverState}`"), (status = 404, description = "no such table or segment")))]
async fn segment(cluster: Cluster, Path((table, name)): Path<(String, String)>, headers: HeaderMap) -> Response {
    let (table, directory) = (in_database(&table, &headers)?, Directory::of(&cluster.app));
    for half in cluster.app.controller.tables_named(&table, None)? {
        let open = crate::realtime::segments::open_segments(&half).find(|(_, open)| open.name == name);
        let Some((partition, _)) = open else { continue };
        let statuses = cluster.context.partition_statuses(Some(half.incarnation)).await;
        let consumers =
            replicas(&directory.state, &half, &statuses).into_iter().filter(|of| of.partition.id == partition);
        let servers = consumers.filter_map(|replica| {
            let bytes = replica.status.map_or(0, |status| status.memory_bytes);
            let state = server_state("CONSUMING", &replica.state.to_uppercase(), bytes, replica.error);
            Some((replica.server?.instance_name(NodeRole::Server), state))
        });
        return Ok(Json(json!({"segmentName": name, "serverState": servers.collect::<Value>()})));
    }
    let (table, segment) = cluster.app.segment(&table, &name)?;
    Ok(Json(describe_segment(&directory, &cluster.context.observed(), &table, &segment)))
}

/// The segments of each partition that have failed or stalled, oldest first
#[utoipa::path(get, path = "/tables/{tableName}/badLLCSegmentsPerPartition", tag = "Table", params(("tableName" = String, Path)),
    responses((status = 200, description = "`{partition: [segment]}`"), (status = 404, description = "no such table")))]
async fn bad_segments(cluster: Cluster, RealtimeTable(table): RealtimeTable) -> Response {
    let stalls = stalls(&cluster.context, &table).await;
    let find = move |context: &ClusterContext| {
        let (state, observed, mut bad) = (context.state(), context.observed(), BTreeMap::<_, BTreeMap<_, _>>::new());
        for segment in table.segments() {
            if let Some(offsets) = table.stream().offsets(segment.ordinal)
                && segment_status(state.topology(), &observed, &table, segment)["segmentStatus"] == "BAD"
            {
                bad.entry(offsets.partition).or_default().insert(offsets.sequence, segment.name.to_string());
            }
        }
        for stall in stalls {
            bad.entry(stall.partition).or_default().insert(u64::MAX, stall.segment);
        }
        Ok(Json(bad.into_iter().map(|(id, names)| (id.to_string(), names.into_values().collect::<Value>())).collect()))
    };
    cluster.blocking(find).await
}

/// The segments that are sealed and not committed yet, and those that have failed or stalled
#[utoipa::path(get, path = "/tables/{tableName}/pauselessDebugInfo", tag = "Table", params(("tableName" = String, Path)),
    responses((status = 200, description = "`{instanceToErrorSegmentsMap, committingSegments}`"), (status = 404, description = "no such table")))]
async fn pauseless(cluster: Cluster, RealtimeTable(table): RealtimeTable) -> Json<Value> {
    let stalls = stalls(&cluster.context, &table).await;
    let (state, observed, mut errors) =
        (cluster.context.state(), cluster.context.observed(), BTreeMap::<_, Vec<_>>::new());
    for node in state.topology().nodes() {
        let report = observed.servers.get(&node.id).and_then(|report| report.tables.get(&table.incarnation));
        for segment in
            report.iter().flat_map(|of| &of.failed).filter_map(|(ordinal, ..)| table.segment_by_ordinal(*ordinal))
        {
            errors.entry(node.instance_name(NodeRole::Server)).or_default().push(segment.name.to_string());
        }
    }
    for (server, segment) in stalls.into_iter().filter_map(|stall| Some((stall.server?, stall.segment))) {
        errors.entry(server).or_default().push(segment);
    }
    let committing: Vec<_> =
        table.stream().partitions().flat_map(|of| &of.sealed).map(|segment| &segment.name).collect();
    Json(json!({"instanceToErrorSegmentsMap": errors, "committingSegments": committing}))
}
