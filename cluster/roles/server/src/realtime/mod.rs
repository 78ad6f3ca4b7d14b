//! Consumes the stream partitions that the catalog assigns to this server.
//!
//! ```text
//!   stream ─▶ fetcher ─▶ consumer ─▶ upsert ─▶ consuming segment ─▶ view ─▶ queries
//!                           └─ seal ─▶ catalog ─▶ segments ─▶ commit ─▶ file
//! ```
//!
//! Uncommitted rows exist only in memory and in the stream, from which a restart reads them again.

mod arrivals;
mod commit;
mod consumer;
mod consuming;
mod dead_letters;
mod definition;
mod erase;
mod error;
mod fetcher;
mod invariants;
mod lag;
mod metrics;
mod partition;
mod readiness;
mod seal;
mod segments;
mod stall;
mod timeline;
mod upsert;
mod valid_rows;
mod view;

pub use partition::Services;
pub(crate) use partition::table_dir;
pub(crate) use upsert::key_index_columns;

use cluster_base::gauges::OnScrape;
use cluster_base::metrics::Metrics;
use cluster_base::rpc::{Request, RpcError, from_json, to_json};
use cluster_base::tasks::Task;
use cluster_catalog::State;
use cluster_catalog::deleted_rows::Cutoff;
use cluster_catalog::realtime::{Seal, partition_ordinal};
use cluster_leaf::dead_letters::{DeadLetter, READ};
use cluster_leaf::deleted_rows::READS_FILES;
use cluster_leaf::protocol::{ExecuteHeader, Failure, PartitionRead};
use cluster_routing::observed::SegmentSet;
use cluster_routing::partitions::{Freshness, PARTITION_STATUS, PartitionStatus};
use cluster_types::sync::lock;
use cluster_types::{Generation, TableIncarnation};
use futures_util::{StreamExt, TryStreamExt, stream};
use metrics::Families;
use partition::Partition;
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};
use view::Pinned;

/// How long a query waits for a server whose catalog is older than the broker's.
const READ_PATIENCE: Duration = Duration::from_millis(500);
/// How long the last view of a partition that moved away serves brokers that still route here.
const RETIRE_AFTER: Duration = Duration::from_secs(10);
const TICK: Duration = Duration::from_secs(1);
/// The least time between two copies of a partition's dead letters from its other replicas.
const COPY_INTERVAL: Duration = Duration::from_secs(30);

struct Running {
    partition: Arc<Partition>,
    consumer: thread::JoinHandle<()>,
    retired: Option<Instant>,
    copied_dead_letters: Option<Instant>,
}

/// The partition consumers of one server.
pub struct Consumers {
    services: Arc<Services>,
    metrics: Families,
    /// `None` once the server stops.
    running: Mutex<Option<BTreeMap<(TableIncarnation, u32), Running>>>,
    /// The catalog at the last `reconcile`.
    reconciled: Mutex<Option<Arc<State>>>,
}

impl Consumers {
    pub fn start(services: Services, metrics: &mut Metrics) -> Arc<Consumers> {
        let (services, families) = (Arc::new(services), Families::register(metrics));
        let running = Mutex::new(Some(BTreeMap::new()));
        let consumers = Arc::new(Consumers { services, metrics: families, running, reconciled: Mutex::default() });
        let measured = Arc::downgrade(&consumers);
        metrics.collect(OnScrape(move || measured.upgrade().map(|this| this.lag_gauges()).unwrap_or_default()));
        consumers.reconcile();
        consumers.serve();
        consumers.serve_valid_rows();
        crate::rewrite::serve(&consumers.services);
        let this = consumers.clone();
        let task = Task::new("consumer-assignment").until(move || this.is_stopping());
        let this = consumers.clone();
        consumers.services.runtime.spawn(task.restart_on_failure(move || this.clone().follow_catalog()));
        consumers
    }

    async fn follow_catalog(self: Arc<Self>) {
        let mut states = self.services.states.clone();
        while !matches!(tokio::time::timeout(TICK, states.changed()).await, Ok(Err(_))) {
            self.reconcile();
        }
    }

