//! Pinot's `/users`, and `/tokens`.

use super::audit::Subject;
use super::caller;
use crate::extract::{Path, Query};
use crate::{ApiError, receive};
use axum::extract::Request;
use axum::http::StatusCode;
use axum::{Extension, Json};
use cluster_auth::{Accounts, Component, Error, Role, User};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use utoipa::{IntoParams, ToSchema};

const ROW_FILTER_DEPTH_MAX: usize = 16;
const BODY_BYTES_MAX: usize = 128 << 10;

type Changed = Result<(Extension<Subject>, Json<Value>), ApiError>;

async fn accounts<T: Send + 'static>(
    call: impl FnOnce(Accounts<'_>) -> Result<T, Error> + Send + 'static,
) -> Result<T, ApiError> {
    let port = caller::current()?.port;
    let catalog = port.authenticator.catalog().clone();
    port.app.control(move |_| call(Accounts::latest(&*catalog)?)).await
}

/// A user config and its password.
async fn read_user(request: Request) -> Result<(User, Option<String>), ApiError> {
    let mut fields: Map<String, Value> = receive::json(request, BODY_BYTES_MAX).await?;
    fields.retain(|_, value| !value.is_null());
    let password = match fields.remove("password") {
        Some(Value::String(password)) => Some(password),
        Some(_) => return Err(ApiError::bad_request("`password` must be a string")),
        None => None,
    };
    let user = serde_json::from_value(fields.into());
    let user: User = user.map_err(|error| ApiError::bad_request(format!("invalid user: {error}")))?;
    let conditions: Vec<_> = user.conditions().cloned().collect();
    caller::current()?.port.app.control(move |_| conditions.iter().try_for_each(|text| check_row_filter(text))).await?;
    Ok((user, password))
}

/// Checks the syntax. The columns are checked with each query, because the table may not exist yet.
pub fn check_row_filter(condition: &str) -> Result<(), ApiError> {
    // Only one whole expression is valid both with and without brackets.
    for sql in [format!("SELECT 1 WHERE (\n{condition}\n)"), format!("SELECT 1 WHERE\n{condition}")] {
        cluster_statement::split(sql.into(), Default::default())
            .and_then(|mut statement| cluster_sql::dialect::parse(&mut statement, ROW_FILTER_DEPTH_MAX))
            .map_err(|error| ApiError::bad_request(format!("row filter `{condition}`: {}", error.message)))?;
    }
    Ok(())
}

fn saved(all: &Accounts<'_>, user: &User, mut status: String) -> Result<(Extension<Subject>, Json<Value>), Error> {
    for pattern in all.unmatched_row_filters(user)? {
        status.push_str(&format!(" (warning: the row filter of `{pattern}` matches no table that the user may read)"));
    }
    if user.role == Role::Admin && !user.is_admin() {
        status.push_str(" (not an administrator, because its tables or permissions are restricted)");
    }
    Ok((Extension(Subject(json!(user).to_string())), Json(json!({"status": status}))))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct Which {
    /// CONTROLLER, BROKER, SERVER or ALL (default)
    #[serde(default)]
    #[param(value_type = Option<String>)]
    component: Component,
}

/// List users
#[utoipa::path(get, path = "/users", tag = "User", responses(
    (status = 200, description = "`{\"users\": {\"NAME_COMPONENT\": {...}}}`"), (status = 404, description = "login is off")))]
pub(super) async fn list() -> Result<Json<Value>, ApiError> {
    let users: Value = accounts(|all| Ok(all.users().map(|user| (user.account(), json!(user))).collect())).await?;
    Ok(Json(json!({"users": users})))
}

/// Show a user
#[utoipa::path(get, path = "/users/{username}", tag = "User", params(("username" = String, Path), Which), responses(
    (status = 200, description = "`{\"NAME_COMPONENT\": {...}}`"), (status = 404, description = "no such user")))]
pub(super) async fn get(Path(name): Path<String>, Query(which): Query<Which>) -> Result<Json<Value>, ApiError> {
    let user = accounts(move |all| all.user(&which.component.account(&name))).await?;
    Ok(Json(json!({user.account(): user})))
}

/// Create a user
#[utoipa::path(post, path = "/users", tag = "User", request_body(content = Value,
    example = json!({"username": "ada", "password": "a long password", "role": "USER", "tables": ["flights"], "permissions": ["READ"]})),
    responses((status = 200, description = "created"), (status = 404, description = "login is off"), (status = 409, description = "the user exists")))]
pub(super) async fn create(request: Request) -> Changed {
    let (user, password) = read_user(request).await?;
    accounts(move |all| {
        let response = saved(&all, &user, format!("User {} has been successfully added!", user.account()))?;
        all.create(user, &password.unwrap_or_default()).map(|()| response)
    })
    .await
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(rename_all = "camelCase")]
pub(super) struct PasswordChange {
    /// Whether to set the password of the body (default: true if it has one)
    password_changed: Option<bool>,
}

