//! One running hollow node.

use super::disk::NullDisk;
use anyhow::Result;
use cluster_base::rpc::Link;
use cluster_base::vitals::{VITALS, Vitals};
use cluster_catalog::topology::{NodeSpec, TopologyChange};
use cluster_catalog::{Body, CatalogClient, Command, Error, State};
use cluster_consensus::protocol::Config;
use cluster_consensus::{Mode, ReplicatedCatalog};
use cluster_controller::distribution::serve_await_index;
use cluster_health::Health;
use cluster_routing::observed::{Observed, ServerReport};
use cluster_routing::reports;
use cluster_server::replica::plan::{Action, Reconciler};
use cluster_transport::{Credentials, QuicLink};
use cluster_types::clock::now_ms;
use cluster_types::sync::lock;
use cluster_types::{ClusterId, NodeAddress, NodeId, NodeRole, Plane, Roles};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// As long as a real node waits to join.
const PATIENCE: Duration = Duration::from_secs(60);

/// Real nodes share no run queue, and each has threads for each plane. Here a broker, which has to poll every second,
/// at least does not wait behind thousands of servers, nor a poll behind pings.
pub struct Runtimes<R> {
    pub servers: R,
    pub brokers: R,
    /// The query and bulk planes of all nodes.
    pub data_planes: R,
}

/// What all nodes of the process share.
pub struct Environment {
    pub cluster: ClusterId,
    pub seeds: Vec<(NodeId, NodeAddress)>,
    pub runtimes: Runtimes<Handle>,
    /// For the boot counts.
    pub folder: PathBuf,
    /// The cluster's, once it is known.
    pub lease: Mutex<Option<Duration>>,
    /// Since when brokers measure, and their measurements.
    pub delays: Mutex<(i64, Vec<i64>)>,
}

/// Dropping it stops its tasks. Close `link` to free the ports.
pub struct Node {
    pub link: Arc<QuicLink>,
    pub catalog: Arc<ReplicatedCatalog>,
    pub report: watch::Receiver<Arc<ServerReport>>,
    pub observed: watch::Receiver<Arc<Observed>>,
    _tasks: JoinSet<()>,
}

impl Node {
    /// With a controller's credentials, it is a client that may propose anything.
    pub fn start(environment: &Arc<Environment>, credentials: &Credentials, address: NodeAddress) -> Result<Node> {
        let Environment { cluster, seeds, runtimes, folder, lease, .. } = &**environment;
        let (id, roles) = (credentials.identity().node, credentials.identity().roles);
        let runtime = if roles.contains(NodeRole::Server) { &runtimes.servers } else { &runtimes.brokers };
        let _entered = runtime.enter();
        let runtime_of = |plane| Some(if plane == Plane::Control { runtime } else { &runtimes.data_planes }.clone());
        let quic = QuicLink::bind_on(credentials, address, runtime_of)?;
        quic.set_addresses(seeds.clone());
        quic.set_quiet(*lock(lease));
        let link: Arc<dyn Link> = quic.clone();
        let mode = Mode::Subscribe { cluster: *cluster, seeds: seeds.iter().map(|(id, _)| *id).collect() };
        let mut config = Config::new(id, mode, id.0);
        (config.roles, config.subscribes) = (roles, true);
        let catalog = ReplicatedCatalog::open_with(Arc::new(NullDisk), link.clone(), config, now_ms)?;

        let folder = folder.join(id.to_string());
        std::fs::create_dir_all(&folder)?;
        let own_roles = if roles.contains(NodeRole::Controller) { Roles::NONE } else { roles };
        let health = Health::serve(link.clone(), catalog.clone(), own_roles, Arc::default(), &folder);
        serve_await_index(&link, &(catalog.clone() as Arc<dyn CatalogClient>), catalog.watch());
        let (states, started_ms) = (catalog.watch(), now_ms());
        link.serve_json(&VITALS, move |_, _: bool| {
            std::future::ready(Ok(Vitals {
                applied_index: states.borrow().applied_index(),
                started_ms,
                ..Vitals::default()
            }))
        });

        let (mut tasks, (report, observed)) = (JoinSet::new(), (watch::Sender::default(), watch::Sender::default()));
        let (reports, observations) = (report.subscribe(), observed.subscribe());
        tasks.spawn(health.clone().run());
        tasks.spawn(follow_addresses(quic.clone(), catalog.watch(), seeds.clone()));
        if roles.contains(NodeRole::Server) {
            reports::serve_verifiable(&*link, report.subscribe(), catalog.watch());
            tasks.spawn(health.clone().send_reports(report.subscribe()));
            tasks.spawn(load_at_once(id, catalog.watch(), report));
        }
        if roles.contains(NodeRole::Broker) {
            tasks.spawn(measure_delays(environment.clone(), catalog.watch(), observed.subscribe()));
            tasks.spawn(reports::watch_servers_with(link, catalog.watch(), observed, Arc::new(health.report_policy())));
        }
        Ok(Node { link: quic, catalog, report: reports, observed: observations, _tasks: tasks })
    }

