//! Hidden columns: the values of JSON paths that are queried often, encoded like any other column.
//!
//! A query uses one only if all of its segments have it. It then has dictionaries, zone maps and global ids for the path,
//! and reads no document. Each segment holds its own values in memory, so they are erased when it is closed.

mod build;
mod paths;
mod plan;

pub(crate) use plan::PathUse;

use crate::error::Error;
use crate::exec::query::quota::Quota;
use crate::rt::{SegmentCache, Shards, run_on, yield_to_edge};
use crate::source::{HIDDEN_PREFIX, RowSource, SegmentHandle};
use crate::{lock, memory};
use flume::RecvTimeoutError;
use shard_plan::{ColumnRef, Error as PlanError, Expr, Registry, Scalar, expr_text, wire};
use std::any::Any;
use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(5);
/// A column that no query has used for this long is freed. After a failure, none is built for as long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// The paths of one table whose use is counted.
const PATHS_MAX: usize = 256;
/// As for shards: at a lower priority the slow queries would starve the build that speeds them up.
const NICE: i32 = 5;

type Source = Arc<dyn RowSource>;

/// Counters of a node's hidden columns since it started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct HiddenColumnStats {
    /// Memory in use now.
    pub bytes: u64,
    /// Scans that read one instead of documents.
    pub scans: u64,
    /// Builds that were abandoned: at the memory limit, or because the path fails for some row.
    pub failures: u64,
}

/// One path of one table. Dropping it frees its values in all segments.
#[derive(Debug)]
struct HiddenColumn {
    documents: Arc<ColumnRef>,
    /// Of column 0.
    path: Expr,
    encoded_path: Vec<u8>,
    /// No other column of this process gets this name, so nothing that is cached under it can be stale.
    name: Arc<str>,
    reference: ColumnRef,
    used: Mutex<Instant>,
    /// Queries that have read the documents instead, and their rows.
    queries: AtomicU64,
    rows: AtomicU64,
    /// New segments get it when they are opened.
    is_active: AtomicBool,
    is_queued: AtomicBool,
    holders: Mutex<Vec<Weak<dyn RowSource>>>,
}

impl HiddenColumn {
    fn new(documents: &ColumnRef, path: Expr, encoded_path: Vec<u8>) -> HiddenColumn {
        static CREATED: AtomicU64 = AtomicU64::new(0);
        let (ty, text) = (path.ty(), expr_text(&path, std::slice::from_ref(&documents.name)));
        let name = format!("{HIDDEN_PREFIX}{}: {text}", CREATED.fetch_add(1, Relaxed));
        HiddenColumn {
            documents: Arc::new(documents.clone()),
            path,
            encoded_path,
            name: name.as_str().into(),
            reference: ColumnRef { name, ty, nulls: true, default: Scalar::Null(ty) },
            used: Mutex::new(Instant::now()),
            queries: 0.into(),
            rows: 0.into(),
            is_active: false.into(),
            is_queued: false.into(),
            holders: Mutex::default(),
        }
    }

    /// `None` until it has been tried. Then whether the source has the column.
    fn is_in(&self, source: &Source) -> Option<bool> {
        source.hidden_columns().map_or(Some(false), |hidden| hidden.get(&self.name).map(|column| column.is_some()))
    }
}

impl Drop for HiddenColumn {
    fn drop(&mut self) {
        let _uncharged = memory::charge(None);
        for source in lock(&self.holders).iter().filter_map(Weak::upgrade) {
            source.hidden_columns().inspect(|hidden| hidden.remove(&self.name));
        }
    }
}

#[derive(Debug)]
enum Request {
    Build(Vec<Arc<HiddenColumn>>, Vec<Source>),
    /// Run maintenance, then drop the sender.
    Maintain(flume::Sender<()>),
}

