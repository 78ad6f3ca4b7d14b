//! PostgreSQL's protocol: the accept loop, and what all its connections share.
//!
//! ```text
//!   socket ── session ──┬── command: SET, BEGIN, cursors        of the connection
//!                       ├── catalog ── cluster-pgcatalog        pg_catalog, information_schema
//!                       └── broker                              everything else
//! ```

mod catalog;
mod command;
mod copy;
mod decode;
mod dialect;
mod encode;
mod error;
mod literals;
mod login;
mod prepared;
mod queries;
mod rows;
mod session;
mod settings;
mod spill;
mod startup;
mod wire;

use crate::Security;
use cluster_auth::{FairShare, Principal, Share};
use cluster_base::net::serve::stopped;
use cluster_broker::Broker;
use cluster_types::sync::lock;
use error::{PgError, no_room};
use rows::Rows;
use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore, oneshot, watch};
use tokio::task::JoinSet;

/// Connections at once; more are refused.
const CONNECTIONS: usize = 256;

/// Sockets that have yet to send a startup message or a cancel request; one more closes the oldest.
const STARTING_MAX: usize = 512;

/// Cursors may keep this many times as much on disk as in memory.
const SPILL_FACTOR: usize = 32;

/// Time that queries in flight get to end after a stop.
const DRAIN: Duration = Duration::from_secs(10);

pub struct Postgres {
    broker: Arc<Broker>,
    security: Option<Security>,
    /// Connections by the number and the secret that a request to cancel names.
    connections: Mutex<HashMap<(i32, i32), Arc<Cancel>>>,
    numbers: AtomicU64,
    /// Bytes of rows that clients have asked for and not fetched.
    waiting: AtomicUsize,
    waiting_max: usize,
    spilled: AtomicUsize,
    spill_directory: OnceLock<PathBuf>,
    slots: Arc<Semaphore>,
    connection_shares: Arc<FairShare>,
    waiting_shares: Arc<FairShare>,
    spilled_shares: Arc<FairShare>,
}

/// How another connection stops this one's query.
#[derive(Debug, Default)]
struct Cancel {
    /// Counts the requests.
    asked: AtomicU64,
    told: Notify,
}

impl Postgres {
    /// `waiting_max`: bytes of answers that open cursors may hold together.
    pub fn new(broker: Arc<Broker>, waiting_max: usize) -> Arc<Postgres> {
        Postgres::with_security(broker, waiting_max, None)
    }

    /// Requires TLS and login if `security` is given.
    pub fn with_security(broker: Arc<Broker>, waiting_max: usize, security: Option<Security>) -> Arc<Postgres> {
        Arc::new(Postgres {
            broker,
            security,
            connections: Mutex::default(),
            numbers: AtomicU64::new(0),
            waiting: AtomicUsize::new(0),
            waiting_max,
            spilled: AtomicUsize::new(0),
            spill_directory: OnceLock::new(),
            slots: Arc::new(Semaphore::new(CONNECTIONS)),
            connection_shares: FairShare::new(CONNECTIONS as u64),
            waiting_shares: FairShare::new(waiting_max as u64),
            spilled_shares: FairShare::new(waiting_max.saturating_mul(SPILL_FACTOR) as u64),
        })
    }

    /// Lets cursors that do not fit in memory move to `directory`. The first call decides.
    pub fn spilling_to(self: Arc<Self>, directory: PathBuf) -> Arc<Postgres> {
        self.spill_directory.get_or_init(|| directory);
        self
    }

    /// Serves until `stop` turns true, then lets queries in flight end.
    pub async fn serve(self: Arc<Self>, listener: TcpListener, mut stop: watch::Receiver<bool>) -> std::io::Result<()> {
        let listener = tokio::net::TcpListener::from_std(listener)?;
        let mut starting: VecDeque<oneshot::Sender<()>> = VecDeque::new();
        let mut connections = JoinSet::new();
        loop {
            let accepted = tokio::select! {
                biased;
                () = stopped(&mut stop) => break,
                accepted = listener.accept() => accepted,
            };
            let Ok((stream, _)) = accepted else {
                // Out of descriptors, or the peer is gone already.
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            };
            starting.retain(|socket| !socket.is_closed());
            if starting.len() >= STARTING_MAX {
                starting.pop_front();
            }
            let (keep, evicted) = oneshot::channel();
            starting.push_back(keep);
            let (door, stop) = (self.clone(), stop.clone());
            connections.spawn(async move {
                if let Err(error) = session::run(stream, door, evicted, stop).await {
                    tracing::debug!(%error, "a PostgreSQL connection ended");
                }
            });
            while connections.try_join_next().is_some() {}
        }
        drop(listener);
        let _ = tokio::time::timeout(DRAIN, async { while connections.join_next().await.is_some() {} }).await;
        Ok(())
    }

