//! Builds the broker's view from the catalog, the servers' reports and the segments of this process.

use super::changes::{Inputs, ServerChanges};
use super::cluster::Cluster;
use super::table::{ClusterView, RoutedTable};
use super::table_reports::TableReports;
use crate::LeafService;
use crate::view::View;
use arc_swap::ArcSwap;
use cluster_base::rpc::{Handler, Link};
use cluster_catalog::realtime::partition_ordinal;
use cluster_catalog::{State, Table};
use cluster_leaf::counters::Counters;
use cluster_leaf::deleted_rows::DeletedRows;
use cluster_leaf::{SegmentSource, ServedTable, StreamSource, Unavailable};
use cluster_routing::observed::{Observed, SegmentSet, TableReport};
use cluster_types::sync::lock;
use cluster_types::{Generation, NodeId, NodeRole, Roles, TableIncarnation};
use shard::Shards;
use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The longest time that an idle broker's view keeps an unloaded segment open.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// The same on a controller of a fleet with subscriptions, which has few queries and the routes of all tenants.
const CONTROLLER_REFRESH_INTERVAL: Duration = Duration::from_secs(60);

/// Tracking visits every server, so each round is followed by a pause this many times as long.
const TRACKING_PAUSE: u32 = 100;

/// How long after a segment became visible queries wait for its first replica.
const LOADING_MS: i64 = 10_000;
const NOT_LOADED: &str = "no live server has loaded it";

/// The [`LeafService`] of a cluster node.
pub struct ClusterLeaves {
    cluster: Arc<Cluster>,
    shards: Shards,
    current: ArcSwap<Built>,
    building: Mutex<()>,
    deleted: DeletedRows,
}

/// A view and its inputs.
struct Built {
    view: Arc<View>,
    inputs: Inputs,
    epoch: u64,
    /// The latest [`RoutedTable::loading_until`] so far.
    loading_until: Option<Instant>,
}

impl ClusterLeaves {
    /// `source` is the server of this process. The planner's statistics requests run on `runtime`.
    pub fn new(
        link: Arc<dyn Link>,
        catalog: watch::Receiver<Arc<State>>,
        observed: watch::Receiver<Arc<Observed>>,
        shards: Shards,
        source: Option<Arc<dyn SegmentSource>>,
        runtime: tokio::runtime::Handle,
    ) -> Arc<ClusterLeaves> {
        let inputs = Inputs { state: catalog.borrow().clone(), observed: Arc::default() };
        let empty = Built { view: Arc::new(View::empty(inputs.state.clone())), inputs, epoch: 0, loading_until: None };
        let cluster = Arc::new(Cluster::new(link, catalog, observed, source, runtime));
        Arc::new(ClusterLeaves {
            cluster,
            shards,
            current: ArcSwap::from_pointee(empty),
            building: Mutex::default(),
            deleted: DeletedRows::default(),
        })
    }

    /// Tracks silent servers and releases unloaded segments while no query does. Never returns.
    pub async fn run(self: Arc<Self>) {
        let (mut observed, mut refresh) = (self.cluster.observed.clone(), tokio::time::interval(REFRESH_INTERVAL));
        let mut refreshed = Instant::now();
        loop {
            tokio::select! {
                Ok(()) = observed.changed() => {
                    let started = Instant::now();
                    self.cluster.track_servers();
                    tokio::time::sleep((started.elapsed() * TRACKING_PAUSE).min(REFRESH_INTERVAL)).await;
                }
                _ = refresh.tick() => {
                    if !self.only_controls_fleet() || refreshed.elapsed() > CONTROLLER_REFRESH_INTERVAL {
                        drop(self.view());
                        refreshed = Instant::now();
                    }
                }
            }
        }
    }

    fn only_controls_fleet(&self) -> bool {
        let (state, serving) = (self.cluster.newest().0, Roles::BROKER.with(NodeRole::Server));
        let own = state.topology().node(self.cluster.link.local());
        state.has_subscriptions() && own.is_some_and(|own| !own.roles.intersects(serving))
    }

