//! Tracks whether an HTTP connection is waiting for its client, and ends waits that last too long.

use super::tls::Socket;
use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

/// The longest stall while others wait for the memory that the connection may hold.
const STALL_UNDER_PRESSURE: Duration = Duration::from_secs(2);
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const BUSY: u64 = u64::MAX;

static START: LazyLock<Instant> = LazyLock::new(Instant::now);
static PRESSURE_UNTIL_MS: AtomicU64 = AtomicU64::new(0);

fn now_ms() -> u64 {
    START.elapsed().as_millis() as u64
}

/// Closes the connections that have been stalled in a request body or a response for two seconds.
pub fn shed_stalled_clients() {
    PRESSURE_UNTIL_MS.store(now_ms() + 2 * CHECK_INTERVAL.as_millis() as u64, Ordering::Relaxed);
}

/// Completes when a transfer has waited too long for its client: after `limit`, or sooner if others need its memory.
pub async fn stall_deadline(limit: Duration) -> io::Error {
    let mut timer = StallTimer { limit, running: None };
    std::future::poll_fn(|context| timer.poll_expired(context)).await
}

pub(super) struct Activity {
    waiting_since_ms: AtomicU64,
}

impl Activity {
    pub fn new() -> Arc<Activity> {
        Arc::new(Activity { waiting_since_ms: AtomicU64::new(now_ms()) })
    }

    pub fn set_busy(&self) {
        self.waiting_since_ms.store(BUSY, Ordering::Relaxed);
    }

    pub fn set_waiting(&self) {
        self.waiting_since_ms.store(now_ms(), Ordering::Relaxed);
    }

    fn is_busy(&self) -> bool {
        self.waiting_since_ms.load(Ordering::Relaxed) == BUSY
    }

    /// Zero while the node works on a request.
    pub fn idle_time(&self) -> Duration {
        Duration::from_millis(now_ms().saturating_sub(self.waiting_since_ms.load(Ordering::Relaxed)))
    }
}

/// Times a transfer that makes no progress. It sets no timer until one stalls.
struct StallTimer {
    limit: Duration,
    running: Option<(Instant, Pin<Box<Sleep>>)>,
}

impl StallTimer {
    fn poll_expired(&mut self, context: &mut Context<'_>) -> Poll<io::Error> {
        let (since, timer) =
            self.running.get_or_insert_with(|| (Instant::now(), Box::pin(tokio::time::sleep(CHECK_INTERVAL))));
        loop {
            ready!(timer.as_mut().poll(context));
            let (stalled, pressed) = (since.elapsed(), now_ms() < PRESSURE_UNTIL_MS.load(Ordering::Relaxed));
            if stalled >= self.limit || (pressed && stalled >= STALL_UNDER_PRESSURE) {
                tracing::info!(seconds = stalled.as_secs(), "closing the connection of a stalled client");
                let message = format!("the client transferred nothing for {} s", stalled.as_secs());
                return Poll::Ready(io::Error::new(io::ErrorKind::TimedOut, message));
            }
            timer.as_mut().reset(tokio::time::Instant::now() + CHECK_INTERVAL);
        }
    }
}

/// A request body that fails when the client stops sending it.
pub(super) struct TimedBody {
    body: Incoming,
    activity: Arc<Activity>,
    stall: StallTimer,
}

impl TimedBody {
    pub fn new(body: Incoming, activity: Arc<Activity>, limit: Duration) -> TimedBody {
        TimedBody { body, activity, stall: StallTimer { limit, running: None } }
    }
}

impl Body for TimedBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) {
            self.stall.running = None;
            self.activity.set_busy();
            return Poll::Ready(frame.map(|frame| frame.map_err(io::Error::other)));
        }
        if self.stall.running.is_none() {
            self.activity.set_waiting();
        }
        self.stall.poll_expired(context).map(|error| Some(Err(error)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A socket whose writes fail when the client stops reading.
pub(super) struct TimedSocket {
    socket: Socket,
    activity: Arc<Activity>,
    stall: StallTimer,
}

impl TimedSocket {
    pub fn new(socket: Socket, activity: Arc<Activity>, limit: Duration) -> TimedSocket {
        TimedSocket { socket, activity, stall: StallTimer { limit, running: None } }
    }

    fn timed<T>(&mut self, outcome: Poll<io::Result<T>>, context: &mut Context<'_>) -> Poll<io::Result<T>> {
        if outcome.is_ready() { outcome } else { self.stall.poll_expired(context).map(Err) }
    }
}

impl AsyncRead for TimedSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(context, buffer)
    }
}

impl AsyncWrite for TimedSocket {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write_vectored(context, slices);
        if written.is_ready() {
            self.stall.running = None;
            if !self.activity.is_busy() {
                self.activity.set_waiting();
            }
        }
        self.timed(written, context)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.socket).poll_flush(context);
        self.timed(flushed, context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let closed = Pin::new(&mut self.socket).poll_shutdown(context);
        self.timed(closed, context)
    }
}
