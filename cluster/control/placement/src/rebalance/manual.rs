//! Moves a table to mirror sets that an operator has chosen.

use std::collections::BTreeSet;

use cluster_catalog::topology::SlotId;
use cluster_types::NodeId;

use super::layout::{Layout, Move};
use crate::slots::Slots;

pub(super) fn plan(
    layout: &Layout<'_>,
    wanted: &[(SlotId, Vec<NodeId>)],
    excluded: &BTreeSet<NodeId>,
) -> Result<Vec<Move>, String> {
    let (slots, policy): (Slots, _) = (wanted.iter().cloned().collect(), layout.policy);
    if !slots.keys().eq(layout.slots.keys()) {
        return Err(
            "it must have replica groups or stream partitions of the same shape; change its config first".to_owned()
        );
    }
    let candidates = layout.candidates(None, excluded);
    for servers in slots.values() {
        let hosts: BTreeSet<_> =
            candidates.iter().filter(|node| servers.contains(&node.id)).map(|node| &node.host_id).collect();
        if servers.len() != policy.replication || hosts.len() != servers.len() {
            let (count, tag) = (policy.replication, &policy.server_tag);
            return Err(format!(
                "each mirror set needs {count} enabled servers with the tag `{tag}`, on different hosts"
            ));
        }
    }
    // The segments of a stream partition move with it.
    let segments = layout.segments.values().flatten().filter(|_| !layout.is_stream);
    let segments = segments.filter_map(|placed| placed.move_to(placed.slot, slots.get(&placed.slot?)?));
    Ok(layout.slot_moves(&slots).chain(segments).collect())
}
