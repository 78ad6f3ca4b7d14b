//! Capped exponential backoff with jitter. It only computes delays: the caller sleeps, and decides when to give up.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

/// A delay that doubles after each failure, up to a cap. Jitter shortens each delay by up to a quarter, so that callers
/// that failed together do not retry together.
#[derive(Debug, Clone, Copy)]
pub struct RetryPolicy {
    first: Duration,
    cap: Duration,
}

impl RetryPolicy {
    /// Starts at `first` and doubles up to `cap`.
    pub const fn from_millis(first: u64, cap: u64) -> RetryPolicy {
        RetryPolicy { first: Duration::from_millis(first), cap: Duration::from_millis(cap) }
    }

    /// Starts at the cap, for retries that must notice a recovery within a fixed time.
    pub const fn constant_millis(delay: u64) -> RetryPolicy {
        RetryPolicy::from_millis(delay, delay)
    }

    /// The delay before retry number `retry`, counted from 0, without jitter.
    pub fn delay_max(self, retry: u32) -> Duration {
        self.first.saturating_mul(2u32.saturating_pow(retry)).min(self.cap)
    }

    /// The delay with jitter. Equal arguments give equal delays, so code that runs in the simulator may call it.
    pub fn delay(self, retry: u32, seed: u64) -> Duration {
        let longest = self.delay_max(retry);
        let random = mix(mix(seed).wrapping_add(retry.into())) as u16;
        longest - longest / 4 / u32::from(u16::MAX) * u32::from(random)
    }

    /// Starts a series of retries with a random seed.
    pub fn backoff(self) -> Backoff {
        Backoff { policy: self, retries: 0, seed: RandomState::new().hash_one(0) }
    }
}

/// The delays of one series of retries.
#[derive(Debug, Clone)]
pub struct Backoff {
    policy: RetryPolicy,
    retries: u32,
    seed: u64,
}

impl Backoff {
    /// The time to wait after one more failure.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.policy.delay(self.retries, self.seed);
        self.retries = self.retries.saturating_add(1);
        delay
    }

    /// The upper bound of [`Backoff::next_delay`].
    pub fn next_delay_max(&self) -> Duration {
        self.policy.delay_max(self.retries)
    }

    /// Returns to the first delay, after a success.
    pub fn reset(&mut self) {
        self.retries = 0;
    }
}

/// Multiplicative hashing, with the high half of the product folded into the low half.
fn mix(value: u64) -> u64 {
    let product = u128::from(value ^ 0x5555_5555_5555_5555) * 0x9e37_79b9_7f4a_7c15;
    (product >> 64) as u64 ^ product as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    const POLICY: RetryPolicy = RetryPolicy::from_millis(100, 1_000);

    #[test]
    fn delays_double_up_to_the_cap() {
        let delays = [0, 1, 2, 3, 4, 40, u32::MAX].map(|retry| POLICY.delay_max(retry).as_millis());
        assert_eq!(delays, [100, 200, 400, 800, 1_000, 1_000, 1_000]);
    }

    #[test]
    fn jitter_spreads_over_the_last_quarter_and_follows_the_seed() {
        let delays = || (0..1_000).map(|seed| POLICY.delay(0, seed).as_millis()).collect::<Vec<_>>();
        assert_eq!(delays(), delays());
        let distinct = BTreeSet::from_iter(delays());
        assert!(distinct.len() >= 25 && distinct.iter().all(|delay| (75..=100).contains(delay)), "{distinct:?}");
    }

    #[test]
    fn a_backoff_grows_until_it_is_reset() {
        let mut backoff = POLICY.backoff();
        let first = backoff.next_delay();
        assert!(backoff.next_delay() > first);
        assert_eq!(backoff.next_delay_max(), Duration::from_millis(400));
        backoff.reset();
        assert_eq!(backoff.next_delay(), first);
    }
}
