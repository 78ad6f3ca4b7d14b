//! How long queries make room where a machine has less CPU time than its CPUs could use: the host of a virtual machine counts what
//! it does for the disk as the machine's own, and a container has a quota. What goes beyond that is taken from all threads at
//! once, up to 30 of 100 ms, and small queries wait as long. So while there are others, long ones rest as much as keeps that from
//! happening.

use crate::rt::callers::Callers;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Between two looks at the time that was taken.
const LOOK: Duration = Duration::from_millis(100);
/// How long after two queries overlapped scans still yield their cores.
const OTHERS_EXPECTED: Duration = Duration::from_secs(10);
/// After this long nothing is known of the time between.
const STALE: Duration = Duration::from_secs(1);
/// Rests are counted in thousandths of the time that was worked. At most they halve the speed: a neighbour on the same host may take
/// the time, and no rest keeps that from happening.
const REST_MAX: u32 = 1000;
/// By how many times the share that was taken a rest grows.
const GROWTH: f64 = 4.0;
/// A share that is too small to rest for: neighbours take as much now and then.
const SLIGHT: f64 = 0.01;
/// How much of the share that was taken is what the last look found.
const NEWEST: f64 = 0.1;
/// What is left of a rest after a look that finds hardly anything taken.
const DECAY: f64 = 0.99;

#[derive(Debug)]
pub(crate) struct Pace {
    callers: Arc<Callers>,
    cpus: usize,
    quota: Option<PathBuf>,
    began: Instant,
    /// When the last look was, in nanoseconds since `began`.
    looked: AtomicU64,
    /// Time taken until then, in nanoseconds of one CPU.
    taken: AtomicU64,
    /// The share that was taken of late, in millionths.
    share: AtomicU32,
    rest: AtomicU32,
}

impl Pace {
    pub fn new(callers: Arc<Callers>, cpus: usize) -> Pace {
        let quota = std::fs::read_to_string("/proc/self/cgroup").ok().as_deref().and_then(quota_file);
        let pace = Pace {
            callers,
            cpus,
            quota,
            began: Instant::now(),
            looked: AtomicU64::new(0),
            taken: AtomicU64::new(0),
            share: AtomicU32::new(0),
            rest: AtomicU32::new(0),
        };
        pace.taken.store(pace.taken(), Ordering::Relaxed);
        pace
    }

    /// The rest that is due after so much work for long queries.
    pub fn rest_after(&self, worked: Duration) -> Duration {
        if self.callers.are_single() {
            return Duration::ZERO;
        }
        let now = self.began.elapsed().as_nanos() as u64;
        let looked = self.looked.load(Ordering::Relaxed);
        let since = Duration::from_nanos(now.saturating_sub(looked));
        if since > LOOK && self.looked.compare_exchange(looked, now, Ordering::Relaxed, Ordering::Relaxed).is_ok() {
            let taken = self.taken();
            let more = taken.saturating_sub(self.taken.swap(taken, Ordering::Relaxed));
            if since < STALE {
                let newest = more as f64 / since.as_nanos() as f64 / self.cpus as f64;
                let share = usual(f64::from(self.share.load(Ordering::Relaxed)) / 1e6, newest);
                self.share.store((share * 1e6) as u32, Ordering::Relaxed);
                self.rest.store(next(self.rest.load(Ordering::Relaxed), share), Ordering::Relaxed);
            }
        }
        worked * self.rest.load(Ordering::Relaxed) / 1000
    }

    /// Whether another query of this node may be waiting for a core.
    pub fn expects_others(&self) -> bool {
        !self.callers.were_single_for(OTHERS_EXPECTED)
    }

    fn taken(&self) -> u64 {
        let read = |path: &Path| std::fs::read_to_string(path).unwrap_or_default();
        let stopped = self.quota.as_ref().map_or(0, |quota| stopped(&read(quota)));
        stolen(&read(Path::new("/proc/stat"))) + stopped
    }
}

