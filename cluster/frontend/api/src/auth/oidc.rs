//! `/identityProvider`, and the console's login through it.

use super::audit::{self, Subject};
use super::connections::{Options, with_latest};
use super::{caller, login, users};
use crate::extract::Query;
use crate::{ApiError, receive};
use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{AppendHeaders, IntoResponse, Redirect};
use axum::{Extension, Json};
use cluster_auth::oidc::{Client, Failure, Provider};
use cluster_auth::redact;
use serde::Deserialize;
use serde_json::{Value, json};
use utoipa::IntoParams;

const BODY_BYTES_MAX: usize = 128 << 10;
/// Lax, because the provider's site sends the browser back.
const COOKIE_ATTRIBUTES: &str = "Path=/; Secure; HttpOnly; SameSite=Lax";
const LOGIN_SECONDS: u32 = 600;

type Changed = Result<(Extension<Subject>, Json<Value>), ApiError>;

fn error_of(failure: Failure) -> ApiError {
    let status = match failure {
        Failure::NotConfigured => StatusCode::NOT_FOUND,
        Failure::Unavailable(_) => StatusCode::BAD_GATEWAY,
        _ => StatusCode::FORBIDDEN,
    };
    ApiError::new(status, failure.to_string())
}

/// Show the OpenID Connect provider and its rules, with the secret masked
#[utoipa::path(get, path = "/identityProvider", tag = "User", responses(
    (status = 200, description = "the settings"), (status = 404, description = "none is set, or login is off")))]
pub(super) async fn get() -> Result<Json<Value>, ApiError> {
    let provider = with_latest(|controller, _| Ok(Provider::stored(&controller.state()))).await?;
    let mut shown = json!(provider.ok_or_else(|| error_of(Failure::NotConfigured))?);
    if let Some(secret) = shown.get_mut("clientSecret") {
        *secret = redact::MASK.into();
    }
    Ok(Json(shown))
}

/// Set the OpenID Connect provider and the rules that map its claims to permissions
#[utoipa::path(put, path = "/identityProvider", tag = "User", params(Options), request_body(content = Value,
    example = json!({"issuer": "https://login.example.com", "clientId": "gamay",
        "rules": [{"claims": {"groups": "analysts"}, "user": {"role": "USER", "permissions": ["READ"]}}]})),
    responses((status = 200, description = "saved"), (status = 404, description = "login is off"),
    (status = 502, description = "the provider's keys cannot be read")))]
pub(super) async fn put(Query(options): Query<Options>, request: Request) -> Changed {
    let provider: Provider = receive::json(request, BODY_BYTES_MAX).await?;
    with_latest(move |controller, catalog| {
        provider.check(&controller.state())?.iter().try_for_each(|condition| users::check_row_filter(condition))?;
        Client::probe(&provider).map_err(error_of)?;
        if !options.dry_run {
            provider.save(catalog)?;
        }
        changed(json!(provider)["issuer"].as_str(), if options.dry_run { "would save" } else { "saved" }, &options)
    })
    .await
}

/// Remove the OpenID Connect provider, which logs its users out
#[utoipa::path(delete, path = "/identityProvider", tag = "User", params(Options), responses(
    (status = 200, description = "deleted"), (status = 404, description = "none is set, or login is off")))]
pub(super) async fn delete(Query(options): Query<Options>) -> Changed {
    with_latest(move |controller, catalog| {
        let provider = Provider::stored(&controller.state()).ok_or_else(|| error_of(Failure::NotConfigured))?;
        if !options.dry_run {
            Provider::remove(catalog)?;
        }
        changed(json!(provider)["issuer"].as_str(), if options.dry_run { "would delete" } else { "deleted" }, &options)
    })
    .await
}

fn changed(issuer: Option<&str>, verb: &str, options: &Options) -> Changed {
    let subject = format!("identity provider {}", issuer.unwrap_or_default());
    let body = json!({"status": format!("{verb} {subject}"), "dryRun": options.dry_run});
    Ok((Extension(Subject(subject)), Json(body)))
}

/// The guard of the port has checked it.
fn host(headers: &HeaderMap) -> Result<&str, ApiError> {
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
    host.ok_or_else(|| ApiError::bad_request("the request has no Host header"))
}

/// Send a browser to the login page of the identity provider
#[utoipa::path(get, path = "/auth/oidc/login", tag = "Auth", responses(
    (status = 303, description = "to the provider"), (status = 404, description = "none is set, or login is off"),
    (status = 502, description = "it cannot be reached")))]
pub(super) async fn log_in(headers: HeaderMap) -> Result<impl IntoResponse, ApiError> {
    let port = caller::current()?.port;
    let state = port.authenticator.catalog().snapshot();
    let (url, secret) = port.authenticator.oidc().begin_login(&state, host(&headers)?).await.map_err(error_of)?;
    let cookie = format!("{}-login={secret}; Max-Age={LOGIN_SECONDS}; {COOKIE_ATTRIBUTES}", port.cookie_name());
    Ok(([(header::SET_COOKIE, cookie)], Redirect::to(&url)))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct Callback {
    code: Option<String>,
    state: Option<String>,
    error: Option<String>,
}

/// Finish a login at the identity provider and receive a session cookie
#[utoipa::path(get, path = "/auth/oidc/callback", tag = "Auth", params(Callback), responses(
    (status = 303, description = "to the console"), (status = 403, description = "the login is refused"),
    (status = 404, description = "no provider is set, or login is off"), (status = 502, description = "the provider refused the code")))]
pub(super) async fn callback(request: Request) -> Result<impl IntoResponse, ApiError> {
    let (port, (head, _)) = (caller::current()?.port, request.into_parts());
    // Providers add parameters of their own.
    let callback = axum::extract::Query::<Callback>::try_from_uri(&head.uri);
    let Callback { code, state, error } = callback.map_err(|error| ApiError::bad_request(error.body_text()))?.0;
    let name = format!("{}-login", port.cookie_name());
    let (Some(code), Some(state), Some(secret)) = (code, state, caller::cookie(&head.headers, &name)) else {
        let reason = error.unwrap_or_else(|| "it has expired, or began in another browser".to_owned());
        return Err(ApiError::new(
            StatusCode::FORBIDDEN,
            format!("the login failed: {reason}; open the console again"),
        ));
    };
    let catalog = port.authenticator.catalog().snapshot();
    let user = port.authenticator.oidc().finish_login(&catalog, host(&head.headers)?, secret, (code, &state)).await;
    let user = user.map_err(error_of).inspect_err(|error| {
        tracing::warn!(client = ?audit::client(&head.extensions), error = error.message, "console login failed");
    })?;
    let cookies = [format!("{name}=; Max-Age=0; {COOKIE_ATTRIBUTES}"), login::open_session(&port, user)];
    Ok((AppendHeaders(cookies.map(|cookie| (header::SET_COOKIE, cookie))), Redirect::to("/")))
}
