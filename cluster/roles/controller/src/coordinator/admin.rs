//! Operator changes to nodes and tenants. All of them block.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_catalog::topology::{Node, TopologyChange};
use cluster_catalog::{State, Table};
use cluster_deepstore::shared_store_url;
use cluster_placement::tenants::{parse_tag, tagged};
use cluster_placement::{Policy, health};
use cluster_types::{NodeId, NodeRole};

use super::Coordinator;
use crate::assign::propose;
use crate::{Error, Result};

type NewTags = BTreeMap<NodeId, BTreeSet<String>>;

impl Coordinator {
    pub fn set_enabled(&self, node: NodeId, enabled: bool) -> Result<()> {
        propose(&*self.catalog, TopologyChange::SetEnabled { node, enabled })
    }

    /// Refuses to take away the last node of a tag that a table uses.
    pub fn set_tags(&self, changes: NewTags) -> Result<()> {
        let state = self.state();
        for table in state.tables() {
            let policy = Policy::of_table(table);
            for role in [NodeRole::Server, NodeRole::Broker] {
                let tag = policy.tag(role);
                let will_have = |node: &Node| changes.get(&node.id).unwrap_or(&node.tags).contains(tag);
                if !tagged(state.topology(), role, tag).is_empty() && !state.topology().nodes_with(role).any(will_have)
                {
                    let table = &table.name;
                    return Err(Error::Invalid(format!(
                        "table `{table}` needs a {role} tagged `{tag}`; tag another one first"
                    )));
                }
            }
        }
        propose(&*self.catalog, TopologyChange::SetTags(changes.into_iter().collect()))
    }

    /// Grows a tenant to `total` nodes, taken from those without a tenant and spread over the zones. `tags` says how
    /// many of them get each tag.
    pub fn grow_tenant(&self, role: NodeRole, total: usize, tags: &[(String, usize)], sku: Option<&str>) -> Result<()> {
        let state = self.state();
        let (mut members, mut free): (Vec<&Node>, Vec<&Node>) =
            state.topology().nodes_with(role).partition(|node| tags.iter().any(|(tag, _)| node.tags.contains(tag)));
        free.retain(|node| node.up && node.tags.iter().filter_map(|tag| parse_tag(tag)).all(|(_, of)| of != role));
        free.retain(|node| sku.is_none() || node.sku.as_deref() == sku);
        if total < members.len() || tags.iter().any(|(tag, count)| tagged(state.topology(), role, tag).len() > *count) {
            return Err(Error::Invalid("to shrink a tenant, use PUT /instances/{instanceName}/updateTags".to_owned()));
        }
        while members.len() < total {
            let in_zone = |at: &usize| members.iter().filter(|member| member.zone == free[*at].zone).count();
            let Some(best) = (0..free.len()).min_by_key(in_zone) else {
                let found = members.len();
                let of_sku = sku.map(|sku| format!(" with SKU {sku}")).unwrap_or_default();
                return Err(Error::Invalid(format!(
                    "only {found} of {total} {role}s are available; add or untag some{of_sku}"
                )));
            };
            members.push(free.remove(best));
        }
        let mut changes: Vec<_> = members.iter().map(|node| (node.id, node.tags.clone())).collect();
        for (tag, count) in tags {
            changes.sort_by_key(|(_, own)| (!own.contains(tag), tags.iter().any(|(other, _)| own.contains(other))));
            changes.iter_mut().take(*count).for_each(|(_, own)| own.extend([tag.clone()]));
        }
        self.set_tags(changes.into_iter().collect())
    }

    /// Why removing a node is unsafe. `running` is the result of a fresh probe.
    pub fn removal_risks(&self, state: &State, node: &Node, running: bool) -> Vec<String> {
        let (observed, mut risks) = (self.observed(), Vec::new());
        if running && node.roles.iter().any(|role| role != NodeRole::Controller) {
            risks.push("it is still running; stop it first".to_owned());
        }
        let loss = health::server_loss(state, node, &|n, t, o, g| observed.has(n, t, o, g));
        if loss.unavailable_segments > 0 {
            risks.push(format!(
                "no other server has {} of its segments online ({}); raise the replication or wait for the repair",
                loss.unavailable_segments,
                loss.tables.join(", ")
            ));
        }
        let tables = super::logs_lost_with(state, &|id| id == node.id);
        if !tables.is_empty() {
            risks.push(format!(
                "it has the only copy of the uncommitted rows of {}; keep them by decommissioning it while it runs",
                tables.join(", ")
            ));
        }
        let is_offline = |table: &Arc<Table>| self.table_health(state, table).unavailable_segments > 0;
        if node.roles.contains(NodeRole::Controller)
            && shared_store_url(state).is_none()
            && let Some(table) = state.tables().find(|table| is_offline(table))
        {
            risks.push(format!(
                "it may hold the last copies of segments of `{}` that no server has online; wait for their servers or the repair",
                table.name
            ));
        }
        let others: Vec<_> = state.topology().nodes_with(NodeRole::Controller).filter(|n| n.id != node.id).collect();
        let majority_up = others.iter().filter(|other| other.up).count() * 2 > others.len();
        if running && node.roles.contains(NodeRole::Controller) && !majority_up {
            risks.push("the other controllers would have no quorum; add one, or remove those that are down".to_owned());
        }
        risks.extend(self.partition_risk(state, node).map(|risk| format!("{risk} and use --force (force=true)")));
        risks
    }

    /// Why brokers may not learn that a node of `state` is removed. A silent node may be stopped or only cut off.
    pub fn partition_risk(&self, state: &State, node: &Node) -> Option<String> {
        let serves_queries = node.roles.contains(NodeRole::Broker) || node.roles.contains(NodeRole::Server);
        self.controller.distribution().filter(|_| serves_queries)?.unconfirmed_removal(state)
    }

    /// The Raft membership, the lead partitions and the replicas follow without delay.
    pub fn remove_node(&self, node: NodeId) -> Result<()> {
        propose(&*self.catalog, TopologyChange::RemoveNode(node))
    }
}
