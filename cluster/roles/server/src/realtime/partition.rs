//! What the consumer, the committer and the queries of one partition share.

use super::consuming::Sealed;
use super::dead_letters::DeadLetters;
use super::error::Result;
use super::journal::Journal;
use super::metrics::PartitionMetrics;
use super::peers::RequiredOffset;
use super::pool::Pool;
use super::recovery::Visibility;
use super::release::Releases;
use super::suspension::LastCheck;
use super::view::{PinCache, View};
use crate::replica::Replicas;
use arc_swap::ArcSwapOption;
use cluster_base::rpc::Link;
use cluster_catalog::realtime::{ReadOffset, RealtimeChange};
use cluster_catalog::{Body, CatalogClient, Command, Rejection, State};
use cluster_deepstore::Objects;
use cluster_ingest::TransformPlanner;
use cluster_routing::partitions::{Freshness, PartitionStatus};
use cluster_stream::Streams;
use cluster_types::sync::lock;
use cluster_types::{NodeId, TableIncarnation};
use shard::Shards;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::Waker;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};

/// The parts of a node that consumers use.
pub struct Services {
    pub link: Arc<dyn Link>,
    pub catalog: Arc<dyn CatalogClient>,
    pub states: watch::Receiver<Arc<State>>,
    pub replicas: Arc<Replicas>,
    pub objects: Arc<Objects>,
    pub streams: Streams,
    pub planner: Arc<dyn TransformPlanner>,
    pub shards: Shards,
    /// The data directory's folder of segments.
    pub segments_dir: PathBuf,
    /// Where segments are built.
    pub scratch: PathBuf,
    pub runtime: Handle,
}

impl Services {
    pub(super) fn state(&self) -> Arc<State> {
        self.states.borrow().clone()
    }

    pub(super) fn partition_dir(&self, table: TableIncarnation, partition: u32) -> PathBuf {
        table_dir(&self.segments_dir, table).join(partition.to_string())
    }

