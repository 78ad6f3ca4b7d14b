//! Runs each leaf of a query as a local scan if this process can pin its rows, and on the servers otherwise.

use super::call::{LeafCall, Response};
use super::key_pruning::KeyPruning;
use super::metadata::RemoteRows;
use super::prune::prune;
use super::realtime::RealtimeStats;
use super::remote_plan::RemotePlan;
use super::scatter::Gathered;
use super::table::{ClusterView, Reads, RoutedTable, set_of, subset};
use super::{gather, peers};
use crate::leaf_runner::{QueryLeaves, portion_rows};
use crate::local_scan::LocalScan;
use cluster_auth::Requester;
use cluster_leaf::ServedTable;
use cluster_leaf::protocol::{DESCRIBE, MinOffsets, encode_params};
use cluster_routing::Route;
use cluster_routing::observed::SegmentSet;
use cluster_routing::partitions::fetch_statuses;
use cluster_sql::{LeafAnswer, LeafFuture, LeafRunner, LeafStats, Planned, Portion, SqlError};
use cluster_types::sync::lock;
use cluster_types::{ErrorCode, SegmentOrdinal, TableIncarnation, TableType};
use shard_plan::memory::MemoryBudget;
use shard_plan::{LeafPlan, Scalar};
use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Instant;

/// The most parameter bytes, summed over servers, that a subquery's list may take before the query runs as a join.
const LIST_BROADCAST_BYTES_MAX: usize = 32 << 20;
/// The most keys of a runtime filter that is sent with the request for each portion.
const SENT_FILTER_KEYS_MAX: usize = 1 << 16;

/// What the leaves of one query report besides their rows.
#[derive(Default)]
pub(crate) struct RunnerStats {
    pub realtime: RealtimeStats,
    /// See [`RemotePlan::is_warming_up`].
    pub is_warming_up: AtomicBool,
}

/// The statistics are absent for the view of a legacy server, which has neither routes nor streams.
pub(crate) fn runner(
    local: Arc<QueryLeaves>,
    budget: Arc<dyn MemoryBudget>,
    planned: &Planned,
    user: Option<&Requester>,
) -> (Arc<dyn LeafRunner>, Option<Arc<RunnerStats>>) {
    let Some(view) = local.view.cluster().cloned() else { return (local, None) };
    let stats = Arc::<RunnerStats>::default();
    let runner = ClusterRunner {
        local,
        view,
        budget,
        user: user.cloned(),
        fixed_replica: planned.options.boolean("useFixedReplica"),
        skip_upsert: planned.options.boolean("skipUpsert").unwrap_or(false),
        has_join_fallback: planned.plan.joined.is_some(),
        rotations: Mutex::default(),
        stats: stats.clone(),
    };
    (Arc::new(runner), Some(stats))
}

/// The part of a leaf that reads one table; a leaf over a hybrid table has two.
struct Scan<'a> {
    table: &'a RoutedTable,
    /// Set for a half of a hybrid table.
    restricted: Option<Arc<LeafPlan>>,
    leaf: &'a LeafPlan,
    /// `None` is the whole table.
    portion: Option<SegmentSet>,
}

impl Scan<'_> {
    fn plan(&self) -> &LeafPlan {
        self.restricted.as_deref().unwrap_or(self.leaf)
    }
}

/// Where a scan goes.
struct Routed {
    route: Arc<Route>,
    /// What pruning has left; `None` is everything.
    segments: Option<SegmentSet>,
    /// What the route lacks of that.
    keys: KeyPruning,
    rotation: usize,
}

/// The tables behind a leaf. A hybrid table has both.
#[derive(Default)]
struct Halves<'a> {
    offline: Option<&'a ServedTable>,
    realtime: Option<&'a RoutedTable>,
}

