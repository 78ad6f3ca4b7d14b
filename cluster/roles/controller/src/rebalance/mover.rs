//! Advances the moves of one table: add the new replicas, wait until they serve, release the old ones.
//!
//! A move's stage is read from the assignment and the servers' reports, so a new leader needs only the plan.

use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::command::ROWS_MAX;
use cluster_catalog::jobs::Transaction;
use cluster_catalog::realtime::{RealtimeChange, ordinal_partition};
use cluster_catalog::topology::{Assign, Node, SlotId, TableAssignment, Target, Topology, TopologyChange};
use cluster_catalog::{Body, Table};
use cluster_deepstore::shared_store_url;
use cluster_placement::Violation;
use cluster_placement::rebalance::{Item, Move};
use cluster_types::{Generation, NodeId, NodeRole, SegmentOrdinal};

use super::Options;
use super::contents::{
    Contents, Part, all_parts, disk_share, is_disabled_and_down, is_online, server_name, stored_pushes,
};
use super::progress::{Cause, Counts, Wait};
use crate::jobs::Context;
use crate::settings::Settings;

/// Keeps a transaction within the size of a log entry.
const SERVER_IDS_MAX: usize = 24_000;
/// The size of a row without its servers, in server ids.
const ROW_OVERHEAD: usize = 3;

/// What one step found.
#[derive(Default)]
pub(super) struct Survey {
    pub remaining: Counts,
    pub converging: u64,
    /// Replicas that do not move and do not serve.
    pub missing: u64,
    /// Bytes that each server has yet to load.
    pub backlog: BTreeMap<NodeId, u64>,
    /// The most serious reason why a move waits.
    pub wait: Option<Wait>,
    /// A lost server that a move would have to add, because repair has dropped its replica since the plan.
    pub lost_receiver: Option<NodeId>,
    pub force_committed: Vec<u32>,
    /// A release that was not made because it would break I-4.
    pub violation: Option<Violation>,
}

pub(super) struct Mover<'a> {
    context: Context<'a>,
    topology: &'a Topology,
    table: &'a Table,
    assignment: &'a TableAssignment,
    options: &'a Options,
    lost: &'a BTreeSet<NodeId>,
    slots: BTreeMap<SlotId, &'a [NodeId]>,
    staged: BTreeMap<SegmentOrdinal, Generation>,
    local_only: BTreeSet<SegmentOrdinal>,
    disk_threshold: f64,
    /// Segments and bytes that each server has been given and has not loaded.
    loading: BTreeMap<NodeId, (u64, u64)>,
    full: BTreeSet<NodeId>,
    writes: Vec<(Item, Vec<NodeId>)>,
    room: usize,
    survey: Survey,
}

/// A move with its segments and its present servers.
struct Moving<'a, 'm> {
    plan: &'m Move,
    parts: Vec<Part<'a>>,
    current: &'a [NodeId],
}

impl Moving<'_, '_> {
    fn missing(&self) -> impl Iterator<Item = NodeId> {
        self.plan.to.iter().copied().filter(|id| !self.current.contains(id))
    }
}

impl<'a> Mover<'a> {
    /// `None` for a table that was never placed.
    pub fn new(
        context: Context<'a>,
        table: &'a Table,
        options: &'a Options,
        lost: &'a BTreeSet<NodeId>,
    ) -> Option<Self> {
        let topology = context.state.topology();
        let assignment = topology.assignment(table.incarnation)?;
        Some(Mover {
            context,
            topology,
            table,
            assignment,
            options,
            lost,
            slots: assignment.slots().collect(),
            staged: stored_pushes(table).collect(),
            local_only: table.stream().local_only().filter(|_| options.downtime).collect(),
            disk_threshold: options.disk_threshold(&Settings::of(context.state.configs())),
            loading: BTreeMap::new(),
            full: BTreeSet::new(),
            writes: Vec::new(),
            room: SERVER_IDS_MAX,
            survey: Survey::default(),
        })
    }

    /// Drops the moves that have converged from `pending`.
    pub fn step(mut self, pending: &mut Vec<Move>, changes: &mut Transaction) -> Survey {
        let contents = Contents::new(self.context, self.table, pending);
        pending.retain(|plan| !self.has_converged(&self.moving(plan, &contents)));
        // Slots come before the segments that refer to them, and segments leave a partition before it moves.
        let mut phases = pending.chunk_by(|a, b| std::mem::discriminant(&a.item) == std::mem::discriminant(&b.item));
        match phases.next().unwrap_or_default() {
            slots @ [Move { item: Item::Slot(_), .. }, ..] => self.rewrite_slots(slots),
            moves => self.advance(moves, &contents),
        }
        self.commit(changes)
    }

