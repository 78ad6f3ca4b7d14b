//! Which tables and nodes each subscriber holds, and when they last changed. Pure, and cheap to clone.
//!
//! Every index in it is an upper bound: the end of the batch in which a change was seen. A subscriber at that position
//! or later has the change, whichever controller it came from. One that another controller has left in the middle of a
//! batch gets everything, because it may hold a change that the rest of the batch has undone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_catalog::partial::{Changes, Rows, UpdateWriter, may_subscribe};
use cluster_catalog::state::Subject;
use cluster_catalog::topology::Node;
use cluster_catalog::{State, Table};
use cluster_placement::Policy;
use cluster_types::{NodeId, NodeRole, Roles, TableIncarnation, TableType};
use imbl::{OrdMap, OrdSet};

use super::wire::LastChanges;

/// Longer than a broker can be behind without flagging its answers, unless it reaches nobody.
const LEAVING_MS: i64 = 10_000;
/// Batches of several entries that are remembered. A subscriber from before them gets everything.
const LONG_BATCHES_MAX: usize = 16_384;

type Nodes = Arc<BTreeSet<NodeId>>;

#[derive(Clone)]
pub(super) struct ScopeIndex {
    pub state: Arc<State>,
    pub witnesses: Nodes,
    /// The controllers and minions, which every subscriber knows.
    common: Nodes,
    tables: OrdMap<TableIncarnation, TableEntry>,
    scopes: OrdMap<NodeId, Scope>,
    nodes_changed: OrdMap<NodeId, u64>,
    /// Nothing is known of changes up to this index.
    start: u64,
    /// The index before each batch of several entries, by its last index.
    long_batches: OrdMap<u64, u64>,
    shared_changed: u64,
    /// When one of `common` changed, came or went, and likewise one of `witnesses`.
    common_changed: u64,
    witnesses_changed: u64,
}

#[derive(Clone, Default)]
struct TableEntry {
    changed: u64,
    subscribers: Nodes,
    /// Those that have just left, with the log time. They may not know it yet, and answer queries.
    leaving: OrdMap<NodeId, i64>,
    /// One for each half of a hybrid table.
    policies: Arc<[Policy]>,
    /// Set for an offline table without a real-time half. Its servers need only their own segments.
    is_divided: bool,
    /// When that last changed.
    divided_changed: u64,
    tombstones: OrdSet<u64>,
    /// The tombstone of the whole table.
    dropped: Option<Arc<Table>>,
}

#[derive(Clone, Default)]
struct Scope {
    /// With the index at which each entered the scope.
    tables: OrdMap<TableIncarnation, u64>,
    /// The subscribers of those tables.
    peers: Nodes,
    table_set_changed: u64,
    peer_set_changed: u64,
    /// When one of the tables changed, came or went.
    tables_changed: u64,
    /// When that happened to a table, a peer or the node itself.
    changed: u64,
}

/// What one batch has changed so far.
#[derive(Default)]
struct Batch {
    at: u64,
    concerned: BTreeSet<NodeId>,
    /// Those of them that should hear of it at once. The others do at the end of their polls.
    urgent: BTreeSet<NodeId>,
    /// The nodes whose peers may have changed.
    regrouped: BTreeSet<NodeId>,
    /// Tables of one tenant share their set of subscribers.
    sets: BTreeSet<Nodes>,
}

impl ScopeIndex {
    pub fn new(state: Arc<State>, witnesses: BTreeSet<NodeId>) -> ScopeIndex {
        let start = state.applied_index();
        let mut index = ScopeIndex {
            state: Arc::new(State::new(state.cluster())),
            witnesses: Nodes::default(),
            common: Nodes::default(),
            tables: OrdMap::new(),
            scopes: OrdMap::new(),
            nodes_changed: OrdMap::new(),
            start,
            long_batches: OrdMap::new(),
            shared_changed: start,
            common_changed: start,
            witnesses_changed: start,
        };
        index.advance(state, witnesses);
        index
    }

