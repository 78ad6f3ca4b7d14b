//! The sockets, threads and limits of one plane.

use crate::credentials::Credentials;
use crate::error::Error;
use crate::tls;
use bytes::Buf;
use cluster_base::net::udp;
use cluster_types::{NodeRole, Plane};
use quinn::{AsyncUdpSocket, Endpoint, EndpointConfig, Runtime as _, TokioRuntime, TransportConfig, VarInt};
use ring::hmac;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::runtime::{Handle, Runtime};

const KEEP_ALIVE: Duration = Duration::from_secs(1);
/// The shorter of the two sides' idle timeouts applies, so the caller chooses it, up to this.
const IDLE_TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// Requested from the kernel, which caps it at `net.core.rmem_max` and `wmem_max`.
const SOCKET_BUFFER_BYTES: usize = 8 << 20;
/// What a peer may use before its certificate is checked.
const INITIAL_CALLS: u32 = 8;
const INITIAL_WINDOW: u32 = 128 << 10;

pub(crate) struct Limits {
    pub name: &'static str,
    /// Concurrent calls from one peer; more wait at the caller. quinn returns credit in batches of an eighth.
    pub calls: u32,
    /// Unread bytes of one call.
    pub call_window: u32,
    /// Unread bytes of all calls on one connection.
    pub connection_window: u32,
    idle_millis: u32,
    threads: usize,
    background: bool,
}

impl Limits {
    pub(crate) fn of(plane: Plane) -> Limits {
        let (name, calls, call_window, connection_window, idle_millis, threads) = match plane {
            Plane::Query => ("query", 5120, 512 << 10, 128 << 20, 10_000, 2),
            Plane::Control => ("control", 1024, 256 << 10, 32 << 20, 5_000, 1),
            Plane::Bulk => ("bulk", 64, 1 << 20, 96 << 20, 10_000, 2),
        };
        Limits { name, calls, call_window, connection_window, idle_millis, threads, background: plane == Plane::Bulk }
    }

    fn transport(&self, calls: u32, window: u32, idle: Duration, keep_alive: Option<Duration>) -> Arc<TransportConfig> {
        let mut config = TransportConfig::default();
        config
            .max_concurrent_bidi_streams(calls.into())
            .max_concurrent_uni_streams(0u32.into())
            .datagram_receive_buffer_size(None)
            .stream_receive_window(self.call_window.into())
            .receive_window(window.into())
            .send_window(self.connection_window.into())
            .max_idle_timeout(Some(VarInt::from_u32(idle.min(IDLE_TIMEOUT_MAX).as_millis() as u32).into()))
            .keep_alive_interval(keep_alive)
            // The default suits the internet and would repeat a lost first packet only after a second.
            .initial_rtt(Duration::from_millis(10));
        Arc::new(config)
    }

    pub(crate) fn caller_transport(&self) -> Arc<TransportConfig> {
        self.transport(0, self.connection_window, Duration::from_millis(self.idle_millis.into()), Some(KEEP_ALIVE))
    }

    /// Tolerates at least `silence`, and sends only as many keep-alives as that needs.
    pub(crate) fn quiet_transport(&self, silence: Duration) -> Arc<TransportConfig> {
        let idle = silence.clamp(Duration::from_millis(self.idle_millis.into()), IDLE_TIMEOUT_MAX);
        self.transport(0, self.connection_window, idle, Some(idle * 2 / 5))
    }
}

/// Transfers yield to queries, but only mildly: embedded streams and forwarded requests share their plane.
fn lower_priority() {
    const NICE: i32 = 5;
    // On Linux this affects only the calling thread.
    if rustix::process::getpriority_process(None).is_ok_and(|nice| nice < NICE)
        && let Err(error) = rustix::process::setpriority_process(None, NICE)
    {
        tracing::warn!(%error, "segment transfers keep normal priority and may delay queries");
    }
}

/// A runtime that may be dropped in async code.
pub(crate) struct Threads(Option<Runtime>);

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

