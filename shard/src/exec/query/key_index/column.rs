//! The life cycle of one column's key index: when runs are built, merged and dropped.

use super::run::{Builder, ROWS_MAX, Run, Source};
use super::{Context, Request};
use crate::error::Result;
use crate::lock;
use shard_plan::{ColumnRef, Error as PlanError};
use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// Segments are indexed together up to this many rows, and runs are merged up to this many postings.
const RUN_SIZE_MAX: u64 = 8 << 20;
/// Memory per posting while a run is built, with room for the result and for other work.
const BUILD_BYTES: u64 = 128;
/// This many runs start a merge.
const MERGE_RUNS: usize = 6;
/// The keys of closed segments stay at most this long, unless they are a quarter of their run.
const PURGE_DELAY: Duration = Duration::from_secs(30);
const IDLE_TIMEOUT: Duration = Duration::from_secs(15 * 60);
const RETRY_DELAY: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(crate) struct KeyColumn {
    /// Reads null rows as their default value.
    pub(super) reference: Arc<ColumnRef>,
    pub(super) context: Arc<Context>,
    pub(super) state: Mutex<State>,
    /// Changes with the runs.
    pub(super) version: AtomicU64,
    /// A query has wanted it since the last maintenance.
    pub(super) is_used: AtomicBool,
    /// What queries have spent that the index would have saved.
    spent: AtomicU64,
    /// The background thread has a request for this column.
    is_queued: AtomicBool,
}

#[derive(Debug)]
pub(super) struct State {
    runs: Vec<Arc<Run>>,
    /// The run and the slot of each source, by its address. Chunks and reloaded copies share a segment key.
    pub slots: HashMap<usize, (Arc<Run>, u32)>,
    /// New segments are indexed as they are opened.
    pub is_active: bool,
    used: Instant,
    failed: Option<Instant>,
    /// When maintenance first found a closed segment.
    closed: Option<Instant>,
}

pub(super) fn address(source: &Source) -> usize {
    Arc::as_ptr(source).addr()
}

impl KeyColumn {
    pub(super) fn new(reference: &ColumnRef, context: Arc<Context>) -> KeyColumn {
        let (runs, slots, used) = (Vec::new(), HashMap::new(), Instant::now());
        KeyColumn {
            reference: Arc::new(ColumnRef { nulls: false, ..reference.clone() }),
            context,
            state: Mutex::new(State { runs, slots, is_active: false, used, failed: None, closed: None }),
            version: 0.into(),
            is_used: true.into(),
            spent: 0.into(),
            is_queued: false.into(),
        }
    }

    /// The default matters because it stands in for the column where a segment lacks it.
    pub fn matches(&self, column: &ColumnRef) -> bool {
        let own = &self.reference;
        own.name == column.name && own.ty == column.ty && own.default == column.default
    }

    /// Counts a query's cost. Returns whether the sum has reached `price`, and then starts again.
    pub fn spend(&self, cost: u64, price: u64) -> bool {
        let is_reached = self.spent.fetch_add(cost, Relaxed) + cost >= price;
        if is_reached {
            self.spent.store(0, Relaxed);
        }
        is_reached
    }

    /// Has the background thread index these segments, and then merge runs.
    pub fn request(self: &Arc<Self>, sources: Vec<Source>) {
        let is_backing_off = lock(&self.state).failed.is_some_and(|at| at.elapsed() < RETRY_DELAY);
        if !is_backing_off && !self.is_queued.swap(true, Relaxed) {
            // Fails only if the thread could not start, which was logged.
            let _ = self.context.requests.send(Request::Cover(self.clone(), sources));
        }
    }

    /// Serves a request on the background thread.
    pub(super) fn cover(&self, sources: &[Source]) {
        // From now on, so that no segment that opens meanwhile is left out.
        lock(&self.state).is_active |= !sources.is_empty();
        self.attempt(|| self.index(sources));
        self.is_queued.store(false, Relaxed);
        self.merge();
    }

    /// Indexes a segment on the thread that opens it, before any query sees it.
    pub(super) fn add(self: &Arc<Self>, source: &Source) {
        if lock(&self.state).is_active {
            self.attempt(|| self.index(std::slice::from_ref(source)));
            if self.mergeable().len() >= MERGE_RUNS {
                self.request(Vec::new());
            }
        }
    }

    fn size_max(&self) -> u64 {
        RUN_SIZE_MAX.min(self.context.quota.limit() / BUILD_BYTES)
    }

