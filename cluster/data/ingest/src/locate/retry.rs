//! When to repeat a request.

use std::time::Duration;

use reqwest::StatusCode;
use reqwest::header::{HeaderMap, RETRY_AFTER};

const FIRST_WAIT: Duration = Duration::from_millis(100);
const WAIT_MAX: Duration = Duration::from_secs(8);

/// Exponential backoff within a budget of total waiting time.
pub(super) struct Backoff {
    next: Duration,
    left: Duration,
}

impl Backoff {
    /// For a server that reports overload or a temporary fault.
    pub(super) fn for_throttling() -> Backoff {
        Backoff { next: FIRST_WAIT, left: Duration::from_secs(60) }
    }

    /// For connections that fail without progress: five more attempts.
    pub(super) fn for_connections() -> Backoff {
        Backoff { next: FIRST_WAIT, left: FIRST_WAIT * 31 }
    }

    /// Returns false at once if the budget is used up.
    pub(super) async fn wait(&mut self, at_least: Duration) -> bool {
        let wait = self.next.max(at_least);
        let Some(left) = self.left.checked_sub(wait) else { return false };
        (self.left, self.next) = (left, WAIT_MAX.min(self.next * 2));
        tokio::time::sleep(wait).await;
        true
    }

    /// Waits and returns true if the response calls for another attempt.
    pub(super) async fn retries(&mut self, status: StatusCode, headers: &HeaderMap) -> bool {
        let seconds = headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
        matches!(status.as_u16(), 408 | 429 | 500 | 502..=504)
            && self.wait(Duration::from_secs(seconds.unwrap_or(0))).await
    }
}