    /// Lets local scans read the stream partitions of this process.
    pub fn read_streams_from(&self, source: Arc<dyn StreamSource>) {
        self.cluster.stream_source.get_or_init(|| source);
    }

    /// Lets distributed joins scan the segments of this process. `leaves` handles `leaf.execute`.
    pub fn scan_joins_with(&self, leaves: Handler) {
        self.cluster.local_leaves.get_or_init(|| leaves);
    }

    /// Makes the servers whose query port does not respond the last resort, after those that are only sick.
    pub fn avoid_unreachable(&self, is_unreachable: impl Fn(NodeId) -> bool + Send + Sync + 'static) {
        self.cluster.ping_fails.get_or_init(|| Box::new(is_unreachable));
    }

    pub fn metrics(&self) -> Counters {
        self.cluster.counters.clone()
    }

    fn epoch(&self) -> u64 {
        self.cluster.source.as_ref().map_or(0, |source| source.epoch())
    }

    fn view_if_current(&self) -> Option<Arc<View>> {
        let built = self.current.load();
        let current = Arc::ptr_eq(built.view.state(), &self.cluster.catalog.borrow())
            && Arc::ptr_eq(&built.inputs.observed, &self.cluster.observed.borrow())
            && built.epoch == self.epoch();
        current.then(|| built.view.clone())
    }

    fn rebuild(&self) -> Arc<View> {
        let before = self.current.load_full();
        let (inputs, epoch) = (self.cluster.advance(), self.epoch());
        let (state, changes) = (&inputs.state, ServerChanges::between(&before.inputs, &inputs));
        let mut routed_tables = before.view.cluster().map(|old| old.tables.clone()).unwrap_or_default();
        let (mut served_tables, mut loading_until) = (Vec::new(), before.loading_until);
        let candidates = candidates(&before, state, epoch, &changes);
        let reports = TableReports::new(&inputs.observed, candidates.len());
        for id in candidates {
            let updated = state.table(id).map(|table| self.update_table(table, &before, &inputs, &changes, &reports));
            let (served, routed) = updated.unzip();
            loading_until = loading_until.max(routed.as_ref().and_then(|routed| routed.loading_until));
            match routed {
                Some(routed) => routed_tables.insert(id, routed),
                None => routed_tables.remove(&id),
            };
            served_tables.push((id, served));
        }
        self.deleted.sweep(state);
        let has_loading = loading_until.is_some_and(|until| Instant::now() < until);
        let (cluster, boundaries) = (self.cluster.clone(), Mutex::default());
        let view = before.view.updated(state.clone(), served_tables);
        let view = Arc::new(view.with_cluster(ClusterView { cluster, tables: routed_tables, has_loading, boundaries }));
        self.current.store(Arc::new(Built { view: view.clone(), inputs, epoch, loading_until }));
        view
    }

    /// Keeps the table's routes unless its segments, its placement or its servers have changed.
    fn update_table(
        &self,
        table: &Arc<Table>,
        before: &Built,
        Inputs { state, observed }: &Inputs,
        changes: &ServerChanges,
        reports: &TableReports,
    ) -> (Arc<ServedTable>, Arc<RoutedTable>) {
        let id = table.incarnation;
        let old = before.view.table(id).zip(before.view.cluster().and_then(|view| view.tables.get(&id)));
        // A recovered catalog may have gone back, and would never reach the offsets of earlier queries.
        let old = old.filter(|_| before.inputs.state.recovery_epoch() == state.recovery_epoch());
        let placement = |state: &State| state.topology().assignment(id).map(|assignment| assignment.version());
        let stamp = (state.last_delete(id), table.config_version);
        if let Some((served, routed)) = old
            && routed.stamp == stamp
            && self.cluster.source.as_ref().is_none_or(|source| source.table_epoch(id) <= before.epoch)
            && served.table().version == table.version
            && placement(&before.inputs.state) == placement(state)
            && !changes.affects(routed, state)
        {
            let is_same = Arc::ptr_eq(served.table(), table);
            return (if is_same { served.clone() } else { Arc::new(served.with_table(table.clone())) }, routed.clone());
        }
        let (served, offline) = self.serve(table, old.map(|(served, _)| &**served), state, observed, &reports.of(id));
        let history = old.map(|(_, routed)| routed.history.clone()).unwrap_or_default();
        let is_local = is_local(&served, self.cluster.link.local(), state, observed);
        let mut routed = RoutedTable::new(self.cluster.clone(), table.clone(), offline, is_local, history);
        (routed.loading_until, routed.stamp) = (loading_until(&served, state, observed), stamp);
        let exists = |ordinal, at| table.segment_by_ordinal(ordinal).is_some_and(|of| of.generation == at);
        routed.history.key_filters.keep(stamp, exists);
        (Arc::new(served), Arc::new(routed))
    }

