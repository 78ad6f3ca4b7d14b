//! Plans where a table's replicas should be after a change of servers, replication, tags, tiers or strategy.

mod audit;
mod balancer;
mod evacuate;
mod groups;
mod layout;
mod manual;
mod pool;
mod tenant;

use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::topology::SlotId;
use cluster_catalog::{State, Table};
use cluster_types::NodeId;
use serde::{Deserialize, Serialize};

pub use audit::{Audit, Auditor, Misplaced, audit};
pub use evacuate::Evacuation;
pub use layout::{Item, Move};
pub use tenant::TenantLoad;

use crate::invariants::check_hosts;
use crate::slots::{Slots, partition_of};
use crate::{Policy, ReplicaGroups, Strategy};
use groups::MirrorSets;
use layout::{Layout, Placed};
use pool::{Others, Pool};
use tenant::Load;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Goal {
    /// Follow the table's policy, and give each server its share.
    #[default]
    Balance,
    /// Move only the segments that are not on the servers of their tier.
    Relocate,
    Evacuate(Evacuation),
    /// Give each slot these servers. Needs feature level 3.
    Manual(Vec<(SlotId, Vec<NodeId>)>),
}

#[derive(Debug, Clone, Default)]
pub struct Request {
    pub goal: Goal,
    /// Servers to treat as disabled.
    pub excluded: BTreeSet<NodeId>,
    /// The time that decides the age of segments.
    pub now_ms: i64,
    /// Leaves stream partitions where they are.
    pub skip_partitions: bool,
    /// Where the config selects some of the tagged servers, uses no new ones.
    pub keep_instances: bool,
    /// Makes that selection without regard to the servers in use.
    pub fresh_instances: bool,
    /// Places segments without regard to where they are.
    pub bootstrap: bool,
}

/// The moves, ordered by item, or why the goal cannot be reached and what would help.
pub fn plan(state: &State, table: &Table, request: &Request) -> Result<Vec<Move>, String> {
    plan_in_tenant(state, table, request, None)
}

/// Like [`plan`], and also levels the bytes and stream partitions of the `tenant` as far as this table can.
pub fn plan_in_tenant(
    state: &State,
    table: &Table,
    request: &Request,
    tenant: Option<&TenantLoad>,
) -> Result<Vec<Move>, String> {
    let policy = Policy::in_cluster(table, state, &request.excluded);
    let planner = Planner { layout: Layout::new(state, table, &policy, request.now_ms), request, tenant };
    let mut moves = match &request.goal {
        Goal::Balance => planner.untiered()?.into_iter().chain(planner.tiered()?).collect(),
        Goal::Manual(slots) => manual::plan(&planner.layout, slots, &request.excluded)?,
        Goal::Relocate => planner.tiered()?,
        Goal::Evacuate(evacuation) => evacuation.plan(&planner.layout, &request.excluded)?,
    };
    for step in &moves {
        check_hosts(state.topology(), &step.from, &step.to)?;
    }
    moves.sort_unstable_by_key(|step| step.item);
    Ok(moves)
}

struct Planner<'a> {
    layout: Layout<'a>,
    request: &'a Request,
    tenant: Option<&'a TenantLoad>,
}

