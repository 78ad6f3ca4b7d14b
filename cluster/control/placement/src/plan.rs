//! Plans the next change to a table's assignment.

use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::command::ROWS_MAX;
use cluster_catalog::realtime::{ordinal_partition, partition_ordinal, partition_slot};
use cluster_catalog::topology::{Assign, SlotId, TableAssignment, Target};
use cluster_catalog::{SegmentPartition, State, Table};
use cluster_types::{Generation, NodeId, NodeRole, SegmentOrdinal, TableType};

use crate::invariants::check_change;
use crate::mirrors::{successor, tenant_sets};
use crate::picker::Picker;
use crate::pools::FaultDomains;
use crate::replicas::Replicator;
use crate::slots::{self, SlotQueue, Slots};
use crate::{IsLoaded, Policy, ReplicaGroups, Strategy, Violation};

/// Keeps a command within the size limit of a log entry.
const SERVER_IDS_PER_COMMAND: usize = 40_000;

/// What is needed to change the replicas of segments that already have some.
#[derive(Clone, Copy)]
pub struct Repair<'a> {
    /// Servers that have been down long enough to be replaced. Removed servers always are.
    pub lost: &'a BTreeSet<NodeId>,
    pub is_loaded: IsLoaded<'a>,
}

#[derive(Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Plan {
    /// To be proposed in order. It is safe to stop after any of them.
    pub commands: Vec<Assign>,
    /// Segments for which there is no server.
    pub unplaced: usize,
    /// More will be possible once servers have loaded their segments.
    pub waiting: bool,
    /// The planner broke an invariant. The plan then has no commands.
    pub violation: Option<Violation>,
}

/// Assigns the staged and visible segments that have no replicas. With `repair`, also adds missing replicas and
/// releases surplus ones. Never moves a segment for the sake of balance.
pub fn plan_table(state: &State, table: &Table, repair: Option<Repair<'_>>) -> Plan {
    let generations = generations(table);
    if generations.is_empty() {
        return Plan::default();
    }
    let current = state.topology().assignment(table.incarnation).cloned().unwrap_or_default();
    let (mut unassigned, mut listed, mut by_slot) = (Vec::new(), Vec::new(), BTreeMap::<_, Vec<_>>::new());
    for segment in generations.chunk_by(|a, b| a.ordinal == b.ordinal) {
        if let Some(partition) = ordinal_partition(segment[0].ordinal) {
            by_slot.entry(partition_slot(partition)).or_default().extend(segment);
            continue;
        }
        match current.target(segment[0].ordinal) {
            None => unassigned.push(&segment[0]),
            Some(Target::Servers(servers)) => listed.push((segment, servers.as_slice())),
            Some(Target::Slot(slot)) => by_slot.entry(*slot).or_default().extend(segment),
        }
    }
    let none = BTreeSet::new();
    let lost = repair.map_or(&none, |repair| repair.lost);
    let policy = Policy::in_cluster(table, state, lost);
    let mut planner = Planner::new(state, table, &policy, &current, lost);
    planner.count_load(&policy, &listed);
    if let Some(repair) = repair {
        planner.repair_slots(&by_slot, repair.is_loaded);
        planner.repair_tiers(state, &policy, &mut listed, repair);
        planner.repair_segments(&listed, repair.is_loaded);
    }
    let repaired = planner.segments.len();
    let unplaced_partitions = planner.place_partitions(&policy);
    match &policy.strategy {
        // Its slots belong to the stream partitions.
        _ if table.table_type() == TableType::Realtime => planner.place_balanced(&unassigned),
        Strategy::Balanced { .. } => {
            if policy.round_robin && !unassigned.is_empty() {
                planner.replicator.picker.take_turns(listed.iter().flat_map(|(_, servers)| servers.iter().copied()));
            }
            planner.place_balanced(&unassigned);
        }
        Strategy::ReplicaGroups(shape) => planner.place_in_slots(shape, &by_slot, &unassigned),
    }
    let unplaced = unplaced_partitions + unassigned.len() - (planner.segments.len() - repaired);
    if let Err(violation) = planner.check(state, &current, &generations, &by_slot, repair) {
        return Plan { violation: Some(violation), ..Plan::default() };
    }
    Plan { unplaced, waiting: planner.waiting, commands: planner.commands(&current), violation: None }
}