    /// Numbers a connection, with a secret that cannot be guessed.
    fn enter(self: &Arc<Self>) -> Entry {
        let number = self.numbers.fetch_add(1, Ordering::Relaxed);
        // Keys of a hasher are random.
        let secret = RandomState::new().hash_one(number);
        let key = ((number % i32::MAX as u64) as i32 + 1, secret as i32);
        let cancel = Arc::new(Cancel::default());
        self.lock().insert(key, cancel.clone());
        Entry { door: self.clone(), key, cancel }
    }

    fn cancel(&self, key: (i32, i32)) {
        if let Some(cancel) = self.lock().get(&key) {
            cancel.asked.fetch_add(1, Ordering::SeqCst);
            cancel.told.notify_waiters();
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<(i32, i32), Arc<Cancel>>> {
        // Each change is one insert or remove.
        lock(&self.connections)
    }

    /// Keeps the rows of an open cursor in memory if they fit, otherwise on disk.
    async fn hold(self: &Arc<Self>, user: Option<&Principal>, rows: &mut Rows) -> Result<Waiting, PgError> {
        // Half of the memory is left for the current pages of spilled cursors.
        let roomy = self.waiting.load(Ordering::Relaxed) + rows.bytes() <= self.waiting_max / 2;
        let batches = if roomy || rows.bytes() <= spill::PAGE_BYTES { Vec::new() } else { rows.batches() };
        let Some(directory) = self.spill_directory.get().filter(|_| !batches.is_empty()).cloned() else {
            return self.wait(user, rows.bytes()).ok_or_else(no_room);
        };
        let mut waiting = self.wait(user, spill::PAGE_BYTES).ok_or_else(no_room)?;
        waiting.spilled = batches.iter().map(spill::value_bytes).sum();
        let others = self.spilled.fetch_add(waiting.spilled, Ordering::Relaxed);
        if others + waiting.spilled > self.waiting_max.saturating_mul(SPILL_FACTOR) {
            return Err(no_room());
        }
        waiting.shares.push(self.spilled_shares.try_take(user, waiting.spilled as u64).ok_or_else(no_room)?);
        let file = tokio::task::spawn_blocking(move || spill::SpillFile::write(&directory, &batches)).await;
        let file = file.map_err(|error| PgError::new("XX000", error.to_string()))?.map_err(|error| {
            PgError::new("58030", format!("cannot spill a cursor: {error}"))
                .hint("free disk space or select fewer rows")
        })?;
        rows.read_from(file);
        Ok(waiting)
    }

    /// Counts rows that wait for their client; `None` where others' take all the room.
    fn wait(self: &Arc<Self>, user: Option<&Principal>, bytes: usize) -> Option<Waiting> {
        let shares = vec![self.waiting_shares.try_take(user, bytes as u64)?];
        let before = self.waiting.fetch_add(bytes, Ordering::Relaxed);
        let waiting = Waiting { door: self.clone(), bytes, spilled: 0, shares };
        (before.saturating_add(bytes) <= self.waiting_max).then_some(waiting)
    }
}

/// A connection's place among the others.
struct Entry {
    door: Arc<Postgres>,
    key: (i32, i32),
    cancel: Arc<Cancel>,
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.door.lock().remove(&self.key);
    }
}

struct Waiting {
    door: Arc<Postgres>,
    bytes: usize,
    spilled: usize,
    shares: Vec<Share>,
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.door.spilled.fetch_sub(self.spilled, Ordering::Relaxed);
        self.door.waiting.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
