//! A node's membership: its link to the other nodes, its copy of the catalog and its entry in it.

use super::identity::{DEFAULT_ZONE, Identity, JOIN_PATIENCE, TLS_DIR, has_catalog};
use super::options::ClusterOptions;
use super::{addresses, removal};
use anyhow::{Context, Result, bail, ensure};
use cluster_base::data_dir::DataDir;
use cluster_base::rpc::{Link, LocalNetwork, RpcError};
use cluster_base::tasks::{Task, report_join};
use cluster_catalog::log::FileDisk;
use cluster_catalog::records::PutRecord;
use cluster_catalog::topology::{NodeSpec, TopologyChange};
use cluster_catalog::{Body, CatalogClient, Command, State};
use cluster_consensus::protocol::Config;
use cluster_consensus::{Mode, ReplicatedCatalog};
use cluster_controller::certificates::trust_policy;
use cluster_controller::join::{JoinService, controllers};
use cluster_controller::recovery::peers;
use cluster_deepstore::{SHARED_STORE_RECORD, SharedStore, shared_store_url};
use cluster_health::{ClusterClock, Health};
use cluster_ingest::locate::CloudUri;
use cluster_transport::{Authority, Credentials, NodeKey, QuicLink, Signer, renewal};
use cluster_types::retry::RetryPolicy;
use cluster_types::{NodeAddress, NodeRole, Plane, Roles};
use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Handle, Runtime};

/// For each node in the address book.
const ADDRESS_BOOK_PAUSE: Duration = Duration::from_micros(20);
const CLOUD_STORE_LEVEL: u32 = 5;
const REGISTER_RETRY: RetryPolicy = RetryPolicy::constant_millis(5_000);

enum Network {
    /// A single node opens no cluster ports.
    InProcess(LocalNetwork),
    Quic(Arc<QuicLink>),
}

/// Dropping it stops the cluster tasks, hands over Raft leadership and frees the ports.
pub(crate) struct Member {
    identity: Identity,
    network: Network,
    /// The address that the ports are bound to.
    pub listen: IpAddr,
    /// As other nodes know it.
    pub address: NodeAddress,
    pub health: Arc<Health>,
    pub link: Arc<dyn Link>,
    pub catalog: Arc<ReplicatedCatalog>,
    pub credentials: Option<Credentials>,
    pub join: Option<Arc<JoinService>>,
    /// Runs leases and reports, which must not wait behind queries or loads.
    pub control: Handle,
    /// Runs downloads and loads. Pushes wait for these on the background runtime, so they cannot share its threads.
    pub storage: Handle,
    runtimes: Vec<Runtime>,
    stopping: Arc<AtomicBool>,
}

/// A node that knows its roles, by which its threads are sized, but has opened no port yet.
pub(crate) struct Identified {
    identity: Identity,
    hosts: Vec<String>,
    control: Runtime,
}

impl Identified {
    pub fn roles(&self) -> Roles {
        self.identity.roles
    }
}

impl Member {
    /// Loads the node's identity, or joins or founds a cluster. `hosts` are the names and addresses for its certificate.
    pub fn identify(dir: &DataDir, hosts: Vec<String>, options: &ClusterOptions) -> Result<Identified> {
        addresses::check_seeds(&options.seeds)?;
        let control = one_thread("control")?;
        let identity = Identity::establish(dir, options, &hosts, control.handle())?;
        Ok(Identified { identity, hosts, control })
    }

