//! Spreads the lead partitions, and with them the periodic tasks of tables, over the controllers.

use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::topology::{ControllerMode, LEAD_PARTITIONS, Node, Topology};
use cluster_types::{NodeId, NodeRole};

/// Pinot's mapping from a table name without its type.
pub fn partition_of(raw_table: &str) -> u32 {
    (segfmt::partition::murmur2(raw_table.as_bytes()) & 0x7fff_ffff) % LEAD_PARTITIONS
}

/// The fewest moves that balance the partitions. A controller that is down keeps its own until it is `expired`.
/// The Raft leader takes all of them when spreading is off or no other controller can.
pub(crate) fn plan(
    topology: &Topology,
    spread: bool,
    leader: NodeId,
    expired: &BTreeSet<NodeId>,
) -> Vec<(u32, NodeId)> {
    let eligible = |node: &Node| spread && node.enabled && node.mode != ControllerMode::HelixOnly;
    let live = topology.nodes_with(NodeRole::Controller).filter(|node| eligible(node) && node.up);
    let mut held: BTreeMap<NodeId, Vec<u32>> = live.map(|node| (node.id, Vec::new())).collect();
    if held.is_empty() {
        held.extend(topology.node(leader).map(|node| (node.id, Vec::new())));
    }
    let mut free = Vec::new();
    for partition in 0..LEAD_PARTITIONS {
        match topology.lead(partition).and_then(|lead| topology.node(lead.node)) {
            Some(node) if held.contains_key(&node.id) => held.entry(node.id).or_default().push(partition),
            Some(node) if eligible(node) && !node.up && !expired.contains(&node.id) => {}
            _ => free.push(partition),
        }
    }
    let mut held: Vec<_> = held.into_iter().collect();
    held.sort_by_key(|(_, partitions)| std::cmp::Reverse(partitions.len()));
    let (total, count) = (free.len() + held.iter().map(|(_, partitions)| partitions.len()).sum::<usize>(), held.len());
    let mut takers = Vec::new();
    for (rank, (node, partitions)) in held.into_iter().enumerate() {
        let share = total / count + usize::from(rank < total % count);
        takers.extend(std::iter::repeat_n(node, share.saturating_sub(partitions.len())));
        free.extend(partitions.into_iter().skip(share));
    }
    free.into_iter().zip(takers).collect()
}
