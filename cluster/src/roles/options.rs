//! The flags that make a node a member of a larger cluster.

use cluster_catalog::topology::{ControllerMode, WEIGHT_MAX};
use cluster_controller::join::parse_label;
use cluster_transport::JoinToken;
use cluster_types::Roles;

// Any of these opens the cluster ports.
#[derive(Debug, Clone, Default, PartialEq, clap::Args)]
#[command(next_help_heading = "Cluster options")]
pub(crate) struct ClusterOptions {
    /// Availability zone of this node; lets other nodes join
    #[arg(long, value_name = "NAME", value_parser = parse_label)]
    pub zone: Option<String>,
    /// Join a cluster with a token from `gamay cluster token`; needed on the first start only
    #[arg(long, value_name = "TOKEN", env = "GAMAY_JOIN_TOKEN", hide_env_values = true)]
    pub join: Option<JoinToken>,
    /// Address or DNS name at which clients and other nodes reach this one; needed with --listen 0.0.0.0 (default: the listen address)
    #[arg(long, value_name = "HOST")]
    pub advertise: Option<String>,
    /// Up to 16 control addresses or DNS names of controllers, tried when the saved addresses do not respond (default port: 8095)
    #[arg(long, value_name = "HOST[:PORT],...", value_delimiter = ',', value_parser = super::addresses::parse_seed)]
    pub seeds: Vec<String>,
    /// Any of controller, broker, server and minion, fixed at the first start (default: those of the token, or all)
    #[arg(long, value_name = "ROLE,...")]
    pub roles: Option<Roles>,
    /// Nodes with the same host id never hold two replicas of a segment (default: the advertised address)
    #[arg(long, value_name = "NAME", value_parser = parse_label)]
    pub host_id: Option<String>,
    /// Hardware type, by which tenants can select nodes (default: the name of the given or best-matching profile)
    #[arg(long, value_name = "NAME", value_parser = parse_label)]
    pub sku: Option<String>,
    /// A server's share of the segments, relative to others (default: 100)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=i64::from(WEIGHT_MAX)))]
    pub weight: Option<u32>,
    /// Tenant tags at the first start, such as sales_OFFLINE (default: those of DefaultTenant)
    #[arg(long, value_name = "TAG,...", value_delimiter = ',', value_parser = parse_label)]
    pub tags: Vec<String>,
    /// dual, pinot-only or helix-only (default: dual)
    #[arg(long, value_name = "MODE")]
    pub controller_mode: Option<ControllerMode>,
    /// Shared deep store of the cluster: file:///PATH, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX;
    /// set it once, on a controller
    #[arg(long, value_name = "URL")]
    pub deep_store: Option<String>,
    /// Require TLS and login on a loopback address too; this cannot be undone
    #[arg(long)]
    pub secure: bool,
    /// PEM certificate chain for the client ports, read again when it changes; turns on TLS and login like --secure
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    pub tls_cert: Option<std::path::PathBuf>,
    /// The unencrypted PEM key of --tls-cert
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_key: Option<std::path::PathBuf>,
    /// On a controller: replace the user `admin` and write its new credentials to the data directory
    #[arg(long)]
    pub reset_admin: bool,
    /// UDP port for queries between nodes (default: 8098, or a free port if that is taken)
    #[arg(long, value_name = "PORT")]
    pub query_port: Option<u16>,
    /// UDP port for Raft, heartbeats and joining (default: 8095, or a free port if that is taken)
    #[arg(long, value_name = "PORT")]
    pub control_port: Option<u16>,
    /// UDP port for segments and snapshots (default: 8096, or a free port if that is taken)
    #[arg(long, value_name = "PORT")]
    pub bulk_port: Option<u16>,
    /// HTTP port for health and metrics of a node that is only a server or minion (default: 8097, or a free port if that is taken)
    #[arg(long, value_name = "PORT")]
    pub server_port: Option<u16>,
}
