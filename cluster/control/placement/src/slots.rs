//! Replica groups. Servers are arranged in mirror sets of one server per group, and each slot of a partition is
//! served by one mirror set.

use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::SegmentPartition;
use cluster_catalog::topology::SlotId;
use cluster_types::{NodeId, SegmentOrdinal};

use crate::ReplicaGroups;
use crate::mirrors::TenantSet;
use crate::picker::relative_load;
use crate::replicas::Replicator;

/// The most slots of one table. Partitions get fewer servers than they ask for beyond it.
pub(crate) const SLOTS_MAX: usize = 100_000;

pub(crate) type Slots = BTreeMap<SlotId, Vec<NodeId>>;

/// The distinct server lists, each with its slots.
pub(crate) fn mirror_sets(slots: &Slots) -> BTreeMap<Vec<NodeId>, Vec<SlotId>> {
    let mut sets: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (slot, servers) in slots {
        sets.entry(servers.clone()).or_default().push(*slot);
    }
    sets
}

/// Adds the slots that `shape` asks for in `partitions`, as far as the servers suffice. Existing slots stay as they are.
/// A mirrored table takes its new sets from the `tenant`.
pub(crate) fn create_missing(
    slots: &mut Slots,
    shape: &ReplicaGroups,
    partitions: impl Iterator<Item = u32>,
    replicator: &mut Replicator,
    tenant: impl Fn() -> Vec<TenantSet>,
) {
    replicator.picker.prefer_large_zones();
    let possible = (replicator.picker.live_candidates() / replicator.replication).max(1);
    let set_count = shape.servers_per_group.map_or(possible, |wanted| wanted.min(possible));
    let width = shape.servers_per_partition.unwrap_or(set_count).min(set_count).min(SLOTS_MAX / shape.partitions);
    let mut sets: Vec<(usize, Vec<NodeId>)> =
        mirror_sets(slots).into_iter().map(|(servers, slots)| (slots.len(), servers)).collect();
    let mut offered = (!shape.mirrored).then(Vec::new);
    for partition in partitions {
        for index in 0..width as u32 {
            let slot = SlotId { partition, index };
            if slots.contains_key(&slot) {
                continue;
            }
            if sets.len() < set_count {
                let offered = offered.get_or_insert_with(|| unused_sets(tenant(), &sets, possible, replicator));
                sets.push((0, offered.pop().unwrap_or_else(|| replicator.place())));
            }
            let in_use: BTreeSet<_> = of_partition(slots, partition).map(|(_, servers)| servers).collect();
            let least_used = sets.iter_mut().min_by_key(|(uses, servers)| (in_use.contains(servers), *uses));
            let Some((uses, servers)) = least_used.filter(|(_, servers)| !servers.is_empty()) else { return };
            *uses += 1;
            slots.insert(slot, servers.clone());
        }
    }
}

/// Completes the tenant's list to `possible` sets, and returns those that the table lacks, least used last.
fn unused_sets(
    mut tenant: Vec<TenantSet>,
    own: &[(usize, Vec<NodeId>)],
    possible: usize,
    replicator: &mut Replicator,
) -> Vec<Vec<NodeId>> {
    let picker = &mut replicator.picker;
    tenant.retain(|set| {
        own.iter().all(|(_, servers)| *servers != set.servers)
            && set.servers.iter().all(|id| !picker.is_removed(*id))
            && picker.all_eligible(&set.servers)
    });
    tenant.iter().flat_map(|set| &set.servers).for_each(|id| picker.add_load(*id, 1));
    while own.len() + tenant.len() < possible {
        tenant.push(TenantSet { servers: replicator.place(), tables: 0 });
    }
    tenant.sort_by_key(|set| set.tables);
    tenant.into_iter().rev().map(|set| set.servers).collect()
}

/// Segments that do not hold exactly one partition of the column are spread over all partitions.
pub(crate) fn partition_of(shape: &ReplicaGroups, ordinal: SegmentOrdinal, found: Option<&SegmentPartition>) -> u32 {
    let found = found.filter(|found| shape.partition_column.as_ref().is_none_or(|column| *column == found.column));
    let id = match found.map(|found| found.ids.as_slice()) {
        Some([id]) => *id,
        _ => ordinal.0,
    };
    id % shape.partitions as u32
}

/// Hands out the least loaded healthy slot of a partition, or in round-robin mode the one that has waited longest.
pub(crate) struct SlotQueue {
    partitions: BTreeMap<u32, BTreeSet<Entry>>,
    turn: Option<u64>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    missing_live: usize,
    ineligible: bool,
    relative_load: u64,
    slot: SlotId,
    load: u64,
    weight: u64,
}

impl SlotQueue {
    /// With `round_robin`, `load_of` gives the slot's latest turn.
    pub(crate) fn new(
        slots: &Slots,
        load_of: impl Fn(SlotId) -> u64,
        round_robin: bool,
        replicator: &Replicator,
    ) -> SlotQueue {
        let mut partitions: BTreeMap<u32, BTreeSet<Entry>> = BTreeMap::new();
        // A slot that a rebalance has made surplus repeats the servers of an earlier one.
        let mut seen = BTreeSet::new();
        for (slot, servers) in slots.iter().filter(|(slot, servers)| seen.insert((slot.partition, *servers))) {
            let (load, weight) = (load_of(*slot), replicator.picker.min_weight(servers));
            partitions.entry(slot.partition).or_default().insert(Entry {
                missing_live: replicator.live_needed().saturating_sub(replicator.picker.count_up(servers)),
                ineligible: !replicator.picker.all_eligible(servers),
                relative_load: if round_robin { load } else { relative_load(load, weight) },
                slot: *slot,
                load,
                weight,
            });
        }
        let turn = partitions.values().flatten().map(|entry| entry.load).max().filter(|_| round_robin);
        SlotQueue { partitions, turn }
    }

    pub(crate) fn take(&mut self, partition: u32) -> Option<SlotId> {
        let queue = self.partitions.get_mut(&partition)?;
        let best = queue.pop_first()?;
        self.turn = self.turn.map(|turn| turn + 1);
        let relative_load = self.turn.unwrap_or_else(|| relative_load(best.load + 1, best.weight));
        queue.insert(Entry { load: best.load + 1, relative_load, ..best });
        Some(best.slot)
    }
}

pub(crate) fn of_partition(slots: &Slots, partition: u32) -> impl Iterator<Item = (&SlotId, &Vec<NodeId>)> {
    slots.range(SlotId { partition, index: 0 }..=SlotId { partition, index: u32::MAX })
}
