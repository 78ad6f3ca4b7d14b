//! The hollow nodes of one process, by tenant.

use super::node::{Environment, Node, Runtimes};
use super::tables;
use anyhow::{Context, Result, ensure};
use cluster_catalog::CatalogClient;
use cluster_catalog::topology::NodeSpec;
use cluster_transport::{Authority, Credentials, NodeKey};
use cluster_types::clock::now_ms;
use cluster_types::sync::lock;
use cluster_types::{ClusterId, NodeAddress, NodeId, NodeRole, Roles, TableIncarnation};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

const ZONES: [&str; 3] = ["a", "b", "c"];
/// Nodes that register at once.
const STARTERS: usize = 16;
/// Tables that are created and not yet loaded. Without a limit, thousands of servers would queue for this machine's cores
/// until they miss their leases.
const LOADERS: usize = 16;
const LOAD_TIMEOUT: Duration = Duration::from_secs(300);
/// As on a real node.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);
const CLIENT: NodeId = NodeId(1);
const FIRST_ID: u64 = 2;

/// The part of a controller's `identity` file that says how to reach its cluster.
#[derive(Deserialize)]
struct Identity {
    cluster: ClusterId,
    seeds: Vec<(NodeId, NodeAddress)>,
}

struct Host {
    spec: NodeSpec,
    credentials: Credentials,
    node: Option<Arc<Node>>,
}

type Hosts = Arc<Mutex<BTreeMap<NodeId, Host>>>;

pub struct Fleet {
    environment: Arc<Environment>,
    authority: Authority,
    client: Node,
    hosts: Hosts,
    /// Those that have no tables yet.
    empty_tenants: Mutex<Range<usize>>,
    _folder: tempfile::TempDir,
    runtimes: Runtimes<Runtime>,
}

impl Fleet {
    pub fn new(controller_dir: &Path) -> Result<Fleet> {
        let Identity { cluster, seeds } = serde_json::from_slice(&std::fs::read(controller_dir.join("identity"))?)?;
        ensure!(!seeds.is_empty(), "the cluster needs at least two controllers");
        let authority = Authority::load(&controller_dir.join("tls"))?.context("the directory has no CA")?;
        let cores = std::thread::available_parallelism()?.get();
        let runtimes = Runtimes {
            servers: runtime("servers", cores)?,
            brokers: runtime("brokers", cores.div_ceil(4))?,
            data_planes: runtime("data-planes", cores.div_ceil(4))?,
        };
        let handles = Runtimes {
            servers: runtimes.servers.handle().clone(),
            brokers: runtimes.brokers.handle().clone(),
            data_planes: runtimes.data_planes.handle().clone(),
        };
        let (folder, lease, delays) = (tempfile::tempdir()?, Mutex::default(), Mutex::new((i64::MAX, Vec::new())));
        let path = folder.path().to_owned();
        let environment = Arc::new(Environment { cluster, seeds, runtimes: handles, folder: path, lease, delays });
        let credentials = sign(&authority, CLIENT, Roles::CONTROLLER)?;
        let client = Node::start(&environment, &credentials, any_ports(Ipv4Addr::LOCALHOST))?;
        client.catalog.barrier().context("is controller.catalog.subscriptions on?")?;
        *lock(&environment.lease) = Some(client.catalog.snapshot().lease());
        let hosts = Hosts::default();
        runtimes.servers.spawn(close_unused_connections(hosts.clone()));
        Ok(Fleet { environment, authority, client, hosts, empty_tenants: Mutex::new(0..0), _folder: folder, runtimes })
    }

    /// The nodes of zone number N, from 1, have addresses in 127.N.0.0/16.
    pub fn add_tenants(&self, tenants: usize, servers: usize, brokers: usize) -> Result<()> {
        let (mut empty, mut added) = (lock(&self.empty_tenants), Vec::new());
        for tenant in empty.end..empty.end + tenants {
            let roles = std::iter::repeat_n(Roles::SERVER, servers).chain(std::iter::repeat_n(Roles::BROKER, brokers));
            for roles in roles {
                let number = lock(&self.hosts).len();
                let [high, low] = u16::try_from(number + 1).context("too many nodes")?.to_be_bytes();
                let (id, zone) = (NodeId(FIRST_ID + number as u64), number % ZONES.len());
                let mut spec =
                    NodeSpec::new(id, roles, ZONES[zone], any_ports(Ipv4Addr::new(127, 1 + zone as u8, high, low)));
                let tag = format!("tenant{tenant}_{}", if roles == Roles::BROKER { "BROKER" } else { "OFFLINE" });
                (spec.host_id, spec.initial_tags) = (format!("hollow-{id}"), [tag].into());
                lock(&self.hosts).insert(id, Host { spec, credentials: sign(&self.authority, id, roles)?, node: None });
                added.push(id);
            }
        }
        empty.end += tenants;
        in_parallel(added, STARTERS, |id| self.start_node(id))
    }

    pub fn add_tables(&self, tables: usize, segments: usize) -> Result<()> {
        let tenants = lock(&self.empty_tenants).clone();
        ensure!(!tenants.is_empty(), "add tenants first");
        lock(&self.empty_tenants).start = tenants.end;
        in_parallel((0..tables).collect(), LOADERS, |number| {
            let tenant = format!("tenant{}", tenants.start + number % tenants.len());
            let name = format!("{tenant}_table{}", number / tenants.len());
            let segments = (segments + number) / tables;
            let table = tables::create(&self.client, &name, &tenant, segments)?;
            self.await_loaded(&tenant, table, segments).with_context(|| format!("load {name}"))
        })
    }

