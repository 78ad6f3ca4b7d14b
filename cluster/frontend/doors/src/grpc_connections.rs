//! Connections of a gRPC server, no more than a number at once.

use cluster_auth::{Authenticator, FairShare, Principal, Share};
use cluster_base::net::serve::stopped;
use cluster_base::net::tls::{Socket, Tls};
use cluster_types::sync::lock;
use futures_util::task::AtomicWaker;
use futures_util::{Stream, StreamExt};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpListener;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, Sleep};
use tonic::transport::server::Connected;

#[derive(Clone, Copy)]
pub struct Limits {
    /// More are closed on arrival.
    pub connections: usize,
    /// A connection is closed after a whole period of this length without a [`Peer::begin_call`] in progress.
    pub idle: Option<Duration>,
}

/// A connection that has no user is closed after this long. gRPC clients connect again by themselves.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(60);
const REVOCATION_POLL: Duration = Duration::from_secs(5);
/// Lets a refusal reach its client.
const REFUSAL_GRACE: Duration = Duration::from_millis(200);
/// Time that running calls get after a stop.
const DRAIN: Duration = Duration::from_secs(10);

pub async fn stop_requested(mut stop: watch::Receiver<bool>) {
    stopped(&mut stop).await;
}

/// Runs a server until it ends, or for a limited time after `stop` has turned true.
pub async fn drain(
    serving: impl Future<Output = Result<(), tonic::transport::Error>>,
    stop: watch::Receiver<bool>,
) -> io::Result<()> {
    tokio::select! {
        ended = serving => ended.map_err(io::Error::other),
        () = async {
            stop_requested(stop).await;
            tokio::time::sleep(DRAIN).await;
        } => Ok(()),
    }
}

/// What the calls of one connection know of it.
pub struct Peer {
    pub address: SocketAddr,
    shares: Arc<FairShare>,
    /// Set at the first login; `None` if the user has too many connections.
    share: OnceLock<Option<Share>>,
    latest_login: Mutex<Option<(Arc<Authenticator>, Principal)>>,
    turn: tokio::sync::Mutex<()>,
    /// Whether there was a call in this period. Each running call holds a reference.
    activity: Arc<AtomicBool>,
    is_closed: AtomicBool,
    task: AtomicWaker,
}

impl Peer {
    /// Ends the connection and all its calls.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        self.task.wake();
    }

    fn check_open(&self, context: &Context<'_>) -> io::Result<()> {
        self.task.register(context.waker());
        if self.is_closed.load(Ordering::Acquire) { Err(io::ErrorKind::TimedOut.into()) } else { Ok(()) }
    }

    /// Before the first login, lets one call proceed at a time.
    pub async fn await_turn(&self) -> Option<tokio::sync::MutexGuard<'_, ()>> {
        let turn = self.turn.lock().await;
        self.share.get().is_none().then_some(turn)
    }

    /// The connection is not idle until the result is dropped.
    pub fn begin_call(&self) -> impl Send + use<> {
        self.activity.store(true, Ordering::Relaxed);
        self.activity.clone()
    }

    /// Starts the next period, and returns whether the last one had a call.
    fn take_activity(&self) -> bool {
        let is_busy = Arc::strong_count(&self.activity) > 1;
        self.activity.swap(is_busy, Ordering::Relaxed) || is_busy
    }

    /// Counts the connection for its first user. If that is refused, the connection is closed soon.
    pub fn admit(&self, authenticator: &Arc<Authenticator>, user: &Principal) -> bool {
        *lock(&self.latest_login) = Some((authenticator.clone(), user.clone()));
        self.share.get_or_init(|| self.shares.try_take(Some(user), 1)).is_some()
    }

    fn is_logged_in(&self) -> bool {
        let is_valid = |(authenticator, user): &(Arc<Authenticator>, Principal)| {
            user.refreshed(&authenticator.catalog().snapshot()).is_some()
        };
        matches!(self.share.get(), Some(Some(_))) && lock(&self.latest_login).as_ref().is_some_and(is_valid)
    }
}

pub struct Limited {
    stream: Socket,
    peer: Arc<Peer>,
    /// With login: the connection is closed then, unless it has a valid user.
    expiry: Option<Pin<Box<Sleep>>>,
    /// The length and the end of the current period of [`Limits::idle`].
    idle: Option<(Duration, Pin<Box<Sleep>>)>,
    _permit: OwnedSemaphorePermit,
}

/// Handshakes run concurrently, so that a slow client delays nobody.
pub fn accepted(listener: TcpListener, tls: Option<Tls>, limits: Limits) -> impl Stream<Item = io::Result<Limited>> {
    let handshakes = plain(listener, limits).map(move |connection| encrypt(connection, tls.clone()));
    handshakes.buffer_unordered(limits.connections + 1).filter_map(|connection| std::future::ready(connection.map(Ok)))
}

async fn encrypt(mut connection: Limited, tls: Option<Tls>) -> Option<Limited> {
    if let Some(tls) = tls {
        let accepted = tls.accept(connection.stream, "h2").await;
        connection.stream = accepted.inspect_err(|error| tracing::debug!(%error, "TLS handshake failed")).ok()?;
        connection.expiry = Some(Box::pin(tokio::time::sleep(LOGIN_TIMEOUT)));
    }
    Some(connection)
}

fn plain(listener: TcpListener, limits: Limits) -> impl Stream<Item = Limited> {
    let (permits, shares) = (Arc::new(Semaphore::new(limits.connections)), FairShare::new(limits.connections as u64));
    futures_util::stream::unfold((listener, permits, shares), move |(listener, permits, shares)| async move {
        loop {
            match listener.accept().await {
                Ok((stream, address)) => {
                    let Ok(permit) = permits.clone().try_acquire_owned() else {
                        tracing::debug!(limit = limits.connections, "refused a gRPC connection");
                        continue;
                    };
                    if let Err(error) = stream.set_nodelay(true) {
                        tracing::debug!(%error, "set TCP_NODELAY");
                    }
                    let peer = Arc::new(Peer {
                        address,
                        shares: shares.clone(),
                        share: OnceLock::new(),
                        latest_login: Mutex::default(),
                        turn: Default::default(),
                        activity: Arc::default(),
                        is_closed: AtomicBool::new(false),
                        task: AtomicWaker::new(),
                    });
                    let idle = limits.idle.map(|period| (period, Box::pin(tokio::time::sleep(period))));
                    return Some((
                        Limited { peer, stream: Box::new(stream), expiry: None, idle, _permit: permit },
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
        let Limited { peer, expiry, idle, .. } = &mut *self;
        peer.check_open(context)?;
        if let Some((period, end)) = idle {
            while end.as_mut().poll(context).is_ready() {
                if !peer.take_activity() {
                    return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
                }
                end.as_mut().reset(Instant::now() + *period);
            }
        }
        if let Some(expiry) = expiry {
            let wait = peer.share.get().map(|share| if share.is_some() { REVOCATION_POLL } else { REFUSAL_GRACE });
            if let Some(sooner) = wait.map(|wait| Instant::now() + wait).filter(|at| *at < expiry.deadline()) {
                expiry.as_mut().reset(sooner);
            }
            while expiry.as_mut().poll(context).is_ready() {
                if !peer.is_logged_in() {
                    return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
                }
                expiry.as_mut().reset(Instant::now() + REVOCATION_POLL);
            }
        }
        Pin::new(&mut self.stream).poll_read(context, into)
    }
}

impl AsyncWrite for Limited {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.peer.check_open(context)?;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.peer.check_open(context)?;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