struct SegmentGeneration<'a> {
    ordinal: SegmentOrdinal,
    generation: Generation,
    partition: Option<&'a SegmentPartition>,
    staged: bool,
    /// No server can load it before its file is stored, which never happens if the pushing controller dies.
    stored: bool,
}

/// The generations of a segment that lists its servers itself, and those servers.
type Listed<'a> = (&'a [SegmentGeneration<'a>], &'a [NodeId]);
type BySlot<'a> = BTreeMap<SlotId, Vec<&'a SegmentGeneration<'a>>>;

/// Ordered by ordinal.
fn generations(table: &Table) -> Vec<SegmentGeneration<'_>> {
    let visible = table.segments().map(|segment| SegmentGeneration {
        ordinal: segment.ordinal,
        generation: segment.generation,
        partition: segment.partition.as_ref(),
        staged: false,
        stored: true,
    });
    let staged = table.staged().flat_map(|(_, push)| push.segments().map(|segment| (segment, push.is_stored())));
    let staged = staged.filter_map(|(segment, stored)| {
        let (ordinal, generation) = segment.ordinal.zip(segment.generation)?;
        Some(SegmentGeneration { ordinal, generation, partition: segment.partition.as_ref(), staged: true, stored })
    });
    let consuming = table.stream().partitions().map(|partition| SegmentGeneration {
        ordinal: partition_ordinal(partition.id),
        generation: Generation(0),
        partition: None,
        staged: false,
        stored: true,
    });
    let mut all: Vec<_> = visible.chain(staged).chain(consuming).collect();
    all.sort_by_key(|segment| segment.ordinal);
    all
}

fn slots_of(assignment: &TableAssignment) -> Slots {
    assignment.slots().map(|(slot, servers)| (slot, servers.to_vec())).collect()
}

/// The slots of another table with the same mirror server sets.
fn shared_slots(state: &State, policy: &Policy) -> Option<Slots> {
    state.tables().find_map(|table| {
        let assignment = state.topology().assignment(table.incarnation).filter(|a| a.slots().next().is_some())?;
        let other = Policy::of_table(table);
        let same_servers = other.has_servers_of(policy) && other.replication == policy.replication;
        (same_servers && other.strategy == policy.strategy).then(|| slots_of(assignment))
    })
}

struct Planner<'a> {
    state: &'a State,
    table: &'a Table,
    policy: &'a Policy,
    replicator: Replicator,
    /// All slots, changed or not.
    slots: Slots,
    /// Changed segments only.
    segments: Vec<(SegmentOrdinal, Target)>,
    /// Of the segments in tiers.
    tier_domains: BTreeMap<SegmentOrdinal, &'a FaultDomains>,
    waiting: bool,
}

impl<'a> Planner<'a> {
    fn new(
        state: &'a State,
        table: &'a Table,
        policy: &'a Policy,
        current: &TableAssignment,
        lost: &BTreeSet<NodeId>,
    ) -> Self {
        let mirrored = policy.is_mirrored();
        // Equal slots and an equal seed make mirrored tables choose the same replacements.
        let seed = if mirrored { 0 } else { table.incarnation.0 };
        let members = policy.members(state.topology(), NodeRole::Server);
        let picker = Picker::new(state.topology(), &policy.domains, &members, lost, seed);
        let mut slots = slots_of(current);
        if mirrored && slots.is_empty() {
            slots = shared_slots(state, policy).unwrap_or_default();
            slots.values_mut().for_each(|servers| servers.retain(|id| !picker.is_removed(*id)));
            slots.retain(|_, servers| !servers.is_empty());
        }
        let replicator = Replicator::new(picker, policy);
        Planner {
            state,
            table,
            policy,
            replicator,
            slots,
            segments: Vec::new(),
            tier_domains: BTreeMap::new(),
            waiting: false,
        }
    }

