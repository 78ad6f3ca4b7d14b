//! `/auth`: whether login is on, and the console's session.

use super::caller::{self, Caller, Port};
use super::{audit, authorize};
use crate::extract::Query;
use crate::parameters::in_database;
use crate::{ApiError, receive};
use axum::Json;
use axum::extract::Request;
use axum::http::{HeaderMap, header};
use axum::response::IntoResponse;
use cluster_auth::oidc::Provider;
use cluster_auth::{Permission, Principal};
use serde::Deserialize;
use serde_json::{Value, json};
use std::time::Duration;
use utoipa::{IntoParams, ToSchema};

const COOKIE_ATTRIBUTES: &str = "Path=/; Secure; HttpOnly; SameSite=Strict";
const LOGIN_BYTES_MAX: usize = 8 << 10;
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Show whether login is on, and who the caller is
#[utoipa::path(get, path = "/auth/info", tag = "Auth", responses(
    (status = 200, description = "`workflow` is NONE or BASIC; `user` is null without valid credentials; `oidc` says whether an identity provider is set")))]
pub(super) async fn info() -> Json<Value> {
    Json(match caller::current() {
        Ok(caller) => {
            let has_provider = Provider::exists(&caller.port.authenticator.catalog().snapshot());
            json!({"workflow": "BASIC", "user": caller.principal.as_deref(), "oidc": has_provider})
        }
        Err(_) => json!({"workflow": "NONE"}),
    })
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(rename_all = "camelCase")]
pub(super) struct Question {
    table_name: Option<String>,
    /// CREATE, READ (default), UPDATE or DELETE
    #[param(value_type = Option<String>)]
    access_type: Option<Permission>,
}

/// Check whether the caller has a permission
#[utoipa::path(get, path = "/auth/verify", tag = "Auth", params(Question), responses((status = 200, description = "true or false")))]
pub(super) async fn verify(Query(question): Query<Question>, headers: HeaderMap) -> Result<Json<bool>, ApiError> {
    let Ok(Caller { port, principal }) = caller::current() else { return Ok(Json(true)) };
    let permission = question.access_type.unwrap_or(Permission::Read);
    let table = question.table_name.map(|name| in_database(&name, &headers)).transpose()?;
    Ok(Json(principal.is_some_and(|user| match table {
        Some(table) => authorize::require(&user, permission, &port.app.controller.state(), &table).is_ok(),
        None => user.has(permission),
    })))
}

#[derive(Deserialize, ToSchema)]
pub(super) struct Login {
    username: String,
    password: String,
}

/// Log in and receive a session cookie
#[utoipa::path(post, path = "/auth/session", tag = "Auth", request_body = Login, responses(
    (status = 200, description = "`{\"user\": {...}}`"), (status = 401, description = "wrong credentials"),
    (status = 404, description = "login is off")))]
pub(super) async fn log_in(request: Request) -> Result<impl IntoResponse, ApiError> {
    let port = caller::current()?.port;
    let client = audit::client(request.extensions());
    let login = tokio::time::timeout(LOGIN_TIMEOUT, receive::json::<Login>(request, LOGIN_BYTES_MAX)).await;
    let Ok(Ok(login)) = login else {
        return Err(ApiError::bad_request("send a JSON object with the strings `username` and `password`"));
    };
    let user = port.authenticator.password(port.component, &login.username, &login.password).await;
    let user = user.inspect_err(|_| {
        tracing::warn!(?client, user = port.authenticator.known_name(&login.username), "console login failed");
    })?;
    let body = Json(json!({"user": *user}));
    Ok(([(header::SET_COOKIE, open_session(&port, user))], body))
}

/// Returns the cookie to set.
pub(super) fn open_session(port: &Port, user: Principal) -> String {
    format!("{}={}; {COOKIE_ATTRIBUTES}", port.cookie_name(), port.authenticator.open_session(user))
}

/// Log out
#[utoipa::path(delete, path = "/auth/session", tag = "Auth", responses(
    (status = 200, description = "the session has ended"), (status = 404, description = "login is off")))]
pub(super) async fn log_out(headers: HeaderMap) -> Result<impl IntoResponse, ApiError> {
    let port = caller::current()?.port;
    if let Some(session) = port.session(&headers) {
        port.authenticator.close_session(session);
    }
    let cookie = format!("{}=; Max-Age=0; {COOKIE_ATTRIBUTES}", port.cookie_name());
    Ok(([(header::SET_COOKIE, cookie)], Json(json!({"status": "logged out"}))))
}