struct ClusterRunner {
    local: Arc<QueryLeaves>,
    view: Arc<ClusterView>,
    budget: Arc<dyn MemoryBudget>,
    user: Option<Requester>,
    fixed_replica: Option<bool>,
    skip_upsert: bool,
    stats: Arc<RunnerStats>,
    has_join_fallback: bool,
    /// All leaves over one table share a rotation.
    rotations: Mutex<BTreeMap<TableIncarnation, usize>>,
}

impl LeafRunner for ClusterRunner {
    fn run<'a>(&'a self, leaf: Arc<LeafPlan>, params: Arc<[Scalar]>, portion: Portion) -> LeafFuture<'a> {
        if self.local.view.table_named(&leaf.table).is_none() {
            return Box::pin(self.run_system_table(leaf, params));
        }
        Box::pin(async move {
            if let Some(scan) = self.pin(&leaf, portion) {
                match self.run_local(scan, params.clone()).await {
                    // A local copy is damaged.
                    Err(error) if error.code == ErrorCode::BrokerSegmentUnavailable && self.can_fail_over(&leaf) => {}
                    result => return result,
                }
            }
            Box::pin(self.run_remote(&leaf, &params, portion)).await
        })
    }

    fn table_rows(&self, leaf: &LeafPlan) -> u64 {
        self.local.view.halves(&leaf.table).map(|served| served.table().rows()).sum()
    }

    fn cores(&self) -> usize {
        self.local.cores()
    }

    fn filter_keys_max(&self, leaf: &LeafPlan) -> usize {
        if self.local_halves(leaf).is_some() { usize::MAX } else { SENT_FILTER_KEYS_MAX }
    }

    fn portions(&self, leaf: &LeafPlan) -> usize {
        if self.local.view.is_offline(&leaf.table) {
            // The same count, without building the sets of segments.
            return self.local.portions(leaf);
        }
        self.scans(leaf).iter().map(|scan| self.split(scan.table, leaf).len()).sum()
    }
}

