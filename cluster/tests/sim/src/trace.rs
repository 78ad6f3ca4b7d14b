//! What a run did, and how it can fail.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::hash::{DefaultHasher, Hash, Hasher};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Invariant {
    /// A published segment always has an intact copy, and only a tombstone or a release deletes one.
    NoSegmentLost,
    /// A result covers exactly one table version, or names what it lacks.
    CompleteOrFlagged,
    /// Replicas never share a host, no step lowers their zone spread, and a poor spread is reported.
    ReplicaSpread,
    /// No step leaves a visible segment without a replica that has loaded it.
    ReplicaAvailable,
    /// No step makes a segment depend on one zone, and a zone that is reported safe to lose is.
    SurvivesZoneLoss,
    /// A change is acknowledged only once a quorum has it on disk, and is never lost.
    DurableBeforeAcknowledged,
    ServesWithoutControllers,
    /// One leader per term, one state per index, no stale barrier, no rejected command applied.
    Consistency,
    /// Nodes restart, and the cluster recovers once the faults end.
    Liveness,
}

pub type Checked<T = ()> = Result<T, (Invariant, String)>;

macro_rules! ensure {
    ($holds:expr, $invariant:ident, $($message:tt)+) => {
        if !$holds {
            return Err(($crate::trace::Invariant::$invariant, format!($($message)+)));
        }
    };
}
pub(crate) use ensure;

pub struct Trace {
    hasher: DefaultHasher,
    verbose: bool,
    /// How often each named situation occurred.
    pub reached: BTreeMap<&'static str, u64>,
}

impl Trace {
    pub fn new() -> Trace {
        let verbose = std::env::var_os("GAMAY_SIM_TRACE").is_some();
        Trace { hasher: DefaultHasher::new(), verbose, reached: BTreeMap::new() }
    }

    pub fn mix(&mut self, value: impl Hash) {
        value.hash(&mut self.hasher);
    }

    pub fn note(&mut self, now: u64, what: &'static str, detail: impl Hash + Debug) {
        if self.verbose {
            println!("{now:>7} {what} {detail:?}");
        }
        self.mix((now, what, detail));
        *self.reached.entry(what).or_default() += 1;
    }

    pub fn digest(&self) -> u64 {
        self.hasher.finish()
    }
}
