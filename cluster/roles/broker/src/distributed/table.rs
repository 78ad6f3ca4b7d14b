//! One table version with its routing settings and cached routes.

use super::changes::{Inputs, takes_queries};
use super::cluster::Cluster;
use super::key_filters::{KeyFilters, Stamp};
use super::seen_offsets::SeenOffsets;
use crate::local_scan::split_by_rows;
use crate::time_boundary::TimeBoundary;
use cluster_catalog::realtime::{ordinal_partition, partition_ordinal};
use cluster_catalog::topology::Target;
use cluster_catalog::{Segment, State, Table};
use cluster_leaf::metadata::ColumnStatistics;
use cluster_leaf::protocol::{PartitionRead, segments_hash};
use cluster_routing::hybrid::Hybrid;
use cluster_routing::observed::{Observed, SegmentSet};
use cluster_routing::{PlacedSegment, Route, RoutingTable, Selection, Strategy, Tails};
use cluster_types::sync::lock;
use cluster_types::{Generation, NodeId, SegmentOrdinal, TableConfig, TableIncarnation, TableType};
use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Instant;

const CACHED_ROUTES_MAX: usize = 64;
/// Small queries take turns between at most this many routes, because each takes time to build.
const FEW_ROTATIONS_MAX: usize = 12;

/// The `routing` section of a table config, as the broker acts on it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RoutingSettings {
    strategy: Option<Strategy>,
    fixed_replica: bool,
    pub(super) prune_time: bool,
    pub(super) prune_partitions: bool,
    pub(super) prune_empty: bool,
}

impl RoutingSettings {
    pub(super) fn has_pruners(self) -> bool {
        self.prune_time || self.prune_partitions || self.prune_empty
    }

    pub fn of(config: &TableConfig) -> RoutingSettings {
        let Some(routing) = &config.routing else { return RoutingSettings::default() };
        let prunes = |name: &str| routing.segment_pruner_types.iter().any(|kind| kind.eq_ignore_ascii_case(name));
        RoutingSettings {
            strategy: routing.instance_selector_type.as_deref().and_then(Strategy::from_name),
            fixed_replica: routing.other.get("useFixedReplica").is_some_and(|value| value == true || value == "true"),
            prune_time: prunes("time"),
            prune_partitions: prunes("partition"),
            prune_empty: prunes("empty"),
        }
    }
}

/// The cluster's part of a [`crate::view::View`].
pub(crate) struct ClusterView {
    pub cluster: Arc<Cluster>,
    pub(super) tables: imbl::OrdMap<TableIncarnation, Arc<RoutedTable>>,
    /// False if no table [`ClusterView::is_loading`].
    pub has_loading: bool,
    /// By the offline half of each hybrid table. Computed by the first query.
    pub(super) boundaries: Mutex<HashMap<TableIncarnation, Option<TimeBoundary>>>,
}

impl ClusterView {
    /// See [`RoutedTable::is_local`].
    pub fn is_local(&self, table: TableIncarnation) -> bool {
        self.tables.get(&table).is_some_and(|routed| routed.is_local)
    }

    /// Whether servers are still loading segments that have just become visible, as those of an undelete do.
    pub fn is_loading(&self, table: TableIncarnation) -> bool {
        self.tables.get(&table).and_then(|routed| routed.loading_until).is_some_and(|until| Instant::now() < until)
    }

    /// Also raises the offsets that replicas must have reached for this boundary, so call it before reading those.
    pub(super) fn boundary(&self, state: &State, offline: &Table, realtime: &Table) -> Option<TimeBoundary> {
        let compute = || {
            let hybrid = Hybrid::new(state, offline, realtime);
            if let Some(routed) = self.tables.get(&realtime.incarnation) {
                routed.history.offsets.require_moved_seals(&hybrid);
            }
            TimeBoundary::of_split(&hybrid, &hybrid.split)
        };
        lock(&self.boundaries).entry(offline.incarnation).or_insert_with(compute).clone()
    }
}