    /// Counts the replicas of partitions, and of segments up to `last`, that do not serve. Maintenance excuses a server.
    pub fn find_missing(mut self, last: Option<SegmentOrdinal>) -> Survey {
        let assignment = self.assignment;
        let in_scope = |part: &Part<'_>| match ordinal_partition(part.ordinal) {
            Some(_) => self.options.include_consuming,
            None => last.is_none_or(|last| part.ordinal <= last),
        };
        for part in all_parts(self.table).filter(in_scope).collect::<Vec<_>>() {
            for &id in assignment.replicas(part.ordinal) {
                let online =
                    is_online(self.context.observed, id, self.table.incarnation, part.ordinal, part.generation);
                if !online && !self.lost.contains(&id) && !self.topology.is_claimed(id) {
                    self.survey.missing += 1;
                    self.explain(id, &part);
                }
            }
        }
        self.survey
    }

    fn moving<'m>(&self, plan: &'m Move, contents: &Contents<'a>) -> Moving<'a, 'm> {
        let current = match plan.item {
            Item::Slot(slot) | Item::Partition(slot) => self.slots.get(&slot).copied().unwrap_or_default(),
            Item::Segment(ordinal, _) => self.assignment.replicas(ordinal),
        };
        Moving { plan, parts: contents.of(plan.item), current }
    }

    /// Also counts what is left to do.
    fn has_converged(&mut self, moving: &Moving<'a, '_>) -> bool {
        if matches!(moving.plan.item, Item::Segment(..)) && moving.parts.is_empty() {
            return true;
        }
        let before = self.survey.remaining;
        for part in &moving.parts {
            moving.plan.added().for_each(|id| self.count_addition(id, part, moving.current.contains(&id)));
            for id in moving.plan.removed() {
                let lingers = !moving.current.contains(&id) && self.has(id, part);
                self.survey.remaining.removals += u64::from(lingers || moving.current.contains(&id));
                if lingers {
                    self.survey.converging += 1;
                    self.wait(Cause::Unloading, id, part.name);
                }
            }
        }
        let log_host = self.table.stream().log().map(|log| log.host).filter(|id| !self.lost.contains(id));
        if let (Item::Partition(_), Some(host)) = (moving.plan.item, log_host)
            && moving.plan.removed().any(|id| id == host)
        {
            self.wait(Cause::Unloading, host, "the embedded stream's log");
            return false;
        }
        self.survey.remaining == before && self.is_written(moving)
    }

    fn count_addition(&mut self, id: NodeId, part: &Part<'_>, assigned: bool) {
        if assigned && self.has(id, part) {
            return;
        }
        self.survey.remaining.additions += 1;
        self.survey.remaining.bytes += part.bytes;
        *self.survey.backlog.entry(id).or_default() += part.bytes;
        if assigned {
            self.survey.converging += 1;
            self.add_loading(id, part);
            self.explain(id, part);
        }
    }

    fn add_loading(&mut self, id: NodeId, part: &Part<'_>) {
        let (segments, bytes) = self.loading.entry(id).or_default();
        (*segments, *bytes) = (*segments + 1, *bytes + part.bytes);
    }

    fn is_written(&self, Moving { plan, current, .. }: &Moving<'_, '_>) -> bool {
        *current == plan.to
            && match plan.item {
                Item::Segment(ordinal, slot) => self.assignment.target(ordinal) == Some(&self.target(slot, &plan.to)),
                _ => true,
            }
    }

    fn target(&self, slot: Option<SlotId>, servers: &[NodeId]) -> Target {
        let slot = slot.filter(|slot| self.slots.get(slot) == Some(&servers));
        slot.map_or_else(|| Target::Servers(servers.to_vec()), Target::Slot)
    }

    /// Segments first list their servers themselves, so that they can follow their slot in batches.
    fn rewrite_slots(&mut self, moves: &[Move]) {
        let (table, assignment) = (self.table, self.assignment);
        let staged = table.staged_slots().into_iter().map(|(ordinal, _)| ordinal);
        for ordinal in table.segments().map(|segment| segment.ordinal).chain(staged) {
            if let Some(Target::Slot(slot)) = assignment.target(ordinal)
                && moves.binary_search_by_key(&Item::Slot(*slot), |plan| plan.item).is_ok()
            {
                let servers = assignment.replicas(ordinal);
                self.write(Item::Segment(ordinal, None), servers, servers);
            }
        }
        for plan in moves {
            self.write(plan.item, &plan.from, &plan.to);
        }
    }

    fn advance(&mut self, moves: &[Move], contents: &Contents<'a>) {
        let moves: Vec<_> = moves.iter().map(|plan| self.moving(plan, contents)).collect();
        let (assigned, mut waiting): (Vec<_>, Vec<_>) = moves.into_iter().partition(|m| m.missing().next().is_none());
        for moving in assigned {
            if !self.is_written(&moving) && (moving.current.len() == moving.plan.to.len() || self.may_release(&moving))
            {
                self.reassign(&moving, &moving.plan.to);
            }
        }
        waiting.retain(|moving| !self.start(moving));
        for moving in waiting.iter().filter(|_| self.options.low_disk_mode).collect::<Vec<_>>() {
            let full = moving.plan.removed().find(|id| self.full.contains(id) && moving.current.contains(id));
            if let Some(rest) = full.and_then(|id| self.without(moving, moving.current, id)) {
                self.reassign(moving, &rest);
            }
        }
    }

    fn may_release(&mut self, moving: &Moving<'a, '_>) -> bool {
        let Move { item, from, to } = moving.plan;
        let serving = self.count_serving(moving, to);
        let as_many = serving >= self.count_serving(moving, from).clamp(1, to.len());
        // The lost ones come last, because they are excused once the others serve.
        let (lost, live): (Vec<NodeId>, Vec<NodeId>) = to.iter().partition(|id| self.lost.contains(id));
        for id in live.into_iter().chain(lost) {
            // A replica that stays and is known to be away need not hold up the others.
            let excused = as_many && from.contains(&id) && (self.lost.contains(&id) || self.topology.is_claimed(id));
            if !excused && let Some(part) = self.unserved(moving, id) {
                self.explain(id, &part);
                return false;
            }
        }
        let (table, Item::Partition(slot)) = (self.table, item) else { return true };
        let sealed = table.stream().partition(slot.partition).and_then(|partition| partition.sealed.first());
        sealed.inspect(|segment| self.wait(Cause::Committing, moving.current[0], &segment.name)).is_none()
    }

    /// Returns whether it changed the servers.
    fn start(&mut self, moving: &Moving<'a, '_>) -> bool {
        if self.room == 0 || !moving.missing().all(|id| self.accepts(id, moving)) {
            return false;
        }
        let servers = if self.skips_waiting(moving.plan.item) { moving.plan.to.clone() } else { self.extended(moving) };
        if servers == moving.current || !self.reassign(moving, &servers) {
            return false;
        }
        for id in servers.into_iter().filter(|id| !moving.current.contains(id)) {
            moving.parts.iter().for_each(|part| self.add_loading(id, part));
        }
        if let Item::Partition(slot) = moving.plan.item
            && self.options.force_commit
        {
            self.survey.force_committed.push(slot.partition);
        }
        true
    }

    fn skips_waiting(&self, item: Item) -> bool {
        let Item::Segment(ordinal, _) = item else { return false };
        let is_stored = || shared_store_url(self.context.state).is_some() && !self.local_only.contains(&ordinal);
        self.options.downtime && (self.options.allow_peer_download_data_loss || is_stored())
    }

    /// A partition that is larger than a batch moves alone.
    fn accepts(&mut self, id: NodeId, moving: &Moving<'_, '_>) -> bool {
        if self.lost.contains(&id) {
            self.survey.lost_receiver = Some(id);
            return false;
        }
        let (segments, bytes) = self.loading.get(&id).copied().unwrap_or_default();
        if segments > 0 && segments + moving.parts.len() as u64 > self.options.batch_size() {
            return false;
        }
        let bytes = bytes + moving.parts.iter().map(|part| part.bytes).sum::<u64>();
        let is_full = disk_share(self.context, id, bytes as i64).is_some_and(|share| share > self.disk_threshold);
        self.full.extend(is_full.then_some(id));
        self.absence(id).or(is_full.then_some(Cause::DiskFull)).inspect(|cause| self.wait(*cause, id, "")).is_none()
    }

    /// The present servers and the new ones. A host never has two replicas, so a move within a host comes last and drops
    /// the old replica first, while a borrowed server on another host stands in.
    fn extended(&mut self, moving: &Moving<'a, '_>) -> Vec<NodeId> {
        let Moving { plan, current, .. } = *moving;
        let direct: Vec<_> = moving.missing().filter(|id| self.on_host_of(*id, current).is_none()).collect();
        let within_host = moving.missing().find_map(|id| Some((self.on_host_of(id, current)?, id)));
        let Some((old, new)) = within_host.filter(|_| direct.is_empty()) else { return [current, &direct].concat() };
        let is_given_up = |id: &NodeId| {
            self.lost.contains(id) || is_disabled_and_down(self.topology, *id) || self.is_drained(moving, *id)
        };
        let others: Vec<NodeId> = current.iter().copied().filter(|id| *id != old && !is_given_up(id)).collect();
        if let Some((id, part)) = others.iter().find_map(|id| Some((*id, self.unserved(moving, *id)?))) {
            self.explain(id, &part);
            return current.to_vec();
        }
        let has_borrowed = others.iter().any(|id| !plan.from.contains(id) && !plan.to.contains(id));
        match (self.spare(moving, old, new).filter(|_| !has_borrowed), self.without(moving, current, old)) {
            (Some(spare), _) => [current, &[spare]].concat(),
            (None, Some(rest)) => [rest, vec![new]].concat(),
            (None, None) => {
                self.wait(Cause::SameHost, new, "");
                current.to_vec()
            }
        }
    }

    fn on_host_of(&self, id: NodeId, servers: &[NodeId]) -> Option<NodeId> {
        let host = |id| self.topology.node(id).map(|node| &node.host_id);
        servers.iter().copied().find(|other| host(*other) == host(id))
    }

    fn spare(&self, moving: &Moving<'_, '_>, old: NodeId, new: NodeId) -> Option<NodeId> {
        let (tags, taken) = (&self.topology.node(new)?.tags, &[moving.current, &moving.plan.to].concat());
        let zone = |id| self.topology.node(id).map(|node| &node.zone);
        let shares_zone = |id| moving.current.iter().any(|other| *other != old && zone(*other) == zone(id));
        let is_peer = |node: &&Node| node.enabled && !node.tags.is_disjoint(tags);
        let peers = self.topology.nodes_with(NodeRole::Server).filter(is_peer).map(|node| node.id);
        let free = peers.filter(|id| self.absence(*id).is_none() && self.on_host_of(*id, taken).is_none());
        free.min_by_key(|id| (shares_zone(*id), self.loading.get(id)))
    }

    /// `None` if dropping `old` would leave fewer than `minAvailableReplicas`.
    fn without(&self, moving: &Moving<'a, '_>, servers: &[NodeId], old: NodeId) -> Option<Vec<NodeId>> {
        let rest: Vec<_> = servers.iter().copied().filter(|id| *id != old).collect();
        self.leaves_enough(moving, &rest).then_some(rest)
    }

    /// Whether `rest` has `minAvailableReplicas`. A drained server counts if only lost ones go, which takes nothing away.
    fn leaves_enough(&self, moving: &Moving<'a, '_>, rest: &[NodeId]) -> bool {
        let drops_only_lost = moving.current.iter().all(|id| rest.contains(id) || self.lost.contains(id));
        let stands_in = |id: NodeId| {
            drops_only_lost && self.is_drained(moving, id) && moving.parts.iter().all(|part| self.has(id, part))
        };
        let available = rest.iter().filter(|id| self.unserved(moving, **id).is_none() || stands_in(**id));
        available.count() >= self.options.min_available(moving.plan.to.len())
    }

    /// The claim of a drained server lasts until the move has ended.
    fn is_drained(&self, moving: &Moving<'_, '_>, id: NodeId) -> bool {
        self.topology.is_claimed(id) && moving.plan.removed().any(|leaving| leaving == id)
    }

    fn has(&self, id: NodeId, part: &Part<'_>) -> bool {
        self.context.observed.has(id, self.table.incarnation, part.ordinal, part.generation)
    }

    fn absence(&self, id: NodeId) -> Option<Cause> {
        if self.topology.is_claimed(id) {
            return Some(Cause::Maintenance);
        }
        self.context.observed.servers.get(&id).is_none_or(|report| report.draining).then_some(Cause::ServerDown)
    }

    /// A segment that the server does not serve, or whose next generation it has not loaded.
    fn unserved(&self, moving: &Moving<'a, '_>, id: NodeId) -> Option<Part<'a>> {
        let staged = moving.parts.iter().filter_map(|p| Some(Part { generation: *self.staged.get(&p.ordinal)?, ..*p }));
        let absent = self.absence(id).is_some() || !moving.current.contains(&id);
        moving.parts.iter().copied().chain(staged).find(|part| absent || !self.has(id, part))
    }

    fn count_serving(&self, moving: &Moving<'a, '_>, servers: &[NodeId]) -> usize {
        servers.iter().filter(|id| self.unserved(moving, **id).is_none()).count()
    }

    fn explain(&mut self, id: NodeId, part: &Part<'_>) {
        let report =
            self.context.observed.servers.get(&id).and_then(|report| report.tables.get(&self.table.incarnation));
        let failure = report.and_then(|report| report.failed.iter().find(|(ordinal, ..)| *ordinal == part.ordinal));
        match (self.absence(id), failure) {
            (Some(cause), _) => self.wait(cause, id, ""),
            (_, Some((.., reason))) => self.wait(Cause::LoadFailed, id, &format!("{}: {reason}", part.name)),
            _ if part.bytes == 0 => self.wait(Cause::CatchingUp, id, part.name),
            _ => self.wait(Cause::Loading, id, part.name),
        }
    }

    fn wait(&mut self, cause: Cause, id: NodeId, subject: &str) {
        if self.survey.wait.as_ref().is_none_or(|known| cause < known.cause) {
            self.survey.wait = Some(Wait::new(cause, server_name(self.context, id), subject));
        }
    }

    /// Writes the new servers of a move, unless that breaks I-4.
    fn reassign(&mut self, moving: &Moving<'a, '_>, after: &[NodeId]) -> bool {
        if !self.keeps_serving(moving, after) {
            self.survey.violation = Some(Violation::release(moving.current, after));
            return false;
        }
        self.write(moving.plan.item, moving.current, after)
    }

    /// A replica goes only once its replacement serves. The exceptions are `downtime`, and, down to
    /// `minAvailableReplicas`, `lowDiskMode` and moves within a host.
    fn keeps_serving(&self, moving: &Moving<'a, '_>, after: &[NodeId]) -> bool {
        if moving.current.iter().all(|id| after.contains(id)) || self.skips_waiting(moving.plan.item) {
            return true;
        }
        let serving = self.count_serving(moving, after);
        let is_replaced = moving.plan.added().all(|id| after.contains(&id) && self.unserved(moving, id).is_none());
        let may_go_first =
            self.options.low_disk_mode || moving.missing().any(|id| self.on_host_of(id, moving.current).is_some());
        (is_replaced && serving > 0) || (may_go_first && self.leaves_enough(moving, after))
    }

    fn write(&mut self, item: Item, before: &[NodeId], after: &[NodeId]) -> bool {
        if self.topology.claim_against(before, after).is_some() {
            let claimed = after.iter().find(|id| self.topology.is_claimed(**id));
            claimed.into_iter().for_each(|id| self.wait(Cause::Maintenance, *id, ""));
            return false;
        }
        self.room = self.room.saturating_sub(after.len() + ROW_OVERHEAD);
        self.writes.extend((self.room > 0).then(|| (item, after.to_vec())));
        self.room > 0
    }

    fn commit(self, changes: &mut Transaction) -> Survey {
        let table = self.table.incarnation;
        for (writes, if_version) in self.writes.chunks(ROWS_MAX).zip(self.assignment.version()..) {
            let mut assign = Assign { table, if_version, slots: Vec::new(), segments: Vec::new() };
            for (item, servers) in writes {
                match *item {
                    Item::Slot(slot) | Item::Partition(slot) => assign.slots.push((slot, servers.clone())),
                    Item::Segment(ordinal, slot) => assign.segments.push((ordinal, self.target(slot, servers))),
                }
            }
            changes.topology(TopologyChange::Assign(assign));
        }
        if !self.survey.force_committed.is_empty() {
            let partitions = self.survey.force_committed.clone();
            changes.command(Body::Realtime(RealtimeChange::ForceCommit { table, partitions }));
        }
        self.survey
    }
}
