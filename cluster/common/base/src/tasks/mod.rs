//! Supervises long-lived background tasks.
//!
//! A task fails if it panics or returns too early. The failure is logged and counted, and fails the health checks of
//! the process. Then the task restarts, or the process exits. Dropping a task, as a runtime does when it shuts down, is
//! not a failure.

mod failures;
#[cfg(test)]
mod tests;

pub use failures::{
    FailureCounts, forget_permanent_failures, problem, report_join, report_panic, report_permanent_panic,
};

use crate::crash_point;
use cluster_types::retry::RetryPolicy;
use failures::{RECOVERY_TIME, panic_reason};
use futures_util::FutureExt;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Instant;

const RESTART: RetryPolicy = RetryPolicy::from_millis(100, 10_000);

static MAY_EXIT: AtomicBool = AtomicBool::new(false);

/// Lets a task that cannot restart end the process. A program that embeds a node keeps running unless it calls this.
pub fn allow_exit() {
    MAY_EXIT.store(true, Ordering::Relaxed);
}

/// The name of a background task, and when it may end.
pub struct Task {
    name: &'static str,
    may_finish: bool,
    is_stopping: Box<dyn Fn() -> bool + Send + Sync>,
}

impl Task {
    /// A task that runs until it is dropped. `name` labels its metric, so tasks of one kind share it.
    pub fn new(name: &'static str) -> Task {
        failures::register(name);
        Task { name, may_finish: false, is_stopping: Box::new(|| false) }
    }

    /// Once `is_stopping` holds, the task may end in any way and does not restart.
    pub fn until(self, is_stopping: impl Fn() -> bool + Send + Sync + 'static) -> Task {
        Task { is_stopping: Box::new(is_stopping), ..self }
    }

    /// The task returns when its work is done, so only a panic is a failure.
    pub fn may_finish(self) -> Task {
        Task { may_finish: true, ..self }
    }

    /// Runs the future that `start` returns, and a new one after each failure. For tasks that rebuild their state.
    pub async fn restart_on_failure<F: Future<Output = ()>>(self, mut start: impl FnMut() -> F) {
        let mut backoff = RESTART.backoff();
        loop {
            let started = Instant::now();
            let outcome = self.run(start()).await;
            let Some(reason) = self.failure(&outcome) else { return };
            if started.elapsed() > RECOVERY_TIME {
                backoff.reset();
            }
            let delay = backoff.next_delay();
            failures::record(self.name, &reason, "it restarts", Some(delay));
            tokio::time::sleep(delay).await;
            if (self.is_stopping)() {
                return;
            }
        }
    }

    /// Runs `work`, and exits with status 1 if it fails. For tasks whose state only a new process can rebuild.
    /// Without [`allow_exit`], the task stays down instead.
    pub async fn exit_on_failure<T>(self, work: impl Future<Output = T>) -> T {
        let outcome = self.run(work).await;
        if let Some(reason) = self.failure(&outcome) {
            if MAY_EXIT.load(Ordering::Relaxed) {
                failures::record(self.name, &reason, "the process exits", None);
                std::process::exit(1);
            }
            failures::record(self.name, &reason, "restart the node", None);
        }
        outcome.unwrap_or_else(|panic| resume_unwind(panic))
    }

    async fn run<T>(&self, work: impl Future<Output = T>) -> thread::Result<T> {
        let work = async {
            crash_point::panic_once(&format!("task.{}", self.name));
            work.await
        };
        AssertUnwindSafe(work).catch_unwind().await
    }

    fn failure<T>(&self, outcome: &thread::Result<T>) -> Option<String> {
        match outcome {
            _ if (self.is_stopping)() => None,
            Ok(_) if self.may_finish => None,
            Ok(_) => Some("it ended early".to_owned()),
            Err(panic) => Some(panic_reason(&**panic)),
        }
    }
}
