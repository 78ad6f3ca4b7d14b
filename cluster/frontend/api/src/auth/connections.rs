//! `/connections`: addresses bound to their secrets, which tables use by name.
//!
//! A connection's settings are copied into a table config when either is saved. The readers of configs therefore know
//! nothing of connections, and responses mask the copied secrets like any others.

use super::audit::Subject;
use super::caller;
use super::rights::{SourceMap, source_maps};
use crate::extract::{Path, Query};
use crate::one_node::Controller;
use crate::{ApiError, receive};
use axum::extract::Request;
use axum::{Extension, Json};
use cluster_auth::{Connection, redact};
use cluster_catalog::{State, Table};
use cluster_types::TableConfig;
use cluster_types::source_keys::{CONNECTION, KeyClass, classify};
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;
use utoipa::IntoParams;

const BODY_BYTES_MAX: usize = 128 << 10;

type Changed = Result<(Extension<Subject>, Json<Value>), ApiError>;

pub(super) fn find(state: &State, name: &str) -> Option<Connection> {
    Connection::named(state, name)
}

pub(super) fn is_open_to(state: &State, name: &str, table: &str) -> bool {
    find(state, name).is_some_and(|connection| connection.is_open_to(table))
}

/// Fills in the maps that name a connection, and returns whether there are any. A map may repeat what it is given, also
/// as a mask. A complete map from a backup may name a connection that does not exist, if an administrator sends it or it
/// is `stored` already.
pub(super) fn expand(config: &mut Value, stored: &Value, state: &State, is_admin: bool) -> Result<bool, ApiError> {
    let (maps, mut filled) = (source_maps(config), Vec::new());
    for map in &maps {
        let mut group = maps.iter().filter(|other| other.group == map.group);
        let Some(name) = group.find_map(SourceMap::connection) else { continue };
        let Some(connection) = find(state, name) else {
            let is_stored = source_maps(stored).iter().any(|map| map.connection() == Some(name));
            if is_stored || (is_admin && map.settings().any(|(key, _)| SourceMap::is_binding_key(key))) {
                continue;
            }
            return Err(ApiError::bad_request(format!("connection `{name}` does not exist; ask an administrator")));
        };
        if map.connection().is_some_and(|own| own != name) {
            return Err(ApiError::bad_request("the folders of a table and its load task can use only one connection"));
        }
        for (key, value) in map.settings() {
            let is_allowed = match connection.settings.get(key) {
                Some(given) => map.connection().is_some() && (*given == value || value == redact::MASK),
                None => !SourceMap::is_binding_key(key),
            };
            if !is_allowed {
                return Err(ApiError::bad_request(format!(
                    "`{key}` cannot be set beside connection `{name}`; remove it"
                )));
            }
        }
        filled.extend(map.connection().map(|_| (map.pointer.clone(), connection)));
    }
    let found = !filled.is_empty();
    for (pointer, connection) in filled {
        if let Some(Value::Object(map)) = config.pointer_mut(&pointer) {
            map.extend(connection.settings.into_iter().map(|(key, value)| (key, value.into())));
        }
    }
    Ok(found)
}

/// The connections that have filled in a config, for the report of unused settings.
pub(crate) fn in_effect(config: &TableConfig) -> Vec<String> {
    let document = json!(config);
    let maps = source_maps(&document);
    let is_source = |key: &str| SourceMap::is_binding_key(key) || classify(key) == Some(KeyClass::Path);
    let filled = maps.iter().filter(|map| map.settings().any(|(key, _)| is_source(key)));
    filled.filter_map(SourceMap::connection).map(str::to_owned).collect()
}

/// The tables that use a connection, each with its config and the places in it.
fn users_of(state: &State, name: &str) -> Vec<(Arc<Table>, Value, Vec<String>)> {
    let of_table = |table: &Arc<Table>| {
        let document = json!(table.config().ok().filter(|_| table.document().contains(CONNECTION))?);
        let maps = source_maps(&document).into_iter().filter(|map| map.connection() == Some(name));
        let pointers: Vec<_> = maps.map(|map| map.pointer).collect();
        (!pointers.is_empty()).then(|| (table.clone(), document, pointers))
    };
    state.tables().filter_map(of_table).collect()
}

fn shown(state: &State, name: &str, connection: &Connection) -> Value {
    let mut shown = json!(connection);
    redact::mask("", &mut shown);
    shown["name"] = name.into();
    shown["usedBy"] = users_of(state, name).into_iter().map(|(table, ..)| table.name.clone()).collect();
    shown
}

