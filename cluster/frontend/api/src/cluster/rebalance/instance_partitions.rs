//! Pinot's instance partitions. They are a view of the placement, so a change starts the job that moves the replicas.

use super::table::refuse_conflict;
use super::{Cluster, transact};
use crate::cluster::directory::{Directory, names};
use crate::extract::{Parameters, Path};
use crate::parameters::in_database;
use crate::{ApiError, AppState, receive};
use axum::Json;
use axum::extract::{FromRequestParts, Request};
use axum::http::request::Parts;
use cluster_catalog::topology::SlotId;
use cluster_catalog::{State, Table};
use cluster_controller::Error;
use cluster_controller::rebalance::{Options, Previewer, TABLE_KIND, TableParams};
use cluster_placement::rebalance::{Evacuation, Goal, Item, Move};
use cluster_placement::tenants::tagged;
use cluster_placement::{Policy, Strategy};
use cluster_types::feature_level;
use cluster_types::{NodeId, NodeRole, TableType};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

type Response = Result<Json<Value>, ApiError>;

pub(super) fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::new()
        .routes(routes!(get, put))
        .routes(routes!(assign))
        .routes(routes!(replace))
        .routes(routes!(of_tenant))
}

fn parse_kind(kind: &str) -> Result<TableType, ApiError> {
    match kind.to_ascii_uppercase().as_str() {
        "OFFLINE" => Ok(TableType::Offline),
        "CONSUMING" => Ok(TableType::Realtime),
        _ => Err(ApiError::bad_request("the type of instance partitions must be OFFLINE or CONSUMING")),
    }
}

fn kind(table: &Table) -> &'static str {
    if table.table_type() == TableType::Offline { "OFFLINE" } else { "CONSUMING" }
}

/// The halves of the path's table that `type` selects.
struct Halves(Vec<Arc<Table>>);

impl FromRequestParts<AppState> for Halves {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, app: &AppState) -> Result<Self, ApiError> {
        let Path(name) = Path::<String>::from_request_parts(parts, app).await?;
        let wanted = Parameters::from_request_parts(parts, app).await?.one("type")?.map(parse_kind).transpose()?;
        Ok(Halves(app.controller.tables_named(&in_database(&name, &parts.headers)?, wanted)?))
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct InstancePartitions {
    instance_partitions_name: String,
    /// The key is `PARTITION_REPLICAGROUP`.
    partition_to_instances_map: BTreeMap<String, Vec<String>>,
}

/// The table's servers once `moves` are done.
fn describe(state: &State, table: &Table, moves: &[Move]) -> Value {
    let (topology, mut slots, mut segments) = (state.topology(), BTreeMap::new(), BTreeMap::new());
    slots.extend(topology.assignment(table.incarnation).into_iter().flat_map(|assignment| assignment.slots()));
    segments.extend(table.segments().map(|of| (of.ordinal, topology.replicas(table.incarnation, of.ordinal))));
    for step in moves {
        match step.item {
            Item::Slot(slot) | Item::Partition(slot) => slots.insert(slot, &step.to[..]),
            Item::Segment(ordinal, _) => segments.insert(ordinal, &step.to[..]),
        };
    }
    let name =
        |id: &NodeId| topology.node(*id).map_or_else(|| id.to_string(), |node| node.instance_name(NodeRole::Server));
    let mut map = BTreeMap::<_, Vec<_>>::new();
    if table.table_type() == TableType::Offline && matches!(Policy::of_table(table).strategy, Strategy::Balanced { .. })
    {
        map.insert(
            "0_0".to_owned(),
            segments.into_values().flatten().collect::<BTreeSet<_>>().into_iter().map(name).collect(),
        );
    } else {
        for (slot, servers) in slots {
            for (group, id) in servers.iter().enumerate() {
                map.entry(format!("{}_{group}", slot.partition)).or_default().push(name(id));
            }
        }
    }
    json!({"instancePartitionsName": format!("{}_{}", table.raw_name(), kind(table)), "partitionToInstancesMap": map})
}

/// Starts a job for each half that has something to move.
async fn pursue(cluster: &Cluster, halves: Vec<Arc<Table>>, goal: Goal, dry_run: bool) -> Response {
    transact(cluster, move |context, changes| {
        let (options, mut answer) = (Options::default(), json!({}));
        let mut previewer = Previewer::new(context, goal.clone(), &options);
        for table in halves.iter().filter_map(|half| context.state.table(half.incarnation)) {
            if !dry_run {
                refuse_conflict(context.state, table)?;
            }
            let preview = previewer.preview(table).map_err(Error::Refused)?;
            answer[kind(table)] = describe(context.state, table, preview.moves());
            if preview.moves().is_empty() {
                continue;
            }
            preview.check().map_err(Error::Refused)?;
            if let Goal::Evacuate(Evacuation { replacements, .. }) = &goal
                && !preview
                    .moves()
                    .iter()
                    .flat_map(Move::added)
                    .all(|id| replacements.iter().any(|(_, new)| *new == id))
            {
                let needs = "needs the table's tag, and a host and zone that keep the replicas apart";
                return Err(Error::Refused(format!("table `{}`: the new instance {needs}", table.name)));
            }
            if !dry_run {
                let id = format!("{}-{}", context.state.new_id(TABLE_KIND), table.incarnation);
                changes.create(TableParams::job(&id, table, goal.clone(), &options));
                answer[kind(table)]["jobId"] = id.into();
            }
        }
        Ok(answer)
    })
    .await
}

/// The servers of a table, by partition and replica group
#[utoipa::path(get, path = "/tables/{tableName}/instancePartitions", tag = "Table",
    params(("tableName" = String, Path), ("type" = Option<String>, Query, description = "OFFLINE or CONSUMING")),
    responses((status = 200, description = "`{type: {instancePartitionsName, partitionToInstancesMap}}`"), (status = 404, description = "no such table")))]
