//! Which ports a node opens, and what it does if one is taken. A start and `start --check` share these rules.

use crate::net::listener;
use crate::options::{DoorPort, ExtraOptions, NodeOptions};
use cluster_types::{NodeRole, Roles};
use std::net::{IpAddr, TcpListener};

pub(crate) const TCP: &str = "tcp";
const UDP: &str = "udp";
const SERVER_PORT: u16 = 8097;

#[derive(Debug, Clone, Copy, Default)]
pub(crate) enum Rule {
    #[default]
    Closed,
    /// This port, or the node does not start. 0 takes a free one.
    Required(u16),
    /// This port, or none.
    IfFree(u16),
    /// This port, or any free one.
    Preferred(u16),
}

impl From<DoorPort> for Rule {
    fn from(port: DoorPort) -> Rule {
        match port {
            DoorPort::Closed => Rule::Closed,
            DoorPort::At(number) => Rule::Required(number),
            DoorPort::IfFree(number) => Rule::IfFree(number),
        }
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Port {
    /// As in `--NAME-port`.
    pub name: &'static str,
    pub protocol: &'static str,
    rule: Rule,
}

impl Port {
    /// The number that was asked for, which may be 0.
    pub fn required(self) -> Option<u16> {
        if let Rule::Required(number) = self.rule { Some(number) } else { None }
    }

    pub fn bind_tcp(self, listen: IpAddr) -> Result<Option<TcpListener>, listener::Error> {
        let bind = |number| listener::bind(self.name, listen, number).map(Some);
        match self.rule {
            Rule::Closed => Ok(None),
            Rule::Required(number) => bind(number),
            Rule::IfFree(number) => bind(number).or_else(|error| {
                tracing::warn!("{}; the node goes on without it", crate::error_chain(&error));
                Ok(None)
            }),
            Rule::Preferred(number) => bind(number).or_else(|_| {
                tracing::info!("{} port {number} is not available, so the node takes a free port", self.name);
                bind(0)
            }),
        }
    }
}

pub(crate) struct Ports {
    pub controller: Port,
    pub broker: Port,
    pub postgres: Port,
    pub flight: Port,
    pub quic: Port,
    pub server: Port,
    pub grpc: Port,
    /// Those that were given. The link between nodes chooses the others.
    cluster: [Port; 3],
}

impl Ports {
    pub fn of(options: &NodeOptions, extra: &ExtraOptions, roles: Roles) -> Ports {
        let port = |name, protocol, users: Roles, rule| Port {
            name,
            protocol,
            rule: if roles.intersects(users) { rule } else { Rule::Closed },
        };
        let given = |number: Option<u16>| number.map_or(Rule::Closed, Rule::Required);
        let cluster = &extra.cluster;
        let server = match cluster.server_port {
            None if !roles.intersects(Roles::CONTROLLER.with(NodeRole::Broker)) => Rule::Preferred(SERVER_PORT),
            number => given(number),
        };
        Ports {
            controller: port("controller", TCP, Roles::CONTROLLER, Rule::Required(options.controller_port)),
            broker: port("broker", TCP, Roles::BROKER, Rule::Required(options.broker_port)),
            postgres: port("postgres", TCP, Roles::BROKER, options.postgres_port.into()),
            flight: port("flight", TCP, Roles::BROKER, options.flight_port.into()),
            quic: port("quic", UDP, Roles::BROKER, given(extra.quic_port)),
            server: port("server", TCP, Roles::SERVER.with(NodeRole::Minion), server),
            grpc: port("grpc", TCP, Roles::SERVER, extra.grpc_port),
            cluster: [("query", cluster.query_port), ("control", cluster.control_port), ("bulk", cluster.bulk_port)]
                .map(|(name, number)| port(name, UDP, Roles::ANY, given(number))),
        }
    }

    pub fn all(self) -> impl Iterator<Item = Port> {
        let Ports { controller, broker, postgres, flight, quic, server, grpc, cluster } = self;
        [controller, broker, postgres, flight, quic, server, grpc].into_iter().chain(cluster)
    }
}
