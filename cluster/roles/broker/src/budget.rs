//! A query's memory above the leaves, counted where it is reserved, in the budget that its shards count in (E-17).

use crate::time_slices::{Scheduler, ThreadSlices};
use cluster_auth::Requester;
use cluster_types::sync::lock;
use shard::SpillSpace;
use shard::memory::{Budget, Charge, charge};
use shard::rt::PreemptionPoint;
use shard_plan::memory::{MemoryBudget, ThreadMeter};
use shard_plan::spill::SpillFile;
use std::sync::{Arc, Mutex, Weak};
use std::sync::atomic::AtomicBool;
use std::time::Instant;

#[derive(Debug)]
pub struct QueryBudget {
    query: Arc<Budget>,
    interrupt: Option<(Instant, Arc<AtomicBool>)>,
    /// Threads that run at once share a meter, because one frees what another allocated.
    meter: Mutex<Weak<Budget>>,
    /// With the user's account.
    scheduler: Option<(Arc<Scheduler>, Arc<str>)>,
}

struct Meter {
    budget: Arc<Budget>,
    _charge: Charge,
    slices: Option<ThreadSlices>,
    preemption: PreemptionPoint,
}

impl ThreadMeter for Meter {
    fn bytes(&self) -> usize {
        self.budget.own_bytes() as usize
    }

    fn yield_cpu(&self, is_cancelled: &dyn Fn() -> bool) {
        self.preemption.pass();
        self.slices.iter().for_each(|slices| slices.renew(is_cancelled));
    }

    fn release_cpu(&self) {
        self.slices.iter().for_each(ThreadSlices::release);
    }
}

impl QueryBudget {
    /// Groups that do not fit go to `disk`.
    pub fn new(limit: u64, disk: &Arc<SpillSpace>) -> QueryBudget {
        QueryBudget::over(Budget::with_disk(limit, disk))
    }

    /// Without a disk.
    pub(crate) fn over(query: Arc<Budget>) -> QueryBudget {
        QueryBudget { query, interrupt: None, meter: Mutex::default(), scheduler: None }
    }

    /// Metered threads stop at the deadline or on the flag.
    pub(crate) fn until(self, deadline: Instant, cancelled: Arc<AtomicBool>) -> QueryBudget {
        QueryBudget { interrupt: Some((deadline, cancelled)), ..self }
    }

    /// Metered threads take turns with the user's others.
    pub(crate) fn scheduled(self, scheduler: &Arc<Scheduler>, user: Option<&Requester>) -> QueryBudget {
        QueryBudget { scheduler: user.map(|user| (scheduler.clone(), user.account.clone())), ..self }
    }

    /// For the query's leaves.
    pub fn shared(&self) -> Arc<Budget> {
        self.query.clone()
    }

    /// The most that was held at once.
    pub fn most(&self) -> u64 {
        self.query.most()
    }
}

impl MemoryBudget for QueryBudget {
    fn reserve(&self, bytes: usize) -> shard_plan::Result<()> {
        self.query.hold(bytes as u64, "merge").map_err(|error| {
            if let shard::Error::Plan(node_is_full) = error {
 return node_is_full;
}
            shard_plan::Error::Memory(format!(
                "the query needs more than its {} bytes of memory ({} held, {bytes} more asked for); filter or aggregate more, or \
                 raise --query-memory-mib",
                self.query.limit(),
                self.query.used()
            ))
        })
    }

    fn meter_thread(&self) -> Option<Box<dyn ThreadMeter>> {
        let (deadline, cancelled) = self.interrupt.clone()?;
        let mut shared = lock(&self.meter);
        let budget = shared.upgrade().unwrap_or_else(|| Budget::meter(&self.query).interrupted_by(deadline, cancelled));
        *shared = Arc::downgrade(&budget);
        let slices = self.scheduler.clone().map(|(scheduler, account)| ThreadSlices::new(scheduler, account));
        Some(Box::new(Meter { _charge: charge(Some(budget.clone())), budget, slices, preemption: PreemptionPoint::default() }))
    }

    fn release(&self, bytes: usize) {
        self.query.give_back(bytes as u64);
    }

    fn spill(&self) -> Option<&dyn SpillFile> {
        self.query.spill()
    }

    fn limit(&self) -> usize {
        usize::try_from(self.query.limit()).unwrap_or(usize::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk() -> Arc<SpillSpace> {
        SpillSpace::new(std::env::temp_dir(), 0)
    }

    #[test]
    fn a_budget_ends_and_is_given_back() {
        let budget = QueryBudget::new(100, &disk());
        budget.reserve(60).unwrap();
        assert!(budget.reserve(41).unwrap_err().to_string().contains("100 bytes"));
        budget.reserve(40).unwrap();
        budget.release(100);
        budget.reserve(100).unwrap();
        assert_eq!(budget.most(), 100);
    }

    #[test]
    fn leaves_take_from_the_same_budget() {
        let budget = QueryBudget::new(100, &disk());
        budget.reserve(60).unwrap();
        assert!(Budget::part(&budget.shared()).reserve(41, "group by").is_err());
    }
}
