//! PostgreSQL's protocol: the accept loop, and what all its connections share.
//!
//! ```text
//!   socket ── session ──┬── command: SET, BEGIN, cursors        of the connection
//!                       ├── catalog ── cluster-pgcatalog        pg_catalog, information_schema
//!                       └── broker                              everything else
//! ```

mod catalog;
mod command;
mod decode;
mod encode;
mod error;
mod login;
mod prepared;
mod queries;
mod rows;
mod session;
mod settings;
mod startup;
mod wire;

use crate::Security;
use cluster_base::net::serve::stopped;
use cluster_broker::Broker;
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::net::TcpListener;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::JoinSet;

/// Connections at once; more wait in the kernel's queue.
const CONNECTIONS: usize = 256;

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
        })
    }

    /// Serves until `stop` turns true, then lets queries in flight end.
    pub async fn serve(self: Arc<Self>, listener: TcpListener, mut stop: watch::Receiver<bool>) -> std::io::Result<()> {
        let listener = tokio::net::TcpListener::from_std(listener)?;
        let permits = Arc::new(Semaphore::new(CONNECTIONS));
        let mut connections = JoinSet::new();
        loop {
            let accepted = tokio::select! {
                biased;
                () = stopped(&mut stop) => break,
                accepted = async {
                    let permit = permits.clone().acquire_owned().await;
                    (permit, listener.accept().await)
                } => accepted,
            };
            let (Ok(permit), Ok((stream, _))) = accepted else {
                // Out of descriptors, or the peer is gone already.
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            };
            let (door, stop) = (self.clone(), stop.clone());
            connections.spawn(async move {
                let _permit = permit;
                if let Err(error) = session::run(stream, door, stop).await {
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
        self.connections.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts rows that wait for their client; `None` where others' take all the room.
    fn wait(self: &Arc<Self>, bytes: usize) -> Option<Waiting> {
        let before = self.waiting.fetch_add(bytes, Ordering::Relaxed);
        let waiting = Waiting { door: self.clone(), bytes };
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
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.door.waiting.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
