//! One query on its way through the shards: what its workers share.

use crate::error::{Error, Result};
use crate::exec::driver::helping::Helping;
use crate::exec::driver::part_merge::PartMerge;
use crate::exec::driver::slots::{SegmentSlot, Slot, Slots};
use crate::exec::driver::worker::Partial;
use crate::exec::filter::integers::InSets;
use crate::exec::filter::lookups::Lookups;
use crate::exec::group_by::groups::GroupMerge;
use crate::exec::group_by::id_groups::IdGroups;
use crate::exec::group_by::keys::{self, KeyPlans, TableKeyPlanner};
use crate::exec::group_by::partitions::Partitioning;
use crate::exec::query::global_dictionary::GlobalDictionaries;
use crate::exec::query::output::{BoundGroups, BoundOutput};
use crate::exec::query::prepared::Prepared;
use crate::exec::query::request::{LeafAnswer, LeafRequest, LeafStats};
use crate::exec::query::scope::{Scope, SegmentCount};
use crate::exec::top_n::best_first::BestFirst;
use crate::exec::top_n::late::Pass;
use crate::lock;
use crate::memory::Budget;
use crate::rt::Shards;
use crate::rt::callers::Running;
use crate::rt::task::{Slice, Waker};
use shard_plan::Registry;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

/// Most segments of a query that its caller starts on: binding each takes some microseconds.
const CALLER_SEGMENTS: usize = 32;
/// Up to this LIMIT without an order, the rows of other groups are dropped during the scan.
const ANY_GROUPS_MAX: u64 = 4096;
/// Lists of strings are large once the query has this much memory, or may hold so many ids that have to be decoded.
const STRING_BYTES_MAX: u64 = 2 << 20;
const STRING_IDS_MAX: u32 = 1 << 14;

/// What the workers of one query share.
pub(crate) struct Job {
    pub request: LeafRequest,
    pub scope: Arc<Scope>,
    pub registry: Arc<Registry>,
    dictionaries: Arc<GlobalDictionaries>,
    pub host: Arc<str>,
    /// When the query began, by the clock of the pool of streamed pages.
    pub since: u64,
    pub prepared: Arc<Prepared>,
    pub lookups: Option<Arc<Lookups>>,
    pub pass: Pass,
    /// See [`Shards::run_partial`].
    pub partial: bool,
    /// Its workers have threads of their own.
    pub offloaded: bool,
    /// Some aggregate keeps a list of strings for each group.
    pub has_string_lists: bool,
    pub segments: Slots,
    /// For an ordered LIMIT.
    pub best_first: Option<BestFirst>,
    pub budget: Arc<Budget>,
    pub in_sets: Arc<InSets>,
    partitioning: Partitioning,
    key_plans: OnceLock<KeyPlans>,
    key_planner: Mutex<TableKeyPlanner>,
    /// Nothing can change the answer any more, or it has failed.
    pub stop: AtomicBool,
    /// Rows or groups towards an unordered limit.
    pub gathered: AtomicU64,
    pub scanned: AtomicU64,
    /// Scanned rows that passed the filter.
    pub matched: AtomicU64,
    /// A star-tree has answered a segment: it will answer others that have one.
    pub aggregated: AtomicBool,
    /// So have statistics.
    pub answered: AtomicBool,
    failed: Mutex<Option<Error>>,
    waiting: Mutex<Vec<Waker>>,
    pub partials: Mutex<Vec<Partial>>,
    /// What the last worker needs help with.
    pub helping: Helping,
    /// Many groups, on their way to being merged by all workers.
    pub merge: OnceLock<PartMerge>,
    pub stats: Mutex<LeafStats>,
    /// Workers that have joined and not left.
    remaining: AtomicUsize,
    reply: flume::Sender<Result<LeafAnswer>>,
    running: Running,
}

/// One pass of a request over its segments.
#[derive(Clone)]
pub(crate) struct Task {
    pub request: LeafRequest,
    pub scope: Arc<Scope>,
    pub pass: Pass,
    /// See [`Shards::run_partial`].
    pub partial: bool,
}

