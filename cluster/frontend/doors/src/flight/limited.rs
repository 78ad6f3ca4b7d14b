//! Connections of a gRPC server, no more than a number at once.

use cluster_auth::{FairShare, Principal, Share};
use cluster_base::net::tls::{Socket, Tls};
use futures_util::{Stream, StreamExt};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpListener;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, Sleep};
use tonic::transport::server::Connected;

/// Connections at once; more are closed on arrival.
const CONNECTIONS: usize = 256;

/// A connection that has no user is closed after this long. gRPC clients connect again by themselves.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(60);
/// Lets a refusal reach its client.
const REFUSAL_GRACE: Duration = Duration::from_millis(200);

/// What the calls of one connection know of it.
pub struct Peer {
    pub address: SocketAddr,
    shares: Arc<FairShare>,
    /// Set at the first login; `None` if the user has too many connections.
    share: OnceLock<Option<Share>>,
}

impl Peer {
    /// Counts the connection for its first user. If that is refused, the connection is closed soon.
    pub fn admit(&self, user: &Principal) -> bool {
        self.share.get_or_init(|| self.shares.try_take(Some(user), 1)).is_some()
    }
}

pub struct Limited {
    stream: Socket,
    peer: Arc<Peer>,
    /// With login, until a user is admitted.
    expiry: Option<Pin<Box<Sleep>>>,
    _permit: OwnedSemaphorePermit,
}

/// Handshakes run concurrently, so that a slow client delays nobody.
pub fn accepted(listener: TcpListener, tls: Option<Tls>) -> impl Stream<Item = io::Result<Limited>> {
    let handshakes = plain(listener).map(move |connection| encrypt(connection, tls.clone()));
    handshakes.buffer_unordered(CONNECTIONS + 1).filter_map(|connection| std::future::ready(connection.map(Ok)))
}

async fn encrypt(mut connection: Limited, tls: Option<Tls>) -> Option<Limited> {
    if let Some(tls) = tls {
        let accepted = tls.accept(connection.stream, "h2").await;
        connection.stream = accepted.inspect_err(|error| tracing::debug!(%error, "TLS handshake failed")).ok()?;
        connection.expiry = Some(Box::pin(tokio::time::sleep(LOGIN_TIMEOUT)));
    }
    Some(connection)
}

fn plain(listener: TcpListener) -> impl Stream<Item = Limited> {
    let (permits, shares) = (Arc::new(Semaphore::new(CONNECTIONS)), FairShare::new(CONNECTIONS as u64));
    futures_util::stream::unfold((listener, permits, shares), |(listener, permits, shares)| async move {
        loop {
            match listener.accept().await {
                Ok((stream, address)) => {
                    let Ok(permit) = permits.clone().try_acquire_owned() else {
                        tracing::debug!(limit = CONNECTIONS, "refused a Flight SQL connection");
                        continue;
                    };
                    if let Err(error) = stream.set_nodelay(true) {
                        tracing::debug!(%error, "set TCP_NODELAY");
                    }
                    let peer = Arc::new(Peer { address, shares: shares.clone(), share: OnceLock::new() });
                    return Some((
                        Limited { peer, stream: Box::new(stream), expiry: None, _permit: permit },
                        (listener, permits, shares),
                    ));
                }
                // Out of descriptors, or the peer is gone already.
                Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        }
    })
}

impl Connected for Limited {
    type ConnectInfo = Arc<Peer>;

    fn connect_info(&self) -> Arc<Peer> {
        self.peer.clone()
    }
}

impl AsyncRead for Limited {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let is_admitted = self.peer.share.get().map(Option::is_some);
        if let Some(expiry) = self.expiry.as_mut().filter(|_| is_admitted != Some(true)) {
            if is_admitted == Some(false) {
                let deadline = expiry.deadline().min(Instant::now() + REFUSAL_GRACE);
                expiry.as_mut().reset(deadline);
            }
            if expiry.as_mut().poll(context).is_ready() {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
        }
        Pin::new(&mut self.stream).poll_read(context, into)
    }
}

impl AsyncWrite for Limited {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