    /// The addresses are the bound and the advertised one.
    pub fn open(
        Identified { mut identity, hosts, control }: Identified,
        dir: &DataDir,
        (listen, ip): (IpAddr, IpAddr),
        options: &ClusterOptions,
        queries: &Handle,
        query_sockets: usize,
    ) -> Result<Member> {
        let runtimes = vec![one_thread("storage")?, control];
        let (storage, control) = (runtimes[0].handle().clone(), runtimes[1].handle().clone());
        let (stopping, clock) = (Arc::<AtomicBool>::default(), Arc::<ClusterClock>::default());
        if identity.seeds.is_empty() && !has_catalog(dir)? {
            dir.check_has_no_segments()?;
        }
        let mut address = NodeAddress { ip, query: 8098, control: addresses::CONTROL_PORT, bulk: 8096 };
        // After a restart it could miss a rollback.
        let watch_history = |catalog: &ReplicatedCatalog| {
            task("catalog-history", &stopping).exit_on_failure(follow_history(catalog.watch(), dir.root().to_owned()))
        };
        let start_health = |link: &Arc<dyn Link>, catalog: &Arc<ReplicatedCatalog>, roles, clock| {
            let health = Health::serve(link.clone(), catalog.clone(), roles, clock, dir.root());
            let running = health.clone();
            control.spawn(task("health", &stopping).restart_on_failure(move || running.clone().run()));
            control.block_on(health.await_first_round());
            health
        };
        if identity.zone.is_none() {
            let network = LocalNetwork::default();
            let link = network.attach(identity.node, identity.roles);
            let catalog = open_catalog(dir, &identity, link.clone(), clock.clone())?;
            // A migrated catalog keeps its own cluster id.
            identity.cluster = catalog.snapshot().cluster();
            if *options == ClusterOptions::default() && ip.is_loopback() {
                control.spawn(watch_history(&catalog));
                let health = start_health(&link, &catalog, identity.roles, clock);
                let network = Network::InProcess(network);
                return Ok(Member {
                    identity,
                    network,
                    listen,
                    health,
                    address,
                    link,
                    catalog,
                    credentials: None,
                    join: None,
                    control,
                    storage,
                    runtimes,
                    stopping,
                });
            }
            catalog.stop();
            network.detach(identity.node);
        }
        let tls = dir.root().join(TLS_DIR);
        let credentials = match Credentials::load(&tls)? {
            Some(credentials) => credentials,
            None if identity.zone.is_none() => found_authority(&tls, &identity, &hosts)?,
            None => bail!("the node certificate is missing from {}; restore it, or join as a new node", tls.display()),
        };
        identity.zone = options.zone.clone().or(identity.zone).or_else(|| Some(DEFAULT_ZONE.to_owned()));
        identity.save(dir.root())?;
        let port = |given: Option<u16>, default| {
            given.unwrap_or_else(|| UdpSocket::bind((listen, default)).map_or(0, |_| default))
        };
        address.query = port(options.query_port, address.query);
        address.control = port(options.control_port, address.control);
        address.bulk = port(options.bulk_port, address.bulk);
        let runtime = |plane: Plane| (plane == Plane::Query).then(|| queries.clone());
        let quic = QuicLink::bind_sharded(&credentials, NodeAddress { ip: listen, ..address }, runtime, query_sockets)?;
        let address = NodeAddress { ip, ..quic.address() };
        let link: Arc<dyn Link> = quic.clone();
        quic.set_addresses(identity.seeds.clone());
        removal::serve(&link);
        let signer = Signer::load(&tls)?;
        let catalog = open_catalog(dir, &identity, link.clone(), clock.clone())?;
        // Until the first heartbeats have verified the boot count.
        catalog.withhold_votes(true);
        if let Err(error) = control.block_on(addresses::check_not_duplicate(&quic, &catalog.snapshot(), address)) {
            catalog.stop();
            control.block_on(quic.close());
            return Err(error);
        }
        let join = signer.clone().map(|signer| serve_joins(&quic, JoinService { catalog: catalog.clone(), signer }));
        let (quiet, states) = (quic.clone(), catalog.watch());
        let close = move || addresses::keep_quiet(quiet.clone(), states.clone());
        control.spawn(task("idle-connections", &stopping).restart_on_failure(close));
        let (announced, root) = (peers::serve(&link, &catalog), dir.root().to_owned());
        control.spawn(watch_history(&catalog));
        let (book, states, saved) = (quic.clone(), catalog.watch(), identity.clone());
        let follow =
            move || follow_addresses(book.clone(), states.clone(), announced.clone(), saved.clone(), root.clone());
        control.spawn(task("address-book", &stopping).restart_on_failure(follow));
        let (book, replicated, seeds) = (quic.clone(), catalog.clone(), options.seeds.clone());
        let discover = move || addresses::discover(book.clone(), replicated.clone(), seeds.clone());
        control.spawn(task("address-discovery", &stopping).restart_on_failure(discover));
        let health = start_health(&link, &catalog, identity.roles, clock.clone());
        catalog.withhold_votes(false);
        // A node that has just joined knows only its seeds.
        let (states, seeds, own) = (catalog.watch(), identity.seeds.clone(), signer.as_ref().map(|_| identity.node));
        let renewal =
            renewal::Renewal { link: quic.clone(), credentials: credentials.clone(), signer, dir: tls, hosts };
        let cluster = move || {
            let state = states.borrow().clone();
            let others = controllers(&state).into_iter().chain(seeds.clone()).map(|(id, _)| id);
            (own.into_iter().chain(others).collect(), trust_policy(&state))
        };
        let is_clock_right = move || clock.error_ms() == 0;
        let renew = move || renewal.clone().run_while(is_clock_right.clone(), cluster.clone());
        control.spawn(task("certificate-renewal", &stopping).restart_on_failure(renew));
        Ok(Member {
            identity,
            listen,
            address,
            health,
            network: Network::Quic(quic),
            link,
            catalog,
            credentials: Some(credentials),
            join,
            control,
            storage,
            runtimes,
            stopping,
        })
    }

