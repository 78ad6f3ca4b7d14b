//! The topology in Pinot's terms, where each role of a node is an instance.

use crate::{ApiError, App};
use cluster_catalog::topology::{DEFAULT_TENANT, Node, NodeSpec};
use cluster_catalog::{Segment, State, Table};
use cluster_placement::pools::parse_pool_tag;
use cluster_placement::tenants::parse_tag;
use cluster_placement::{Policy, health};
use cluster_types::{NodeAddress, NodeId, NodeRole, Roles};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Clone, Copy)]
pub(crate) struct Instance<'a> {
    pub(crate) node: &'a Node,
    pub(crate) role: NodeRole,
}

impl<'a> Instance<'a> {
    pub(crate) fn name(self) -> String {
        self.node.instance_name(self.role)
    }

    /// The roles of a node share one set of tags. A tag that names no role belongs to the server, if there is one.
    /// Pool tags are shown and changed as pools.
    pub(crate) fn owns_tag(self, tag: &str) -> bool {
        let role = parse_tag(tag).map(|(_, role)| role).or(self.node.roles.iter().last());
        role == Some(self.role) && parse_pool_tag(tag).is_none()
    }

    /// By tag. Only servers have pools.
    pub(crate) fn pools(self) -> BTreeMap<&'a str, u32> {
        // Placement takes the first of several pools for one tag.
        let tags = self.node.tags.iter().rev().filter(|_| self.role == NodeRole::Server);
        tags.filter_map(|tag| parse_pool_tag(tag)).filter(|(tag, _)| self.node.tags.contains(*tag)).collect()
    }

    pub(crate) fn tags(self) -> Vec<&'a str> {
        let implied = (self.role == NodeRole::Controller).then_some("controller");
        implied.into_iter().chain(self.node.tags.iter().map(String::as_str).filter(|tag| self.owns_tag(tag))).collect()
    }

    fn tenants(self) -> impl Iterator<Item = &'a str> {
        self.tags().into_iter().filter_map(parse_tag).map(|(tenant, _)| tenant)
    }
}

pub(crate) struct Directory {
    pub(crate) state: Arc<State>,
    /// An `App` built without a cluster registers no node. It has every role and every segment itself.
    standalone: Option<Node>,
}

impl Directory {
    pub(crate) fn of(app: &App) -> Directory {
        let state = app.controller.state();
        let standalone = state.topology().nodes().next().is_none().then(|| {
            let address = NodeAddress { ip: app.broker_address.ip(), query: 8098, control: 0, bulk: 0 };
            let spec = NodeSpec {
                controller_port: app.controller_address.port(),
                broker_port: app.broker_address.port(),
                ..NodeSpec::new(NodeId(1), Roles::ALL, "default", address)
            };
            let tags = ["BROKER", "OFFLINE", "REALTIME"].map(|suffix| format!("{DEFAULT_TENANT}_{suffix}")).into();
            Node { spec, tags, enabled: true, up: true, since_ms: 0 }
        });
        Directory { state, standalone }
    }

    pub(crate) fn instances(&self) -> impl Iterator<Item = Instance<'_>> {
        let nodes = self.state.topology().nodes().chain(&self.standalone);
        nodes.flat_map(|node| node.roles.iter().map(move |role| Instance { node, role }))
    }

    /// By instance name or node id. A reinstalled host has the name of its predecessor until that is removed; the
    /// name then means the one that was up last.
    pub(crate) fn instance(&self, name: &str) -> Result<Instance<'_>, ApiError> {
        self.instances()
            .filter(|instance| instance.name() == name || instance.node.id.to_string() == name)
            .max_by_key(|instance| (instance.node.up, instance.node.since_ms))
            .ok_or_else(|| ApiError::not_found(format!("instance `{name}` does not exist; see `gamay cluster status`")))
    }

    /// The node of an instance that must have `role`.
    pub(crate) fn node_with(&self, name: &str, role: NodeRole) -> Result<NodeId, ApiError> {
        let node = self.instance(name)?.node;
        node.roles
            .contains(role)
            .then_some(node.id)
            .ok_or_else(|| ApiError::bad_request(format!("`{name}` is not a {role}")))
    }

    pub(crate) fn tenants(&self, role: NodeRole) -> BTreeSet<&str> {
        self.instances().filter(|instance| instance.role == role).flat_map(Instance::tenants).collect()
    }

    pub(crate) fn require_tenant(&self, tenant: &str) -> Result<(), ApiError> {
        let exists = self.instances().flat_map(Instance::tenants).any(|name| name == tenant);
        if exists { Ok(()) } else { Err(ApiError::not_found(format!("tenant `{tenant}` does not exist"))) }
    }

    pub(crate) fn of_tenant(&self, tenant: &str, role: NodeRole) -> Vec<&Node> {
        let is_member =
            |instance: &Instance<'_>| instance.role == role && instance.tenants().any(|name| name == tenant);
        self.instances().filter(is_member).map(|instance| instance.node).collect()
    }

    pub(crate) fn of_table(&self, table: &Table, role: NodeRole) -> Vec<&Node> {
        Policy::of_table(table).members(self.state.topology(), role).into_iter().chain(&self.standalone).collect()
    }

    /// The tenant that serves a table, which is the default one if the configured one has no nodes.
    pub(crate) fn server_tenant(&self, table: &Table) -> String {
        let policy = Policy::of_table(table);
        let tag = policy.server_tag.as_str();
        let exists = self.state.topology().nodes_with(NodeRole::Server).any(|node| node.tags.contains(tag));
        if exists { parse_tag(tag).map_or(tag, |(tenant, _)| tenant) } else { DEFAULT_TENANT }.to_owned()
    }

    /// The instance names of the servers assigned to a segment.
    pub(crate) fn replicas(&self, table: &Table, segment: &Segment) -> BTreeSet<String> {
        names(health::assigned(self.state.topology(), table, segment).chain(&self.standalone), NodeRole::Server)
    }

    pub(crate) fn has_live_server(&self, table: &Table, segment: &Segment) -> bool {
        health::assigned(self.state.topology(), table, segment).chain(&self.standalone).any(|node| node.up)
    }

    /// `None` while the partition's controller is down. A sole node leads everything from its start.
    pub(crate) fn lead(&self, partition: u32) -> Option<String> {
        let topology = self.state.topology();
        let sole = topology.nodes().next().filter(|_| topology.nodes().len() == 1).or(self.standalone.as_ref());
        let node = sole.or_else(|| topology.node(topology.lead(partition)?.node))?;
        node.up.then(|| node.instance_name(NodeRole::Controller))
    }
}

pub(crate) fn names<'a>(nodes: impl IntoIterator<Item = &'a Node>, role: NodeRole) -> BTreeSet<String> {
    nodes.into_iter().map(|node| node.instance_name(role)).collect()
}
