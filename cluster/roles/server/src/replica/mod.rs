//! Keeps a server's segments equal to its assignment: `plan` decides, `download` copies, this file runs both.

mod backoff;
mod download;
pub mod plan;
mod settings;
mod side_indexes;
mod throttle;

pub use settings::Settings;
pub use throttle::{Permit, Throttles};

use crate::Server;
use cluster_base::crash_point;
use cluster_base::gauges::Gauges;
use cluster_base::rpc::{Link, RpcError};
use cluster_base::tasks::{report_join, report_panic};
use cluster_catalog::state::Subject;
use cluster_catalog::{State, Tombstone};
use cluster_deepstore::{Expected, Objects, PreparedSegment};
use cluster_leaf::SegmentSource;
use cluster_leaf::virtual_columns::SegmentTimes;
use cluster_routing::observed::{Observed, ServerReport};
use cluster_routing::partitions::Freshness;
use cluster_routing::reports;
use cluster_types::sync::lock;
use cluster_types::{Generation, NodeId, SegmentOrdinal, TableIncarnation, error_chain};
use download::Downloader;
use futures_util::FutureExt;
use plan::{Action, Reconciler, Replica, ReplicaId};
use prometheus_client::metrics::counter::Counter;
use shard::SegmentHandle;
use std::collections::{BTreeSet, HashMap};
use std::io;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::{Duration, Instant};
use throttle::Lane;
use tokio::sync::{Notify, oneshot, watch};
use tokio::task::JoinSet;

const DISK_REPORT_INTERVAL: Duration = Duration::from_secs(5);
const LOAD_TASK: &str = "segment-load";

type Handles = HashMap<ReplicaId, Arc<SegmentHandle>>;

/// The segment replicas of one server.
pub struct Replicas {
    node: NodeId,
    files: Arc<Server>,
    downloader: Downloader,
    catalog: watch::Receiver<Arc<State>>,
    reconciler: Mutex<Reconciler>,
    handles: RwLock<Handles>,
    epoch: AtomicU64,
    table_epochs: Mutex<HashMap<TableIncarnation, u64>>,
    started: Instant,
    wake: Notify,
    side_indexes: side_indexes::SideIndexTasks,
    draining: AtomicBool,
    sick: AtomicBool,
    out_of_space: Notify,
    partitions: Mutex<HashMap<(TableIncarnation, u32), Freshness>>,
    reloads: Mutex<Vec<oneshot::Sender<()>>>,
    report: watch::Sender<Arc<ServerReport>>,
    observed: watch::Sender<Arc<Observed>>,
}

impl Replicas {
    /// Opens the assigned segments that are on this disk, which blocks, and starts reporting. [`Replicas::run`] downloads
    /// the others, by way of the folder `scratch`.
    pub fn open(
        files: Arc<Server>,
        objects: Arc<Objects>,
        scratch: PathBuf,
        link: &Arc<dyn Link>,
        catalog: watch::Receiver<Arc<State>>,
        observed: watch::Sender<Arc<Observed>>,
    ) -> Arc<Replicas> {
        let replicas = Arc::new(Replicas {
            node: link.local(),
            files,
            downloader: Downloader::new(objects, catalog.clone(), scratch),
            catalog,
            reconciler: Mutex::new(Reconciler::new(link.local())),
            handles: RwLock::default(),
            epoch: AtomicU64::new(0),
            table_epochs: Mutex::default(),
            started: Instant::now(),
            wake: Notify::new(),
            side_indexes: side_indexes::SideIndexTasks::new(),
            draining: AtomicBool::new(false),
            sick: AtomicBool::new(false),
            out_of_space: Notify::new(),
            partitions: Mutex::default(),
            reloads: Mutex::default(),
            report: watch::Sender::default(),
            observed,
        });
        let loads = replicas.step();
        let assigned: Vec<_> = loads.iter().map(|(replica, _)| replica).collect();
        Server::open_all(&assigned, |replica| {
            // A segment that was assigned while this server was down is not here yet. Only a failed retry is an error.
            let opened = replicas.open_local(replica, false).map_err(|error| error_chain(&error));
            if let Err(reason) = &opened {
                tracing::warn!(segment = %replica.name, %reason, "a segment has no usable local copy yet");
            }
            replicas.record_load(replica, opened);
        });
        reports::record(&replicas.observed, replicas.node, Arc::default());
        replicas.publish();
        reports::serve_verifiable(&**link, replicas.report.subscribe(), replicas.catalog.clone());
        let this = replicas.clone();
        link.serve_json(&reports::RELOAD, move |_, (): ()| {
            let (done, tried) = oneshot::channel();
            lock(&this.reloads).push(done);
            this.wake.notify_one();
            async { tried.await.map_err(|_| RpcError::Failed("the server is stopping".to_owned())) }
        });
        replicas
    }

