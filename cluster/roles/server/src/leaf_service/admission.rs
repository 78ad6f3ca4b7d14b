//! Admission control: a bounded queue in front of a bounded number of running requests.

use cluster_leaf::protocol::Failure;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const QUEUED_MAX: usize = 1024;
const MEMORY_POLL_INTERVAL: Duration = Duration::from_millis(5);

pub(super) struct Admission {
    running: Arc<Semaphore>,
    accepted: Arc<Semaphore>,
    accepted_max: usize,
    memory_high_water: u64,
}

pub(super) struct Permit {
    _accepted: OwnedSemaphorePermit,
    running: Option<OwnedSemaphorePermit>,
}

impl Permit {
    /// Frees the execution slot before the response is sent, so that a frozen broker cannot starve the others.
    pub fn finish_scan(&mut self) {
        self.running = None;
    }
}

impl Admission {
    pub fn new(running_max: usize, memory_bytes: u64) -> Admission {
        let accepted_max = running_max + QUEUED_MAX;
        Admission {
            running: Arc::new(Semaphore::new(running_max)),
            accepted: Arc::new(Semaphore::new(accepted_max)),
            accepted_max,
            memory_high_water: memory_bytes,
        }
    }

    pub fn in_flight(&self) -> usize {
        self.accepted_max - self.accepted.available_permits()
    }

    /// Waits for at most half of the remaining time, which leaves the rest for another replica.
    pub async fn admit(&self, deadline: Instant) -> Result<Permit, Failure> {
        let Ok(accepted) = self.accepted.clone().try_acquire_owned() else {
            return Err(Failure::Overloaded(format!("{QUEUED_MAX} requests are already queued")));
        };
        let wait = async {
            let running = self.running.clone().acquire_owned().await.ok();
            while shard::process_bytes() > self.memory_high_water {
                tokio::time::sleep(MEMORY_POLL_INTERVAL).await;
            }
            Permit { _accepted: accepted, running }
        };
        let admitted = tokio::time::timeout(deadline.saturating_duration_since(Instant::now()) / 2, wait).await;
        admitted.map_err(|_| Failure::Overloaded("no query slot or memory became free in time".to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_request_holds_its_slot_while_scanning_and_is_in_flight_until_dropped() {
        let admission = Admission::new(1, u64::MAX);
        let mut first = admission.admit(Instant::now()).await.unwrap();
        assert!(matches!(admission.admit(Instant::now()).await, Err(Failure::Overloaded(_))));
        first.finish_scan();
        let second = admission.admit(Instant::now()).await.unwrap();
        assert_eq!(admission.in_flight(), 2);
        drop((first, second));
        assert_eq!(admission.in_flight(), 0);
    }
}
