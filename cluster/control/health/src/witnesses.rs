//! The brokers and servers whose majority stands in for the controllers when a node hears of no leader. Pure.
//!
//! Such a node trusts its catalog while most witnesses answer and none is ahead. A change is acknowledged once half of
//! them have it, so any majority includes one that has. Both sides must count the same nodes, so the catalog records
//! them, and they change by joint consensus: the previous set counts too until half of it knows that it was replaced.

use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::State;
use cluster_catalog::records::PutRecord;
use cluster_types::{NodeId, NodeRole, Roles};
use serde::{Deserialize, Serialize};

const NAMESPACE: &str = "cluster.health";
const KEY: &str = "witnesses";
const WITNESSES_MAX: usize = 32;
const ROLES: Roles = Roles::BROKER.with(NodeRole::Server);

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Witnesses {
    current: BTreeSet<NodeId>,
    previous: BTreeSet<NodeId>,
}

impl Witnesses {
    /// Removed nodes do not count. Without a record, as under a leader of an older version, the candidates stand in.
    pub fn of(state: &State) -> Witnesses {
        let Witnesses { mut current, mut previous } =
            recorded(state).unwrap_or(Witnesses { current: BTreeSet::new(), previous: BTreeSet::new() });
        for set in [&mut current, &mut previous] {
            set.retain(|node| state.topology().node(*node).is_some());
        }
        Witnesses { current: if current.is_empty() { candidates(state) } else { current }, previous }
    }

    /// The next step towards the candidates. Propose it only once no witness is [`missing`](Self::missing) `state`.
    pub fn next_record(state: &State) -> Option<PutRecord> {
        let (Witnesses { current, .. }, candidates) = (Witnesses::of(state), candidates(state));
        let next = if candidates == current || candidates.is_empty() {
            Witnesses { current, previous: BTreeSet::new() }
        } else {
            Witnesses { current: candidates, previous: current }
        };
        let record = state.record(NAMESPACE, KEY);
        let is_single_node = record.is_none() && state.topology().nodes().len() < 2;
        (!is_single_node && recorded(state).as_ref() != Some(&next)).then(|| PutRecord {
            namespace: NAMESPACE.to_owned(),
            key: KEY.to_owned(),
            value: Some(serde_json::to_string(&next).expect("sets of numbers have a JSON form")),
            if_version: Some(record.map_or(0, |record| record.version)),
        })
    }

    /// Whether a broker may still count on the node. Removing it would then let a smaller half acknowledge changes.
    pub fn is_needed(state: &State, node: NodeId) -> bool {
        let topology = state.topology();
        recorded(state).is_some_and(|witnesses| witnesses.all().any(|witness| witness == node))
            && topology.nodes_with(NodeRole::Broker).any(|broker| !topology.is_retiring(broker.id))
    }

    /// The nodes that a change should reach.
    pub fn all(&self) -> impl Iterator<Item = NodeId> {
        self.current.union(&self.previous).copied()
    }

    /// The witnesses that lack a change and could form a majority without it. Empty if it may be acknowledged.
    pub fn missing(&self, has_change: impl Fn(NodeId) -> bool) -> BTreeSet<NodeId> {
        let majority_without = |set: &BTreeSet<NodeId>| {
            let lacking: Vec<_> = set.iter().copied().filter(|node| !has_change(*node)).collect();
            (2 * lacking.len() > set.len()).then_some(lacking)
        };
        [&self.current, &self.previous].into_iter().filter_map(majority_without).flatten().collect()
    }

    /// The nodes that a node without a leader asks.
    pub(crate) fn current(&self) -> impl Iterator<Item = NodeId> {
        self.current.iter().copied()
    }

    /// How many of those must answer. The node itself counts if it is one of them.
    pub(crate) fn majority(&self) -> usize {
        (self.current.len() / 2 + 1).min(self.current.len())
    }
}

fn recorded(state: &State) -> Option<Witnesses> {
    serde_json::from_str(&state.record(NAMESPACE, KEY)?.value).ok()
}

/// The brokers and servers that are up and stay. A large cluster takes them from its zones in turn.
fn candidates(state: &State) -> BTreeSet<NodeId> {
    let mut taken_by_zone: BTreeMap<&str, usize> = BTreeMap::new();
    let mut turns = Vec::new();
    let staying = state.topology().nodes().filter(|node| !state.topology().is_retiring(node.id));
    for node in staying.filter(|node| node.up && node.roles.intersects(ROLES)) {
        let taken = taken_by_zone.entry(&node.zone).or_default();
        if *taken < WITNESSES_MAX {
            turns.push((*taken, node.id));
            *taken += 1;
        }
    }
    turns.sort_unstable();
    turns.into_iter().take(WITNESSES_MAX).map(|(_, node)| node).collect()
}

#[cfg(test)]
mod tests {
    use cluster_catalog::topology::{NodeSpec, TopologyChange};
    use cluster_catalog::{Body, Command};
    use cluster_types::{ClusterId, NodeAddress, OperationId};

    use super::*;

