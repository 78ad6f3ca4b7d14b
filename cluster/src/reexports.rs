//! The role crates under this crate's public paths.

pub use cluster_api as api;
pub use cluster_base::{crash_point, data_dir, metrics, net};
pub use cluster_broker as broker;
pub use cluster_broker::{system, transforms};
pub use cluster_deepstore as deepstore;
pub use cluster_doors as doors;
pub use cluster_ingest::file_push;
pub use cluster_types::{error_chain, segment_value};

/// The controller role, wired to the server of the same process.
pub mod controller {
    pub use cluster_api::one_node::Controller;
    pub use cluster_controller::*;
}

/// The server role, wired to the broker of the same process.
pub mod server {
    pub use cluster_api::one_node::Server;
    pub use cluster_broker::view;
    pub use cluster_server::*;
}
