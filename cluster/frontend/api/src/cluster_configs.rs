//! `/cluster/configs`: settings of the whole cluster, by Pinot's keys.

use super::extract::Path;
use super::{ApiError, AppState, receive};
use axum::Json;
use axum::extract::{Request, State};
use cluster_broker::named_quotas::QuotaKind;
use cluster_controller::allowed_sources::{ALLOWED_SOURCES, AllowedSources};
use cluster_types::Dialect;
use serde_json::{Map, Value, json};

/// Cluster configs
#[utoipa::path(get, path = "/cluster/configs", tag = "Cluster", responses((status = 200, description = "`{key: value}`")))]
pub async fn list(State(app): State<AppState>) -> Json<Value> {
    let state = app.controller.state();
    Json(Value::Object(state.configs().map(|(key, value)| (key.to_owned(), Value::from(value))).collect()))
}

/// Set cluster configs
#[utoipa::path(post, path = "/cluster/configs", tag = "Cluster", request_body = Value, responses(
    (status = 200, description = "set"), (status = 400, description = "the body is not an object of keys and values")))]
pub async fn set(State(app): State<AppState>, request: Request) -> Result<Json<Value>, ApiError> {
    let configs: Map<String, Value> = receive::json(request, app.limits.document).await?;
    let mut texts = Vec::with_capacity(configs.len());
    for (key, value) in configs {
        let text = match value {
            Value::String(text) => text,
            Value::Bool(_) | Value::Number(_) => value.to_string(),
            _ => {
                return Err(ApiError::bad_request(format!(
                    "the value of `{key}` is not a text, a number, true or false"
                )));
            }
        };
        if key == Dialect::CLUSTER_CONFIG {
            text.parse::<Dialect>().map_err(|error| ApiError::bad_request(error.to_string()))?;
        }
        if Dialect::port_config_user(&key).is_some() {
            Dialect::of_query(&text).map_err(|error| ApiError::bad_request(error.to_string()))?;
        }
        if [QuotaKind::Database, QuotaKind::Application].iter().any(|kind| key == kind.default_config()) {
            crate::cluster::quotas::check_rate(&key, &text)?;
        }
        if (key == cluster_broker::CONNECTOR_ROUTING || key == cluster_broker::NULLS_AS_DEFAULTS)
            && text.parse::<bool>().is_err()
        {
            return Err(ApiError::bad_request(format!("{key} must be true or false")));
        }
        if key == ALLOWED_SOURCES {
            AllowedSources::of(&app.controller.state()).check_list(&text, app.controller.work())?;
        }
        cluster_controller::settings::Settings::check(&key, &text)?;
        cluster_server::replica::Settings::check(&key, &text).map_err(ApiError::bad_request)?;
        texts.push((key, text));
    }
    app.control(move |controller| texts.into_iter().try_for_each(|(key, text)| controller.set_config(key, Some(text))))
        .await?;
    Ok(Json(
        json!({"status": "Updated cluster config.", "unusedSettings": crate::unused_settings::of_cluster(&app).await?}),
    ))
}

/// Take a cluster config back
#[utoipa::path(delete, path = "/cluster/configs/{configName}", tag = "Cluster", params(("configName" = String, Path)),
    responses((status = 200, description = "taken back")))]
pub async fn drop(State(app): State<AppState>, Path(key): Path<String>) -> Result<Json<Value>, ApiError> {
    let dropped = key.clone();
    app.control(move |controller| controller.set_config(key, None)).await?;
    Ok(Json(json!({"status": format!("Deleted cluster config: {dropped}")})))
}
