//! Rebalances replica groups in three stages: servers into mirror sets, partitions onto sets, segments onto slots.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::topology::SlotId;
use cluster_types::NodeId;

use super::balancer::{Background, Balancer, Server};
use super::pool::{Others, Pool};
use crate::mirrors::{TenantSet, best_first, same_servers};
use crate::slots::{SLOTS_MAX, Slots, mirror_sets, of_partition};
use crate::{ReplicaGroups, Violation};

pub(super) struct MirrorSets<'a> {
    sets: Vec<Vec<NodeId>>,
    weights: BTreeMap<NodeId, u64>,
    others: Option<Box<Others<'a>>>,
}

impl<'a> MirrorSets<'a> {
    /// A mirrored table plans all the sets of its `tenant`, and takes those closest to its own. Any other table
    /// prefers the servers on which the `others` leave room for its `size`.
    pub fn new(
        pool: &Pool<'_>,
        shape: &ReplicaGroups,
        slots: &Slots,
        tenant: &[TenantSet],
        size: u64,
        others: Option<Box<Others<'a>>>,
    ) -> Result<MirrorSets<'a>, String> {
        let possible = (pool.nodes.len() / pool.replication).max(1);
        let count = shape.servers_per_group.map_or(possible, |wanted| wanted.min(possible));
        let weights: BTreeMap<_, _> = pool.nodes.iter().map(|node| (node.id, u64::from(node.weight))).collect();
        let mut old: Vec<_> = mirror_sets(slots).into_iter().collect();
        old.sort_by_key(|(ids, slots)| (Reverse(ids.iter().filter(|id| weights.contains_key(id)).count()), slots[0]));
        let own: Vec<&[NodeId]> = old.iter().map(|(ids, _)| ids.as_slice()).collect();
        let mut before =
            if shape.mirrored { best_first(tenant, pool.topology, pool.domains, &pool.ids()) } else { own.clone() };
        before.resize(if shape.mirrored { possible } else { count }, &[]);
        let sizes = vec![size.div_ceil(count as u64); count];
        let sizes = others.as_deref().filter(|_| !shape.mirrored).map(|others| (&sizes[..], others));
        let (mut sets, mut seen) = (pool.assign(&before, true, sizes)?, BTreeSet::new());
        sets.retain(|ids| seen.insert(ids.iter().copied().collect::<BTreeSet<_>>()));
        if shape.mirrored {
            let shared = |set: &[NodeId]| own.iter().map(|ids| ids.iter().filter(|id| set.contains(id)).count()).max();
            sets.sort_by_cached_key(|set| (Reverse(shared(set)), set.clone()));
            sets.truncate(count);
            // In one order for all tables, so that those of one shape put a partition on the same set.
            sets.sort();
        }
        Ok(MirrorSets { sets, weights, others })
    }

    pub fn contains(&self, servers: &[NodeId]) -> bool {
        self.sets.iter().any(|set| same_servers(set, servers))
    }

    /// One set for each of the server lists, such as the partitions of a stream.
    pub fn assign(&self, before: &[&[NodeId]]) -> Result<Vec<Vec<NodeId>>, Violation> {
        Ok(self
            .spread(&self.sets, before, &vec![1; before.len()], &BTreeMap::new())?
            .into_iter()
            .map(|set| self.sets[set].clone())
            .collect())
    }

    /// The sets of each partition, in the order of its slots.
    pub fn by_partition(
        &self,
        shape: &ReplicaGroups,
        slots: &Slots,
        bytes: &[u64],
    ) -> Result<Vec<Vec<Vec<NodeId>>>, Violation> {
        let count = self.sets.len();
        let width = shape.servers_per_partition.unwrap_or(count).min(count).min(SLOTS_MAX / shape.partitions);
        let nearest = |partition| {
            let mut seen = BTreeSet::new();
            let sets = of_partition(slots, partition).flat_map(|(_, ids)| closest(&self.sets, ids));
            sets.filter(|set| seen.insert(*set)).collect()
        };
        let before: Vec<Vec<usize>> = (0..shape.partitions as u32).map(nearest).collect();
        let sizes: Vec<u64> = bytes.iter().map(|bytes| bytes.div_ceil(width as u64)).collect();
        // Mirrored tables of one shape must put a partition on the same sets, whatever their sizes.
        let after = self.level(&self.sets, &before, width, (!shape.mirrored).then_some(&sizes), &BTreeMap::new())?;
        let in_slot_order = |(mut sets, before): (Vec<usize>, &Vec<usize>)| {
            sets.sort_by_key(|set| before.iter().position(|other| other == set).unwrap_or(usize::MAX));
            sets.into_iter().map(|set| self.sets[set].clone()).collect()
        };
        Ok(after.into_iter().zip(&before).map(in_slot_order).collect())
    }

    /// A position in `sets` for each of the server lists.
    pub fn spread(
        &self,
        sets: &[Vec<NodeId>],
        before: &[&[NodeId]],
        sizes: &[u64],
        own: &BTreeMap<NodeId, u64>,
    ) -> Result<Vec<usize>, Violation> {
        let mut known = BTreeMap::new();
        let before: Vec<_> =
            before.iter().map(|ids| known.entry(ids).or_insert_with(|| closest(sets, ids)).clone()).collect();
        Ok(self.level(sets, &before, 1, Some(sizes), own)?.concat())
    }

    /// Gives each item `width` of the sets. With `sizes`, also makes up for the other tables, and for the
    /// table's `own` load apart from these items.
    fn level(
        &self,
        sets: &[Vec<NodeId>],
        before: &[Vec<usize>],
        width: usize,
        sizes: Option<&[u64]>,
        own: &BTreeMap<NodeId, u64>,
    ) -> Result<Vec<Vec<usize>>, Violation> {
        let servers = self.as_servers(sets);
        let Some((sizes, others)) = sizes.filter(|sizes| !sizes.is_empty()).zip(self.others.as_deref()) else {
            return Balancer::new(&servers, before, width)?.level().finish();
        };
        let mean = |ids: &Vec<NodeId>| {
            ids.iter().map(|id| others(*id) + own.get(id).unwrap_or(&0)).sum::<u64>() / ids.len() as u64
        };
        let background = Background::new(&servers, sets.iter().map(mean).collect(), sizes, before, width);
        Balancer::beside(Some(&background), &servers, before, width)?.level().swap_by_size(&background).finish()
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
