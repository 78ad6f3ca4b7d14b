//! Validates and applies topology commands. The caller discards the state after a rejection.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_types::feature_level;
use cluster_types::{Generation, NodeId, NodeRole, SegmentOrdinal, TableIncarnation};

use super::{
    Assign, Fenced, LEAD_PARTITIONS, LONG_REPLICAS_MAX, Lead, NODES_MAX, Node, NodeSpec, REPLICAS_MAX, TAGS_MAX,
    Target, Topology, TopologyChange, WEIGHT_MAX,
};
use crate::check::{check_count, check_text, invalid};
use crate::command::ROWS_MAX;
use crate::state::Subject;
use crate::{Body, Outcome, Rejection, State, Table, Tombstone};

impl State {
    pub(crate) fn change_topology(&mut self, change: &TopologyChange) -> Result<Outcome, Rejection> {
        if matches!(change, TopologyChange::RegisterNode(spec) if spec.roles.contains(NodeRole::Minion)) {
            self.require_level(feature_level::MINIONS, "the minion role")?;
        }
        if let TopologyChange::Assign(assign) = change {
            self.record_former_consumers(assign)?;
        }
        let (topology, now_ms) = (&mut self.topology, self.log_time_ms);
        match change {
            TopologyChange::RegisterNode(spec) => topology.register(spec, now_ms)?,
            TopologyChange::RemoveNode(node) => topology.remove(*node)?,
            TopologyChange::SetTags(nodes) => {
                for (node, tags) in nodes {
                    check_tags(tags)?;
                    let old = topology.node(*node).ok_or(Rejection::NoNode { node: *node })?;
                    topology.put_node(Node { tags: tags.clone(), ..old.clone() });
                }
            }
            TopologyChange::SetEnabled { node, enabled } => topology.node_mut(*node)?.enabled = *enabled,
            TopologyChange::SetUp(nodes) => {
                for (node, up) in nodes {
                    set_up(topology.node_mut(*node)?, *up, now_ms);
                }
            }
            TopologyChange::SetLeads(leads) => {
                for (partition, node) in leads {
                    topology.set_lead(*partition, *node)?;
                }
            }
            TopologyChange::Assign(assign) => {
                let table = self.tables.get(&assign.table).ok_or(Rejection::NoTable { table: assign.table })?;
                let is_long = self.feature_level >= feature_level::LONG_REPLICA_LISTS;
                topology.assign(table, assign, if is_long { LONG_REPLICAS_MAX } else { REPLICAS_MAX }, now_ms)?;
            }
        }
        Ok(Outcome::Done)
    }

    pub(crate) fn check_fence(&self, fenced: &Fenced) -> Result<(), Rejection> {
        if matches!(*fenced.body, Body::Fenced(_)) {
            return Err(invalid("fenced command", "it cannot hold another fenced command"));
        }
        let found = self.topology.lead(fenced.partition).map_or(0, |lead| lead.epoch);
        if found != fenced.epoch {
            let what = format!("lead partition {}", fenced.partition);
            return Err(Rejection::Conflict { what, expected: fenced.epoch, found });
        }
        Ok(())
    }

    /// Drops the assignments that only the tombstones about to be purged still refer to.
    pub(crate) fn forget_assignments(&mut self, purged: &[u64]) {
        let purged: BTreeSet<u64> = purged.iter().copied().collect();
        let mut unused = BTreeSet::new();
        for tombstone in purged.iter().filter_map(|id| self.tombstones.get(id)) {
            if matches!(tombstone.subject, Subject::Table(_)) {
                self.topology.tables.remove(&tombstone.table);
            }
            unused.extend(segment_of(tombstone));
        }
        for kept in self.tombstones.values().filter(|t| !purged.contains(&t.id)).filter_map(|t| segment_of(t)) {
            unused.remove(&kept);
        }
        for (table, ordinal) in unused {
            // A dropped table keeps all assignments until its own tombstone goes.
            if self.tables.get(&table).is_some_and(|table| !in_use(table, ordinal))
                && let Some(assignment) = self.topology.tables.get_mut(&table)
            {
                assignment.forget(ordinal);
            }
        }
    }
}

impl Topology {
    fn node_mut(&mut self, node: NodeId) -> Result<&mut Node, Rejection> {
        self.nodes.get_mut(&node).map(Arc::make_mut).ok_or(Rejection::NoNode { node })
    }

    fn require_role(&self, id: NodeId, role: NodeRole) -> Result<&Node, Rejection> {
        let node = self.node(id).ok_or(Rejection::NoNode { node: id })?;
        if node.roles.contains(role) { Ok(node) } else { Err(invalid("node", format!("{id} is not a {role}"))) }
    }

    fn register(&mut self, spec: &NodeSpec, now_ms: i64) -> Result<(), Rejection> {
        if self.is_removed(spec.id) {
            return Err(Rejection::NodeRemoved { node: spec.id });
        }
        check_text("zone", &spec.zone)?;
        check_text("host id", &spec.host_id)?;
        spec.sku.iter().try_for_each(|sku| check_text("SKU", sku))?;
        check_tags(&spec.initial_tags)?;
        if !(1..=WEIGHT_MAX).contains(&spec.weight) {
            return Err(invalid("weight", format!("{} is not between 1 and {WEIGHT_MAX}", spec.weight)));
        }
        if let Some(old) = self.node(spec.id) {
            let mut node = Node { spec: spec.clone(), ..old.clone() };
            set_up(&mut node, true, now_ms);
            self.put_node(node);
            return Ok(());
        }
        check_count("the number of nodes", self.nodes.len() + 1, NODES_MAX)?;
        let node = Node { spec: spec.clone(), tags: spec.first_tags(), enabled: true, up: true, since_ms: now_ms };
        self.put_node(node);
        Ok(())
    }

