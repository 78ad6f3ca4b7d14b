//! `gamay start`: a node in the foreground.

use crate::api::allowed_hosts::HostName;
use crate::node::{Node, StopSignals};
use crate::options::{DoorPort, ExecutorChoice, ExtraOptions, NodeOptions, ResidencyChoice};
use crate::ports::Rule;
use crate::roles::ClusterOptions;
use anyhow::{Context, Result};
use std::net::IpAddr;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::PathBuf;
use std::time::Duration;

/// Start a node and serve until Ctrl-C or SIGTERM
#[derive(Debug, clap::Args)]
pub struct StartArgs {
    /// Data directory; created if missing
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// TOML file with flags of this command, such as zone = "a"; the command line overrides it
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Check the flags, profile, files and ports on this host, and exit; safe beside the running node
    #[arg(long, visible_alias = "dry-run")]
    check: bool,
    /// Print the result of --check as JSON
    #[arg(long, requires = "check")]
    json: bool,
    #[command(flatten)]
    node: NodeArgs,
    #[command(flatten)]
    cluster: ClusterOptions,
}

/// What `start` and `quickstart` share.
#[derive(Debug, clap::Args)]
pub struct NodeArgs {
    /// Address to listen on; any but a loopback address turns on TLS and login
    #[arg(long, default_value = "127.0.0.1", value_name = "ADDRESS")]
    pub(super) listen: IpAddr,
    /// Controller port; 0 picks a free port
    #[arg(long, default_value_t = 9000, value_name = "PORT")]
    pub(super) controller_port: u16,
    /// Broker port; 0 picks a free port
    #[arg(long, default_value_t = 8099, value_name = "PORT")]
    pub(super) broker_port: u16,
    /// PostgreSQL protocol port; 0 picks a free port (default: 5432, if it is free)
    #[arg(long, value_name = "PORT")]
    postgres_port: Option<u16>,
    /// Arrow Flight SQL port; 0 picks a free port (default: 8815, if it is free)
    #[arg(long, value_name = "PORT")]
    flight_port: Option<u16>,
    /// UDP port of the QUIC query protocol, usually the same number as --broker-port; 0 picks a free port (default: off)
    #[arg(long, value_name = "PORT")]
    quic_port: Option<u16>,
    /// A server's gRPC port for Trino and Spark; 0 picks a free port (default: 8090, or a free port if that is taken)
    #[arg(long, value_name = "PORT")]
    grpc_port: Option<u16>,
    /// Number of shards (default: one per usable core)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=4096))]
    shards: Option<u32>,
    /// Shard executor
    #[arg(long, value_enum, default_value_t)]
    executor: ExecutorChoice,
    /// How segments are accessed (default: from the hardware profile)
    #[arg(long, value_enum)]
    residency: Option<ResidencyChoice>,
    /// Process memory limit in MiB (default: the profile's share, usually 80%, of the cgroup's or machine's memory)
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u64).range(64..))]
    memory_mib: Option<u64>,
    /// Memory limit per query in MiB (default: a quarter of the process limit)
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u64).range(1..))]
    query_memory_mib: Option<u64>,
    /// Spill space in MiB, half for aggregations and half for joins and sorts; 0 disables spilling (default: twice the
    /// process memory limit)
    #[arg(long, value_name = "MIB")]
    spill_mib: Option<u64>,
    /// Disk space to keep free, in MiB; a load that would use it is refused before it starts
    #[arg(long, value_name = "MIB", default_value_t = 256)]
    disk_reserve_mib: u64,
    /// Default query timeout in milliseconds
    #[arg(long, default_value_t = 10_000, value_name = "MS", value_parser = clap::value_parser!(u64).range(1..))]
    query_timeout_ms: u64,
    /// Default dialect of queries and new tables: gamay or pinot; the cluster config gamay.dialect overrides it
    #[arg(long, default_value = "gamay", value_name = "NAME")]
    dialect: cluster_types::Dialect,
    /// Nice value, 0 to 19, of the threads that run joins, windows and subqueries; lower it on a shared host
    #[arg(long, default_value_t = 15, value_name = "N", value_parser = clap::value_parser!(u8).range(..20))]
    join_nice: u8,
    /// Maximum number of concurrent queries; further queries wait (default: 64, or more with a derived profile)
    #[arg(long, value_name = "N")]
    queries_max: Option<usize>,
    /// Append a JSON line for each query, without its literals; at 256 MiB the file is renamed to FILE.1
    #[arg(long, value_name = "FILE")]
    query_log: Option<PathBuf>,
    /// Microseconds for which a network thread runs a query before handing it to the shards; 0 always hands it over
    #[arg(long, value_name = "MICROS", value_parser = clap::value_parser!(u64).range(..=10_000))]
    caller_micros: Option<u64>,
    /// Hardware profile: a TOML file or a name from `gamay profile list` (default: see `gamay profile show`)
    #[arg(long, value_name = "FILE")]
    profile: Option<PathBuf>,
    /// Host names that HTTP clients may use besides localhost and the listen address, such as a proxy's
    #[arg(long, value_delimiter = ',', value_name = "NAME[:PORT],...")]
    allowed_host: Vec<HostName>,
    /// Encode and decode what brokers and servers say to each other, as between two nodes (a test aid)
    #[arg(long, hide = true)]
    loopback_codec: bool,
}

