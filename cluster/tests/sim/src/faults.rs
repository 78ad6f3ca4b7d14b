//! Injects overlapping faults. It holds back only where no system could cope: it never destroys the last copies of a
//! segment, and damages the log of one controller at a time.

use cluster_catalog::Body;
use cluster_catalog::topology::TopologyChange;
use cluster_consensus::protocol::Input;
use cluster_server::replica::plan::ReplicaId;
use cluster_types::{NodeId, NodeRole};

use crate::cluster::Cluster;
use crate::node::Clock;
use crate::world::World;

/// Takes a random node and a duration, and returns `None` if it does not apply.
type Fault = fn(&mut Faults, &mut World, NodeId, u64) -> Option<()>;

/// Faults that always apply.
type ClusterFault = fn(&mut Cluster, NodeId, u64);

const CLUSTER_FAULTS: [(&str, ClusterFault); 12] = [
    ("kill", Cluster::kill),
    ("power loss", Cluster::cut_power),
    ("pause", |cluster, node, ms| cluster.node_mut(node).paused_until = cluster.now + ms),
    ("isolate", |cluster, node, ms| cluster.partition(&[node], ms)),
    ("zone partition", |cluster, node, ms| cluster.partition(&zone_of(cluster, node), ms)),
    ("zone outage", |cluster, node, ms| zone_of(cluster, node).into_iter().for_each(|id| cluster.cut_power(id, ms))),
    ("all controllers down", |cluster, _, ms| {
        cluster.with_role(NodeRole::Controller).into_iter().for_each(|id| cluster.cut_power(id, ms / 2));
    }),
    ("one-way cuts", |cluster, node, ms| {
        for other in cluster.select(|other| other.spec.id != node) {
            let direction = cluster.rng.choice([Some((node, other)), Some((other, node)), None]).unwrap();
            cluster.network.cut_until.extend(direction.map(|direction| (direction, cluster.now + ms)));
        }
    }),
    ("unreliable network", |cluster, _, ms| cluster.network.unreliable_until = cluster.now + ms),
    ("clock jump and drift", |cluster, node, _| {
        let (tick_ms, jump_ms) = (cluster.rng.u64(60..160), cluster.rng.i64(-3_600_000..3_600_000));
        let clock = &mut cluster.node_mut(node).clock;
        clock.tick_ms = tick_ms;
        clock.wall_offset_ms += jump_ms;
        clock.monotonic_offset_ms += jump_ms.unsigned_abs();
    }),
    ("failing power supply", |cluster, node, _| fail_disk(cluster, node, true)),
    ("crash loop", |cluster, node, _| {
        cluster.kill(node, 0);
        fail_disk(cluster, node, true);
    }),
];

const OTHER_FAULTS: [(&str, Fault); 8] = [
    ("disk errors", |faults, World { cluster, .. }, node, ms| {
        fail_disk(cluster, node, false);
        faults.restarts.push((cluster.now + ms, node));
        Some(())
    }),
    ("graceful restart", |faults, World { cluster, .. }, node, _| {
        cluster.input(node, Input::Resign);
        faults.restarts.push((cluster.now + 200, node));
        Some(())
    }),
    ("deep store outage", |_, world, _, ms| {
        world.deep_store.is_some().then(|| world.deep_store_down_until = world.cluster.now + ms)
    }),
    ("flipped log bit", |faults, world, node, _| faults.flip(&mut world.cluster, node, "raft-log-")),
    ("flipped snapshot bit", |faults, world, node, _| faults.flip(&mut world.cluster, node, "raft-snapshot-")),
    ("flipped log bit on a server", |faults, World { cluster, .. }, _, _| {
        let servers = cluster.with_role(NodeRole::Server);
        let server = cluster.rng.choice(servers)?;
        faults.flip(cluster, server, "raft-log-")
    }),
    ("damaged segment", |faults, world, _, _| {
        let copy = *world.cluster.rng.choice(&world.open)?;
        is_expendable(world, copy.0).then(|| faults.damaged_copy = Some(copy))
    }),
    ("replace node", Faults::replace),
];

pub fn names() -> impl Iterator<Item = &'static str> {
    CLUSTER_FAULTS.map(|(name, _)| name).into_iter().chain(OTHER_FAULTS.map(|(name, _)| name))
}

#[derive(Default)]
pub struct Faults {
    restarts: Vec<(u64, NodeId)>,
    /// An old node and its replacement.
    pub replacing: Option<(NodeId, NodeId)>,
    /// For its server to discover.
    pub damaged_copy: Option<(ReplicaId, NodeId)>,
}