/// A column's statistics by segment; `None` for a segment without the column.
pub(super) type SegmentStatistics = HashMap<(SegmentOrdinal, Generation), Option<ColumnStatistics>>;

/// What outlives a table's versions.
#[derive(Default)]
pub(super) struct TableHistory {
    queries: AtomicUsize,
    pub statistics: Mutex<HashMap<String, Arc<SegmentStatistics>>>,
    pub offsets: SeenOffsets,
    pub key_filters: KeyFilters,
    pub routed_boundaries: super::connectors::RoutedBoundaries,
}

pub(super) struct RoutedTable {
    pub cluster: Arc<Cluster>,
    pub table: Arc<Table>,
    pub settings: RoutingSettings,
    pub tenant: Arc<str>,
    pub history: Arc<TableHistory>,
    /// Segments that no live server has.
    pub offline: SegmentSet,
    /// No other node has rows that this process lacks, so a scan has no replicas to choose between.
    pub is_local: bool,
    /// Until when queries wait for those of `offline` that were just added.
    pub loading_until: Option<Instant>,
    pub stamp: Stamp,
    /// `None` for an offline table.
    pub tails: Option<Tails>,
    /// Built by the first query that leaves the process.
    routing: OnceLock<RoutingTable>,
    /// Unpruned routes by rotation, and by whether they go to few servers.
    routes: Mutex<HashMap<(usize, bool), Arc<Route>>>,
    /// What the sets of those routes read, by their address.
    reads: Mutex<HashMap<usize, Arc<Reads>>>,
    all_reads: OnceLock<Reads>,
    assigned_servers: OnceLock<BTreeSet<NodeId>>,
}

/// A set of units as a request names it: the tails apart from the segments.
pub(super) struct Reads {
    pub segments: SegmentSet,
    pub segments_hash: u128,
    /// Of the segments.
    pub rows: u64,
    pub partitions: Vec<PartitionRead>,
}

impl RoutedTable {
    pub fn new(
        cluster: Arc<Cluster>,
        table: Arc<Table>,
        offline: SegmentSet,
        is_local: bool,
        history: Arc<TableHistory>,
    ) -> Self {
        let config = table.config().ok();
        let tenant = config.and_then(|config| config.tenants.get("server")?.as_str());
        let Inputs { state, observed } = cluster.viewed();
        RoutedTable {
            tails: (table.table_type() == TableType::Realtime).then(|| Tails::of(&state, &table, &observed)),
            settings: config.map(RoutingSettings::of).unwrap_or_default(),
            tenant: tenant.unwrap_or(cluster_catalog::topology::DEFAULT_TENANT).into(),
            loading_until: None,
            stamp: (state.last_delete(table.incarnation), table.config_version),
            cluster,
            table,
            history,
            offline,
            is_local,
            routing: OnceLock::new(),
            routes: Mutex::default(),
            reads: Mutex::default(),
            all_reads: OnceLock::new(),
            assigned_servers: OnceLock::new(),
        }
    }

    /// `state` must have the placement that this table was built with.
    pub fn assigned_servers(&self, state: &State) -> &BTreeSet<NodeId> {
        self.assigned_servers.get_or_init(|| {
            let mut servers = BTreeSet::new();
            if let Some(assignment) = state.topology().assignment(self.table.incarnation) {
                servers.extend(assignment.slots().flat_map(|(_, listed)| listed.iter().copied()));
                for (_, target) in assignment.segments() {
                    if let Target::Servers(listed) = target {
                        servers.extend(listed.iter().copied());
                    }
                }
            }
            servers
        })
    }

    /// The query's `option` overrides the table's setting.
    pub fn has_fixed_replica(&self, option: Option<bool>) -> bool {
        option.unwrap_or(self.settings.fixed_replica)
    }

    /// The rotation of a new query.
    pub fn next_rotation(&self, fixed_replica: Option<bool>) -> usize {
        let broker = self.cluster.link.local().0 as usize;
        match self.has_fixed_replica(fixed_replica) {
            true => broker,
            false => broker.wrapping_add(self.history.queries.fetch_add(1, Ordering::Relaxed)),
        }
    }