    /// The table with its local segments, and the segments that no live server has.
    fn serve(
        &self,
        table: &Arc<Table>,
        before: Option<&ServedTable>,
        state: &State,
        observed: &Observed,
        reports: &[(NodeId, &TableReport)],
    ) -> (ServedTable, SegmentSet) {
        let (id, local) = (table.incarnation, self.cluster.link.local());
        let failures = reports.iter().flat_map(|(_, report)| &report.failed);
        let failures: HashMap<_, _> = failures.map(|(ordinal, at, reason)| ((*ordinal, *at), &**reason)).collect();
        let (mut open, mut unavailable, mut offline) = (Vec::new(), Vec::new(), SegmentSet::default());
        for segment in table.segments() {
            let (ordinal, generation) = (segment.ordinal, segment.generation);
            // Assigned servers come first because they nearly always have it.
            let mut servers = state.topology().replicas(id, ordinal).iter().chain(reports.iter().map(|(node, _)| node));
            if let Some(handle) = self.cluster.source.as_ref().and_then(|source| source.handle(id, ordinal, generation))
            {
                open.push((segment.clone(), self.deleted.hide(state, handle)));
            } else if !servers.any(|node| *node != local && observed.has(*node, id, ordinal, generation)) {
                let reason = failures.get(&(ordinal, generation)).unwrap_or(&NOT_LOADED);
                // Consumers serve a segment that was just committed from memory.
                let in_memory = table.stream().offsets(ordinal).is_some_and(|offsets| {
                    let holders = state.topology().replicas(id, ordinal).iter();
                    let mut reports = holders.filter_map(|node| observed.servers.get(node));
                    reports.any(|report| report.freshness(id, offsets.partition).is_some())
                });
                if !in_memory || failures.contains_key(&(ordinal, generation)) {
                    unavailable.push(Unavailable { segment: segment.name.to_string(), reason: (*reason).to_owned() });
                }
                offline.insert(ordinal, generation);
            }
        }
        // The same snapshot keeps its global dictionaries.
        let same = before.filter(|before| {
            let handles = before.snapshot().segments.iter().map(Arc::as_ptr);
            before.unavailable() == unavailable && handles.eq(open.iter().map(|(_, handle)| Arc::as_ptr(handle)))
        });
        let served = match same {
            Some(before) => before.with_table(table.clone()),
            None => ServedTable::new(before, table.clone(), open, unavailable),
        };
        (served, offline)
    }
}

/// The tables that may differ from those of `before`, including dropped ones.
fn candidates(before: &Built, state: &State, epoch: u64, changes: &ServerChanges) -> BTreeSet<TableIncarnation> {
    let (old, mut tables) = (&*before.inputs.state, changes.tables.clone());
    // Reports and catalog entries are the frequent changes, and name the tables that they affect.
    let is_same_history = before.view.cluster().is_some() && old.recovery_epoch() == state.recovery_epoch();
    if !is_same_history || epoch != before.epoch || !changes.servers.is_empty() {
        tables.extend(old.tables().chain(state.tables()).map(|table| table.incarnation));
    } else if !std::ptr::eq(old, state) {
        tables.extend(state.changes_since(old).tables);
    }
    tables
}

