//! TLS on accepted TCP connections.

use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The first byte that a TLS client sends.
const HANDSHAKE_RECORD: u8 = 0x16;
const USE_HTTPS: &str = "HTTP/1.1 400 Bad Request\r\ncontent-type: application/json\r\nconnection: close\r\n\r\n\
                         {\"code\":400,\"error\":\"this port requires TLS; use an https:// address\"}";

pub trait Duplex: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Duplex for T {}

/// A connection with or without TLS. Writes need a flush.
pub type Socket = Box<dyn Duplex>;

/// A node's TLS settings for clients.
#[derive(Debug, Clone)]
pub struct Tls(Arc<ServerConfig>);

impl Tls {
    pub fn new(config: ServerConfig) -> Tls {
        Tls(Arc::new(config))
    }

    /// The settings for one ALPN protocol.
    pub fn config(&self, protocol: &str) -> ServerConfig {
        let mut config = ServerConfig::clone(&self.0);
        config.alpn_protocols = vec![protocol.into()];
        config
    }

    pub async fn accept(&self, socket: impl Duplex + 'static, protocol: &str) -> io::Result<Socket> {
        let acceptor = TlsAcceptor::from(Arc::new(self.config(protocol)));
        Ok(Box::new(timeout(HANDSHAKE_TIMEOUT, acceptor.accept(socket)).await??))
    }

    /// Tells a client that sends plain HTTP what to do.
    pub(super) async fn accept_http(&self, mut socket: TcpStream) -> io::Result<Socket> {
        let mut first = [0];
        timeout(HANDSHAKE_TIMEOUT, socket.peek(&mut first)).await??;
        if first == [HANDSHAKE_RECORD] {
            return self.accept(socket, "http/1.1").await;
        }
        socket.write_all(USE_HTTPS.as_bytes()).await?;
        socket.shutdown().await?;
        // Closing with unread input would reset the connection and discard the response.
        timeout(HANDSHAKE_TIMEOUT, tokio::io::copy(&mut socket, &mut tokio::io::sink())).await??;
        Err(io::Error::other("the client did not use TLS"))
    }
}