    /// Routes `segments`, or all of them.
    pub fn route(&self, segments: Option<&SegmentSet>, rotation: usize) -> Arc<Route> {
        self.route_for(segments, rotation, false)
    }

    /// A small query goes to few servers, unless the table has chosen a strategy.
    pub fn route_for(&self, segments: Option<&SegmentSet>, rotation: usize, is_small: bool) -> Arc<Route> {
        let route = self.cached_route(segments, rotation, is_small && self.settings.strategy.is_none());
        if !route.servers.keys().any(|node| self.cluster.is_unreachable(*node)) {
            return route;
        }
        Arc::new(self.reroute(segments.unwrap_or(&self.units()), rotation, &|_, _| false))
    }

    /// By the reports alone, in which an unreachable server is no worse than a sick one.
    fn cached_route(&self, segments: Option<&SegmentSet>, rotation: usize, few: bool) -> Arc<Route> {
        let routing = self.routing.get_or_init(|| {
            let partitions = self.table.stream().partitions().map(|partition| partition_ordinal(partition.id));
            let ordinals = self.table.segments().map(|segment| segment.ordinal).chain(partitions);
            let Inputs { state, observed } = self.cluster.viewed();
            self.routing_table(ordinals, &state, &observed)
        });
        let rotation = rotation % if few { routing.servers().clamp(1, FEW_ROTATIONS_MAX) } else { routing.rotations() };
        let cacheable = segments.is_none() && self.settings.strategy != Some(Strategy::Adaptive);
        if cacheable && let Some(route) = lock(&self.routes).get(&(rotation, few)) {
            return route.clone();
        }
        let segments = segments.or(self.tails.as_ref().map(|tails| &tails.units));
        let route = Arc::new(match few {
            true => routing.route_to_few(&Selection { segments, ..Selection::new(Strategy::Balanced, rotation) }),
            false => self.select(routing, segments, rotation, &|_, _| false),
        });
        if !cacheable || rotation >= CACHED_ROUTES_MAX {
            return route;
        }
        // A cached route lives as long as this table, so no other set gets one of these addresses.
        let route = lock(&self.routes).entry((rotation, few)).or_insert(route).clone();
        let reads = route.servers.values().map(|units| (Arc::as_ptr(units).addr(), Arc::new(self.reads(units))));
        let reads: Vec<_> = reads.collect();
        lock(&self.reads).extend(reads);
        route
    }

    /// Routes this version's segments by the newest placement and reports.
    pub fn reroute(
        &self,
        segments: &SegmentSet,
        rotation: usize,
        excluded: &dyn Fn(NodeId, SegmentOrdinal) -> bool,
    ) -> Route {
        let (state, mut observed) = self.cluster.newest();
        let unreachable: Vec<_> =
            observed.servers.keys().copied().filter(|id| self.cluster.is_unreachable(*id)).collect();
        for node in unreachable {
            let Observed { servers, silent } = Arc::make_mut(&mut observed);
            silent.extend(servers.remove_entry(&node));
        }
        let routing = self.routing_table(segments.iter().map(|(ordinal, _)| ordinal), &state, &observed);
        self.select(&routing, None, rotation, excluded)
    }

    pub fn segments_in<'a>(&'a self, segments: &'a SegmentSet) -> impl Iterator<Item = &'a Arc<Segment>> {
        segments.iter().filter_map(|(ordinal, _)| self.table.segment_by_ordinal(ordinal))
    }

    /// What an unpruned query routes: segments, and the tails of stream partitions.
    pub fn units(&self) -> SegmentSet {
        self.tails.as_ref().map_or_else(|| set_of(self.table.segments()), |tails| tails.units.clone())
    }

