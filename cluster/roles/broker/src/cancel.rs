//! Cancels a query whichever of its phases it is in, and between them.

use crate::Broker;
use crate::running::{Cancel, Guard};
use cluster_sql::{Plan, SqlError};
use cluster_types::ErrorCode;
use cluster_types::sync::lock;
use shard::CancelToken;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};

/// The cancel flags of one phase, such as planning or execution.
#[derive(Debug, Default)]
pub(crate) struct QueryCancel {
    pub shards: CancelToken,
    pub above: Arc<AtomicBool>,
    /// Wakes the broker, which lets go of what runs.
    pub told: tokio::sync::Notify,
    pub budget: OnceLock<Weak<shard::memory::Budget>>,
}

impl Cancel for QueryCancel {
    fn cancel(&self) {
        self.shards.cancel();
        self.above.store(true, Ordering::Relaxed);
        self.told.notify_one();
    }

    fn memory_bytes(&self) -> u64 {
        self.budget.get().and_then(|budget| budget.upgrade()).map_or(0, |budget| budget.used())
    }
}

/// Passes a cancel on to the current phase, and remembers it for the next.
#[derive(Default)]
struct Phases(Mutex<(bool, Option<Arc<QueryCancel>>)>);

impl Phases {
    fn begin(&self) -> Result<Phase, SqlError> {
        let (is_cancelled, current) = &mut *lock(&self.0);
        if *is_cancelled {
            return Err(SqlError::new(ErrorCode::QueryCancellation, "the query was cancelled"));
        }
        Ok(Phase { flags: current.insert(Arc::default()).clone(), is_finished: false })
    }
}

impl Cancel for Phases {
    fn cancel(&self) {
        let (is_cancelled, current) = &mut *lock(&self.0);
        *is_cancelled = true;
        current.iter().for_each(|phase| phase.cancel());
    }

    fn memory_bytes(&self) -> u64 {
        lock(&self.0).1.as_ref().map_or(0, |phase| phase.memory_bytes())
    }
}

/// Dropping it unfinished stops the work of this phase only.
pub(crate) struct Phase {
    flags: Arc<QueryCancel>,
    is_finished: bool,
}

impl Phase {
    pub fn finish(mut self) {
        self.is_finished = true;
    }
}

impl Deref for Phase {
    type Target = QueryCancel;

    fn deref(&self) -> &QueryCancel {
        &self.flags
    }
}

impl Drop for Phase {
    fn drop(&mut self) {
        if !self.is_finished {
            self.flags.cancel();
        }
    }
}

/// A query that is listed from its first phase until this is dropped.
#[derive(Default)]
pub(crate) struct Listing {
    /// Without one, it gets an id only if it needs listing.
    id: Option<u64>,
    listed: Option<(Guard, Arc<Phases>)>,
    /// It called more servers than the same query will once the broker has seen it a few times.
    pub is_warming_up: bool,
}

impl Listing {
    pub fn with_id(id: u64) -> Listing {
        Listing { id: Some(id), listed: None, is_warming_up: false }
    }

    /// Fails if the query has been cancelled.
    pub fn begin_phase(
        &mut self,
        broker: &Broker,
        sql: &Arc<str>,
        client_id: Option<&str>,
        plan: Option<&Arc<Plan>>,
    ) -> Result<Phase, SqlError> {
        if let Some((guard, phases)) = &self.listed {
            guard.update(client_id, plan);
            return phases.begin();
        }
        let (id, phases) = (self.id.unwrap_or_else(|| broker.running().next_id()), Arc::<Phases>::default());
        let phase = phases.begin();
        self.listed = Some((broker.register((id, sql.clone()), client_id, plan, phases.clone()), phases));
        phase
    }
}

impl Drop for Listing {
    fn drop(&mut self) {
        // Each phase has stopped its own work.
        self.listed.take().into_iter().for_each(|(guard, _)| guard.finish());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cancel_that_comes_too_late_for_one_phase_stops_the_next() {
        for is_over in [false, true] {
            let phases = Phases::default();
            let planning = (!is_over).then_some(phases.begin().unwrap());
            phases.cancel();
            drop(planning);
            assert_eq!(phases.begin().err().map(|error| error.code), Some(ErrorCode::QueryCancellation));
        }
    }

    #[test]
    fn the_end_of_a_phase_does_not_cancel_the_query() {
        let phases = Phases::default();
        let planning = phases.begin().unwrap().above.clone();
        let execution = phases.begin().unwrap();
        assert!(planning.load(Ordering::Relaxed) && !execution.above.load(Ordering::Relaxed));
        phases.cancel();
        assert!(execution.above.load(Ordering::Relaxed));
    }
}