    /// Moves on to a later state of the same epoch. Returns the subscribers that should hear of it at once.
    pub fn advance(&mut self, state: Arc<State>, witnesses: BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let before = std::mem::replace(&mut self.state, state.clone());
        let changes = state.changes_since(&before);
        let mut batch = Batch { at: state.applied_index(), ..Batch::default() };
        self.record_batch(before.applied_index(), batch.at);
        self.index_tombstones(&changes);

        let mut regrouped = self.tables_of_retagged_nodes(&before, &changes);
        for id in &changes.tables {
            let table = state.table(*id).or(before.table(*id));
            regrouped.extend(
                [*id].into_iter().chain(table.and_then(|table| other_half(&state, table)).map(|of| of.incarnation)),
            );
        }
        for id in regrouped {
            self.update_table(&before, id, changes.tables.contains(&id), &mut batch);
        }
        self.update_peers(&mut batch);
        self.update_nodes(&changes, witnesses, &mut batch);
        if changes.shared {
            self.shared_changed = batch.at;
        }
        for node in &batch.concerned {
            self.scopes.entry(*node).or_default().changed = batch.at;
        }
        for node in changes.nodes.iter().filter(|node| state.topology().node(**node).is_none()) {
            self.scopes.remove(node);
            self.nodes_changed.remove(node);
        }
        let concerns_all = self.last_change_for_all_brokers() == batch.at;
        let brokers = state.topology().nodes_with(NodeRole::Broker).map(|node| node.id);
        batch.urgent.extend(brokers.filter(|id| concerns_all || batch.concerned.contains(id)));
        batch.urgent
    }

    fn record_batch(&mut self, before: u64, end: u64) {
        if end > before + 1 {
            self.long_batches.insert(end, before);
        }
        if let Some(&(oldest, _)) = self.long_batches.get_min().filter(|_| self.long_batches.len() > LONG_BATCHES_MAX) {
            self.long_batches.remove(&oldest);
            self.start = oldest;
        }
    }

    /// Whether this controller has seen the state at that index, and knows all changes since.
    fn has_seen(&self, index: u64) -> bool {
        index >= self.start && self.long_batches.get_next(&(index + 1)).is_none_or(|(_, before)| index <= *before)
    }

    fn index_tombstones(&mut self, changes: &Changes) {
        for (table, id) in &changes.tombstones {
            let entry = self.tables.entry(*table).or_default();
            match self.state.tombstone(*id).map(|tombstone| &tombstone.subject) {
                None => _ = entry.tombstones.remove(id),
                Some(subject) => {
                    entry.tombstones.insert(*id);
                    if let Subject::Table(dropped) = subject {
                        entry.dropped = Some(dropped.clone());
                    }
                }
            }
        }
    }

    /// The tables that may have gained or lost a subscriber because a node came, went or has other tags.
    fn tables_of_retagged_nodes(&self, before: &State, changes: &Changes) -> BTreeSet<TableIncarnation> {
        let (mut tags, mut tables) = (BTreeSet::new(), BTreeSet::new());
        for id in &changes.nodes {
            let [old, new] =
                [before, &self.state].map(|of| of.topology().node(*id).map(|node| (node.roles, &node.tags)));
            if old != new {
                tags.extend(old.into_iter().chain(new).flat_map(|(_, tags)| tags));
                tables.extend(self.scopes.get(id).into_iter().flat_map(|scope| scope.tables.keys().copied()));
            }
        }
        if !tags.is_empty() {
            let depends = |policy: &Policy| tags.iter().any(|tag| policy.depends_on_tag(tag));
            tables
                .extend(self.tables.iter().filter(|(_, entry)| entry.policies.iter().any(depends)).map(|(id, _)| *id));
        }
        tables
    }