    /// Losing to another replica is no error: the catalog then shows what it decided.
    pub(super) async fn propose(&self, change: RealtimeChange) -> Result<()> {
        let catalog = self.catalog.clone();
        let propose = move || catalog.propose(Command::new(catalog.operation(), Body::Realtime(change)));
        match tokio::task::spawn_blocking(propose).await? {
            Ok(_) | Err(cluster_catalog::Error::Rejected(Rejection::Conflict { .. })) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

/// Holds a table's journals, dead letters and upsert snapshots.
pub(crate) fn table_dir(segments_dir: &Path, table: TableIncarnation) -> PathBuf {
    segments_dir.join(table.0.to_string()).join("partitions")
}

pub(super) struct Partition {
    pub services: Arc<Services>,
    pub table: TableIncarnation,
    pub table_name: String,
    pub id: u32,
    /// Empty while the partition loads.
    pub view: ArcSwapOption<View>,
    pub pinned: PinCache,
    /// Wakes the queries that wait for a newer view.
    pub published: Notify,
    pub journal: Arc<Journal>,
    pub visibility: Mutex<Visibility>,
    /// Offsets that other replicas have shown to queries. A view must reach them to answer, even if those replicas fail.
    pub peer_offsets: Mutex<BTreeMap<NodeId, RequiredOffset>>,
    pub last_check: LastCheck,
    /// The last offset that a query needed and this replica lacked.
    pub wanted_offset: Mutex<Option<ReadOffset>>,
    /// It cannot tell whether it has all rows, and has stopped advancing.
    pub is_incomplete: AtomicBool,
    /// Waiting for further rows is pointless.
    pub is_stalled: AtomicBool,
    /// What the committer may build.
    pub sealed: watch::Sender<Vec<Arc<Sealed>>>,
    pub dead_letters: Mutex<DeadLetters>,
    /// Other replicas may have dead letters of offsets that this one did not read.
    pub lacks_dead_letters: AtomicBool,
    /// Segments with a lower sequence are to be sealed as soon as they have messages.
    pub seal_before: AtomicU64,
    pub releases: Releases,
    pub commit_error: Mutex<Option<String>>,
    pub metrics: PartitionMetrics,
    /// Set by the consumer's first step.
    pub consumer: OnceLock<Waker>,
    pub fetch_pool: Arc<Pool>,
    /// Each fetcher holds a clone.
    pub fetchers: Arc<()>,
    status: Mutex<PartitionStatus>,
    stopped: AtomicBool,
}

impl Partition {
    pub fn new(
        services: Arc<Services>,
        table: &cluster_catalog::Table,
        id: u32,
        metrics: PartitionMetrics,
        journal: Arc<Journal>,
        fetch_pool: Arc<Pool>,
    ) -> Partition {
        let status = PartitionStatus {
            table: table.incarnation,
            partition: id,
            freshness: Freshness::Loading,
            offset: table.stream().partition(id).map_or(0, |partition| partition.first_open().start.offset),
            end_offset: None,
            rows: 0,
            memory_bytes: 0,
            last_consumed_ms: None,
            last_message_ms: None,
            stalled: None,
        };
        services.replicas.report_partition(table.incarnation, id, Some(status.freshness));
        Partition {
            dead_letters: Mutex::new(DeadLetters::new(services.partition_dir(table.incarnation, id))),
            services,
            table: table.incarnation,
            table_name: table.name.clone(),
            id,
            view: ArcSwapOption::empty(),
            pinned: Default::default(),
            published: Notify::new(),
            journal,
            visibility: Mutex::default(),
            peer_offsets: Mutex::default(),
            last_check: LastCheck::new(),
            wanted_offset: Mutex::default(),
            is_incomplete: AtomicBool::new(false),
            is_stalled: AtomicBool::new(false),
            sealed: watch::Sender::default(),
            lacks_dead_letters: AtomicBool::new(true),
            seal_before: AtomicU64::new(0),
            releases: Releases::default(),
            commit_error: Mutex::default(),
            metrics,
            consumer: OnceLock::new(),
            fetch_pool,
            fetchers: Arc::default(),
            status: Mutex::new(status),
            stopped: AtomicBool::new(false),
        }
    }

    /// Runs the consumer's next step.
    pub fn wake(&self) {
        if let Some(consumer) = self.consumer.get() {
            consumer.wake_by_ref();
        }
    }

    pub fn dir(&self) -> PathBuf {
        self.services.partition_dir(self.table, self.id)
    }

    /// The other replicas that are up.
    pub fn peers(&self, state: &State) -> Vec<NodeId> {
        let is_up = |id: &NodeId| state.topology().node(*id).is_some_and(|node| node.up);
        self.other_replicas(state).into_iter().filter(is_up).collect()
    }

    pub fn status(&self) -> PartitionStatus {
        let mut status = lock(&self.status).clone();
        let reasons = status.stalled.take().into_iter().chain(lock(&self.commit_error).clone());
        status.stalled = reasons.reduce(|first, second| format!("{first}; {second}"));
        status
    }

    pub fn update_status(&self, change: impl FnOnce(&mut PartitionStatus)) {
        let mut status = lock(&self.status);
        let (freshness, was_stalled) = (status.freshness, status.stalled.is_some());
        change(&mut status);
        if let Some(reason) = status.stalled.as_ref().filter(|_| !was_stalled) {
            tracing::warn!(table = %self.table_name, partition = self.id, %reason, "consumption is stalled");
        }
        if status.freshness != freshness && !self.is_stopped() {
            self.services.replicas.report_partition(self.table, self.id, Some(status.freshness));
        }
    }

    /// The last view stays readable.
    pub fn stop(&self) {
        let _no_report_in_between = lock(&self.status);
        self.stopped.store(true, Ordering::Relaxed);
        self.services.replicas.report_partition(self.table, self.id, None);
        self.wake();
        // Wakes the committer.
        self.sealed.send_modify(|_| ());
    }

    pub fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }
}