pub(super) type Reply = flume::Receiver<Result<LeafAnswer>>;

impl Job {
    pub(super) fn new(
        shards: &Shards,
        task: Task,
        prepared: Arc<Prepared>,
        lookups: Option<Arc<Lookups>>,
        offloaded: bool,
    ) -> Result<(Arc<Job>, Reply)> {
        let inner = &shards.inner;
        let mut left = task.pass.chosen().map_or_else(|| task.scope.left().to_vec(), |chosen| chosen.segments());
        let best_first = if task.scope.is_fetch() { None } else { BestFirst::new(&task.request)? };
        if let Some(best_first) = &best_first {
            best_first.sort(&mut left);
        }
        let (reply, answer) = flume::bounded(1);
        let stats = stats_of(&task, &left);
        let Task { request, scope, pass, partial } = task;
        let partitioning = Partitioning::new(scope.totals.rows, request.budget.limit() / shards.count() as u64);
        let job = Arc::new(Job {
            budget: request.budget_part(),
            lookups,
            request,
            scope,
            registry: inner.registry.clone(),
            dictionaries: shards.dictionaries(),
            host: inner.host_name.clone(),
            since: inner.pool.bytes_read(),
            key_planner: Mutex::new(TableKeyPlanner::new(&prepared.output)),
            has_string_lists: prepared.output.has_string_lists(),
            prepared,
            pass,
            partial,
            offloaded,
            segments: Slots::new(&left),
            best_first,
            in_sets: Arc::default(),
            partitioning,
            key_plans: OnceLock::new(),
            stop: AtomicBool::new(false),
            gathered: AtomicU64::new(0),
            scanned: AtomicU64::new(0),
            matched: AtomicU64::new(0),
            aggregated: AtomicBool::new(false),
            answered: AtomicBool::new(false),
            failed: Mutex::new(None),
            waiting: Mutex::new(Vec::new()),
            partials: Mutex::new(Vec::new()),
            helping: Helping::default(),
            merge: OnceLock::new(),
            stats: Mutex::new(stats),
            remaining: AtomicUsize::new(1),
            reply,
            running: inner.callers.query(),
        });
        Ok((job, answer))
    }

    pub(super) fn task(&self) -> Task {
        Task { request: self.request.clone(), scope: self.scope.clone(), pass: self.pass.clone(), partial: self.partial }
    }

    pub fn output(&self) -> &BoundOutput {
        &self.prepared.output
    }

    pub fn fail(&self, error: Error) {
        lock(&self.failed).get_or_insert(error);
        self.stop.store(true, Ordering::Relaxed);
        self.wake_all();
    }

    pub fn has_failed(&self) -> bool {
        self.stop.load(Ordering::Relaxed) && lock(&self.failed).is_some()
    }