    fn is_stopping(&self) -> bool {
        lock(&self.running).is_none() || self.services.states.has_changed().is_err()
    }

    pub fn stop(&self) {
        let running = lock(&self.running).take().unwrap_or_default();
        running.values().for_each(|running| running.partition.stop());
        let started = Instant::now();
        for Running { consumer, partition, .. } in running.into_values() {
            consumer.thread().unpark();
            consumer.join().unwrap_or_default();
            // A fetcher's last poll may need the runtime, which shuts down next.
            while Arc::strong_count(&partition.fetchers) > 1 && started.elapsed() < TICK {
                thread::sleep(Duration::from_millis(5));
            }
        }
    }

    pub fn statuses(&self) -> Vec<PartitionStatus> {
        let running = lock(&self.running);
        let assigned = running.iter().flat_map(BTreeMap::values).filter(|running| running.retired.is_none());
        assigned.map(|running| running.partition.status()).collect()
    }

    /// How many partitions cannot answer queries yet.
    pub fn loading(&self) -> usize {
        self.statuses().iter().filter(|status| status.freshness == Freshness::Loading).count()
    }

    /// Pins the rows that a request wants from partitions.
    pub(crate) async fn pin(&self, header: &ExecuteHeader) -> Result<Pinned, Failure> {
        let (mut pinned, mut missing, started) = (Pinned::default(), SegmentSet::default(), Instant::now());
        for read in &header.partitions {
            while self.try_pin(header.table, *read, header.skip_upsert, &mut pinned).is_none() {
                if started.elapsed() >= READ_PATIENCE {
                    if !std::mem::replace(&mut pinned.accepts_replaced, true) {
                        continue;
                    }
                    missing.insert(partition_ordinal(read.partition), Generation(0));
                    break;
                }
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        }
        if missing.is_empty() {
            return Ok(pinned);
        }
        Err(Failure::Missing { segments: missing, reason: "the partition is still loading".to_owned() })
    }

    pub(crate) fn try_pin(
        &self,
        table: TableIncarnation,
        read: PartitionRead,
        skip_upsert: bool,
        pinned: &mut Pinned,
    ) -> Option<()> {
        let view = self.partition(table, read.partition)?.view.load_full()?;
        let state = self.services.state();
        view.can_hide_deleted(&state, state.table(table)?, read).then_some(())?;
        view.pin(read, skip_upsert, state.table(table)?, &*self.services.replicas, pinned)
    }

    fn partition(&self, table: TableIncarnation, id: u32) -> Option<Arc<Partition>> {
        Some(lock(&self.running).as_ref()?.get(&(table, id))?.partition.clone())
    }

    /// Starts, stops and wakes consumers.
    fn reconcile(&self) {
        let (state, node) = (self.services.state(), self.services.link.local());
        let is_assigned = |table, id| state.table(table).is_some() && state.consumers(table, id).contains(&node);
        let mut running = lock(&self.running);
        let Some(running) = running.as_mut() else { return };
        let before = lock(&self.reconciled).replace(state.clone());
        // Before a restart, or from another replica, queries may have seen uncommitted rows.
        let was_served = |table, id| before.as_ref().is_none_or(|before| !before.consumers(table, id).is_empty());
        running.retain(|&(table, id), running| {
            if running.retired.is_none() && !is_assigned(table, id) {
                running.partition.stop();
                self.metrics.remove(&running.partition.metrics);
                running.retired = Some(Instant::now());
            }
            running.consumer.thread().unpark();
            let may_be_read = state.table(table).is_some() && !is_assigned(table, id);
            running.retired.is_none_or(|at| may_be_read && at.elapsed() < RETIRE_AFTER)
        });
        for table in state.tables() {
            for id in table.stream().partitions().map(|partition| partition.id) {
                if running.contains_key(&(table.incarnation, id)) || !is_assigned(table.incarnation, id) {
                    continue;
                }
                let partition = Partition::new(self.services.clone(), table, id, self.metrics.add(&table.name, id));
                match Running::start(Arc::new(partition), was_served(table.incarnation, id)) {
                    Ok(started) => drop(running.insert((table.incarnation, id), started)),
                    Err(error) => {
                        tracing::error!(table = %table.name, partition = id, %error, "cannot start a consumer")
                    }
                }
            }
        }
        running.values_mut().for_each(Running::copy_dead_letters_if_due);
    }

    fn serve(self: &Arc<Self>) {
        let (link, this) = (&self.services.link, self.clone());
        link.serve_json(&PARTITION_STATUS, move |_, table: Option<TableIncarnation>| {
            let mut statuses = this.statuses();
            statuses.retain(|status| table.is_none_or(|table| table == status.table));
            async { Ok(statuses) }
        });
        let this = self.clone();
        link.serve_json(&seal::RESCUE, move |_, seal: Seal| {
            let partition = this.partition(seal.table, seal.partition);
            async move { Ok(partition.is_some_and(|partition| seal::rescue(&partition, &seal))) }
        });
        let this = self.clone();
        link.serve_json(&READS_FILES, move |_, (table, cutoffs): (TableIncarnation, Vec<Cutoff>)| {
            std::future::ready(Ok(this.reads_files(table, &cutoffs)))
        });
        let services = self.services.clone();
        let read_dead_letters = move |request: Request| {
            let dir = from_json(&request.body).map(|(table, partition)| services.partition_dir(table, partition));
            let files = async move {
                let dir = dir?;
                let files = tokio::task::spawn_blocking(move || dead_letters::read(&dir)).await;
                let files =
                    files.map_err(io::Error::from).flatten().map_err(|error| RpcError::Failed(error.to_string()))?;
                Ok::<_, RpcError>(stream::iter(files.map(Ok)))
            };
            stream::once(files).try_flatten().boxed()
        };
        link.serve(&READ, Arc::new(read_dead_letters));
    }
}

impl Running {
    fn start(partition: Arc<Partition>, recovering: bool) -> io::Result<Running> {
        let owned = partition.clone();
        let consumer =
            thread::Builder::new().name("consume".to_owned()).spawn(move || consumer::run(&owned, recovering))?;
        let owned = partition.clone();
        let task = Task::new("segment-commit")
            .until(move || owned.is_stopped() || owned.services.states.has_changed().is_err());
        let owned = partition.clone();
        partition.services.runtime.spawn(task.restart_on_failure(move || commit::run(owned.clone())));
        Ok(Running { partition, consumer, retired: None, copied_dead_letters: None })
    }

