//! Routes that reload, replace, inspect and repair segments.

mod bulk_delete;
mod inspect;
mod lineage;
pub(crate) mod pinot_push;
pub(crate) mod reload;
mod repair;
pub(crate) mod uri_push;

use crate::extract::{Parameters, Tables};
use crate::{ApiError, AppState};
use cluster_catalog::{Segment, State, Table};
use cluster_controller::Error;
use cluster_types::{NodeId, NodeRole};
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(crate) fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::new()
        .routes(routes!(reload::table))
        .routes(routes!(reload::table_v1))
        .routes(routes!(reload::segment))
        .routes(routes!(lineage::list))
        .routes(routes!(lineage::start))
        .routes(routes!(lineage::end))
        .routes(routes!(lineage::revert))
        .routes(routes!(inspect::need_reload))
        .routes(routes!(inspect::stale))
        .routes(routes!(inspect::indexes))
        .routes(routes!(inspect::valid_rows))
        .routes(routes!(inspect::invalid_partitions))
        .routes(routes!(inspect::table_tiers))
        .routes(routes!(inspect::segment_tiers))
        .routes(routes!(repair::reset_table))
        .routes(routes!(repair::reset_segment))
        .routes(routes!(repair::upload))
        .routes(routes!(repair::update_time_ranges))
        .routes(routes!(bulk_delete::by_time))
        .routes(routes!(bulk_delete::from_sequence))
        .routes(routes!(uri_push::batch))
        .routes(routes!(uri_push::reingested))
}

fn one_table(Tables(mut tables): Tables) -> Result<Arc<Table>, ApiError> {
    let table = tables.pop().filter(|_| tables.is_empty());
    table.ok_or_else(|| ApiError::bad_request("the table is hybrid; add _OFFLINE or _REALTIME to its name"))
}

/// The segments that a repeatable parameter names, or all.
fn named_segments<'a>(table: &'a Table, parameters: &Parameters, key: &str) -> Result<Vec<&'a Arc<Segment>>, Error> {
    let find = |name: &&str| table.segment(name).ok_or_else(|| Error::not_found("segment", name, None));
    match &parameters.all(key)[..] {
        [] => Ok(table.segments().collect()),
        names => names.iter().map(find).collect(),
    }
}

fn server_named(state: &State, name: &str) -> Result<NodeId, Error> {
    let mut servers = state.topology().nodes_with(NodeRole::Server);
    let found = servers.find(|node| node.instance_name(NodeRole::Server) == name);
    found.map(|node| node.id).ok_or_else(|| Error::not_found("server", name, None))
}

fn target_instance(state: &State, parameters: &Parameters) -> Result<Option<NodeId>, ApiError> {
    let name = parameters.one("targetInstance")?.filter(|name| !name.is_empty());
    Ok(name.map(|name| server_named(state, name)).transpose()?)
}
