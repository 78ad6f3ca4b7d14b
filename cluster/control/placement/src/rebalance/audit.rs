//! Counts the replicas that are not where a table's policy wants them. Uneven load does not count.

use std::cell::OnceCell;
use std::collections::BTreeSet;

use cluster_catalog::topology::SlotId;
use cluster_catalog::{State, Table};
use cluster_types::{NodeId, NodeRole, SegmentOrdinal};
use serde::Serialize;

use super::layout::{Layout, Placed};
use super::pool::Pool;
use super::{Planner, Request};
use crate::mirrors::{conflict, servers_in_conflict};
use crate::pools::FaultDomains;
use crate::slots::partition_of;
use crate::{Policy, Strategy};

/// A replica counts once, under the first reason that applies. A stream partition counts as a segment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Misplaced {
    /// On a server without the table's tag, or outside its pools.
    pub tenant: usize,
    /// Not yet moved to its tier.
    pub tier: usize,
    /// Outside the servers or replica groups that the strategy selects.
    pub strategy: usize,
    /// In a zone that has another replica, while a zone of the tenant has none. Pools may stand in for zones.
    pub zone: usize,
}

impl Misplaced {
    pub fn by_reason(&self) -> [(&'static str, usize); 4] {
        [("tenant", self.tenant), ("tier", self.tier), ("strategy", self.strategy), ("zone", self.zone)]
    }

    pub fn total(&self) -> usize {
        self.by_reason().iter().map(|(_, count)| count).sum()
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Audit {
    pub misplaced: Misplaced,
    /// Replicas without a server, or whose server the request excludes.
    pub unassigned: usize,
}

/// Audits many tables of one state, and compares their mirror sets only once.
#[derive(Debug)]
pub struct Auditor<'a> {
    state: &'a State,
    in_conflict: OnceCell<BTreeSet<NodeId>>,
}

impl<'a> Auditor<'a> {
    pub fn new(state: &'a State) -> Auditor<'a> {
        Auditor { state, in_conflict: OnceCell::new() }
    }

    /// As [`audit`], and also counts the replicas in mirror sets that differ from the tenant's.
    pub fn audit(&self, table: &Table, request: &Request) -> Audit {
        count(self.state, table, request, None, Some(self))
    }

    /// The table's mirror sets that conflict with another table's, and that its rebalance would give up.
    fn unmirrored<'p>(&self, planner: &'p Planner<'_>, pool: &Pool<'_>) -> BTreeSet<&'p [NodeId]> {
        let layout = &planner.layout;
        let shape = match &layout.policy.strategy {
            Strategy::ReplicaGroups(shape) if shape.mirrored => shape,
            _ => return BTreeSet::new(),
        };
        let (in_conflict, usable) = (self.in_conflict.get_or_init(|| servers_in_conflict(self.state)), pool.ids());
        // A set with a missing or unusable server is counted for that reason.
        let is_whole = |set: &&[NodeId]| set.len() == pool.replication && set.iter().all(|id| usable.contains(id));
        let sets = layout.slots.values().map(Vec::as_slice).filter(is_whole);
        let mut sets: BTreeSet<_> = sets.filter(|set| set.iter().any(|id| in_conflict.contains(id))).collect();
        if !sets.is_empty() {
            let (tenant, planned) = (layout.tenant_sets(), planner.mirror_sets(pool, shape, 0, |load| load.bytes));
            // A slot that is moving lists its old and its new servers.
            let is_settled = tenant.iter().all(|other| other.servers.len() <= pool.replication);
            sets.retain(|set| is_settled && tenant.iter().any(|other| conflict(set, &other.servers)));
            sets.retain(|set| planned.as_ref().is_ok_and(|planned| !planned.contains(set)));
        }
        sets
    }
}

/// Judges what `request` may move: the stream partitions, and the segments up to `last`. Ignores the mirror sets of
/// other tables, which may be about to move too.
pub fn audit(state: &State, table: &Table, request: &Request, last: Option<SegmentOrdinal>) -> Audit {
    count(state, table, request, last, None)
}

fn count(
    state: &State,
    table: &Table,
    request: &Request,
    last: Option<SegmentOrdinal>,
    mirrors: Option<&Auditor<'_>>,
) -> Audit {
    let policy = Policy::in_cluster(table, state, &request.excluded);
    let planner = Planner { layout: Layout::new(state, table, &policy, request.now_ms), request, tenant: None };
    let (layout, mut audit) = (&planner.layout, Audit::default());
    let in_scope = |placed: &&Placed<'_>| last.is_none_or(|last| placed.segment.ordinal <= last);
    let untiered: Vec<&Placed<'_>> = layout.segments.get(&None).into_iter().flatten().collect();
    let pool = planner.select_instances(&untiered);
    let rules = Rules::new(&planner, None, &pool);
    let unmirrored = mirrors.map(|auditor| auditor.unmirrored(&planner, &pool)).unwrap_or_default();
    let skips = |slot: Option<SlotId>| layout.is_stream && request.skip_partitions && slot.is_some();
    for placed in untiered.into_iter().filter(in_scope).filter(|placed| !skips(placed.slot)) {
        let fits = match &policy.strategy {
            Strategy::ReplicaGroups(shape) if !layout.is_stream => {
                let partition = partition_of(shape, placed.segment.ordinal, placed.segment.partition.as_ref());
                placed.slot.is_some_and(|slot| slot.partition == partition)
            }
            _ => true,
        };
        rules.judge(
            placed.servers,
            fits && (placed.slot.is_none() || !unmirrored.contains(placed.servers)),
            &mut audit,
        );
    }
    for servers in layout.slots.values().filter(|_| layout.is_stream && !request.skip_partitions) {
        rules.judge(servers, !unmirrored.contains(servers.as_slice()), &mut audit);
    }
    for (tier, segments) in layout.segments.iter().filter(|(tier, _)| tier.is_some()) {
        let rules = Rules::new(&planner, *tier, &planner.pool(*tier));
        for placed in segments.iter().filter(in_scope) {
            rules.judge(placed.servers, !(layout.is_stream && placed.slot.is_some()), &mut audit);
        }
    }
    audit
}

/// What the table, or one of its tiers, allows.
struct Rules<'a> {
    planner: &'a Planner<'a>,
    is_tier: bool,
    domains: &'a FaultDomains,
    tagged: BTreeSet<NodeId>,
    /// Tagged and usable, but left out by `numInstances`.
    unselected: BTreeSet<NodeId>,
    zones: usize,
}

