//! Compares each request with the OpenAPI document, so that no query parameter is ignored silently.
//!
//! A call that may delete or replace data refuses a parameter that its route does not declare. Any other call names it
//! in a response header.

use crate::openapi::operations;
use crate::parameters::database;
use crate::{ApiError, list_filters, receive};
use axum::body::Body;
use axum::extract::{MatchedPath, Query, Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method};
use axum::middleware::Next;
use axum::response::Response;
use cluster_controller::rebalance;
use std::collections::BTreeSet;
use std::sync::Arc;
use utoipa::openapi::OpenApi;
use utoipa::openapi::path::{Operation, ParameterIn};

pub(crate) const IGNORED_PARAMETERS: HeaderName = HeaderName::from_static("x-gamay-ignored-parameters");

/// The longest value of that header, and of the list in an error.
const REPORT_BYTES_MAX: usize = 1024;

/// Routes other than GET and queries that destroy nothing. A new route counts as destructive until it is listed here.
const NOT_DESTRUCTIVE: &[(&str, &str)] = &[
    ("POST", "/tables"),
    ("POST", "/tables/validate"),
    ("POST", "/schemas/validate"),
    ("POST", "/tableConfigs/validate"),
    ("POST", "/tableConfigs/tune"),
    ("PUT", "/tables/{tableName}/state"),
    ("POST", "/tables/{tableName}/pauseConsumption"),
    ("POST", "/tables/{tableName}/forceCommit"),
    ("POST", "/tables/{tableName}/segments/reload"),
    ("POST", "/segments/{tableName}/reload"),
    ("POST", "/segments/{tableName}/{segmentName}/reload"),
    ("POST", "/segments/{tableName}/reset"),
    ("POST", "/segments/{tableName}/{segmentName}/reset"),
    ("POST", "/pushes/{pushId}/reserve"),
    ("POST", "/pushes/{pushId}/renew"),
    ("POST", "/ingestFromFile/schema"),
];

/// Parameters that Pinot's clients send and that cannot narrow what a call destroys. They are reported, not refused.
const HARMLESS: &[(&str, &[&str])] = &[
    // Pushes are always atomic.
    ("enableParallelPushProtection", &["/segments", "/v2/segments", "/segments/batchUpload"]),
    // Dropping a table cancels its tasks.
    ("ignoreActiveTasks", &["/tables/{tableName}", "/tableConfigs", "/tableConfigs/{tableName}"]),
    // Validation always runs.
    ("validationTypesToSkip", &["/tables/{tableName}", "/tableConfigs", "/tableConfigs/{tableName}"]),
    // Broker lists always follow the tags.
    ("updateBrokerResource", &["/instances/{instanceName}", "/instances/{instanceName}/updateTags"]),
    // Replaced segments are always kept for a revert, and deleted later.
    ("cleanup", &["/segments/{tableName}/endReplaceSegments"]),
    // Replaced segments are never listed.
    ("excludeReplacedSegments", &["/segments/{tableName}/choose"]),
];

/// The routes of one port.
pub(crate) struct Routes(Vec<Route>);

struct Route {
    method: &'static str,
    path: String,
    parameters: Vec<String>,
    destructive: bool,
    has_body: bool,
}

impl Routes {
    pub(crate) fn new(document: &OpenApi) -> Arc<Routes> {
        let mut routes = Vec::new();
        for (path, item) in &document.paths.paths {
            routes.extend(operations(item).into_iter().map(|(method, operation)| Route::new(method, path, operation)));
        }
        Arc::new(Routes(routes))
    }

    fn find(&self, request: &Request) -> Option<&Route> {
        let method = if request.method() == Method::HEAD { "GET" } else { request.method().as_str() };
        let path = request.extensions().get::<MatchedPath>()?.as_str();
        self.0.iter().find(|route| route.method == method && route.path == path)
    }
}

