//! The gRPC query service of Pinot's servers, from which Trino and Spark read segments.

mod data_table;
mod messages;
mod service;
mod unread;

use crate::Security;
use crate::grpc_connections::{Limits, accepted, drain, stop_requested};
use cluster_broker::Broker;
use service::{SCANS_MAX, STALL_TIMEOUT, Service};
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Each worker of Trino has one for each catalog.
const CONNECTIONS_MAX: usize = 1024;
/// Trino abandons streams without cancelling them, and only closing their connection frees their buffers. At this age
/// a client is told to use a new one, so that the old one becomes idle.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(600);

/// Serves until `stop` turns true, with TLS and login if `security` is given.
pub async fn serve(
    broker: Arc<Broker>,
    listener: TcpListener,
    security: Option<Security>,
    stop: watch::Receiver<bool>,
) -> std::io::Result<()> {
    let (tls, authenticator) = security.map(|security| (security.tls, security.authenticator)).unzip();
    let limits = Limits { connections: CONNECTIONS_MAX, idle: Some(STALL_TIMEOUT) };
    let connections = accepted(tokio::net::TcpListener::from_std(listener)?, tls, limits);
    let service = Service::new(broker, authenticator);
    let service = tower::service_fn(move |request| service.clone().respond(request));
    let serving = tonic::transport::Server::builder()
        .max_concurrent_streams(SCANS_MAX as u32)
        .max_connection_age(CONNECTION_AGE_MAX)
        .http2_keepalive_interval(Some(Duration::from_secs(60)))
        .serve_with_incoming_shutdown(service, connections, stop_requested(stop.clone()));
    drain(serving, stop).await
}
