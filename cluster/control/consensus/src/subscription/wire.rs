//! The poll and its response: any number of empty frames, a [`Header`], then the chunks of an update.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_base::rpc::Method;
use cluster_catalog::LogPosition;
use cluster_types::{NodeId, NodeRole, Plane, Roles};
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub(super) static POLL: Method = Method { name: "catalog.poll", plane: Plane::Control, callers: Roles::ANY };
/// Asks whether a controller reaches the leader, before a subscriber moves to it.
pub(super) static PROBE: Method = Method { name: "catalog.probe", plane: Plane::Control, callers: Roles::ANY };

#[derive(Serialize, Deserialize)]
pub(super) struct Poll {
    pub position: LogPosition,
    /// The state at that position is a partial copy, which an update can continue.
    pub has_copy: bool,
    /// The poll is not held once the controller has reached this index.
    pub wanted: Option<u64>,
    pub has_last_changes: bool,
    pub heartbeat: Value,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Outcome {
    Served,
    /// The controller is halted, or behind the subscriber.
    Unavailable,
    /// The cluster has turned subscriptions off.
    Disabled,
    Forked,
    Removed,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Header {
    pub outcome: Outcome,
    /// With its term. Set only if the controller reaches it.
    pub leader: Option<(NodeId, u64)>,
    /// The controller has reached a leader within the time for which it holds a poll.
    #[serde(default)]
    pub had_leader: bool,
    pub voters: Vec<NodeId>,
    pub learners: Vec<NodeId>,
    pub held_ms: u64,
    pub heartbeat: Value,
    /// For witnesses. If the poll said that it has some, only the entries that are newer than its position.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_changes: Option<LastChanges>,
}

/// No later than these indexes did a change concern a broker. They let a witness tell a broker that lacks changes of
/// its own tables from one that only lacks other tenants'.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct LastChanges {
    pub of_all: u64,
    pub by_broker: BTreeMap<NodeId, u64>,
}

/// A lease up to this leaves no time to spare, and suits only a fleet that can reconnect all at once.
const SMALL_FLEET_LEASE: Duration = Duration::from_secs(5);

/// A broker's pace is fixed, because a change waits only so long for it to notice that it is behind.
#[derive(Clone, Copy)]
pub(super) struct Pace {
    /// How long a controller holds a poll.
    pub hold: Duration,
    /// How long a subscriber waits for a frame.
    pub silence: Duration,
    /// All subscribers of a controller lose it together. They spread their moves over multiples of this.
    pub spread: Duration,
}

impl Pace {
    pub fn of(roles: Roles, lease: Duration) -> Pace {
        match roles.contains(NodeRole::Broker) {
            true => {
                Pace { hold: Duration::from_millis(500), silence: Duration::from_millis(1_500), spread: Duration::ZERO }
            }
            false => Pace { hold: lease / 5, silence: lease / 2, spread: lease.saturating_sub(SMALL_FLEET_LEASE) / 4 },
        }
    }

    /// The pause after a failed poll. It does not grow: a server may have to pass several dead controllers in a lease.
    pub fn retry_delay(self) -> Duration {
        self.spread.mul_f64(fastrand::f64())
    }

    /// How much longer than a lease a subscriber avoids a controller that failed. `seed` is fixed for each subscriber.
    pub fn return_delay(self, seed: u64) -> Duration {
        self.spread.mul_f64(8.0 * fastrand::Rng::with_seed(seed).f64())
    }

    /// How long a subscriber stays with a controller that has no leader. Mostly that is an election or a busy moment.
    pub fn patience(self) -> Duration {
        self.spread.mul_f64(1.5 + 2.0 * fastrand::f64())
    }
}