    /// A background task that may end when this member is dropped.
    pub fn task(&self, name: &'static str) -> Task {
        task(name, &self.stopping)
    }

    /// Spawns a task that restarts from its owner's state after a failure.
    pub fn supervise<T: Send + Sync + 'static, F: Future<Output = ()> + Send + 'static>(
        &self,
        runtime: &Handle,
        name: &'static str,
        owner: &Arc<T>,
        run: fn(Arc<T>) -> F,
    ) {
        let owner = owner.clone();
        runtime.spawn(self.task(name).restart_on_failure(move || run(owner.clone())));
    }

    pub fn roles(&self) -> Roles {
        self.identity.roles
    }

    /// The node's name in the `preferred` role, or in its first role if it lacks that one.
    pub fn instance_name(&self, preferred: NodeRole, controller_port: u16, broker_port: u16) -> String {
        let spec = NodeSpec {
            controller_port,
            broker_port,
            ..NodeSpec::new(self.identity.node, self.roles(), "", self.address)
        };
        spec.instance_name(self.roles().iter().min_by_key(|role| *role != preferred).unwrap_or(preferred))
    }

    /// A node without cluster ports signs itself a new certificate at each start, always with the same CA.
    pub fn ensure_credentials(&self, dir: &DataDir, hosts: &[String]) -> Result<Credentials> {
        self.credentials.clone().map_or_else(|| found_authority(&dir.root().join(TLS_DIR), &self.identity, hosts), Ok)
    }

    /// The address that decides whether TLS and login are required: one that is not loopback, if there is any.
    pub fn exposed_ip(&self) -> IpAddr {
        if self.listen.is_loopback() { self.address.ip } else { self.listen }
    }

    pub fn has_cluster_ports(&self) -> bool {
        matches!(self.network, Network::Quic(_))
    }

    /// Records this node in the catalog. A known node of a larger cluster does not wait for a quorum.
    pub fn register(&self, options: &ClusterOptions, controller_port: u16, broker_port: u16) -> Result<()> {
        let zone = self.identity.zone.as_deref().unwrap_or(DEFAULT_ZONE);
        let defaults = NodeSpec::new(self.identity.node, self.roles(), zone, self.address);
        let is_secure = || super::security::is_required(options, self.exposed_ip(), &*self.catalog);
        let https = is_secure();
        let spec = NodeSpec {
            https,
            host_id: options.host_id.clone().unwrap_or_else(|| self.address.ip.to_string()),
            sku: options.sku.clone(),
            weight: options.weight.unwrap_or(defaults.weight),
            initial_tags: options.tags.iter().cloned().collect(),
            mode: options.controller_mode.unwrap_or_default(),
            controller_port,
            broker_port,
            ..defaults
        };
        let state = self.catalog.snapshot();
        ensure!(!self.control.block_on(removal::is_removed(&self.link, &self.catalog)), removal::REMOVED);
        let known = state.topology().node(spec.id);
        if known.is_none_or(|node| node.spec != spec) {
            // A newly detected SKU must not stop a start on a full disk.
            let only_sku = known.is_some_and(|node| NodeSpec { sku: spec.sku.clone(), ..node.spec.clone() } == spec);
            let command =
                Command::new(self.catalog.operation(), Body::Topology(TopologyChange::RegisterNode(spec.clone())));
            if only_sku || (known.is_some() && !self.identity.seeds.is_empty()) {
                let catalog = self.catalog.clone();
                let propose = move || propose_until_done(catalog.clone(), command.clone());
                self.control.spawn(self.task("node-registration").may_finish().restart_on_failure(propose));
            } else {
                self.propose_patiently(&command).context("register this node")?;
            }
        }
        // A joining node has only now learnt whether the cluster has users.
        if is_secure() != https {
            return self.register(options, controller_port, broker_port);
        }
        if let Network::Quic(quic) = &self.network {
            let (quic, catalog) = (quic.clone(), self.catalog.clone());
            let keep = move || addresses::keep_registered(quic.clone(), catalog.clone(), spec.clone());
            self.control.spawn(self.task("node-registration").restart_on_failure(keep));
        }
        self.finalize_if_alone();
        options.deep_store.as_deref().map_or(Ok(()), |url| self.set_deep_store(url))
    }

