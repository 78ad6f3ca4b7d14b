//! Rebalances replica groups in three stages: servers into mirror sets, partitions onto sets, segments onto slots.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::topology::SlotId;
use cluster_types::NodeId;

use super::balancer::{Balancer, Server};
use super::pool::Pool;
use crate::mirrors::{TenantSet, best_first};
use crate::slots::{SLOTS_MAX, Slots, mirror_sets, of_partition};
use crate::{ReplicaGroups, Violation};

pub(super) struct MirrorSets {
    sets: Vec<Vec<NodeId>>,
    weights: BTreeMap<NodeId, u64>,
}

impl MirrorSets {
    /// A mirrored table plans all the sets of its `tenant`, and takes those closest to its own.
    pub fn new(
        pool: &Pool<'_>,
        shape: &ReplicaGroups,
        slots: &Slots,
        tenant: &[TenantSet],
    ) -> Result<MirrorSets, String> {
        let possible = (pool.nodes.len() / pool.replication).max(1);
        let count = shape.servers_per_group.map_or(possible, |wanted| wanted.min(possible));
        let weights: BTreeMap<_, _> = pool.nodes.iter().map(|node| (node.id, u64::from(node.weight))).collect();
        let mut old: Vec<_> = mirror_sets(slots).into_iter().collect();
        old.sort_by_key(|(ids, slots)| (Reverse(ids.iter().filter(|id| weights.contains_key(id)).count()), slots[0]));
        let own: Vec<&[NodeId]> = old.iter().map(|(ids, _)| ids.as_slice()).collect();
        let mut before = if shape.mirrored { best_first(tenant, pool.topology, &pool.ids()) } else { own.clone() };
        before.resize(if shape.mirrored { possible } else { count }, &[]);
        let (mut sets, mut seen) = (pool.assign(&before, true, None)?, BTreeSet::new());
        sets.retain(|ids| seen.insert(ids.iter().copied().collect::<BTreeSet<_>>()));
        if shape.mirrored {
            let shared = |set: &[NodeId]| own.iter().map(|ids| ids.iter().filter(|id| set.contains(id)).count()).max();
            sets.sort_by_cached_key(|set| (Reverse(shared(set)), set.clone()));
            sets.truncate(count);
            // In one order for all tables, so that those of one shape put a partition on the same set.
            sets.sort();
        }
        Ok(MirrorSets { sets, weights })
    }

    /// One set for each of the server lists, such as the partitions of a stream.
    pub fn assign(&self, before: &[&[NodeId]]) -> Result<Vec<Vec<NodeId>>, Violation> {
        Ok(self.spread(&self.sets, before)?.into_iter().map(|set| self.sets[set].clone()).collect())
    }

    /// The sets of each partition, in the order of its slots.
    pub fn by_partition(&self, shape: &ReplicaGroups, slots: &Slots) -> Result<Vec<Vec<Vec<NodeId>>>, Violation> {
        let count = self.sets.len();
        let width = shape.servers_per_partition.unwrap_or(count).min(count).min(SLOTS_MAX / shape.partitions);
        let nearest = |partition| {
            let mut seen = BTreeSet::new();
            let sets = of_partition(slots, partition).flat_map(|(_, ids)| closest(&self.sets, ids));
            sets.filter(|set| seen.insert(*set)).collect()
        };
        let before: Vec<Vec<usize>> = (0..shape.partitions as u32).map(nearest).collect();
        let after = Balancer::new(&self.as_servers(&self.sets), &before, width)?.level().finish()?;
        let in_slot_order = |(mut sets, before): (Vec<usize>, &Vec<usize>)| {
            sets.sort_by_key(|set| before.iter().position(|other| other == set).unwrap_or(usize::MAX));
            sets.into_iter().map(|set| self.sets[set].clone()).collect()
        };
        Ok(after.into_iter().zip(&before).map(in_slot_order).collect())
    }

    /// A position in `sets` for each of the server lists.
    pub fn spread(&self, sets: &[Vec<NodeId>], before: &[&[NodeId]]) -> Result<Vec<usize>, Violation> {
        let mut known = BTreeMap::new();
        let before: Vec<_> =
            before.iter().map(|ids| known.entry(ids).or_insert_with(|| closest(sets, ids)).clone()).collect();
        Ok(Balancer::new(&self.as_servers(sets), &before, 1)?.level().finish()?.concat())
    }

    fn as_servers(&self, sets: &[Vec<NodeId>]) -> Vec<Server> {
        let weight = |ids: &[NodeId]| ids.iter().map(|id| self.weights[id]).min().unwrap_or(1);
        sets.iter().enumerate().map(|(host, ids)| Server { zone: 0, host, weight: weight(ids) }).collect()
    }
}

/// The catalog never drops a slot, so a surplus one repeats the servers of another, and gets no segments.
pub(super) fn slots_for(partitions: &[Vec<Vec<NodeId>>], old: &Slots) -> Slots {
    let first_set = |slot: &SlotId| partitions[slot.partition as usize % partitions.len()][0].clone();
    let mut slots: Slots = old.keys().map(|slot| (*slot, first_set(slot))).collect();
    for (sets, partition) in partitions.iter().zip(0..) {
        slots.extend(sets.iter().zip(0..).map(|(ids, index)| (SlotId { partition, index }, ids.clone())));
    }
    slots
}

/// The sets that share the most servers with `ids`.
fn closest(sets: &[Vec<NodeId>], ids: &[NodeId]) -> Vec<usize> {
    let shared: Vec<usize> = sets.iter().map(|set| set.iter().filter(|id| ids.contains(id)).count()).collect();
    let most = shared.iter().copied().max().unwrap_or(0).max(1);
    (0..sets.len()).filter(|at| shared[*at] == most).collect()
}