impl<'a> Planner<'a> {
    fn pool(&self, tier: Option<&'a str>) -> Pool<'a> {
        let Layout { topology, policy, seed, .. } = self.layout;
        let nodes = self.layout.candidates(tier, &self.request.excluded);
        Pool::new(topology, policy, nodes, tier, seed)
    }

    fn origins<'b>(&self, lists: impl Iterator<Item = &'b [NodeId]>) -> Vec<&'b [NodeId]> {
        lists.map(|servers| if self.request.bootstrap { &[] } else { servers }).collect()
    }

    fn balanced(&self, pool: &Pool<'_>, segments: &[&Placed<'_>]) -> Result<Vec<Move>, String> {
        let level = self.request.goal == Goal::Balance;
        // Without levelling, a completed segment would stay with its consumers if they have the tier's tag.
        let origins =
            segments.iter().map(|placed| if !level && self.is_consumed(placed) { &[] } else { placed.servers });
        let sizes: Vec<u64> = segments.iter().map(|placed| placed.segment.bytes).collect();
        let after = self.assign(pool, &self.origins(origins), level, &sizes, |load| load.bytes)?;
        Ok(segments.iter().zip(after).filter_map(|(placed, to)| placed.move_to(None, &to)).collect())
    }

    fn assign(
        &self,
        pool: &Pool<'_>,
        before: &[&[NodeId]],
        level: bool,
        sizes: &[u64],
        unit: fn(Load) -> u64,
    ) -> Result<Vec<Vec<NodeId>>, String> {
        pool.assign(before, level, self.others(unit).as_deref().map(|others| (sizes, others)))
    }

    /// What the tenant's other tables put on a server, if the plan is to make up for it.
    fn others(&self, unit: fn(Load) -> u64) -> Option<Box<Others<'a>>> {
        // Moving a copy of such a table between the servers of one host would level nothing.
        let (tenant, table) = (self.tenant.filter(|_| !self.layout.policy.all_servers)?, self.layout.table);
        Some(Box::new(move |id| unit(tenant.of_others(table, id))))
    }

    /// Whether the segment is still on the servers of its stream partition.
    fn is_consumed(&self, placed: &Placed<'_>) -> bool {
        self.layout.is_stream && placed.slot.is_some()
    }

    fn tiered(&self) -> Result<Vec<Move>, String> {
        let mut moves = Vec::new();
        for (tier, segments) in self.layout.segments.iter().filter(|(tier, _)| tier.is_some()) {
            let pool = self.pool(*tier);
            // A tier's server that is only disabled or down is no reason to relocate.
            let members = self.layout.policy.tier_members(self.layout.topology, pool.tag);
            let members: BTreeSet<NodeId> = members.iter().map(|node| node.id).collect();
            let is_outside = |id: &NodeId| self.layout.topology.node(*id).is_some() && !members.contains(id);
            let is_wanted = |placed: &&Placed<'_>| {
                self.request.goal == Goal::Balance || self.is_consumed(placed) || placed.servers.iter().any(is_outside)
            };
            let wanted: BTreeSet<_> =
                segments.iter().filter(is_wanted).map(|placed| Item::Segment(placed.segment.ordinal, None)).collect();
            if !wanted.is_empty() {
                let planned = self.balanced(&pool, &segments.iter().collect::<Vec<_>>())?;
                moves.extend(planned.into_iter().filter(|step| wanted.contains(&step.item)));
            }
        }
        Ok(moves)
    }

    fn untiered(&self) -> Result<Vec<Move>, String> {
        let layout = &self.layout;
        let mut segments: Vec<&Placed<'_>> = layout.segments.get(&None).into_iter().flatten().collect();
        let pool = self.select_instances(&segments);
        if layout.is_stream {
            segments.retain(|placed| placed.slot.is_none());
            return Ok([self.partitions(&pool)?, self.balanced(&pool, &segments)?].concat());
        }
        match &layout.policy.strategy {
            Strategy::ReplicaGroups(shape) if !segments.is_empty() || !layout.slots.is_empty() => {
                self.in_groups(&pool, shape, &segments)
            }
            _ => self.balanced(&pool, &segments),
        }
    }

    fn select_instances(&self, segments: &[&Placed<'_>]) -> Pool<'a> {
        let (mut pool, strategy) = (self.pool(None), &self.layout.policy.strategy);
        if *strategy == (Strategy::Balanced { servers: None }) {
            return pool;
        }
        let mut in_use = BTreeSet::new();
        in_use.extend(segments.iter().flat_map(|placed| placed.servers).copied());
        if self.layout.is_stream || matches!(strategy, Strategy::ReplicaGroups(_)) {
            in_use.extend(self.layout.slots.values().flatten().copied());
        }
        if self.request.keep_instances {
            pool.nodes.retain(|node| in_use.contains(&node.id));
        }
        if let Strategy::Balanced { servers: Some(count) } = strategy {
            pool.limit(*count, &if self.request.fresh_instances { pool.ids() } else { in_use });
        }
        pool
    }

    /// `size` is that of the table, in the `unit`.
    fn mirror_sets(
        &self,
        pool: &Pool<'_>,
        shape: &ReplicaGroups,
        size: u64,
        unit: fn(Load) -> u64,
    ) -> Result<MirrorSets<'a>, String> {
        let others = self.others(unit);
        match self.request.fresh_instances {
            true => MirrorSets::new(pool, shape, &Slots::new(), &[], size, others),
            false => MirrorSets::new(pool, shape, &self.layout.slots, &self.layout.tenant_sets(), size, others),
        }
    }

    fn partitions(&self, pool: &Pool<'_>) -> Result<Vec<Move>, String> {
        let slots = &self.layout.slots;
        if self.request.skip_partitions || slots.is_empty() {
            return Ok(Vec::new());
        }
        let before = self.origins(slots.values().map(Vec::as_slice));
        let after = match &self.layout.policy.strategy {
            Strategy::Balanced { .. } => {
                self.assign(pool, &before, true, &vec![1; before.len()], |load| load.partitions)?
            }
            Strategy::ReplicaGroups(shape) => {
                self.mirror_sets(pool, shape, before.len() as u64, |load| load.partitions)?.assign(&before)?
            }
        };
        Ok(self.layout.slot_moves(&slots.keys().copied().zip(after).collect()).collect())
    }

    fn in_groups(&self, pool: &Pool<'_>, shape: &ReplicaGroups, segments: &[&Placed<'_>]) -> Result<Vec<Move>, String> {
        let (mut by_partition, mut bytes) = (vec![Vec::new(); shape.partitions], vec![0; shape.partitions]);
        for placed in segments {
            let partition = partition_of(shape, placed.segment.ordinal, placed.segment.partition.as_ref());
            by_partition[partition as usize].push(placed);
            bytes[partition as usize] += placed.segment.bytes;
        }
        let mirror_sets = self.mirror_sets(pool, shape, bytes.iter().sum(), |load| load.bytes)?;
        let sets = mirror_sets.by_partition(shape, &self.layout.slots, &bytes)?;
        let mut moves: Vec<Move> = self.layout.slot_moves(&groups::slots_for(&sets, &self.layout.slots)).collect();
        // Each partition also makes up for the table's others, as they are by then.
        let mut own = BTreeMap::<NodeId, u64>::new();
        for placed in segments {
            placed.servers.iter().for_each(|id| *own.entry(*id).or_default() += placed.segment.bytes);
        }
        for ((sets, segments), partition) in sets.iter().zip(by_partition).zip(0..) {
            let before = self.origins(segments.iter().map(|placed| placed.servers));
            let sizes: Vec<u64> = segments.iter().map(|placed| placed.segment.bytes).collect();
            for placed in &segments {
                placed.servers.iter().for_each(|id| *own.entry(*id).or_default() -= placed.segment.bytes);
            }
            for (placed, index) in segments.iter().zip(mirror_sets.spread(sets, &before, &sizes, &own)?) {
                sets[index].iter().for_each(|id| *own.entry(*id).or_default() += placed.segment.bytes);
                moves.extend(placed.move_to(Some(SlotId { partition, index: index as u32 }), &sets[index]));
            }
        }
        Ok(moves)
    }
}
