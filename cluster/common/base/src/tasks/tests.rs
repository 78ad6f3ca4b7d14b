//! The record of failures belongs to the process, so each test has task names of its own.

use super::failures::unhealthy_at;
use super::*;
use crate::metrics::Metrics;
use std::future::{pending, ready};
use std::sync::Arc;
use std::time::Duration;

fn failures(name: &str) -> u64 {
    let mut metrics = Metrics::new();
    metrics.collect(FailureCounts::default());
    let series = format!("gamay_background_task_failures_total{{task=\"{name}\"}} ");
    metrics.encode().lines().find_map(|line| line.strip_prefix(&series)).expect(&series).parse().unwrap()
}

fn is_healthy_after(name: &'static str, wait: Duration) -> bool {
    !unhealthy_at(Instant::now() + wait).contains(&name)
}

#[tokio::test]
async fn a_panic_is_counted_and_fails_the_health_checks_until_the_restart_has_lasted() {
    let mut runs = 0;
    let start = || {
        runs += 1;
        async move { assert!(runs > 2, "a secret") }
    };
    Task::new("panics").may_finish().restart_on_failure(start).await;

    assert_eq!((runs, failures("panics")), (3, 2));
    let problem = problem().unwrap();
    assert!(problem.contains("panics") && !problem.contains("secret"), "{problem}");
    assert!(is_healthy_after("panics", RECOVERY_TIME));
}

#[tokio::test]
async fn returning_is_a_failure_until_the_owner_stops() {
    let stopping = Arc::new(AtomicBool::new(false));
    let flag = stopping.clone();
    let mut runs = 0;
    let start = || {
        runs += 1;
        stopping.store(runs == 2, Ordering::Relaxed);
        ready(())
    };
    Task::new("returns").until(move || flag.load(Ordering::Relaxed)).restart_on_failure(start).await;
    assert_eq!((runs, failures("returns")), (2, 1));
}

#[test]
fn a_shutdown_is_not_a_failure() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.spawn(Task::new("stops").restart_on_failure(pending));
    runtime.spawn(Task::new("stops").exit_on_failure(pending::<()>()));
    runtime.block_on(async {
        assert_eq!(Task::new("stops").until(|| true).exit_on_failure(ready(7)).await, 7);
        let step = tokio::spawn(pending::<()>());
        step.abort();
        assert_eq!(report_join("stops", step.await), None);
    });
    let handle = runtime.handle().clone();
    drop(runtime);
    let wait = || handle.block_on(async { tokio::time::sleep(RECOVERY_TIME).await });
    report_panic("stops", &*std::panic::catch_unwind(AssertUnwindSafe(wait)).unwrap_err());
    assert_eq!(failures("stops"), 0);
    assert!(is_healthy_after("stops", Duration::ZERO));
}

#[tokio::test]
async fn the_panic_of_a_step_is_recorded() {
    assert_eq!(report_join("step", tokio::task::spawn_blocking(|| 7).await), Some(7));
    assert_eq!(report_join("step", tokio::task::spawn_blocking(|| -> u8 { panic!("in a step") }).await), None);
    assert_eq!(failures("step"), 1);
    assert!(!is_healthy_after("step", Duration::ZERO));
}

#[tokio::test]
async fn an_embedding_program_outlives_a_task_that_cannot_restart() {
    assert_eq!(Task::new("embedded").exit_on_failure(ready(7)).await, 7);
    assert_eq!(failures("embedded"), 1);
    assert!(!is_healthy_after("embedded", 100 * RECOVERY_TIME));
}

#[test]
fn a_thread_that_stays_down_never_becomes_healthy() {
    report_permanent_panic("down", &"in a thread");
    assert_eq!(failures("down"), 1);
    assert!(!is_healthy_after("down", 100 * RECOVERY_TIME));
}
