//! One table version with its routing settings and cached routes.

use super::cluster::Cluster;
use crate::lock;
use cluster_catalog::{Segment, State, Table};
use cluster_leaf::metadata::ColumnStatistics;
use cluster_routing::observed::{Observed, SegmentSet};
use cluster_routing::{PlacedSegment, Route, RoutingTable, Selection, Strategy};
use cluster_types::{Generation, NodeId, SegmentOrdinal, TableConfig, TableIncarnation};
use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

const CACHED_ROUTES_MAX: usize = 64;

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
    /// False on a single node, where every query runs in process.
    pub has_peers: bool,
    pub(super) tables: HashMap<TableIncarnation, Arc<RoutedTable>>,
}

/// A column's statistics by segment; `None` for a segment without the column.
pub(super) type SegmentStatistics = HashMap<(SegmentOrdinal, Generation), Option<ColumnStatistics>>;

/// What outlives a table's versions.
#[derive(Default)]
pub(super) struct TableHistory {
    queries: AtomicUsize,
    pub statistics: Mutex<HashMap<String, Arc<SegmentStatistics>>>,
}

pub(super) struct RoutedTable {
    pub cluster: Arc<Cluster>,
    pub table: Arc<Table>,
    pub settings: RoutingSettings,
    pub tenant: Arc<str>,
    pub history: Arc<TableHistory>,
    /// Segments that no live server has.
    pub offline: SegmentSet,
    /// Built by the first query that leaves the process.
    routing: OnceLock<RoutingTable>,
    /// Unpruned routes by rotation.
    routes: Mutex<HashMap<usize, Arc<Route>>>,
}

impl RoutedTable {
    pub fn new(cluster: Arc<Cluster>, table: Arc<Table>, offline: SegmentSet, history: Arc<TableHistory>) -> Self {
        let config = table.config().ok();
        let tenant = config.and_then(|config| config.tenants.get("server")?.as_str());
        RoutedTable {
            settings: config.map(RoutingSettings::of).unwrap_or_default(),
            tenant: tenant.unwrap_or(cluster_catalog::topology::DEFAULT_TENANT).into(),
            cluster,
            table,
            history,
            offline,
            routing: OnceLock::new(),
            routes: Mutex::default(),
        }
    }

    /// The rotation of a new query. `fixed_replica` overrides the table's setting.
    pub fn next_rotation(&self, fixed_replica: Option<bool>) -> usize {
        let broker = self.cluster.link.local().0 as usize;
        match fixed_replica.unwrap_or(self.settings.fixed_replica) {
            true => broker,
            false => broker.wrapping_add(self.history.queries.fetch_add(1, Ordering::Relaxed)),
        }
    }

    /// Routes `segments`, or all of them.
    pub fn route(&self, segments: Option<&SegmentSet>, rotation: usize) -> Arc<Route> {
        let routing = self.routing.get_or_init(|| self.routing_table(self.table.segments()));
        let rotation = rotation % routing.rotations();
        let cacheable = segments.is_none() && self.settings.strategy != Some(Strategy::Adaptive);
        if cacheable && let Some(route) = lock(&self.routes).get(&rotation) {
            return route.clone();
        }
        let route = Arc::new(self.select(routing, segments, rotation, &|_, _| false));
        if cacheable && rotation < CACHED_ROUTES_MAX {
            lock(&self.routes).insert(rotation, route.clone());
        }
        route
    }

    /// Routes this version's segments by the newest placement and reports.
    pub fn reroute(
        &self,
        segments: &SegmentSet,
        rotation: usize,
        excluded: &dyn Fn(NodeId, SegmentOrdinal) -> bool,
    ) -> Route {
        self.select(&self.routing_table(self.segments_in(segments)), None, rotation, excluded)
    }

    pub fn segments_in<'a>(&'a self, segments: &'a SegmentSet) -> impl Iterator<Item = &'a Arc<Segment>> {
        segments.iter().filter_map(|(ordinal, _)| self.table.segment_by_ordinal(ordinal))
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

    fn routing_table<'a>(&self, segments: impl Iterator<Item = &'a Arc<Segment>>) -> RoutingTable {
        let (state, observed): (Arc<State>, Arc<Observed>) = self.cluster.newest();
        let (topology, table) = (state.topology(), self.table.incarnation);
        let placed = segments.map(|segment| PlacedSegment {
            ordinal: segment.ordinal,
            generation: segment.generation,
            rows: segment.rows,
            partition: segment.partition.as_ref().filter(|of| of.ids.len() == 1).map(|of| of.ids[0]),
            assigned: topology.replicas(table, segment.ordinal),
        });
        RoutingTable::new(table, placed, &observed, |node| {
            topology.node(node).is_some_and(|node| node.enabled && !topology.is_claimed(node.id))
        })
    }
}

pub(super) fn set_of<'a>(segments: impl IntoIterator<Item = &'a Arc<Segment>>) -> SegmentSet {
    let mut set = SegmentSet::default();
    segments.into_iter().for_each(|segment| set.insert(segment.ordinal, segment.generation));
    set
}
