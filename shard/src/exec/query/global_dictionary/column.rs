//! The life cycle of one column's global dictionary: when it is built, extended, rebuilt and dropped, and by whom.

use super::build::{Task, cardinality};
use super::dictionary::{Dictionary, SegmentMap, Source, address};
use super::{Context, Request};
use crate::error::Result;
use crate::exec::expr::is_identical;
use crate::source::encode::type_of;
use crate::source::{HIDDEN_PREFIX, SegmentHandle};
use crate::{lock, memory};
use segfmt::ColumnSpec;
use shard_plan::{ColumnRef, Error as PlanError, Scalar, Type};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// A query maps this many dictionary entries itself, because merging its groups by value would cost as much.
const INLINE_ENTRIES: u64 = 1 << 16;
/// The largest column that a query re-encodes itself. That step cannot yield.
const INLINE_COPY_ROWS: u64 = 8192;
/// A dictionary is rebuilt when it has one appended value for this many sorted ones.
const SORTED_PER_APPENDED: u64 = 4;
/// A dictionary is worth copies of any number of raw segments if each value has this many rows.
const ROWS_PER_VALUE: u64 = 16;
const IDLE_TIMEOUT: Duration = Duration::from_secs(15 * 60);
const RETRY_DELAY: Duration = Duration::from_secs(60);

/// How some segments store a column.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Survey {
    dictionary_rows: u64,
    entries: u64,
    raw_rows: u64,
    /// Rows of the segments where it is raw or absent.
    copy_rows: u64,
    largest_copy: u64,
}

impl Survey {
    /// `None` if a segment is streamed, has another type, or lacks a hidden column, which it may still get.
    pub fn of<'a>(sources: impl IntoIterator<Item = &'a Source>, name: &str, ty: Type) -> Option<Survey> {
        let mut survey = Survey::default();
        for source in sources {
            let (column, rows) = (source.column(name), source.rows());
            if source.is_streamed()
                || column.as_ref().map_or_else(|| name.starts_with(HIDDEN_PREFIX), |column| column.ty != ty)
            {
                return None;
            }
            if let Some(entries) = column.as_ref().and_then(cardinality) {
                survey.dictionary_rows += rows;
                survey.entries += u64::from(entries);
            } else {
                survey.raw_rows += column.map_or(0, |_| rows);
                survey.copy_rows += rows;
                survey.largest_copy = survey.largest_copy.max(rows);
            }
        }
        Some(survey)
    }

    pub fn has_dictionary(&self) -> bool {
        self.dictionary_rows > 0
    }

    fn is_mostly_raw(&self) -> bool {
        self.raw_rows > self.dictionary_rows
    }

    /// An upper bound on the entries to map.
    fn work(&self) -> u64 {
        self.entries + self.copy_rows
    }
}

pub(crate) enum Lookup {
    /// With a map for each segment.
    Ready(Arc<Dictionary>, Vec<Arc<SegmentMap>>),
    /// The time slice is over: call again.
    Yield,
    /// Not built yet: the query runs without it.
    Pending,
    Unavailable,
}

#[derive(Debug)]
pub(crate) struct GlobalColumn {
    spec: ColumnSpec,
    default: Scalar,
    context: Arc<Context>,
    state: Mutex<State>,
    /// Work that queries share. Whichever holds the lock advances it.
    inline: Mutex<Option<Task>>,
    /// The background thread has a request for this column.
    queued: AtomicBool,
    /// Groups that were merged by value for want of the dictionary.
    merged: AtomicU64,
}

#[derive(Debug)]
struct State {
    current: Option<Arc<Dictionary>>,
    used: Instant,
    failed: Option<Instant>,
}

impl GlobalColumn {
    pub(super) fn new(spec: ColumnSpec, default: Scalar, context: Arc<Context>) -> GlobalColumn {
        let state = Mutex::new(State { current: None, used: Instant::now(), failed: None });
        GlobalColumn { spec, default, context, state, inline: Mutex::default(), queued: false.into(), merged: 0.into() }
    }

    /// The default matters because it stands in for the column where a segment lacks it.
    pub fn matches(&self, column: &ColumnRef) -> bool {
        self.spec.name == column.name && self.ty() == column.ty && is_identical(&self.default, &column.default)
    }

    fn ty(&self) -> Type {
        type_of(&self.spec)
    }

