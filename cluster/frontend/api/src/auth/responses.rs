//! Removes from a response what its caller may not see: secrets, other tables and other users' cursors.

use super::authorize::denied;
use super::caller::Caller;
use super::policy::{Access, Route};
use crate::ApiError;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use cluster_auth::Permission::Read;
use cluster_auth::{Principal, redact};
use cluster_types::TableName;
use serde_json::Value;

/// With `true`, an administrator gets configs unmasked, as a backup needs them.
const SHOW_SECRETS: &str = "x-gamay-show-secrets";
const RESPONSE_BYTES_MAX: usize = 1 << 30;

pub(super) struct Filter<'a> {
    caller: &'a Caller,
    route: Route<'a>,
    wants_secrets: bool,
    reads_all: bool,
    /// Whether a successful response is edited.
    edits: bool,
}

impl<'a> Filter<'a> {
    pub(super) fn prepare(caller: &'a Caller, route: Route<'a>, head: &mut Parts) -> Filter<'a> {
        let is_admin = caller.principal.as_ref().is_some_and(|user| user.is_admin());
        let reads_all = caller.principal.as_ref().is_some_and(|user| user.may_on_all(Read));
        let shows_configs = route.shows_configs();
        let wants_secrets = shows_configs && head.headers.get(SHOW_SECRETS).is_some_and(|value| value == "true");
        let edits = (shows_configs && !(wants_secrets && is_admin))
            || (matches!(route.access(), Access::Listing(_) | Access::Jobs) && !reads_all)
            || (route.path == "/responseStore" && !is_admin);
        if edits {
            // Editing needs the plain body. The router still drops it for HEAD.
            head.headers.remove(header::ACCEPT_ENCODING);
            if head.method == Method::HEAD {
                head.method = Method::GET;
            }
        }
        Filter { caller, route, wants_secrets, reads_all, edits }
    }

    pub(super) fn shows_secrets(&self) -> bool {
        self.wants_secrets && !self.edits
    }

    pub(super) async fn apply(&self, response: Response) -> Result<Response, ApiError> {
        let status = response.status();
        if self.route.path.starts_with("/health") && status.is_server_error() && !self.reads_all {
            return Ok((status, "not ready; a user with READ on all tables gets the details").into_response());
        }
        let Some(user) = &self.caller.principal else { return Ok(response) };
        let inspected =
            if status.is_success() { self.edits } else { status == StatusCode::NOT_FOUND && !self.reads_all };
        if !inspected {
            return Ok(response);
        }
        let (mut head, body) = response.into_parts();
        let bytes = axum::body::to_bytes(body, RESPONSE_BYTES_MAX).await.map_err(unfiltered)?;
        let edited = match serde_json::from_slice::<Value>(&bytes) {
            Ok(mut value) if status.is_success() => self.edit(user, &mut value)?.then_some(value),
            Ok(mut value) => remove_suggestion(&mut value).then_some(value),
            Err(error) if status.is_success() => return Err(unfiltered(error)),
            Err(_) => None,
        };
        head.headers.remove(header::CONTENT_LENGTH);
        Ok(Response::from_parts(head, edited.map_or(bytes, |value| value.to_string().into()).into()))
    }

    /// Returns whether `value` may have changed.
    fn edit(&self, user: &Principal, value: &mut Value) -> Result<bool, ApiError> {
        let readable = |name: &str| TableName::parse(name).is_ok_and(|name| user.may(Read, &name.raw()));
        match self.route.access() {
            Access::Listing(pointer) => retain(value.pointer_mut(pointer), "schemaName", readable)?,
            Access::Jobs => {
                let state = self.caller.port.app.controller.state();
                retain(value.get_mut("jobs"), "jobId", |id| super::jobs::may_follow(user, &state, id))?;
            }
            Access::Cursor => retain(Some(value), "requestId", |id| self.caller.port.is_cursor_owner(id, user))?,
            _ if !redact::mask("", value) => return Ok(false),
            _ if self.wants_secrets && self.route.method == "GET" => {
                return Err(denied(user, "to be an administrator to read the secrets in this config"));
            }
            _ => {}
        }
        Ok(true)
    }
}

/// Filters a map by key, a list of names, or a list of objects by `field`.
fn retain(listing: Option<&mut Value>, field: &str, keep: impl Fn(&str) -> bool) -> Result<(), ApiError> {
    match listing {
        Some(Value::Object(map)) => map.retain(|name, _| keep(name)),
        Some(Value::Array(list)) => list.retain(|entry| entry.as_str().or(entry[field].as_str()).is_some_and(&keep)),
        _ => return Err(unfiltered("it is not a list")),
    }
    Ok(())
}

/// A suggestion could name a table that the user may not know of.
fn remove_suggestion(error: &mut Value) -> bool {
    let Some(Value::String(message)) = error.get_mut("error") else { return false };
    let Some(at) = message.find("; did you mean") else { return false };
    message.truncate(at);
    true
}

fn unfiltered(error: impl std::fmt::Display) -> ApiError {
    ApiError::internal(format!("cannot apply permissions to the response: {error}"))
}