impl NodeArgs {
    pub(super) fn start(self, data_dir: PathBuf) -> Result<Node> {
        self.start_member(data_dir, ClusterOptions::default())
    }

    fn start_member(self, data_dir: PathBuf, cluster: ClusterOptions) -> Result<Node> {
        let extra = self.extra(cluster);
        Node::start_with(self.options(data_dir), extra).context("the node does not start")
    }

    fn extra(&self, cluster: ClusterOptions) -> ExtraOptions {
        ExtraOptions {
            allowed_hosts: self.allowed_host.clone(),
            quic_port: self.quic_port,
            grpc_port: self.grpc_port.map_or(Rule::Preferred(8090), Rule::Required),
            dialect: self.dialect,
            join_nice: Some(self.join_nice),
            query_log: self.query_log.clone(),
            queries_max_from_profile: self.queries_max.is_none(),
            cluster,
        }
    }

    pub fn options(self, data_dir: PathBuf) -> NodeOptions {
        NodeOptions {
            data_dir,
            listen: self.listen,
            controller_port: self.controller_port,
            broker_port: self.broker_port,
            postgres_port: self.postgres_port.map_or(DoorPort::IfFree(5432), DoorPort::At),
            flight_port: self.flight_port.map_or(DoorPort::IfFree(8815), DoorPort::At),
            shards: self.shards,
            executor: self.executor,
            residency: self.residency,
            memory_bytes: self.memory_mib.map(|mib| mib << 20),
            query_memory_bytes: self.query_memory_mib.map(|mib| mib << 20),
            spill_bytes: self.spill_mib.map(|mib| mib << 20),
            disk_reserve_bytes: self.disk_reserve_mib << 20,
            query_timeout: Duration::from_millis(self.query_timeout_ms),
            queries_max: self.queries_max.unwrap_or(64).max(1),
            caller_time: self.caller_micros.map(Duration::from_micros),
            profile: self.profile,
            loopback_codec: self.loopback_codec,
        }
    }
}

pub fn run(args: StartArgs) -> Result<()> {
    anyhow::ensure!(args.config.is_none(), "--config is read by the `gamay` command only");
    run_with_flags(args, toml::Table::new())
}

/// A cluster member saves `flags` for its next start.
pub(super) fn run_with_flags(args: StartArgs, flags: toml::Table) -> Result<()> {
    if args.check {
        return check(args);
    }
    let node = args.node.start_member(args.data_dir.clone(), args.cluster)?;
    if let Some(ports) = node.cluster_ports() {
        super::start_flags::save(&args.data_dir, flags, &ports)?;
    }
    // Whoever hears that the node is ready may stop it at once.
    let signals = node.watch_signals()?;
    node.http_addresses().for_each(|(role, address)| println!("{role:<10} {}", node.url(address)));
    print_doors(&node);
    println!("ready");
    tell_service_manager("READY=1");
    serve(node, signals)
}

fn check(args: StartArgs) -> Result<()> {
    let extra = args.node.extra(args.cluster);
    let checked = super::start_flags::check_deep_store(&args.data_dir, extra.cluster.deep_store.as_deref())
        .and_then(|()| crate::preflight::check(&args.node.options(args.data_dir), &extra));
    match &checked {
        Ok(notes) if args.json => println!("{:#}", serde_json::json!({"ok": true, "notes": notes})),
        Ok(notes) => println!("{}\nok", notes.join("\n")),
        Err(error) if args.json => println!("{:#}", serde_json::json!({"ok": false, "error": super::chain(error)})),
        Err(_) => {}
    }
    checked.map(drop).context("the node would not start")
}

/// The doors beside HTTP that are open.
pub fn print_doors(node: &Node) {
    if let Some(address) = node.quic_address {
        println!("quic       quic://{address}");
    }
    if let Some(address) = node.postgres_address() {
        println!("postgres   postgresql://{address}/gamay");
        println!("bi tools   postgresql://{address}/{}", cluster_doors::POSTGRES_DATABASE);
    }
    if let Some(address) = node.flight_address() {
        println!("flight sql {}://{address}", if node.secure { "grpc+tls" } else { "grpc" });
    }
    if let Some(address) = node.grpc_address {
        println!("pinot grpc {address}");
    }
}

/// Tells systemd what a node does, where it started it and waits to hear (sd_notify(3)).
fn tell_service_manager(state: &str) {
    let Some(name) = std::env::var_os("NOTIFY_SOCKET") else { return };
    let address = match name.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(&name),
    };
    let sent = address.and_then(|address| UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address));
    if let Err(error) = sent {
        tracing::warn!(%error, "the service manager does not listen");
    }
}

/// Serves until a signal, then stops cleanly.
pub fn serve(node: Node, signals: StopSignals) -> Result<()> {
    let signal = node.wait_for_signal(signals);
    eprintln!("{signal}: stopping");
    tell_service_manager("STOPPING=1");
    node.stop().context("the node does not stop cleanly")
}