    fn index(&self, sources: &[Source]) -> Result<()> {
        let quota = &self.context.quota;
        let mut builder = Builder::new(quota)?;
        for source in sources {
            if source.rows() > ROWS_MAX || lock(&self.state).slots.contains_key(&address(source)) {
                continue;
            }
            if builder.rows() + source.rows() > self.size_max() {
                self.replace(&[], std::mem::replace(&mut builder, Builder::new(quota)?).finish()?);
            }
            builder.add_segment(source, &self.reference)?;
        }
        self.replace(&[], builder.finish()?);
        Ok(())
    }

    /// The smallest runs, as long as each is at most twice the size of those before it. A posting is thus rewritten
    /// a logarithmic number of times.
    fn mergeable(&self) -> Vec<Arc<Run>> {
        let mut runs = lock(&self.state).runs.clone();
        runs.sort_by_key(|run| run.size());
        let (mut chosen, mut size, mut rows) = (Vec::new(), 0, 0);
        for run in runs {
            if run.size() > 2 * size {
                if chosen.len() > 1 {
                    break;
                }
                (chosen, size, rows) = (Vec::new(), 0, 0);
            }
            (size, rows) = (size + run.size(), rows + run.rows());
            if size as u64 > self.size_max() || rows > ROWS_MAX {
                break;
            }
            chosen.push(run);
        }
        chosen
    }

    fn merge(&self) {
        while let runs @ [_, _, ..] = &self.mergeable()[..]
            && self.attempt(|| self.rewrite(runs))
        {}
    }

    fn rewrite(&self, runs: &[Arc<Run>]) -> Result<()> {
        let mut builder = Builder::new(&self.context.quota)?;
        runs.iter().try_for_each(|run| builder.add_run(run))?;
        self.replace(runs, builder.finish()?);
        Ok(())
    }

    fn replace(&self, old: &[Arc<Run>], new: Option<Arc<Run>>) {
        let mut state = lock(&self.state);
        let is_old = |run: &Arc<Run>| old.iter().any(|old| Arc::ptr_eq(old, run));
        state.runs.retain(|run| !is_old(run));
        for source in old.iter().flat_map(|run| &run.sources) {
            // Two threads may have indexed one segment, and then the later run answers for it.
            if state.slots.get(&source.as_ptr().addr()).is_some_and(|(run, _)| is_old(run)) {
                state.slots.remove(&source.as_ptr().addr());
            }
        }
        if let Some(run) = new {
            for (source, slot) in run.sources.iter().zip(0..) {
                state.slots.insert(source.as_ptr().addr(), (run.clone(), slot));
            }
            state.runs.push(run);
        }
        self.version.fetch_add(1, Relaxed);
    }

    /// Erases the keys of closed segments, at once if `eagerly`, and everything if queries have stopped. Returns whether
    /// the column is idle.
    pub(super) fn maintain(&self, eagerly: bool) -> bool {
        let mut state = lock(&self.state);
        if self.is_used.swap(false, Relaxed) {
            state.used = Instant::now();
        }
        let (runs, is_idle) = (state.runs.clone(), state.used.elapsed() > IDLE_TIMEOUT);
        let closed: Vec<_> = runs.iter().filter_map(|run| Some((run, run.closed_rows()?))).collect();
        let is_due = eagerly || state.closed.is_some_and(|at| at.elapsed() >= PURGE_DELAY);
        state.closed = (!closed.is_empty() && !is_due).then(|| state.closed.unwrap_or_else(Instant::now));
        state.is_active &= !is_idle;
        drop(state);
        if is_idle {
            self.replace(&runs, None);
            return true;
        }
        for (run, _) in closed.into_iter().filter(|(run, rows)| is_due || 4 * rows >= run.rows()) {
            let run = std::slice::from_ref(run);
            if !self.attempt(|| self.rewrite(run)) {
                self.replace(run, None);
            }
        }
        self.merge();
        false
    }

    /// Queries can do without the index, so a failure is only logged.
    fn attempt(&self, work: impl FnOnce() -> Result<()>) -> bool {
        // Decoding may panic on a mapped file that was truncated. The scan reports that.
        let outcome = catch_unwind(AssertUnwindSafe(work))
            .unwrap_or_else(|panic| Err(PlanError::Plan(crate::rt::panic_text(&*panic)).into()));
        let Err(error) = outcome else { return true };
        self.context.failures.fetch_add(1, Relaxed);
        let mut state = lock(&self.state);
        if state.failed.is_none_or(|at| at.elapsed() >= RETRY_DELAY) {
            tracing::warn!(column = %self.reference.name, %error, "cannot update a key index; lookups may be slower");
            state.failed = Some(Instant::now());
        }
        false
    }
}
