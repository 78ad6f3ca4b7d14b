//! States for each server the placement rule that applies to it now.

use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::topology::{Node, Topology};
use cluster_catalog::{Segment, Table};
use cluster_types::{NodeId, NodeRole};
use serde::Serialize;

use crate::Policy;
use crate::health::assigned;

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ServerExplanation<'a> {
    instance: String,
    zone: &'a str,
    host_id: &'a str,
    weight: u32,
    /// Of this table.
    segments: usize,
    reason: &'static str,
}

pub fn explain_servers<'a>(
    topology: &'a Topology,
    table: &Table,
    segment: Option<&Segment>,
) -> Vec<ServerExplanation<'a>> {
    let policy = Policy::of_table(table);
    let members = policy.members(topology, NodeRole::Server);
    let members: BTreeSet<NodeId> = members.iter().map(|node| node.id).collect();
    let replicas: Vec<&Node> = segment.into_iter().flat_map(|segment| assigned(topology, table, segment)).collect();
    let mut loads: BTreeMap<NodeId, usize> = BTreeMap::new();
    for id in table.segments().flat_map(|segment| topology.replicas(table.incarnation, segment.ordinal)) {
        *loads.entry(*id).or_default() += 1;
    }
    let explain = |node: &'a Node| {
        let rules = [
            (replicas.iter().any(|replica| replica.id == node.id), "holds a replica"),
            (!members.contains(&node.id) && node.tags.contains(&policy.server_tag), "is outside the table's pools"),
            (!members.contains(&node.id), "lacks the table's tag"),
            (!node.enabled, "is disabled"),
            (replicas.iter().any(|replica| replica.host_id == node.host_id), "its host already has a replica"),
            (!node.up, "is down"),
            (replicas.iter().any(|replica| replica.zone == node.zone), "its zone already has a replica"),
        ];
        ServerExplanation {
            instance: node.instance_name(NodeRole::Server),
            zone: &node.zone,
            host_id: &node.host_id,
            weight: node.weight,
            segments: loads.get(&node.id).copied().unwrap_or(0),
            reason: rules.into_iter().find(|(applies, _)| *applies).map_or("is eligible", |(_, reason)| reason),
        }
    };
    let mut servers: Vec<_> = topology.nodes_with(NodeRole::Server).map(explain).collect();
    servers.sort_by(|a, b| (a.zone, &a.instance).cmp(&(b.zone, &b.instance)));
    servers
}
