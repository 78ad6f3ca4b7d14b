//! The cluster's status, and changes to its nodes.

use super::context::Cluster;
use super::directory::Directory;
use crate::ApiError;
use crate::extract::{Path, Query};
use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use cluster_placement::pools::{parse_pool_tag, pool_tag};
use cluster_placement::tenants::parse_tag;
use cluster_types::{NodeRole, did_you_mean, feature_level};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use utoipa::IntoParams;

#[derive(Deserialize, IntoParams)]
#[serde(rename_all = "camelCase")]
#[into_params(parameter_in = Query)]
pub(super) struct StatusParameters {
    /// Only `nodes`, without replica counts. The cost then does not grow with the number of segments
    nodes_only: Option<bool>,
}

/// Nodes, leader, replication of each table and the cost of losing each zone
#[utoipa::path(get, path = "/cluster/status", tag = "Cluster", params(StatusParameters),
    responses((status = 200, description = "`{\"healthy\", \"leader\", \"nodes\", \"zones\", \"tables\"}`")))]
pub(super) async fn status(cluster: Cluster, Query(parameters): Query<StatusParameters>) -> Result<Response, ApiError> {
    let read = move || match parameters.nodes_only {
        Some(true) => Json(cluster.context.nodes_only_status()).into_response(),
        _ => Json(cluster.context.status()).into_response(),
    };
    // Not on the threads of loads, which may all be waiting for the node that the operator is looking for.
    let status = tokio::task::spawn_blocking(read).await;
    status.map_err(|error| ApiError::internal(format!("the call ended early: {error}")))
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(rename_all = "camelCase")]
#[into_params(parameter_in = Query)]
pub(super) struct RemoveParameters {
    /// Run the checks and change nothing
    dry_run: Option<bool>,
    /// Remove it even if it is running, may run behind a partition, or has the last online replica of a segment
    force: Option<bool>,
}

/// Remove an instance's node, with all its roles, for good
#[utoipa::path(delete, path = "/instances/{instanceName}", tag = "Instance",
    params(("instanceName" = String, Path, description = "Instance name or node id"), RemoveParameters),
    responses((status = 200, description = "removed"), (status = 404, description = "no such instance"),
    (status = 409, description = "not safe to remove")))]
pub(super) async fn remove(
    cluster: Cluster,
    Path(name): Path<String>,
    Query(parameters): Query<RemoveParameters>,
) -> Result<Json<Value>, ApiError> {
    let node = Directory::of(&cluster.app).instance(&name)?.node.clone();
    let (id, instances) = (node.id, node.roles.iter().map(|role| node.instance_name(role)).collect::<Vec<_>>());
    let running = cluster.context.probe(id).await;
    let checked = node.clone();
    let mut risks =
        cluster.blocking(move |context| Ok(context.removal_risks(&context.state(), &checked, running))).await?;
    if !risks.is_empty() && parameters.force != Some(true) {
        return Err(ApiError::new(StatusCode::CONFLICT, format!("cannot remove `{name}`: {}", risks.join(". Also, "))));
    }
    let dry_run = parameters.dry_run == Some(true);
    if !dry_run {
        let before = cluster.context.state();
        cluster.blocking(move |context| context.remove_node(id)).await?;
        // A partition may have begun since the check.
        if risks.is_empty() {
            risks.extend(cluster.blocking(move |context| Ok(context.partition_risk(&before, &node))).await?);
        }
    }
    let status = format!("{} {}", if dry_run { "Would remove" } else { "Removed" }, instances.join(", "));
    Ok(Json(json!({"status": status, "nodeId": id, "instances": instances, "dryRun": dry_run, "warnings": risks})))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct StateParameter {
    /// enable or disable
    pub state: String,
}

pub(super) fn parse_state(state: &str) -> Result<bool, ApiError> {
    match state.to_ascii_lowercase().as_str() {
        "enable" => Ok(true),
        "disable" => Ok(false),
        _ => Err(ApiError::bad_request(format!("state must be enable or disable, not `{state}`"))),
    }
}

/// Enable or disable an instance's node
#[utoipa::path(put, path = "/instances/{instanceName}/state", tag = "Instance", params(("instanceName" = String, Path), StateParameter),
    responses((status = 200, description = "changed"), (status = 404, description = "no such instance")))]