/// The paths of all tables of a node.
#[derive(Debug)]
pub(crate) struct JsonPaths {
    registry: Arc<Registry>,
    quota: Arc<Quota>,
    requests: flume::Sender<Request>,
    /// By table incarnation. Both halves of a hybrid table list the same column.
    tables: Mutex<HashMap<u64, Vec<Arc<HiddenColumn>>>>,
    /// When a build last failed for a reason other than the documents.
    failed: Mutex<Option<Instant>>,
    scans: AtomicU64,
    failures: AtomicU64,
}

impl JsonPaths {
    fn start(shards: &Shards) -> Arc<JsonPaths> {
        let _uncharged = memory::charge(None);
        let (requests, queue) = flume::unbounded();
        let all = Arc::new(JsonPaths {
            registry: shards.inner.registry.clone(),
            quota: Quota::new("hidden columns", shards.inner.dictionary_bytes),
            requests,
            tables: Mutex::default(),
            failed: Mutex::default(),
            scans: 0.into(),
            failures: 0.into(),
        });
        let (weak, cpus) = (Arc::downgrade(&all), shards.inner.background_cpus.clone());
        let thread = std::thread::Builder::new().name("hidden-columns".into());
        if let Err(error) = thread.spawn(move || serve(&weak, &queue, &cpus)) {
            tracing::warn!(%error, "cannot start the thread that builds hidden columns; JSON paths may be slower");
        }
        all
    }

    /// The entry for a path of column 0, unless the table has too many.
    fn column(&self, incarnations: &[u64], documents: &ColumnRef, path: Expr) -> Option<Arc<HiddenColumn>> {
        let (encoded, mut tables) = (wire::encode_expr(&path), lock(&self.tables));
        let listed = || incarnations.iter().filter_map(|table| tables.get(table));
        let known = listed().flatten().find(|known| known.encoded_path == encoded && *known.documents == *documents);
        let column = match known {
            Some(column) => column.clone(),
            None if listed().any(|columns| columns.len() >= PATHS_MAX) => return None,
            None => Arc::new(HiddenColumn::new(documents, path, encoded)),
        };
        for table in incarnations {
            let columns = tables.entry(*table).or_default();
            if !columns.iter().any(|other| Arc::ptr_eq(other, &column)) {
                columns.push(column.clone());
            }
        }
        *lock(&column.used) = Instant::now();
        Some(column)
    }

    /// Gives a source the columns that it lacks. Returns false if that has to be tried again.
    fn add(&self, columns: &[Arc<HiddenColumn>], source: &Source) -> bool {
        let _uncharged = memory::charge(None);
        let mut missing: Vec<_> = columns.iter().filter(|column| column.is_in(source).is_none()).collect();
        while let (Some(first), Some(hidden)) = (missing.first().copied(), source.hidden_columns()) {
            let together: Vec<_> = missing.extract_if(.., |column| column.documents == first.documents).collect();
            // Decoding may panic on a mapped file that was truncated. The scan reports that.
            let built =
                catch_unwind(AssertUnwindSafe(|| build::build(&together, &**source, &self.registry, &self.quota)))
                    .unwrap_or_else(|panic| Err(PlanError::Plan(crate::rt::panic_text(&*panic)).into()));
            let built = match built {
                Ok(built) => built,
                Err(Error::Plan(PlanError::WorkLimit)) => return false,
                Err(error) => {
                    self.give_up(&together, &error);
                    return false;
                }
            };
            for (column, (values, memory)) in together.iter().zip(built) {
                self.failures.fetch_add(values.is_none().into(), Relaxed);
                lock(&column.holders).push(Arc::downgrade(source));
                hidden.insert(&column.name, values, Box::new(memory));
            }
        }
        true
    }

    /// Forgets the columns, because values in only some segments are of no use.
    fn give_up(&self, columns: &[&Arc<HiddenColumn>], error: &Error) {
        let column = &columns[0].documents.name;
        tracing::warn!(%column, %error, "cannot store JSON paths as hidden columns; queries read the documents");
        self.failures.fetch_add(1, Relaxed);
        *lock(&self.failed) = Some(Instant::now());
        self.forget(|known| columns.iter().any(|column| Arc::ptr_eq(column, known)));
    }