    fn remove(&mut self, id: NodeId) -> Result<(), Rejection> {
        let node = self.take_node(id).ok_or(Rejection::NoNode { node: id })?;
        if node.roles.contains(NodeRole::Controller) && self.nodes_with(NodeRole::Controller).next().is_none() {
            return Err(invalid("node", "the last controller cannot be removed"));
        }
        self.removed.insert(id);
        self.claims.release(id);
        Ok(())
    }

    fn set_lead(&mut self, partition: u32, node: NodeId) -> Result<(), Rejection> {
        check_count("the lead partition", partition as usize, LEAD_PARTITIONS as usize - 1)?;
        self.require_role(node, NodeRole::Controller)?;
        let old = self.lead(partition);
        if old.is_none_or(|old| old.node != node) {
            self.leads.insert(partition, Lead { node, epoch: old.map_or(1, |old| old.epoch + 1) });
        }
        Ok(())
    }

    fn assign(&mut self, table: &Table, change: &Assign, replicas_max: usize, now_ms: i64) -> Result<(), Rejection> {
        check_count("the number of assignments", change.slots.len() + change.segments.len(), ROWS_MAX)?;
        let mut assignment = self.assignment(change.table).cloned().unwrap_or_default();
        if assignment.version != change.if_version {
            let what = format!("the assignment of table `{}`", table.name);
            return Err(Rejection::Conflict { what, expected: change.if_version, found: assignment.version });
        }
        for (slot, servers) in &change.slots {
            self.check_replicas(
                assignment.slots.get(slot).map(Vec::as_slice).unwrap_or_default(),
                servers,
                replicas_max,
            )?;
        }
        for (ordinal, target) in &change.segments {
            if ordinal.0 >= table.next_ordinal {
                return Err(invalid("assignment", format!("table `{}` has no segment {ordinal}", table.name)));
            }
            match target {
                Target::Servers(servers) => {
                    self.check_replicas(assignment.replicas(*ordinal), servers, replicas_max)?
                }
                Target::Slot(slot) => {
                    if !assignment.slots.contains_key(slot) && !change.slots.iter().any(|(new, _)| new == slot) {
                        return Err(invalid("assignment", format!("segment {ordinal} refers to an unknown slot")));
                    }
                }
            }
        }
        let before = assignment.clone();
        assignment.update(change, now_ms);
        self.check_claims(&before, &assignment, change)?;
        self.tables.insert(change.table, assignment);
        Ok(())
    }

    /// Places a newly committed segment with the consumers of its partition.
    pub(crate) fn assign_to_slot(&mut self, table: TableIncarnation, ordinal: SegmentOrdinal, slot: super::SlotId) {
        let assignment = self.tables.entry(table).or_default();
        assignment.segments.insert(ordinal, Target::Slot(slot));
        assignment.version += 1;
    }

    /// Checks only the servers being added: the others may since have been removed or have changed hosts.
    fn check_replicas(&self, before: &[NodeId], after: &[NodeId], replicas_max: usize) -> Result<(), Rejection> {
        check_count("the number of replicas", after.len(), replicas_max)?;
        if after.is_empty() || after.iter().collect::<BTreeSet<_>>().len() != after.len() {
            return Err(invalid("assignment", "a segment needs at least one server, and each only once"));
        }
        let mut on_host = BTreeMap::<_, usize>::new();
        after.iter().filter_map(|id| self.node(*id)).for_each(|node| *on_host.entry(&node.host_id).or_default() += 1);
        for id in after.iter().filter(|id| !before.contains(id)) {
            let host = &self.require_role(*id, NodeRole::Server)?.host_id;
            if on_host[host] > 1 {
                return Err(invalid("assignment", format!("two replicas of a segment would share host `{host}`")));
            }
        }
        Ok(())
    }
}

fn set_up(node: &mut Node, up: bool, now_ms: i64) {
    if node.up != up {
        node.up = up;
        node.since_ms = now_ms;
    }
}

fn check_tags(tags: &BTreeSet<String>) -> Result<(), Rejection> {
    check_count("the number of tags", tags.len(), TAGS_MAX)?;
    tags.iter().try_for_each(|tag| check_text("tag", tag))
}

fn segment_of(tombstone: &Tombstone) -> Option<(TableIncarnation, SegmentOrdinal)> {
    match &tombstone.subject {
        Subject::Segment { slot, .. } => slot.map(|(ordinal, _)| (tombstone.table, ordinal)),
        Subject::Table(_) => None,
    }
}

/// Staged segments keep their reservation until they are published.
fn in_use(table: &Table, ordinal: SegmentOrdinal) -> bool {
    let generations = (ordinal, Generation(0))..=(ordinal, Generation(u32::MAX));
    table.segments.contains_key(&ordinal) || table.reserved.range(generations).next().is_some()
}
