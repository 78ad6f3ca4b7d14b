//! Replica selection: one server for each segment of a query.

use crate::observed::SegmentSet;
use crate::table::{Entry, RoutingTable};
use cluster_types::{NodeId, SegmentOrdinal};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A table's `routing.instanceSelectorType`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Strategy {
    /// Spreads each query's rows evenly over all servers.
    #[default]
    Balanced,
    /// Uses one replica group per query, and other groups for the segments that it lacks.
    ReplicaGroup,
    /// Like `ReplicaGroup`, but segments that are placed together always come from one server.
    StrictReplicaGroup,
    /// Balanced, but all segments of a partition come from one server.
    PartitionAware,
    /// Greedy set cover.
    MinimalServers,
    /// Uses the replica with the lowest [`Selection::cost`].
    Adaptive,
}

impl Strategy {
    const NAMES: [(&str, Strategy); 7] = [
        ("balanced", Strategy::Balanced),
        ("replicaGroup", Strategy::ReplicaGroup),
        ("strictReplicaGroup", Strategy::StrictReplicaGroup),
        ("multiStageReplicaGroup", Strategy::StrictReplicaGroup),
        ("partitionAware", Strategy::PartitionAware),
        ("minimalServers", Strategy::MinimalServers),
        ("adaptive", Strategy::Adaptive),
    ];

    pub fn from_name(name: &str) -> Option<Strategy> {
        Self::NAMES.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, strategy)| *strategy)
    }
}

/// The inputs of one routing decision.
#[derive(Clone, Copy)]
pub struct Selection<'a> {
    pub strategy: Strategy,
    /// Varies between queries so that replicas take turns.
    pub rotation: usize,
    /// The segments left after pruning; `None` is all.
    pub segments: Option<&'a SegmentSet>,
    /// Replicas that have already failed this query.
    pub excluded: &'a dyn Fn(NodeId, SegmentOrdinal) -> bool,
    pub cost: &'a dyn Fn(NodeId) -> u64,
}

impl Selection<'_> {
    /// All segments, no exclusions, equal costs.
    pub fn new(strategy: Strategy, rotation: usize) -> Self {
        Selection { strategy, rotation, segments: None, excluded: &|_, _| false, cost: &|_| 0 }
    }
}

/// Every selected segment is in exactly one of these sets.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Route {
    pub servers: BTreeMap<NodeId, Arc<SegmentSet>>,
    pub unroutable: SegmentSet,
}

/// Segments that go to one server together.
struct Unit<'a> {
    entries: Vec<&'a Entry>,
    /// Never empty.
    candidates: Vec<NodeId>,
}

impl RoutingTable {
    pub fn route(&self, selection: &Selection<'_>) -> Route {
        self.route_with(selection, false)
    }

    /// For a query that costs a server less than being asked: few servers, which differ between rotations so that the
    /// load stays even. The strategy only decides which segments stay together.
    pub fn route_to_few(&self, selection: &Selection<'_>) -> Route {
        self.route_with(selection, true)
    }

    fn route_with(&self, selection: &Selection<'_>, few: bool) -> Route {
        let entries: Vec<&Entry> = match selection.segments {
            Some(segments) => segments.iter().filter_map(|(ordinal, _)| self.entries.get(&ordinal)).collect(),
            None => self.entries.values().collect(),
        };
        let (mut units, mut unroutable) = (Vec::new(), SegmentSet::default());
        for entry in entries {
            match candidates(entry, selection) {
                none if none.is_empty() => unroutable.insert(entry.ordinal, entry.generation),
                candidates => units.push(Unit { entries: vec![entry], candidates }),
            }
        }
        let mut units = match selection.strategy {
            Strategy::StrictReplicaGroup => colocate(units, |entry| Some(&entry.assigned)),
            Strategy::PartitionAware => colocate(units, |entry| entry.partition),
            _ => units,
        };
        units.iter_mut().for_each(|unit| unit.rotate(selection.rotation));
        let chosen: Vec<NodeId> = match selection.strategy {
            _ if few => cover_in_turn(&units, selection.rotation),
            Strategy::Balanced | Strategy::PartitionAware => balance(&units),
            Strategy::ReplicaGroup | Strategy::StrictReplicaGroup => units.iter().map(|u| u.candidates[0]).collect(),
            Strategy::MinimalServers => cover(&units),
            Strategy::Adaptive => units.iter().map(|unit| unit.cheapest(selection.cost)).collect(),
        };
        let mut servers: BTreeMap<NodeId, SegmentSet> = BTreeMap::new();
        for (unit, node) in units.iter().zip(chosen) {
            let segments = servers.entry(node).or_default();
            unit.entries.iter().for_each(|entry| segments.insert(entry.ordinal, entry.generation));
        }
        Route { servers: servers.into_iter().map(|(node, segments)| (node, Arc::new(segments))).collect(), unroutable }
    }
}