/// The share that is taken of late, after one more look.
fn usual(share: f64, newest: f64) -> f64 {
    share + (newest - share) * NEWEST
}

/// The next rest, when that share of the machine's time is taken.
fn next(rest: u32, share: f64) -> u32 {
    if share > SLIGHT {
        return rest.saturating_add((share * GROWTH * 1000.0) as u32).min(REST_MAX);
    }
    (f64::from(rest) * DECAY) as u32
}

/// Nanoseconds that the host of a virtual machine gave to others while its CPUs had work, by `/proc/stat`.
fn stolen(stat: &str) -> u64 {
    let all = stat.lines().next().and_then(|line| line.strip_prefix("cpu "));
    // Ticks of 10 ms for every program, whatever the kernel's own are.
    all.and_then(|line| line.split_ascii_whitespace().nth(7)?.parse::<u64>().ok()).unwrap_or(0) * 10_000_000
}

/// Where the control group of this process counts what its quota costs.
fn quota_file(groups: &str) -> Option<PathBuf> {
    let group = groups.lines().find_map(|line| line.strip_prefix("0::/"))?;
    Some(Path::new("/sys/fs/cgroup").join(group).join("cpu.stat")).filter(|file| file.exists())
}

/// Nanoseconds that a quota has stopped the threads of a group for, by its `cpu.stat`.
fn stopped(stat: &str) -> u64 {
    stat.lines().find_map(|line| line.strip_prefix("throttled_usec ")?.parse::<u64>().ok()).unwrap_or(0) * 1000
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::rt::callers::tests::busy;

    /// Beside other queries, with a rest that does not change.
    pub(crate) fn resting(thousandths: u32) -> Pace {
        let pace = Pace::new(busy(), 1);
        pace.rest.store(thousandths, Ordering::Relaxed);
        // It never looks.
        pace.looked.store(u64::MAX, Ordering::Relaxed);
        pace
    }

    #[test]
    fn rests_grow_until_nothing_is_taken_and_end_when_it_stays_so() {
        // The host takes what 2 CPUs use beyond 1.8 of them.
        let taken = |rest: u32| (1.0 / (1.0 + f64::from(rest) / 1000.0) - 0.9).max(0.0);
        let (mut rest, mut share) = (0, 0.0);
        for _ in 0..50 {
            share = usual(share, taken(rest));
            rest = next(rest, share);
        }
        assert!((90..500).contains(&rest), "{rest}");
        assert!(taken(rest) < 0.02);
        assert_eq!((0..1000).fold(rest, |rest, _| next(rest, 0.0)), 0);
        assert_eq!(next(900, 0.5), REST_MAX);
        // A tick of 10 ms a second, of two CPUs.
        let (mut rest, mut share) = (0, 0.0);
        for look in 0..1000 {
            share = usual(share, if look % 10 == 0 { 0.05 } else { 0.0 });
            rest = next(rest, share);
        }
        assert!(rest < 100, "{rest}");
    }

    #[test]
    fn a_query_alone_does_not_rest() {
        let pace = resting(500);
        assert_eq!(pace.rest_after(Duration::from_millis(4)), Duration::from_millis(2));
        let alone = Pace::new(Callers::new(), 1);
        alone.rest.store(500, Ordering::Relaxed);
        assert_eq!(alone.rest_after(Duration::from_millis(4)), Duration::ZERO);
    }

    #[test]
    fn files_of_the_kernel() {
        let stat = "cpu  8859132 853001 719197 3377320 166569 0 83087 49372 0 0\ncpu0 1 2 3 4 5 6 7 8 9 10\n";
        assert_eq!(stolen(stat), 49372 * 10_000_000);
        assert_eq!(stolen("cpu  1 2 3 4"), 0);
        assert_eq!(stopped("usage_usec 7\nnr_throttled 2\nthrottled_usec 1500\n"), 1_500_000);
        assert_eq!(stopped("usage_usec 7\n"), 0);
        assert_eq!(quota_file("12:cpu:/a\n"), None);
    }
}
