//! The failures of this process's background tasks, for the log, the metrics and the health checks.

use cluster_types::sync::lock;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Mutex;
use std::time::{Duration, Instant};
use tokio::task::JoinError;

/// A restarted task is healthy after this long, so one that keeps failing never looks healthy.
pub(super) const RECOVERY_TIME: Duration = Duration::from_secs(10);

static TASKS: Mutex<BTreeMap<&'static str, Failures>> = Mutex::new(BTreeMap::new());

#[derive(Default)]
struct Failures {
    count: u64,
    healthy_at: Option<Instant>,
    is_permanent: bool,
}

/// Starts the task's series at zero, because `rate()` misses the first event otherwise.
pub(super) fn register(name: &'static str) {
    lock(&TASKS).entry(name).or_default();
}

/// `restart_in` is `None` if the task stays down.
pub(super) fn record(name: &'static str, reason: &str, consequence: &str, restart_in: Option<Duration>) {
    tracing::error!(task = name, reason, "a background task failed; {consequence}");
    let mut tasks = lock(&TASKS);
    let failures = tasks.entry(name).or_default();
    failures.count += 1;
    failures.is_permanent |= restart_in.is_none();
    failures.healthy_at = failures.healthy_at.max(restart_in.map(|delay| Instant::now() + delay + RECOVERY_TIME));
}

pub(super) fn panic_reason(panic: &(dyn Any + Send)) -> String {
    let message = panic.downcast_ref::<&str>().copied().or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    format!("it panicked: {}", message.unwrap_or("no message"))
}

/// Records the panic of a thread or step that its owner runs again.
pub fn report_panic(name: &'static str, panic: &(dyn Any + Send)) {
    let reason = panic_reason(panic);
    // Runtimes shut down one after another, and a timer panics if its runtime goes while another thread waits for it.
    if !reason.contains("Tokio 1.x context was found, but it is being shutdown") {
        record(name, &reason, "it restarts", Some(Duration::ZERO));
    }
}

/// Records the panic of a thread that stays down. The health checks fail until the node is restarted.
pub fn report_permanent_panic(name: &'static str, panic: &(dyn Any + Send)) {
    record(name, &panic_reason(panic), "restart the node", None);
}

/// Called when a node stops, so that the next one in this process starts healthy.
pub fn forget_permanent_failures() {
    for failures in lock(&TASKS).values_mut() {
        failures.is_permanent = false;
    }
}

/// Returns the result of a spawned step that its owner runs again, and records a panic. Cancellation is not a failure.
pub fn report_join<T>(name: &'static str, joined: Result<T, JoinError>) -> Option<T> {
    match joined.map_err(JoinError::try_into_panic) {
        Ok(value) => return Some(value),
        Err(Ok(panic)) => report_panic(name, &*panic),
        Err(Err(_cancelled)) => {}
    }
    None
}

/// Why the health checks fail. It omits panic messages, which may contain data, because health checks need no login.
pub fn problem() -> Option<String> {
    let names = unhealthy_at(Instant::now());
    (!names.is_empty()).then(|| format!("background tasks failed: {}; see the node's log", names.join(", ")))
}

pub(super) fn unhealthy_at(now: Instant) -> Vec<&'static str> {
    let tasks = lock(&TASKS);
    let unhealthy = tasks.iter().filter(|(_, failures)| failures.is_permanent || failures.healthy_at > Some(now));
    unhealthy.map(|(name, _)| *name).collect()
}

/// Collects the counter `background_task_failures`.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct FailureCounts;

impl Collector for FailureCounts {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Background tasks that panicked or ended early";
        let mut family = encoder.encode_descriptor("background_task_failures", help, None, MetricType::Counter)?;
        for (name, failures) in lock(&TASKS).iter() {
            ConstCounter::new(failures.count).encode(family.encode_family(&[("task", *name)])?)?;
        }
        Ok(())
    }
}