    fn forget(&self, is_forgotten: impl Fn(&Arc<HiddenColumn>) -> bool) {
        // Freed after the lock is released.
        let mut forgotten = Vec::new();
        lock(&self.tables).retain(|_, columns| {
            forgotten.extend(columns.extract_if(.., |column| is_forgotten(column)));
            !columns.is_empty()
        });
    }

    fn request(&self, mut columns: Vec<Arc<HiddenColumn>>, segments: &[Arc<SegmentHandle>]) {
        let is_backing_off = lock(&self.failed).is_some_and(|at| at.elapsed() < IDLE_TIMEOUT);
        columns.retain(|column| !is_backing_off || column.is_active.load(Relaxed));
        columns.retain(|column| !column.is_queued.swap(true, Relaxed));
        columns.iter().for_each(|column| column.is_active.store(true, Relaxed));
        if !columns.is_empty() {
            let sources = segments.iter().map(|segment| segment.source().clone()).collect();
            // Fails only if the thread could not start, which was logged.
            let _ = self.requests.send(Request::Build(columns, sources));
        }
    }

    fn build(&self, columns: &[Arc<HiddenColumn>], sources: Vec<Source>) {
        // A segment that is closed meanwhile is not held until the end.
        let sources: Vec<_> = sources.into_iter().map(|source| Arc::downgrade(&source)).collect();
        let mut useful = columns.to_vec();
        for source in sources.iter().filter_map(Weak::upgrade) {
            if !self.add(&useful, &source) {
                break;
            }
            useful.retain(|column| column.is_in(&source) == Some(true));
        }
        columns.iter().for_each(|column| column.is_queued.store(false, Relaxed));
    }

    fn maintain(&self) {
        self.forget(|column| lock(&column.used).elapsed() > IDLE_TIMEOUT);
        let columns: Vec<_> = lock(&self.tables).values().flatten().cloned().collect();
        columns.iter().for_each(|column| lock(&column.holders).retain(|source| source.strong_count() > 0));
    }
}

impl SegmentCache for JsonPaths {
    fn segment_opened(&self, segment: &SegmentHandle) {
        let _uncharged = memory::charge(None);
        let mut columns = lock(&self.tables).get(&segment.key().table_incarnation).cloned().unwrap_or_default();
        columns.retain(|column| column.is_active.load(Relaxed));
        self.add(&columns, segment.source());
    }
}

/// The background thread. It ends after the shards.
fn serve(paths: &Weak<JsonPaths>, queue: &flume::Receiver<Request>, cpus: &[usize]) {
    // The shards have already reported it if the system refuses.
    let _ = (run_on(cpus), yield_to_edge(NICE));
    let mut due = Instant::now() + MAINTENANCE_INTERVAL;
    loop {
        let request = queue.recv_deadline(due);
        let Some(paths) = paths.upgrade() else { return };
        let _waiter = match request {
            Ok(Request::Build(columns, sources)) => {
                paths.build(&columns, sources);
                continue;
            }
            Ok(Request::Maintain(waiter)) => Some(waiter),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => return,
        };
        paths.maintain();
        due = Instant::now() + MAINTENANCE_INTERVAL;
    }
}

impl Shards {
    pub(crate) fn json_paths(&self) -> Arc<JsonPaths> {
        let cache: Arc<dyn Any + Send + Sync> = self.inner.json_paths.get_or_init(|| JsonPaths::start(self)).clone();
        cache.downcast().expect("only this function sets the cache")
    }

    pub fn hidden_column_stats(&self) -> HiddenColumnStats {
        let all = self.json_paths();
        HiddenColumnStats {
            bytes: all.quota.used(),
            scans: all.scans.load(Relaxed),
            failures: all.failures.load(Relaxed),
        }
    }

    /// Blocks until the requested hidden columns are built.
    pub fn maintain_hidden_columns(&self) {
        let (waiter, done) = flume::bounded(0);
        if self.json_paths().requests.send(Request::Maintain(waiter)).is_ok() {
            let _disconnected = done.recv();
        }
    }
}
