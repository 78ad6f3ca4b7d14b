//! Continues a real-time table of another cluster, from the offsets that it has committed.

use super::RealtimeTable;
use crate::extract::{Parameters, Path};
use crate::parameters::{database, flag, in_database};
use crate::source_cluster::{SourceCluster, is_masked};
use crate::{ApiError, AppState, receive};
use axum::Json;
use axum::extract::{Request, State};
use cluster_catalog::realtime::{NewPartition, Position};
use cluster_controller::realtime::Checkpoint;
use cluster_controller::{Controller, Error, Result};
use cluster_types::{Schema, StreamConfig, TableConfig, TableName};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Watermark {
    partition_group_id: u32,
    sequence_number: u32,
    offset: u64,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct CopyRequest {
    source_cluster_uri: String,
    source_cluster_headers: BTreeMap<String, String>,
    broker_tenant: Option<String>,
    server_tenant: Option<String>,
    tag_pool_replacement_map: BTreeMap<String, String>,
    /// By JSON pointer into the table config.
    credential_overrides: BTreeMap<String, String>,
}

/// Where each partition continues after its committed segments
#[utoipa::path(get, path = "/tables/{tableName}/consumerWatermarks", tag = "Table", params(("tableName" = String, Path)),
    responses((status = 200, description = "`{watermarks: [{partitionGroupId, sequenceNumber, offset}]}`"),
    (status = 404, description = "no such table")))]
pub(super) async fn watermarks(RealtimeTable(table): RealtimeTable) -> Json<Value> {
    let marks = table.stream().partitions().map(|partition| {
        let next = partition.first_open();
        json!({"partitionGroupId": partition.id, "sequenceNumber": next.sequence, "offset": next.start.offset})
    });
    Json(json!({"watermarks": marks.collect::<Value>()}))
}

/// Create a real-time table like that of another cluster, starting at its watermarks; no segments are copied
#[utoipa::path(post, path = "/tables/{tableName}/copy", tag = "Table", request_body = Value, params(("tableName" = String, Path),
    ("dryRun" = Option<bool>, Query, description = "true by default, as in Pinot"),
    ("verbose" = Option<bool>, Query, description = "Return the documents and watermarks, as a dry run does")),
    responses((status = 200, description = "`{status, msg}`"), (status = 404, description = "the source has no such table"),
    (status = 409, description = "the table exists")))]
pub(super) async fn copy(
    State(app): State<AppState>,
    Path(name): Path<String>,
    parameters: Parameters,
    request: Request,
) -> Result<Json<Value>, ApiError> {
    let name = TableName::parse(&in_database(&name, request.headers())?).map_err(Error::from)?.raw();
    let (dry_run, verbose) = (flag("dryRun", parameters.one("dryRun")?, true)?, parameters.flag("verbose")?);
    let database = database(request.headers()).map(|database| ("Database".to_owned(), database.to_owned()));
    let mut request: CopyRequest = receive::json(request, app.limits.document).await?;
    request.source_cluster_headers.extend(database);
    let details = app.control(move |controller| request.run(controller, &name, dry_run)).await?;
    let mut response = if dry_run || verbose { details } else { json!({}) };
    cluster_auth::redact::mask("", &mut response);
    response["status"] = "success".into();
    response["msg"] =
        if dry_run { "Nothing was created; add dryRun=false" } else { "Created the REALTIME table" }.into();
    Ok(Json(response))
}

impl CopyRequest {
    fn run(&self, controller: &Controller, name: &str, dry_run: bool) -> Result<Value> {
        if !controller.state().resolve(name).is_empty() {
            return Err(Error::Exists { what: "table", name: name.to_owned(), advice: "" });
        }
        let source = SourceCluster::new(&self.source_cluster_uri, self.source_cluster_headers.clone())?;
        let mut document = source.table(name)?;
        let (schema, config) =
            (Schema::from_json(&document["schema"].to_string())?, self.adapt(document["realtime"].take())?);
        let table = controller.check_table(TableConfig::from_json(&config.to_string())?, Some(&schema))?;
        if table.config.has_primary_key_index() || table.name.raw() != name {
            return Err(Error::Invalid(format!("`{name}` must be the exact name of a table without upsert or dedup")));
        }
        let marks = source.get(&["tables", name, "consumerWatermarks"])?;
        let marks = Vec::<Watermark>::deserialize(&marks["watermarks"]).ok().filter(|marks| !marks.is_empty());
        let marks = marks.ok_or_else(|| Error::Invalid(format!("the source reports no watermarks for `{name}`")))?;
        let mut partitions = Vec::new();
        for stream in StreamConfig::all(&table.config)? {
            // Without it, the consumer would take the topic for a recreated one.
            let topic_id = controller.topic_id_of(&stream)?;
            partitions.extend(marks.iter().filter(|mark| stream.reads(mark.partition_group_id)).map(|mark| {
                NewPartition {
                    id: mark.partition_group_id,
                    sequence: mark.sequence_number.into(),
                    start: Position { offset: mark.offset, topic_id: topic_id.clone(), leader_epoch: None },
                }
            }));
        }
        if !dry_run {
            controller.put_schema(&schema, true, false)?;
            controller.create_paused(&table)?;
            let created = controller.table_named(&table.name.to_string(), None)?;
            let mut checkpoint = Checkpoint::of(&created);
            checkpoint.paused = false;
            checkpoint.partitions = partitions;
            controller.restore_checkpoint(&created, checkpoint)?;
        }
        Ok(json!({"schema": schema, "tableConfig": config, "watermarkInductionResult": {"watermarks": marks}}))
    }

    fn adapt(&self, mut config: Value) -> Result<Value> {
        if config.is_null() {
            return Err(Error::Invalid("only a REALTIME table can be copied; see `gamay import-pinot`".to_owned()));
        }
        let mut tenants = config["tenants"].as_object().cloned().unwrap_or_default();
        for (role, tenant) in [("broker", &self.broker_tenant), ("server", &self.server_tenant)] {
            tenants.extend(tenant.as_ref().map(|tenant| (role.to_owned(), json!(tenant))));
        }
        config["tenants"] = tenants.into();
        let assignments = config.get_mut("instanceAssignmentConfigMap").and_then(Value::as_object_mut);
        for tag in assignments.into_iter().flatten().filter_map(|(_, of)| of.pointer_mut("/tagPoolConfig/tag")) {
            if let Some(new) = tag.as_str().and_then(|old| self.tag_pool_replacement_map.get(old)) {
                *tag = json!(new);
            }
        }
        for (pointer, secret) in &self.credential_overrides {
            let masked = config.pointer_mut(pointer).filter(|value| value.is_string() && is_masked(value));
            *masked
                .ok_or_else(|| Error::Invalid(format!("credentialOverrides: `{pointer}` is not a masked value")))? =
                json!(secret);
        }
        if is_masked(&config) {
            return Err(Error::Invalid("the source masks secrets; give them in credentialOverrides".to_owned()));
        }
        Ok(config)
    }
}
