//! DataFusion's memory pool as a view of the query's budget (E-17).

use crate::error::external;
use crate::functions::batch_memory::{buffer_divisor, record_buffer};
use datafusion::common::Result as DfResult;
use datafusion::error::DataFusionError;
use datafusion::execution::memory_pool::{MemoryPool, MemoryReservation};
use shard_plan::memory::MemoryBudget;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

#[derive(Debug)]
pub struct BudgetPool {
    budget: Arc<dyn MemoryBudget>,
    /// Of the budget, for an operator that goes to disk before it has all of it.
    limit: usize,
    reserved: AtomicUsize,
    /// Growth that DataFusion did not ask for in advance and the budget refused: held, not charged.
    uncharged: AtomicUsize,
}

impl BudgetPool {
    pub fn new(budget: Arc<dyn MemoryBudget>) -> BudgetPool {
        BudgetPool::part(budget, usize::MAX)
    }

    pub fn part(budget: Arc<dyn MemoryBudget>, limit: usize) -> BudgetPool {
        BudgetPool { budget, limit, reserved: AtomicUsize::new(0), uncharged: AtomicUsize::new(0) }
    }
}

impl fmt::Display for BudgetPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the query's budget ({} bytes held)", self.reserved())
    }
}

impl MemoryPool for BudgetPool {
    fn name(&self) -> &str {
        "budget"
    }

    fn grow(&self, _reservation: &MemoryReservation, additional: usize) {
        self.reserved.fetch_add(additional, Ordering::Relaxed);
        if self.budget.reserve(additional).is_err() {
            self.uncharged.fetch_add(additional, Ordering::Relaxed);
        }
    }

    fn shrink(&self, _reservation: &MemoryReservation, shrink: usize) {
        self.reserved.fetch_sub(shrink, Ordering::Relaxed);
        let mut free = shrink;
        // What was never charged is given back first.
        let _ = self.uncharged.try_update(Ordering::Relaxed, Ordering::Relaxed, |held| {
            free = shrink - held.min(shrink);
            Some(held - held.min(shrink))
        });
        if free > 0 {
            self.budget.release(free);
        }
    }

    fn try_grow(&self, reservation: &MemoryReservation, additional: usize) -> DfResult<()> {
        let (operator, wanted) = (reservation.consumer(), reservation.size().saturating_add(additional));
        let is_aggregation = operator.name().contains("AggregateStream");
        let spills = operator.name().starts_with("ExternalSorter") || (is_aggregation && operator.can_spill());
        if spills || operator.name().starts_with("HashJoinInput") {
            record_buffer(wanted);
        }
        // The first batch is exempt, because there is nothing to spill yet.
        if spills && buffer_divisor() > 1 && reservation.size() > 0 {
            check_share(wanted, self.limit.min(self.budget.limit()) / buffer_divisor())?;
        }
        check_share(self.reserved().saturating_add(additional), self.limit)?;
        self.budget.reserve(additional).map_err(|error| match error {
            // An aggregation spills on this error only. A nested loop join would too, with wrong results.
            shard_plan::Error::Memory(message) if is_aggregation => DataFusionError::ResourcesExhausted(message),
            error => external(error),
        })?;
        self.reserved.fetch_add(additional, Ordering::Relaxed);
        Ok(())
    }

    fn reserved(&self) -> usize {
        self.reserved.load(Ordering::Relaxed)
    }
}

fn check_share(bytes: usize, share: usize) -> DfResult<()> {
    if bytes <= share {
        return Ok(());
    }
    Err(DataFusionError::ResourcesExhausted(format!(
        "an operator needs more than its {share} bytes of the query's memory; raise --query-memory-mib"
    )))
}