impl ClusterRunner {
    /// The leaf's tables, unless it needs a route.
    fn local_halves(&self, leaf: &LeafPlan) -> Option<Halves<'_>> {
        let mut halves = Halves::default();
        let mut has_pruners = false;
        for served in self.local.view.halves(&leaf.table) {
            let routed = &*self.view.tables[&served.table().incarnation];
            if !routed.is_local {
                return None;
            }
            has_pruners |= routed.settings.has_pruners();
            match routed.tails {
                None => halves.offline = Some(served),
                Some(_) => halves.realtime = Some(routed),
            }
        }
        // Only a route applies segment pruners. An offline table that is all here relies on the scan's own pruning.
        (halves.realtime.is_none() || !has_pruners).then_some(halves)
    }

    /// Pins what the leaf reads as one snapshot. `None` leaves it to the servers, which wait for or report missing rows.
    fn pin(&self, leaf: &Arc<LeafPlan>, portion: Portion) -> Option<LocalScan> {
        let Halves { offline, realtime } = self.local_halves(leaf)?;
        let pin_offline = |plan| Some(LocalScan::of_segments(&self.local, offline?, plan, portion));
        let Some(realtime) = realtime else { return pin_offline(leaf.clone()) };
        let pin_realtime = |plan, Reads { segments, partitions, .. }: &Reads| {
            let source = self.view.cluster.stream_source.get()?;
            let cache = portion == Portion::WHOLE;
            let min = MinOffsets::new(realtime.history.offsets.of(partitions), false);
            let (parts, consuming, offsets) =
                source.pin_parts(&realtime.table, segments, partitions, self.skip_upsert, cache, &min)?;
            realtime.history.offsets.record(&offsets);
            Some(LocalScan::of_parts(plan, parts, portion).with_consuming(consuming))
        };

        if portion != Portion::WHOLE {
            let scan = self.scan_of(leaf, portion);
            let plan = scan.restricted.unwrap_or_else(|| leaf.clone());
            // The portions of the offline half come first, so they keep their numbers.
            return if scan.table.tails.is_none() {
                pin_offline(plan)
            } else {
                pin_realtime(plan, &realtime.reads(&scan.portion?))
            };
        }

        // The boundary comes first, because it may raise the offsets that the rows must have reached.
        let boundary = offline.and_then(|of| self.view.boundary(self.local.view.state(), of.table(), &realtime.table));
        let scan = pin_realtime(leaf.clone(), realtime.all_reads())?;
        match offline.zip(boundary) {
            Some((offline, boundary)) => scan.with_offline(offline, &boundary),
            None => Some(scan),
        }
    }

    async fn run_local(&self, scan: LocalScan, params: Arc<[Scalar]>) -> Result<LeafAnswer, SqlError> {
        let consuming = scan.consuming.map(|consuming| (consuming, Instant::now()));
        let answer = scan.run(&self.local, params).await?;
        if let Some((consuming, started)) = consuming {
            if let Some(source) = self.view.cluster.stream_source.get() {
                source.observe_scan(started.elapsed());
            }
            self.stats.realtime.record(consuming.min_freshness_ms, answer.stats.thread_cpu_time_ns);
        }
        Ok(answer)
    }

    /// Whether a scan that met a damaged copy is repeated on the servers. For an offline table, a single node returns
    /// the error instead, which says what is damaged.
    fn can_fail_over(&self, leaf: &LeafPlan) -> bool {
        let mut nodes = self.local.view.state().topology().nodes();
        !self.local.view.is_offline(&leaf.table) || nodes.any(|node| node.id != self.view.cluster.link.local())
    }

    fn scans<'a>(&'a self, leaf: &'a LeafPlan) -> Vec<Scan<'a>> {
        let halves = self.local.view.halves(&leaf.table).map(|served| &*self.view.tables[&served.table().incarnation]);
        let mut scans: Vec<_> = halves.map(|table| Scan { table, restricted: None, leaf, portion: None }).collect();
        let [offline, realtime] = &mut scans[..] else { return scans };
        let Some(boundary) = self.view.boundary(self.local.view.state(), &offline.table.table, &realtime.table.table)
        else {
            return scans.split_off(1);
        };
        offline.restricted = Some(boundary.restricted(leaf, TableType::Offline));
        realtime.restricted = Some(boundary.restricted(leaf, TableType::Realtime));
        scans
    }

    fn split(&self, table: &RoutedTable, leaf: &LeafPlan) -> Vec<SegmentSet> {
        table.portions(&table.units(), portion_rows(leaf, self.local.budget.limit()))
    }

    fn scan_of<'a>(&'a self, leaf: &'a LeafPlan, portion: Portion) -> Scan<'a> {
        let mut scans = self.scans(leaf);
        let split = |half: usize| self.split(scans[half].table, leaf).into_iter().map(move |units| (half, units));
        let (half, units) = (0..scans.len()).flat_map(split).nth(portion.at).expect("the view does not change");
        Scan { portion: Some(units), ..scans.swap_remove(half) }
    }

    async fn run_remote(&self, leaf: &LeafPlan, params: &[Scalar], portion: Portion) -> Result<LeafAnswer, SqlError> {
        let scans = if portion == Portion::WHOLE { self.scans(leaf) } else { vec![self.scan_of(leaf, portion)] };
        let (mut routes, mut halves) = (Vec::with_capacity(scans.len()), Vec::with_capacity(scans.len()));
        for scan in &scans {
            routes.push(self.route(scan, params).await);
        }
        for (scan, routed) in scans.iter().zip(&routes) {
            halves.push((self.call(scan, routed, params)?, scan.plan()));
        }
        let (mut responses, mut routed) = (Vec::new(), LeafStats::default());
        for ((scan, route), gathered) in scans.iter().zip(&routes).zip(gather::fetch(&halves).await?) {
            routed.merge(&self.account(scan, route, &gathered));
            responses.extend(gathered.responses);
            self.stats.is_warming_up.fetch_or(RemotePlan::of(scan.plan()).is_warming_up(), Relaxed);
        }
        let mut answer = gather::combine(leaf, responses).await?;
        let stats = &mut answer.stats;
        stats.num_segments_queried = routed.num_segments_queried;
        stats.num_segments_pruned_by_broker = routed.num_segments_pruned_by_broker;
        stats.total_docs = routed.total_docs;
        stats.num_servers_queried = stats.num_servers_queried.max(routed.num_servers_queried);
        Ok(answer)
    }

    async fn route(&self, scan: &Scan<'_>, params: &[Scalar]) -> Routed {
        let (table, plan, id) = (scan.table, scan.plan(), scan.table.table.incarnation);
        let mut segments = prune(table, plan, params).await;
        if let Some(portion) = &scan.portion {
            segments =
                Some(subset(portion, |ordinal, at| segments.as_ref().is_none_or(|left| left.contains(ordinal, at))));
        }
        let rotation = *lock(&self.rotations).entry(id).or_insert_with(|| table.next_rotation(self.fixed_replica));
        let is_small = RemotePlan::of(plan).is_small() && !table.has_fixed_replica(self.fixed_replica);
        let mut route = table.route_for(segments.as_ref(), rotation, is_small);
        let keys = KeyPruning::apply(table, &mut route, plan, params);
        Routed { route, segments, keys, rotation }
    }

    fn call<'a>(&'a self, scan: &Scan<'a>, routed: &'a Routed, params: &[Scalar]) -> Result<LeafCall<'a>, SqlError> {
        let (table, route, rotation) = (scan.table, &*routed.route, routed.rotation);
        let params = encode_params(params)?;
        if self.has_join_fallback && params.len() * route.servers.len() > LIST_BROADCAST_BYTES_MAX {
            let message = format!("sending a subquery's list would take more than {LIST_BROADCAST_BYTES_MAX} bytes");
            return Err(SqlError::new(ErrorCode::ServerResourceLimitExceeded, message));
        }
        let (query, budget, cache_segments) = (&*self.local, &self.budget, scan.portion.is_none());
        let (user, skip_upsert) = (self.user.as_ref(), self.skip_upsert);
        Ok(LeafCall { query, user, budget, table, route, rotation, params, cache_segments, skip_upsert })
    }

    /// Records what a scan has read and missed, and returns the statistics of its route.
    fn account(
        &self,
        scan: &Scan<'_>,
        Routed { route, segments, keys, .. }: &Routed,
        gathered: &Gathered<Response>,
    ) -> LeafStats {
        let (table, id) = (scan.table, scan.table.table.incarnation);
        let mut stats = route_statistics(scan, segments.as_ref(), &gathered.responses);
        let skipped: u64 = keys.skipped.iter().map(|set| set.len()).sum();
        stats.num_segments_pruned_by_broker += skipped;
        if table.tails.is_some() {
            self.stats.realtime.add(&gathered.responses);
            stats.total_docs += keys.skipped.iter().map(|set| table.routed_reads(set).rows).sum::<u64>();
        } else {
            stats.num_segments_queried -= skipped;
        }
        keys.learn(&self.view.tables[&id], &self.local, &gathered.responses);
        if !gathered.missing.is_empty() {
            stats.num_servers_queried = route.servers.len() as u64;
            self.flag(self.local.view.table(id).expect("a routed table is served"), &gathered.missing);
        }
        stats
    }

    /// Makes the query's result partial. The view's reason is preferred because it says why a load failed.
    fn flag(&self, served: &ServedTable, missing: &[(SegmentOrdinal, Arc<str>)]) {
        let known: HashMap<&str, &str> = served.unavailable().iter().map(|u| (&*u.segment, &*u.reason)).collect();
        let table = &self.view.tables[&served.table().incarnation];
        for (ordinal, reason) in missing {
            let line = |name| format!("{}/{name}: {}", table.table.name, known.get(name).copied().unwrap_or(reason));
            lock(&self.local.unavailable).extend(table.names(*ordinal).into_iter().map(line));
        }
    }

    async fn run_system_table(&self, leaf: Arc<LeafPlan>, params: Arc<[Scalar]>) -> Result<LeafAnswer, SqlError> {
        let (local, mut remote) = (&*self.local, RemoteRows::default());
        match leaf.table.as_str() {
            "system.segments" => self.describe_segments(false, &mut remote).await?,
            "system.columns" => self.describe_segments(true, &mut remote).await?,
            "system.partitions" => {
                let (_, observed) = self.view.cluster.newest();
                remote.partitions = fetch_statuses(&self.view.cluster.link, &observed, None).await;
                let servers = remote.partitions.iter().map(|(server, _)| *server).collect();
                remote.rejection_warnings = super::dead_letters::fetch_warnings(&self.view.cluster.link, servers).await;
            }
            "system.dead_letters" => {
                let (found, unread) =
                    super::dead_letters::fetch(&*self.view.cluster.link, &local.view, local.deadline).await;
                remote.dead_letters = found;
                lock(&local.unavailable).extend(unread);
            }
            "system.queries" | "system.query_log" if local.view.is_restricted() => {
                if let Some(user) = local.view.account_id() {
                    remote.batches = peers::rows_of_user(&self.view.cluster, &leaf.table, user).await;
                }
            }
            "system.nodes" | "system.queries" | "system.query_log" => {
                remote.batches = peers::rows(&self.view.cluster, &leaf.table).await;
            }
            _ => {}
        }
        let with_remote_rows = QueryLeaves {
            view: Arc::new(local.view.with_remote_rows(remote)),
            shards: local.shards.clone(),
            node: local.node.clone(),
            budget: local.budget.clone(),
            cancel: local.cancel.clone(),
            unavailable: Mutex::default(),
            ..*local
        };
        LocalScan::of_system_table(&with_remote_rows, leaf)?.run(&with_remote_rows, params).await
    }

    async fn describe_segments(&self, with_columns: bool, remote: &mut RemoteRows) -> Result<(), SqlError> {
        for served in self.local.view.tables() {
            let id = served.table().incarnation;
            let table: &RoutedTable = &self.view.tables[&id];
            let elsewhere = set_of(table.table.segments().filter(|segment| {
                served.handle(segment.ordinal, segment.generation).is_none()
                    && !table.offline.contains(segment.ordinal, segment.generation)
            }));
            let gathered = table.fetch_metadata(&DESCRIBE, with_columns, &elsewhere, self.local.deadline).await?;
            self.flag(served, &gathered.missing);
            let described = gathered.responses.into_iter().flatten();
            remote.segments.extend(described.filter_map(|(ordinal, of): (_, Option<_>)| Some(((id, ordinal), of?))));
        }
        Ok(())
    }
}

