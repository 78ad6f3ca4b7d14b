//! What a broker keeps with a leaf plan that it sends to servers.

use cluster_leaf::protocol::EncodedPlan;
use cluster_types::sync::lock;
use shard::LeafStats;
use shard_plan::LeafPlan;
use shard_plan::leaf::TopGroups;
use std::sync::atomic::{AtomicI32, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

/// A run is small if each server took less CPU time and returned fewer bytes than this.
const SMALL_NANOS: u64 = 400_000;
const SMALL_BYTES: usize = 16 << 10;
/// A server's time includes the time for which it was preempted, so a run that read few values may take this long.
const FEW_VALUES: u64 = 20_000;
const PREEMPTED_NANOS: u64 = 4_000_000;
/// Small runs in a row after which a plan counts as small. One large run among many costs only some of them.
const SMALL_RUNS: i32 = 8;
const CREDIT_MAX: i32 = 64;
const LARGE_RUN_COST: i32 = 16;
const ENCODINGS_MAX: usize = 4;

#[derive(Default)]
pub(super) struct RemotePlan {
    encodings: Mutex<Vec<(Option<TopGroups>, EncodedPlan)>>,
    credit: AtomicI32,
}

impl RemotePlan {
    pub fn of(plan: &LeafPlan) -> Arc<RemotePlan> {
        plan.made.get().unwrap_or_else(|| {
            let new = Arc::<RemotePlan>::default();
            plan.made.keep(new.clone());
            new
        })
    }

    pub fn encoded(&self, plan: &LeafPlan, top: Option<&TopGroups>) -> EncodedPlan {
        let mut encodings = lock(&self.encodings);
        if let Some((_, known)) = encodings.iter().find(|(known, _)| known.as_ref() == top) {
            return known.clone();
        }
        let encoded = EncodedPlan::new(plan, top);
        encodings.truncate(ENCODINGS_MAX - 1);
        encodings.push((top.cloned(), encoded.clone()));
        encoded
    }

    /// A small plan goes to few servers, in batches.
    pub fn is_small(&self) -> bool {
        self.credit.load(Relaxed) >= SMALL_RUNS
    }

    /// Whether its last run was small, but was not yet routed as a small one.
    pub fn is_warming_up(&self) -> bool {
        (1..=SMALL_RUNS).contains(&self.credit.load(Relaxed))
    }

    /// Takes the statistics and the bytes of each response of a run.
    pub fn record<'a>(&self, mut responses: impl Iterator<Item = (&'a LeafStats, usize)>) {
        let is_small = responses.all(|(stats, bytes)| {
            let values = stats.num_entries_scanned_in_filter + stats.num_entries_scanned_post_filter;
            bytes < SMALL_BYTES && stats.cpu_nanos < if values < FEW_VALUES { PREEMPTED_NANOS } else { SMALL_NANOS }
        });
        let changed = |credit: i32| match is_small {
            true => (credit < CREDIT_MAX).then_some(credit + 1),
            false => (credit > 0).then_some((credit - LARGE_RUN_COST).max(0)),
        };
        let _ = self.credit.try_update(Relaxed, Relaxed, changed);
    }

    /// A server gave up on it in a batch, which wastes work.
    pub fn was_too_large(&self) {
        let _ = self.credit.try_update(Relaxed, Relaxed, |credit| Some((credit - CREDIT_MAX / 2).max(-CREDIT_MAX)));
    }
}
