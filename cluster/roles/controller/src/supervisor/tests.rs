use std::sync::Arc;

use cluster_catalog::topology::{LEAD_PARTITIONS, NodeSpec};
use cluster_catalog::{Body, Command, Outcome, Rejection};
use cluster_routing::observed::ServerReport;
use cluster_types::{ClusterId, NodeAddress, Roles};
use serde_json::{Value, json};

use super::*;

const TABLE: TableIncarnation = TableIncarnation(1);

/// Six nodes with all roles in three zones, and six segments with two replicas. Node 1 leads.
struct World {
    state: State,
    supervisor: Supervisor,
    now_ms: u64,
    loading: bool,
}

fn body(json: Value) -> Body {
    serde_json::from_value(json).unwrap()
}

impl World {
    fn new() -> World {
        let state = State::new(ClusterId([1; 16]));
        let mut world = World { state, supervisor: Supervisor::new(NodeId(1), 0), now_ms: 0, loading: true };
        (1..=6).for_each(|id| world.register(id));
        let config = json!({"tableName": "t", "segmentsConfig": {"replication": 2}}).to_string();
        let segments = ["a", "b", "c", "d", "e", "f"].map(|name| {
            json!({"name": name, "key": name, "rows": 1, "bytes": 1, "digest": "", "schema_version": 1, "index_version": 1})
        });
        for command in [
            json!({"putSchema": {"name": "t", "document": "{}"}}),
            json!({"createTable": {"name": "t_OFFLINE", "schema": "t", "document": config}}),
            json!({"pushSegments": {"table": 1, "push": "0000000000000001-1", "part": 0, "last": true,
                "mode": "append", "segments": segments, "window_ms": 0}}),
        ] {
            world.apply(body(command)).unwrap();
        }
        world.run(2, &[]);
        world
    }

    fn register(&mut self, id: u64) {
        let address = NodeAddress { ip: [127, 0, 0, 1].into(), query: 1, control: 2, bulk: 3 };
        let spec = NodeSpec::new(NodeId(id), Roles::ALL, format!("z{}", id % 3), address);
        self.apply(Body::Topology(TopologyChange::RegisterNode(spec))).unwrap();
    }

    fn apply(&mut self, body: Body) -> Result<Outcome, Rejection> {
        let index = self.state.applied_index() + 1;
        self.state.apply(index, 0, &Command::new(OperationId { session: 1, sequence: index }, body))
    }

    fn run(&mut self, seconds: u64, silent: &[u64]) {
        for _ in 0..seconds {
            self.now_ms += 1000;
            let mut observed = Observed::default();
            for node in self.state.topology().nodes().filter(|node| !silent.contains(&node.id.0)) {
                let mut report = ServerReport::default();
                for segment in self.state.table(TABLE).unwrap().segments().filter(|_| self.loading) {
                    report.tables.entry(TABLE).or_default().loaded.insert(segment.ordinal, segment.generation);
                }
                observed.servers.insert(node.id, Arc::new(report));
            }
            for change in self.supervisor.step(&self.state, &observed, self.now_ms) {
                self.apply(Body::Topology(change)).unwrap();
            }
        }
    }

    fn is_up(&self, id: u64) -> bool {
        self.state.topology().node(NodeId(id)).unwrap().up
    }

    fn replicas(&self) -> Vec<NodeId> {
        let assignment = self.state.topology().assignment(TABLE).unwrap();
        assignment.segments().flat_map(|(ordinal, _)| assignment.replicas(ordinal)).copied().collect()
    }

    fn leads(&self) -> Vec<u64> {
        (0..LEAD_PARTITIONS).map(|partition| self.state.topology().lead(partition).unwrap().node.0).collect()
    }
}

#[test]
fn a_short_outage_is_logged_and_moves_nothing() {
    let mut world = World::new();
    let (before, index) = ((world.replicas(), world.leads()), world.state.applied_index());
    world.run(290, &[2]);
    assert!(!world.is_up(2));
    world.run(600, &[]);
    assert!(world.is_up(2));
    assert_eq!((world.replicas(), world.leads()), before);
    assert_eq!(world.state.applied_index(), index + 2);
}

#[test]
fn a_lost_server_is_released_only_after_its_replacement_loads() {
    let mut world = World::new();
    world.loading = false;
    world.run(320, &[2]);
    assert_eq!(world.replicas().len(), 14);
    world.loading = true;
    world.run(1, &[2]);
    assert_eq!(world.replicas().len(), 12);
    assert!(!world.replicas().contains(&NodeId(2)) && !world.leads().contains(&2));
}

#[test]
fn a_mass_failure_delays_repair() {
    let mut world = World::new();
    let before = world.replicas();
    world.run(590, &[2, 3, 4]);
    assert_eq!(world.replicas(), before);
    world.run(30, &[2, 3, 4]);
    assert!(world.replicas().iter().all(|id| world.is_up(id.0)));
}

#[test]
fn an_election_or_a_stalled_leader_expires_no_lease() {
    let mut world = World::new();
    world.now_ms += 60_000;
    world.run(3, &[2]);
    world.supervisor = Supervisor::new(NodeId(3), world.now_ms);
    world.run(5, &[2]);
    assert!(world.is_up(2));
    world.run(1, &[2]);
    assert!(!world.is_up(2));
}

#[test]
fn a_new_controller_takes_only_its_share_of_partitions() {
    let mut world = World::new();
    for id in 7..30 {
        let before = world.leads();
        world.register(id);
        world.run(2, &[]);
        let moved: Vec<_> = world.leads().into_iter().zip(before).filter(|(new, old)| new != old).collect();
        assert!(moved.len() as u64 == 24 / id && moved.iter().all(|(new, _)| *new == id), "{moved:?}");
    }
}

#[test]
fn a_former_lead_cannot_drop_segments() {
    let mut world = World::new();
    let drop_all = || body(json!({"dropSegments": {"table": 1, "window_ms": 0}}));
    let fenced = |epoch| crate::fence::scoped(23, epoch, || crate::fence::wrap(drop_all()));
    world.apply(body(json!({"setConfig": {"key": "controller.lead.enabled", "value": "false"}}))).unwrap();
    world.run(1, &[]);
    assert_eq!(world.leads(), [1; 24]);
    assert!(matches!(world.apply(fenced(1)), Err(Rejection::Conflict { .. })));
    assert!(matches!(world.apply(fenced(2)), Ok(Outcome::Dropped { segments: 6, .. })));
    assert_eq!(crate::fence::wrap(drop_all()), drop_all());
}