/// Whether no other node has a replica of a stream partition, or of a segment that is not open here. Assigned and silent
/// servers count, because a route would try them.
fn is_local(served: &ServedTable, local: NodeId, state: &State, observed: &Observed) -> bool {
    let table = served.table();
    let of_table = std::cell::LazyCell::new(|| {
        let all = observed.servers.iter().chain(&observed.silent);
        all.filter(|(_, report)| report.tables.contains_key(&table.incarnation)).collect::<Vec<_>>()
    });
    let is_elsewhere = |(ordinal, generation)| {
        state.topology().replicas(table.incarnation, ordinal).iter().any(|node| *node != local)
            || of_table
                .iter()
                .any(|(node, report)| **node != local && report.has(table.incarnation, ordinal, generation))
    };
    let segments = table.segments().map(|segment| (segment.ordinal, segment.generation));
    let not_open = segments.filter(|(ordinal, generation)| served.handle(*ordinal, *generation).is_none());
    let partitions = table.stream().partitions().map(|partition| (partition_ordinal(partition.id), Generation(0)));
    !not_open.chain(partitions).any(is_elsewhere)
}

/// Of the unavailable segments, those count that are new, have not failed to load, and await a server or a live one's load.
fn loading_until(served: &ServedTable, state: &State, observed: &Observed) -> Option<Instant> {
    let table = served.table();
    let segments = served.unavailable().iter().filter(|of| of.reason == NOT_LOADED);
    let expected = segments.filter_map(|of| table.segment(&of.segment)).filter(|segment| {
        let replicas = state.topology().replicas(table.incarnation, segment.ordinal);
        replicas.is_empty() || replicas.iter().any(|node| observed.servers.contains_key(node))
    });
    let age_ms = cluster_types::clock::now_ms() - expected.map(|segment| segment.published_ms()).max()?;
    Some(Instant::now() + Duration::from_millis(u64::try_from(LOADING_MS - age_ms.max(0)).ok()?))
}

impl LeafService for ClusterLeaves {
    fn view(&self) -> Arc<View> {
        self.view_if_current().unwrap_or_else(|| {
            let _ordered = lock(&self.building);
            self.view_if_current().unwrap_or_else(|| self.rebuild())
        })
    }

    fn shards(&self) -> &Shards {
        &self.shards
    }
}

#[cfg(test)]
mod tests {
    use super::super::scatter_tests::catalog;
    use super::super::table::set_of;
    use super::*;
    use arrow_array::{ArrayRef, Int32Array};
    use cluster_catalog::Segment;
    use cluster_routing::observed::ServerReport;
    use shard::{BatchSource, SegmentHandle, SegmentKey};
    use std::collections::BTreeMap;

    fn open(segment: &Arc<Segment>) -> (Arc<Segment>, Arc<SegmentHandle>) {
        let column = ("a".to_owned(), shard_plan::Type::INT, Arc::new(Int32Array::from(vec![1])) as ArrayRef);
        let rows = BatchSource::new("s", 65_536, vec![column]).unwrap().shared();
        let key = SegmentKey { table_incarnation: 1, ordinal: segment.ordinal.0, generation: segment.generation.0 };
        (segment.clone(), SegmentHandle::over(rows, key))
    }

    #[test]
    fn a_table_is_local_unless_another_node_has_a_segment_that_is_not_open_here() {
        let state = catalog();
        let table = state.tables().next().unwrap();
        let lacking =
            |count| ServedTable::new(None, table.clone(), table.segments().skip(count).map(open).collect(), Vec::new());
        let mut report = ServerReport::default();
        report.tables.entry(table.incarnation).or_default().loaded = set_of(table.segments());
        let reported_by = |node| BTreeMap::from([(NodeId(node), Arc::new(report.clone()))]);

        for (observed, is_local_with_a_gap) in [
            (Observed::default(), true),
            (Observed { servers: reported_by(1), ..Observed::default() }, true),
            (Observed { servers: reported_by(2), ..Observed::default() }, false),
            (Observed { silent: reported_by(2), ..Observed::default() }, false),
        ] {
            assert!(is_local(&lacking(0), NodeId(1), &state, &observed), "{observed:?}");
            assert_eq!(is_local(&lacking(1), NodeId(1), &state, &observed), is_local_with_a_gap, "{observed:?}");
        }
    }
}
