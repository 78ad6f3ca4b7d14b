//! Admission control: a bounded queue in front of a bounded number of running requests.

use cluster_auth::{FairShare, Requester, Share};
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
    running_shares: Arc<FairShare>,
    accepted_shares: Arc<FairShare>,
    memory_high_water: u64,
}

pub(super) struct Permit {
    _accepted: (OwnedSemaphorePermit, Share),
    running: Option<(OwnedSemaphorePermit, Share)>,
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
            running_shares: FairShare::new(running_max as u64),
            accepted_shares: FairShare::new(accepted_max as u64),
            memory_high_water: memory_bytes,
        }
    }

    pub fn in_flight(&self) -> usize {
        self.accepted_max - self.accepted.available_permits()
    }

    /// Waits for at most half of the remaining time, which leaves the rest for another replica.
    pub async fn admit(&self, user: Option<&Requester>, deadline: Instant) -> Result<Permit, Failure> {
        let Some(queue_share) = self.accepted_shares.try_take(user, 1) else {
            return Err(Failure::Overloaded("the user's share of its queue is taken".to_owned()));
        };
        let Ok(accepted) = self.accepted.clone().try_acquire_owned() else {
            return Err(Failure::Overloaded(format!("{QUEUED_MAX} requests are already queued")));
        };
        let wait = async {
            let share = self.running_shares.take_one(user, u64::MAX).await;
            let running = self.running.clone().acquire_owned().await.ok().map(|slot| (slot, share));
            while shard::process_bytes() > self.memory_high_water {
                tokio::time::sleep(MEMORY_POLL_INTERVAL).await;
            }
            Permit { _accepted: (accepted, queue_share), running }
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
        let mut first = admission.admit(None, Instant::now()).await.unwrap();
        assert!(matches!(admission.admit(None, Instant::now()).await, Err(Failure::Overloaded(_))));
        first.finish_scan();
        let second = admission.admit(None, Instant::now()).await.unwrap();
        assert_eq!(admission.in_flight(), 2);
        drop((first, second));
        assert_eq!(admission.in_flight(), 0);
    }

    #[tokio::test]
    async fn one_user_leaves_slots_for_another() {
        let user = |name: &str| -> Requester {
            let json = format!(r#"{{"account": "{name}", "isAdmin": false, "memoryBytes": 1}}"#);
            cluster_base::rpc::from_json(json.as_bytes()).unwrap()
        };
        let (admission, mut held) = (Admission::new(64, u64::MAX), Vec::new());
        while let Ok(permit) = admission.admit(Some(&user("a")), Instant::now()).await {
            held.push(permit);
        }
        assert_eq!(held.len(), 45);
        assert!(admission.admit(Some(&user("b")), Instant::now()).await.is_ok());
    }
}