impl<'a> Rules<'a> {
    fn new(planner: &'a Planner<'a>, tier: Option<&str>, pool: &Pool<'_>) -> Rules<'a> {
        let (layout, selected) = (&planner.layout, pool.ids());
        let members = match tier {
            Some(tag) => layout.policy.tier_members(layout.topology, tag),
            None => layout.policy.members(layout.topology, NodeRole::Server),
        };
        let usable = members.iter().filter(|node| node.enabled && !planner.request.excluded.contains(&node.id));
        let tagged: BTreeSet<NodeId> = members.iter().map(|node| node.id).collect();
        Rules {
            planner,
            is_tier: tier.is_some(),
            domains: layout.policy.domains_of(tier),
            unselected: usable.map(|node| node.id).filter(|id| !selected.contains(id)).collect(),
            zones: pool.nodes.iter().map(|node| pool.domains.of(node)).collect::<BTreeSet<_>>().len(),
            tagged,
        }
    }

    /// Unless the list `fits` the strategy or tier as a whole, all its replicas are misplaced.
    fn judge(&self, servers: &[NodeId], fits: bool, audit: &mut Audit) {
        let (topology, replication) = (self.planner.layout.topology, self.planner.layout.policy.replication);
        let nodes = || servers.iter().filter_map(|id| topology.node(*id));
        let usable = nodes().filter(|node| !self.planner.request.excluded.contains(&node.id)).count();
        audit.unassigned += replication.saturating_sub(usable);
        let (count, outside) = (nodes().count(), nodes().filter(|node| !self.tagged.contains(&node.id)).count());
        let stray =
            if fits { nodes().filter(|node| self.unselected.contains(&node.id)).count() } else { count - outside };
        let misplaced = &mut audit.misplaced;
        if self.is_tier {
            misplaced.tier += outside + stray;
        } else {
            (misplaced.tenant, misplaced.strategy) = (misplaced.tenant + outside, misplaced.strategy + stray);
        }
        let zones = nodes().map(|node| self.domains.of(node)).collect::<BTreeSet<_>>().len();
        misplaced.zone += self.zones.min(replication).min(count).saturating_sub(zones + outside + stray);
    }
}
