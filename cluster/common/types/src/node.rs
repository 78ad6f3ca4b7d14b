//! Identity, roles and addresses of a node.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Identifies one data directory for the life of the cluster. Random, never 0, and below 2^53 so that JSON keeps it exact.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeId(pub u64);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum NodeRole {
    Controller,
    Broker,
    Server,
    Minion,
}

const ROLES: [NodeRole; 4] = [NodeRole::Controller, NodeRole::Broker, NodeRole::Server, NodeRole::Minion];

impl NodeRole {
    pub fn name(self) -> &'static str {
        match self {
            NodeRole::Controller => "controller",
            NodeRole::Broker => "broker",
            NodeRole::Server => "server",
            NodeRole::Minion => "minion",
        }
    }

    /// Pinot's instance name, such as `Server_10.0.0.1_8098`.
    pub fn instance_name(self, ip: IpAddr, port: u16) -> String {
        format!("{self:?}_{ip}_{port}")
    }
}

impl fmt::Display for NodeRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for NodeRole {
    type Err = String;

    fn from_str(name: &str) -> Result<NodeRole, String> {
        let found = ROLES.into_iter().find(|role| role.name().eq_ignore_ascii_case(name.trim()));
        found.ok_or_else(|| format!("`{name}` is not a role; use controller, broker, server or minion"))
    }
}

/// A set of roles: a list in JSON, comma-separated on the command line.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(from = "Vec<NodeRole>", into = "Vec<NodeRole>")]
pub struct Roles(u8);

impl Roles {
    pub const NONE: Roles = Roles(0);
    pub const CONTROLLER: Roles = Roles::NONE.with(NodeRole::Controller);
    pub const BROKER: Roles = Roles::NONE.with(NodeRole::Broker);
    pub const SERVER: Roles = Roles::NONE.with(NodeRole::Server);
    /// The roles of a single node. Its controller also runs the minion tasks.
    pub const ALL: Roles = Roles::CONTROLLER.with(NodeRole::Broker).with(NodeRole::Server);
    /// The callers of a method that every node uses.
    pub const ANY: Roles = Roles::ALL.with(NodeRole::Minion);

    pub const fn with(self, role: NodeRole) -> Roles {
        Roles(self.0 | 1 << role as u8)
    }

    pub fn contains(self, role: NodeRole) -> bool {
        self.with(role) == self
    }

    pub fn intersects(self, other: Roles) -> bool {
        self.0 & other.0 != 0
    }

    pub fn iter(self) -> impl Iterator<Item = NodeRole> {
        ROLES.into_iter().filter(move |role| self.contains(*role))
    }
}

impl From<Vec<NodeRole>> for Roles {
    fn from(roles: Vec<NodeRole>) -> Roles {
        roles.into_iter().fold(Roles::NONE, Roles::with)
    }
}

impl From<Roles> for Vec<NodeRole> {
    fn from(roles: Roles) -> Vec<NodeRole> {
        roles.iter().collect()
    }
}

impl fmt::Display for Roles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.iter().map(NodeRole::name).collect::<Vec<_>>().join(","))
    }
}

impl FromStr for Roles {
    type Err = String;

    fn from_str(list: &str) -> Result<Roles, String> {
        list.split(',').try_fold(Roles::NONE, |roles, name| Ok(roles.with(name.parse()?)))
    }
}

/// A class of traffic with its own port, threads and connections, so that it cannot delay the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Plane {
    Query,
    Control,
    Bulk,
}

/// The UDP ports on which other nodes reach a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeAddress {
    pub ip: IpAddr,
    pub query: u16,
    pub control: u16,
    pub bulk: u16,
}

impl NodeAddress {
    pub fn socket(&self, plane: Plane) -> SocketAddr {
        let port = match plane {
            Plane::Query => self.query,
            Plane::Control => self.control,
            Plane::Bulk => self.bulk,
        };
        SocketAddr::new(self.ip, port)
    }
}