#[derive(Clone)]
pub(crate) struct PlaneEndpoint {
    /// One for each socket on the port.
    pub endpoints: Vec<Endpoint>,
    pub client: quinn::ClientConfig,
    pub port: u16,
    pub runtime: Handle,
    /// Gone once the port is free.
    pub sockets: Vec<Weak<dyn AsyncUdpSocket>>,
    _threads: Arc<Threads>,
}

impl PlaneEndpoint {
    /// Runs on `shared` if given, otherwise on threads of its own.
    pub(crate) fn bind(
        plane: Plane,
        address: SocketAddr,
        credentials: &Credentials,
        shared: Option<Handle>,
        socket_count: usize,
    ) -> Result<PlaneEndpoint, Error> {
        let limits = Limits::of(plane);
        let failed = |source| Error::Bind { plane: limits.name, address, source };
        let (server, client) = quic_configs(plane, credentials)?;

        let bound = udp::bind(address, socket_count).map_err(failed)?;
        let port = bound[0].local_addr().map_err(failed)?.port();

        let (runtime, threads) = match shared {
            Some(runtime) => (runtime, Threads(None)),
            None => {
                let on_start: fn() = if limits.background { lower_priority } else { || () };
                let runtime = tokio::runtime::Builder::new_multi_thread()
                    .worker_threads(limits.threads)
                    .thread_name(format!("quic-{}", limits.name))
                    .on_thread_start(on_start)
                    .enable_all()
                    .build()
                    .map_err(failed)?;
                (runtime.handle().clone(), Threads(Some(runtime)))
            }
        };
        let _entered = runtime.enter();
        let mut endpoints = Vec::new();
        let mut sockets = Vec::new();
        for socket in bound {
            let options = socket2::SockRef::from(&socket);
            options.set_recv_buffer_size(SOCKET_BUFFER_BYTES).map_err(failed)?;
            options.set_send_buffer_size(SOCKET_BUFFER_BYTES).map_err(failed)?;
            let socket = TokioRuntime.wrap_udp_socket(socket).map_err(failed)?;
            sockets.push(Arc::downgrade(&socket));
            let config = endpoint_config(credentials, limits.name);
            let mut endpoint =
                Endpoint::new_with_abstract_socket(config, Some(server.clone()), socket, Arc::new(TokioRuntime))
                    .map_err(failed)?;
            endpoint.set_default_client_config(client.clone());
            endpoints.push(endpoint);
        }
        Ok(PlaneEndpoint { endpoints, client, port, runtime: runtime.clone(), sockets, _threads: Arc::new(threads) })
    }
}

/// The endpoint that receives the packets of `peer`.
pub(crate) fn endpoint_for(endpoints: &[Endpoint], peer: SocketAddr) -> Endpoint {
    endpoints[udp::socket_for(peer.ip(), endpoints.len())].clone()
}

pub(crate) fn quic_configs(
    plane: Plane,
    credentials: &Credentials,
) -> Result<(quinn::ServerConfig, quinn::ClientConfig), Error> {
    let limits = Limits::of(plane);
    let admits_joiners = plane == Plane::Control && credentials.identity().roles.contains(NodeRole::Controller);
    let mut server = tls::server(credentials, admits_joiners)?;
    server
        .transport_config(limits.transport(INITIAL_CALLS, INITIAL_WINDOW, IDLE_TIMEOUT_MAX, None))
        .max_incoming(1024)
        .incoming_buffer_size_total(4 << 20);
    let mut client = tls::client(credentials.policy().fingerprints()?, Some(credentials))?;
    client.transport_config(limits.caller_transport());
    Ok((server, client))
}

/// Both keys survive a restart, so the new process recognises packets meant for the old one and answers with a stateless
/// reset. Without that, peers would wait for the idle timeout.
fn endpoint_config(credentials: &Credentials, plane: &str) -> EndpointConfig {
    let reset_key = credentials.key().derive(&format!("stateless reset {plane}"));
    let id_key = credentials.key().derive(&format!("connection id {plane}")).as_ref().get_u64();
    let mut config = EndpointConfig::new(Arc::new(hmac::Key::new(hmac::HMAC_SHA256, reset_key.as_ref())));
    config
        .cid_generator(move || Box::new(quinn_proto::HashedConnectionIdGenerator::from_key(id_key)))
        .min_reset_interval(Duration::from_micros(100));
    config
}