    fn update_table(&mut self, base: &State, id: TableIncarnation, mut has_changed: bool, batch: &mut Batch) {
        let state = self.state.clone();
        let mut entry = self.tables.remove(&id).unwrap_or_default();
        let (live, before) = (state.table(id), entry.subscribers.clone());
        entry.dropped.take_if(|_| live.is_some() || entry.tombstones.is_empty());
        let exists = live.is_some() || !entry.tombstones.is_empty();
        if let Some(table) = live.or(entry.dropped.as_ref()).cloned() {
            let other = live.and_then(|table| other_half(&state, table));
            let halves = || [&table].into_iter().chain(other);
            entry.policies = halves().map(|half| Policy::of_table(half)).collect();
            let mut nodes: BTreeSet<_> = halves().flat_map(|half| state.holders(half.incarnation)).collect();
            nodes.retain(|node| state.topology().node(*node).is_some());
            for policy in entry.policies.iter() {
                nodes.extend(policy.eligible_servers(state.topology()));
                nodes.extend(policy.members(state.topology(), NodeRole::Broker).iter().map(|node| node.id));
            }
            if nodes != *before {
                entry.subscribers = batch.sets.get(&nodes).cloned().unwrap_or_else(|| Arc::new(nodes));
                batch.sets.insert(entry.subscribers.clone());
            }
            let is_divided = table.table_type() == TableType::Offline && other.is_none();
            if std::mem::replace(&mut entry.is_divided, is_divided) != is_divided {
                (entry.divided_changed, has_changed) = (batch.at, true);
            }
        } else if !exists {
            entry.subscribers = Nodes::default();
        }
        if has_changed {
            entry.changed = batch.at;
        }
        let servers = (entry.is_divided && has_changed).then(|| state.servers_concerned(base, id)).flatten();
        let is_regrouped = !Arc::ptr_eq(&before, &entry.subscribers);
        for &node in before.union(&entry.subscribers).filter(|_| has_changed || is_regrouped) {
            let (was_in, is_in) = (before.contains(&node), entry.subscribers.contains(&node));
            let scope = self.scopes.entry(node).or_default();
            if was_in != is_in {
                scope.table_set_changed = batch.at;
                _ = if is_in { scope.tables.insert(id, batch.at) } else { scope.tables.remove(&id) };
            }
            if has_changed || was_in != is_in {
                scope.tables_changed = batch.at;
                batch.concerned.insert(node);
                batch
                    .urgent
                    .extend(Some(node).filter(|node| servers.as_ref().is_none_or(|servers| servers.contains(node))));
            }
            if is_regrouped && !(before.is_empty() && entry.subscribers.is_subset(&scope.peers)) {
                batch.regrouped.insert(node);
            }
        }
        let now_ms = state.log_time_ms();
        let left = before.difference(&entry.subscribers).take_while(|_| is_regrouped).map(|node| (*node, now_ms));
        entry.leaving =
            entry.leaving.into_iter().filter(|(_, left_ms)| now_ms < left_ms + LEAVING_MS).chain(left).collect();
        for node in entry.leaving.keys().filter(|_| has_changed) {
            self.scopes.get_mut(node).into_iter().for_each(|scope| scope.tables_changed = batch.at);
        }
        if exists {
            self.tables.insert(id, entry);
        }
    }

    fn update_peers(&mut self, batch: &mut Batch) {
        let mut unions = BTreeMap::new();
        for node in &batch.regrouped {
            let scope = self.scopes.entry(*node).or_default();
            let sets = scope.tables.keys().filter_map(|id| self.tables.get(id)).map(|entry| &entry.subscribers);
            let sets: BTreeMap<_, _> = sets.map(|set| (Arc::as_ptr(set), set)).collect();
            let union = || Nodes::new(sets.values().flat_map(|set| set.iter().copied()).collect());
            let peers = unions.entry(Vec::from_iter(sets.keys().copied())).or_insert_with(union);
            if scope.peers != *peers {
                (scope.peers, scope.peer_set_changed) = (peers.clone(), batch.at);
                batch.concerned.insert(*node);
            }
        }
    }

    fn update_nodes(&mut self, changes: &Changes, witnesses: BTreeSet<NodeId>, batch: &mut Batch) {
        for node in &changes.nodes {
            self.nodes_changed.insert(*node, batch.at);
            let peers = self.scopes.get(node).into_iter().flat_map(|scope| scope.peers.iter());
            batch.concerned.extend(peers.chain([node]));
            batch.urgent.insert(*node);
        }
        let roles = [NodeRole::Controller, NodeRole::Minion].into_iter();
        let common = roles.flat_map(|role| self.state.topology().nodes_with(role)).map(|node| node.id).collect();
        for (old, new, changed) in [
            (&mut self.common, common, &mut self.common_changed),
            (&mut self.witnesses, witnesses, &mut self.witnesses_changed),
        ] {
            if **old != new || !new.is_disjoint(&changes.nodes) {
                (*old, *changed) = (Arc::new(new), batch.at);
            }
        }
    }

    fn last_change_for_all_brokers(&self) -> u64 {
        self.shared_changed.max(self.common_changed).max(self.witnesses_changed)
    }

    /// Whether an update from `after` would hold anything besides the position.
    pub fn has_changes(&self, node: NodeId, roles: Roles, after: Option<u64>) -> bool {
        let for_all = match roles.contains(NodeRole::Broker) {
            true => self.last_change_for_all_brokers(),
            false => self.shared_changed.max(self.common_changed),
        };
        Some(self.scopes.get(&node).map_or(0, |scope| scope.changed).max(for_all))
            > after.filter(|after| self.has_seen(*after))
    }