    /// Load is counted in segments for a balanced table, and in mirror sets otherwise.
    fn count_load(&mut self, policy: &Policy, listed: &[Listed<'_>]) {
        // Without load, the same server of a host gets all segments.
        if policy.all_servers {
            return;
        }
        let picker = &mut self.replicator.picker;
        let Strategy::Balanced { servers: limit } = policy.strategy else {
            return slots::mirror_sets(&self.slots).keys().flatten().for_each(|id| picker.add_load(*id, 1));
        };
        let mut loads = BTreeMap::new();
        let consumers = self.table.stream().partitions().filter_map(|of| self.slots.get(&partition_slot(of.id)));
        for id in listed.iter().flat_map(|(_, servers)| *servers).chain(consumers.flatten()) {
            *loads.entry(*id).or_default() += 1;
        }
        loads.into_iter().for_each(|(id, load)| picker.add_load(id, load));
        if let Some(limit) = limit {
            picker.limit(limit);
        }
    }

    fn repair_slots(&mut self, by_slot: &BySlot<'_>, is_loaded: IsLoaded<'_>) {
        let (table, mut sets) = (self.table.incarnation, slots::mirror_sets(&self.slots));
        let needs_servers = sets.keys().any(|servers| self.replicator.lacks_replicas(servers));
        let tenant = if needs_servers { tenant_sets(self.state, self.policy) } else { Vec::new() };
        // Each table repairs all the tenant's sets in the same order, so that they choose the same replacements.
        for set in &tenant {
            sets.entry(set.servers.clone()).or_insert_with(|| {
                set.servers.iter().for_each(|id| self.replicator.picker.add_load(*id, 1));
                Vec::new()
            });
        }
        for (mut servers, slots) in sets {
            let is_lost = |id| self.replicator.picker.is_lost(id);
            let preferred = successor(&tenant, &servers, self.replicator.replication, is_lost).unwrap_or_default();
            let segments =
                || slots.iter().filter_map(|slot| by_slot.get(slot)).flatten().filter(|segment| segment.stored);
            let serving = |id| segments().all(|segment| is_loaded(id, table, segment.ordinal, segment.generation));
            self.waiting |= self.replicator.repair(&mut servers, preferred, serving) && !slots.is_empty();
            self.slots.extend(slots.iter().map(|slot| (*slot, servers.clone())));
        }
    }

    /// Takes the segments that belong to a tier out of `listed`, and repairs them with the tier's servers.
    fn repair_tiers(&mut self, state: &State, policy: &'a Policy, listed: &mut Vec<Listed<'_>>, repair: Repair<'_>) {
        let (topology, table, tiers) = (state.topology(), self.table, policy.tiers_in(state.topology()));
        let tier_of = |ordinal| tiers.of(table.segment_by_ordinal(ordinal)?, state.log_time_ms());
        for tier in &policy.tiers {
            let own: Vec<_> = listed.extract_if(.., |(segment, _)| tier_of(segment[0].ordinal) == Some(tier)).collect();
            let members = policy.tier_members(topology, &tier.server_tag);
            let domains = policy.domains_of(Some(&tier.server_tag));
            self.tier_domains.extend(own.iter().map(|(segment, _)| (segment[0].ordinal, domains)));
            let mut picker = Picker::new(topology, domains, &members, repair.lost, table.incarnation.0);
            own.iter().flat_map(|(_, servers)| *servers).for_each(|id| picker.add_load(*id, 1));
            let untiered = std::mem::replace(&mut self.replicator.picker, picker);
            self.repair_segments(&own, repair.is_loaded);
            self.replicator.picker = untiered;
        }
    }

    fn repair_segments(&mut self, listed: &[Listed<'_>], is_loaded: IsLoaded<'_>) {
        let table = self.table.incarnation;
        for (generations, before) in listed {
            let (ordinal, mut servers) = (generations[0].ordinal, before.to_vec());
            let stored = || generations.iter().filter(|segment| segment.stored);
            let serving = |id| stored().all(|segment| is_loaded(id, table, ordinal, segment.generation));
            self.waiting |= self.replicator.repair(&mut servers, &[], serving);
            if generations.iter().any(|segment| segment.staged) {
                self.replicator.ensure_live(&mut servers);
            }
            if servers != *before {
                self.segments.push((ordinal, Target::Servers(servers)));
            }
        }
    }

    /// Gives each new stream partition a slot. Returns how many are left without one.
    fn place_partitions(&mut self, policy: &Policy) -> usize {
        let slots = self.table.stream().partitions().map(|partition| partition_slot(partition.id));
        let new: Vec<_> = slots.filter(|slot| !self.slots.contains_key(slot)).collect();
        if let Strategy::ReplicaGroups(shape) = &policy.strategy
            && !new.is_empty()
        {
            let shape = ReplicaGroups { partitions: new.len(), servers_per_partition: Some(1), ..shape.clone() };
            self.create_slots(&shape, new.iter().map(|slot| slot.partition));
        } else {
            for slot in &new {
                let mut servers = self.replicator.place();
                self.replicator.ensure_live(&mut servers);
                self.slots.extend((!servers.is_empty()).then_some((*slot, servers)));
            }
        }
        new.iter().filter(|slot| !self.slots.contains_key(slot)).count()
    }

    fn create_slots(&mut self, shape: &ReplicaGroups, partitions: impl Iterator<Item = u32>) {
        let tenant = || tenant_sets(self.state, self.policy);
        slots::create_missing(&mut self.slots, shape, partitions, &mut self.replicator, tenant);
    }

    fn place_balanced(&mut self, unassigned: &[&SegmentGeneration<'_>]) {
        for segment in unassigned {
            let mut servers = self.replicator.place();
            self.replicator.ensure_live(&mut servers);
            if !servers.is_empty() {
                self.segments.push((segment.ordinal, Target::Servers(servers)));
            }
        }
    }

    fn place_in_slots(&mut self, shape: &ReplicaGroups, by_slot: &BySlot<'_>, unassigned: &[&SegmentGeneration<'_>]) {
        self.create_slots(shape, 0..shape.partitions as u32);
        let round_robin = self.policy.round_robin;
        let load_of = |slot| match by_slot.get(&slot).map_or(&[][..], Vec::as_slice) {
            [.., latest] if round_robin => u64::from(latest.ordinal.0) + 1,
            segments => segments.len() as u64,
        };
        let mut queue = SlotQueue::new(&self.slots, load_of, round_robin, &self.replicator);
        for segment in unassigned {
            let slot = queue.take(slots::partition_of(shape, segment.ordinal, segment.partition));
            self.segments.extend(slot.map(|slot| (segment.ordinal, Target::Slot(slot))));
        }
    }

    /// Checks every changed server list against I-3 and I-4.
    fn check(
        &self,
        state: &State,
        current: &TableAssignment,
        generations: &[SegmentGeneration<'_>],
        by_slot: &BySlot<'_>,
        repair: Option<Repair<'_>>,
    ) -> Result<(), Violation> {
        let (topology, table, replication) = (state.topology(), self.table.incarnation, self.replicator.replication);
        let has = |id, segment: &SegmentGeneration<'_>| {
            !segment.stored
                || repair.is_some_and(|repair| (repair.is_loaded)(id, table, segment.ordinal, segment.generation))
        };
        let (slots, domains): (BTreeMap<_, _>, _) = (current.slots().collect(), &self.policy.domains);
        for (slot, after) in &self.slots {
            let serves = |id| by_slot.get(slot).into_iter().flatten().all(|segment| has(id, segment));
            check_change(topology, domains, replication, slots.get(slot).copied().unwrap_or_default(), after, serves)?;
        }
        for (ordinal, target) in &self.segments {
            let Target::Servers(after) = target else { continue };
            let serves = |id| {
                let own = &generations[generations.partition_point(|segment| segment.ordinal < *ordinal)..];
                own.iter().take_while(|segment| segment.ordinal == *ordinal).all(|segment| has(id, segment))
            };
            let domains = self.tier_domains.get(ordinal).copied().unwrap_or(domains);
            check_change(topology, domains, replication, current.replicas(*ordinal), after, serves)?;
        }
        Ok(())
    }

    /// Slots come first, because segments refer to them.
    fn commands(self, current: &TableAssignment) -> Vec<Assign> {
        let listed = self.segments.iter().filter_map(|(_, target)| match target {
            Target::Servers(servers) => Some(servers),
            Target::Slot(_) => None,
        });
        let longest = listed.chain(self.slots.values()).map(Vec::len).max().unwrap_or(1);
        let rows = ROWS_MAX.min(SERVER_IDS_PER_COMMAND / longest);
        let before = slots_of(current);
        let mut slots = self.slots.into_iter().filter(|(slot, servers)| before.get(slot) != Some(servers));
        let mut segments = self.segments.into_iter();
        let command = |if_version| {
            let slots: Vec<_> = slots.by_ref().take(rows).collect();
            let segments: Vec<_> = segments.by_ref().take(rows - slots.len()).collect();
            let table = self.table.incarnation;
            (slots.len() + segments.len() > 0).then_some(Assign { table, if_version, slots, segments })
        };
        (current.version()..).map_while(command).collect()
    }
}
