//! Reports settings without effect. Code that starts to read a table or cluster config key registers its reader here.

use crate::extract::Tables;
use crate::{ApiError, AppState};
use axum::Json;
use axum::extract::State;
use cluster_broker::named_quotas::QuotaKind;
use cluster_broker::{RoutingSettings, quota};
use cluster_controller::Error;
use cluster_controller::allowed_sources::AllowedSources;
use cluster_controller::ingest::allows_local_files;
use cluster_controller::unused_settings::{TableReaders, UnusedSetting, find, of_schema};
use cluster_sql::TableInfo;
use cluster_types::{Dialect, Schema, TableConfig, did_you_mean};
use serde_json::{Value, json};

/// Only for suggestions. A system test compares it with the reference page.
const CLUSTER_CONFIGS: &[&str] = &[
    "controller.lease.duration",
    "controller.repair.delay",
    "controller.repair.massFailureDelay",
    "controller.tableChanges.requireMajority",
    "controller.catalog.subscriptions",
    "controller.lead.enabled",
    "controller.lead.moveDelay",
    "controller.retention.frequencyPeriod",
    "controller.purge.frequencyPeriod",
    "controller.statuschecker.frequencyPeriod",
    "controller.segment.relocator.frequencyPeriod",
    "controller.realtime.segment.validation.frequencyPeriod",
    "controller.rebalance.disk.utilization.threshold",
    "controller.maintenance.minAvailableReplicas",
    "controller.maintenance.maxUnavailablePercent",
    "controller.maintenance.brokerNotice",
    "gamay.server.download.bytesPerSecond",
    "pinot.server.max.segment.download.parallelism",
    "pinot.server.max.segment.preprocess.parallelism",
    "gamay.server.backoff.latencyRatio",
    "gamay.server.releaseDelay",
    "gamay.dialect",
    "gamay.postgres.dialect",
    "gamay.routing.connectors",
    "gamay.scans.nullsAsDefaults",
    "gamay.controller.push.allowedUriPrefixes",
    "controller.ingestFromURI.allowLocalFileSystem",
    "controller.task.scheduler.enabled",
    "gamay.security.allowedSources",
    "databaseMaxQueriesPerSecond",
    "applicationMaxQueriesPerSecond",
    "minion.allowNodeCredentials",
];

fn table_readers() -> TableReaders {
    TableReaders::default()
        .with(cluster_minion::config::in_effect)
        .with(|config, _| crate::auth::connections_in_effect(config))
        .with(|config, schema| TableInfo::from_schema("", schema, Some(config), 0))
        .with(|config, _| cluster_broker::time_boundary::TimeBoundary::margin_ms(config))
        .with(|config, _| (RoutingSettings::of(config), quota::queries_per_second(config)))
}

fn read_cluster_configs(configs: &[(&str, &str)]) -> String {
    let configs = || configs.iter().copied();
    let sources = (allows_local_files(configs()), cluster_controller::push_source::allowed_prefixes(configs()));
    let sources = (sources, AllowedSources::of_configs(configs()));
    let controller =
        (cluster_controller::settings::Settings::of(configs()), cluster_minion::config::Settings::of(configs()));
    let of_port: Vec<_> = configs().filter(|(key, _)| Dialect::port_config_user(key).is_some()).collect();
    let dialect = (Dialect::of_cluster(configs()), of_port);
    let quotas = [QuotaKind::Database, QuotaKind::Application].map(|kind| kind.default_rate(configs()));
    let broker = (quotas, cluster_broker::has_connector_routing(configs()));
    format!("{:?}", (controller, dialect, sources, broker, cluster_server::replica::Settings::of(configs())))
}

/// The unused keys of a table config and of its schema.
pub fn of_documents(config: &TableConfig, schema: &Schema) -> Vec<UnusedSetting> {
    [table_readers().unused(config, schema), of_schema_in(schema, &[config])].concat()
}

