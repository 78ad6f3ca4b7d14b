//! Nodes with real threads and directories on an in-process network.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cluster_base::rpc::{Frames, Handler, Link, LocalNetwork, Method, with_deadline};
use cluster_catalog::log::FileDisk;
use cluster_catalog::topology::{NodeSpec, TopologyChange};
use cluster_catalog::{Applied, Body, CatalogClient, Command, Result};
use cluster_consensus::{Mode, ReplicatedCatalog};
use cluster_types::{NodeAddress, NodeId, Roles};
use futures_util::stream::{self, StreamExt};

use crate::support::CLUSTER;

/// Lower ids are controllers.
pub const SERVER: u64 = 100;

pub fn spec(id: u64, roles: Roles) -> NodeSpec {
    let address = NodeAddress { ip: Ipv4Addr::new(127, 0, 0, id as u8).into(), query: 1, control: 2, bulk: 3 };
    NodeSpec::new(NodeId(id), roles, format!("zone-{}", id % 3), address)
}

pub fn register(spec: NodeSpec) -> Body {
    Body::Topology(TopologyChange::RegisterNode(spec))
}

fn roles(id: u64) -> Roles {
    if id < SERVER { Roles::CONTROLLER } else { Roles::SERVER }
}

/// Calls from and to a silenced node hang until they time out.
struct SilenceableLink(Arc<dyn Link>, Arc<Mutex<BTreeSet<u64>>>);

impl Link for SilenceableLink {
    fn local(&self) -> NodeId {
        self.0.local()
    }

    fn call(&self, to: NodeId, method: &'static Method, body: Bytes, timeout: Option<Duration>) -> Frames {
        if self.1.lock().unwrap().iter().any(|id| [to.0, self.local().0].contains(id)) {
            return with_deadline(stream::pending().boxed(), timeout.map(|timeout| Instant::now() + timeout));
        }
        self.0.call(to, method, body, timeout)
    }

    fn serve(&self, method: &'static Method, handler: Handler) {
        self.0.serve(method, handler);
    }
}

pub struct Group {
    pub nodes: BTreeMap<u64, Arc<ReplicatedCatalog>>,
    pub network: LocalNetwork,
    silenced: Arc<Mutex<BTreeSet<u64>>>,
    root: tempfile::TempDir,
}

impl Group {
    pub fn new(ids: &[u64]) -> Group {
        let root = tempfile::tempdir().unwrap();
        let mut group = Group { nodes: BTreeMap::new(), network: Default::default(), silenced: Arc::default(), root };
        ids.iter().for_each(|id| group.join(*id));
        group
    }

    pub fn three_voters_and_a_server() -> Group {
        let group = Group::new(&[1, 2, 3, SERVER]);
        group.wait_for_members(3, 0);
        group
    }

    pub fn dir(&self, id: u64) -> PathBuf {
        self.root.path().join(id.to_string())
    }

    pub fn start(&mut self, id: u64) {
        let (cluster, seeds) = (CLUSTER, self.nodes.keys().take(1).copied().map(NodeId).collect());
        let mode = match id {
            1 => Mode::Bootstrap { cluster },
            SERVER.. => Mode::Subscribe { cluster, seeds },
            _ => Mode::Join { cluster, seeds },
        };
        let link = Arc::new(SilenceableLink(self.network.attach(NodeId(id), roles(id)), self.silenced.clone()));
        let disk = Arc::new(FileDisk::open(&self.dir(id)).unwrap());
        self.nodes.insert(id, ReplicatedCatalog::open(disk, link, mode).unwrap());
    }

    pub fn join(&mut self, id: u64) {
        self.start(id);
        self.propose(id, register(spec(id, roles(id)))).unwrap();
    }

    pub fn stop(&mut self, id: u64) {
        self.nodes.remove(&id).unwrap().stop();
    }

    pub fn silence(&self, ids: &[u64]) {
        *self.silenced.lock().unwrap() = ids.iter().copied().collect();
    }

    pub fn propose(&self, id: u64, body: Body) -> Result<Applied> {
        self.nodes[&id].propose(Command::new(self.nodes[&id].operation(), body))
    }

    pub fn leader(&self) -> u64 {
        let mut leader = None;
        self.wait("a leader", || {
            leader = self.nodes.iter().find(|(_, node)| node.is_leader());
            leader.is_some()
        });
        *leader.unwrap().0
    }

    pub fn wait_for_members(&self, voters: usize, learners: usize) {
        let counts = |node: &ReplicatedCatalog| (node.status().voters.len(), node.status().learners.len());
        self.wait("the members", || self.nodes.values().all(|node| counts(node) == (voters, learners)));
        self.assert_converged();
    }

    pub fn assert_converged(&self) {
        self.nodes.values().for_each(|node| node.barrier().unwrap());
        assert_eq!(self.nodes.values().map(|node| node.snapshot().digest()).collect::<BTreeSet<_>>().len(), 1);
    }

    pub fn wait(&self, what: &str, mut reached: impl FnMut() -> bool) {
        let deadline = Instant::now() + Duration::from_secs(60);
        while !reached() {
            let statuses: Vec<_> = self.nodes.iter().map(|(id, node)| (id, node.status())).collect();
            assert!(Instant::now() < deadline, "timed out waiting for {what}: {statuses:?}");
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}
