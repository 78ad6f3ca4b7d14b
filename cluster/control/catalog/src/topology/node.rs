//! A registered node.

use std::collections::BTreeSet;
use std::ops::Deref;
use std::str::FromStr;

use cluster_types::{NodeAddress, NodeId, NodeRole, Roles};
use serde::{Deserialize, Serialize};

pub const DEFAULT_TENANT: &str = "DefaultTenant";
pub const DEFAULT_WEIGHT: u32 = 100;

/// Which work a controller takes, under the names of Pinot's `controller.mode`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ControllerMode {
    #[default]
    Dual,
    /// Leads tables, and hands Raft leadership to a controller of another mode.
    PinotOnly,
    /// Leads the Raft group, and no tables.
    HelixOnly,
}

impl FromStr for ControllerMode {
    type Err = String;

    fn from_str(name: &str) -> Result<ControllerMode, String> {
        match name.to_ascii_lowercase().replace('_', "-").as_str() {
            "dual" => Ok(ControllerMode::Dual),
            "pinot-only" => Ok(ControllerMode::PinotOnly),
            "helix-only" => Ok(ControllerMode::HelixOnly),
            _ => Err(format!("`{name}` is not a controller mode; use dual, pinot-only or helix-only")),
        }
    }
}

/// What a node declares about itself when it starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeSpec {
    pub id: NodeId,
    pub roles: Roles,
    pub zone: String,
    /// Nodes with one host id fail together, so they never hold two replicas of a segment.
    pub host_id: String,
    pub sku: Option<String>,
    /// A server's share of segments is proportional to its weight.
    pub weight: u32,
    /// The tags at first registration. Empty means the default tenant.
    pub initial_tags: BTreeSet<String>,
    pub mode: ControllerMode,
    pub address: NodeAddress,
    /// HTTP ports; 0 without the role.
    pub controller_port: u16,
    pub broker_port: u16,
    /// The port in the server's instance name.
    pub server_port: u16,
    pub https: bool,
}

impl NodeSpec {
    /// A node of the default tenant on a host of its own.
    pub fn new(id: NodeId, roles: Roles, zone: impl Into<String>, address: NodeAddress) -> NodeSpec {
        NodeSpec {
            id,
            roles,
            zone: zone.into(),
            host_id: id.to_string(),
            sku: None,
            weight: DEFAULT_WEIGHT,
            initial_tags: BTreeSet::new(),
            mode: ControllerMode::Dual,
            address,
            controller_port: 0,
            broker_port: 0,
            server_port: address.query,
            https: false,
        }
    }

    pub fn port(&self, role: NodeRole) -> u16 {
        match role {
            NodeRole::Controller => self.controller_port,
            NodeRole::Broker => self.broker_port,
            _ => self.server_port,
        }
    }

    pub fn instance_name(&self, role: NodeRole) -> String {
        role.instance_name(self.address.ip, self.port(role))
    }

    /// The instance name of its first role.
    pub fn name(&self) -> String {
        self.instance_name(self.roles.iter().next().unwrap_or(NodeRole::Server))
    }

    pub(super) fn first_tags(&self) -> BTreeSet<String> {
        if !self.initial_tags.is_empty() {
            return self.initial_tags.clone();
        }
        [(NodeRole::Broker, "BROKER"), (NodeRole::Server, "OFFLINE"), (NodeRole::Server, "REALTIME")]
            .into_iter()
            .filter(|(role, _)| self.roles.contains(*role))
            .map(|(_, suffix)| format!("{DEFAULT_TENANT}_{suffix}"))
            .collect()
    }
}

/// A node's spec, which it dereferences to, and what the cluster has recorded about it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Node {
    pub spec: NodeSpec,
    /// Such as `DefaultTenant_OFFLINE`.
    pub tags: BTreeSet<String>,
    /// A disabled node gets no new segments or lead partitions.
    pub enabled: bool,
    /// False once its lease has expired.
    pub up: bool,
    /// The log time at which `up` last changed.
    pub since_ms: i64,
}

impl Deref for Node {
    type Target = NodeSpec;

    fn deref(&self) -> &NodeSpec {
        &self.spec
    }
}
