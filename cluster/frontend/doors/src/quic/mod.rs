//! The listener of the QUIC query protocol, which `cluster/PROTOCOL.md` specifies.

mod connection;
mod parameters;
mod request;
mod response;
mod session;

use cluster_auth::{Authenticator, FairShare};
use cluster_base::net::serve::stopped;
use cluster_base::net::tls::Tls;
use cluster_base::net::udp;
use cluster_broker::Broker;
use cluster_client::protocol::{ALPN, endpoint};
use futures_util::future::{join_all, select_all};
use quinn::crypto::rustls::QuicServerConfig;
use quinn::{Endpoint, Incoming, ServerConfig};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

const CONNECTIONS_MAX: usize = 1024;
/// With this many connections, a new client must first prove its address, so forged packets cannot take all places.
const RETRY_FROM: usize = 128;
/// Unread bytes of a client that has not logged in.
const LOGIN_WINDOW: u32 = 16 << 10;
const DRAIN: Duration = Duration::from_secs(10);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

pub struct Listener(Vec<Endpoint>);

impl Listener {
    /// Must be called inside the runtime that will serve.
    pub fn bind(address: SocketAddr, tls: &Tls) -> io::Result<Listener> {
        Listener::bind_sharded(address, tls, 1)
    }

    /// [`Listener::bind`] with several sockets on the port. A client whose IP address changes must then connect again.
    pub fn bind_sharded(address: SocketAddr, tls: &Tls, sockets: usize) -> io::Result<Listener> {
        let crypto = QuicServerConfig::try_from(tls.config(ALPN)).map_err(io::Error::other)?;
        let mut transport = endpoint::transport(1);
        transport.receive_window(LOGIN_WINDOW.into());
        let mut config = ServerConfig::with_crypto(Arc::new(crypto));
        config.transport_config(Arc::new(transport)).max_incoming(CONNECTIONS_MAX).incoming_buffer_size_total(4 << 20);
        let endpoints =
            udp::bind(address, sockets)?.into_iter().map(|socket| endpoint::over(socket, Some(config.clone())));
        endpoints.collect::<io::Result<_>>().map(Listener)
    }

    async fn accept(&self) -> Option<Incoming> {
        let accepting: Vec<_> = self.0.iter().map(|endpoint| Box::pin(endpoint.accept())).collect();
        select_all(accepting).await.0
    }

    pub fn address(&self) -> io::Result<SocketAddr> {
        self.0[0].local_addr()
    }

    /// Serves until `stop` turns true, then lets running requests finish. With an `authenticator`, login is required.
    pub async fn serve(
        self,
        broker: Arc<Broker>,
        authenticator: Option<Arc<Authenticator>>,
        mut stop: watch::Receiver<bool>,
    ) -> io::Result<()> {
        let mut connections = JoinSet::new();
        let shares = FairShare::new(CONNECTIONS_MAX as u64);
        loop {
            let incoming = tokio::select! {
                incoming = self.accept() => incoming.ok_or_else(|| io::Error::other("the UDP socket failed"))?,
                Some(_) = connections.join_next() => continue,
                () = stopped(&mut stop) => break,
            };
            if connections.len() >= CONNECTIONS_MAX {
                incoming.refuse();
            } else if connections.len() >= RETRY_FROM && !incoming.remote_address_validated() {
                // Always allowed for an address that is not validated.
                let _ = incoming.retry();
            } else {
                let (broker, shares) = (broker.clone(), shares.clone());
                connections.spawn(connection::serve(incoming, broker, authenticator.clone(), shares, stop.clone()));
            }
        }
        let drain = async {
            while !connections.is_empty() {
                tokio::select! {
                    Some(incoming) = self.accept() => incoming.refuse(),
                    _ = connections.join_next() => {}
                }
            }
        };
        let _ = timeout(DRAIN, drain).await;
        for endpoint in &self.0 {
            endpoint.close(connection::STOPPING, connection::STOPPING_REASON.as_bytes());
        }
        let _ = timeout(CLOSE_TIMEOUT, join_all(self.0.iter().map(Endpoint::wait_idle))).await;
        Ok(())
    }
}
