//! `/tableConfigs`: schema and table config together.

use super::extract::{Path, Query, Tables};
use super::parameters::{TypeParameter, in_database, pairs};
use super::tables::{config_value, lower, unrecognized};
use super::{ApiError, AppState};
use crate::one_node::Controller;
use axum::Json;
use axum::extract::{Request, State};
use axum::http::HeaderMap;
use cluster_controller::tables::CheckedTable;
use cluster_controller::{Error, Result};
use cluster_types::{Schema, TableConfig, TableType};
use serde_json::{Value, json};

/// Raw names of tables that have a config
#[utoipa::path(get, path = "/tableConfigs", tag = "Table", responses((status = 200, description = "names")))]
pub async fn list(State(app): State<AppState>) -> Json<Vec<String>> {
    let mut names: Vec<_> = app.controller.state().tables().map(|table| table.raw_name()).collect();
    names.sort();
    names.dedup();
    Json(names)
}

/// A table's schema and configs
#[utoipa::path(get, path = "/tableConfigs/{tableName}", tag = "Table", params(("tableName" = String, Path), TypeParameter), responses(
    (status = 200, description = "`{\"tableName\", \"schema\", \"offline\"}`"), (status = 404, description = "no such table")))]
pub async fn get(State(app): State<AppState>, Tables(tables): Tables) -> std::result::Result<Json<Value>, ApiError> {
    let schema = app.controller.schema(&tables[0].schema)?;
    let mut answer = json!({"tableName": tables[0].raw_name(), "schema": config_value(schema.document())});
    for table in tables {
        answer[super::tables::lower(table.table_type())] = config_value(table.document());
    }
    Ok(Json(answer))
}

/// Schema and config of a request, checked against each other.
struct Checked {
    schema: Schema,
    halves: Vec<CheckedTable>,
    response: Value,
}

fn check(controller: &Controller, body: &str) -> Result<Checked> {
    let value: Value = serde_json::from_str(body).map_err(|e| Error::Invalid(format!("the body is not JSON: {e}")))?;
    let part = |key: &str| value.get(key).filter(|part| !part.is_null());
    let schema = part("schema").ok_or_else(|| Error::Invalid("the body has no `schema`".to_owned()))?;
    let schema = Schema::from_json(&schema.to_string())?;
    let mut halves = Vec::new();
    for half in [TableType::Offline, TableType::Realtime] {
        let Some(config) = part(&lower(half)) else { continue };
        let table = controller.check_table(TableConfig::from_json(&config.to_string())?, Some(&schema))?;
        if table.config.table_type != half {
            return Err(Error::Invalid(format!("`{}` must have the tableType {half}", lower(half))));
        }
        if let Some(name) = part("tableName").and_then(Value::as_str)
            && name != table.name.raw()
        {
            return Err(Error::Invalid(format!(
                "tableName `{name}` does not fit the config of table `{}`",
                table.name
            )));
        }
        if table.name.raw() != schema.name() {
            return Err(Error::Invalid(format!(
                "schema `{}` must have the name of its table, `{}`",
                schema.name(),
                table.name.raw()
            )));
        }
        halves.push(table);
    }
    match &halves[..] {
        [] => return Err(Error::Invalid("the body has no `offline` or `realtime` table config".to_owned())),
        [offline, realtime] => controller.check_halves(&offline.config, &realtime.config, &schema)?,
        _ => {}
    }
    let unused = halves.iter().flat_map(|half| crate::unused_settings::of_documents(&half.config, &schema));
    let unknown = halves.iter().filter_map(|half| unrecognized(half).as_object().cloned()).flatten();
    let response =
        json!({"unrecognizedProperties": unknown.collect::<Value>(), "unusedSettings": unused.collect::<Vec<_>>()});
    Ok(Checked { schema, halves, response })
}

#[derive(Clone, Copy)]
enum InitialState {
    Running,
    Paused,
    Disabled,
}

impl InitialState {
    fn of(request: &Request) -> std::result::Result<InitialState, ApiError> {
        let query = Query(pairs(request.uri().query()));
        Ok(match (query.flag("disabled")?, query.flag("paused")?) {
            (true, _) => InitialState::Disabled,
            (false, true) => InitialState::Paused,
            (false, false) => InitialState::Running,
        })
    }
}

impl Checked {
    /// The real-time half comes first, because its stream may turn out to be unreadable.
    fn store(mut self, controller: &Controller, force: bool, initial: InitialState, status: String) -> Result<Value> {
        let stored = |half: &&CheckedTable| controller.state().table_by_name(&half.name.to_string()).is_some();
        let (existing, new): (Vec<_>, Vec<_>) = self.halves.iter().rev().partition(stored);
        controller.put_schema(&self.schema, true, force)?;
        for half in new {
            match initial {
                InitialState::Running => controller.create_table(half)?,
                InitialState::Paused => controller.create_paused(half)?,
                InitialState::Disabled => controller.create_disabled(half)?,
            }
        }
        existing.into_iter().try_for_each(|half| controller.update_table(half))?;
        self.response["status"] = status.into();
        Ok(self.response)
    }
}

