//! Runs the leaf plans that brokers send.

mod admission;
mod batch;
mod plans;
mod response;
mod snapshots;

use crate::realtime::Consumers;
use crate::replica::Throttles;
use admission::{Admission, Permit};
use bytes::Bytes;
use cluster_auth::Requester;
use cluster_base::rpc::{Frames, Handler, Link, Method, Request, from_json, to_json};
use cluster_base::vitals;
use cluster_catalog::Table;
use cluster_leaf::counters::{Counter, Counters};
use cluster_leaf::deleted_rows::DeletedRows;
use cluster_leaf::metadata::{ColumnStatistics, SegmentDetails};
use cluster_leaf::protocol::{
    self, AggregateMode, ConsumingStats, ExecuteHeader, ExecuteRequest, Failure, MetadataRequest, MinOffsets,
    PartitionOffsets, PartitionRead,
};
use cluster_leaf::{SegmentSource, StreamSource, user_memory, virtual_columns};
use cluster_routing::observed::SegmentSet;
use cluster_types::{ErrorCode, Generation, SegmentOrdinal};
use futures_util::{StreamExt, TryStreamExt, stream};
use plans::PlanCache;
use response::Response;
use serde::Serialize;
use serde::de::DeserializeOwned;
use shard::memory::Budget;
use shard::{CancelToken, LeafRequest, SegmentHandle, Shards, SpillSpace, TableSnapshot};
use shard_plan::LeafPlan;
use snapshots::SnapshotCache;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The longest time that the snapshot cache keeps an unloaded segment open.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
const METADATA_SEGMENTS_PER_FRAME: usize = 16;
/// How long a scan waits for this server's catalog to list a segment that the broker already sees.
const CATALOG_TIMEOUT: Duration = Duration::from_millis(500);
const CATALOG_POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, Clone)]
pub struct LeafLimits {
    /// Requests that run at once.
    pub queries_max: usize,
    /// Memory of one request.
    pub query_memory_bytes: u64,
    /// Memory of the process; requests wait when it is nearly used up.
    pub memory_bytes: u64,
    pub spill: Arc<SpillSpace>,
}

pub struct LeafServer {
    source: Arc<dyn SegmentSource>,
    shards: Shards,
    limits: LeafLimits,
    admission: Admission,
    plans: PlanCache,
    snapshots: SnapshotCache,
    deleted: DeletedRows,
    throttles: std::sync::OnceLock<Arc<Throttles>>,
    consumers: std::sync::OnceLock<Arc<Consumers>>,
    counters: Counters,
    requests: Counter,
    sent_bytes: Counter,
}

/// The rows that a request reads, and its right to run.
struct Pinned {
    parts: Vec<Arc<TableSnapshot>>,
    consuming: Option<ConsumingStats>,
    offsets: PartitionOffsets,
    permit: Permit,
    budget: Arc<Budget>,
}

impl LeafServer {
    /// Registers the leaf methods on `link`.
    pub fn serve(link: &dyn Link, source: Arc<dyn SegmentSource>, shards: Shards, limits: LeafLimits) -> Arc<Self> {
        serve_metadata(link, &protocol::STATISTICS, source.clone(), |handle, column: &String| {
            ColumnStatistics::of(handle, column)
        });
        serve_metadata(link, &protocol::DESCRIBE, source.clone(), |handle, with_columns: &bool| {
            SegmentDetails::of(handle, *with_columns)
        });
        let mut counters = Counters::default();
        let server = Arc::new(LeafServer {
            admission: Admission::new(limits.queries_max, limits.memory_bytes),
            plans: PlanCache::default(),
            throttles: Default::default(),
            consumers: Default::default(),
            snapshots: SnapshotCache::new(source.clone()),
            deleted: DeletedRows::default(),
            requests: counters.add("leaf_requests", "Leaf requests received from brokers"),
            sent_bytes: counters.add("leaf_sent_bytes", "Bytes of leaf responses sent to brokers"),
            source,
            shards,
            limits,
            counters,
        });
        link.serve(&protocol::EXECUTE, server.clone().handler());
        let batches = server.clone();
        link.serve(&protocol::EXECUTE_BATCH, Arc::new(move |request| batches.clone().respond_to_batch(request.body)));
        server
    }

    /// Handles [`protocol::EXECUTE`].
    pub fn handler(self: Arc<Self>) -> Handler {
        Arc::new(move |request| self.clone().respond(request.body))
    }