    fn await_loaded(&self, tenant: &str, table: TableIncarnation, segments: usize) -> Result<()> {
        let (tag, started) = (format!("{tenant}_OFFLINE"), Instant::now());
        let is_server = |host: &&Host| host.spec.initial_tags.contains(&tag);
        let servers: Vec<_> = lock(&self.hosts).values().filter(is_server).flat_map(|host| host.node.clone()).collect();
        let loaded = |node: &Arc<Node>| node.report.borrow().tables.get(&table).map_or(0, |of| of.loaded.len());
        while servers.iter().map(loaded).sum::<u64>() < (segments * tables::REPLICATION) as u64 {
            ensure!(started.elapsed() < LOAD_TIMEOUT, "its replicas are not loaded after {LOAD_TIMEOUT:?}");
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(())
    }

    fn named(&self, name: &str) -> Result<Vec<NodeId>> {
        let is_named = |host: &&Host| host.spec.host_id == name || host.spec.zone == name;
        let ids: Vec<_> = lock(&self.hosts).values().filter(is_named).map(|host| host.spec.id).collect();
        ensure!(!ids.is_empty(), "no hollow node has the host id or zone `{name}`");
        Ok(ids)
    }

    pub fn stop(&self, name: &str) -> Result<()> {
        let stop = |id| {
            let node = lock(&self.hosts).get_mut(&id)?.node.take()?;
            node.catalog.stop();
            let link = node.link.clone();
            Some(self.runtimes.servers.spawn(async move { link.close().await }))
        };
        let closing: Vec<_> = self.named(name)?.into_iter().filter_map(stop).collect();
        closing.into_iter().try_for_each(|closed| Ok(self.runtimes.servers.block_on(closed)?))
    }

    pub fn start(&self, name: &str) -> Result<()> {
        in_parallel(self.named(name)?, STARTERS, |id| self.start_node(id))
    }

    fn start_node(&self, id: NodeId) -> Result<()> {
        let (mut spec, credentials) =
            lock(&self.hosts).get(&id).map(|of| (of.spec.clone(), of.credentials.clone())).context("no such node")?;
        let node = Arc::new(Node::start(&self.environment, &credentials, spec.address)?);
        let is_new = spec.address.query == 0;
        spec.address = node.link.address();
        spec.server_port = spec.address.query;
        lock(&self.hosts).insert(id, Host { spec: spec.clone(), credentials, node: Some(node.clone()) });
        if is_new {
            node.register(spec)
        } else {
            node.catalog.barrier().or_else(|_| node.catalog.barrier()).map_err(Into::into)
        }
    }

    pub fn status(&self) -> Value {
        let nodes = running(&self.hosts);
        let count = |is_counted: fn(&Node) -> bool| nodes.iter().filter(|(_, node)| is_counted(node)).count();
        let loaded = |(_, node): &(Roles, Arc<Node>)| {
            node.report.borrow().tables.values().map(|of| of.loaded.len()).sum::<u64>()
        };
        json!({
            "running": nodes.len(),
            "withLeader": count(|node| node.catalog.status().leader.is_some()),
            "loadedReplicas": nodes.iter().map(loaded).sum::<u64>(),
            "mostTables": nodes.iter().map(|(_, node)| node.catalog.snapshot().tables().len()).max(),
        })
    }

    pub fn unserved(&self) -> Value {
        let (mut segments, mut unserved) = (0, 0);
        for (_, broker) in running(&self.hosts).iter().filter(|(roles, _)| roles.contains(NodeRole::Broker)) {
            let (state, observed) = (broker.catalog.snapshot(), broker.observed.borrow().clone());
            for (id, segment) in state.tables().flat_map(|table| table.segments().map(|of| (table.incarnation, of))) {
                let mut replicas = state.topology().replicas(id, segment.ordinal).iter();
                unserved +=
                    usize::from(!replicas.any(|node| observed.has(*node, id, segment.ordinal, segment.generation)));
                segments += 1;
            }
        }
        json!({"segments": segments, "unserved": unserved})
    }

    pub fn take_delays(&self) -> Vec<i64> {
        std::mem::replace(&mut *lock(&self.environment.delays), (now_ms(), Vec::new())).1
    }
}

fn runtime(name: &str, threads: usize) -> std::io::Result<Runtime> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.thread_name(name).worker_threads(threads).max_blocking_threads(threads).enable_all().build()
}

fn running(hosts: &Hosts) -> Vec<(Roles, Arc<Node>)> {
    lock(hosts).values().filter_map(|host| Some((host.spec.roles, host.node.clone()?))).collect()
}

async fn close_unused_connections(hosts: Hosts) {
    loop {
        tokio::time::sleep(SWEEP_INTERVAL).await;
        running(&hosts).iter().for_each(|(_, node)| node.link.close_unused());
    }
}

fn sign(authority: &Authority, id: NodeId, roles: Roles) -> Result<Credentials> {
    let key = NodeKey::generate()?;
    let certificate = authority.sign(&key.public_key(), id, roles, &[])?;
    Ok(Credentials::new(key, certificate)?)
}

fn any_ports(ip: Ipv4Addr) -> NodeAddress {
    NodeAddress { ip: ip.into(), query: 0, control: 0, bulk: 0 }
}

/// Each thread stops at its first error.
fn in_parallel<T: Send>(items: Vec<T>, threads: usize, work: impl Fn(T) -> Result<()> + Sync) -> Result<()> {
    let items = Mutex::new(items.into_iter());
    let work_all = || std::iter::from_fn(|| lock(&items).next()).try_for_each(&work);
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(work_all)).collect();
        workers
            .into_iter()
            .try_for_each(|worker| worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}
