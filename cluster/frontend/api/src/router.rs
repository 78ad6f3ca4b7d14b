//! Which path goes to which handler, on either port.

use super::openapi::{self, Document};
use super::{
    AppState, brokers, cluster_configs, console, cursors, error, health, ingest, instances, leader, other_sites, query,
    reload, retention, routing, running, schemas, segment_metadata, segments, table_configs, table_metadata,
    table_views, tables, uploads,
};
use crate::{aliases, config_checks, logs, node_info, query_tools, recommender};
use crate::{list_filters, node_health, request_check, require_health, require_healthy_tasks, table_list, undelete};
use axum::extract::DefaultBodyLimit;
use axum::routing::get;
use axum::{Extension, Router, middleware};
use cluster_types::NodeRole;
use std::sync::Arc;
use tower_http::compression::CompressionLayer;
use tower_http::compression::predicate::SizeAbove;
use utoipa_axum::router::{OpenApiRouter, UtoipaMethodRouterExt};
use utoipa_axum::routes;

/// Answers below this many bytes are not worth compressing: a compressor costs 300 KB of zeros and 0.1 ms, which is more
/// than a small query.
const COMPRESS_ABOVE: u16 = 16 * 1024;

/// The broker's port.
pub fn broker(app: AppState) -> Router {
    let routes = OpenApiRouter::with_openapi(openapi::info("Gamay broker"))
        .routes(routes!(query::sql_post, query::sql_get))
        .routes(routes!(query::query_post, query::query_get))
        .routes(routes!(query::validate))
        .routes(routes!(cursors::list))
        .routes(routes!(cursors::describe, cursors::delete))
        .routes(routes!(cursors::page))
        .routes(routes!(running::cancel))
        .routes(routes!(running::list))
        .routes(routes!(running::cancel_client))
        .routes(routes!(routing::sql_in_database))
        .routes(routes!(routing::table_in_database))
        .routes(routes!(routing::time_boundary_in_database))
        .routes(routes!(routing::server_stats))
        .routes(routes!(routing::query_quota))
        .routes(routes!(aliases::routing_table))
        .routes(routes!(instances::cluster_info))
        .routes(routes!(node_info::tags))
        .routes(routes!(node_info::query_usage))
        .routes(routes!(node_info::thread_usage))
        .routes(routes!(query_tools::fingerprint))
        .routes(routes!(query_tools::compare))
        .merge(both(&app, NodeRole::Broker));
    finish(routes, app)
}