/// `left` is what pruning has left of the scan, if it removed anything.
fn route_statistics(scan: &Scan<'_>, left: Option<&SegmentSet>, responses: &[Response]) -> LeafStats {
    let table = scan.table;
    let size = |units: &SegmentSet| (units.len(), table.segments_in(units).map(|segment| segment.rows).sum::<u64>());
    // Of an unpruned real-time table only what the servers report counts.
    let all = scan.portion.as_ref().or(table.tails.as_ref().filter(|_| left.is_some()).map(|tails| &tails.units));
    let (segments, rows) = all.map_or((table.table.segment_count() as u64, table.table.rows()), size);
    let (segments_left, rows_left) = left.map_or((segments, rows), size);
    let (mut num_segments_queried, mut total_docs) = (segments_left, rows);
    if table.tails.is_some() {
        // Only the servers know what the tails hold.
        let reported = || responses.iter().map(|response| &response.summary.stats);
        num_segments_queried = reported().map(|stats| stats.num_segments_queried).sum();
        total_docs = rows - rows_left + reported().map(|stats| stats.total_docs).sum::<u64>();
    }
    let num_segments_pruned_by_broker = segments - segments_left;
    LeafStats { num_segments_queried, num_segments_pruned_by_broker, total_docs, ..LeafStats::default() }
}
