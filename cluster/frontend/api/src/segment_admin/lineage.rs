//! Start, end and revert of a segment replacement.

use super::one_table;
use crate::extract::{Parameters, Tables};
use crate::parameters::TypeParameter;
use crate::{ApiError, AppState, receive};
use axum::Json;
use axum::extract::{Request, State};
use cluster_controller::lineage::Lineage;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;

#[derive(Default, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct StartReplacement {
    segments_from: Option<BTreeSet<String>>,
    segments_to: Option<BTreeSet<String>>,
    custom_map: Option<BTreeMap<String, String>>,
}

#[derive(Default, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct EndReplacement {
    /// A subset of those that it was started with
    segments_to: Option<BTreeSet<String>>,
    custom_map: Option<BTreeMap<String, String>>,
}

#[derive(Default, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct RevertReplacement {
    custom_map: Option<BTreeMap<String, String>>,
}

/// The segment replacements of the last week
#[utoipa::path(get, path = "/segments/{tableName}/lineage", tag = "Segment", params(("tableName" = String, Path), TypeParameter),
    responses((status = 200, description = "`{tableNameWithType, lineageEntries: {id: {segmentsFrom, segmentsTo, state, timestamp}}}`"),
        (status = 404, description = "no such table")))]
pub(super) async fn list(State(app): State<AppState>, tables: Tables) -> Result<Json<Value>, ApiError> {
    let (state, table) = (app.controller.state(), one_table(tables)?);
    let entries = Lineage::of(&state, &table).entries.into_iter().map(|(id, entry)| {
        let shown = json!({
            "segmentsFrom": entry.segments_from,
            "segmentsTo": entry.segments_to,
            "state": entry.state,
            "timestamp": entry.timestamp,
            "customMap": entry.custom_map,
        });
        (id.to_owned(), shown)
    });
    Ok(Json(json!({"tableNameWithType": table.name, "lineageEntries": entries.collect::<Map<_, _>>()})))
}

/// Start to replace segments
///
/// Pushed segments that `segmentsTo` names stay hidden until the replacement ends.
#[utoipa::path(post, path = "/segments/{tableName}/startReplaceSegments", tag = "Segment", request_body = StartReplacement,
    params(("tableName" = String, Path), TypeParameter,
        ("forceCleanup" = Option<bool>, Query, description = "Revert open replacements of the same segments")),
    responses((status = 200, description = "`{segmentLineageEntryId}`"), (status = 404, description = "no such table or segment"),
        (status = 409, description = "a new name is taken, or another replacement is open")))]
pub(super) async fn start(
    State(app): State<AppState>,
    tables: Tables,
    parameters: Parameters,
    request: Request,
) -> Result<Json<Value>, ApiError> {
    let body: StartReplacement = optional_body(&app, request).await?;
    let (table, force) = (one_table(tables)?, parameters.flag("forceCleanup")?);
    let names = (body.segments_from.unwrap_or_default(), body.segments_to.unwrap_or_default());
    let custom = body.custom_map.unwrap_or_default();
    let id = app.control(move |controller| controller.start_replacement(&table, names, custom, force)).await?;
    Ok(Json(json!({"segmentLineageEntryId": id})))
}

/// Swap the segments of a replacement, all at once
#[utoipa::path(post, path = "/segments/{tableName}/endReplaceSegments", tag = "Segment", request_body = Option<EndReplacement>,
    params(("tableName" = String, Path), TypeParameter, ("segmentLineageEntryId" = String, Query)),
    responses((status = 200, description = "swapped"), (status = 403, description = "over the storage quota"),
        (status = 404, description = "no such table or entry"), (status = 409, description = "a segment is missing, or it was reverted")))]
pub(super) async fn end(
    State(app): State<AppState>,
    tables: Tables,
    parameters: Parameters,
    request: Request,
) -> Result<Json<Value>, ApiError> {
    let body: EndReplacement = optional_body(&app, request).await?;
    let (table, id) = (one_table(tables)?, entry_id(&parameters)?);
    let (only, custom) = (body.segments_to.unwrap_or_default(), body.custom_map.unwrap_or_default());
    app.control(move |controller| controller.end_replacement(&table, &id, &only, &custom)).await?;
    Ok(Json(json!({"status": "The segments are replaced"})))
}

/// Undo a replacement, within a day of its end
#[utoipa::path(post, path = "/segments/{tableName}/revertReplaceSegments", tag = "Segment", request_body = Option<RevertReplacement>,
    params(("tableName" = String, Path), TypeParameter, ("segmentLineageEntryId" = String, Query),
        ("forceRevert" = Option<bool>, Query, description = "Abandon a replacement that has not ended")),
    responses((status = 200, description = "reverted"), (status = 404, description = "no such table or entry"),
        (status = 409, description = "it is in progress, or its segments are gone")))]
pub(super) async fn revert(
    State(app): State<AppState>,
    tables: Tables,
    parameters: Parameters,
    request: Request,
) -> Result<Json<Value>, ApiError> {
    let custom = optional_body::<RevertReplacement>(&app, request).await?.custom_map.unwrap_or_default();
    let (table, id, force) = (one_table(tables)?, entry_id(&parameters)?, parameters.flag("forceRevert")?);
    app.control(move |controller| controller.revert_replacement(&table, &id, force, &custom)).await?;
    Ok(Json(json!({"status": "The replacement is reverted"})))
}

fn entry_id(parameters: &Parameters) -> Result<String, ApiError> {
    let id = parameters.one("segmentLineageEntryId")?.map(str::to_owned);
    id.ok_or_else(|| ApiError::bad_request("segmentLineageEntryId is missing"))
}

async fn optional_body<T: DeserializeOwned + Default>(app: &AppState, request: Request) -> Result<T, ApiError> {
    let text = receive::document(request, app.limits.document).await?;
    let body = if text.is_empty() { Ok(None) } else { serde_json::from_str::<Option<T>>(&text) };
    body.map(Option::unwrap_or_default).map_err(|error| ApiError::bad_request(format!("invalid body: {error}")))
}