    pub async fn run(self: Arc<Self>) {
        let (mut catalog, mut loading, mut reloads) = (self.catalog.clone(), JoinSet::new(), Vec::new());
        loop {
            catalog.mark_unchanged();
            while let Some(joined) = loading.try_join_next() {
                report_join(LOAD_TASK, joined);
            }
            let requested = std::mem::take(&mut *lock(&self.reloads));
            if !requested.is_empty() {
                lock(&self.reconciler).retry_now();
                reloads.extend(requested);
            }
            for (replica, suspect) in self.step() {
                loading.spawn(self.clone().run_load(replica, suspect));
            }
            self.publish();
            if loading.is_empty() {
                reloads.drain(..).for_each(|done| done.send(()).unwrap_or_default());
            }
            let wakeup = lock(&self.reconciler).next_wakeup();
            let due = self.started + Duration::from_millis(wakeup.unwrap_or(0));
            tokio::select! {
                changed = catalog.changed() => if changed.is_err() { return },
                Some(joined) = loading.join_next() => { report_join(LOAD_TASK, joined); }
                () = self.wake.notified() => {}
                () = tokio::time::sleep(DISK_REPORT_INTERVAL) => {}
                () = tokio::time::sleep_until(due.into()), if wakeup.is_some() => {}
            }
        }
    }

    pub fn watch_report(&self) -> watch::Receiver<Arc<ServerReport>> {
        self.report.subscribe()
    }

    /// Tells brokers to prefer other replicas.
    pub fn drain(&self) {
        self.draining.store(true, Ordering::Relaxed);
        self.publish();
    }

    /// While a server is sick, brokers prefer other replicas and loads do not wait for it. Blocks.
    pub fn set_sick(&self, sick: bool) {
        if self.sick.swap(sick, Ordering::Relaxed) && !sick {
            lock(&self.reconciler).retry_now();
            self.wake.notify_one();
        }
        self.publish();
    }

    /// Resolves when a download has filled the disk.
    pub async fn out_of_space(&self) {
        self.out_of_space.notified().await;
    }

    /// Closes the table's segments whose files are due for deletion. Fails until they are closed.
    pub fn close_erased(&self, state: &State, table: TableIncarnation) -> io::Result<()> {
        let kept = state.tombstones().filter(|of| of.table == table && of.delete_after_ms > state.log_time_ms());
        let slot = |of: &Arc<Tombstone>| if let Subject::Segment { slot, .. } = of.subject { slot } else { None };
        let mut kept: BTreeSet<_> = kept.filter_map(slot).collect();
        if let Some(table) = state.table(table) {
            kept.extend(table.segments().map(|of| (of.ordinal, of.generation)).chain(table.staged_slots()));
        }
        let is_due = |id: ReplicaId| id.0 == table && !kept.contains(&(id.1, id.2));
        let indexing = self.side_indexes.unfinished().into_iter().filter(|id| is_due(*id)).count();
        let open = indexing + lock(&self.reconciler).retire_now(is_due);
        self.wake.notify_one();
        if open == 0 { Ok(()) } else { Err(io::Error::other("replaced segments are still open")) }
    }

    /// How many assigned segments are not loaded.
    pub fn pending(&self) -> usize {
        lock(&self.reconciler).pending()
    }

    pub fn throttles(&self) -> &Arc<Throttles> {
        &self.downloader.throttles
    }