/// Runs `call` with every committed change in the state.
pub(super) async fn with_latest<T: Send + 'static>(
    call: impl FnOnce(&Controller, &dyn cluster_catalog::CatalogClient) -> Result<T, ApiError> + Send + 'static,
) -> Result<T, ApiError> {
    let port = caller::current()?.port;
    let catalog = port.authenticator.catalog().clone();
    let current = move |controller: &Controller| {
        catalog.barrier().map_err(cluster_auth::Error::from)?;
        call(controller, &*catalog)
    };
    port.app.control(current).await
}

/// List connections, with their secrets masked
#[utoipa::path(get, path = "/connections", tag = "User", responses(
    (status = 200, description = "`{\"connections\": [{\"name\", \"tables\", \"settings\", \"usedBy\"}]}`"),
    (status = 404, description = "login is off")))]
pub(super) async fn list() -> Result<Json<Value>, ApiError> {
    with_latest(|controller, _| {
        let state = controller.state();
        let all = Connection::list(&state).map(|(name, connection)| shown(&state, name, &connection));
        Ok(Json(json!({"connections": all.collect::<Value>()})))
    })
    .await
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(rename_all = "camelCase")]
pub(super) struct Options {
    /// Run the checks and change nothing
    #[serde(default)]
    pub dry_run: bool,
}

/// Create or replace a connection, and update the tables that use it
#[utoipa::path(put, path = "/connections/{connectionName}", tag = "User", params(("connectionName" = String, Path), Options),
    request_body(content = Value, example = json!({"tables": ["sales.*"], "settings": {"stream.kafka.broker.list": "localhost:9092"}})),
    responses((status = 200, description = "`{\"status\", \"updatedTables\"}`"), (status = 404, description = "login is off")))]
pub(super) async fn put(Path(name): Path<String>, Query(options): Query<Options>, request: Request) -> Changed {
    let connection = receive::json::<Connection>(request, BODY_BYTES_MAX).await?.normalized(&name)?;
    with_latest(move |controller, catalog| {
        let state = controller.state();
        let old = find(&state, &name).map(|old| old.settings).unwrap_or_default();
        let mut checked = Vec::new();
        for (table, mut document, pointers) in users_of(&state, &name) {
            if !connection.is_open_to(&table.raw_name()) {
                let message =
                    format!("table `{}` names this connection; list it in `tables`, or change it", table.name);
                return Err(cluster_auth::Error::Conflict(message).into());
            }
            for pointer in pointers {
                let Some(Value::Object(map)) = document.pointer_mut(&pointer) else { continue };
                map.retain(|key, _| !old.contains_key(key) && !SourceMap::is_binding_key(key));
                map.extend(connection.settings.iter().map(|(key, value)| (key.clone(), value.as_str().into())));
            }
            let config = TableConfig::from_json(&document.to_string()).map_err(cluster_controller::Error::from);
            checked.push(config.and_then(|config| controller.check_table(config, None)).map_err(|error| {
                ApiError::bad_request(format!("table `{}` cannot use the new settings: {error}", table.name))
            })?);
        }
        if !options.dry_run {
            // Tables first: after a failure, the old record still says which settings a retry must replace.
            checked.iter().try_for_each(|table| controller.update_table(table))?;
            connection.save(catalog, &name)?;
        }
        let status = format!("{} connection {name}", if options.dry_run { "would save" } else { "saved" });
        let tables: Vec<_> = checked.iter().map(|table| table.name.to_string()).collect();
        let body = json!({"status": status, "dryRun": options.dry_run, "updatedTables": tables});
        Ok((Extension(Subject(format!("connection {name}"))), Json(body)))
    })
    .await
}

/// Delete a connection that no table uses
#[utoipa::path(delete, path = "/connections/{connectionName}", tag = "User", params(("connectionName" = String, Path), Options),
    responses((status = 200, description = "deleted"), (status = 404, description = "no such connection"),
    (status = 409, description = "a table uses it")))]
pub(super) async fn delete(Path(name): Path<String>, Query(options): Query<Options>) -> Changed {
    with_latest(move |controller, catalog| {
        let state = controller.state();
        find(&state, &name).ok_or_else(|| cluster_auth::Error::NotFound(format!("connection `{name}`")))?;
        if let Some((table, ..)) = users_of(&state, &name).first() {
            let message = format!("table `{}` uses connection `{name}`; change or drop the table first", table.name);
            return Err(cluster_auth::Error::Conflict(message).into());
        }
        if !options.dry_run {
            Connection::remove(catalog, &name)?;
        }
        let status = format!("{} connection {name}", if options.dry_run { "would delete" } else { "deleted" });
        Ok((
            Extension(Subject(format!("connection {name}"))),
            Json(json!({"status": status, "dryRun": options.dry_run})),
        ))
    })
    .await
}
