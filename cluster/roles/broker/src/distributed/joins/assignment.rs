//! Gives each segment and stream partition of a join's tables to one live server, and dimension tables to all.

use super::colocation::{Groups, Partitions};
use super::scans::{Scan, Share};
use crate::distributed::table::{ClusterView, Reads, RoutedTable};
use crate::leaf_runner::{QueryLeaves, portion_rows};
use crate::time_boundary::TimeBoundary;
use cluster_routing::observed::SegmentSet;
use cluster_sql::distributed::{Assignment, PartitionColumn, Server};
use cluster_sql::{QueryOptions, SqlError};
use cluster_types::feature_level::REPLICATED_JOINS;
use cluster_types::{ErrorCode, NodeId};
use shard_plan::LeafPlan;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Portions are smaller than the broker's, because the scans of all stages hold theirs at once.
const PORTION_SPLIT: u64 = 4;

type Route = BTreeMap<NodeId, SegmentSet>;

pub(super) struct Assigner<'a> {
    pub query: &'a QueryLeaves,
    pub view: &'a ClusterView,
    pub options: &'a QueryOptions,
    pub excluded: &'a BTreeSet<NodeId>,
}

/// What a table name in a plan stands for.
struct Named<'a> {
    name: &'a str,
    halves: Vec<&'a RoutedTable>,
    boundary: Option<TimeBoundary>,
    portion_rows: u64,
}