    fn copy_dead_letters_if_due(&mut self) {
        if self.copied_dead_letters.is_some_and(|at| at.elapsed() < COPY_INTERVAL)
            || !self.partition.lacks_dead_letters.swap(false, Ordering::Relaxed)
        {
            return;
        }
        self.copied_dead_letters = Some(Instant::now());
        let partition = self.partition.clone();
        self.partition.services.runtime.spawn(async move {
            if let Err(error) = copy_dead_letters(&partition).await {
                tracing::warn!(table = %partition.table_name, partition = partition.id, %error, "cannot copy dead letters yet");
                partition.lacks_dead_letters.store(true, Ordering::Relaxed);
            }
        });
    }
}

async fn copy_dead_letters(partition: &Arc<Partition>) -> io::Result<()> {
    let services = &partition.services;
    for peer in partition.peers(&services.state()) {
        let frames = services.link.call(peer, &READ, to_json(&(partition.table, partition.id)), Some(COPY_INTERVAL));
        let files: Vec<_> = frames.try_collect().await.map_err(io::Error::other)?;
        if files.iter().all(|file| file.is_empty()) {
            continue;
        }
        let partition = partition.clone();
        let store = move || {
            let mut stored = lock(&partition.dead_letters);
            let redact = erase::redactor(&partition.services.state(), partition.table, partition.id);
            stored.append(files.iter().flat_map(|file| DeadLetter::parse_lines(file)).map(redact))?;
            drop(stored);
            dead_letters::sync(&partition.dir())
        };
        tokio::task::spawn_blocking(store).await??;
    }
    Ok(())
}
