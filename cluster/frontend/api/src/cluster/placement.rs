//! Where segments are, why, and what a zone failure would cost.

use super::context::{Cluster, ClusterContext};
use super::replica_states::ReplicaState;
use crate::ApiError;
use crate::extract::Query;
use crate::parameters::in_database;
use axum::Json;
use axum::http::HeaderMap;
use cluster_catalog::topology::{Node, Target};
use cluster_catalog::{Segment, Table};
use cluster_placement::explain::explain_servers;
use cluster_placement::{Policy, health};
use cluster_types::NodeRole;
use serde::Deserialize;
use serde_json::{Value, json};
use utoipa::IntoParams;

/// The segments that would be unavailable without each zone
#[utoipa::path(get, path = "/safety/zoneLoss", tag = "Cluster",
    responses((status = 200, description = "`{\"zones\": {zone: {\"unavailableSegments\", \"tables\"}}}`")))]
pub(super) async fn zone_loss(cluster: Cluster) -> Result<Json<Value>, ApiError> {
    cluster.blocking(|context| Ok(Json(json!({"zones": context.zone_loss(&context.state())})))).await
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct ExplainParameters {
    /// Table name
    table: String,
    /// Segment name; without it, the table as a whole
    segment: Option<String>,
}

/// Why each server does or does not hold a table or segment
#[utoipa::path(get, path = "/placement/explain", tag = "Cluster", params(ExplainParameters),
    responses((status = 200, description = "`{\"strategy\", \"replicas\", \"servers\"}`"), (status = 404, description = "no such table or segment")))]
pub(super) async fn explain(
    cluster: Cluster,
    Query(parameters): Query<ExplainParameters>,
    headers: HeaderMap,
) -> Result<Json<Value>, ApiError> {
    let name = in_database(&parameters.table, &headers)?;
    let (table, segment) = match parameters.segment.filter(|segment| !segment.is_empty()) {
        Some(segment) => cluster.app.segment(&name, &segment).map(|(table, segment)| (table, Some(segment)))?,
        None => (cluster.app.controller.table_named(&name, None)?, None),
    };
    cluster.blocking(move |context| Ok(Json(explanation(context, &table, segment.as_deref())))).await
}

fn explanation(context: &ClusterContext, table: &Table, segment: Option<&Segment>) -> Value {
    let (state, observed) = (context.state(), context.observed());
    let topology = state.topology();
    let mut answer = json!(context.table_health(&state, table));
    answer["serverTag"] = json!(Policy::of_table(table).server_tag);
    if let Some(segment) = segment {
        let replica = |node: &Node| {
            let state = ReplicaState::of(&observed, node.id, table, segment);
            json!({"instance": node.instance_name(NodeRole::Server), "zone": node.zone, "state": state.name(), "error": state.error()})
        };
        answer["segment"] = json!(&*segment.name);
        if let Some(Target::Slot(slot)) = topology.assignment(table.incarnation).and_then(|a| a.target(segment.ordinal))
        {
            answer["slot"] = json!(slot);
        }
        answer["replicas"] = health::assigned(topology, table, segment).map(replica).collect();
    }
    answer["servers"] = json!(explain_servers(topology, table, segment));
    answer
}
