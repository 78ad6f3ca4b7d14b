//! Global dictionaries: ids for a column's values that hold across the segments of a table.
//!
//! They belong to the node, so they serve every snapshot and routed subset. A new segment costs one lookup per entry of
//! its own dictionary. Unknown values get the next ids, out of order, until a background rebuild sorts them in.

mod build;
mod column;
mod dictionary;
mod values;

pub(crate) use column::{GlobalColumn, Lookup, Survey};
pub(crate) use dictionary::{Dictionary, Order, SegmentMap};

use crate::exec::query::quota::Quota;
use crate::rt::{SegmentCache, Shards, run_on, yield_to_edge};
use crate::source::SegmentHandle;
use crate::{lock, memory};
use dictionary::Source;
use flume::RecvTimeoutError;
use segfmt::{ColumnSpec, EncodingHint, Value};
use shard_plan::{ColumnRef, Scalar};
use std::any::Any;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(5);
/// As for shards: at a lower priority the slow queries would starve the build that speeds them up.
const NICE: i32 = 5;

/// Counters of a node's global dictionaries since it started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct DictionaryStats {
    /// Memory in use now.
    pub bytes: u64,
    /// Full builds, including rebuilds.
    pub builds: u64,
    /// Builds and extensions that were abandoned, usually at the memory limit.
    pub failures: u64,
    /// Segment dictionary entries that queries had to map themselves.
    pub entries_mapped_by_queries: u64,
    /// Groups of dictionary columns that were merged without a global dictionary.
    pub groups_merged_by_value: u64,
}

#[derive(Debug)]
enum Request {
    /// Make the column's dictionary cover these segments. At most one per column is queued.
    Cover(Arc<GlobalColumn>, Vec<Source>),
    /// Run maintenance, then drop the sender.
    Maintain(flume::Sender<()>),
}

/// What all columns share.
#[derive(Debug)]
struct Context {
    quota: Arc<Quota>,
    requests: flume::Sender<Request>,
    builds: AtomicU64,
    failures: AtomicU64,
    entries_mapped_by_queries: AtomicU64,
}

#[derive(Debug)]
pub(crate) struct GlobalDictionaries {
    context: Arc<Context>,
    /// By table incarnation. Both halves of a hybrid table list the same column.
    tables: Mutex<HashMap<u64, Vec<Arc<GlobalColumn>>>>,
    pub groups_merged_by_value: AtomicU64,
}

impl GlobalDictionaries {
    fn start(shards: &Shards) -> Arc<GlobalDictionaries> {
        let (limit, cpus) = (shards.inner.dictionary_bytes, shards.inner.background_cpus.clone());
        let _uncharged = memory::charge(None);
        let (requests, queue) = flume::unbounded();
        let (builds, failures, entries_mapped_by_queries) = Default::default();
        let context = Arc::new(Context {
            quota: Quota::new("global dictionaries", limit),
            requests,
            builds,
            failures,
            entries_mapped_by_queries,
        });
        let all = Arc::new(GlobalDictionaries { context, tables: Mutex::default(), groups_merged_by_value: 0.into() });
        let weak = Arc::downgrade(&all);
        if let Err(error) =
            std::thread::Builder::new().name("dictionaries".into()).spawn(move || serve(&weak, &queue, &cpus))
        {
            tracing::warn!(%error, "cannot start the thread that builds global dictionaries; GROUP BY may be slower");
        }
        all
    }

    /// The entry for a column of the table that has these segments.
    pub fn column(&self, segments: &[Arc<SegmentHandle>], column: &ColumnRef) -> Arc<GlobalColumn> {
        let mut incarnations: Vec<u64> = segments.iter().map(|segment| segment.key().table_incarnation).collect();
        incarnations.dedup();
        let mut tables = lock(&self.tables);
        let known = incarnations.iter().filter_map(|table| tables.get(table)).flatten().find(|c| c.matches(column));
        let create = || Arc::new(GlobalColumn::new(spec(column), column.default.clone(), self.context.clone()));
        let found = known.cloned().unwrap_or_else(create);
        for table in incarnations {
            let columns = tables.entry(table).or_default();
            if !columns.iter().any(|other| Arc::ptr_eq(other, &found)) {
                columns.push(found.clone());
            }
        }
        found
    }

