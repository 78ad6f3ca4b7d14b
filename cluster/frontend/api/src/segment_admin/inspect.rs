//! Which segments are outdated, and their indexes, valid rows, partitions and tiers.

use super::{named_segments, one_table};
use crate::extract::{Parameters, Path, Tables};
use crate::parameters::TypeParameter;
use crate::{ApiError, AppState};
use axum::Json;
use axum::extract::State;
use cluster_catalog::topology::Node;
use cluster_catalog::{Segment, Table};
use cluster_controller::Error;
use cluster_placement::Policy;
use cluster_routing::rewrites::{DIFFERENCES, INSPECT, Inspection, VALID_ROWS};
use cluster_types::NodeRole;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Always listed, as in Pinot, even if no segment has one.
const INDEXES: [&str; 10] = [
    "bloom_filter",
    "dictionary",
    "forward_index",
    "h3_index",
    "inverted_index",
    "json_index",
    "nullvalue_vector",
    "range_index",
    "text_index",
    "vector_index",
];

/// Whether a reload would rewrite any segment
#[utoipa::path(get, path = "/segments/{tableName}/needReload", tag = "Segment",
    params(("tableName" = String, Path), TypeParameter, ("verbose" = Option<bool>, Query, description = "Answer for each server too")),
    responses((status = 200, description = "`{needReload, serverToSegmentsCheckReloadList}`"), (status = 404, description = "no such table"),
        (status = 409, description = "a segment cannot be checked")))]
pub(super) async fn need_reload(
    State(app): State<AppState>,
    tables: Tables,
    parameters: Parameters,
) -> Result<Json<Value>, ApiError> {
    let (verbose, stale) = (parameters.flag("verbose")?, stale_by_server(&app, tables).await?);
    let servers = stale.iter().filter(|_| verbose);
    let servers = servers.map(|(id, of)| (id.clone(), json!({"instanceId": id, "needReload": !of.is_empty()})));
    Ok(Json(json!({
        "needReload": stale.values().any(|segments| !segments.is_empty()),
        "serverToSegmentsCheckReloadList": servers.collect::<Map<_, _>>(),
    })))
}

/// What a reload would change in each segment, by server
#[utoipa::path(get, path = "/segments/{tableName}/isStale", tag = "Segment", params(("tableName" = String, Path), TypeParameter),
    responses((status = 200, description = "`{server: {staleSegmentList: [{segmentName, reason}]}}`"), (status = 404, description = "no such table"),
        (status = 409, description = "a segment cannot be checked")))]
pub(super) async fn stale(State(app): State<AppState>, tables: Tables) -> Result<Json<Value>, ApiError> {
    let servers = stale_by_server(&app, tables).await?.into_iter();
    Ok(Json(servers.map(|(id, segments)| (id, json!({"staleSegmentList": segments, "validResponse": true}))).collect()))
}

async fn stale_by_server(app: &AppState, Tables(tables): Tables) -> Result<BTreeMap<String, Vec<Value>>, ApiError> {
    app.control(move |controller| {
        let (state, mut found) = (controller.state(), BTreeMap::<_, Vec<_>>::new());
        for table in &tables {
            let segments: Vec<_> = table.segments().collect();
            for (segment, lines) in controller.query_segments::<Vec<String>>(table, &segments, &DIFFERENCES)? {
                let entry = json!({"segmentName": &*segment.name, "stale": true, "reason": lines.join("; ")});
                for server in servers(&state, table, &segment) {
                    let of_server = found.entry(server.instance_name(NodeRole::Server)).or_default();
                    of_server.extend(lines.first().map(|_| entry.clone()));
                }
            }
        }
        Ok::<_, Error>(found)
    })
    .await
}

/// How many segments have each index of each column
#[utoipa::path(get, path = "/tables/{tableName}/indexes", tag = "Table", params(("tableName" = String, Path), TypeParameter),
    responses((status = 200, description = "`{totalOnlineSegments, columnToIndexesCount}`"), (status = 404, description = "no such table"),
        (status = 409, description = "a segment cannot be checked")))]
pub(super) async fn indexes(State(app): State<AppState>, Tables(tables): Tables) -> Result<Json<Value>, ApiError> {
    app.control(move |controller| {
        let (mut total, mut counts) = (0, BTreeMap::new());
        for table in &tables {
            let segments: Vec<_> = table.segments().collect();
            for (_, stored) in controller.query_segments::<Inspection>(table, &segments, &INSPECT)? {
                total += 1;
                for (column, indexes) in stored.columns.into_iter().filter(|(name, _)| !name.starts_with('$')) {
                    let zeros = || BTreeMap::from(INDEXES.map(|index| (index.to_owned(), 0_u64)));
                    let of_column = counts.entry(column).or_insert_with(zeros);
                    indexes.into_iter().for_each(|index| *of_column.entry(index).or_default() += 1);
                }
            }
        }
        Ok::<_, Error>(Json(json!({"totalOnlineSegments": total, "columnToIndexesCount": counts})))
    })
    .await
}