    pub fn gauges(&self) -> Gauges {
        let (report, mut out) = (self.report.borrow().clone(), Gauges::default());
        let loaded: u64 = report.tables.values().map(|table| table.loaded.len()).sum();
        out.set("replicas_loaded", "Segments that this server has open", &[], loaded as f64);
        out.set("replicas_pending", "Assigned segments that are not loaded", &[], self.pending() as f64);
        if let Some(disk) = report.disk {
            let share = disk.used_bytes as f64 / disk.total_bytes.max(1) as f64;
            out.set("server_disk_used_ratio", "How full the disk of the segments is", &[], share);
        }
        self.throttles().measure(&mut out);
        self.side_indexes.measure(&mut out);
        out
    }

    pub fn downloaded_bytes(&self) -> Counter {
        self.downloader.bytes.clone()
    }

    /// Adds a stream partition to this server's reports, or removes it.
    pub(crate) fn report_partition(&self, table: TableIncarnation, partition: u32, freshness: Option<Freshness>) {
        match freshness {
            Some(freshness) => lock(&self.partitions).insert((table, partition), freshness),
            None => lock(&self.partitions).remove(&(table, partition)),
        };
        self.publish();
    }

    /// Copies a file that is not committed yet.
    pub(crate) async fn download(&self, replica: &Replica) -> io::Result<()> {
        self.downloader.fetch(replica, Lane::New).await
    }

    /// Unloads and deletes what is due, and returns what is to be loaded.
    fn step(&self) -> Vec<(Replica, bool)> {
        let state = self.catalog.borrow().clone();
        let actions = lock(&self.reconciler).step(&state, self.now());
        let mut loads = Vec::new();
        for action in actions {
            match action {
                Action::Load { replica, suspect } => loads.push((replica, suspect)),
                Action::Unload(id) => self.set_handle(id, None),
                Action::Delete(Replica { id: (table, ordinal, generation), key, .. }) => {
                    self.files.remove_local_file(table, ordinal, generation);
                    if let Err(error) = self.files.deep_store.delete(&key) {
                        tracing::warn!(error = %error_chain(&error), "cannot delete a replica that has moved");
                    }
                }
            }
        }
        loads
    }

    /// A panic fails the load, which is then retried like any other.
    async fn run_load(self: Arc<Self>, replica: Replica, suspect: bool) {
        let outcome = AssertUnwindSafe(self.load(&replica, suspect)).catch_unwind().await;
        let opened = outcome.unwrap_or_else(|panic| {
            report_panic(LOAD_TASK, &*panic);
            Err(io::Error::other("the load crashed; see the server's log"))
        });
        self.finish(&replica, opened);
    }

    async fn load(self: &Arc<Self>, replica: &Replica, suspect: bool) -> io::Result<Arc<SegmentHandle>> {
        crash_point::panic_once("replica.load");
        let lane = if lock(&self.reconciler).is_new(replica.id) { Lane::New } else { Lane::Background };
        let _permit = self.throttles().download(lane).await;
        let open = |verify| {
            let (this, replica) = (self.clone(), replica.clone());
            tokio::task::spawn_blocking(move || lane.run(|| this.open_local(&replica, verify)))
        };
        let local = match open(suspect).await? {
            Ok(handle) => return Ok(handle),
            Err(error) => error,
        };
        if !self.catalog.borrow().topology().replicas(replica.id.0, replica.id.1).contains(&self.node) {
            return Err(io::Error::new(io::ErrorKind::Interrupted, "its move was cancelled"));
        }
        if let Err(error) = self.downloader.fetch(replica, lane).await {
            if error.kind() == io::ErrorKind::StorageFull {
                self.out_of_space.notify_one();
            }
            return Err(io::Error::other(format!("{local}; {error}")));
        }
        let _permit = self.throttles().build(lane).await;
        open(false).await?
    }

    fn open_local(&self, replica: &Replica, verify: bool) -> io::Result<Arc<SegmentHandle>> {
        let (table, ordinal, generation) = replica.id;
        let expected = Expected { digest: &replica.digest, bytes: Some(replica.bytes) };
        self.files.open_committed(PreparedSegment { table, ordinal, generation, key: &replica.key }, expected, verify)
    }

