//! Records requests in the audit log, and serves `/audit`.

use super::authorize::Scope;
use super::caller::{self, Port};
use crate::ApiError;
use crate::extract::Query;
use crate::parameters::pairs;
use axum::Json;
use axum::extract::ConnectInfo;
use axum::http::request::Parts;
use axum::http::{Extensions, StatusCode};
use cluster_auth::audit::{self, Entry};
use cluster_auth::{Component, Principal, redact};
use serde::Deserialize;
use serde_json::{Value, json};
use std::net::{IpAddr, SocketAddr};
use utoipa::IntoParams;

/// A response extension with which a handler says what it changed.
#[derive(Clone)]
pub(super) struct Subject(pub String);

pub(super) fn client(extensions: &Extensions) -> Option<IpAddr> {
    extensions.get::<ConnectInfo<SocketAddr>>().map(|peer| peer.0.ip())
}

fn entry(user: &Principal, head: &Parts, names: &[String]) -> Entry {
    // A token is easily given in place of its id.
    let path = if head.uri.path().starts_with("/tokens/") { "/tokens/{tokenId}" } else { head.uri.path() };
    let mut request = format!("{} {path}", head.method);
    for (position, (key, value)) in pairs(head.uri.query()).into_iter().enumerate() {
        // Malformed JSON cannot be searched for secrets.
        let hidden = value.contains('{') || redact::mask(&key, &mut Value::from(&*value));
        request.extend([if position == 0 { "?" } else { "&" }, &key, "=", if hidden { redact::MASK } else { &value }]);
    }
    Entry::new(user, client(&head.extensions), &request, &names.join(", "))
}

/// The change must not run if this fails.
pub(super) async fn begin(port: &Port, user: &Principal, head: &Parts, scope: Scope) -> Result<Entry, ApiError> {
    let entry = entry(user, head, &scope.names).changing(scope.changed);
    save(port, entry.clone()).await?;
    Ok(entry)
}

/// Records that an administrator reads secrets. Without a quorum it is only logged, so that a backup still works.
pub(super) async fn secrets_read(port: &Port, user: &Principal, head: &Parts, status: StatusCode) {
    finish(port, entry(user, head, &[]), status, Some(Subject("secrets shown".to_owned()))).await;
}

pub(super) async fn finish(port: &Port, mut entry: Entry, status: StatusCode, subject: Option<Subject>) {
    entry.finish(status.as_u16(), subject.as_ref().map(|subject| &*subject.0));
    if let Err(error) = save(port, entry).await {
        tracing::warn!(error = error.message, "cannot add the outcome to an audit entry");
    }
}

/// Not stored, so that a user without permissions cannot push real changes out of the audit log.
pub(super) fn log_refusal(user: &Principal, head: &Parts, status: StatusCode) {
    let mut entry = entry(user, head, &[]);
    entry.finish(status.as_u16(), None);
    entry.log();
}

async fn save(port: &Port, entry: Entry) -> Result<(), ApiError> {
    entry.log();
    // Only controllers write to the catalog.
    if port.component != Component::Controller {
        return Ok(());
    }
    let catalog = port.authenticator.catalog().clone();
    port.app.control(move |_| entry.save(&*catalog)).await
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct Limit {
    /// The most entries to return (default 100; 10,000 are kept)
    limit: Option<usize>,
}

/// List recent changes, newest first
#[utoipa::path(get, path = "/audit", tag = "User", params(Limit), responses(
    (status = 200, description = "`{\"entries\": [...]}`"), (status = 404, description = "login is off")))]
pub(super) async fn list(Query(Limit { limit }): Query<Limit>) -> Result<Json<Value>, ApiError> {
    let state = caller::current()?.port.authenticator.catalog().snapshot();
    Ok(Json(json!({"entries": audit::newest(&state, limit.unwrap_or(100))})))
}
