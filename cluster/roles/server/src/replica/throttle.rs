//! Limits on downloads and index builds. New segments have a lane of their own, so moves never delay a push or commit.

use super::Settings;
use super::backoff::Backoff;
use cluster_base::gauges::Gauges;
use cluster_catalog::State;
use cluster_types::sync::lock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

/// How soon a waiter notices a changed limit.
const RECHECK: Duration = Duration::from_millis(50);
const BUILD_NICE: i32 = 19;
const BACKGROUND_NICE: i32 = 10;
const BACKOFF_TICK: Duration = Duration::from_secs(1);
/// Absorbs timer granularity, which would otherwise cap high rates.
const BURST_SECONDS: f64 = 0.02;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lane {
    /// Segments that a push or commit waits for.
    New,
    /// Moves, repairs and rewrites.
    Background,
}

impl Lane {
    /// Runs blocking work. That of moves gets a thread of its own, because a lowered priority cannot be raised again.
    pub(super) fn run<T: Send>(self, work: impl FnOnce() -> T + Send) -> T {
        if self == Lane::New {
            return work();
        }
        let lowered = || {
            // The shards report it if priorities cannot be changed.
            let _ = shard::yield_to_edge(BACKGROUND_NICE);
            work()
        };
        std::thread::scope(|scope| scope.spawn(lowered).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

/// A fair semaphore whose limit can change.
#[derive(Default)]
struct Limiter {
    queue: tokio::sync::Mutex<()>,
    active: AtomicUsize,
    used: AtomicBool,
    released: Notify,
}

pub struct Permit<'a>(&'a Limiter);

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        self.0.active.fetch_sub(1, SeqCst);
        self.0.used.store(true, SeqCst);
        self.0.released.notify_one();
    }
}

impl Limiter {
    fn try_acquire(&self, limit: usize) -> Option<Permit<'_>> {
        self.active
            .try_update(SeqCst, SeqCst, |active| (active < limit).then_some(active + 1))
            .ok()
            .map(|_| Permit(self))
    }

    async fn acquire(&self, limit: impl Fn() -> usize) -> Permit<'_> {
        let _turn = self.queue.lock().await;
        loop {
            match self.try_acquire(limit()) {
                Some(permit) => return permit,
                None => timeout(RECHECK, self.released.notified()).await.unwrap_or_default(),
            }
        }
    }

    fn was_used(&self) -> bool {
        self.used.swap(false, SeqCst) || self.active.load(SeqCst) > 0
    }
}

pub struct Throttles {
    catalog: watch::Receiver<Arc<State>>,
    defaults: OnceLock<Settings>,
    backoff: Mutex<Backoff>,
    downloads: [Limiter; 2],
    /// Each lane's token bucket: bytes of credit, and when they were counted.
    buckets: [tokio::sync::Mutex<(f64, Instant)>; 2],
    builds: Limiter,
}

impl Throttles {
    pub(super) fn new(catalog: watch::Receiver<Arc<State>>) -> Throttles {
        let (downloads, builds) = Default::default();
        let buckets = std::array::from_fn(|_| (0.0, Instant::now()).into());
        Throttles {
            catalog,
            defaults: OnceLock::new(),
            backoff: Mutex::new(Backoff::new()),
            downloads,
            buckets,
            builds,
        }
    }

    /// The hardware profile's limits, which cluster configs override.
    pub fn set_defaults(&self, bytes_per_second: u64, downloads: usize, builds: usize) {
        self.defaults.get_or_init(|| Settings { bytes_per_second, downloads, builds, ..Settings::default() });
    }

    /// Never waits: a sample that meets another is dropped.
    pub fn observe_query(&self, latency: Duration) {
        if let Ok(mut backoff) = self.backoff.try_lock() {
            backoff.observe(latency.as_secs_f64());
        }
    }

