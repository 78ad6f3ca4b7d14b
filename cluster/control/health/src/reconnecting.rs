//! Keeps the subscribers of a lost controller from being recorded as down while they move to others. Pure.
//!
//! Thousands of handshakes can take longer than a lease. Recording the late ones as down would change the catalog and the
//! witnesses, which adds to the load that delays them.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use cluster_types::NodeId;

/// A subscriber that is really dead is recorded as down at most so many leases late.
const LEASES_MAX: u32 = 3;

#[derive(Default)]
pub(crate) struct Reconnecting(Vec<Group>);

/// The subscribers that one controller had when it was lost.
struct Group {
    nodes: HashSet<NodeId>,
    lost: Instant,
    /// When one of them last came to a controller.
    last_arrival: Instant,
}

impl Reconnecting {
    pub fn record_loss(&mut self, nodes: HashSet<NodeId>, lease: Duration, now: Instant) {
        self.expire(lease, now);
        if !nodes.is_empty() {
            self.0.push(Group { nodes, lost: now, last_arrival: now });
        }
    }

    pub fn record_arrival(&mut self, node: NodeId, now: Instant) {
        self.0.iter_mut().filter(|group| group.nodes.contains(&node)).for_each(|group| group.last_arrival = now);
    }

    /// The nodes of the groups whose members are still arriving.
    pub fn nodes(&mut self, lease: Duration, now: Instant) -> impl Iterator<Item = NodeId> {
        self.expire(lease, now);
        self.0.iter().flat_map(|group| group.nodes.iter().copied())
    }

    fn expire(&mut self, lease: Duration, now: Instant) {
        self.0.retain(|group| now < (group.last_arrival + lease / 2).min(group.lost + lease * LEASES_MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second at which the group ends, if `arriving` comes to a controller in each of the first `seconds`.
    fn end_of_grace(arriving: u64, seconds: u64) -> Option<u64> {
        let (mut reconnecting, lost, lease) = (Reconnecting::default(), Instant::now(), Duration::from_secs(40));
        reconnecting.record_loss([NodeId(1), NodeId(2)].into(), lease, lost);
        (1..1_000).find(|second| {
            let now = lost + Duration::from_secs(*second);
            if *second <= seconds {
                reconnecting.record_arrival(NodeId(arriving), now);
            }
            !reconnecting.nodes(lease, now).any(|node| node == NodeId(2))
        })
    }

    #[test]
    fn the_grace_lasts_while_others_of_the_group_arrive_and_is_bounded() {
        assert_eq!(end_of_grace(1, 0), Some(20));
        assert_eq!(end_of_grace(1, 70), Some(90));
        assert_eq!(end_of_grace(1, 999), Some(120));
        assert_eq!(end_of_grace(3, 999), Some(20));
    }
}