    fn apply(state: &mut State, body: Body) {
        let index = state.applied_index() + 1;
        state.apply(index, 0, &Command::new(OperationId { session: 1, sequence: index }, body)).unwrap();
    }

    fn join(state: &mut State, id: u64, zone: &str) {
        let address = NodeAddress { ip: [127, 0, 0, 1].into(), query: id as u16, control: 0, bulk: 0 };
        apply(state, Body::Topology(TopologyChange::RegisterNode(NodeSpec::new(NodeId(id), ROLES, zone, address))));
    }

    fn set_up(state: &mut State, node: NodeId, up: bool) {
        apply(state, Body::Topology(TopologyChange::SetUp(vec![(node, up)])));
    }

    /// Takes the leader's next step, if there is one and it reaches enough nodes.
    fn step(state: &mut State, reaches: impl Fn(NodeId) -> bool) -> bool {
        let record = Witnesses::next_record(state).filter(|_| Witnesses::of(state).missing(reaches).is_empty());
        record.map(|record| apply(state, Body::PutRecord(record))).is_some()
    }

    fn cluster(nodes: u64) -> State {
        let mut state = State::new(ClusterId([1; 16]));
        (1..=nodes).for_each(|id| join(&mut state, id, "a"));
        while step(&mut state, |_| true) {}
        state
    }

    #[test]
    fn half_of_the_witnesses_are_enough_for_a_change() {
        for nodes in 1..8 {
            let witnesses = Witnesses::of(&cluster(nodes));
            for reached in 0..=nodes {
                assert_eq!(witnesses.missing(|node| node.0 <= reached).is_empty(), 2 * reached >= nodes);
            }
        }
    }

    #[test]
    fn nodes_that_fail_one_by_one_leave_the_set() {
        let mut state = cluster(5);
        for lost in (2..=5).rev() {
            set_up(&mut state, NodeId(lost), false);
            while step(&mut state, |node| node.0 < lost) {}
        }
        assert_eq!(Vec::from_iter(Witnesses::of(&state).all()), [NodeId(1)]);
    }

    #[test]
    fn no_zone_of_a_large_cluster_has_a_majority() {
        let mut state = cluster(100);
        (101..=120).for_each(|id| join(&mut state, id, "b"));
        while step(&mut state, |_| true) {}
        let witnesses = Witnesses::of(&state);
        assert_eq!(witnesses.all().count(), WITNESSES_MAX);
        assert!(witnesses.missing(|node| node.0 <= 100).is_empty());
        assert!(witnesses.missing(|node| node.0 > 100).is_empty());
    }

    /// Nodes join, fail, return and are removed, while the leader reaches a changing part of them.
    #[test]
    fn no_older_catalog_keeps_a_majority_once_a_change_is_acknowledged() {
        let mut refused = 0;
        for seed in 0..300 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let mut state = cluster(rng.u64(2..6));
            // The index that each running node has applied. Any earlier catalog may be a broker's.
            let mut applied: BTreeMap<_, _> =
                state.topology().nodes().map(|node| (node.id, state.applied_index())).collect();
            let (mut history, mut reached) = (vec![state.clone()], BTreeSet::new());
            for new_id in 10..70 {
                let node = *rng.choice(applied.keys()).unwrap();
                match rng.u8(..12) {
                    0 | 1 => reached = applied.keys().copied().filter(|_| rng.bool()).collect(),
                    2 => {
                        join(&mut state, new_id, "a");
                        applied.insert(NodeId(new_id), state.applied_index());
                        reached.insert(NodeId(new_id));
                    }
                    // A decommission, which may remove a node that runs behind a partition.
                    8 if !Witnesses::is_needed(&state, node) && state.topology().node(node).is_some() => {
                        apply(&mut state, Body::Topology(TopologyChange::RemoveNode(node)));
                    }
                    _ if state.topology().node(node).is_none() => {}
                    // An operator removes a stopped node. Removing the last witness would override the rule.
                    3 if recorded(&state).unwrap().current().any(|id| id != node && applied.contains_key(&id)) => {
                        apply(&mut state, Body::Topology(TopologyChange::RemoveNode(node)));
                        applied.remove(&node);
                    }
                    4..=7 => set_up(&mut state, node, reached.contains(&node)),
                    _ => {
                        let known = applied.iter_mut().filter(|(node, _)| reached.contains(node));
                        known.for_each(|(_, index)| *index = state.applied_index());
                        step(&mut state, |node| reached.contains(&node));
                    }
                }
                history.push(state.clone());

                // A change now would be the next entry.
                if !Witnesses::of(&state).missing(|node| reached.contains(&node)).is_empty() {
                    refused += 1;
                    continue;
                }
                for old in &history {
                    let witnesses = Witnesses::of(old);
                    let confirms = |node: &NodeId| {
                        !reached.contains(node) && applied.get(node).is_some_and(|index| *index <= old.applied_index())
                    };
                    assert!(witnesses.current().filter(confirms).count() < witnesses.majority(), "seed {seed}");
                }
            }
        }
        assert!((3_000..15_000).contains(&refused), "{refused} of 18,000 changes were refused");
    }
}