/// Make a table with its schema
#[utoipa::path(post, path = "/tableConfigs", tag = "Table", request_body = Value,
    params(("paused" = Option<bool>, Query, description = "A new REALTIME table consumes nothing until it is resumed"),
    ("disabled" = Option<bool>, Query, description = "A new table refuses queries until it is enabled; implies `paused`")), responses(
    (status = 200, description = "made"), (status = 400, description = "what is wrong"), (status = 409, description = "the table exists")))]
pub async fn create(State(app): State<AppState>, request: Request) -> std::result::Result<Json<Value>, ApiError> {
    let initial = InitialState::of(&request)?;
    let body = crate::database::document(request, app.limits.document).await?;
    let answer = app
        .control(move |controller| {
            let checked = check(controller, &body)?;
            let mut names = checked.halves.iter().map(|half| half.name.to_string());
            if let Some(name) = names.find(|name| controller.state().table_by_name(name).is_some()) {
                return Err(Error::Exists { what: "table", name, advice: "; PUT it to change it" });
            }
            // A disabled half stops the queries of the other, which takes the permission to update.
            let name = checked.schema.name().to_owned();
            if matches!(initial, InitialState::Disabled) && controller.state().tables().any(|t| t.raw_name() == name) {
                return Err(Error::Exists { what: "table", name, advice: "; PUT it to add a disabled half" });
            }
            let status = format!("TableConfigs {} successfully added", checked.schema.name());
            checked.store(controller, false, initial, status)
        })
        .await?;
    Ok(Json(answer))
}

/// Change a table and its schema
#[utoipa::path(put, path = "/tableConfigs/{tableName}", tag = "Table", request_body = Value, params(("tableName" = String, Path),
    ("paused" = Option<bool>, Query, description = "A new REALTIME table consumes nothing until it is resumed"),
    ("disabled" = Option<bool>, Query, description = "A new table refuses queries until it is enabled; implies `paused`"),
    ("reload" = Option<bool>, Query, description = "Then reload the tables of the schema"),
    ("forceTableSchemaUpdate" = Option<bool>, Query, description = "Accept a schema that removes or changes columns")),
    responses((status = 200, description = "changed"), (status = 404, description = "no such table"),
    (status = 409, description = "segments must be rewritten first")))]
pub async fn update(
    State(app): State<AppState>,
    Path(name): Path<String>,
    headers: HeaderMap,
    request: Request,
) -> std::result::Result<Json<Value>, ApiError> {
    let initial = InitialState::of(&request)?;
    let reload = Query(pairs(request.uri().query())).flag("reload")?;
    let force = Query(pairs(request.uri().query())).flag("forceTableSchemaUpdate")?;
    let body = crate::database::document(request, app.limits.document).await?;
    let name = in_database(&name, &headers)?;
    let answer = app
        .control(move |controller| {
            controller.tables_named(&name, None)?;
            let checked = check(controller, &body)?;
            if checked.schema.name() != name {
                return Err(Error::Invalid(format!(
                    "the body is of table `{}`, not of `{name}`",
                    checked.schema.name()
                )));
            }
            let mut answer = checked.store(controller, force, initial, format!("TableConfigs updated for {name}"))?;
            if reload {
                answer["reloadJobs"] = crate::segment_admin::reload::tables_of_schema(controller, &name)?;
            }
            Ok(answer)
        })
        .await?;
    Ok(Json(answer))
}

/// Drop a table and its schema
#[utoipa::path(delete, path = "/tableConfigs/{tableName}", tag = "Table", params(("tableName" = String, Path)),
    responses((status = 200, description = "dropped"), (status = 404, description = "no such table")))]
pub async fn drop(
    State(app): State<AppState>,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> std::result::Result<Json<Value>, ApiError> {
    let name = in_database(&name, &headers)?;
    let dropped = name.clone();
    app.control(move |controller| {
        let tables = controller.tables_named(&name, None)?;
        controller.drop_halves(&tables, None)?;
        controller.drop_schema(&tables[0].schema)
    })
    .await?;
    Ok(Json(json!({"status": format!("Deleted TableConfigs: {dropped}")})))
}

/// Check a table and its schema without making them
#[utoipa::path(post, path = "/tableConfigs/validate", tag = "Table", request_body = Value,
    params(("asNew" = Option<bool>, Query, description = "Also refuse settings that only an existing table may keep")),
    responses((status = 200, description = "the documents as they were understood"), (status = 400, description = "what is wrong")))]
pub async fn validate(State(app): State<AppState>, request: Request) -> std::result::Result<Json<Value>, ApiError> {
    let as_new = Query(pairs(request.uri().query())).flag("asNew")?;
    let body = crate::database::document(request, app.limits.document).await?;
    let Checked { schema, halves, mut response } = app
        .control(move |controller| -> Result<Checked> {
            let checked = check(controller, &body)?;
            if as_new {
                checked.halves.iter().try_for_each(|half| controller.check_as_new(half))?;
            }
            Ok(checked)
        })
        .await?;
    response["tableName"] = schema.name().into();
    response["schema"] = config_value(&schema.to_json());
    for half in halves {
        response[lower(half.config.table_type)] = config_value(&half.config.to_json());
    }
    Ok(Json(response))
}