    /// Releases cached snapshots whose segments were unloaded. Never returns.
    pub async fn run(self: Arc<Self>) {
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            self.snapshots.sweep();
            if let Some(consumers) = self.consumers.get() {
                self.deleted.sweep(&consumers.state());
                consumers.sweep_pinned();
            }
        }
    }

    /// Requests that are queued, running or sending their response.
    pub fn in_flight(&self) -> usize {
        self.admission.in_flight()
    }

    /// Lets background work back off when scans get slower.
    pub fn report_latency_to(&self, throttles: Arc<Throttles>) {
        self.throttles.get_or_init(|| throttles);
    }

    /// Lets requests read stream partitions.
    pub fn serve_partitions_of(&self, consumers: Arc<Consumers>) {
        self.consumers.get_or_init(|| consumers);
    }

    pub fn metrics(&self) -> Counters {
        self.counters.clone()
    }

    fn respond(self: Arc<Self>, body: Bytes) -> Frames {
        self.requests.inc();
        let sent_bytes = self.sent_bytes.clone();
        let execute = async move {
            let (started, response) = (Instant::now(), self.execute(body).await);
            self.observe_scan(started.elapsed());
            response.map(Response::into_frames)
        };
        let frames = stream::once(execute).try_flatten();
        let send = move |frame: Result<Bytes, Failure>| {
            let frame = frame.unwrap_or_else(protocol::encode_failure);
            sent_bytes.inc_by(frame.len() as u64);
            Ok(frame)
        };
        frames.map(send).boxed()
    }

    /// Dropping the future cancels the scan.
    async fn execute(&self, body: Bytes) -> Result<Response, Failure> {
        let started = Instant::now();
        let (ExecuteRequest { header, plan, params }, min_offsets, compresses, user) =
            ExecuteRequest::decode_with_user(body)?;
        let plan = self.plans.resolve(header.plan_hash, plan)?;
        let snapshot = self.snapshots.get(header.table, header.cache_version, &header.segments)?;
        let pinned = self.admit(&header, user.as_ref(), snapshot, &min_offsets, started).await?;
        Ok(self.scan(&header, plan, params, pinned, started).await?.compressed(compresses))
    }

    /// Adds the rows of stream partitions to the request's segments, hides deleted rows, and waits for a slot.
    async fn admit(
        &self,
        header: &ExecuteHeader,
        user: Option<&Requester>,
        snapshot: Arc<TableSnapshot>,
        min_offsets: &MinOffsets,
        started: Instant,
    ) -> Result<Pinned, Failure> {
        let mut parts = vec![snapshot];
        let mut consuming = None;
        let mut offsets = Vec::new();
        let starting = || Failure::Unavailable("the server is starting".to_owned());
        if header.last_delete.is_some() {
            self.consumers.get().ok_or_else(starting)?.await_delete(header).await?;
        }
        if !header.partitions.is_empty() {
            let pinned = self.consumers.get().ok_or_else(starting)?.pin(header, min_offsets).await?;
            (offsets, consuming) = (pinned.offsets, Some(pinned.stats));
            parts.extend(pinned.parts);
        }
        if let Some(consumers) = self.consumers.get() {
            let state = consumers.state();
            for part in &mut parts {
                *part = self.deleted.hide_until(&state, header.table, header.last_delete, part.clone());
            }
        }
        let permit = self.admission.admit(user, started + Duration::from_micros(header.remaining_micros)).await?;
        let limit = self.limits.query_memory_bytes.min(user.map_or(u64::MAX, |user| user.memory_bytes));
        let budget = Budget::with_disk(limit, &self.limits.spill);
        if let Some(user) = user {
            budget.join(&user_memory::group_of(user));
        }
        Ok(Pinned { parts, consuming, offsets, permit, budget })
    }

    async fn scan(
        &self,
        header: &ExecuteHeader,
        plan: Arc<LeafPlan>,
        params: Bytes,
        Pinned { mut parts, consuming, offsets, permit, budget }: Pinned,
        started: Instant,
    ) -> Result<Response, Failure> {
        let mut waited = Duration::ZERO;
        while let Err(reason) = virtual_columns::attach(&plan, &mut parts, |handle| self.source.segment_times(handle)) {
            if waited >= CATALOG_TIMEOUT {
                return Err(Failure::Unavailable(reason));
            }
            tokio::time::sleep(CATALOG_POLL_INTERVAL).await;
            waited += CATALOG_POLL_INTERVAL;
        }
        let request = LeafRequest {
            whole: header.mode == AggregateMode::Final || plan.options.top.is_some(),
            plan,
            params: protocol::decode_params(params)?.into(),
            snapshot: parts[0].clone(),
            deadline: started + Duration::from_micros(header.remaining_micros),
            budget,
            cancel: CancelToken::new(),
            profile: header.profile,
        };
        let run = self.shards.run_extended(request.clone(), parts[1..].to_vec(), header.mode == AggregateMode::Partial);
        let result = run.await.map_err(|error| self.classify(error, &parts))?;
        vitals::record_request(
            vitals::request_class(header.plan_hash, result.stats.total_docs, result.stats.num_docs_scanned),
            started,
        );
        Response::new(&request, header.mode, result, consuming, offsets, self.shards.registry(), permit)
    }

    fn classify(&self, error: shard::Error, parts: &[Arc<TableSnapshot>]) -> Failure {
        let reason = cluster_types::error_chain(&error);
        match &error {
            shard::Error::Io { file, .. } | shard::Error::Segment { file, .. } => {
                self.source.report_corrupt(&error);
                let damaged =
                    parts.iter().flat_map(|part| &part.segments).find(|handle| handle.path().as_os_str() == &**file);
                let Some(key) = damaged.map(|handle| handle.key()) else { return Failure::Unavailable(reason) };
                let mut segments = SegmentSet::default();
                segments.insert(SegmentOrdinal(key.ordinal), Generation(key.generation));
                Failure::Missing { segments, reason }
            }
            shard::Error::Stopping => Failure::Unavailable(reason),
            shard::Error::Plan(error) => error.clone().into(),
            shard::Error::Memory { .. } => Failure::query(ErrorCode::ServerResourceLimitExceeded, reason),
            shard::Error::Deadline { .. } => Failure::query(ErrorCode::ExecutionTimeout, reason),
            _ => Failure::query(ErrorCode::QueryExecution, reason),
        }
    }
}

