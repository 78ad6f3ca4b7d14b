//! Moves the replicas off some servers and leaves all others alone.

use std::collections::{BTreeMap, BTreeSet};

use cluster_types::{NodeId, NodeRole};
use serde::{Deserialize, Serialize};

use super::layout::{Layout, Move, loses_live_replicas};
use crate::mirrors::successor;
use crate::picker::Picker;
use crate::slots::{Slots, mirror_sets};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Evacuation {
    pub servers: BTreeSet<NodeId>,
    /// Old and new servers. The new one takes every replica that its tags, host and zone allow.
    pub replacements: Vec<(NodeId, NodeId)>,
    /// Moves only what has no second replica.
    pub sole_replicas_only: bool,
}

impl Evacuation {
    /// A sole replica stays one while its replacement loads, hence `replication`.
    pub fn affects(&self, replicas: &[NodeId], replication: usize) -> bool {
        replicas.iter().any(|id| self.servers.contains(id))
            && (replicas.len().min(replication) == 1 || !self.sole_replicas_only)
    }

    pub(super) fn plan(&self, layout: &Layout<'_>, lost: &BTreeSet<NodeId>) -> Result<Vec<Move>, String> {
        let excluded = lost | &self.servers;
        let picker = |tier| {
            let members = layout.candidates(tier, &excluded);
            Picker::new(layout.topology, layout.policy.domains_of(tier), &members, &BTreeSet::new(), layout.seed)
        };
        let (mut slots, mut set_picker, mut sets) = (Slots::new(), picker(None), mirror_sets(&layout.slots));
        // Each table plans all the tenant's sets in the same order, so that they choose the same replacements.
        let tenant = layout.tenant_sets();
        for set in &tenant {
            sets.entry(set.servers.clone()).or_default();
        }
        count_load(&mut set_picker, sets.keys().map(Vec::as_slice));
        for (from, ids) in sets.iter().filter(|(from, _)| self.affects(from, layout.policy.replication)) {
            let known = successor(&tenant, from, layout.policy.replication, |id| excluded.contains(&id))
                .filter(|_| self.replacements.iter().all(|(old, _)| !from.contains(old)));
            let to = match known.filter(|to| to.iter().all(|id| !excluded.contains(id)) && set_picker.all_eligible(to))
            {
                Some(to) => to.to_vec(),
                None => self.replace(layout, None, &mut set_picker, from, lost)?,
            };
            slots.extend(ids.iter().map(|slot| (*slot, to.clone())));
        }
        let mut moves: Vec<Move> = layout.slot_moves(&slots).collect();
        for (tier, segments) in &layout.segments {
            let mut picker = picker(*tier);
            count_load(&mut picker, segments.iter().map(|placed| placed.servers));
            for placed in segments.iter().filter(|placed| self.affects(placed.servers, layout.policy.replication)) {
                moves.extend(match placed.slot {
                    Some(_) if layout.is_stream => None,
                    Some(slot) => placed.move_to(Some(slot), &slots[&slot]),
                    None => placed.move_to(None, &self.replace(layout, *tier, &mut picker, placed.servers, lost)?),
                });
            }
        }
        Ok(moves)
    }

    fn replace(
        &self,
        layout: &Layout<'_>,
        tier: Option<&str>,
        picker: &mut Picker,
        from: &[NodeId],
        lost: &BTreeSet<NodeId>,
    ) -> Result<Vec<NodeId>, String> {
        let to = self.fill(layout, tier, picker, from)?;
        if !loses_live_replicas(layout.topology, from, &to, lost) {
            return Ok(to);
        }
        // There were too many replicas, and a lost one would stand in for a live one.
        let surplus = from.len().saturating_sub(wanted_replicas(layout));
        let dropped: Vec<NodeId> = to.into_iter().filter(|id| lost.contains(id)).take(surplus).collect();
        let rest: Vec<NodeId> = from.iter().copied().filter(|id| !dropped.contains(id)).collect();
        self.fill(layout, tier, picker, &rest)
    }

    /// Drops the leaving servers, and replaces as many as the replication needs.
    fn fill(
        &self,
        layout: &Layout<'_>,
        tier: Option<&str>,
        picker: &mut Picker,
        from: &[NodeId],
    ) -> Result<Vec<NodeId>, String> {
        let host = |id: NodeId| layout.topology.node(id).map(|node| &node.host_id);
        let mut to: Vec<NodeId> = from.iter().copied().filter(|id| !self.servers.contains(id)).collect();
        for (position, old) in from.iter().enumerate().filter(|(_, id)| self.servers.contains(id)) {
            if to.len() >= wanted_replicas(layout) {
                break;
            }
            let fits = |new: &NodeId| {
                let zone = picker.zone(*new);
                let keeps_spread = zone == picker.zone(*old) || to.iter().all(|id| picker.zone(*id) != zone);
                zone.is_some()
                    && picker.all_eligible(&[*new])
                    && keeps_spread
                    && to.iter().all(|id| host(*id) != host(*new))
            };
            let named =
                self.replacements.iter().find(|(replaced, _)| replaced == old).map(|(_, new)| *new).filter(fits);
            let Some(new) = named.inspect(|id| picker.add_load(*id, 1)).or_else(|| picker.pick(&to, true)) else {
                let name = layout.topology.node(*old).map_or(old.to_string(), |n| n.instance_name(NodeRole::Server));
                return Err(format!(
                    "no other host with the tag `{}` can take the replicas of {name}; add, tag or enable a server, or \
                     lower the replication",
                    tier.unwrap_or(&layout.policy.server_tag)
                ));
            };
            to.insert(position.min(to.len()), new);
        }
        Ok(to)
    }
}

fn wanted_replicas(layout: &Layout<'_>) -> usize {
    if layout.policy.all_servers { 1 } else { layout.policy.replication }
}

fn count_load<'a>(picker: &mut Picker, lists: impl Iterator<Item = &'a [NodeId]>) {
    let mut loads = BTreeMap::new();
    lists.flatten().for_each(|id| *loads.entry(*id).or_default() += 1);
    loads.into_iter().for_each(|(id, load)| picker.add_load(id, load));
}