/// The unused keys of a schema, given the configs of its tables.
fn of_schema_in(schema: &Schema, configs: &[&TableConfig]) -> Vec<UnusedSetting> {
    let mut unused = of_schema(schema);
    let uses_key = configs.iter().any(|config| config.has_primary_key_index() || config.is_dim_table == Some(true));
    unused.retain(|setting| setting.key != "primaryKeyColumns" || !uses_key);
    unused
}

/// Adds `unusedSettings` to the response for a config whose schema is in the catalog.
pub(crate) async fn with_config(
    app: &AppState,
    config: TableConfig,
    mut response: Value,
) -> Result<Json<Value>, ApiError> {
    app.control(move |controller| {
        let schema = controller.schema(&config.schema_name()?)?;
        response["unusedSettings"] = json!(of_documents(&config, schema.schema().map_err(Clone::clone)?));
        Ok::<_, Error>(Json(response))
    })
    .await
}

/// Adds `unusedSettings` to the response for a stored table.
pub(crate) async fn with_table(app: &AppState, name: &str, response: Value) -> Result<Json<Value>, ApiError> {
    let config = app.controller.table_named(name, None)?.config().map_err(Error::from)?.clone();
    with_config(app, config, response).await
}

/// Adds `unusedSettings` to the response for a schema.
pub(crate) async fn with_schema(app: &AppState, schema: Schema, mut response: Value) -> Result<Json<Value>, ApiError> {
    app.control(move |controller| {
        let state = controller.state();
        let config = |kind: &str| state.table_by_name(&format!("{}_{kind}", schema.name()))?.config().ok();
        let configs: Vec<&TableConfig> = ["OFFLINE", "REALTIME"].into_iter().filter_map(config).collect();
        response["unusedSettings"] = json!(of_schema_in(&schema, &configs));
        Ok::<_, Error>(Json(response))
    })
    .await
}

/// Adds `unusedSettings` to the response for a stored schema.
pub(crate) async fn with_stored_schema(app: &AppState, name: &str, response: Value) -> Result<Json<Value>, ApiError> {
    let schema = app.controller.schema(name)?.schema().map_err(Error::from)?.clone();
    with_schema(app, schema, response).await
}

pub(crate) async fn of_cluster(app: &AppState) -> Result<Vec<UnusedSetting>, ApiError> {
    app.control(|controller| {
        let state = controller.state();
        let configs = Value::Object(state.configs().map(|(key, value)| (key.to_owned(), value.into())).collect());
        let mut unused = find("cluster config", &configs, |configs| {
            let entries = configs.as_object().into_iter().flatten();
            read_cluster_configs(&entries.filter_map(|(k, v)| Some((k.as_str(), v.as_str()?))).collect::<Vec<_>>())
        });
        for setting in unused.iter_mut().filter(|setting| !CLUSTER_CONFIGS.contains(&setting.key.as_str())) {
            if let Some(known) = did_you_mean(&setting.key, CLUSTER_CONFIGS.iter().copied()) {
                setting.message = format!("{}; did you mean `{known}`?", setting.message);
            }
        }
        Ok::<_, Error>(unused)
    })
    .await
}

/// Keys of a table's config and schema that have no effect
#[utoipa::path(get, path = "/tables/{tableName}/unusedSettings", tag = "Table", params(("tableName" = String, Path)),
    responses((status = 200, description = "`{\"unusedSettings\": [...]}`"), (status = 404, description = "no such table")))]
pub(crate) async fn table(State(app): State<AppState>, Tables(tables): Tables) -> Result<Json<Value>, ApiError> {
    app.control(move |controller| {
        let mut unused = Vec::new();
        for table in &tables {
            unused.extend(of_documents(table.config()?, &controller.schema_of(table)?));
        }
        Ok::<_, Error>(Json(json!({"unusedSettings": unused})))
    })
    .await
}

/// Cluster configs that have no effect
#[utoipa::path(get, path = "/cluster/unusedSettings", tag = "Cluster",
    responses((status = 200, description = "`{\"unusedSettings\": [...]}`")))]
pub(crate) async fn cluster(State(app): State<AppState>) -> Result<Json<Value>, ApiError> {
    Ok(Json(json!({"unusedSettings": of_cluster(&app).await?})))
}