    /// Cuts `units` into runs of about `rows_max` rows.
    pub fn portions(&self, units: &SegmentSet, rows_max: u64) -> Vec<SegmentSet> {
        let mut units: Vec<_> = units.iter().collect();
        units.sort_unstable();
        // The size of a tail is unknown.
        let rows = |ordinal| self.table.segment_by_ordinal(ordinal).map_or(rows_max, |segment| segment.rows);
        let ranges = split_by_rows(units.iter().map(|(ordinal, _)| rows(*ordinal)), rows_max);
        let portion = |range: Range<usize>| {
            let mut set = SegmentSet::default();
            for (ordinal, generation) in &units[range] {
                set.insert(*ordinal, *generation);
            }
            set
        };
        ranges.into_iter().map(portion).collect()
    }

    pub fn reads(&self, units: &SegmentSet) -> Reads {
        let (segments, partitions) = match &self.tails {
            None => (units.clone(), Vec::new()),
            Some(tails) => {
                let read = |partition| PartitionRead { partition, from_sequence: tails.from_sequence[&partition] };
                let partitions = units.iter().filter_map(|(ordinal, _)| ordinal_partition(ordinal)).map(read);
                (set_of(self.segments_in(units)), partitions.collect())
            }
        };
        let rows = self.segments_in(&segments).map(|segment| segment.rows).sum();
        Reads { segments_hash: segments_hash(&segments), rows, segments, partitions }
    }

    /// The same for a server's part of a route.
    pub fn routed_reads(&self, units: &Arc<SegmentSet>) -> Arc<Reads> {
        let known = lock(&self.reads).get(&Arc::as_ptr(units).addr()).cloned();
        known.unwrap_or_else(|| Arc::new(self.reads(units)))
    }

    /// The same for the whole table.
    pub fn all_reads(&self) -> &Reads {
        self.all_reads.get_or_init(|| self.reads(&self.units()))
    }

    /// The name of a segment, or those of a tail's segments.
    pub fn names(&self, unit: SegmentOrdinal) -> Vec<&str> {
        let name = |ordinal| self.table.segment_by_ordinal(ordinal).map(|segment| &*segment.name);
        let partition = ordinal_partition(unit).and_then(|id| self.table.stream().partition(id));
        let Some((partition, tails)) = partition.zip(self.tails.as_ref()) else { return Vec::from_iter(name(unit)) };
        let first = tails.from_sequence[&partition.id];
        let committed = self.table.stream().committed(partition.id).filter(|(_, of)| of.sequence >= first);
        let open = partition.open_segments().map(|segment| segment.name.as_str());
        committed.filter_map(|(ordinal, _)| name(ordinal)).chain(open).collect()
    }

    fn select(
        &self,
        routing: &RoutingTable,
        segments: Option<&SegmentSet>,
        rotation: usize,
        excluded: &dyn Fn(NodeId, SegmentOrdinal) -> bool,
    ) -> Route {
        let strategy = self.settings.strategy.unwrap_or_default();
        let costs = if strategy == Strategy::Adaptive { self.cluster.costs() } else { HashMap::new() };
        let cost = |node| costs.get(&node).copied().unwrap_or(0);
        routing.route(&Selection { strategy, rotation, segments, excluded, cost: &cost })
    }

    fn routing_table(
        &self,
        ordinals: impl Iterator<Item = SegmentOrdinal>,
        state: &State,
        observed: &Observed,
    ) -> RoutingTable {
        let (topology, table) = (state.topology(), self.table.incarnation);
        let placed = ordinals.filter_map(|ordinal| PlacedSegment::of(topology, &self.table, ordinal));
        RoutingTable::new(table, placed, observed, |node| takes_queries(topology, node))
    }
}

/// The units for which `keep` holds.
pub(super) fn subset(units: &SegmentSet, keep: impl Fn(SegmentOrdinal, Generation) -> bool) -> SegmentSet {
    let mut set = SegmentSet::default();
    units.iter().filter(|(ordinal, at)| keep(*ordinal, *at)).for_each(|(ordinal, at)| set.insert(ordinal, at));
    set
}

pub(super) fn set_of<'a>(segments: impl IntoIterator<Item = &'a Arc<Segment>>) -> SegmentSet {
    let mut set = SegmentSet::default();
    segments.into_iter().for_each(|segment| set.insert(segment.ordinal, segment.generation));
    set
}
