//! The middleware: authenticate, authorize, record, run the handler, filter the response.

use super::caller::{CALLER, Caller, Port};
use super::catalog_space::CatalogSpace;
use super::policy::{Access, Route};
use super::responses::Filter;
use super::{audit, authorize, pushes};
use crate::{ApiError, AppState, receive};
use axum::Router;
use axum::body::Body;
use axum::extract::{MatchedPath, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use cluster_auth::audit::Entry;
use cluster_auth::{Authenticator, Component, Error, FairShare, Principal, Share};
use cluster_base::net::serve::Limits;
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
    protect_within(router, app, authenticator, link, component, Limits::default())
}

/// [`protect`] for a port with these limits, which its users share.
pub fn protect_within(
    router: Router,
    app: AppState,
    authenticator: Arc<Authenticator>,
    link: Arc<dyn Link>,
    component: Component,
    limits: Limits,
) -> Router {
    let requests = FairShare::new(limits.connections as u64);
    let space = CatalogSpace::new(shard::memory::MemoryPool::global().limit());
    let port = Port {
        app,
        authenticator,
        link,
        component,
        cursor_owners: Default::default(),
        brokers: Default::default(),
        requests,
        space,
    };
    if component == Component::Controller {
        pushes::serve(&port);
    }
    router.layer(from_fn_with_state(Arc::new(port), guard))
}

/// Every query moves this future, so the steps that a query skips are boxed.
async fn guard(State(port): State<Arc<Port>>, request: Request, next: Next) -> Result<Response, ApiError> {
    let (mut head, mut body) = request.into_parts();
    let method = if head.method == Method::HEAD { Method::GET } else { head.method.clone() };
    let path = head.extensions.get::<MatchedPath>().cloned();
    let route = Route { method: method.as_str(), path: path.as_ref().map_or("", MatchedPath::as_str) };

    let access = route.access();

    let principal = match authenticate(&port, &head.headers).await {
        Ok(principal) => Some(principal),
        Err(_) if access == Access::Public => None,
        Err(error) => {
            if matches!(error, Error::BadCredentials) {
                let header = head.headers.get(header::AUTHORIZATION).map(HeaderValue::as_bytes);
                let user = port.authenticator.known_name_in(header);
                tracing::warn!(client = ?audit::client(&head.extensions), user, "HTTP login failed");
            }
            return Ok(Box::pin(refuse(error.into(), head, body)).await);
        }
    };
    let (mut change, mut _share) = (None, None);
    // Without a path the fallback answers 404.
    if let Some(principal) = principal.as_ref().filter(|_| path.is_some()) {
        if method == Method::DELETE && !principal.is_admin() && route.cancels_by_client_id(head.uri.query()) {
            return Box::pin(cancel_own_query(&port, principal, &mut head)).await;
        }
        _share = port.requests.try_take(Some(principal), 1);
        if _share.is_none() {
            let message = format!("user `{}` has too many requests in progress; retry later", principal.username);
            return Ok(Box::pin(refuse(ApiError::new(StatusCode::TOO_MANY_REQUESTS, message), head, body)).await);
        }
        if access != Access::Sql {
            change = match Box::pin(admit(&port, principal, route, &mut head, &mut body)).await {
                Ok(change) => change,
                Err(error) => return Ok(Box::pin(refuse(error, head, body)).await),
            };
        }
    }
    let caller = Caller { port, principal };
    let filter = Filter::prepare(&caller, route, &mut head);
    let secrets_request = filter.shows_secrets().then(|| Box::new(head.clone()));
    let response = CALLER.scope(caller.clone(), next.run(Request::from_parts(head, body))).await;
    if let Some(change) = change {
        Box::pin(audit::finish(&caller.port, change.entry, response.status(), response.extensions().get().cloned()))
            .await;
    }
    if let Some((head, user)) = secrets_request.zip(caller.principal.as_ref()) {
        Box::pin(audit::secrets_read(&caller.port, user, &head, response.status())).await;
    }
    let mut response = filter.apply(response).await?;
    response.headers_mut().entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    Ok(response)
}

/// A request that the audit log has recorded.
struct Change {
    entry: Entry,
    _space: Vec<Share>,
}

/// Authorizes a request, and records it if it is a change.
async fn admit(
    port: &Port,
    user: &Principal,
    route: Route<'_>,
    head: &mut Parts,
    body: &mut Body,
) -> Result<Option<Box<Change>>, ApiError> {
    let checked = authorize::check(port, user, route, head, body).await;
    if !route.is_change() {
        return checked.map(|_| None);
    }
    let recorded = async {
        let mut scope = checked?;
        let _space = std::mem::take(&mut scope.space);
        Ok(Some(Box::new(Change { entry: audit::begin(port, user, head, scope).await?, _space })))
    };
    recorded.await.inspect_err(|error: &ApiError| audit::log_refusal(user, head, error.status))
}

async fn cancel_own_query(port: &Port, user: &Principal, head: &mut Parts) -> Result<Response, ApiError> {
    let client_id = authorize::path_parameter(head, &["clientQueryId", "id"]).await?.unwrap_or_default();
    if !port.broker_for(user).cancel_own_query(&client_id) {
        return Err(ApiError::not_found(format!("no query of yours with client id {client_id} runs on this node")));
    }
    Ok(format!("Cancelled client query: {client_id}").into_response())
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