    fn current(&self) -> Option<Arc<Dictionary>> {
        lock(&self.state).current.clone()
    }

    /// Records a use. Returns whether `dictionary` is the current version.
    pub fn touch(&self, dictionary: &Arc<Dictionary>) -> bool {
        let mut state = lock(&self.state);
        state.used = Instant::now();
        state.current.as_ref().is_some_and(|current| Arc::ptr_eq(current, dictionary))
    }

    pub(super) fn is_idle(&self) -> bool {
        lock(&self.state).used.elapsed() > IDLE_TIMEOUT
    }

    fn is_backing_off(&self) -> bool {
        lock(&self.state).failed.is_some_and(|at| at.elapsed() < RETRY_DELAY)
    }

    /// Finds the dictionary for a query's segments, which `survey` describes. Never waits for the background thread.
    pub fn lookup(
        self: &Arc<Self>,
        segments: &[Arc<SegmentHandle>],
        survey: Survey,
        expired: &dyn Fn() -> bool,
    ) -> Lookup {
        let _uncharged = memory::charge(None);
        loop {
            let current = self.current();
            let values = current.as_ref().map(|dictionary| u64::from(dictionary.len()));
            // Small segments often store raw what large ones encode with a dictionary.
            let repeats = values.is_some_and(|n| n * ROWS_PER_VALUE <= survey.dictionary_rows + survey.raw_rows);
            if survey.is_mostly_raw() && !repeats {
                return Lookup::Unavailable;
            }
            lock(&self.state).used = Instant::now();
            if let Some(dictionary) = &current
                && let Some(maps) = segments.iter().map(|segment| dictionary.map(segment.source())).collect()
            {
                return Lookup::Ready(dictionary.clone(), maps);
            }
            let Ok(mut inline) = self.inline.try_lock() else { return Lookup::Yield };
            let task = match inline.take().map_or_else(|| self.plan(segments, survey), Ok) {
                Ok(task) => task,
                Err(outcome) => return outcome,
            };
            match self.attempt(|| self.advance(task, expired)) {
                Some(None) => {}
                Some(unfinished) => {
                    *inline = unfinished;
                    return Lookup::Yield;
                }
                None => {
                    self.replace(None);
                    return Lookup::Unavailable;
                }
            }
        }
    }

    /// The task that a query should run itself, or why there is none.
    fn plan(self: &Arc<Self>, segments: &[Arc<SegmentHandle>], survey: Survey) -> Result<Task, Lookup> {
        let is_small = |survey: Survey, limit: u64| survey.work() <= limit && survey.largest_copy <= INLINE_COPY_ROWS;
        let sources = segments.iter().map(|segment| segment.source().clone());
        if let Some(dictionary) = self.current() {
            let new: Vec<Source> = sources.filter(|source| dictionary.map(source).is_none()).collect();
            let limit = INLINE_ENTRIES.max(survey.entries / 8);
            if Survey::of(&new, &self.spec.name, self.ty()).is_some_and(|new| is_small(new, limit)) {
                return Ok(Task::extend(new, dictionary));
            }
        } else if self.is_backing_off() {
            return Err(Lookup::Unavailable);
        } else if is_small(survey, INLINE_ENTRIES) {
            return Task::build(sources.collect(), None, &self.context.quota).map_err(|_| Lookup::Unavailable);
        } else if survey.entries > INLINE_ENTRIES.max(self.merged.load(Relaxed)) {
            return Err(Lookup::Pending);
        }
        self.request(segments);
        Err(Lookup::Pending)
    }

    /// Returns the task if it is unfinished.
    fn advance(&self, mut task: Task, expired: &dyn Fn() -> bool) -> Result<Option<Task>> {
        while !task.step(&self.spec, &self.context.quota)? {
            if expired() {
                return Ok(Some(task));
            }
        }
        self.context.entries_mapped_by_queries.fetch_add(task.entries, Relaxed);
        if let Some(built) = task.finish(&self.spec)? {
            self.context.builds.fetch_add(1, Relaxed);
            // The background thread may have built one for more segments meanwhile.
            lock(&self.state).current.get_or_insert(built);
        }
        Ok(None)
    }

    /// A large dictionary is built once queries have spent about its cost on merging groups by value.
    pub fn merged_by_value(self: &Arc<Self>, segments: &[Arc<SegmentHandle>], survey: Survey, groups: u64) {
        let merged = self.merged.fetch_add(groups, Relaxed) + groups;
        if (INLINE_ENTRIES..=merged).contains(&survey.entries) && !survey.is_mostly_raw() && self.current().is_none() {
            self.request(segments);
        }
    }

