//! The time that the cluster agrees on: the median of its hosts' clocks.
//!
//! Other clocks are extrapolated on the monotonic clock, so a jump of this host's clock is outvoted at once.

use std::sync::Mutex;
use std::time::Instant;

use cluster_types::clock::now_ms;
use cluster_types::sync::lock;

/// A clock within this distance of the median is right.
const SKEW_MAX_MS: i64 = 60_000;

/// Until it has heard from other nodes, it is the wall clock.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct ClusterClock(Mutex<Option<(Instant, Bounds)>>);

/// The median is this host's clock, clamped to these.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bounds {
    low_ms: i64,
    high_ms: i64,
}

impl Bounds {
    /// For the median of `others` and this host's clock. Of two middle values the earlier counts, which deletes less.
    pub fn with_own_vote(mut others: Vec<i64>) -> Option<Bounds> {
        others.sort_unstable();
        let middle = others.len() / 2;
        let low_ms = middle.checked_sub(1).map_or(i64::MIN, |below| others[below]);
        Some(Bounds { low_ms, high_ms: *others.get(middle)? })
    }

    /// For the median of `others` alone.
    pub fn without_own_vote(mut others: Vec<i64>) -> Option<Bounds> {
        others.sort_unstable();
        let median = others[others.len().checked_sub(1)? / 2];
        Some(Bounds { low_ms: median, high_ms: median })
    }

    /// How far `own_ms` is ahead of the median, or 0 if it is close enough.
    fn error_ms(self, own_ms: i64, elapsed_ms: i64) -> i64 {
        let median = own_ms.clamp(self.low_ms.saturating_add(elapsed_ms), self.high_ms.saturating_add(elapsed_ms));
        Some(own_ms.saturating_sub(median)).filter(|error| error.saturating_abs() > SKEW_MAX_MS).unwrap_or(0)
    }
}

impl ClusterClock {
    /// Milliseconds since 1970.
    pub fn now_ms(&self) -> i64 {
        let own_ms = now_ms();
        own_ms.saturating_sub(self.error_at(own_ms))
    }

    /// How far this host's clock is ahead, or 0 if it is right.
    pub fn error_ms(&self) -> i64 {
        self.error_at(now_ms())
    }

    fn error_at(&self, own_ms: i64) -> i64 {
        lock(&self.0).map_or(0, |(at, bounds)| bounds.error_ms(own_ms, at.elapsed().as_millis() as i64))
    }

    pub(crate) fn set(&self, at: Instant, bounds: Option<Bounds>) {
        *lock(&self.0) = bounds.map(|bounds| (at, bounds));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 86_400_000;

    fn agreed(own_ms: i64, others: &[i64]) -> i64 {
        own_ms - Bounds::with_own_vote(others.to_vec()).map_or(0, |bounds| bounds.error_ms(own_ms, 0))
    }

    #[test]
    fn the_agreed_time_is_the_lower_median() {
        for count in 1..=5 {
            for code in 0..3_i64.pow(count) {
                let mut clocks: Vec<i64> = (0..count).map(|host| code / 3_i64.pow(host) % 3 * DAY).collect();
                let found = agreed(clocks[0], &clocks[1..]);
                clocks.sort_unstable();
                assert_eq!(found, clocks[(clocks.len() - 1) / 2], "{clocks:?}");
            }
        }
    }

    #[test]
    fn a_clock_that_is_nearly_right_is_used_as_it_is() {
        assert_eq!(agreed(SKEW_MAX_MS, &[0, 0]), SKEW_MAX_MS);
        assert_eq!(agreed(SKEW_MAX_MS + 1, &[0, 0]), 0);
    }

    #[test]
    fn other_clocks_move_on_between_heartbeats() {
        let bounds = Bounds::without_own_vote(vec![0]).unwrap();
        assert_eq!((bounds.error_ms(DAY, DAY), bounds.error_ms(0, DAY)), (0, -DAY));
    }
}