impl StreamSource for LeafServer {
    fn pin(
        &self,
        table: &Table,
        segments: &SegmentSet,
        partitions: &[PartitionRead],
        skip_upsert: bool,
        cache: bool,
    ) -> Option<(Arc<TableSnapshot>, ConsumingStats)> {
        let pinned = self.pin_at_least(table, segments, partitions, skip_upsert, cache, &MinOffsets::default())?;
        Some((pinned.0, pinned.1))
    }

    fn pin_at_least(
        &self,
        table: &Table,
        segments: &SegmentSet,
        partitions: &[PartitionRead],
        skip_upsert: bool,
        cache: bool,
        min: &MinOffsets,
    ) -> Option<(Arc<TableSnapshot>, ConsumingStats, PartitionOffsets)> {
        let (parts, stats, offsets) = self.pin_parts(table, segments, partitions, skip_upsert, cache, min)?;
        let added = parts[1..].iter().flat_map(|part| part.segments.iter().cloned());
        Some((parts[0].extended(added.collect()), stats, offsets))
    }

    fn pin_parts(
        &self,
        table: &Table,
        segments: &SegmentSet,
        partitions: &[PartitionRead],
        skip_upsert: bool,
        cache: bool,
        min: &MinOffsets,
    ) -> Option<(Vec<Arc<TableSnapshot>>, ConsumingStats, PartitionOffsets)> {
        let snapshot = self.snapshots.get(table.incarnation, cache.then_some(table.version), segments).ok()?;
        let mut pinned = Default::default();
        for read in partitions {
            self.consumers.get()?.try_pin(table.incarnation, *read, skip_upsert, min, &mut pinned).ok()?;
        }
        let state = self.consumers.get()?.state();
        let hide = |part| self.deleted.hide_all(&state, table.incarnation, part);
        Some(([snapshot].into_iter().chain(pinned.parts).map(hide).collect(), pinned.stats, pinned.offsets))
    }

    fn observe_scan(&self, latency: Duration) {
        if let Some(throttles) = self.throttles.get() {
            throttles.observe_query(latency);
        }
    }
}

fn serve_metadata<A: DeserializeOwned + Send + 'static, T: Serialize + 'static>(
    link: &dyn Link,
    method: &'static Method,
    source: Arc<dyn SegmentSource>,
    read: fn(&SegmentHandle, &A) -> T,
) {
    let handler = move |request: Request| {
        let MetadataRequest { table, segments, argument } = match from_json(&request.body) {
            Ok(request) => request,
            Err(error) => return stream::iter([Err(error)]).boxed(),
        };
        let handles = match snapshots::handles(&*source, table, &segments) {
            Ok(handles) => handles,
            Err(failure) => return stream::iter([Ok(to_json(&Err::<(), _>(failure)))]).boxed(),
        };
        let frame = move |handles: Vec<Arc<SegmentHandle>>| {
            let values: Vec<_> = handles.iter().map(|handle| (handle.key().ordinal, read(handle, &argument))).collect();
            Ok(to_json(&Ok::<_, Failure>(values)))
        };
        stream::iter(handles).chunks(METADATA_SEGMENTS_PER_FRAME).map(frame).boxed()
    };
    link.serve(method, Arc::new(handler));
}