    fn request(self: &Arc<Self>, segments: &[Arc<SegmentHandle>]) {
        if !self.is_backing_off() && !self.queued.swap(true, Relaxed) {
            let sources = segments.iter().map(|segment| segment.source().clone()).collect();
            // Fails only if the thread could not start, which was logged.
            let _ = self.context.requests.send(Request::Cover(self.clone(), sources));
        }
    }

    /// Serves a request on the background thread.
    pub(super) fn cover(&self, mut sources: Vec<Source>) {
        let current = self.current();
        sources.retain(|source| current.as_ref().is_none_or(|dictionary| dictionary.map(source).is_none()));
        let work = Survey::of(&sources, &self.spec.name, self.ty()).unwrap_or_default().work();
        self.attempt(|| match current.filter(|dictionary| work < u64::from(dictionary.len())) {
            Some(dictionary) => self.run(Task::extend(sources, dictionary)).map(drop),
            None => self.rebuild(sources),
        });
        self.queued.store(false, Relaxed);
    }

    /// Maps a segment on the thread that opens it, before any query sees it.
    pub(super) fn add(&self, source: &Source) {
        if let Some(dictionary) = self.current().filter(|_| !self.is_idle())
            && Survey::of([source], &self.spec.name, self.ty()).is_some()
        {
            dictionary.prune();
            if self.attempt(|| self.run(Task::extend(vec![source.clone()], dictionary))).is_none() {
                self.replace(None);
            }
        }
    }

    /// Frees what closed segments left behind, and restores the sort order when that pays.
    pub(super) fn maintain(&self) {
        // A cancelled query may have left a task, which keeps its segments open.
        if lock(&self.state).used.elapsed() > super::MAINTENANCE_INTERVAL {
            lock(&self.inline).take();
        }
        let Some(dictionary) = self.current() else { return };
        let (entries, values) = (dictionary.prune(), u64::from(dictionary.len()));
        let sorted = u64::from(dictionary.sorted_len());
        let tolerated = if entries <= INLINE_ENTRIES { 0 } else { sorted / SORTED_PER_APPENDED };
        if entries == 0 {
            self.replace(None);
        } else if (values - sorted > tolerated || values > 2 * entries) && !self.is_backing_off() {
            self.attempt(|| self.rebuild(Vec::new()));
        }
    }

    /// Builds a sorted version for the mapped segments and `sources`. Queries use the old one meanwhile.
    fn rebuild(&self, mut sources: Vec<Source>) -> Result<()> {
        let mapped = || self.current().map(|dictionary| dictionary.sources()).unwrap_or_default();
        sources.extend(mapped());
        sources.sort_unstable_by_key(address);
        sources.dedup_by_key(|source| address(source));
        if let Some(built) = self.run(Task::build(sources, self.current(), &self.context.quota)?)? {
            // Catches up with the segments that arrived during the merge.
            self.run(Task::extend(mapped(), built.clone()))?;
            self.context.builds.fetch_add(1, Relaxed);
            self.replace(Some(built));
        }
        Ok(())
    }

    fn run(&self, mut task: Task) -> Result<Option<Arc<Dictionary>>> {
        while !task.step(&self.spec, &self.context.quota)? {}
        task.finish(&self.spec)
    }

    fn replace(&self, dictionary: Option<Arc<Dictionary>>) {
        // Freed after the lock is released.
        let _previous = std::mem::replace(&mut lock(&self.state).current, dictionary);
    }

    /// Queries can do without the dictionary, so a failure is only logged.
    fn attempt<T>(&self, work: impl FnOnce() -> Result<T>) -> Option<T> {
        // Decoding may panic on a mapped file that was truncated. The scan reports that.
        let outcome = catch_unwind(AssertUnwindSafe(work))
            .unwrap_or_else(|panic| Err(PlanError::Plan(crate::rt::panic_text(&*panic)).into()));
        if let Err(error) = &outcome {
            tracing::warn!(column = %self.spec.name, %error, "cannot update a global dictionary; GROUP BY may be slower");
            self.context.failures.fetch_add(1, Relaxed);
            lock(&self.state).failed = Some(Instant::now());
        }
        outcome.ok()
    }
}