    fn finish(&self, replica: &Replica, opened: io::Result<Arc<SegmentHandle>>) {
        let cancelled = opened.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::Interrupted);
        let outcome = opened.map_err(|error| error_chain(&error));
        if let Err(reason) = &outcome
            && !cancelled
        {
            let table = self.catalog.borrow().table(replica.id.0).map(|table| table.name.clone()).unwrap_or_default();
            tracing::error!(%table, segment = %replica.name, %reason, "a segment cannot be served");
        }
        self.record_load(replica, outcome);
    }

    fn record_load(&self, replica: &Replica, outcome: Result<Arc<SegmentHandle>, String>) {
        // Held while the handle is added, so that a report of damage cannot come in between.
        let mut reconciler = lock(&self.reconciler);
        let outcome = outcome.map(|handle| self.set_handle(replica.id, Some(handle)));
        reconciler.finished(replica.id, outcome, self.now());
    }

    /// Adds or removes a handle. The old one is closed outside the lock.
    fn set_handle(&self, id: ReplicaId, handle: Option<Arc<SegmentHandle>>) {
        let _old = {
            let mut handles = self.handles.write().unwrap_or_else(PoisonError::into_inner);
            match handle {
                Some(handle) => handles.insert(id, handle),
                None => handles.remove(&id),
            }
        };
        self.side_indexes.wake.notify_one();
        let mut table_epochs = lock(&self.table_epochs);
        table_epochs.insert(id.0, self.epoch.fetch_add(1, Ordering::Release) + 1);
    }

    fn publish(&self) {
        // Held to the end, so that reports are sent in order.
        let reconciler = lock(&self.reconciler);
        let disk = self.downloader.disk_usage(self.report.borrow().disk);
        let draining = self.draining.load(Ordering::Relaxed) || self.sick.load(Ordering::Relaxed);
        let mut report = ServerReport { draining, disk, ..reconciler.report() };
        for (&(table, partition), freshness) in lock(&self.partitions).iter() {
            report.tables.entry(table).or_default().partitions.insert(partition, *freshness);
        }
        let report = Arc::new(report);
        if *self.report.borrow() != report {
            reports::record(&self.observed, self.node, report.clone());
            self.report.send_replace(report);
        }
    }

    fn now(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }
}

impl SegmentSource for Replicas {
    fn handle(
        &self,
        table: TableIncarnation,
        ordinal: SegmentOrdinal,
        generation: Generation,
    ) -> Option<Arc<SegmentHandle>> {
        self.handles.read().unwrap_or_else(PoisonError::into_inner).get(&(table, ordinal, generation)).cloned()
    }

    fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::Acquire)
    }

    fn table_epoch(&self, table: TableIncarnation) -> u64 {
        lock(&self.table_epochs).get(&table).copied().unwrap_or(0)
    }

    fn segment_times(&self, handle: &SegmentHandle) -> Option<SegmentTimes> {
        let state = self.catalog.borrow().clone();
        SegmentTimes::find(&state, handle).or_else(|| {
            let key = handle.key();
            let id = (TableIncarnation(key.table_incarnation), SegmentOrdinal(key.ordinal), Generation(key.generation));
            let segment = lock(&self.reconciler).last_listed(id)?;
            Some(SegmentTimes::of(&segment))
        })
    }

    fn report_corrupt(&self, error: &shard::Error) {
        let (shard::Error::Segment { file, .. } | shard::Error::Io { file, .. }) = error else { return };
        let mut reconciler = lock(&self.reconciler);
        let handles = self.handles.read().unwrap_or_else(PoisonError::into_inner);
        let damaged = handles.iter().find(|(_, handle)| handle.path().to_string_lossy() == **file);
        let Some((id, handle)) = damaged.map(|(id, handle)| (*id, handle.clone())) else { return };
        drop(handles);
        self.set_handle(id, None);
        tracing::error!(segment = handle.name(), %error, "a scan found a damaged segment");
        reconciler.finished(id, Err(error_chain(error)), self.now());
        drop(reconciler);
        self.publish();
        self.wake.notify_one();
    }
}
