//! The topology in the updates of partial copies.

use std::collections::{BTreeMap, BTreeSet};

use cluster_types::{NodeId, SegmentOrdinal, TableIncarnation};
use imbl::ordset::DiffItem;

use super::{Claim, TableAssignment, Target, Topology};
use crate::partial::diff::{changed, changed_by};

impl Topology {
    /// The nodes that were added or removed since `base`, or whose row or claim differs.
    pub fn changed_nodes(&self, base: &Topology) -> BTreeSet<NodeId> {
        let mut nodes: BTreeSet<_> = changed(&base.nodes, &self.nodes).copied().collect();
        if !self.claims.is_same(&base.claims) {
            let claim = |of: &Topology, node| of.claim_on(node).map(|claim| (claim.index, claim.nodes[&node]));
            nodes.extend(self.claimed().chain(base.claimed()).filter(|node| claim(self, *node) != claim(base, *node)));
        }
        nodes
    }

    pub(crate) fn changed_assignments(&self, base: &Topology) -> Vec<TableIncarnation> {
        // Forgetting a purged segment does not raise the version.
        let stamp = |of: &TableAssignment| (of.version, of.segments.len(), of.released.len());
        changed_by(&base.tables, &self.tables, |old, new| stamp(old) == stamp(new))
    }

    pub(crate) fn has_removed_since(&self, base: &Topology) -> bool {
        self.removed.len() != base.removed.len()
    }

    /// No id ever leaves the set.
    pub(crate) fn copy_removed(&mut self, from: &Topology, base: Option<&Topology>) {
        self.removed = base.map_or(from.removed.clone(), |base| {
            base.removed.diff(&from.removed).map(|(DiffItem::Add(id) | DiffItem::Remove(id))| *id).collect()
        });
    }

    /// Each comes with its part of its claim. The result is fit only for encoding.
    pub(crate) fn copy_nodes(&mut self, from: &Topology, nodes: impl IntoIterator<Item = NodeId>) {
        for (id, node) in nodes.into_iter().filter_map(|id| Some((id, from.nodes.get(&id)?))) {
            self.nodes.insert(id, node.clone());
            if let Some(claim) = from.claim_on(id) {
                let (nodes, job) = (BTreeMap::from([(id, claim.nodes[&id])]), claim.job.clone());
                self.claims.merge(Claim { id: claim.id.clone(), reason: claim.reason.clone(), job, nodes, ..*claim });
            }
        }
    }

    /// Copies the rows of `ordinals`, and the slots if they differ from those `before`. Returns whether they do.
    pub(crate) fn copy_assignment(
        &mut self,
        table: TableIncarnation,
        before: Option<&TableAssignment>,
        after: Option<&TableAssignment>,
        ordinals: &[SegmentOrdinal],
    ) -> bool {
        let Some(after) = after else { return false };
        let mut rows = TableAssignment { version: after.version, ..TableAssignment::default() };
        let has_new_slots = before.is_none_or(|before| changed(&before.slots, &after.slots).next().is_some());
        if has_new_slots {
            rows.slots = after.slots.clone();
        }
        for &ordinal in ordinals {
            rows.segments.extend(after.target(ordinal).map(|target| (ordinal, target.clone())));
            let releases = after.released.range((ordinal, NodeId(0))..=(ordinal, NodeId(u64::MAX)));
            rows.released.extend(releases.map(|(key, time_ms)| (*key, *time_ms)));
        }
        self.tables.insert(table, rows);
        has_new_slots
    }

    pub(crate) fn delete_assignment(&mut self, table: TableIncarnation) {
        self.tables.remove(&table);
    }

    pub(crate) fn delete_assigned(
        &mut self,
        table: TableIncarnation,
        ordinals: &BTreeSet<SegmentOrdinal>,
        slots: bool,
    ) {
        if let Some(assignment) = self.tables.get_mut(&table) {
            ordinals.iter().for_each(|ordinal| assignment.forget(*ordinal));
            if slots {
                assignment.slots.clear();
            }
        }
    }

    pub(crate) fn retain_nodes(&mut self, is_kept: impl Fn(NodeId) -> bool) {
        for id in self.nodes.keys().copied().filter(|id| !is_kept(*id)).collect::<Vec<_>>() {
            self.take_node(id);
            self.claims.release(id);
        }
    }

    pub(crate) fn merge(&mut self, rows: Topology) {
        for node in rows.nodes() {
            self.claims.release(node.id);
            self.put_node(node.clone());
        }
        rows.claims().for_each(|claim| self.claims.merge(claim.clone()));
        self.removed.extend(rows.removed);
        for (table, new) in rows.tables {
            let assignment = self.tables.entry(table).or_default();
            assignment.version = new.version;
            assignment.slots.extend(new.slots);
            assignment.segments.extend(new.segments);
            assignment.released.extend(new.released);
        }
    }
}

impl TableAssignment {
    /// Every server that is assigned something, or has been released from a segment.
    pub(crate) fn servers(&self) -> BTreeSet<NodeId> {
        let mut servers = BTreeSet::new();
        for target in self.segments.values() {
            if let Target::Servers(listed) = target {
                servers.extend(listed);
            }
        }
        servers.extend(self.slots.values().flatten().chain(self.released.keys().map(|(_, node)| node)));
        servers
    }

    pub(crate) fn involves(&self, ordinal: SegmentOrdinal, node: NodeId) -> bool {
        self.replicas(ordinal).contains(&node) || self.released.contains_key(&(ordinal, node))
    }

    /// The segments whose servers or releases differ from those in `base`.
    pub(crate) fn changed_ordinals(&self, base: Option<&TableAssignment>) -> BTreeSet<SegmentOrdinal> {
        let empty = TableAssignment::default();
        let base = base.unwrap_or(&empty);
        let released = changed(&base.released, &self.released).map(|(ordinal, _)| ordinal);
        let mut ordinals: BTreeSet<_> = changed(&base.segments, &self.segments).chain(released).copied().collect();
        let slots: BTreeSet<_> = changed(&base.slots, &self.slots).collect();
        if !slots.is_empty() {
            let has_moved = |target: &Target| matches!(target, Target::Slot(slot) if slots.contains(slot));
            ordinals.extend(self.segments().filter(|(_, target)| has_moved(target)).map(|(ordinal, _)| ordinal));
        }
        ordinals
    }
}