    /// Adjusts the backoff. Never returns.
    pub async fn run(self: Arc<Self>) {
        loop {
            tokio::time::sleep(BACKOFF_TICK).await;
            let busy = self.downloads[Lane::Background as usize].was_used() | self.builds.was_used();
            let ratio = self.limits(Lane::New).latency_ratio;
            self.backoff().tick(busy, ratio);
        }
    }

    pub(super) async fn download(&self, lane: Lane) -> Permit<'_> {
        self.downloads[lane as usize].acquire(move || self.limits(lane).downloads).await
    }

    /// For verifying a segment and loading its indexes.
    pub(super) async fn build(&self, lane: Lane) -> Option<Permit<'_>> {
        if lane == Lane::New { None } else { Some(self.builds.acquire(move || self.limits(lane).builds).await) }
    }

    /// For rebuilding a primary-key index.
    pub fn try_build(&self) -> Option<Permit<'_>> {
        self.builds.try_acquire(self.limits(Lane::Background).builds)
    }

    /// Waits for a build permit, then runs `build` on a thread of the lowest priority. Blocks.
    pub fn run_build<T: Send>(&self, build: impl FnOnce() -> T + Send) -> T {
        let _permit = loop {
            match self.try_build() {
                Some(permit) => break permit,
                None => std::thread::sleep(RECHECK),
            }
        };
        let niced = || {
            if let Err(error) = shard::yield_to_edge(BUILD_NICE) {
                tracing::warn!(%error, "a segment is built at normal priority");
            }
            build()
        };
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().name("segment-build".to_owned()).spawn_scoped(scope, niced);
            thread.expect("a thread can be started").join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    /// Waits until the lane's rate allows for `bytes`.
    pub(super) async fn pace(&self, lane: Lane, bytes: usize) {
        let mut bucket = self.buckets[lane as usize].lock().await;
        let mut unpaid = bytes as f64;
        loop {
            let (rate, now) = (self.limits(lane).bytes_per_second as f64, Instant::now());
            let credit = (bucket.0 + (now - bucket.1).as_secs_f64() * rate).min(rate * BURST_SECONDS);
            *bucket = (credit - std::mem::take(&mut unpaid), now);
            if bucket.0 >= 0.0 {
                return;
            }
            tokio::time::sleep(Duration::from_secs_f64(-bucket.0 / rate).min(RECHECK)).await;
        }
    }

    fn backoff(&self) -> MutexGuard<'_, Backoff> {
        lock(&self.backoff)
    }

    fn limits(&self, lane: Lane) -> Settings {
        let full = self.defaults.get().copied().unwrap_or_default().overridden_by(self.catalog.borrow().configs());
        let share = if lane == Lane::New { 1.0 } else { self.backoff().share };
        let scaled = |limit: f64| (limit * share).ceil();
        Settings {
            bytes_per_second: scaled(full.bytes_per_second as f64) as u64,
            downloads: scaled(full.downloads as f64) as usize,
            builds: scaled(full.builds as f64) as usize,
            ..full
        }
    }

    pub(super) fn measure(&self, out: &mut Gauges) {
        let (limits, backoff) = (self.limits(Lane::Background), self.backoff());
        let active = |limiter: &Limiter| limiter.active.load(SeqCst) as f64;
        for (name, help, value) in [
            ("segment_downloads", "Downloads of moves and repairs", active(&self.downloads[Lane::Background as usize])),
            ("segment_downloads_limit", "The limit on those downloads", limits.downloads as f64),
            ("segment_download_limit_bytes_per_second", "The limit on their rate", limits.bytes_per_second as f64),
            ("index_builds", "Segments being verified, opened or indexed", active(&self.builds)),
            ("index_builds_limit", "The limit on index builds", limits.builds as f64),
            ("throttle_ratio", "The share of the configured limits that applies", backoff.share),
            ("throttle_query_p99_seconds", "The scan latency that steers the throttles", backoff.p99),
        ] {
            out.set(name, help, &[], value);
        }
    }
}
