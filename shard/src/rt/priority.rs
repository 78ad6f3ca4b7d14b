//! Lowers the priority of a thread whose query turns out slow, so that small queries do not queue behind it for a CPU.

use crate::rt::affinity::{cpu_time, yield_to_edge};
use std::cell::Cell;
use std::time::{Duration, Instant};

/// The same as the upper stages, so that slow queries of every kind share what the shards leave.
const SLOW_NICE: i32 = 15;

/// Lowers the calling thread's priority for good if it has used `allowed` CPU time.
///
/// Elapsed time would not do: on a busy node a small query waits as long, and at the lower priority it would starve.
pub fn lower_priority_after(allowed: Duration) {
    if cpu_time() >= allowed {
        // The node warned at its start if it may not change priorities.
        let _ = yield_to_edge(SLOW_NICE);
    }
}

/// Lets the kernel end the time slice of a thread that computes for long.
///
/// Otherwise it notices the end of a slice only at a timer tick, so a thread that is ready may wait 4 ms behind one of
/// the lowest priority. Reading the thread's CPU clock makes the scheduler look, and unlike `sched_yield` forfeits nothing.
#[derive(Debug, Default)]
pub struct PreemptionPoint {
    next: Cell<Option<Instant>>,
}

impl PreemptionPoint {
    const INTERVAL: Duration = Duration::from_micros(100);

    /// Cheap enough to call for every batch.
    pub fn pass(&self) {
        let now = Instant::now();
        match self.next.get() {
            Some(next) if now < next => return,
            Some(_) => _ = cpu_time(),
            None => {}
        }
        self.next.set(Some(now + PreemptionPoint::INTERVAL));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nice() -> i32 {
        let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
        stat.rsplit_once(") ").unwrap().1.split(' ').nth(16).unwrap().parse().unwrap()
    }

    #[test]
    fn waiting_keeps_the_priority_and_computing_lowers_it() {
        let test = || {
            let (before, allowed) = (nice(), cpu_time() + Duration::from_millis(50));
            std::thread::sleep(Duration::from_millis(100));
            lower_priority_after(allowed);
            assert_eq!(nice(), before);
            while cpu_time() < allowed {}
            lower_priority_after(allowed);
            assert!(nice() >= SLOW_NICE);
        };
        std::thread::spawn(test).join().unwrap();
    }
}