impl Faults {
    pub fn inject(&mut self, world: &mut World) {
        let cluster = &mut world.cluster;
        let nodes = cluster.select(|_| true);
        let node = cluster.leader().filter(|_| cluster.rng.u8(..3) == 0).or(cluster.rng.choice(nodes)).unwrap();
        let (duration_ms, choice) = (cluster.rng.u64(200..9_000), cluster.rng.usize(..names().count()));
        if let Some((name, fault)) = CLUSTER_FAULTS.get(choice) {
            fault(cluster, node, duration_ms);
            return cluster.note(name, (node, duration_ms));
        }
        let (name, fault) = OTHER_FAULTS[choice - CLUSTER_FAULTS.len()];
        if fault(self, world, node, duration_ms).is_some() {
            world.cluster.note(name, (node, duration_ms));
        }
    }

    /// Does an operator's part: restarts nodes and sees a replacement through.
    pub fn follow_up(&mut self, cluster: &mut Cluster) {
        let now = cluster.now;
        self.restarts.extract_if(.., |(at, _)| *at <= now).for_each(|(_, node)| cluster.kill(node, 400));
        let Some((old, new)) = self.replacing.filter(|_| now.is_multiple_of(1_000)) else { return };
        let state = cluster.history.newest().clone();
        if state.topology().is_removed(old) {
            cluster.note(if cluster.node(old).is_controller() { "controller removed" } else { "node removed" }, old);
            retire(cluster, old);
            self.replacing = None;
        } else if state.topology().node(new).is_none() {
            cluster.register(new);
        } else if let Some(leader) = cluster.leader() {
            cluster.submit(leader, Some(Body::Topology(TopologyChange::RemoveNode(old))));
        }
    }

    pub fn heal(&mut self, world: &mut World) {
        world.deep_store_down_until = 0;
        world.cluster.network = Default::default();
        self.restarts.drain(..).for_each(|(_, node)| world.cluster.kill(node, 0));
        for id in world.cluster.select(|node| node.disk.has_failed()) {
            world.cluster.kill(id, 0);
        }
        for node in &mut world.cluster.nodes {
            node.disk.fail_after(None);
            (node.restart_at, node.clock.tick_ms) = (0, Clock::default().tick_ms);
        }
    }

    fn group_is_whole(&self, cluster: &Cluster) -> bool {
        let has_peers = |id| cluster.status(id).is_none_or(|status| status.voters.len() >= 3);
        let weak =
            cluster.select(|node| node.is_controller() && (node.intact_since.is_none() || !has_peers(node.spec.id)));
        self.replacing.is_none() && weak.is_empty() && cluster.leader().is_some()
    }

    fn flip(&self, cluster: &mut Cluster, node: NodeId, prefix: &str) -> Option<()> {
        cluster.status(node).filter(|_| !cluster.node(node).is_controller() || self.group_is_whole(cluster))?;
        cluster.kill(node, 400);
        cluster.node_mut(node).intact_since = None;
        cluster.node(node).disk.clone().flip_bit(prefix, &mut cluster.rng);
        Some(())
    }

    /// A controller is removed while it runs. Any other node is lost first, disk and all.
    fn replace(&mut self, world: &mut World, old: NodeId, _: u64) -> Option<()> {
        let is_controller = world.cluster.node(old).is_controller();
        let mut held = world.files.iter().filter(|(_, node)| *node == old);
        if !self.group_is_whole(&world.cluster)
            || !(is_controller || held.all(|(segment, _)| is_expendable(world, *segment)))
        {
            return None;
        }
        if !is_controller {
            retire(&mut world.cluster, old);
            world.files.retain(|(_, node)| *node != old);
        }
        let spec = world.cluster.node(old).spec.clone();
        self.replacing = Some((old, world.cluster.add(spec.roles, &spec.zone)));
        Some(())
    }
}

/// Controllers' copies do not count, because a controller may be removed at any time.
fn is_expendable(world: &World, segment: ReplicaId) -> bool {
    let assigned = world.cluster.history.newest().topology().replicas(segment.0, segment.1);
    world.in_deep_store(segment) || world.holders(segment).filter(|node| assigned.contains(node)).count() >= 2
}

fn retire(cluster: &mut Cluster, node: NodeId) {
    cluster.kill(node, 0);
    cluster.node_mut(node).retired = true;
}

fn fail_disk(cluster: &mut Cluster, node: NodeId, cuts_power: bool) {
    let operations = cluster.rng.u32(..25);
    let node = cluster.node_mut(node);
    if !node.disk.has_failed() {
        node.failure_cuts_power = cuts_power;
        node.disk.fail_after(Some(operations));
    }
}

fn zone_of(cluster: &Cluster, node: NodeId) -> Vec<NodeId> {
    cluster.select(|other| other.spec.zone == cluster.node(node).spec.zone)
}
