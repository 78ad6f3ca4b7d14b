//! How long a `DELETE` waits for streams and files.

use anyhow::{Result, ensure};
use cluster_types::retry::RetryPolicy;
use std::time::Instant;
use tokio::sync::watch;

pub(super) const RETRY: RetryPolicy = RetryPolicy::constant_millis(50);

pub(super) struct Deadline {
    pub at: Instant,
    /// Its sender is dropped when the statement is cancelled.
    pub caller: Option<watch::Receiver<()>>,
}

impl Deadline {
    pub fn check_cancelled(&self) -> Result<()> {
        let is_waiting = self.caller.as_ref().is_none_or(|caller| caller.has_changed().is_ok());
        ensure!(is_waiting, "the statement was cancelled");
        Ok(())
    }

    /// Returns the last error at the deadline.
    pub fn poll<T>(&self, mut step: impl FnMut() -> Result<T>) -> Result<T> {
        let mut backoff = RETRY.backoff();
        loop {
            self.check_cancelled()?;
            match step() {
                Err(_) if Instant::now() < self.at => std::thread::sleep(backoff.next_delay()),
                result => return result,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn cancelling_ends_a_wait() {
        let (waiting, caller) = watch::channel(());
        let deadline = Deadline { at: Instant::now() + Duration::from_secs(60), caller: Some(caller) };
        let mut waiting = Some(waiting);
        let stalled = || -> Result<()> {
            drop(waiting.take());
            anyhow::bail!("stalled")
        };
        assert_eq!(deadline.poll(stalled).unwrap_err().to_string(), "the statement was cancelled");
    }
}