/// How many rows of each committed upsert segment queries see
#[utoipa::path(get, path = "/tables/{tableName}/validDocIdsMetadata", tag = "Table", params(("tableName" = String, Path), TypeParameter,
        ("segmentNames" = Option<Vec<String>>, Query, description = "A segment name; may be repeated")),
    responses((status = 200, description = "`[{segmentName, totalDocs, totalValidDocs, totalInvalidDocs}]`"),
        (status = 404, description = "no such table or segment"), (status = 409, description = "a segment cannot be checked")))]
pub(super) async fn valid_rows(
    State(app): State<AppState>,
    tables: Tables,
    parameters: Parameters,
) -> Result<Json<Value>, ApiError> {
    let table = one_table(tables)?;
    app.control(move |controller| {
        if !table.config()?.has_primary_key_index() {
            return Err(Error::Invalid(format!("table `{}` has no upsertConfig", table.name)));
        }
        let segments = named_segments(&table, &parameters, "segmentNames")?;
        let rows = controller.query_segments::<u64>(&table, &segments, &VALID_ROWS)?.into_iter().map(|(of, valid)| {
            json!({
                "segmentName": &*of.name,
                "segmentCrc": of.digest,
                "segmentSizeInBytes": of.bytes,
                "segmentCreationTimeMillis": of.created_ms,
                "totalDocs": of.rows,
                "totalValidDocs": valid,
                "totalInvalidDocs": of.rows - valid,
                "validDocIdsType": "IN_MEMORY_WITH_DELETE",
            })
        });
        Ok(Json(rows.collect()))
    })
    .await
}

/// The segments whose rows are not all in one partition
#[utoipa::path(get, path = "/segments/{tableName}/invalidPartitionMetadata", tag = "Segment", params(("tableName" = String, Path), TypeParameter,
        ("partitionColumn" = Option<String>, Query, description = "Also list segments that are not partitioned by this column")),
    responses((status = 200, description = "`{segment: metadata}`"), (status = 404, description = "no such table")))]
pub(super) async fn invalid_partitions(tables: Tables, parameters: Parameters) -> Result<Json<Value>, ApiError> {
    let column = parameters.one("partitionColumn")?.filter(|name| !name.is_empty());
    let invalid = tables.segments().filter_map(|(_, segment)| {
        let Some(of) = &segment.partition else { return column.map(|_| (&*segment.name, None)) };
        let scheme = json!({"functionName": of.function, "numPartitions": of.partitions, "partitions": of.ids});
        let metadata = json!({"columnPartitionMap": {&of.column: scheme}}).to_string();
        (of.ids.len() != 1 || column.is_some_and(|name| name != of.column)).then_some((&*segment.name, Some(metadata)))
    });
    Ok(Json(invalid.collect()))
}

/// The tier of each replica, and the tier that each segment belongs in
#[utoipa::path(get, path = "/segments/{tableName}/tiers", tag = "Segment", params(("tableName" = String, Path), TypeParameter),
    responses((status = 200, description = "`{tableName, segmentTiers: {segment: {server: tier, targetTier}}}`"), (status = 404, description = "no such table")))]
pub(super) async fn table_tiers(State(app): State<AppState>, tables: Tables) -> Result<Json<Value>, ApiError> {
    let table = one_table(tables)?;
    Ok(tiers(&app.controller.state(), &table, table.segments()))
}

/// The tiers of one segment
#[utoipa::path(get, path = "/segments/{tableName}/{segmentName}/tiers", tag = "Segment",
    params(("tableName" = String, Path), ("segmentName" = String, Path), TypeParameter),
    responses((status = 200, description = "as for /segments/{tableName}/tiers"), (status = 404, description = "no such segment")))]
pub(super) async fn segment_tiers(
    State(app): State<AppState>,
    Path((_, name)): Path<(String, String)>,
    tables: Tables,
) -> Result<Json<Value>, ApiError> {
    let (table, segment) = app.segment(&one_table(tables)?.name, &name)?;
    Ok(tiers(&app.controller.state(), &table, std::iter::once(&segment)))
}

/// The table's own servers are tier null.
fn tiers<'a>(
    state: &cluster_catalog::State,
    table: &Table,
    segments: impl Iterator<Item = &'a Arc<Segment>>,
) -> Json<Value> {
    let (policy, now_ms) = (Policy::of_table(table), cluster_types::clock::now_ms());
    let usable = policy.tiers_in(state.topology());
    let segments = segments.map(|segment| {
        let target = usable.of(segment, now_ms);
        let replicas = servers(state, table, segment).map(|server| {
            let others = policy.tiers.iter().filter(|_| !server.tags.contains(&policy.server_tag));
            let tier = target.into_iter().chain(others).find(|tier| server.tags.contains(&tier.server_tag));
            (server.instance_name(NodeRole::Server), tier)
        });
        let all = replicas.chain([("targetTier".to_owned(), target)]);
        (&*segment.name, all.map(|(key, tier)| (key, tier.map(|tier| tier.name.as_str()))).collect::<Value>())
    });
    Json(json!({"tableName": table.name, "segmentTiers": segments.collect::<Value>()}))
}

fn servers<'a>(state: &'a cluster_catalog::State, table: &Table, segment: &Segment) -> impl Iterator<Item = &'a Node> {
    state.topology().replicas(table.incarnation, segment.ordinal).iter().filter_map(|id| state.topology().node(*id))
}
