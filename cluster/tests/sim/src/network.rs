//! Decides when, and how often, a message arrives. Times are virtual milliseconds.

use std::collections::BTreeMap;

use cluster_types::NodeId;
use fastrand::Rng;

#[derive(Default)]
pub struct Network {
    /// When each cut direction works again.
    pub cut_until: BTreeMap<(NodeId, NodeId), u64>,
    /// Until then messages are dropped, repeated and delayed past their timeouts.
    pub unreliable_until: u64,
}

impl Network {
    pub fn passes(&self, from: NodeId, to: NodeId, now: u64) -> bool {
        self.cut_until.get(&(from, to)).is_none_or(|until| *until <= now)
    }

    pub fn delays(&self, from: NodeId, to: NodeId, now: u64, rng: &mut Rng) -> Vec<u64> {
        if !self.passes(from, to, now) {
            return Vec::new();
        }
        if now >= self.unreliable_until {
            return vec![rng.u64(1..6)];
        }
        match rng.u8(..20) {
            0..3 => Vec::new(),
            3 => vec![rng.u64(1..5_000)],
            4..7 => vec![rng.u64(1..50), rng.u64(1..5_000)],
            _ => vec![rng.u64(1..150)],
        }
    }
}
