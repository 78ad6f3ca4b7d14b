//! Sockets and QUIC settings.

use quinn::crypto::rustls::QuicClientConfig;
use quinn::{Connection, Endpoint, EndpointConfig, MtuDiscoveryConfig, TokioRuntime, TransportConfig, VarInt};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

/// For paths with jumbo frames. quinn sends ten datagrams per system call, and together they must stay below 64 KiB.
const DATAGRAM_BYTES_MAX: u16 = 6_500;
/// The kernel caps this at `net.core.rmem_max` and `wmem_max`.
const SOCKET_BUFFER_BYTES: usize = 4 << 20;
const STREAM_WINDOW: u32 = 1 << 20;
const IDLE_MILLIS: u32 = 30_000;
const KEEP_ALIVE: Duration = Duration::from_secs(5);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Settings under which the peer may have `requests` streams open.
pub fn transport(requests: u32) -> TransportConfig {
    let mut discovery = MtuDiscoveryConfig::default();
    discovery.upper_bound(DATAGRAM_BYTES_MAX);
    let mut config = TransportConfig::default();
    config
        .max_concurrent_bidi_streams(requests.into())
        .max_concurrent_uni_streams(0u32.into())
        .datagram_receive_buffer_size(None)
        .stream_receive_window(STREAM_WINDOW.into())
        .max_idle_timeout(Some(VarInt::from_u32(IDLE_MILLIS).into()))
        .mtu_discovery_config(Some(discovery));
    config
}

/// Must be called inside a Tokio runtime.
pub fn bind(address: SocketAddr, server: Option<quinn::ServerConfig>) -> io::Result<Endpoint> {
    over(UdpSocket::bind(address)?, server)
}

/// [`bind`] with a socket that is already bound.
pub fn over(socket: UdpSocket, server: Option<quinn::ServerConfig>) -> io::Result<Endpoint> {
    let options = socket2::SockRef::from(&socket);
    options.set_recv_buffer_size(SOCKET_BUFFER_BYTES)?;
    options.set_send_buffer_size(SOCKET_BUFFER_BYTES)?;
    let mut config = EndpointConfig::default();
    config.max_udp_payload_size(DATAGRAM_BYTES_MAX).map_err(io::Error::other)?;
    Endpoint::new(config, server, socket, Arc::new(TokioRuntime))
}

/// Completes the QUIC handshake with `HOST:PORT`, without sending HELLO.
pub async fn connect(address: &str, ca_pem: &[u8]) -> io::Result<(Endpoint, Connection)> {
    let config = &client_config(ca_pem)?;
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    let attempt = |remote: SocketAddr| {
        Box::pin(async move {
            let any: IpAddr =
                if remote.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
            let endpoint = bind(SocketAddr::new(any, 0), None)?;
            let connection = endpoint.connect_with(config.clone(), remote, host).map_err(io::Error::other)?.await?;
            Ok::<_, io::Error>((endpoint, connection))
        })
    };
    // A closed UDP port is silent, so all addresses of the host are tried at once.
    let attempts: Vec<_> = tokio::net::lookup_host(address).await?.map(attempt).collect();
    if attempts.is_empty() {
        return Err(io::Error::other(format!("{host} has no address")));
    }
    match tokio::time::timeout(CONNECT_TIMEOUT, futures_util::future::select_ok(attempts)).await {
        Ok(connected) => Ok(connected?.0),
        Err(_) => {
            let message = "no response; check that this is the broker's --quic-port and that UDP is allowed";
            Err(io::Error::new(io::ErrorKind::TimedOut, message))
        }
    }
}

fn client_config(ca_pem: &[u8]) -> io::Result<quinn::ClientConfig> {
    let mut roots = rustls::RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(ca_pem) {
        roots.add(certificate.map_err(io::Error::other)?).map_err(io::Error::other)?;
    }
    if roots.is_empty() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "the CA file holds no PEM certificate"));
    }
    #[allow(deprecated, reason = "ring is the only cryptography library in the build")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut tls = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(io::Error::other)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    tls.alpn_protocols = vec![super::ALPN.into()];
    let mut transport = transport(0);
    transport.keep_alive_interval(Some(KEEP_ALIVE));
    let mut config = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).map_err(io::Error::other)?));
    config.transport_config(Arc::new(transport));
    Ok(config)
}