impl Unit<'_> {
    /// Puts the replica group whose turn it is first. The turns of an unusable group rotate over the others.
    fn rotate(&mut self, rotation: usize) {
        let assigned = &self.entries[0].assigned;
        let groups = assigned.len().max(1);
        let preferred = self.candidates.iter().position(|node| assigned.get(rotation % groups) == Some(node));
        let first = preferred.unwrap_or(rotation / groups % self.candidates.len());
        self.candidates.rotate_left(first);
    }

    fn cheapest(&self, cost: impl Fn(NodeId) -> u64) -> NodeId {
        self.candidates.iter().copied().min_by_key(|node| cost(*node)).expect("a unit has a candidate")
    }
}

/// The healthiest replicas that are not excluded.
fn candidates(entry: &Entry, selection: &Selection<'_>) -> Vec<NodeId> {
    let allowed = || entry.replicas.iter().filter(|(node, _)| !(selection.excluded)(*node, entry.ordinal));
    let best = allowed().map(|(_, health)| *health).min();
    allowed().filter(|(_, health)| Some(*health) == best).map(|(node, _)| *node).collect()
}

/// Merges the units that share a key, unless no server has all of them: a complete result matters more.
fn colocate<'a, K: Ord>(units: Vec<Unit<'a>>, key: impl Fn(&'a Entry) -> Option<K>) -> Vec<Unit<'a>> {
    let mut groups: BTreeMap<Option<K>, Vec<Unit<'a>>> = BTreeMap::new();
    for unit in units {
        groups.entry(key(unit.entries[0])).or_default().push(unit);
    }
    let mut merged = Vec::new();
    for (key, group) in groups {
        let mut candidates = group[0].candidates.clone();
        candidates.retain(|node| group.iter().all(|unit| unit.candidates.contains(node)));
        if key.is_none() || candidates.is_empty() {
            merged.extend(group);
        } else {
            merged.push(Unit { entries: group.into_iter().flat_map(|unit| unit.entries).collect(), candidates });
        }
    }
    merged
}

fn balance(units: &[Unit<'_>]) -> Vec<NodeId> {
    let mut rows: BTreeMap<NodeId, u64> = BTreeMap::new();
    let choose = |unit: &Unit<'_>| {
        let node = unit.cheapest(|node| rows.get(&node).copied().unwrap_or(0));
        *rows.entry(node).or_default() += unit.entries.iter().map(|entry| entry.rows).sum::<u64>();
        node
    };
    units.iter().map(choose).collect()
}

/// Takes the server whose turn it is, and then always the one that has the most of the remaining units.
fn cover_in_turn(units: &[Unit<'_>], rotation: usize) -> Vec<NodeId> {
    let mut held: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
    for (index, unit) in units.iter().enumerate() {
        unit.candidates.iter().for_each(|node| held.entry(*node).or_default().push(index));
    }
    let mut servers: Vec<(NodeId, Vec<usize>)> = held.into_iter().collect();
    // A server that is not needed would only add to the cost.
    if servers.iter().any(|(_, held)| held.len() == units.len()) {
        servers.retain(|(_, held)| held.len() == units.len());
    }
    let first = rotation % servers.len().max(1);
    servers.rotate_left(first);
    let (mut chosen, mut next): (Vec<Option<NodeId>>, _) = (vec![None; units.len()], 0);
    while servers.get(next).is_some_and(|(_, held)| !held.is_empty()) {
        let (node, held) = servers.remove(next);
        held.into_iter().for_each(|unit| chosen[unit] = Some(node));
        servers.iter_mut().for_each(|(_, held)| held.retain(|unit| chosen[*unit].is_none()));
        next = (0..servers.len()).min_by_key(|at| usize::MAX - servers[*at].1.len()).unwrap_or(0);
    }
    chosen.into_iter().flatten().collect()
}

/// For each unit that is still uncovered, takes its candidate that covers the most uncovered units.
fn cover(units: &[Unit<'_>]) -> Vec<NodeId> {
    let mut held: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
    for (index, unit) in units.iter().enumerate() {
        unit.candidates.iter().for_each(|node| held.entry(*node).or_default().push(index));
    }
    let mut chosen: Vec<Option<NodeId>> = vec![None; units.len()];
    for (index, unit) in units.iter().enumerate() {
        if chosen[index].is_none() {
            let gain = |node: NodeId| held[&node].iter().filter(|other| chosen[**other].is_none()).count() as u64;
            let node = unit.cheapest(|node| u64::MAX - gain(node));
            for other in &held[&node] {
                chosen[*other].get_or_insert(node);
            }
        }
    }
    chosen.into_iter().flatten().collect()
}