impl Route {
    fn new(method: &'static str, path: &str, operation: &Operation) -> Route {
        let declared = operation.parameters.iter().flatten().filter(|p| p.parameter_in == ParameterIn::Query);
        let is_query = operation.tags.iter().flatten().any(|tag| tag == "Query");
        Route {
            method,
            path: path.to_owned(),
            parameters: declared.map(|parameter| parameter.name.clone()).collect(),
            destructive: (method != "GET" || path == "/periodictask/run")
                && !is_query
                && !NOT_DESTRUCTIVE.contains(&(method, path)),
            has_body: operation.request_body.is_some(),
        }
    }

    /// Why the request must not run.
    fn refusal(&self, unknown: &BTreeSet<&str>, headers: &HeaderMap) -> Option<String> {
        if headers.get("database").is_some_and(|value| str::from_utf8(value.as_bytes()).is_err()) {
            return Some("the Database header is not valid UTF-8".to_owned());
        }
        if !self.destructive {
            return None;
        }
        let harmless = |name: &str| {
            HARMLESS.iter().any(|(known, paths)| *known == name && paths.contains(&&*self.path))
                || (self.path == "/tables/{tableName}/rebalance" && rebalance::Options::IGNORED.contains(&name))
        };
        let refused: BTreeSet<&str> = unknown.iter().copied().filter(|name| !harmless(name)).collect();
        let what = if !refused.is_empty() {
            let supported = if self.parameters.is_empty() { "none".to_owned() } else { self.parameters.join(", ") };
            format!("the parameter `{}` (supported: {supported})", printable(&refused))
        } else if headers.contains_key("if-match") {
            "the header If-Match".to_owned()
        } else if headers.get("refresh_only").is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"true")) {
            "the header REFRESH_ONLY".to_owned()
        } else {
            return None;
        };
        Some(self.unsupported(&what))
    }

    fn unsupported(&self, what: &str) -> String {
        format!("{} {} does not support {what}; nothing was changed", self.method, self.path)
    }
}

/// Names as bounded, printable ASCII.
fn printable(names: &BTreeSet<&str>) -> String {
    let mut text = names.iter().map(|name| name.escape_default().to_string()).collect::<Vec<_>>().join(", ");
    text.truncate(REPORT_BYTES_MAX);
    text
}

pub(crate) async fn check(
    State(routes): State<Arc<Routes>>,
    mut request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let Some(route) = routes.find(&request) else { return Ok(next.run(request).await) };
    let Query(parameters) = Query::<Vec<(String, String)>>::try_from_uri(request.uri())
        .map_err(|error| ApiError::bad_request(error.body_text()))?;
    let names = parameters.iter().map(|(name, _)| name);
    let unknown: BTreeSet<&str> = names.filter(|name| !route.parameters.contains(name)).map(String::as_str).collect();
    if let Some(message) = route.refusal(&unknown, request.headers()) {
        receive::drain(request).await;
        return Err(ApiError::bad_request(message));
    }
    if route.destructive && route.method == "DELETE" && !route.has_body && has_content(request.body_mut()).await {
        return Err(ApiError::bad_request(route.unsupported("a request body")));
    }
    let filters = match *request.method() {
        Method::GET => list_filters::requested(&route.path, &parameters, database(request.headers())),
        _ => Vec::new(),
    };
    let response = if list_filters::selects_offline_brokers(&filters) {
        crate::brokers::listing_offline(next.run(request)).await
    } else {
        next.run(request).await
    };
    let mut response = list_filters::apply(filters, response).await?;
    if !unknown.is_empty() {
        let names = HeaderValue::from_str(&printable(&unknown)).expect("printable ASCII is a valid header value");
        response.headers_mut().append(IGNORED_PARAMETERS, names);
    }
    Ok(response)
}

/// Consumes the body. Some clients send an empty JSON value with every request.
async fn has_content(body: &mut Body) -> bool {
    const EMPTY_BYTES_MAX: usize = 16;
    let bytes = receive::whole(std::mem::take(body), EMPTY_BYTES_MAX).await;
    !bytes.is_ok_and(|bytes| matches!(bytes.trim_ascii(), b"" | b"{}" | b"null"))
}
