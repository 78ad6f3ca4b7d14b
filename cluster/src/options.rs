//! What a node is started with.

use crate::api::allowed_hosts::HostName;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::time::Duration;

/// How shards run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum ExecutorChoice {
    /// io_uring if available, otherwise threads; a hardware profile can specify either
    #[default]
    Auto,
    Glommio,
    Threads,
}

/// How segments are held in memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum ResidencyChoice {
    /// Loaded into process memory
    Resident,
    /// Memory-mapped files
    Mapped,
    /// Read from the disk block by block
    Streamed,
}

/// Where a door beside HTTP listens.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum DoorPort {
    #[default]
    Closed,
    /// Here, unless somebody else does.
    IfFree(u16),
    /// Here, or the node does not start; 0 takes a free port.
    At(u16),
}

/// Options of a node. A restart is needed to change any of them.
#[derive(Debug, Clone)]
pub struct NodeOptions {
    /// Where everything is kept.
    pub data_dir: PathBuf,
    /// Address to listen on; only loopback addresses are taken. Default 127.0.0.1.
    pub listen: IpAddr,
    /// Default 9000; 0 takes a free port.
    pub controller_port: u16,
    /// Default 8099; 0 takes a free port.
    pub broker_port: u16,
    /// PostgreSQL's protocol. Default closed; the command line opens 5432.
    pub postgres_port: DoorPort,
    /// Arrow Flight SQL. Default closed; the command line opens 8815.
    pub flight_port: DoorPort,
    /// Shards, 1 to 4,096. Default: one for each usable core.
    pub shards: Option<u32>,
    pub executor: ExecutorChoice,
    /// Default: as the hardware profile says.
    pub residency: Option<ResidencyChoice>,
    /// Bytes that the process may use. Default: the memory limit of its cgroup or of the machine.
    pub memory_bytes: Option<u64>,
    /// Bytes that one query may use. Default: a quarter of the process's.
    pub query_memory_bytes: Option<u64>,
    /// Bytes of the data directory that queries may use for what does not fit their memory: half of them for groups, half for
    /// joins and sorts; 0 is none. Default: twice the process's memory.
    pub spill_bytes: Option<u64>,
    /// Bytes of the data directory's disk that no file that is sent may take. Default 256 MiB.
    pub disk_reserve_bytes: u64,
    /// Time that a query has where neither it nor its table says another. Default 10 s.
    pub query_timeout: Duration,
    /// Queries that run at once; more wait until their time-out and then get error 211. Default 64.
    pub queries_max: usize,
    /// Time that a connection's thread works on a small query itself before shards take it over. Default 60 µs; zero hands
    /// every query to the shards.
    pub caller_time: Option<Duration>,
    /// A hardware profile (TOML). Default: the built-in one that fits best.
    pub profile: Option<PathBuf>,
    /// Encodes and decodes every leaf request and answer, as between two nodes (E-5). For tests.
    pub loopback_codec: bool,
}

impl NodeOptions {
    pub fn new(data_dir: impl Into<PathBuf>) -> NodeOptions {
        NodeOptions {
            data_dir: data_dir.into(),
            listen: IpAddr::V4(Ipv4Addr::LOCALHOST),
            controller_port: 9000,
            broker_port: 8099,
            postgres_port: DoorPort::Closed,
            flight_port: DoorPort::Closed,
            shards: None,
            executor: ExecutorChoice::Auto,
            residency: None,
            memory_bytes: None,
            query_memory_bytes: None,
            spill_bytes: None,
            disk_reserve_bytes: 256 << 20,
            query_timeout: Duration::from_secs(10),
            queries_max: 64,
            caller_time: None,
            profile: None,
            loopback_codec: false,
        }
    }
}

/// Further options, for [`crate::node::Node::start_with`]. Start from `default()`: later versions add fields.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct ExtraOptions {
    /// Names that HTTP clients may use besides `localhost`, loopback addresses and the listen address.
    pub allowed_hosts: Vec<HostName>,
    pub(crate) quic_port: Option<u16>,
    pub(crate) grpc_port: crate::ports::Rule,
    pub(crate) dialect: cluster_types::Dialect,
    pub(crate) join_nice: Option<u8>,
    /// Replaces [`NodeOptions::queries_max`] with the hardware profile's default.
    pub(crate) queries_max_from_profile: bool,
    pub(crate) query_log: Option<PathBuf>,
    pub(crate) cluster: crate::roles::ClusterOptions,
}