    /// A joining node first downloads the whole catalog, which can take longer than one request may wait.
    fn propose_patiently(&self, command: &Command) -> cluster_catalog::Result<()> {
        let started = Instant::now();
        loop {
            match self.catalog.propose(command.clone()) {
                Err(cluster_catalog::Error::NoQuorum { .. }) if started.elapsed() < JOIN_PATIENCE => {
                    tracing::info!("still waiting for the catalog");
                }
                result => return result.map(drop),
            }
        }
    }

    /// No older node can exist in a cluster of one.
    fn finalize_if_alone(&self) {
        let (state, level) = (self.catalog.snapshot(), cluster_catalog::state::LEVEL_MAX);
        if state.feature_level() < level && state.topology().nodes().len() == 1 && self.identity.seeds.is_empty() {
            let body = Body::Finalize(cluster_catalog::command::Finalize { level });
            if let Err(error) = self.catalog.propose(Command::new(self.catalog.operation(), body)) {
                tracing::warn!(%error, "cannot raise the feature level; the next start tries again");
            }
        }
    }

    fn set_deep_store(&self, url: &str) -> Result<()> {
        if let Some(present) = shared_store_url(&self.catalog.snapshot()) {
            ensure!(present == url, "the cluster's deep store is {present}, and cannot change; correct --deep-store");
            return Ok(());
        }
        ensure!(self.roles().contains(NodeRole::Controller), "only a controller can set --deep-store");
        check_store_level(&self.catalog.snapshot(), url)?;
        // The choice is permanent, so a typing error must not be recorded.
        let (store, probe) =
            (SharedStore::open(url).context("--deep-store")?, format!("probe-{}", self.catalog.operation()));
        let write = async { store.upload("/dev/null".as_ref(), &probe).await.and(store.delete(&probe).await) };
        self.storage.block_on(write).with_context(|| format!("cannot write to the deep store {url}"))?;
        let (namespace, key) = (SHARED_STORE_RECORD.0.to_owned(), SHARED_STORE_RECORD.1.to_owned());
        let record = PutRecord { namespace, key, value: Some(url.to_owned()), if_version: Some(0) };
        self.catalog.propose(Command::new(self.catalog.operation(), Body::PutRecord(record)))?;
        Ok(())
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.stopping.store(true, Ordering::Release);
        self.catalog.stop();
        self.runtimes.drain(..).for_each(|runtime| runtime.shutdown_timeout(Duration::from_secs(5)));
        match &self.network {
            Network::InProcess(network) => network.detach(self.identity.node),
            Network::Quic(quic) => match Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => runtime.block_on(quic.close()),
                Err(error) => tracing::warn!(%error, "cannot tell other nodes that this one stops"),
            },
        }
    }
}

/// Refuses a deep store that an older node could not open.
pub(crate) fn check_store_level(state: &State, url: &str) -> Result<()> {
    if matches!(CloudUri::parse(url), Ok(Some(_))) {
        state.require_level(CLOUD_STORE_LEVEL, "a deep store in Azure or Google Cloud Storage")?;
    }
    Ok(())
}

fn one_thread(name: &str) -> std::io::Result<Runtime> {
    Builder::new_multi_thread().worker_threads(1).thread_name(name).enable_all().build()
}

fn task(name: &'static str, stopping: &Arc<AtomicBool>) -> Task {
    let stopping = stopping.clone();
    Task::new(name).until(move || stopping.load(Ordering::Acquire))
}

fn open_catalog(
    dir: &DataDir,
    identity: &Identity,
    link: Arc<dyn Link>,
    clock: Arc<ClusterClock>,
) -> cluster_catalog::Result<Arc<ReplicatedCatalog>> {
    let (cluster, seeds): (_, Vec<_>) = (identity.cluster, identity.seeds.iter().map(|(id, _)| *id).collect());
    let mode = match identity.roles.contains(NodeRole::Controller) {
        true if seeds.is_empty() => Mode::Bootstrap { cluster },
        true => Mode::Join { cluster, seeds },
        false => Mode::Subscribe { cluster, seeds },
    };
    let disk = Arc::new(FileDisk::open(&dir.catalog())?.with_reserve());
    let mut config = Config::new(identity.node, mode, RandomState::new().hash_one(identity.node));
    config.roles = identity.roles;
    let catalog = ReplicatedCatalog::open_with(disk, link, config, move || clock.now_ms())?;
    catalog.recovery().notes.iter().for_each(|note| tracing::warn!(%note, "catalog"));
    Ok(catalog)
}

