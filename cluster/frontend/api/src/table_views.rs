//! What a table is made of: size, ideal state and external view, as Pinot shows them. The views are computed when they are
//! asked for.

use super::extract::{Path, Query, Tables};
use super::parameters::{TypeParameter, in_database};
use super::tables::lower;
use super::{ApiError, AppState};
use crate::cluster::directory::{Directory, names};
use crate::cluster::{ClusterContext, replica_states};
use crate::realtime::segments::{open_segments, with_consuming};
use axum::extract::State;
use axum::http::HeaderMap;
use axum::{Extension, Json};
use cluster_broker::view::View;
use cluster_catalog::{Segment, Table};
use cluster_types::{NodeRole, TableType};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use utoipa::IntoParams;

/// Bytes of a table and of its segments
#[utoipa::path(get, path = "/tables/{tableName}/size", tag = "Table", params(("tableName" = String, Path), TypeParameter),
    responses((status = 200, description = "sizes"), (status = 404, description = "no such table")))]
pub async fn size(State(app): State<AppState>, tables: Tables) -> Json<Value> {
    let directory = Directory::of(&app);
    let stored = |table: &Table, segment: &Segment| segment.bytes * directory.replicas(table, segment).len() as u64;
    let total: u64 = tables.segments().map(|(table, segment)| stored(table, segment)).sum();
    let mut answer = json!({
        "tableName": tables.0[0].raw_name(),
        "reportedSizeInBytes": total,
        "estimatedSizeInBytes": total,
        "reportedSizePerReplicaInBytes": tables.0.iter().map(|table| table.bytes()).sum::<u64>(),
    });
    for (key, half) in [("offlineSegments", TableType::Offline), ("realtimeSegments", TableType::Realtime)] {
        answer[key] = half_of(&tables, half, |table| {
            let total: u64 = table.segments().map(|segment| stored(table, segment)).sum();
            json!({
                "reportedSizeInBytes": total,
                "estimatedSizeInBytes": total,
                "missingSegments": table.segments().filter(|segment| !directory.has_live_server(table, segment)).count(),
                "reportedSizePerReplicaInBytes": table.bytes(),
                "segments": by_segment(table, |segment| json!({
                    "reportedSizeInBytes": stored(table, segment),
                    "estimatedSizeInBytes": stored(table, segment),
                    "maxReportedSizePerReplicaInBytes": segment.bytes,
                    "serverInfo": directory.replicas(table, segment).into_iter().map(|server| {
                        (server, json!({"segmentName": &*segment.name, "diskSizeInBytes": segment.bytes}))
                    }).collect::<Value>(),
                })),
            })
        });
    }
    Json(answer)
}

/// What a closure says of the half of a table that is of a type; null where there is none.
fn half_of(tables: &Tables, half: TableType, say: impl Fn(&Table) -> Value) -> Value {
    tables.0.iter().find(|table| table.table_type() == half).map_or(Value::Null, |table| say(table))
}

/// What a closure says of each segment, by name.
fn by_segment(table: &Table, say: impl Fn(&Segment) -> Value) -> Value {
    Value::Object(table.segments().map(|segment| (segment.name.to_string(), say(segment))).collect())
}

/// Where each segment should be
#[utoipa::path(get, path = "/tables/{tableName}/idealstate", tag = "Table", params(("tableName" = String, Path), TypeParameter),
    responses((status = 200, description = "`{\"OFFLINE\": {segment: {server: state}}}`"), (status = 404, description = "no such table")))]
pub async fn ideal_state(State(app): State<AppState>, tables: Tables) -> Json<Value> {
    Json(with_consuming(states(&app, &tables, |_, _| "ONLINE"), &app.controller.state(), &tables.0, None))
}

/// Where each segment is
#[utoipa::path(get, path = "/tables/{tableName}/externalview", tag = "Table", params(("tableName" = String, Path), TypeParameter),
    responses((status = 200, description = "`{\"OFFLINE\": {segment: {server: state}}}`"), (status = 404, description = "no such table")))]
pub(crate) async fn reported_view(
    app: State<AppState>,
    cluster: Option<Extension<Arc<ClusterContext>>>,
    tables: Tables,
) -> Json<Value> {
    let Some(cluster) = cluster else { return external_view(app, tables).await };
    let (state, observed) = (cluster.state(), cluster.observed());
    let view =
        by_type(&tables, |table, segment| replica_states::external_view(state.topology(), &observed, table, segment));
    Json(with_consuming(view, &state, &tables.0, Some(&observed)))
}

/// The same for a node without a cluster.
pub async fn external_view(State(app): State<AppState>, tables: Tables) -> Json<Value> {
    let view = app.broker.view();
    let state = |table: &Table, segment: &Segment| match unavailable(&view, table, segment) {
        None => "ONLINE",
        Some(_) => "ERROR",
    };
    Json(states(&app, &tables, state))
}

fn states(app: &AppState, tables: &Tables, state: impl Fn(&Table, &Segment) -> &'static str) -> Value {
    let directory = Directory::of(app);
    by_type(tables, |table, segment| {
        directory.replicas(table, segment).into_iter().map(|server| (server, state(table, segment))).collect()
    })
}

fn by_type(tables: &Tables, entry: impl Fn(&Table, &Segment) -> Value) -> Value {
    let halves = [TableType::Offline, TableType::Realtime].map(|half| {
        let say = |table: &Table| by_segment(table, |segment| entry(table, segment));
        (half.name().to_owned(), half_of(tables, half, say))
    });
    Value::Object(halves.into_iter().collect())
}