async fn get(cluster: Cluster, Halves(halves): Halves) -> Response {
    cluster
        .blocking(move |context| {
            Ok(Json(halves.iter().map(|of| (kind(of), describe(&context.state(), of, &[]))).collect()))
        })
        .await
}

/// Move a table's replica groups or stream partitions to these servers
#[utoipa::path(put, path = "/tables/{tableName}/instancePartitions", tag = "Table", request_body = Value,
    params(("tableName" = String, Path), ("dryRun" = Option<bool>, Query, description = "Check and change nothing")),
    responses((status = 200, description = "the new instance partitions, with `jobId`"),
    (status = 404, description = "no such table or instance"), (status = 409, description = "refused, with the cause")))]
async fn put(cluster: Cluster, Halves(mut halves): Halves, parameters: Parameters, request: Request) -> Response {
    let (wanted, directory): (InstancePartitions, _) =
        (receive::json(request, cluster.app.limits.document).await?, Directory::of(&cluster.app));
    directory
        .state
        .require_level(feature_level::INSTANCE_PARTITIONS, "setting instance partitions")
        .map_err(|e| ApiError::bad_request(e.to_string()))?;
    halves.retain(|table| wanted.instance_partitions_name == format!("{}_{}", table.raw_name(), kind(table)));
    if halves.is_empty() {
        return Err(ApiError::bad_request(
            "instancePartitionsName must be the table's name with _OFFLINE or _CONSUMING",
        ));
    }
    let mut slots = BTreeMap::<SlotId, BTreeMap<u32, NodeId>>::new();
    for (key, servers) in &wanted.partition_to_instances_map {
        let numbers = key.split_once('_').and_then(|(partition, group)| partition.parse().ok().zip(group.parse().ok()));
        let (partition, group) =
            numbers.ok_or_else(|| ApiError::bad_request(format!("`{key}` is not PARTITION_REPLICAGROUP")))?;
        for (index, name) in (0..).zip(servers) {
            slots
                .entry(SlotId { partition, index })
                .or_default()
                .insert(group, directory.node_with(name, NodeRole::Server)?);
        }
    }
    let goal = Goal::Manual(slots.into_iter().map(|(slot, groups)| (slot, groups.into_values().collect())).collect());
    pursue(&cluster, halves, goal, parameters.flag("dryRun")?).await
}

/// Select a table's servers anew, and rebalance to them
#[utoipa::path(post, path = "/tables/{tableName}/assignInstances", tag = "Table", params(("tableName" = String, Path),
    ("type" = Option<String>, Query, description = "OFFLINE or CONSUMING"), ("dryRun" = Option<bool>, Query, description = "Check and change nothing")),
    responses((status = 200, description = "the new instance partitions, with `jobId`"),
    (status = 404, description = "no such table"), (status = 409, description = "refused, with the cause")))]
async fn assign(cluster: Cluster, Halves(halves): Halves, parameters: Parameters) -> Response {
    pursue(&cluster, halves, Goal::Balance, parameters.flag("dryRun")?).await
}

/// Move a table's replicas from one server to another
#[utoipa::path(post, path = "/tables/{tableName}/replaceInstance", tag = "Table", params(("tableName" = String, Path),
    ("oldInstanceId" = String, Query), ("newInstanceId" = String, Query),
    ("type" = Option<String>, Query, description = "OFFLINE or CONSUMING"), ("dryRun" = Option<bool>, Query, description = "Check and change nothing")),
    responses((status = 200, description = "the new instance partitions, with `jobId`"),
    (status = 404, description = "no such table or instance"), (status = 409, description = "refused, with the cause")))]
async fn replace(cluster: Cluster, Halves(halves): Halves, parameters: Parameters) -> Response {
    let directory = Directory::of(&cluster.app);
    let server = |key: &str| {
        let name = parameters.one(key)?.ok_or_else(|| ApiError::bad_request(format!("{key} is required")))?;
        directory.node_with(name, NodeRole::Server)
    };
    let (old, new) = (server("oldInstanceId")?, server("newInstanceId")?);
    let evacuation = Evacuation { servers: [old].into(), replacements: vec![(old, new)], sole_replicas_only: false };
    pursue(&cluster, halves, Goal::Evacuate(evacuation), parameters.flag("dryRun")?).await
}

/// The servers of a tenant, with one replica group for each zone
#[utoipa::path(get, path = "/tenants/{tenantName}/instancePartitions", tag = "Tenant", params(("tenantName" = String, Path),
    ("instancePartitionType" = String, Query, description = "OFFLINE or CONSUMING")),
    responses((status = 200, description = "`{instancePartitionsName, partitionToInstancesMap}`"), (status = 404, description = "no such tenant")))]
async fn of_tenant(cluster: Cluster, Path(tenant): Path<String>, parameters: Parameters) -> Response {
    let (directory, kind) = (Directory::of(&cluster.app), parameters.one("instancePartitionType")?.unwrap_or_default());
    directory.require_tenant(&tenant)?;
    let mut servers = tagged(directory.state.topology(), NodeRole::Server, &format!("{tenant}_{}", parse_kind(kind)?));
    servers.sort_by(|a, b| a.zone.cmp(&b.zone));
    let zones =
        servers.chunk_by(|a, b| a.zone == b.zone).map(|zone| json!(names(zone.iter().copied(), NodeRole::Server)));
    let map: Value = zones.enumerate().map(|(group, servers)| (format!("0_{group}"), servers)).collect();
    Ok(Json(
        json!({"instancePartitionsName": format!("{tenant}_{}", kind.to_uppercase()), "partitionToInstancesMap": map}),
    ))
}
