//! Token buckets for query quotas and for retries.

use std::time::Duration;

/// Admits a rate per second, with bursts of one second's worth.
#[derive(Debug, Clone, Copy, Default)]
pub struct RateLimiter {
    used: f64,
    updated_at: Duration,
}

impl RateLimiter {
    /// `now` is an offset from any fixed instant.
    pub fn try_acquire(&mut self, per_second: f64, now: Duration) -> bool {
        self.used = (self.used - now.saturating_sub(self.updated_at).as_secs_f64() * per_second).max(0.0);
        self.updated_at = self.updated_at.max(now);
        let admitted = self.used + 1.0 <= per_second.max(1.0);
        if admitted {
            self.used += 1.0;
        }
        admitted
    }
}

const REQUESTS_PER_RETRY: usize = 10;
const RETRY_BURST: usize = 20;

/// Limits retries and hedges to a tenth of the requests, so that they cannot amplify an overload.
#[derive(Debug, Clone, Copy, Default)]
pub struct RetryBudget {
    credit: usize,
}

impl RetryBudget {
    pub fn deposit(&mut self, requests: usize) {
        self.credit = (self.credit + requests).min(RETRY_BURST * REQUESTS_PER_RETRY);
    }

    pub fn try_withdraw(&mut self, retries: usize) -> bool {
        let Some(left) = self.credit.checked_sub(retries * REQUESTS_PER_RETRY) else { return false };
        self.credit = left;
        true
    }
}
