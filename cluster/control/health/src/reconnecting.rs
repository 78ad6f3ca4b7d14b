//! Keeps the servers of a lost controller from being recorded as down while they move to others. Pure.
//!
//! Thousands of handshakes can take longer than a lease. Recording the late ones as down would change the catalog and the
//! witnesses, which adds to the load that delays them.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use cluster_catalog::State;
use cluster_types::{NodeId, NodeRole};

/// A server that is really dead is recorded as down at most so many leases late.
const LEASES_MAX: u32 = 3;

#[derive(Default)]
pub(crate) struct Reconnecting(Vec<Group>);

/// The subscribers that one controller had when it was lost.
struct Group {
    /// Those that have yet to move, and when each had come to the lost controller.
    nodes: HashMap<NodeId, i64>,
    lost: Instant,
    /// When one of them last came to a controller.
    last_arrival: Instant,
}

impl Reconnecting {
    pub fn record_loss(&mut self, nodes: HashMap<NodeId, i64>, lease: Duration, now: Instant) {
        self.expire(lease, now);
        if !nodes.is_empty() {
            self.0.push(Group { nodes, lost: now, last_arrival: now });
        }
    }

    /// Only a later `since_ms` ends the node's grace: a controller that was stalled reports its old subscribers again.
    pub fn record_arrival(&mut self, node: NodeId, since_ms: i64, now: Instant) {
        for group in &mut self.0 {
            let Some(&previous_ms) = group.nodes.get(&node) else { continue };
            group.last_arrival = now;
            if since_ms > previous_ms {
                group.nodes.remove(&node);
            }
        }
    }

    /// The servers of the groups whose members are still arriving. A sick one must stay down. Brokers move within
    /// seconds, and maintenance relies on knowing which of them are up.
    pub fn servers(&mut self, state: &State, now: Instant) -> impl Iterator<Item = NodeId> {
        self.expire(state.lease(), now);
        let nodes = self.0.iter().flat_map(|group| group.nodes.keys()).filter_map(|id| state.topology().node(*id));
        nodes.filter(|node| node.up && !node.roles.contains(NodeRole::Broker)).map(|node| node.id)
    }

    fn expire(&mut self, lease: Duration, now: Instant) {
        self.0.retain(|group| now < (group.last_arrival + lease / 2).min(group.lost + lease * LEASES_MAX));
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use cluster_catalog::topology::{NodeSpec, TopologyChange};
    use cluster_catalog::{Body, Command};
    use cluster_types::{ClusterId, NodeAddress, OperationId, Roles};

    use super::*;

    pub(crate) const SERVER: NodeId = NodeId(1);
    const DOWN_SERVER: NodeId = NodeId(2);
    const BROKER: NodeId = NodeId(3);

    /// With a lease of 5 s.
    pub(crate) fn state() -> State {
        let mut state = State::new(ClusterId([1; 16]));
        let joins =
            [(SERVER, Roles::SERVER), (DOWN_SERVER, Roles::SERVER), (BROKER, Roles::BROKER)].map(|(id, roles)| {
                let address = NodeAddress { ip: [127, 0, 0, 1].into(), query: id.0 as u16, control: 0, bulk: 0 };
                TopologyChange::RegisterNode(NodeSpec::new(id, roles, "a", address))
            });
        for (change, index) in joins.into_iter().chain([TopologyChange::SetUp(vec![(DOWN_SERVER, false)])]).zip(1..) {
            let command = Command::new(OperationId { session: 1, sequence: index }, Body::Topology(change));
            state.apply(index, 0, &command).unwrap();
        }
        state
    }

    /// The second at which the grace ends, if `arriving` comes to a controller in each of the first `seconds`.
    fn end_of_grace(arriving: NodeId, seconds: u64) -> Option<u64> {
        let (mut reconnecting, lost, state) = (Reconnecting::default(), Instant::now(), state());
        reconnecting.record_loss([(SERVER, 0), (DOWN_SERVER, 0), (BROKER, 0)].into(), state.lease(), lost);
        assert_eq!(Vec::from_iter(reconnecting.servers(&state, lost)), [SERVER]);
        (1..100).find(|second| {
            let now = lost + Duration::from_secs(*second);
            if *second <= seconds {
                reconnecting.record_arrival(arriving, 0, now);
            }
            reconnecting.servers(&state, now).next().is_none()
        })
    }

    #[test]
    fn a_server_that_is_up_has_a_bounded_grace_while_others_of_its_group_arrive() {
        assert_eq!(end_of_grace(BROKER, 0), Some(3));
        assert_eq!(end_of_grace(BROKER, 7), Some(10));
        assert_eq!(end_of_grace(BROKER, 99), Some(15));
        assert_eq!(end_of_grace(NodeId(4), 99), Some(3));
    }
}