impl<'a> Assigner<'a> {
    /// Also returns the dimension tables that each of the servers scans whole.
    pub fn assign(&self, leaves: &[&'a LeafPlan], may_replicate: bool) -> Result<(Assignment, Vec<String>), SqlError> {
        let mut tables: Vec<Named<'_>> = Vec::new();
        for named in leaves.iter().filter_map(|leaf| self.named(leaf)) {
            match tables.iter_mut().find(|known| known.name == named.name) {
                Some(known) => known.portion_rows = known.portion_rows.min(named.portion_rows),
                None => tables.push(named),
            }
        }
        // Large tables have the first choice of partners.
        tables.sort_by_key(|named| Reverse(named.halves.iter().map(|half| half.table.rows()).sum::<u64>()));
        let (dimensions, facts): (Vec<_>, Vec<_>) = tables.iter().partition(|named| self.is_dimension(named));
        if may_replicate && !dimensions.is_empty() && !facts.is_empty() {
            let (assignment, mut shares) = self.split(&facts)?;
            if dimensions.iter().all(|named| shares.keys().all(|node| self.has_all(*node, named.halves[0]))) {
                for named in &dimensions {
                    let (table, units) = (named.halves[0], named.halves[0].units());
                    shares.values_mut().for_each(|share| self.add_scans(share, named, table, &units));
                }
                return Ok((self.finish(assignment, shares), dimensions.iter().map(|of| of.name.to_owned()).collect()));
            }
        }
        let (assignment, shares) = self.split(&tables.iter().collect::<Vec<_>>())?;
        Ok((self.finish(assignment, shares), Vec::new()))
    }

    fn is_dimension(&self, named: &Named<'_>) -> bool {
        let [RoutedTable { table, tails: None, .. }] = named.halves[..] else { return false };
        self.query.view.state().feature_level() >= REPLICATED_JOINS
            && table.config().is_ok_and(|config| config.is_dim_table == Some(true))
    }

    /// Only assigned replicas count, because a server may unload any other at once.
    fn has_all(&self, node: NodeId, RoutedTable { table, .. }: &RoutedTable) -> bool {
        let (state, observed) = self.view.cluster.newest();
        table.segments().all(|segment| {
            observed.has(node, table.incarnation, segment.ordinal, segment.generation)
                && state.topology().replicas(table.incarnation, segment.ordinal).contains(&node)
        })
    }

    /// Gives each segment and stream partition of the `tables` to one server.
    fn split(&self, tables: &[&Named<'_>]) -> Result<(Assignment, BTreeMap<NodeId, Share>), SqlError> {
        let (mut groups, mut assignment) = (Groups::default(), Assignment::default());
        for named in tables {
            let partitions = self.partitions(&named.halves);
            let column = partitions.map(|(name, partitions)| PartitionColumn { name, group: groups.add(partitions) });
            assignment.tables.insert(named.name.to_owned(), column);
        }
        let (partition_servers, mut shares) = (groups.servers(), BTreeMap::<NodeId, Share>::new());
        for named in tables {
            for half in &named.halves {
                let route = match &assignment.tables[named.name] {
                    Some(column) => by_partition(half, &partition_servers[column.group]),
                    None => self.route(half)?,
                };
                for (node, units) in route {
                    self.add_scans(shares.entry(node).or_default(), named, half, &units);
                }
            }
        }
        Ok((assignment, shares))
    }

    fn add_scans(&self, share: &mut Share, named: &Named<'_>, half: &RoutedTable, units: &SegmentSet) {
        let scans = share.tables.entry(named.name.to_owned()).or_default();
        scans.extend(half.portions(units, named.portion_rows).iter().map(|portion| self.scan(named, half, portion)));
    }

    fn finish(&self, mut assignment: Assignment, shares: BTreeMap<NodeId, Share>) -> Assignment {
        let (skip_upsert, profile) = (self.options.boolean("skipUpsert").unwrap_or(false), self.query.profile);
        for (node, share) in shares {
            let scans = serde_json::to_string(&Share { skip_upsert, profile, ..share }).expect("keys are strings");
            assignment.servers.push(Server { node, name: self.view.cluster.server_name(node), scans });
        }
        assignment
    }

    /// `None` for a system table.
    fn named(&self, leaf: &'a LeafPlan) -> Option<Named<'a>> {
        let (view, halves) = (self.view, self.query.view.halves(&leaf.table));
        let mut halves: Vec<&RoutedTable> = halves.map(|served| &*view.tables[&served.table().incarnation]).collect();
        let mut boundary = None;
        if let [offline, realtime] = halves[..] {
            boundary = view.boundary(self.query.view.state(), &offline.table, &realtime.table);
            if boundary.is_none() {
                halves = vec![realtime];
            }
        }
        let portion_rows = portion_rows(leaf, self.query.budget.limit()) / PORTION_SPLIT;
        (!halves.is_empty()).then_some(Named { name: &leaf.table, halves, boundary, portion_rows })
    }

    /// The partition column and the partitions, if each segment is in one partition and each partition whole on a server.
    /// A producer may send any key to any stream partition, so this is for offline tables only.
    fn partitions(&self, halves: &[&RoutedTable]) -> Option<(String, Partitions)> {
        let [RoutedTable { table, tails: None, .. }] = halves else { return None };
        let first = table.segments().next()?.partition.as_ref()?;
        let (state, observed) = self.view.cluster.newest();
        let is_serving = |node: &NodeId| {
            !self.excluded.contains(node)
                && observed.servers.get(node).is_some_and(|report| !report.draining)
                && state.topology().node(*node).is_some_and(|node| node.enabled)
                && !state.topology().is_claimed(*node)
        };
        let mut holders = BTreeMap::new();
        for segment in table.segments() {
            let of = segment.partition.as_ref()?;
            let [id] = of.ids[..] else { return None };
            if (&of.column, &of.function, of.partitions) != (&first.column, &first.function, first.partitions) {
                return None;
            }
            let has_it = |node: &NodeId| observed.has(*node, table.incarnation, segment.ordinal, segment.generation);
            let replicas = state.topology().replicas(table.incarnation, segment.ordinal).iter().copied();
            let servers: BTreeSet<NodeId> = replicas.filter(is_serving).filter(has_it).collect();
            let common = holders.entry(id).or_insert_with(|| (0u64, servers.clone()));
            *common = (common.0 + segment.rows, &common.1 & &servers);
        }
        let partitions = Partitions { scheme: (first.function.clone(), first.partitions), holders };
        partitions.are_served().then(|| (first.column.clone(), partitions))
    }

    fn route(&self, table: &RoutedTable) -> Result<Route, SqlError> {
        let is_excluded = |node, _| self.excluded.contains(&node) || !self.view.cluster.is_live(node);
        let rotation = table.next_rotation(self.options.boolean("useFixedReplica"));
        let route = table.reroute(&table.units(), rotation, &is_excluded);
        if !route.unroutable.is_empty() {
            let message = format!(
                "{} segments of {} are on no live server; start their servers, or set runInBroker=true for a partial result",
                route.unroutable.len(),
                table.table.name
            );
            return Err(SqlError::new(ErrorCode::ServerNotResponding, message));
        }
        Ok(route.servers.into_iter().map(|(node, units)| (node, (*units).clone())).collect())
    }

    fn scan(&self, named: &Named<'_>, half: &RoutedTable, units: &SegmentSet) -> Scan {
        let Reads { segments, partitions, .. } = half.reads(units);
        Scan {
            table: half.table.incarnation,
            is_realtime: half.tails.is_some(),
            rows: half.segments_in(&segments).map(|segment| segment.rows).sum(),
            min_offsets: half.history.offsets.of(&partitions),
            segments,
            partitions,
            last_delete: self.query.view.state().last_delete(half.table.incarnation),
            boundary: named.boundary.as_ref().map(TimeBoundary::encode),
        }
    }
}

fn by_partition(table: &RoutedTable, servers: &BTreeMap<u32, NodeId>) -> Route {
    let mut route = Route::new();
    for segment in table.table.segments() {
        let partition = segment.partition.as_ref().expect("each segment of a grouped table is in one partition").ids[0];
        route.entry(servers[&partition]).or_default().insert(segment.ordinal, segment.generation);
    }
    route
}