    /// The update for a subscriber at `after`, or without a copy. `base` is the state at that index, if it is at hand.
    pub fn update(&self, node: NodeId, roles: Roles, after: Option<u64>, base: Option<&State>) -> Vec<Vec<u8>> {
        let after = after.filter(|after| self.has_seen(*after));
        let base = base.filter(|_| after.is_some());
        let (is_new, is_broker) = (|index: u64| Some(index) > after, roles.contains(NodeRole::Broker));
        let (mut writer, scope) =
            (UpdateWriter::new(&self.state, base, node), self.scopes.get(&node).cloned().unwrap_or_default());
        if after.is_none() {
            writer.replace_everything();
        }
        if is_new(self.shared_changed) {
            writer.add_shared();
        }
        if is_new(scope.table_set_changed) {
            writer.keep_tables(scope.tables.keys().copied().collect());
        }
        for (id, entered) in scope.tables.iter().take_while(|_| is_new(scope.tables_changed)) {
            let entry = &self.tables[id];
            if is_new(entry.changed.max(*entered)) {
                let rows = if entry.is_divided && !is_broker { Rows::Own } else { Rows::All };
                writer.add_table(
                    *id,
                    rows,
                    !is_new(entry.divided_changed.max(*entered)),
                    entry.tombstones.iter().copied(),
                );
            }
        }
        let witnesses_changed = if is_broker { self.witnesses_changed } else { 0 };
        let others_changed = is_new(self.common_changed.max(witnesses_changed));
        if others_changed || is_new(scope.changed) {
            let witnesses = self.witnesses.iter().filter(|_| is_broker);
            let others: BTreeSet<_> = self.common.iter().chain(witnesses).chain([&node]).copied().collect();
            let has_changed = |id: &&NodeId| self.nodes_changed.get(*id).is_some_and(|changed| is_new(*changed));
            let peers = scope.peers.iter().filter(|id| is_new(scope.peer_set_changed) || has_changed(id));
            writer.add_nodes(peers.chain(others.iter().filter(|id| others_changed || has_changed(id))).copied());
            if others_changed || is_new(scope.peer_set_changed) {
                writer.keep_nodes(BTreeSet::clone(&scope.peers), others);
            }
        }
        writer.finish()
    }

    /// The entries that are newer than `after`.
    pub fn last_changes(&self, after: Option<u64>) -> LastChanges {
        let changed =
            |node: &Node| Some((node.id, self.scopes.get(&node.id)?.changed)).filter(|(_, at)| Some(*at) > after);
        let brokers = self.state.topology().nodes_with(NodeRole::Broker).filter(|node| may_subscribe(node.roles));
        LastChanges { of_all: self.last_change_for_all_brokers(), by_broker: brokers.filter_map(changed).collect() }
    }

    pub fn last_change_for(&self, broker: NodeId) -> Option<u64> {
        self.state
            .topology()
            .node(broker)
            .filter(|node| node.roles.contains(NodeRole::Broker) && may_subscribe(node.roles))?;
        Some(self.scopes.get(&broker)?.changed.max(self.last_change_for_all_brokers()))
    }

    /// The brokers whose tables, users or configs have changed after `index`.
    pub fn brokers_concerned_after(&self, index: u64) -> BTreeSet<NodeId> {
        let changed = |id| self.scopes.get(id).map_or(0, |scope| scope.tables_changed).max(self.shared_changed);
        let brokers = self.state.topology().nodes_with(NodeRole::Broker);
        brokers.filter(|node| changed(&node.id) > index).map(|node| node.id).collect()
    }

    /// With those that have just left.
    pub fn subscribers_of(&self, table: TableIncarnation) -> Option<BTreeSet<NodeId>> {
        let entry = self.tables.get(&table)?;
        Some(entry.subscribers.iter().chain(entry.leaving.keys()).copied().collect())
    }
}

/// A query, and a consumer that counts late rows, need both halves.
fn other_half<'a>(state: &'a State, table: &Table) -> Option<&'a Arc<Table>> {
    let other = if table.table_type() == TableType::Offline { TableType::Realtime } else { TableType::Offline };
    state.table_by_name(&format!("{}_{}", table.raw_name(), other.name()))
}
