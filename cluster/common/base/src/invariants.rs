//! Invariants that release builds check too. The caller stops the operation that would break one.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Invariant {
    /// All nodes have prefixes of one log, and the leader has all of it.
    History,
    /// The same log leads to the same catalog.
    StateDigest,
    /// Each start of a node has a higher boot count than the one before.
    BootCount,
    /// No file of a visible segment is deleted.
    Deletion,
}

/// In the order of [`Invariant`].
const NAMES: [&str; 4] = ["history", "state_digest", "boot_count", "deletion"];
static COUNTS: [AtomicU64; NAMES.len()] = [const { AtomicU64::new(0) }; NAMES.len()];

impl Invariant {
    /// Logs and counts a violation.
    pub fn violated(self, detail: impl fmt::Display) {
        tracing::error!(invariant = NAMES[self as usize], %detail, "an invariant is violated");
        COUNTS[self as usize].fetch_add(1, Ordering::Relaxed);
    }
}

/// Collects the counter `invariant_violations`.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct ViolationCounts;

impl Collector for ViolationCounts {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Operations that were stopped because an invariant did not hold";
        let mut family = encoder.encode_descriptor("invariant_violations", help, None, MetricType::Counter)?;
        for (name, count) in NAMES.iter().zip(&COUNTS) {
            ConstCounter::new(count.load(Ordering::Relaxed)).encode(family.encode_family(&[("invariant", *name)])?)?;
        }
        Ok(())
    }
}