pub(super) async fn set_state(
    cluster: Cluster,
    Path(name): Path<String>,
    Query(StateParameter { state }): Query<StateParameter>,
) -> Result<Json<Value>, ApiError> {
    let id = Directory::of(&cluster.app).instance(&name)?.node.id;
    let enabled = parse_state(&state)?;
    cluster.blocking(move |context| context.set_enabled(id, enabled)).await?;
    Ok(Json(json!({"status": format!("{} {name}", if enabled { "Enabled" } else { "Disabled" })})))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct TagsParameter {
    /// Comma-separated, such as `gold_OFFLINE,gold_REALTIME`; empty for none
    pub tags: String,
}

/// Replace the tags of an instance
#[utoipa::path(put, path = "/instances/{instanceName}/updateTags", tag = "Instance", params(("instanceName" = String, Path), TagsParameter),
    responses((status = 200, description = "changed"), (status = 404, description = "no such instance")))]
pub(super) async fn update_tags(
    cluster: Cluster,
    Path(name): Path<String>,
    Query(parameter): Query<TagsParameter>,
) -> Result<Json<Value>, ApiError> {
    retag(cluster, name, &parameter.tags, None).await
}

/// Replaces an instance's tags by a comma-separated list, and its pools if some are given.
pub(super) async fn retag(
    cluster: Cluster,
    name: String,
    list: &str,
    pools: Option<BTreeMap<String, u32>>,
) -> Result<Json<Value>, ApiError> {
    let directory = Directory::of(&cluster.app);
    let instance = directory.instance(&name)?;
    let (id, mut tags) = (instance.node.id, instance.node.tags.clone());
    tags.retain(|tag| !instance.owns_tag(tag));
    let mut warnings = Vec::new();
    for tag in list.split(',').map(str::trim).filter(|tag| !tag.is_empty()) {
        // Pinot's way to say "no tags".
        if tag == format!("{}_untagged", instance.role) {
            continue;
        }
        let hint = intended_tag(tag).map(|intended| format!("; did you mean `{intended}`?"));
        if !instance.owns_tag(tag) {
            let hint = hint.unwrap_or_default();
            return Err(ApiError::bad_request(format!("`{tag}` is not a tag for a {}{hint}", instance.role)));
        }
        if matches!(instance.role, NodeRole::Server | NodeRole::Broker) {
            warnings.extend(hint.map(|hint| format!("`{tag}` puts the instance in no tenant{hint}")));
        }
        tags.insert(tag.to_owned());
    }
    let kept = || instance.pools().into_iter().map(|(tag, pool)| (tag.to_owned(), pool));
    let pools = pools.unwrap_or_else(|| kept().filter(|(tag, _)| tags.contains(tag)).collect());
    let is_server = instance.role == NodeRole::Server;
    if let Some(tag) = pools.keys().find(|tag| !is_server || !instance.owns_tag(tag) || !tags.contains(*tag)) {
        return Err(ApiError::bad_request(format!("`pools`: `{tag}` must be in `tags`, and the instance a server")));
    }
    if !pools.is_empty() {
        let level = directory.state.require_level(feature_level::POOLS, "a pool");
        level.map_err(|rejection| cluster_controller::Error::from(cluster_catalog::Error::from(rejection)))?;
    }
    tags.retain(|tag| !is_server || parse_pool_tag(tag).is_none());
    tags.extend(pools.iter().map(|(tag, pool)| pool_tag(tag, *pool)));
    cluster.blocking(move |context| context.set_tags([(id, tags)].into())).await?;
    let mut response = json!({"status": format!("Updated the tags of {name}")});
    if !warnings.is_empty() {
        response["warnings"] = json!(warnings);
    }
    Ok(Json(response))
}

/// The tenant's tag that a free-form tag resembles.
fn intended_tag(tag: &str) -> Option<String> {
    let (tenant, suffix) = tag.rsplit_once('_').filter(|_| parse_tag(tag).is_none())?;
    did_you_mean(suffix, ["OFFLINE", "REALTIME", "BROKER"]).map(|suffix| format!("{tenant}_{suffix}"))
}
