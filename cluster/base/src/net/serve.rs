//! The accept loop of an HTTP listener: bounded connections, bounded headers, a clean stop.

use super::tls::{Socket, Tls};
use axum::Router;
use axum::extract::ConnectInfo;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use std::collections::HashMap;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::task::JoinSet;
use tower::ServiceExt;

/// What one listener takes from the outside.
#[derive(Debug, Clone)]
pub struct Limits {
    /// Connections at once; more wait in the kernel's queue. Default 1,024.
    pub connections: usize,
    /// Headers of a request. Default 100.
    pub headers: usize,
    /// Bytes of a request's line and headers together. Default 64 KiB.
    pub header_bytes: usize,
    /// Time for the headers of a request, and that a kept-alive connection may be idle. Default 60 s.
    pub header_timeout: Duration,
    /// Time that requests in flight get to end after a stop. Default 10 s.
    pub drain: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            connections: 1024,
            headers: 100,
            header_bytes: 64 * 1024,
            header_timeout: Duration::from_secs(60),
            drain: Duration::from_secs(10),
        }
    }
}

/// Serves `router` until `stop` turns true; then takes no new connection, lets requests in flight end and returns.
pub async fn serve(
    listener: TcpListener,
    router: Router,
    limits: Limits,
    stop: watch::Receiver<bool>,
) -> std::io::Result<()> {
    serve_with(listener, router, limits, None, stop).await
}

/// [`serve`], over TLS if `tls` is given. Requests then carry the client's address as `ConnectInfo`.
pub async fn serve_with(
    listener: TcpListener,
    router: Router,
    limits: Limits,
    tls: Option<Tls>,
    mut stop: watch::Receiver<bool>,
) -> std::io::Result<()> {
    let listener = tokio::net::TcpListener::from_std(listener)?;
    let permits = Arc::new(Semaphore::new(limits.connections));
    let mut connections = JoinSet::new();
    // One a connection: it looks at its own at each request, not at one that all share. They go when the listener stops.
    let mut open: HashMap<tokio::task::Id, oneshot::Sender<()>> = HashMap::new();
    loop {
        let permit = tokio::select! {
            biased;
            () = stopped(&mut stop) => break,
            permit = permits.clone().acquire_owned() => permit.expect("the semaphore is never closed"),
        };
        let accepted = tokio::select! {
            biased;
            () = stopped(&mut stop) => break,
            accepted = listener.accept() => accepted,
        };
        let (stream, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                // Out of descriptors, or the peer is gone already: neither is a reason to stop serving.
                tracing::warn!(%error, "accept a connection");
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            }
        };
        if let Err(error) = stream.set_nodelay(true) {
            tracing::debug!(%error, "set TCP_NODELAY");
        }
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new())
            .header_read_timeout(limits.header_timeout)
            .max_headers(limits.headers)
            .max_buf_size(limits.header_bytes);
        let (tls, client) = (tls.clone(), tls.is_some().then_some(ConnectInfo(peer)));
        let service = router.clone().map_request(move |mut request: hyper::Request<Incoming>| {
            if let Some(client) = client {
                request.extensions_mut().insert(client);
            }
            without_slash(request)
        });
        let (kept, mut stopping) = oneshot::channel();
        let task = connections.spawn(async move {
            let _permit = permit;
            let socket: Socket = match tls {
                None => Box::new(stream),
                Some(tls) => tokio::select! {
                    accepted = tls.accept_http(stream) => match accepted {
                        Ok(socket) => socket,
                        Err(error) => return tracing::debug!(%peer, %error, "TLS handshake failed"),
                    },
                    _ = &mut stopping => return,
                },
            };
            let connection = http.serve_connection(TokioIo::new(socket), TowerToHyperService::new(service));
            let mut connection = std::pin::pin!(connection);
            let ended = tokio::select! {
                ended = connection.as_mut() => ended,
                _ = &mut stopping => {
                    connection.as_mut().graceful_shutdown();
                    connection.await
                }
            };
            if let Err(error) = ended {
                tracing::debug!(%error, "connection ended");
            }
        });
        open.insert(task.id(), kept);
        while let Some(ended) = connections.try_join_next_with_id() {
            open.remove(&ended.map_or_else(|error| error.id(), |(id, ())| id));
        }
    }
    drop((listener, open));
    let drained = tokio::time::timeout(limits.drain, async { while connections.join_next().await.is_some() {} }).await;
    if drained.is_err() {
        tracing::warn!(connections = connections.len(), "requests did not end in time and are cut off");
    }
    Ok(())
}

/// Pinot's paths may end with a slash, and its Java client writes them so.
fn without_slash<B>(mut request: hyper::Request<B>) -> hyper::Request<B> {
    let path = request.uri().path();
    let trimmed = path.trim_end_matches('/');
    // An empty segment name, as from an unset shell variable, must not select every segment.
    let widens_delete = request.method() == hyper::Method::DELETE
        && trimmed.strip_prefix("/segments/").is_some_and(|table| !table.contains('/'));
    if trimmed.len() < path.len() && !trimmed.is_empty() && !widens_delete {
        let path_and_query = match request.uri().query() {
            None => trimmed.to_owned(),
            Some(query) => format!("{trimmed}?{query}"),
        };
        let mut parts = request.uri().clone().into_parts();
        parts.path_and_query = path_and_query.parse().ok();
        if let Ok(uri) = hyper::Uri::from_parts(parts) {
            *request.uri_mut() = uri;
        }
    }
    request
}

/// Waits until the node stops; a node that is gone has stopped.
pub async fn stopped(stop: &mut watch::Receiver<bool>) {
    // The guard of the value is dropped here: it must not be held across another await.
    let _ = stop.wait_for(|stop| *stop).await;
}
