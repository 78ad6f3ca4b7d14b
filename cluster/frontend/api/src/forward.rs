//! Forwards requests about an open push or a reload job to the controller that holds it, so a load balancer may send
//! each request to any controller. The first controller has authenticated the request.

use crate::ApiError;
use crate::one_node::Controller;
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use cluster_base::rpc::{self, Link, Method, RpcError};
use cluster_types::sync::lock;
use cluster_types::{NodeId, NodeRole, Plane, Roles};
use futures_util::future::select_ok;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tower::ServiceExt;

static OWNS: Method = Method { name: "http.owns", plane: Plane::Control, callers: Roles::CONTROLLER };
static FORWARD: Method = Method { name: "http.forward", plane: Plane::Bulk, callers: Roles::CONTROLLER };
static BODY: Method = Method { name: "http.body", plane: Plane::Bulk, callers: Roles::CONTROLLER };
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
const FORWARD_TIMEOUT: Duration = Duration::from_secs(6 * 3600);
const RESPONSE_BYTES_MAX: usize = 16 << 20;

type Headers = Vec<(String, String)>;

#[derive(Serialize, Deserialize)]
struct Forwarded {
    method: String,
    uri: String,
    headers: Headers,
    /// The key under which the owner pulls the body.
    body: String,
}

struct Forwarder {
    controller: Arc<Controller>,
    link: Arc<dyn Link>,
    bodies: Mutex<HashMap<String, Body>>,
}

/// Wraps a controller's routes.
pub fn to_owner(routes: Router, controller: Arc<Controller>, link: Arc<dyn Link>) -> Router {
    let forwarder = Arc::new(Forwarder { controller, link: link.clone(), bodies: Mutex::default() });
    let this = forwarder.clone();
    link.serve_json(&OWNS, move |_, id: String| {
        std::future::ready(this.owns(&id).then(|| this.link.local()).ok_or(RpcError::Failed(id)))
    });
    let this = forwarder.clone();
    let body = move |request: rpc::Request| match this.bodies().remove(&*String::from_utf8_lossy(&request.body)) {
        Some(body) => body.into_data_stream().map_err(failed).boxed(),
        None => stream::iter([Err(failed("the client has gone"))]).boxed(),
    };
    link.serve(&BODY, Arc::new(body));
    let (this, local) = (forwarder.clone(), routes.clone());
    link.serve_json(&FORWARD, move |caller, forwarded: Forwarded| {
        let body = Body::from_stream(this.link.call(caller, &BODY, forwarded.body.into(), None));
        let request = Request::builder().method(&*forwarded.method).uri(forwarded.uri);
        let request = forwarded.headers.into_iter().fold(request, |request, (name, value)| request.header(name, value));
        let local = local.clone();
        async move {
            let Ok(response) = local.oneshot(request.body(body).map_err(failed)?).await;
            let (head, body) = response.into_parts();
            let body = to_bytes(body, RESPONSE_BYTES_MAX).await.map_err(failed)?;
            Ok((head.status.as_u16(), headers(&head.headers), String::from_utf8_lossy(&body).into_owned()))
        }
    });
    routes.layer(middleware::from_fn_with_state(forwarder, route))
}

async fn route(State(this): State<Arc<Forwarder>>, request: Request, next: Next) -> Response {
    let path = request.uri().path();
    let rest = path.strip_prefix("/pushes/").or_else(|| path.strip_prefix("/segments/segmentReloadStatus/"));
    if let Some(id) = rest
        .and_then(|rest| rest.split('/').next())
        .filter(|id| !this.owns(id) && this.controller.state().jobs().get(id).is_none())
        .map(str::to_owned)
        && let Some(owner) = this.owner(&id).await
    {
        return this.forward(owner, request).await.unwrap_or_else(|error| {
            ApiError::new(StatusCode::BAD_GATEWAY, format!("the controller that holds `{id}` failed: {error}"))
                .into_response()
        });
    }
    next.run(request).await
}

impl Forwarder {
    fn owns(&self, id: &str) -> bool {
        self.controller.uploads().get(id).is_ok() || self.controller.reloaded(id).is_ok()
    }

    async fn owner(&self, id: &String) -> Option<NodeId> {
        let state = self.controller.state();
        let ask = |node: NodeId| self.link.call_json::<_, NodeId>(node, &OWNS, id, LOOKUP_TIMEOUT).boxed();
        let calls: Vec<_> = state.topology().nodes_with(NodeRole::Controller).map(|node| ask(node.id)).collect();
        if calls.is_empty() { None } else { Some(select_ok(calls).await.ok()?.0) }
    }

    async fn forward(&self, owner: NodeId, request: Request) -> Result<Response, RpcError> {
        let (head, body) = request.into_parts();
        let offered = OfferedBody(self, self.controller.next_operation().to_string());
        self.bodies().insert(offered.1.clone(), body);
        let (method, uri) = (head.method.to_string(), head.uri.to_string());
        let forwarded = Forwarded { method, uri, headers: headers(&head.headers), body: offered.1.clone() };
        let (status, headers, body): (u16, Headers, String) =
            self.link.call_json(owner, &FORWARD, &forwarded, FORWARD_TIMEOUT).await?;
        let response =
            headers.into_iter().fold(Response::builder(), |response, (name, value)| response.header(name, value));
        response.status(status).body(body.into()).map_err(failed)
    }

    fn bodies(&self) -> MutexGuard<'_, HashMap<String, Body>> {
        lock(&self.bodies)
    }
}

/// Withdraws a body that the owner did not pull.
struct OfferedBody<'a>(&'a Forwarder, String);

impl Drop for OfferedBody<'_> {
    fn drop(&mut self) {
        self.0.bodies().remove(&self.1);
    }
}

/// Leaves out credentials, and asks for no compression because the response travels as a string.
fn headers(all: &HeaderMap) -> Headers {
    let kept =
        all.iter().filter(|(name, _)| ![header::AUTHORIZATION, header::COOKIE, header::ACCEPT_ENCODING].contains(name));
    kept.filter_map(|(name, value)| Some((name.to_string(), value.to_str().ok()?.to_owned()))).collect()
}

fn failed(error: impl ToString) -> RpcError {
    RpcError::Failed(error.to_string())
}
