//! The middleware: authenticate, authorize, record, run the handler, filter the response.

use super::caller::{CALLER, Caller, Port};
use super::policy::{Access, Route};
use super::responses::Filter;
use super::{audit, authorize, own_queries, pushes};
use crate::{ApiError, AppState, receive};
use axum::Router;
use axum::body::Body;
use axum::extract::{MatchedPath, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use cluster_auth::{Authenticator, Component, Error, Principal};
use cluster_base::rpc::Link;
use std::sync::Arc;
use std::time::Duration;

/// How long the body of a refused request is read, so that its sender receives the refusal.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Requires login on every route of `router`. Add no route afterwards.
pub fn protect(
    router: Router,
    app: AppState,
    authenticator: Arc<Authenticator>,
    link: Arc<dyn Link>,
    component: Component,
) -> Router {
    let port =
        Port { app, authenticator, link, component, cursor_owners: Default::default(), running: Default::default() };
    if component == Component::Controller {
        pushes::serve(&port);
    }
    router.layer(from_fn_with_state(Arc::new(port), guard))
}

async fn guard(State(port): State<Arc<Port>>, request: Request, next: Next) -> Result<Response, ApiError> {
    let (mut head, mut body) = request.into_parts();
    let method = if head.method == Method::HEAD { Method::GET } else { head.method.clone() };
    let path = head.extensions.get::<MatchedPath>().cloned();
    let route = Route { method: method.as_str(), path: path.as_ref().map_or("", MatchedPath::as_str) };

    let principal = match authenticate(&port, &head.headers).await {
        Ok(principal) => Some(principal),
        Err(_) if route.access() == Access::Public => None,
        Err(error) => {
            if matches!(error, Error::BadCredentials) {
                tracing::warn!(client = ?audit::client(&head.extensions), "HTTP login failed");
            }
            return Ok(refuse(error.into(), head, body).await);
        }
    };
    let mut entry = None;
    // Without a path the fallback answers 404.
    if let Some(principal) = principal.as_ref().filter(|_| path.is_some()) {
        if !principal.is_admin() && route.cancels_by_client_id(head.uri.query()) {
            let id = authorize::path_parameter(&mut head, &["clientQueryId", "id"]).await?.unwrap_or_default();
            return Ok(own_queries::cancel(&port, principal, &id).into_response());
        }
        let admitted = match authorize::check(&port, principal, route, &mut head, &mut body).await {
            Ok(names) if route.is_change() => audit::begin(&port, principal, &head, &names).await.map(Some),
            checked => checked.map(|_| None),
        };
        entry = match admitted {
            Ok(entry) => entry,
            Err(error) => {
                if route.is_change() {
                    audit::log_refusal(principal, &head, error.status);
                }
                return Ok(refuse(error, head, body).await);
            }
        };
    }
    let caller = Caller { port, principal };
    let filter = Filter::prepare(&caller, route, &mut head);
    let response = CALLER.scope(caller.clone(), next.run(Request::from_parts(head, body))).await;
    if let Some(entry) = entry {
        audit::finish(&caller.port, entry, response.status(), response.extensions().get().cloned()).await;
    }
    let mut response = filter.apply(response).await?;
    response.headers_mut().entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    Ok(response)
}

async fn authenticate(port: &Port, headers: &HeaderMap) -> Result<Principal, Error> {
    match (headers.get(header::AUTHORIZATION), port.session(headers)) {
        (None, Some(session)) => port.authenticator.token(port.component, session).await,
        (value, _) => port.authenticator.header(port.component, value.map(HeaderValue::as_bytes)).await,
    }
}

async fn refuse(error: ApiError, head: Parts, body: Body) -> Response {
    // A Basic challenge would open the browser's own dialog over the console.
    let from_browser = head.headers.contains_key("sec-fetch-site");
    let challenge = if from_browser { "Bearer realm=\"gamay\"" } else { "Basic realm=\"gamay\"" };
    if !head.headers.contains_key(header::EXPECT) {
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, receive::drain(Request::from_parts(head, body))).await;
    }
    match error.status {
        StatusCode::UNAUTHORIZED => ([(header::WWW_AUTHENTICATE, challenge)], error).into_response(),
        _ => error.into_response(),
    }
}