    pub fn stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Plans the group keys for the whole table, as far as the slice goes; true when that is done.
    pub fn plan_keys(&self, slice: &Slice<'_>) -> Result<bool> {
        while self.key_plans.get().is_none() {
            // Another worker is at it.
            let Ok(mut planner) = self.key_planner.try_lock() else { return Ok(false) };
            if self.key_plans.get().is_some() {
                break;
            }
            if let keys::Step::Planned(keys) =
                planner.step((&self.request, self.scope.left()), &self.registry, &self.dictionaries, &|| slice.expired())?
            {
                let _ = self.key_plans.set(keys);
            } else if slice.expired() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Empty for a query without groups.
    pub fn key_plans(&self) -> &KeyPlans {
        self.key_plans.get_or_init(KeyPlans::default)
    }

    /// Whether the groups are complete here, so that the answer may hold final values.
    pub fn finishes_groups(&self) -> bool {
        self.request.whole && !self.partial && self.request.plan.options.num_groups_limit.is_none()
    }

    /// Whether merging or sorting the aggregates' strings may take long.
    pub fn has_many_strings(&self) -> bool {
        let has_many_ids = || {
            let table = self.key_plans.get().and_then(|plans| plans.table.as_ref());
            let mut numbers = table.into_iter().flat_map(|table| table.arguments.iter().flatten());
            self.matched.load(Ordering::Relaxed) > STRING_IDS_MAX.into() && numbers.any(|ids| ids.len() > STRING_IDS_MAX)
        };
        self.has_string_lists && (self.budget.own_bytes() > STRING_BYTES_MAX || !self.finishes_groups() && has_many_ids())
    }

    /// How many groups are enough for a LIMIT without an order.
    pub fn any_groups(&self, bound: &BoundGroups) -> Option<u64> {
        let is_final = self.finishes_groups() && self.request.plan.options.top.is_none();
        bound.limit.filter(|_| is_final || bound.aggregates.is_empty())
    }

    /// An empty hash aggregation.
    pub fn group_merge(&self, bound: &BoundGroups) -> GroupMerge {
        // All workers keep the groups with the smallest hashes, so those are complete. They cannot spill.
        let is_small = |limit: &u64| {
            (1..=ANY_GROUPS_MAX).contains(limit) && !bound.aggregates.is_empty() && bound.has_fixed_width_states()
        };
        let limit = self.request.plan.options.num_groups_limit.or(self.any_groups(bound).filter(is_small));
        GroupMerge::new(bound, self.partitioning, limit)
    }

    /// Counts rows whose keys were hashed by value for want of global dictionaries.
    pub fn hashed_by_value(&self, rows: u64) {
        for column in self.key_plans().unnumbered.iter().filter(|_| rows > 0) {
            let (snapshot, column) = (&self.request.snapshot, &self.request.plan.columns[*column]);
            snapshot.numberings.merged_by_value(&self.dictionaries, snapshot, column, rows);
        }
    }

    /// Has the workers that have left do what they can of `groups`' next steps.
    pub fn ask_for_help(&self, groups: &IdGroups) {
        if self.helping.ask(groups.help()) {
            self.wake_all();
        }
    }

    /// Counts groups that were merged by value for want of numbers that hold for the table.
    pub fn merged_by_value(&self, groups: &IdGroups) {
        for (column, values) in groups.by_value() {
            let (snapshot, column) = (&self.request.snapshot, &self.request.plan.columns[column]);
            snapshot.numberings.merged_by_value(&self.dictionaries, snapshot, column, values as u64);
        }
    }

    /// Everything that wants to wait for a binding that another worker does registers before it looks again.
    pub fn wait(&self, waker: Waker) {
        lock(&self.waiting).push(waker);
    }

    pub fn wake_all(&self) {
        let waiting = std::mem::take(&mut *lock(&self.waiting));
        waiting.iter().for_each(Waker::wake);
    }

    /// Few segments, all in memory: no step of the query can wait.
    pub fn never_waits(&self) -> bool {
        let segments = self.segments.all();
        segments.len() <= CALLER_SEGMENTS + self.request.snapshot.later_chunks
            && segments.iter().all(|slot| self.request.snapshot.source(slot.number).in_memory())
    }

    /// Rows of the blocks that nobody has taken and that may pass, as far as is known.
    /// Stops counting once it has more than `enough`.
    pub fn rows_left(&self, enough: u64) -> u64 {
        let left = |shared: &SegmentSlot| match &*lock(&shared.slot) {
            Slot::New | Slot::Binding => {
                let source = self.request.snapshot.source(shared.number);
                let trees = self.aggregated.load(Ordering::Relaxed) && !source.star_trees().is_empty();
                let all_valid = self.request.snapshot.segments[shared.number].validity().is_none();
                if all_valid && (trees || self.answered.load(Ordering::Relaxed)) { 0 } else { source.rows() }
            }
            Slot::Bound(bound) => {
                let blocks = bound.blocks.len().saturating_sub(shared.next.load(Ordering::Relaxed));
                blocks as u64 * u64::from(bound.source.rows_per_block())
            }
            Slot::Done => 0,
        };
        let mut rows = 0;
        for shared in self.segments.all() {
            rows += left(shared);
            if rows > enough {
                break;
            }
        }
        rows
    }

    /// Restates the segment counts so that the chunks of a consuming segment count as one.
    pub fn count_chunks_once(&self, stats: &mut LeafStats) {
        if !self.scope.totals.has_consuming || self.pass.chosen().is_some() {
            return;
        }
        let count = |flag: fn(&SegmentSlot) -> &AtomicBool| {
            let slots = self.segments.all().iter().filter(|slot| flag(slot).load(Ordering::Relaxed));
            let (mut numbers, mut count): (Vec<usize>, _) = (slots.map(|slot| slot.number).collect(), SegmentCount::default());
            numbers.sort_unstable();
            numbers.into_iter().for_each(|number| count.add(&self.request.snapshot, number));
            count
        };
        stats.num_segments_queried -= self.scope.totals.later_chunks;
        let (processed, matched) = (count(|slot| &slot.processed), count(|slot| &slot.matched));
        (stats.num_segments_processed, stats.num_segments_matched) = (processed.all, matched.all);
        stats.set_consuming_segments(processed.consuming, matched.consuming);
        let pruned = stats.num_segments_queried.saturating_sub(stats.num_segments_processed);
        stats.num_segments_pruned_by_value = stats.num_segments_pruned_by_value.min(pruned);
    }

    /// Whether all sources could be read so far.
    pub fn intact(&self) -> Result<()> {
        self.segments.all().iter().try_for_each(|slot| self.request.snapshot.source(slot.number).intact())
    }

    /// Counts a worker in that gets to run; false when the others have done everything meanwhile. So no query waits for a shard that
    /// waits for its core.
    pub fn join(&self) -> bool {
        let one_more = |workers| (workers > 0).then_some(workers + 1);
        self.remaining.try_update(Ordering::AcqRel, Ordering::Acquire, one_more).is_ok()
    }

    /// The last worker has more to do before it ends again.
    pub fn stay(&self) {
        self.remaining.fetch_add(1, Ordering::AcqRel);
    }

    /// Counts a worker out; true for the last one.
    pub fn leave(&self) -> bool {
        self.remaining.fetch_sub(1, Ordering::AcqRel) == 1
    }

    pub fn answer(&self, outcome: Result<LeafAnswer>) {
        // It stays failed: whoever is still at work must see it, and answer the same.
        let outcome = match &*lock(&self.failed) {
            Some(error) => Err(error.clone()),
            None => outcome,
        };
        // Errors may come of what a broken source gave, too.
        let mut outcome = self.intact().and(outcome);
        if let (Ok(answer), Some(lookups)) = (&mut outcome, &self.lookups) {
            answer.stats.num_entries_scanned_in_filter += lookups.entries_scanned();
        }
        if let Some(answer) = outcome.as_ref().ok().filter(|_| !self.aggregated.load(Ordering::Relaxed)) {
            self.scope.finished(&answer.stats);
        }
        self.budget.hand_over();
        self.running.end();
        self.helping.end();
        self.wake_all();
        // The caller may have gone, or another worker's failure came first; then nobody needs this one.
        let _ = self.reply.try_send(outcome);
    }
}

/// What is known before a segment is looked at.
fn stats_of(Task { request, scope, pass, .. }: &Task, left: &[u32]) -> LeafStats {
    let (snapshot, totals) = (&request.snapshot, scope.totals);
    let pruned = totals.handles - left.len() as u64;
    let mut stats = LeafStats {
        total_docs: totals.rows,
        num_segments_queried: totals.handles,
        num_segments_pruned_by_value: pruned,
        ..LeafStats::default()
    };
    if pruned > 0 && !scope.is_fetch() {
        let sources = || left.iter().map(|number| snapshot.source(*number as usize));
        stats.num_blocks_pruned = totals.blocks - sources().map(|s| u64::from(s.blocks())).sum::<u64>();
        // What the first pass has left out is no news of the second.
        if request.profile && pass.chosen().is_none() {
            let rows = totals.rows - sources().map(|s| s.rows()).sum::<u64>();
            let index = scope.key.map(|key| format!("the key index of {} and ", request.plan.columns[key].name));
            let line = format!("{pruned} segments: {}their bounds hold no value that passes the filter", index.unwrap_or_default());
            stats.operator("prune", &line, |o| o.rows_in += rows);
        }
    }
    stats
}
