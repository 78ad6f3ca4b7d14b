//! The accept loop of an HTTP listener: bounded connections, bounded headers, a clean stop.

use super::activity::{Activity, TimedBody, TimedSocket};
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
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::task::{AbortHandle, JoinSet};
use tower::ServiceExt;

/// A new client has this long to send its request before its connection counts as idle.
const IDLE_MIN: Duration = Duration::from_millis(200);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// What one listener takes from the outside.
#[derive(Debug, Clone)]
pub struct Limits {
    /// Connections at once; a further one replaces those idle longest, or waits if none is idle. Default 1,024.
    pub connections: usize,
    /// Headers of a request. Default 100.
    pub headers: usize,
    /// Bytes of a request's line and headers together. Default 64 KiB.
    pub header_bytes: usize,
    /// Time for the headers of a request, and that a connection may be idle or stalled. Default 60 s.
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
    let mut open: HashMap<tokio::task::Id, OpenConnection> = HashMap::new();
    let mut warned: Option<Instant> = None;
    loop {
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
        let permit = loop {
            while let Some(ended) = connections.try_join_next_with_id() {
                open.remove(&ended.map_or_else(|error| error.id(), |(id, ())| id));
            }
            if let Ok(permit) = permits.clone().try_acquire_owned() {
                break Some(permit);
            }
            if warned.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
                warned = Some(Instant::now());
                tracing::warn!(limit = limits.connections, "too many HTTP connections; closing those idle longest");
            }
            close_idle(&open);
            tokio::select! {
                () = stopped(&mut stop) => break None,
                permit = permits.clone().acquire_owned() => break permit.ok(),
                () = tokio::time::sleep(IDLE_MIN / 4) => {}
            }
        };
        let Some(permit) = permit else { break };
        if let Err(error) = stream.set_nodelay(true) {
            tracing::debug!(%error, "set TCP_NODELAY");
        }
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new())
            .header_read_timeout(limits.header_timeout)
            .max_headers(limits.headers)
            .max_buf_size(limits.header_bytes);
        let (tls, client) = (tls.clone(), tls.is_some().then_some(ConnectInfo(peer)));
        let (activity, stall) = (Activity::new(), limits.header_timeout);
        let (of_requests, of_responses, of_socket) = (activity.clone(), activity.clone(), activity.clone());
        let service = router.clone().map_request(move |mut request: hyper::Request<Incoming>| {
            if let Some(client) = client {
                request.extensions_mut().insert(client);
            }
            of_requests.set_busy();
            without_slash(request).map(|body| TimedBody::new(body, of_requests.clone(), stall))
        });
        let service = service.map_response(move |response: axum::response::Response| {
            of_responses.set_waiting();
            response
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
            let socket = TimedSocket::new(socket, of_socket, stall);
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
        open.insert(task.id(), OpenConnection { task, activity, _stop: kept });
    }
    drop((listener, open));
    let drained = tokio::time::timeout(limits.drain, async { while connections.join_next().await.is_some() {} }).await;
    if drained.is_err() {
        tracing::warn!(connections = connections.len(), "requests did not end in time and are cut off");
    }
    Ok(())
}

struct OpenConnection {
    task: AbortHandle,
    activity: Arc<Activity>,
    _stop: oneshot::Sender<()>,
}

/// Closes the connections that have waited longest for their clients: a few at once, because finding them takes a scan.
fn close_idle(open: &HashMap<tokio::task::Id, OpenConnection>) {
    let mut idle: Vec<_> = open.values().map(|open| (open.activity.idle_time(), &open.task)).collect();
    idle.retain(|(time, _)| *time >= IDLE_MIN);
    idle.sort_unstable_by_key(|(time, _)| std::cmp::Reverse(*time));
    idle.iter().take(open.len().div_ceil(16)).for_each(|(_, task)| task.abort());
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

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::{Body, Bytes};
    use axum::routing::{get, post};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[tokio::test]
    async fn a_stalled_body_and_a_stalled_reader_time_out() {
        let (dropped, mut response_dropped) = tokio::sync::mpsc::channel::<oneshot::Receiver<()>>(1);
        let endless = move || async move {
            let (alive, ended) = oneshot::channel();
            dropped.send(ended).await.unwrap();
            Body::from_stream(futures_util::stream::repeat_with(move || {
                let _alive = &alive;
                Ok::<_, std::io::Error>(vec![0u8; 1 << 16])
            }))
        };
        let router = Router::new().route("/in", post(|body: Bytes| async { body })).route("/out", get(endless));
        let listener = crate::net::listener::bind("test", [127, 0, 0, 1].into(), 0).unwrap();
        let (address, (_stop, stopping)) = (listener.local_addr().unwrap(), watch::channel(false));
        tokio::spawn(serve(
            listener,
            router,
            Limits { header_timeout: Duration::from_secs(1), ..Limits::default() },
            stopping,
        ));
        let send = async |request: &str| {
            let mut socket = tokio::net::TcpStream::connect(address).await.unwrap();
            socket.write_all(request.as_bytes()).await.unwrap();
            socket
        };
        let _reader = send("GET /out HTTP/1.1\r\n\r\n").await;
        let mut sender = send("POST /in HTTP/1.1\r\nContent-Length: 9\r\n\r\nhalf").await;
        let both = async {
            let mut response = String::new();
            sender.read_to_string(&mut response).await.unwrap();
            assert!(response.contains("transferred nothing"), "{response}");
            response_dropped.recv().await.unwrap().await.unwrap_err();
        };
        tokio::time::timeout(Duration::from_secs(30), both).await.unwrap();
    }
}
