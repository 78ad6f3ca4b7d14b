//! How a node takes part, and the protocol's timing.

use std::ops::Range;
use std::time::Duration;

use cluster_types::{ClusterId, NodeId, Roles};

pub(super) const TICKS_PER_SECOND: u64 = 10;
pub const TICK: Duration = Duration::from_millis(1000 / TICKS_PER_SECOND);
pub(super) const HEARTBEAT_TICKS: usize = 2;
/// A follower stands for election after a silence drawn from this range.
pub(super) const ELECTION_TICKS: Range<usize> = 12..20;
/// Entries in one message, unless a single entry is larger.
pub(super) const MESSAGE_BYTES_MAX: u64 = 1 << 20;

/// `seeds` are controllers to ask in addition to those in the saved state.
#[derive(Debug, Clone)]
pub enum Mode {
    /// A controller that founds a cluster if its directory is empty. An existing catalog keeps its cluster id.
    Bootstrap { cluster: ClusterId },
    /// A controller of an existing cluster.
    Join { cluster: ClusterId, seeds: Vec<NodeId> },
    /// A broker or server.
    Subscribe { cluster: ClusterId, seeds: Vec<NodeId> },
}

impl Mode {
    pub(crate) fn cluster(&self) -> ClusterId {
        let (Mode::Bootstrap { cluster } | Mode::Join { cluster, .. } | Mode::Subscribe { cluster, .. }) = self;
        *cluster
    }

    pub(crate) fn seeds(&self) -> &[NodeId] {
        match self {
            Mode::Bootstrap { .. } => &[],
            Mode::Join { seeds, .. } | Mode::Subscribe { seeds, .. } => seeds,
        }
    }

    pub(crate) fn is_controller(&self) -> bool {
        !matches!(self, Mode::Subscribe { .. })
    }
}

#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Config {
    pub node: NodeId,
    pub mode: Mode,
    /// The source of election timeouts and request ids. Must differ at each start.
    pub seed: u64,
    /// Entries between snapshots. A tenth as many stay in memory after one, for nodes that lag a little.
    pub snapshot_every: u64,
    /// Bytes of a snapshot in one response.
    pub chunk_bytes: u64,
    /// Those in the node's certificate. They set the pace of its subscription.
    pub roles: Roles,
    /// Subscribes at once, instead of waiting for a controller to say so.
    pub subscribes: bool,
}

impl Config {
    pub fn new(node: NodeId, mode: Mode, seed: u64) -> Config {
        Config {
            node,
            mode,
            seed,
            snapshot_every: 10_000,
            chunk_bytes: 1 << 20,
            roles: Roles::SERVER,
            subscribes: false,
        }
    }
}
