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
use cluster_auth::{Authenticator, Component, Error, FairShare, Principal};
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
    let port = Port { app, authenticator, link, component, cursor_owners: Default::default(), requests, space };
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
                let header = head.headers.get(header::AUTHORIZATION).map(HeaderValue::as_bytes);
                let user = port.authenticator.known_name_in(header);
                tracing::warn!(client = ?audit::client(&head.extensions), user, "HTTP login failed");
            }
            return Ok(refuse(error.into(), head, body).await);
        }
    };
    let (mut entry, mut _share, mut _space) = (None, None, Vec::new());
    // Without a path the fallback answers 404.
    if let Some(principal) = principal.as_ref().filter(|_| path.is_some()) {
        if !principal.is_admin() && route.cancels_by_client_id(head.uri.query()) {
            let id = authorize::path_parameter(&mut head, &["clientQueryId", "id"]).await?.unwrap_or_default();
            return cancel_own_query(&port, principal, &id).map(IntoResponse::into_response);
        }
        _share = port.requests.try_take(Some(principal), 1);
        if _share.is_none() {
            let message = format!("user `{}` has too many requests in progress; retry later", principal.username);
            return Ok(refuse(ApiError::new(StatusCode::TOO_MANY_REQUESTS, message), head, body).await);
        }
        let admitted = match authorize::check(&port, principal, route, &mut head, &mut body).await {
            Ok(mut scope) if route.is_change() => {
                _space = std::mem::take(&mut scope.space);
                audit::begin(&port, principal, &head, scope).await.map(Some)
            }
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
    let secrets_request = filter.shows_secrets().then(|| head.clone());
    let response = CALLER.scope(caller.clone(), next.run(Request::from_parts(head, body))).await;
    if let Some(entry) = entry {
        audit::finish(&caller.port, entry, response.status(), response.extensions().get().cloned()).await;
    }
    if let Some((head, user)) = secrets_request.zip(caller.principal.as_ref()) {
        audit::secrets_read(&caller.port, user, &head, response.status()).await;
    }
    let mut response = filter.apply(response).await?;
    response.headers_mut().entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    Ok(response)
}

fn cancel_own_query(port: &Port, user: &Principal, client_id: &str) -> Result<String, ApiError> {
    if !port.app.broker.for_user(user).cancel_own_query(client_id) {
        return Err(ApiError::not_found(format!("no query of yours with client id {client_id} runs on this node")));
    }
    Ok(format!("Cancelled client query: {client_id}"))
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