/// Replace a user's role, tables and permissions, and optionally the password
#[utoipa::path(put, path = "/users/{username}", tag = "User", params(("username" = String, Path), Which, PasswordChange),
    request_body = Value, responses((status = 200, description = "changed"), (status = 404, description = "no such user"),
    (status = 409, description = "the last administrator")))]
pub(super) async fn update(
    Path(name): Path<String>,
    Query(which): Query<Which>,
    Query(change): Query<PasswordChange>,
    request: Request,
) -> Changed {
    let (user, password) = read_user(request).await?;
    let account = which.component.account(&name);
    if user.account() != account {
        return Err(ApiError::bad_request(format!("the body is user `{}`, not `{account}`", user.account())));
    }
    let password = change.password_changed.unwrap_or(password.is_some()).then(|| password.unwrap_or_default());
    accounts(move |all| {
        let response = saved(&all, &user, format!("User config update for {account}"))?;
        all.update(user, password.as_deref()).map(|()| response)
    })
    .await
}

#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct OwnPassword {
    old_password: String,
    new_password: String,
}

/// Change the caller's own password
#[utoipa::path(put, path = "/auth/password", tag = "Auth", request_body = OwnPassword, responses(
    (status = 200, description = "changed"), (status = 403, description = "the old password is wrong"),
    (status = 404, description = "login is off")))]
pub(super) async fn change_own_password(request: Request) -> Changed {
    let caller = caller::current()?;
    let user = caller.principal.ok_or(Error::NoCredentials)?;
    if user.is_federated() {
        return Err(ApiError::bad_request("change your password at your identity provider"));
    }
    let OwnPassword { old_password, new_password } = receive::json(request, BODY_BYTES_MAX).await?;
    // A token does not count, or a leaked one could be turned into a password.
    let verified = match caller.port.authenticator.password(user.component, &user.username, &old_password).await {
        Ok(verified) if verified.has_given_password() => verified,
        Err(error @ Error::Busy) => return Err(error.into()),
        _ => return Err(ApiError::new(StatusCode::FORBIDDEN, "oldPassword is wrong")),
    };
    let status = format!("changed the password of {}", user.username);
    accounts(move |all| all.set_password(&verified, &new_password)).await?;
    Ok((Extension(Subject(user.account())), Json(json!({"status": status}))))
}

/// Delete a user and revoke its tokens
#[utoipa::path(delete, path = "/users/{username}", tag = "User", params(("username" = String, Path), Which), responses(
    (status = 200, description = "deleted"), (status = 404, description = "no such user"),
    (status = 409, description = "the last administrator")))]
pub(super) async fn delete(Path(name): Path<String>, Query(which): Query<Which>) -> Changed {
    let account = which.component.account(&name);
    let account = accounts(move |all| all.delete(&account).map(|()| account)).await?;
    let status = format!("User: {account} has been successfully deleted");
    Ok((Extension(Subject(account)), Json(json!({"status": status}))))
}

/// List valid tokens, without their secrets
#[utoipa::path(get, path = "/tokens", tag = "User", responses(
    (status = 200, description = "`{\"tokens\": [...]}`"), (status = 404, description = "login is off")))]
pub(super) async fn list_tokens() -> Result<Json<Value>, ApiError> {
    accounts(|all| Ok(Json(json!({"tokens": all.tokens().collect::<Vec<_>>()})))).await
}

#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct NewToken {
    username: String,
    #[serde(default)]
    #[schema(value_type = String)]
    component: Component,
    #[serde(default)]
    description: String,
    /// Without it the token does not expire
    ttl_seconds: Option<u32>,
}

/// Create a token with a user's permissions
#[utoipa::path(post, path = "/tokens", tag = "User", request_body = NewToken, responses(
    (status = 200, description = "`token` is the secret, shown only here"), (status = 404, description = "no such user")))]
pub(super) async fn create_token(request: Request) -> Changed {
    let NewToken { username, component, description, ttl_seconds } = receive::json(request, BODY_BYTES_MAX).await?;
    let account = component.account(&username);
    let (info, secret) = accounts(move |all| all.create_token(&account, description, ttl_seconds)).await?;
    let mut body = json!(info);
    body["token"] = secret.into();
    Ok((Extension(Subject(format!("token {} of {username}", info.id))), Json(body)))
}

/// Revoke a token
#[utoipa::path(delete, path = "/tokens/{tokenId}", tag = "User", params(("tokenId" = String, Path)), responses(
    (status = 200, description = "revoked"), (status = 404, description = "no such token")))]
pub(super) async fn revoke_token(Path(id): Path<String>) -> Changed {
    let token = accounts(move |all| all.revoke_token(&id).map(|()| format!("token {id}"))).await?;
    let status = format!("revoked {token}");
    Ok((Extension(Subject(token)), Json(json!({"status": status}))))
}