/// The controller's port.
pub fn controller(app: AppState) -> Router {
    let healthy = middleware::from_fn_with_state((app.clone(), NodeRole::Controller), require_health);
    let await_brokers = middleware::from_fn_with_state(app.clone(), node_health::await_brokers);
    let routes = OpenApiRouter::with_openapi(openapi::info("Gamay controller"))
        .routes(routes!(console::page))
        .routes(routes!(console::file))
        .merge(crate::auth::routes())
        .routes(routes!(table_list::list, tables::create))
        .routes(routes!(tables::validate))
        .routes(routes!(tables::get, tables::update, tables::drop))
        .routes(routes!(tables::state, tables::set_state))
        .routes(routes!(tables::schema))
        .routes(routes!(table_views::size))
        .routes(routes!(table_metadata::metadata))
        .routes(routes!(table_views::ideal_state))
        .routes(routes!(table_views::reported_view))
        .routes(routes!(table_views::reported_status))
        .routes(routes!(table_views::stats))
        .routes(routes!(table_views::servers))
        .routes(routes!(table_views::instances))
        .routes(routes!(brokers::live))
        .routes(routes!(brokers::live_of_table))
        .routes(routes!(brokers::v2_all))
        .routes(routes!(brokers::v2_tables))
        .routes(routes!(brokers::v2_table))
        .routes(routes!(brokers::v2_tenants))
        .routes(routes!(brokers::v2_tenant))
        .routes(routes!(brokers::all))
        .routes(routes!(brokers::tables))
        .routes(routes!(brokers::table))
        .routes(routes!(brokers::tenants))
        .routes(routes!(brokers::tenant))
        .routes(routes!(schemas::list, schemas::create))
        .routes(routes!(schemas::validate))
        .routes(routes!(schemas::info))
        .routes(routes!(schemas::get, schemas::update, schemas::drop))
        .routes(routes!(table_configs::list, table_configs::create))
        .routes(routes!(table_configs::validate))
        .routes(routes!(table_configs::get, table_configs::update, table_configs::drop))
        .routes(routes!(segments::list_in_range, segments::drop_selected))
        .routes(routes!(segments::select))
        .routes(routes!(segments::drop_listed))
        .routes(routes!(segments::push).layer(DefaultBodyLimit::disable()))
        .routes(routes!(segments::push_v1).layer(DefaultBodyLimit::disable()))
        .routes(routes!(segments::download, segments::drop_one))
        .routes(routes!(segment_metadata::all).layer(await_brokers))
        .routes(routes!(segment_metadata::crc))
        .routes(routes!(segment_metadata::catalog_metadata))
        .routes(routes!(segment_metadata::one))
        .routes(routes!(retention::run))
        .merge(crate::realtime::routes())
        .routes(routes!(undelete::list_tables))
        .routes(routes!(undelete::list_segments))
        .routes(routes!(undelete::table))
        .routes(routes!(undelete::purge))
        .routes(routes!(undelete::segments))
        .merge(crate::segment_admin::routes())
        .routes(routes!(reload::status))
        .routes(routes!(uploads::list, uploads::begin))
        .routes(routes!(uploads::renew))
        .routes(routes!(uploads::reserve))
        .routes(routes!(uploads::send).layer(DefaultBodyLimit::disable()))
        .routes(routes!(uploads::commit))
        .routes(routes!(uploads::cancel))
        .routes(routes!(ingest::from_file).layer(DefaultBodyLimit::disable()))
        .routes(routes!(ingest::schema_of_file).layer(DefaultBodyLimit::disable()))
        .routes(routes!(ingest::from_uri))
        .routes(routes!(crate::rows::append))
        .routes(routes!(instances::list_by_tag))
        .routes(routes!(instances::live))
        .routes(routes!(instances::get))
        .routes(routes!(instances::tenants_of_cluster))
        .routes(routes!(instances::tenant))
        .routes(routes!(instances::tenant_tables))
        .routes(routes!(instances::databases))
        .routes(routes!(instances::cluster_info))
        .routes(routes!(crate::unused_settings::cluster))
        .routes(routes!(cluster_configs::list, cluster_configs::set))
        .routes(routes!(cluster_configs::drop))
        .routes(routes!(leader::tables))
        .routes(routes!(leader::table_in_database))
        .routes(routes!(health::admin).layer(middleware::from_fn(require_healthy_tasks)).layer(healthy))
        .routes(routes!(aliases::aggregate_metadata))
        .routes(routes!(aliases::tune))
        .routes(routes!(config_checks::field_spec))
        .routes(routes!(config_checks::invalid))
        .routes(routes!(query_tools::validate))
        .routes(routes!(query_tools::table_names))
        .routes(routes!(recommender::recommend))
        .merge(logs::cluster_routes())
        .routes(routes!(query::proxy_post, query::proxy_get))
        .routes(routes!(running::list_by_broker))
        .routes(routes!(running::cancel_at_broker))
        .routes(routes!(running::cancel_client))
        .routes(routes!(running::cancel_client_at_broker))
        .merge(crate::cluster::routes())
        .merge(crate::tasks::routes())
        .merge(both(&app, NodeRole::Controller));
    let routes = routes.route_layer(middleware::from_fn_with_state(app.clone(), node_health::guard_change));
    let consistent_read = middleware::from_fn_with_state(app.clone(), node_health::consistent_read);
    finish(routes, app).layer(consistent_read).layer(middleware::from_fn(other_sites::refuse))
}

/// Paths that are on either port.
fn both(app: &AppState, role: NodeRole) -> OpenApiRouter<AppState> {
    let healthy = middleware::from_fn_with_state((app.clone(), role), require_health);
    OpenApiRouter::new()
        .routes(routes!(health::health).layer(middleware::from_fn(require_healthy_tasks)).layer(healthy.clone()))
        .routes(routes!(health::liveness))
        .routes(routes!(health::readiness).layer(healthy))
        .routes(routes!(health::version))
        .routes(routes!(crate::unused_settings::table))
        .routes(routes!(health::start_time))
        .routes(routes!(health::uptime))
        .routes(routes!(health::metrics))
        .routes(routes!(node_info::app_configs))
        .merge(logs::node_routes())
}

fn finish(routes: OpenApiRouter<AppState>, app: AppState) -> Router {
    let (router, mut document) = routes.split_for_parts();
    openapi::name_operations(&mut document);
    list_filters::declare(&mut document);
    let router =
        router.route_layer(middleware::from_fn_with_state(request_check::Routes::new(&document), request_check::check));
    openapi::add_bad_request(&mut document);
    let document = Extension(Document(Arc::new(document)));
    // Every query passes what is laid over all routes. Bodies are limited where they are read; what axum reads itself, it limits
    // to 2 MiB.
    router
        .route("/openapi.json", get(openapi::json).layer(document.clone()))
        .route("/help", get(openapi::help).layer(document))
        .fallback(error::no_route)
        .method_not_allowed_fallback(error::no_method)
        .layer(
            CompressionLayer::new()
                .gzip(true)
                .quality(tower_http::CompressionLevel::Fastest)
                .compress_when(SizeAbove::new(COMPRESS_ABOVE)),
        )
        .with_state(app)
}