    fn maintain(&self) {
        let mut tables = lock(&self.tables);
        let mut listed: HashMap<*const GlobalColumn, (Arc<GlobalColumn>, usize)> = HashMap::new();
        for column in tables.values().flatten() {
            listed.entry(Arc::as_ptr(column)).or_insert_with(|| (column.clone(), 1)).1 += 1;
        }
        // Any further reference is from a snapshot, whose table has not changed and so costs no upkeep.
        let expired: Vec<_> = listed
            .extract_if(|_, (column, references)| column.is_idle() && Arc::strong_count(column) == *references)
            .collect();
        tables.retain(|_, columns| {
            columns.retain(|column| listed.contains_key(&Arc::as_ptr(column)));
            !columns.is_empty()
        });
        drop(tables);
        drop(expired);
        listed.values().for_each(|(column, _)| column.maintain());
    }
}

impl SegmentCache for GlobalDictionaries {
    fn segment_opened(&self, segment: &SegmentHandle) {
        let _uncharged = memory::charge(None);
        let columns = lock(&self.tables).get(&segment.key().table_incarnation).cloned();
        columns.iter().flatten().for_each(|column| column.add(segment.source()));
    }
}

/// The background thread. It ends after the shards.
fn serve(dictionaries: &Weak<GlobalDictionaries>, queue: &flume::Receiver<Request>, cpus: &[usize]) {
    // The shards have already reported it if the system refuses.
    let _ = (run_on(cpus), yield_to_edge(NICE));
    let mut due = Instant::now() + MAINTENANCE_INTERVAL;
    loop {
        let _waiter = match queue.recv_deadline(due) {
            Ok(Request::Cover(column, sources)) => {
                column.cover(sources);
                continue;
            }
            Ok(Request::Maintain(waiter)) => Some(waiter),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => return,
        };
        let Some(dictionaries) = dictionaries.upgrade() else { return };
        dictionaries.maintain();
        due = Instant::now() + MAINTENANCE_INTERVAL;
    }
}

/// How encoded copies of a column are written.
fn spec(column: &ColumnRef) -> ColumnSpec {
    let data = column.ty.data;
    let default_null = match &column.default {
        Scalar::Int(v) => Value::Int(*v),
        Scalar::Long(v) => Value::Long(*v),
        Scalar::Timestamp(v) => Value::Timestamp(*v),
        Scalar::Float(v) => Value::Float(*v),
        Scalar::Double(v) => Value::Double(*v),
        Scalar::Boolean(v) => Value::Boolean(*v),
        Scalar::String(v) => Value::String(v.to_string()),
        Scalar::Json(v) => Value::Json(v.to_string()),
        Scalar::BigDecimal(v) => Value::BigDecimal(v.to_vec()),
        Scalar::Bytes(v) => Value::Bytes(v.to_vec()),
        Scalar::Null(_) | Scalar::List(..) => Value::default_null(data, false),
    };
    ColumnSpec {
        encoding: EncodingHint::Dictionary,
        default_null,
        multi_value: column.ty.multi,
        ..ColumnSpec::new(&column.name, data)
    }
}

impl Shards {
    pub(crate) fn dictionaries(&self) -> Arc<GlobalDictionaries> {
        let cache = self.inner.segment_cache.get_or_init(|| GlobalDictionaries::start(self));
        let cache: Arc<dyn Any + Send + Sync> = cache.clone();
        cache.downcast().expect("only this function sets the cache")
    }

    pub fn dictionary_stats(&self) -> DictionaryStats {
        let all = self.dictionaries();
        DictionaryStats {
            bytes: all.context.quota.used(),
            builds: all.context.builds.load(Relaxed),
            failures: all.context.failures.load(Relaxed),
            entries_mapped_by_queries: all.context.entries_mapped_by_queries.load(Relaxed),
            groups_merged_by_value: all.groups_merged_by_value.load(Relaxed),
        }
    }

    /// Blocks until the requested global dictionaries are built and one round of maintenance has run.
    pub fn maintain_dictionaries(&self) {
        let (waiter, done) = flume::bounded(0);
        if self.dictionaries().context.requests.send(Request::Maintain(waiter)).is_ok() {
            let _disconnected = done.recv();
        }
    }
}
