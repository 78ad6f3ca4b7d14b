//! The resources and limits of one running query.

use crate::error::{Result, SqlError};
use crate::spill::SpillDisk;
use cluster_types::ErrorCode;
use shard_plan::Registry;
use shard_plan::memory::{MemoryBudget, Unlimited};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

/// What an execution needs besides the plan.
#[derive(Clone)]
pub struct ExecuteContext {
    pub registry: Arc<Registry>,
    /// Its blocking threads run what is above the leaves and large reduces, a query each (E-15).
    pub threads: tokio::runtime::Handle,
    /// The query's memory.
    pub budget: Arc<dyn MemoryBudget>,
    /// Raised from outside to stop the query.
    pub cancel: Arc<AtomicBool>,
    pub deadline: Option<Instant>,
    /// For what does not fit the budget.
    pub disk: SpillDisk,
    /// Whether [`crate::QueryResult::operators`] is wanted.
    pub measured: bool,
}

impl ExecuteContext {
    /// No limits, no disk, and operators are reported.
    pub fn new(registry: Arc<Registry>, threads: tokio::runtime::Handle) -> Result<ExecuteContext> {
        let (budget, disk) = (Arc::new(Unlimited), SpillDisk::none()?);
        Ok(ExecuteContext { registry, threads, budget, cancel: Arc::default(), deadline: None, disk, measured: true })
    }

    pub(crate) fn check(&self) -> Result<()> {
        if self.cancel.load(Ordering::Relaxed) {
            return Err(SqlError::new(ErrorCode::QueryCancellation, "the query was cancelled"));
        }
        if self.deadline.is_some_and(|d| Instant::now() >= d) {
            return Err(SqlError::new(ErrorCode::ExecutionTimeout, "the query ran past its timeout (timeoutMs)"));
        }
        Ok(())
    }
}

impl fmt::Debug for ExecuteContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ExecuteContext")
            .field("cancel", &self.cancel)
            .field("deadline", &self.deadline)
            .finish_non_exhaustive()
    }
}