/// Creates the cluster's certificate authority and the first node's certificate.
fn found_authority(tls: &std::path::Path, identity: &Identity, hosts: &[String]) -> Result<Credentials> {
    let key = NodeKey::load_or_generate(tls)?;
    let authority = Authority::load(tls)?.map_or_else(|| Authority::generate(&identity.cluster.to_string()), Ok)?;
    authority.save(tls)?;
    let certificate = authority.sign(&key.public_key(), identity.node, identity.roles, hosts)?;
    let credentials = Credentials::new(key, certificate)?;
    credentials.save(tls)?;
    Ok(credentials)
}

fn serve_joins(quic: &QuicLink, service: JoinService) -> Arc<JoinService> {
    renewal::serve(quic, service.signer.clone());
    let service = Arc::new(service);
    let admitting = service.clone();
    quic.serve_join(move |request| {
        let service = admitting.clone();
        async move {
            let admitted = tokio::task::spawn_blocking(move || service.admit(request)).await;
            admitted.map_err(|error| RpcError::Failed(error.to_string()))?
        }
    });
    service
}

/// Keeps the link's address book and the saved seeds equal to the catalog.
async fn follow_addresses(
    quic: Arc<QuicLink>,
    mut states: tokio::sync::watch::Receiver<Arc<State>>,
    mut announced: tokio::sync::watch::Receiver<peers::Announcement>,
    mut identity: Identity,
    root: std::path::PathBuf,
) {
    loop {
        let state = states.borrow_and_update().clone();
        let topology = state.topology();
        // An announcement overrides the catalog only until that has reached the announced epoch.
        let (epoch, mut recovered) = announced.borrow_and_update().clone();
        recovered.retain(|_| state.recovery_epoch() < epoch);
        // A catalog that is still catching up lists too few controllers, so only a removal drops a seed.
        let mut seeds: std::collections::BTreeMap<_, _> =
            identity.seeds.iter().copied().chain(controllers(&state)).chain(recovered.clone()).collect();
        seeds.retain(|id, _| *id != identity.node && !topology.is_removed(*id));
        let seeds: Vec<_> = seeds.into_iter().collect();
        quic.set_addresses(
            seeds.iter().copied().chain(topology.nodes().map(|node| (node.id, node.address))).chain(recovered),
        );
        quic.set_removed(topology.removed());
        if seeds != identity.seeds {
            identity.seeds = seeds;
            if let Err(error) = tokio::task::block_in_place(|| identity.save(&root)) {
                tracing::warn!("cannot save the addresses of the controllers: {error:#}");
            }
        }
        let has_changed = |newer: &Arc<State>| {
            newer.recovery_epoch() != state.recovery_epoch()
                || newer.topology().removed().count() != topology.removed().count()
                || !newer.topology().changed_nodes(topology).is_empty()
        };
        // A large fleet's address book takes too long to write for each node that joins.
        tokio::time::sleep(ADDRESS_BOOK_PAUSE * topology.nodes().len() as u32).await;
        tokio::select! {
            true = async { states.wait_for(has_changed).await.is_ok() } => {}
            Ok(()) = announced.changed() => {}
            else => return,
        }
    }
}

/// Marks the data directory when the feature level rises, and ends the process if a recovery undoes what it has applied.
async fn follow_history(mut states: tokio::sync::watch::Receiver<Arc<State>>, root: std::path::PathBuf) {
    let (mut previous, mut level) = (states.borrow().clone(), 0);
    loop {
        let state = states.borrow_and_update().clone();
        if state.rolls_back(&previous) {
            // Consumers and caches rely on versions that only grow.
            tracing::error!("the cluster was recovered from an older catalog than this node's; start the node again");
            std::process::exit(1);
        }
        if state.feature_level() > level {
            level = state.feature_level();
            if let Err(error) = tokio::task::block_in_place(|| DataDir::record_feature_level(&root, level)) {
                tracing::warn!(%error, "cannot record the feature level in the data directory");
            }
        }
        previous = state;
        if states.changed().await.is_err() {
            return;
        }
    }
}

async fn propose_until_done(catalog: Arc<ReplicatedCatalog>, command: Command) {
    let mut backoff = REGISTER_RETRY.backoff();
    loop {
        let (catalog, command) = (catalog.clone(), command.clone());
        match report_join("node-registration", tokio::task::spawn_blocking(move || catalog.propose(command)).await) {
            Some(Ok(_)) => return,
            Some(Err(error)) => tracing::warn!(%error, "the node's new settings are not registered yet"),
            None => {}
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}