    /// Blocks.
    pub fn register(&self, spec: NodeSpec) -> Result<()> {
        self.propose(Body::Topology(TopologyChange::RegisterNode(spec))).map(drop)
    }

    /// Blocks, and repeats the proposal through an election.
    pub fn propose(&self, body: Body) -> Result<cluster_catalog::Outcome> {
        let (command, started) = (Command::new(self.catalog.operation(), body), Instant::now());
        loop {
            match self.catalog.propose(command.clone()) {
                Err(Error::NoQuorum { .. }) if started.elapsed() < PATIENCE => {}
                result => return Ok(result?.outcome),
            }
        }
    }
}

async fn follow_addresses(
    link: Arc<QuicLink>,
    mut states: watch::Receiver<Arc<State>>,
    seeds: Vec<(NodeId, NodeAddress)>,
) {
    let mut known = Default::default();
    while states.changed().await.is_ok() {
        let topology = states.borrow_and_update().topology().clone();
        if !topology.changed_nodes(&known).is_empty() {
            link.set_addresses(seeds.iter().copied().chain(topology.nodes().map(|node| (node.id, node.address))));
        }
        known = topology;
    }
}

async fn load_at_once(node: NodeId, mut states: watch::Receiver<Arc<State>>, report: watch::Sender<Arc<ServerReport>>) {
    let (mut reconciler, started) = (Reconciler::new(node), Instant::now());
    loop {
        let (state, now) = (states.borrow_and_update().clone(), started.elapsed().as_millis() as u64);
        let actions = reconciler.step(&state, now);
        drop(state);
        for action in &actions {
            if let Action::Load { replica, .. } = action {
                reconciler.finished(replica.id, Ok(()), now);
            }
        }
        if !actions.is_empty() {
            report.send_replace(Arc::new(reconciler.report()));
        }
        let due = reconciler.next_wakeup().map(|ms| started + Duration::from_millis(ms));
        tokio::select! {
            changed = states.changed() => if changed.is_err() { return },
            () = tokio::time::sleep_until(due.unwrap_or(started).into()), if due.is_some() => {}
        }
    }
}

/// From the leader's stamp on the publishing command until the broker has the segment and knows a replica of it.
async fn measure_delays(
    environment: Arc<Environment>,
    mut states: watch::Receiver<Arc<State>>,
    mut reports: watch::Receiver<Arc<Observed>>,
) {
    let mut measured = BTreeMap::new();
    loop {
        let (state, observed) = (states.borrow_and_update().clone(), reports.borrow_and_update().clone());
        let (since_ms, mut is_waiting) = (lock(&environment.delays).0, false);
        for table in state.tables().filter(|_| state.log_time_ms() >= since_ms) {
            let id = table.incarnation;
            let newest = table.segments().last().filter(|of| of.pushed_ms >= since_ms);
            let Some(segment) = newest.filter(|of| measured.get(&id) != Some(&of.ordinal)) else { continue };
            let mut replicas = state.topology().replicas(id, segment.ordinal).iter();
            if replicas.any(|node| observed.has(*node, id, segment.ordinal, segment.generation)) {
                lock(&environment.delays).1.push(now_ms() - segment.pushed_ms);
                measured.insert(id, segment.ordinal);
            } else {
                is_waiting = true;
            }
        }
        drop((state, observed));
        tokio::select! {
            changed = states.changed() => if changed.is_err() { return },
            Ok(()) = reports.changed(), if is_waiting => {}
        }
    }
}
