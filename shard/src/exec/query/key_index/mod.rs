//! Key indexes: for a column that queries look values up in, the segments and rows of each value in the whole table.
//!
//! They are in memory and belong to the node, so they serve every snapshot and routed subset. An index is a few
//! immutable runs. A new segment gets a run of its own before queries see it, and a background thread merges them.

mod column;
mod run;
mod view;

pub(crate) use column::KeyColumn;
pub(crate) use run::{Posting, Run, is_supported, key_of};
pub(crate) use view::{ABSENT, KeyView};

use crate::exec::query::quota::Quota;
use crate::rt::{SegmentCache, Shards, run_on, yield_to_edge};
use crate::source::SegmentHandle;
use crate::{lock, memory};
use flume::RecvTimeoutError;
use run::Source;
use shard_plan::ColumnRef;
use std::any::Any;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(5);
/// As for shards: at a lower priority the slow queries would starve the build that speeds them up.
const NICE: i32 = 5;

/// Counters of a node's key indexes since it started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyIndexStats {
    /// Memory in use now.
    pub bytes: u64,
    /// Scans whose rows or segments a key index found.
    pub lookups: u64,
    /// Builds and merges that were abandoned, usually at the memory limit.
    pub failures: u64,
}

#[derive(Debug)]
enum Request {
    /// At most one per column is queued.
    Cover(Arc<KeyColumn>, Vec<Source>),
    /// Run maintenance, then drop the sender.
    Maintain(flume::Sender<()>),
}

/// What all columns share.
#[derive(Debug)]
struct Context {
    quota: Arc<Quota>,
    requests: flume::Sender<Request>,
    failures: AtomicU64,
}

#[derive(Debug)]
pub(crate) struct KeyIndexes {
    context: Arc<Context>,
    /// By table incarnation.
    tables: Mutex<HashMap<u64, Vec<Arc<KeyColumn>>>>,
    pub lookups: AtomicU64,
}

impl KeyIndexes {
    fn start(shards: &Shards) -> Arc<KeyIndexes> {
        let _uncharged = memory::charge(None);
        let (requests, queue) = flume::unbounded();
        let quota = Quota::new("key indexes", shards.inner.dictionary_bytes);
        let context = Arc::new(Context { quota, requests, failures: 0.into() });
        let all = Arc::new(KeyIndexes { context, tables: Mutex::default(), lookups: 0.into() });
        let (weak, cpus) = (Arc::downgrade(&all), shards.inner.background_cpus.clone());
        let thread = std::thread::Builder::new().name("key-indexes".into());
        if let Err(error) = thread.spawn(move || serve(&weak, &queue, &cpus)) {
            tracing::warn!(%error, "cannot start the thread that builds key indexes; lookups may be slower");
        }
        all
    }

    pub fn column(&self, table_incarnation: u64, column: &ColumnRef) -> Arc<KeyColumn> {
        let mut tables = lock(&self.tables);
        let columns = tables.entry(table_incarnation).or_default();
        let at = columns.iter().position(|known| known.matches(column)).unwrap_or_else(|| {
            columns.push(Arc::new(KeyColumn::new(column, self.context.clone())));
            columns.len() - 1
        });
        columns[at].clone()
    }

    fn maintain(&self, eagerly: bool) {
        let mut idle: Vec<_> = lock(&self.tables).values().flatten().cloned().collect();
        idle.retain(|column| column.maintain(eagerly));
        // A third reference is from a snapshot, whose next query would use the column again.
        let is_unused = |column: &Arc<KeyColumn>| {
            Arc::strong_count(column) == 2 && idle.iter().any(|idle| Arc::ptr_eq(idle, column))
        };
        lock(&self.tables).retain(|_, columns| {
            columns.retain(|column| !is_unused(column));
            !columns.is_empty()
        });
    }
}

impl SegmentCache for KeyIndexes {
    fn segment_opened(&self, segment: &SegmentHandle) {
        let _uncharged = memory::charge(None);
        let columns = lock(&self.tables).get(&segment.key().table_incarnation).cloned();
        columns.iter().flatten().for_each(|column| column.add(segment.source()));
    }
}

/// The background thread. It ends after the shards.
fn serve(indexes: &Weak<KeyIndexes>, queue: &flume::Receiver<Request>, cpus: &[usize]) {
    // The shards have already reported it if the system refuses.
    let _ = (run_on(cpus), yield_to_edge(NICE));
    let mut due = Instant::now() + MAINTENANCE_INTERVAL;
    loop {
        // A steady flow of requests must not put off the erasure of closed segments.
        let request = if Instant::now() < due { queue.recv_deadline(due) } else { Err(RecvTimeoutError::Timeout) };
        let waiter = match request {
            Ok(Request::Cover(column, sources)) => {
                column.cover(&sources);
                continue;
            }
            Ok(Request::Maintain(waiter)) => Some(waiter),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => return,
        };
        let Some(indexes) = indexes.upgrade() else { return };
        indexes.maintain(waiter.is_some());
        due = Instant::now() + MAINTENANCE_INTERVAL;
    }
}

impl Shards {
    pub(crate) fn key_indexes(&self) -> &KeyIndexes {
        let cache: &dyn Any = &**self.inner.key_indexes.get_or_init(|| KeyIndexes::start(self));
        cache.downcast_ref().expect("only this function sets the cache")
    }

    pub fn key_index_stats(&self) -> KeyIndexStats {
        let all = self.key_indexes();
        KeyIndexStats {
            bytes: all.context.quota.used(),
            lookups: all.lookups.load(Relaxed),
            failures: all.context.failures.load(Relaxed),
        }
    }

    /// Blocks until the requested key indexes are built and the keys of closed segments are erased.
    pub fn maintain_key_indexes(&self) {
        let (waiter, done) = flume::bounded(0);
        if self.key_indexes().context.requests.send(Request::Maintain(waiter)).is_ok() {
            let _disconnected = done.recv();
        }
    }
}