/// Why a segment cannot be asked, if it cannot.
fn unavailable<'a>(view: &'a View, table: &Table, segment: &Segment) -> Option<&'a str> {
    let served = view.table(table.incarnation)?;
    served.unavailable().iter().find(|u| *u.segment == *segment.name).map(|u| u.reason.as_str())
}

/// Whether each segment can be asked
#[utoipa::path(get, path = "/tables/{tableName}/segmentsStatus", tag = "Table", params(("tableName" = String, Path), TypeParameter),
    responses((status = 200, description = "`[{\"segmentName\", \"segmentStatus\": \"GOOD\"}]`"), (status = 404, description = "no such table")))]
pub(crate) async fn reported_status(
    app: State<AppState>,
    cluster: Option<Extension<Arc<ClusterContext>>>,
    tables: Tables,
) -> Json<Value> {
    let Some(cluster) = cluster else { return segments_status(app, tables).await };
    let (state, observed) = (cluster.state(), cluster.observed());
    Json(
        tables
            .segments()
            .map(|(table, segment)| replica_states::segment_status(state.topology(), &observed, table, segment))
            .collect(),
    )
}

/// The same for a node without a cluster.
pub async fn segments_status(State(app): State<AppState>, tables: Tables) -> Json<Value> {
    let view = app.broker.view();
    let rows = tables.segments().map(|(table, segment)| match unavailable(&view, table, segment) {
        None => json!({"segmentStatus": "GOOD", "segmentName": &*segment.name}),
        Some(reason) => json!({"segmentStatus": "BAD", "segmentName": &*segment.name, "reason": reason}),
    });
    Json(rows.collect())
}

/// When a table was made
#[utoipa::path(get, path = "/tables/{tableName}/stats", tag = "Table", params(("tableName" = String, Path), TypeParameter),
    responses((status = 200, description = "`{\"OFFLINE\": {\"creationTime\"}}`"), (status = 404, description = "no such table")))]
pub async fn stats(tables: Tables) -> Json<Value> {
    let made = |table: &std::sync::Arc<Table>| {
        let time = chrono::DateTime::from_timestamp_millis(table.created_ms).map(|time| time.to_rfc3339());
        (table.table_type().name().to_owned(), json!({"creationTime": time}))
    };
    Json(Value::Object(tables.0.iter().map(made).collect()))
}

/// A table without segments lists the servers that it can use.
fn segments_by_server<'a>(app: &AppState, directory: &Directory, table: &'a Table) -> BTreeMap<String, Vec<&'a str>> {
    if table.segment_count() == 0 && table.stream().partitions().len() == 0 {
        let servers = names(directory.of_table(table, NodeRole::Server), NodeRole::Server);
        return servers.into_iter().map(|server| (server, Vec::new())).collect();
    }
    let mut held: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for segment in table.segments() {
        for server in directory.replicas(table, segment) {
            held.entry(server).or_default().push(&segment.name);
        }
    }
    let state = app.controller.state();
    for (partition, segment) in open_segments(table) {
        for node in state.consumers(table.incarnation, partition).iter().filter_map(|id| state.topology().node(*id)) {
            held.entry(node.instance_name(NodeRole::Server)).or_default().push(&segment.name);
        }
    }
    held
}

/// Which segments each server has
#[utoipa::path(get, path = "/segments/{tableName}/servers", tag = "Segment", params(("tableName" = String, Path), TypeParameter),
    responses((status = 200, description = "`[{\"tableName\", \"serverToSegmentsMap\", \"serverToSegmentsCountMap\"}]`"),
    (status = 404, description = "no such table")))]
pub async fn servers(State(app): State<AppState>, tables: Tables) -> Json<Value> {
    let directory = Directory::of(&app);
    let rows = tables.0.iter().map(|table| {
        let held = segments_by_server(&app, &directory, table);
        json!({
            "tableName": table.name,
            "serverToSegmentsCountMap": held.iter().map(|(server, names)| (server, names.len())).collect::<Value>(),
            "serverToSegmentsMap": held,
        })
    });
    Json(rows.collect())
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RoleParameter {
    /// BROKER or SERVER; both where it is left out
    #[serde(rename = "type")]
    role: Option<String>,
}

/// The brokers and servers of a table
#[utoipa::path(get, path = "/tables/{tableName}/instances", tag = "Table", params(("tableName" = String, Path), RoleParameter),
    responses((status = 200, description = "instances by role and type"), (status = 404, description = "no such table")))]
pub async fn instances(
    State(app): State<AppState>,
    Path(name): Path<String>,
    Query(parameter): Query<RoleParameter>,
    headers: HeaderMap,
) -> Result<Json<Value>, ApiError> {
    let tables = app.controller.tables_named(&in_database(&name, &headers)?, None)?;
    let directory = Directory::of(&app);
    let of = |instances: &dyn Fn(&Table) -> BTreeSet<String>| -> Value {
        tables
            .iter()
            .map(|table| json!({"tableType": lower(table.table_type()), "instances": instances(table)}))
            .collect()
    };
    let mut answer = Map::from_iter([("tableName".to_owned(), Value::String(name))]);
    let role = parameter.role.unwrap_or_default().to_ascii_lowercase();
    if !matches!(role.as_str(), "" | "broker" | "server") {
        return Err(ApiError::bad_request(format!("type `{role}` is neither BROKER nor SERVER")));
    }
    if role != "server" {
        answer.insert(
            "brokers".to_owned(),
            of(&|table| names(directory.of_table(table, NodeRole::Broker), NodeRole::Broker)),
        );
    }
    if role != "broker" {
        answer.insert(
            "server".to_owned(),
            of(&|table| segments_by_server(&app, &directory, table).into_keys().collect()),
        );
    }
    Ok(Json(Value::Object(answer)))
}
