//! A node from start to stop.
//!
//! The start in order: what the machine allows, the lock of the data directory, shards, the catalog, ports,
//! segments, listeners, ready. The stop in reverse.

use crate::api::allowed_hosts::AllowedHosts;
use crate::api::app::{App, AppState, BodyLimits};
use crate::broker::request::QueryRequest;
use crate::broker::{Broker, BrokerOptions, functions};
use crate::data_dir::{self, DataDir};
use crate::doors::{flight, postgres::Postgres};
use crate::hardware::Hardware;
use crate::metrics::Metrics;
use crate::net::{listener, serve};
use crate::options::{ExtraOptions, NodeOptions};
use crate::ports::Ports;
use crate::roles::removal::await_removal;
use crate::roles::{ControlPlane, DataPlane, Member, addresses, quic, security};
use crate::runtimes::Runtimes;
use crate::server::leaf_service::LeafLimits;
use crate::server::shard_metrics::ShardCollector;
use crate::system::NodeFacts;
use cluster_base::tasks::{self, FailureCounts, Task};
use cluster_sql::{SpillDisk, SqlError};
use cluster_types::clock::now_ms;
use cluster_types::{NodeRole, Roles};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use shard::{ShardOptions, Shards, SpillSpace};
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// With less free space than this, even the catalog may not fit.
const DISK_LOW_BYTES: u64 = 1 << 20;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Listen(#[from] listener::Error),
    #[error(transparent)]
    DataDir(#[from] data_dir::Error),
    #[error("hardware profile")]
    Profile(#[source] hwprofiles::Error),
    #[error("{action} {path}")]
    File {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("catalog")]
    Catalog(#[from] cluster_catalog::Error),
    #[error("shards")]
    Shards(#[from] shard::Error),
    #[error("the folder for joins and sorts")]
    Spill(#[from] SqlError),
    #[error("{action}")]
    Io {
        action: &'static str,
        #[source]
        source: io::Error,
    },
    #[error("the {role} listener ended early: {reason}")]
    Listener { role: &'static str, reason: String },
}

/// A running node. Stop it with [`Node::stop`]; one that is dropped stops without draining.
pub struct Node {
    // First, because it closes its connections on the runtimes.
    member: Member,
    runtimes: Runtimes,
    stop: watch::Sender<bool>,
    listeners: Vec<(&'static str, JoinHandle<io::Result<()>>)>,
    background: Vec<JoinHandle<()>>,
    data: DataPlane,
    server_address: Option<SocketAddr>,
    broker: Arc<Broker>,
    controller_address: SocketAddr,
    broker_address: SocketAddr,
    postgres_address: Option<SocketAddr>,
    flight_address: Option<SocketAddr>,
    pub(crate) quic_address: Option<SocketAddr>,
    pub(crate) grpc_address: Option<SocketAddr>,
    /// Whether clients need TLS and credentials.
    pub(crate) secure: bool,
    // Last, so that the lock is held until all else has ended.
    _data_dir: DataDir,
}

/// The signals that stop a node, watched since [`Node::watch_signals`].
pub struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl Node {
    /// Starts a node; when it returns, the node answers.
    pub fn start(options: NodeOptions) -> Result<Node, Error> {
        Node::start_with(options, ExtraOptions::default())
    }

    /// [`Node::start`] with further options.
    pub fn start_with(mut options: NodeOptions, mut extra: ExtraOptions) -> Result<Node, Error> {
        if tokio::runtime::Handle::try_current().is_ok() {
            // A start blocks on its own runtimes, which tokio forbids inside the caller's.
            let started = std::thread::spawn(|| Node::start_with(options, extra)).join();
            return started.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        }
        let started = Instant::now();
        // From here on `options.listen` is the address that others see.
        let bound = options.listen;
        if let Some(name) = &extra.cluster.advertise {
            options.listen = addresses::advertised(bound, name).map_err(cluster_error)?;
            extra.allowed_hosts.extend(name.parse().ok().filter(|_| name.parse::<IpAddr>().is_err()));
        }
        listener::check_specific(options.listen)?;
        // Started here, so that its thread has normal priority.
        cluster_base::blocking::runtime();
        // A bad profile is refused before the data directory is touched. The roles may come from a join token.
        let hardware_for = |roles| Hardware::of_node(&options, roles).map_err(|error| profile_error(error, &options));
        let hardware = hardware_for(Roles::ALL)?;
        allow_descriptors();
        let data_dir = DataDir::open(&options.data_dir)?;
        let names = extra.allowed_hosts.iter().map(|name| name.host().to_owned());
        let names: Vec<_> = [options.listen.to_string(), "localhost".to_owned()].into_iter().chain(names).collect();
        let identified = Member::identify(&data_dir, names.clone(), &extra.cluster).map_err(cluster_error)?;
        let hardware = if identified.roles() == Roles::ALL { hardware } else { hardware_for(identified.roles())? };
        hardware.log();
        let limits = &hardware.limits;
        if extra.queries_max_from_profile {
            options.queries_max = limits.queries_max;
        }
        shard::memory::MemoryPool::global().set_limit(limits.memory_bytes);
        let registry = Arc::new(functions());
        let shards = Shards::start_tuned(shard_options(&options, &hardware), hardware.tuning(), registry.clone())?;
        shards.report().iter().for_each(|line| tracing::info!("{line}"));
        let edge_cpus: Vec<usize> = limits.edge_cpus.iter().map(|cpu| cpu as usize).collect();
        let join_nice = extra.join_nice.map_or(crate::runtimes::BULK_NICE, i32::from);
        let runtimes = Runtimes::start_with(shards.count(), limits.network_threads, options.queries_max, &edge_cpus, join_nice)
            .map_err(io_error("start the runtimes"))?;

        let sockets = limits.network_sockets;
        let member = Member::open(identified, &data_dir, (bound, options.listen), &extra.cluster, runtimes.edge(), sockets)
            .map_err(cluster_error)?;
        if member.has_cluster_ports() {
            // A broker stores nothing but its catalog.
            let reserve_bytes = if member.roles() == Roles::BROKER { 0 } else { options.disk_reserve_bytes };
            member.health.watch_disk(data_dir.work(), reserve_bytes.max(DISK_LOW_BYTES)).map_err(io_error("start a thread"))?;
        }
        let ports = Ports::of(&options, &extra, member.roles());
        let controller_socket = ports.controller.bind_tcp(bound)?;
        let broker_socket = ports.broker.bind_tcp(bound)?;
        let postgres_socket = ports.postgres.bind_tcp(bound)?;
        let flight_socket = ports.flight.bind_tcp(bound)?;
        let certificates = security::ClientCertificates::load(&extra.cluster, member.address.ip).map_err(cluster_error)?;
        let quic = quic::bind(&member, ports.quic.required(), &data_dir, &names, &certificates, runtimes.edge(), sockets);
        let (quic_listener, quic_address) = quic.map_err(cluster_error)?.unzip();
        let server_socket = ports.server.bind_tcp(bound)?;
        // Last, so that its default never takes a port that another flag names.
        let grpc_socket = ports.grpc.bind_tcp(bound)?;
        let address = |socket: &Option<TcpListener>| {
            let advertised = |socket: &TcpListener| socket.local_addr().map(|local| SocketAddr::new(options.listen, local.port()));
            socket.as_ref().map(advertised).transpose().map_err(io_error("read the address of a listener"))
        };
        let closed = SocketAddr::new(options.listen, 0);
        let controller_address = address(&controller_socket)?.unwrap_or(closed);
        let broker_address = address(&broker_socket)?.unwrap_or(closed);
        let (postgres_address, flight_address) = (address(&postgres_socket)?, address(&flight_socket)?);
        let (server_address, grpc_address) = (address(&server_socket)?, address(&grpc_socket)?);
        let mut described = extra.cluster.clone();
        described.sku.get_or_insert_with(|| hardware.sku.clone());
        member.register(&described, controller_address.port(), broker_address.port()).map_err(cluster_error)?;
        let (catalog, credentials) = (member.catalog.clone(), member.credentials.as_ref());
        let security =
            security::start(&extra.cluster, member.exposed_ip(), catalog, credentials, &certificates, data_dir.root())
                .map_err(cluster_error)?;
        let name = |preferred| member.instance_name(preferred, controller_address.port(), broker_address.port());

        let mut metrics = Metrics::new();
        metrics.collect(ShardCollector(shards.clone()));
        metrics.collect(FailureCounts::default());
        metrics.collect(cluster_base::invariants::ViolationCounts::default());
        let memory_bytes = limits.memory_bytes;
        let query_memory_bytes = options.query_memory_bytes.unwrap_or(memory_bytes / 4);
        let spill_bytes = options.spill_bytes.unwrap_or(memory_bytes.saturating_mul(2));
        let spill = SpillSpace::new(data_dir.work(), spill_bytes / 2);
        let leaf_limits =
            LeafLimits { queries_max: options.queries_max, query_memory_bytes, memory_bytes, spill: spill.clone() };
        let residency = hardware.residency(options.residency);
        let disk = (&data_dir, options.disk_reserve_bytes.max(DISK_LOW_BYTES));
        let data = DataPlane::start(&member, disk, &shards, residency, leaf_limits, &mut metrics, runtimes.edge());
        data.set_default_throttles(&hardware.profile);
        let control = ControlPlane::start(&member, &data_dir, &data);
        control.register_metrics(&member, &mut metrics);
        let metrics = Arc::new(metrics);
        let shown = |address: SocketAddr| if address == closed { String::new() } else { address.to_string() };
        let cluster_note = "this is one node of a cluster; `gamay cluster status` shows the quorum and the other nodes";
        let facts = NodeFacts {
            name: name(NodeRole::Server),
            controller: shown(controller_address),
            broker: shown(broker_address),
            postgres: postgres_address.map(|address| address.to_string()),
            flight: flight_address.map(|address| address.to_string()),
            started_ms: now_ms(),
            machine: limits.summary(),
            executor: shards.report().join("\n"),
            memory_bytes: limits.memory_bytes,
            notes: limits
                .lines()
                .iter()
                .cloned()
                .chain(member.has_cluster_ports().then(|| cluster_note.to_owned()))
                .collect(),
        };
        let broker = Broker::new(
            BrokerOptions {
                id: name(NodeRole::Broker),
                address: broker_address,
                cursor_bytes_max: usize::try_from(limits.memory_bytes / 16).unwrap_or(usize::MAX),
                timeout: options.query_timeout,
                queries_max: options.queries_max,
                query_memory_bytes,
                spill,
                sort_spill: SpillDisk::new(&data_dir.work().join("queries"), spill_bytes / 2)?,
                memory_bytes: limits.memory_bytes,
                loopback_codec: options.loopback_codec,
            },
            facts,
            registry,
            data.leaves.clone(),
            metrics.clone(),
            runtimes.above().clone(),
        );
        let broker = broker.with_dialect(extra.dialect);
        let broker = if member.has_cluster_ports() { broker.with_health(member.health.clone()) } else { broker };
        control.controller.set_node_dialect(extra.dialect);
        let catalog = Arc::downgrade(&member.catalog);
        let catalog_problem = move || Some(format!("catalog: {}", catalog.upgrade()?.problem()?));
        let broker = Arc::new(broker.with_health_check(move || catalog_problem().or_else(tasks::problem)));
        broker.serve_peers();
        if let Some(path) = &extra.query_log {
            let file = cluster_broker::QueryLogFile::open(path).map_err(io_error("open the file of --query-log"))?;
            broker.log_queries_to(file);
        }
        let minion = control.start_minion(&member, &data, broker.clone());
        let app = AppState(Arc::new(App {
            controller: control.controller.clone(),
            broker: broker.clone(),
            metrics: metrics.clone(),
            bulk: runtimes.bulk().clone(),
            controller_address,
            broker_address,
            limits: BodyLimits { disk_reserve: options.disk_reserve_bytes, ..BodyLimits::default() },
            started: SystemTime::now(),
        }));

        let (stop, stopping) = watch::channel(false);
        let hosts = AllowedHosts::new(options.listen, &extra.allowed_hosts);
        let mut listeners = Vec::new();
        let served = [
            controller_socket.map(|socket| ("controller", socket, control.controller_routes(&member, app.clone()))),
            broker_socket.map(|socket| ("broker", socket, crate::api::router::broker(app.clone()))),
            server_socket.map(|socket| ("server", socket, data.server_routes(app.clone()))),
        ];
        for (role, socket, routes) in served.into_iter().flatten() {
            let (routes, limits) = (routes.layer(minion.clone()), http_limits(memory_bytes));
            let (routes, tls) = security::protect(security.as_ref(), role, routes, &app, &member.link, limits);
            let serving =
                serve::serve_with(socket, hosts.guard(routes), http_limits(memory_bytes), tls, stopping.clone());
            listeners.push((role, runtimes.edge().spawn(listen(role, &stopping, serving))));
        }
        if let Some(socket) = postgres_socket {
            let waiting_max = usize::try_from(limits.memory_bytes / 32).unwrap_or(usize::MAX);
            let serving = Postgres::with_security(broker.clone(), waiting_max, security.clone())
                .spilling_to(data_dir.work())
                .serve(socket, stopping.clone());
            listeners.push(("postgres", runtimes.edge().spawn(listen("postgres", &stopping, serving))));
        }
        if let Some(socket) = flight_socket {
            let serving = flight::serve_with(broker.clone(), socket, security.clone(), stopping.clone());
            listeners.push(("flight", runtimes.edge().spawn(listen("flight", &stopping, serving))));
        }
        if let Some((socket, address)) = grpc_socket.zip(grpc_address) {
            broker.serve_scans(address.port());
            let serving = cluster_doors::pinot::serve(broker.clone(), socket, security.clone(), stopping.clone());
            listeners.push(("grpc", runtimes.edge().spawn(listen("grpc", &stopping, serving))));
        }
        if let Some(listener) = quic_listener {
            let login = security.as_ref().map(|security| security.authenticator.clone());
            let serving = listener.serve(broker.clone(), login, stopping.clone());
            listeners.push(("quic", runtimes.edge().spawn(listen("quic", &stopping, serving))));
        }
        let (swept, sweeping, measuring) = (broker.clone(), stopping.clone(), stopping.clone());
        let sweep = move || sweep_cursors(swept.clone(), sweeping.clone());
        let measure = move || measure_wakeups(metrics.clone(), measuring.clone());
        let mut background = vec![
            runtimes.bulk().spawn(task("cursor-sweeper", &stopping).restart_on_failure(sweep)),
            runtimes.edge().spawn(task("wakeup-meter", &stopping).restart_on_failure(measure)),
        ];
        if let Some(security) = security.clone() {
            let (certificates, broker, stop) = (Arc::new(certificates), broker.clone(), stopping.clone());
            let watch = move || security::watch(security.clone(), certificates.clone(), broker.clone(), stop.clone());
            background.push(runtimes.edge().spawn(task("security", &stopping).restart_on_failure(watch)));
        }
        tracing::info!(
            controller = %shown(controller_address),
            broker = %shown(broker_address),
            took_ms = started.elapsed().as_millis(),
            "ready"
        );
        Ok(Node {
            runtimes,
            stop,
            listeners,
            background,
            member,
            data,
            server_address,
            broker,
            controller_address,
            broker_address,
            postgres_address,
            flight_address,
            quic_address,
            grpc_address,
            secure: security.is_some(),
            _data_dir: data_dir,
        })
    }

    pub(crate) fn url(&self, address: SocketAddr) -> String {
        format!("{}://{address}", if self.secure { "https" } else { "http" })
    }

    /// The open HTTP ports by role.
    pub(crate) fn http_addresses(&self) -> impl Iterator<Item = (&'static str, SocketAddr)> {
        let all = [("controller", self.controller_address), ("broker", self.broker_address)];
        all.into_iter()
            .chain(self.server_address.map(|address| ("server", address)))
            .filter(|(_, address)| address.port() != 0)
    }

    /// The ports that other nodes know this one by, if it has cluster ports.
    pub(crate) fn cluster_ports(&self) -> Option<Vec<(&'static str, u16)>> {
        let own = self.member.address;
        let planes = [("query", own.query), ("control", own.control), ("bulk", own.bulk)];
        let http = self.http_addresses().map(|(role, address)| (role, address.port()));
        self.member.has_cluster_ports().then(|| http.chain(planes).collect())
    }

    pub fn controller_address(&self) -> SocketAddr {
        self.controller_address
    }

    pub fn broker_address(&self) -> SocketAddr {
        self.broker_address
    }

    /// Where clients of PostgreSQL are answered.
    pub fn postgres_address(&self) -> Option<SocketAddr> {
        self.postgres_address
    }

    /// Where clients of Arrow Flight SQL are answered.
    pub fn flight_address(&self) -> Option<SocketAddr> {
        self.flight_address
    }

    /// Answers a query from inside of this process, through the call that the HTTP handlers make. The JSON is the one that a
    /// client of `POST /query` reads.
    pub fn answer(&self, query: QueryRequest) -> Vec<u8> {
        let broker = self.broker.clone();
        let answer = async move {
            let answer = broker.answer(query, cluster_sql::Profile::Mse, None, None).await;
            answer.into_chunks().fold(Vec::new(), |mut json, chunk| {
                json.extend_from_slice(&chunk);
                json
            })
        };
        self.runtimes.edge().block_on(answer)
    }

    /// Finds the plan of a request's body `times` times and binds it; the time that it took.
    pub fn plan_again(&self, body: &[u8], times: u32) -> Result<Duration, String> {
        self.runtimes.edge().block_on(async {
            let started = Instant::now();
            for _ in 0..times {
                let query = QueryRequest::from_json(body).map_err(|e| e.to_string())?;
                self.broker.check_syntax(query).await.map_err(|e| e.to_string())?;
            }
            Ok(started.elapsed())
        })
    }

    /// From here on Ctrl-C and SIGTERM do not end the process but wait for [`Node::wait_for_signal`].
    pub fn watch_signals(&self) -> Result<StopSignals, Error> {
        let _runtime = self.runtimes.edge().enter();
        Ok(StopSignals {
            terminate: signal(SignalKind::terminate()).map_err(io_error("watch for SIGTERM"))?,
            interrupt: signal(SignalKind::interrupt()).map_err(io_error("watch for Ctrl-C"))?,
        })
    }

    /// Waits for Ctrl-C, SIGTERM or the node's removal from its cluster, and returns which it was.
    pub fn wait_for_signal(&self, mut signals: StopSignals) -> &'static str {
        self.runtimes.edge().block_on(async {
            tokio::select! {
                _ = signals.terminate.recv() => "SIGTERM",
                _ = signals.interrupt.recv() => "Ctrl-C",
                () = await_removal(&self.member.link, &self.member.catalog) => "removed",
            }
        })
    }

    /// Takes no new request, lets those in flight end, and closes.
    pub fn stop(mut self) -> Result<(), Error> {
        self.stop.send_replace(true);
        let (listeners, background) = (std::mem::take(&mut self.listeners), std::mem::take(&mut self.background));
        let ended = self.runtimes.edge().block_on(async {
            for (role, listener) in listeners {
                match listener.await {
                    Ok(Ok(())) => {}
                    Ok(Err(error)) => return Err(Error::Listener { role, reason: error.to_string() }),
                    Err(error) => return Err(Error::Listener { role, reason: error.to_string() }),
                }
            }
            for task in background {
                if let Err(error) = task.await {
                    tracing::warn!(%error, "a background task ended badly");
                }
            }
            Ok(())
        });
        if self.member.has_cluster_ports() {
            self.data.drain();
        }
        self.data.stop_consuming();
        drop(self.member);
        self.runtimes.shutdown(Duration::from_secs(5));
        tasks::forget_permanent_failures();
        ended
    }
}

/// A background task that may end once the node stops or is dropped.
fn task(name: &'static str, stop: &watch::Receiver<bool>) -> Task {
    let stop = stop.clone();
    Task::new(name).until(move || *stop.borrow() || stop.has_changed().is_err())
}

/// A listener owns its socket, so only a new process can replace one that has ended.
fn listen<F: Future<Output = io::Result<()>>>(
    role: &'static str,
    stop: &watch::Receiver<bool>,
    serving: F,
) -> impl Future<Output = io::Result<()>> + use<F> {
    let logged = async move { serving.await.inspect_err(|error| tracing::error!(role, %error, "a listener failed")) };
    task(role, stop).exit_on_failure(logged)
}

fn cluster_error(error: anyhow::Error) -> Error {
    let known = error.downcast().map(Error::Catalog).or_else(|error| error.downcast().map(Error::DataDir));
    known.unwrap_or_else(|error| Error::Io { action: "cluster", source: io::Error::other(format!("{error:#}")) })
}

fn io_error(action: &'static str) -> impl FnOnce(io::Error) -> Error {
    move |source| Error::Io { action, source }
}

/// Callers match an unreadable profile as [`Error::File`].
fn profile_error(error: hwprofiles::Error, options: &NodeOptions) -> Error {
    match (error, options.profile.as_ref().map(|path| (path, std::fs::File::open(path)))) {
        (hwprofiles::Error::Toml { reason, .. }, Some((path, Err(unreadable)))) => {
            Error::File { action: "read", path: path.clone(), source: io::Error::new(unreadable.kind(), reason) }
        }
        (error, _) => Error::Profile(error),
    }
}

/// Each streamed segment keeps its file open, and a process has 1,024 descriptors on most systems until it asks for more.
pub(crate) fn allow_descriptors() {
    let limit = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }) {
        tracing::warn!(%error, descriptors = limit.current, "no more descriptors: a node with more streamed segments does not open all");
    }
}

/// Connections scale with memory, and leave most file descriptors to segments.
fn http_limits(memory_bytes: u64) -> serve::Limits {
    let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let connections = (memory_bytes >> 20).clamp(1024, 16_384).min(descriptors / 4);
    serve::Limits { connections: connections as usize, ..serve::Limits::default() }
}

fn shard_options(options: &NodeOptions, hardware: &Hardware) -> ShardOptions {
    let defaults = hardware.shard_options();
    ShardOptions {
        host_name: options.listen.to_string(),
        caller_time: options.caller_time.unwrap_or(defaults.caller_time),
        ..defaults
    }
}

/// Lets go each minute of query results whose time is over.
async fn sweep_cursors(broker: Arc<Broker>, mut stop: watch::Receiver<bool>) {
    while !ended(&mut stop, Duration::from_secs(60)).await {
        broker.cursors().sweep();
    }
}

/// Measures how late the edge runtime wakes up (E-15).
async fn measure_wakeups(metrics: Arc<Metrics>, mut stop: watch::Receiver<bool>) {
    let period = Duration::from_secs(1);
    loop {
        let before = Instant::now();
        if ended(&mut stop, period).await {
            return;
        }
        metrics.wakeup_delay.observe(before.elapsed().saturating_sub(period).as_secs_f64());
    }
}

/// Waits; true when the node stops meanwhile.
async fn ended(stop: &mut watch::Receiver<bool>, wait: Duration) -> bool {
    let stopped = async {
        let _ = stop.wait_for(|stop| *stop).await;
    };
    tokio::time::timeout(wait, stopped).await.is_ok()
}
