//! What a node knows of another one. Pure.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use cluster_catalog::LogPosition;
use cluster_types::{NodeAddress, NodeId};
use serde::{Deserialize, Serialize};

use crate::Problem;
use crate::boot::Boot;

/// A heartbeat is outdated after this long.
const SILENCE: Duration = Duration::from_millis(2_500);
/// A port is blocked once it has failed for this long while heartbeats were answered.
const BLOCKED_AFTER: Duration = Duration::from_secs(5);
/// Longer than the slowest pace of heartbeats.
const LATELY: Duration = Duration::from_secs(15);

/// The planes that heartbeats do not use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Port {
    Query,
    Bulk,
}

impl Port {
    pub fn number(self, address: NodeAddress) -> u16 {
        if self == Port::Query { address.query } else { address.bulk }
    }
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Port::Query { "query" } else { "bulk" })
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Heartbeat {
    pub position: LogPosition,
    /// The host's own clock.
    pub clock_ms: i64,
    pub cluster_time_ms: i64,
    /// A controller knows the leader. Another node has just heard from such a controller.
    pub has_leader: bool,
    /// Its catalog cannot be trusted, so its position means nothing.
    pub halted: bool,
    pub problems: Vec<Problem>,
    pub blocked: Vec<(NodeId, Port)>,
    /// With subscriptions: the nodes whose pings fail, so that the other controllers check them too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failing: Vec<NodeId>,
    pub boot: Option<Boot>,
    /// The caller's start with the highest count that the sender has seen.
    pub caller_boot: Option<Boot>,
}

/// Times are those at which calls were sent, so that a response which waited out a pause does not count as new.
#[derive(Default)]
pub(crate) struct Peer {
    pub heard: Option<Instant>,
    /// The start of the latest run of answered heartbeats.
    heard_since: Option<Instant>,
    /// `None` for a version without heartbeats.
    pub heartbeat: Option<Heartbeat>,
    /// The first start that was seen with the highest count.
    pub highest_boot: Option<Boot>,
    /// For each probed port, the time since which it fails.
    ports: BTreeMap<Port, Option<Instant>>,
}

impl Peer {
    pub fn record_heartbeat(&mut self, sent: Instant, heartbeat: Option<Heartbeat>) {
        if !self.is_heard(sent) {
            self.heard_since = Some(sent);
        }
        let boot = heartbeat.as_ref().and_then(|heartbeat| heartbeat.boot);
        if boot.map(|boot| boot.count) > self.highest_boot.map(|boot| boot.count) {
            self.highest_boot = boot;
        }
        (self.heard, self.heartbeat) = (Some(sent), heartbeat);
    }

    pub fn record_ping(&mut self, port: Port, sent: Instant, answered: bool) {
        let failing_since = self.ports.entry(port).or_default();
        *failing_since = (!answered).then(|| failing_since.unwrap_or(sent));
    }

    pub fn is_heard(&self, now: Instant) -> bool {
        self.heard.is_some_and(|heard| now < heard + SILENCE)
    }

    pub fn was_heard_lately(&self, now: Instant) -> bool {
        self.heard.is_some_and(|heard| now < heard + LATELY)
    }

    pub fn recent(&self, now: Instant) -> Option<&Heartbeat> {
        self.heartbeat.as_ref().filter(|_| self.is_heard(now))
    }

    pub fn is_failing(&self, port: Port) -> bool {
        matches!(self.ports.get(&port), Some(Some(_)))
    }

    pub fn is_answering(&self, port: Port) -> bool {
        matches!(self.ports.get(&port), Some(None))
    }

    /// A node that has stopped is not blocked: its heartbeats end too.
    pub fn is_blocked(&self, port: Port, now: Instant) -> bool {
        let Some(Some(failing_since)) = self.ports.get(&port) else { return false };
        let since = self.heard_since.map_or(*failing_since, |heard_since| heard_since.max(*failing_since));
        self.is_heard(now) && self.heard >= Some(since + BLOCKED_AFTER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_blocked_only_while_heartbeats_go_on() {
        let (start, mut peer) = (Instant::now(), Peer::default());
        let at = |seconds| start + Duration::from_secs(seconds);
        peer.record_heartbeat(at(0), None);
        peer.record_ping(Port::Bulk, at(0), false);
        assert!((0..10).all(|second| !peer.is_blocked(Port::Bulk, at(second))), "it has stopped");

        for second in 10..=15 {
            peer.record_heartbeat(at(second), None);
            assert_eq!(peer.is_blocked(Port::Bulk, at(second)), second == 15);
        }
        assert!(!peer.is_blocked(Port::Query, at(15)));
        peer.record_ping(Port::Bulk, at(15), true);
        assert!(!peer.is_blocked(Port::Bulk, at(15)));
    }
}
