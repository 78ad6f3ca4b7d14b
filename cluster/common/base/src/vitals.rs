//! Recent latencies and log errors of this process. A migration compares them between a host and its peers.

use cluster_types::sync::lock;
use cluster_types::{NodeId, Plane, Roles};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{LazyLock, Mutex};
use std::time::{Duration, Instant};

use crate::rpc::Method;

/// Takes whether to include the measurements, and returns [`Vitals`].
pub static VITALS: Method = Method { name: "node.vitals", plane: Plane::Control, callers: Roles::CONTROLLER };

const LOG_KINDS_MAX: usize = 256;
const LOG_KIND_CHARS_MAX: usize = 160;

static REQUESTS: Recent = Recent::new(2_048);
static CALLS: Recent = Recent::new(8_192);
static LOGS: Mutex<BTreeMap<String, u64>> = Mutex::new(BTreeMap::new());

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Vitals {
    /// The catalog index that new queries are routed by.
    pub applied_index: u64,
    pub leaf_requests_in_flight: usize,
    /// Changes with a restart.
    pub started_ms: i64,
    pub cpu_micros: u64,
    pub request_count: u64,
    /// The latest queries and leaf requests that this node served.
    pub requests: Vec<Sample>,
    /// The latest round trips from this broker to each server.
    pub calls: BTreeMap<NodeId, Vec<Sample>>,
    /// Counts by level, module and message, such as `ERROR server: cannot load a segment`.
    pub logs: BTreeMap<String, u64>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Sample {
    /// Requests of one class do about the same work.
    pub class: u32,
    pub micros: u32,
    pub age_ms: u32,
}

struct Entry {
    server: Option<NodeId>,
    class: u32,
    started: Instant,
    took: Duration,
}

struct Recent {
    capacity: usize,
    /// With the number ever recorded.
    entries: Mutex<(VecDeque<Entry>, u64)>,
}

impl Recent {
    const fn new(capacity: usize) -> Recent {
        Recent { capacity, entries: Mutex::new((VecDeque::new(), 0)) }
    }

    fn record(&self, server: Option<NodeId>, class: u32, started: Instant) {
        // Losing a sample is better than making a query wait.
        let Ok(mut guard) = self.entries.try_lock() else { return };
        let (entries, count) = &mut *guard;
        if entries.len() == self.capacity {
            entries.pop_front();
        }
        entries.push_back(Entry { server, class, started, took: started.elapsed() });
        *count += 1;
    }

    fn read(&self, vitals: &mut Vitals) -> u64 {
        let (guard, now) = (lock(&self.entries), Instant::now());
        let capped = |value: u128| u32::try_from(value).unwrap_or(u32::MAX);
        for Entry { server, class, started, took } in &guard.0 {
            let samples = server.map_or(&mut vitals.requests, |server| vitals.calls.entry(server).or_default());
            samples.push(Sample {
                class: *class,
                micros: capped(took.as_micros()),
                age_ms: capped((now - *started).as_millis()),
            });
        }
        guard.1
    }
}

/// Records a request that this node has served.
pub fn record_request(class: u32, started: Instant) {
    // For rehearsing a migration with a bad host. It spins, because timers are too coarse for short requests.
    static SLOWDOWN_PERCENT: LazyLock<Option<u16>> =
        LazyLock::new(|| std::env::var("GAMAY_SLOWDOWN_PERCENT").ok()?.parse().ok());
    if let Some(percent) = *SLOWDOWN_PERCENT {
        let slowed = started.elapsed() * (100 + u32::from(percent)) / 100;
        while started.elapsed() < slowed {
            std::hint::spin_loop();
        }
    }
    REQUESTS.record(None, class, started);
}

/// Records a round trip to a server.
pub fn record_call(server: NodeId, plan_hash: u128, started: Instant) {
    CALLS.record(Some(server), plan_hash as u32, started);
}

/// Groups the requests that run one plan over a similar number of rows.
pub fn request_class(plan_hash: u128, total_rows: u64, scanned_rows: u64) -> u32 {
    let bucket = |rows: u64, per_doubling: f64| ((rows as f64 + 1.0).log2() * per_doubling) as u32;
    plan_hash as u32 ^ (bucket(total_rows, 4.0) << 16) ^ bucket(scanned_rows, 2.0)
}

/// Counts a warning or an error. Numbers in the message do not make it another kind.
pub fn record_log(level: &str, module: &str, message: &str) {
    let message = message.chars().filter(|c| !c.is_ascii_digit() && !c.is_control()).take(LOG_KIND_CHARS_MAX);
    let kind = format!("{level} {module}: {}", message.collect::<String>());
    let mut logs = lock(&LOGS);
    if logs.len() < LOG_KINDS_MAX || logs.contains_key(&kind) {
        *logs.entry(kind).or_default() += 1;
    }
}

/// The CPU time, requests, calls and logs of this process.
pub fn measure() -> Vitals {
    let logs = lock(&LOGS).clone();
    let cpu_micros = crate::gauges::process_cpu_seconds().map_or(0, |seconds| (seconds * 1e6) as u64);
    let mut vitals = Vitals { logs, cpu_micros, ..Vitals::default() };
    vitals.request_count = REQUESTS.read(&mut vitals);
    CALLS.read(&mut vitals);
    vitals
}
