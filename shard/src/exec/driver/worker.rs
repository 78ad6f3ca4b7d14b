//! A query's work on one shard: a state machine that returns after each slice.

use crate::error::{Error, Result};
use crate::exec::column::decode::Scratch;
use crate::exec::column::dictionary_pages;
use crate::exec::column::selection::{Selection, VECTOR};
use crate::exec::driver::bind::{Binder, BoundSegment, OutputColumns, Step};
use crate::exec::driver::expression_cutoff::ExpressionCutoff;
use crate::exec::driver::fetch::Fetch;
use crate::exec::driver::group_output::GroupOutput;
use crate::exec::driver::helping::Helped;
use crate::exec::driver::id_answer::Answering;
use crate::exec::driver::job::Job;
use crate::exec::driver::overflow::Relief;
use crate::exec::driver::part_merge::{Gathered, Merging};
use crate::exec::driver::piece::Piece;
use crate::exec::driver::slots::Slot;
use crate::exec::filter::filter::Node;
use crate::exec::group_by::groups::GroupMerge;
use crate::exec::group_by::id_groups::IdGroups;
use crate::exec::query::errand::Leaving;
use crate::exec::query::output::BoundOutput;
use crate::exec::query::request::LeafStats;
use crate::exec::star_tree::tree_scan::{TreeScan, TreeStep};
use crate::exec::top_n::per_key::PerKey;
use crate::io::NumaNode;
use crate::lock;
use crate::memory;
use crate::memory::step::StepLimit;
use crate::rt::task::{Progress, Slice, Work};
use arrow_array::{ArrayRef, RecordBatch};
use shard_plan::Error as PlanError;
use shard_plan::merge::Groups;
use shard_plan::sort::TopK;
use std::collections::VecDeque;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

/// Rows of the first vector when rows may be slow.
const SLOW_START: usize = 256;
/// Pieces that a worker takes while pages are on their way.
const PIECES_AHEAD: usize = 2;

/// What a worker has gathered.
pub(crate) enum Sink {
    /// Columns and rows of each batch: a query may ask for no column at all.
    Rows {
        batches: Vec<(Vec<ArrayRef>, usize)>,
    },
    Top(TopK),
    Groups {
        /// Groups whose keys are numbers; the others, and those of segments with numbers of their own, are merged by value.
        ids: Option<Box<IdGroups>>,
        merge: Box<GroupMerge>,
    },
}

/// What a worker leaves behind for the merge.
pub(crate) enum Partial {
    Rows(Vec<(Vec<ArrayRef>, usize)>),
    Top(Option<Vec<ArrayRef>>),
    Groups(Gathered),
    /// Groups by numbers that every worker has.
    Ids(Box<IdGroups>),
}

pub(super) enum State {
    /// Numbers for the group keys are made, or found.
    Keys,
    Next,
    Bind(usize, Box<Binder>),
    /// A segment's groups come out of a star-tree.
    Tree(usize, Box<TreeScan>),
    Scan,
    Fetch,
    /// Groups leave the memory; `empty` when all are on their way.
    Overflow {
        empty: bool,
    },
    Flush,
    /// The result of hash aggregation is handed over.
    Emit,
    /// Another worker's groups are taken over, from this one on.
    Absorb(Box<IdGroups>, usize),
    /// The last worker answers from the one table that holds all groups.
    Output(Box<Groups>, Box<GroupOutput>, Vec<RecordBatch>),
    /// The last worker answers from groups that are numbers.
    Answer(Answering),
    /// Does what the last worker has too much of, until there is an answer.
    Help,
    /// Waits until the last worker has put many groups together for all to merge.
    Await,
    Parts(Box<Merging>),
    Done,
}

pub(crate) struct Worker {
    pub(super) job: Arc<Job>,
    pub(super) state: State,
    /// Pieces taken, the first of them in work, the others loading.
    pub(super) pieces: VecDeque<Piece>,
    /// The segment to look at next.
    current: usize,
    /// A streamed segment that is bound while another one is still being scanned.
    binding: Option<(usize, Box<Binder>)>,
    /// All segments are bound before a block is taken.
    bind_first: bool,
    /// Segments on the shard's NUMA node may have blocks left. An ordered LIMIT keeps its own order.
    local_first: bool,
    /// Segments that are known to be finished, or to come too late.
    done: Vec<bool>,
    /// While rows that a key index found are left.
    pub(super) fetch: Option<Box<Fetch>>,
    pub(super) sink: Sink,
    pub(super) expression_cutoff: ExpressionCutoff,
    pub(super) per_key: Option<Box<PerKey>>,
    pub(super) selection: Selection,
    pub(super) scratch: Scratch,
    pub(super) stats: LeafStats,
    pub(super) vector: usize,
    /// Vectors between two looks at the clock.
    pub(super) burst: usize,
    pub(super) output_columns: OutputColumns,
    /// It is one of those that the answer waits for.
    joined: bool,
    pub(super) left: bool,
    /// Whoever has its groups now may need help with them.
    pub(super) helps: bool,
    /// Its groups were so many that they are spread over parts.
    pub(super) spread: bool,
    /// Bytes of groups that are worth a way to the disk.
    pub(super) share: usize,
    pub(super) leaving: Leaving,
    /// Its rows go to hash aggregation even where their keys have numbers.
    pub(super) hashes_rows: bool,
    /// Rows that went there.
    pub(super) hashed_rows: u64,
    /// The answer's groups are finished.
    pub(super) finished: bool,
    /// It does not run on a shard, so its steps may be long.
    pub(super) has_thread: bool,
}

impl Worker {
    pub fn new(job: Arc<Job>, number: usize, workers: usize) -> Result<Worker> {
        let segments = job.segments.all().len();
        let sink = match job.output() {
            BoundOutput::Rows { .. } => job.output().top()?.map_or(Sink::Rows { batches: Vec::new() }, Sink::Top),
            BoundOutput::Groups(bound) => Sink::Groups { merge: Box::new(job.group_merge(bound)), ids: None },
        };
        let (slow, is_grouped) = (job.output().is_slow(), matches!(job.output(), BoundOutput::Groups(_)));
        let per_key = match job.output() {
            BoundOutput::Rows { exprs, .. } if !job.scope.is_fetch() => PerKey::of(&job.request.plan, exprs)?,
            _ => None,
        };
        Ok(Worker {
            per_key: per_key.map(Box::new),
            has_thread: job.offloaded,
            state: if is_grouped && !job.scope.is_fetch() { State::Keys } else { State::Next },
            fetch: job.scope.is_fetch().then(Box::default),
            pieces: VecDeque::new(),
            current: if job.best_first.is_some() { 0 } else { segments * number / workers.max(1) },
            binding: None,
            bind_first: false,
            local_first: job.best_first.is_none(),
            done: vec![false; segments],
            sink,
            expression_cutoff: ExpressionCutoff::default(),
            selection: Selection::default(),
            scratch: Scratch::default(),
            stats: LeafStats::default(),
            vector: if slow { SLOW_START } else { VECTOR },
            burst: 1,
            output_columns: OutputColumns::of(&job),
            // The first one is there from the start.
            joined: number == 0,
            left: false,
            helps: false,
            spread: false,
            share: (job.budget.limit() / 8) as usize / workers.max(1),
            leaving: Leaving::default(),
            hashes_rows: false,
            hashed_rows: 0,
            finished: false,
            job,
        })
    }

    /// Binds all segments and ends a slice there: how much there is to scan is known then.
    pub fn bind_first(&mut self) {
        self.bind_first = self.fetch.is_none();
    }

    /// Whether it has to leave its shard before the next step.
    pub(super) fn needs_thread(&self) -> bool {
        !self.has_thread && self.job.has_many_strings()
    }

    fn advance(&mut self, slice: &Slice<'_>) -> Result<Progress> {
        let mut now = Instant::now();
        loop {
            if self.job.has_failed() {
                return Ok(self.leave_failed());
            }
            self.job.request.check(self.job.scanned.load(Ordering::Relaxed), now)?;
            if self.needs_thread() {
                return Ok(Progress::Again);
            }
            if self.is_crowded() {
                self.state = State::Overflow { empty: false };
            }
            // Groups on their way out are copied now and then, and are less after each step.
            if !matches!(self.state, State::Overflow { .. }) {
                self.job.budget.check(self.operator())?;
            }
            let evaluates = matches!(self.state, State::Keys | State::Bind(..) | State::Scan | State::Fetch);
            let _limit = (evaluates && !self.has_thread).then(|| StepLimit::new(now));
            match &mut self.state {
                State::Keys => match self.job.plan_keys(slice)? {
                    true => self.state = State::Next,
                    false => return Ok(Progress::Again),
                },
                State::Next => {
                    if let Some(progress) = self.next(slice)? {
                        return Ok(progress);
                    }
                }
                State::Bind(segment, binder) => {
                    let segment = *segment;
                    let started = Instant::now();
                    let step = binder.step(&self.job.request, &self.job.registry, slice)?;
                    if self.job.request.profile {
                        let nanos = started.elapsed().as_nanos() as u64;
                        self.stats.operator("bind", "", |o| o.nanos += nanos);
                    }
                    match step {
                        Step::Again => return Ok(Progress::Again),
                        Step::Waiting => return Ok(Progress::Waiting),
                        Step::Bound(bound) => self.bound(segment, bound, slice)?,
                        Step::Aggregated(bound, choice) => {
                            self.job.aggregated.store(true, Ordering::Relaxed);
                            if let BoundOutput::Groups(groups) = self.job.output() {
                                let scan = TreeScan::new(bound.grouping, choice, groups)?;
                                self.state = State::Tree(segment, Box::new(scan));
                                continue;
                            }
                        }
                        Step::Pruned(why) => self.pruned(segment, &why),
                    }
                    self.state = State::Next;
                }
                State::Tree(..) => {
                    if let Some(progress) = self.scan_tree(slice)? {
                        return Ok(progress);
                    }
                }
                State::Scan => match self.scan() {
                    Err(Error::Absent) => {
                        if let Some(piece) = self.pieces.front_mut() {
                            let before = piece.bytes;
                            let loaded = piece.load(&self.output_columns, slice)?;
                            self.stats.bytes_read += piece.bytes - before;
                            if !(dictionary_pages::fetch(&piece.segment.columns, slice)? && loaded) {
                                return Ok(Progress::Waiting);
                            }
                        }
                    }
                    scanned => scanned?,
                },
                State::Fetch => self.fetch()?,
                State::Overflow { .. } => match self.relieve(slice)? {
                    Relief::OnTheirWay => {}
                    Relief::Waiting => return Ok(Progress::Waiting),
                    Relief::Gone => self.state = State::Next,
                },
                State::Flush => {
                    if self.flush()? {
                        match self.leave(slice) {
                            Progress::Again => {}
                            ended => return Ok(ended),
                        }
                    }
                }
                State::Emit => {
                    if self.emit()? {
                        match self.leave(slice) {
                            Progress::Again => {}
                            ended => return Ok(ended),
                        }
                    }
                }
                State::Absorb(other, next) => {
                    let done = match &mut self.sink {
                        Sink::Groups { ids: Some(ids), .. } => ids.absorb_step(other, next)?,
                        _ => true,
                    };
                    if done {
                        self.state = State::Flush;
                    }
                }
                State::Output(..) => {
                    if self.output()? {
                        return Ok(Progress::Done);
                    }
                }
                State::Answer(answering) => {
                    if let Some(batches) = answering.step(&self.job)? {
                        self.answer_ids(batches);
                        return Ok(Progress::Done);
                    }
                }
                State::Help => match self.job.helping.help() {
                    // The answer tells what has been reported before.
                    Helped::Some => self.report(),
                    Helped::Ended => self.state = State::Done,
                    Helped::Idle => {
                        self.job.wait(slice.waker());
                        // What came before that has woken nobody.
                        if self.job.helping.help() == Helped::Idle {
                            return Ok(Progress::Waiting);
                        }
                    }
                },
                State::Await if self.job.merge.get().is_none() => {
                    self.job.wait(slice.waker());
                    if self.job.merge.get().is_none() && !self.job.has_failed() {
                        return Ok(Progress::Waiting);
                    }
                }
                State::Await => match (self.job.merge.get().filter(|merge| merge.join()), self.job.output()) {
                    (Some(merge), BoundOutput::Groups(bound)) => {
                        self.state = State::Parts(Box::new(Merging::new(merge, &self.job, bound)?));
                    }
                    _ => {
                        self.state = State::Done;
                        return Ok(Progress::Done);
                    }
                },
                State::Parts(_) => {
                    if let Some(progress) = self.merge_parts(slice)? {
                        return Ok(progress);
                    }
                }
                State::Done => return Ok(Progress::Done),
            }
            now = Instant::now();
            if now >= slice.until {
                return Ok(Progress::Again);
            }
        }
    }

    pub(super) fn operator(&self) -> &'static str {
        match (&self.state, &self.sink) {
            (State::Bind(..), _) => "bind",
            (
                State::Output(..) | State::Absorb(..) | State::Answer(_) | State::Help | State::Await | State::Parts(_),
                _,
            ) => "merge",
            (State::Tree(..), _) => "star-tree",
            (_, Sink::Rows { .. }) => "rows",
            (_, Sink::Top(_)) => "order by",
            (_, Sink::Groups { .. }) => "group by",
        }
    }

    /// Finds something to do. `Some` ends the slice.
    fn next(&mut self, slice: &Slice<'_>) -> Result<Option<Progress>> {
        if let (Sink::Groups { merge, ids }, BoundOutput::Groups(bound)) = (&mut self.sink, self.job.output()) {
            if merge.is_loaded() {
                merge.step(bound)?;
                return Ok(None);
            }
            if let Some(groups) = ids {
                if let Some(piece) = self.pieces.front() {
                    if !groups.leave_step(Some(&piece.segment.grouping)) {
                        return Ok(None);
                    }
                    if !groups.enter(&piece.segment.grouping, bound)? {
                        self.job.merged_by_value(groups);
                        groups.begin_flush();
                    }
                }
                if groups.is_flushing() {
                    if groups.flush_step(bound, self.job.key_plans(), merge)? {
                        *ids = None;
                    }
                    return Ok(None);
                }
            }
        }
        if self.fetch.is_some() {
            self.state = State::Fetch;
            return Ok(None);
        }
        if self.job.stopped() {
            self.pieces.clear();
            self.state = State::Flush;
            return Ok(None);
        }
        if self.pieces.front().is_some_and(|p| p.started) {
            self.state = State::Scan;
            return Ok(None);
        }
        if self.bind_first {
            let unbound = self.job.segments.all().iter().find(|shared| {
                let mut slot = lock(&shared.slot);
                let new = matches!(*slot, Slot::New);
                if new {
                    *slot = Slot::Binding;
                }
                new
            });
            let unbound = unbound.map(|shared| shared.number);
            let Some(segment) = unbound else {
                self.bind_first = false;
                return Ok(Some(Progress::Again));
            };
            self.bind(segment)?;
            return Ok(None);
        }
        let mut binding = false;
        while self.pieces.len() < PIECES_AHEAD {
            // With a piece in hand, binding is left to a worker that has none.
            match self.take(&mut binding, self.pieces.is_empty() && self.binding.is_none())? {
                Taken::Piece(piece) => self.pieces.push_back(piece),
                Taken::Bind(segment) => {
                    self.bind(segment)?;
                    return Ok(None);
                }
                Taken::Nothing => break,
            }
            // Read ahead only while pages are on their way; what is in memory is left to whoever is free.
            if let Some(last) = self.pieces.back_mut()
                && last.load(&self.output_columns, slice)?
            {
                break;
            }
        }
        if self.bind_ahead(slice)? && self.pieces.is_empty() {
            return Ok(None);
        }
        let Some(first) = self.pieces.front_mut() else {
            if let Some((segment, binder)) = self.binding.take() {
                self.state = State::Bind(segment, binder);
                return Ok(None);
            }
            if binding {
                // Registered before looking again, so that a binding that ends meanwhile wakes this worker.
                self.job.wait(slice.waker());
                let mut still = false;
                return match self.take(&mut still, true)? {
                    Taken::Piece(mut piece) => {
                        piece.load(&self.output_columns, slice)?;
                        self.pieces.push_back(piece);
                        Ok(None)
                    }
                    Taken::Bind(segment) => {
                        self.bind(segment)?;
                        Ok(None)
                    }
                    Taken::Nothing if still => Ok(Some(Progress::Waiting)),
                    Taken::Nothing => Ok(None),
                };
            }
            self.state = State::Flush;
            return Ok(None);
        };
        if !first.load(&self.output_columns, slice)? {
            return Ok(Some(Progress::Waiting));
        }
        if let (Sink::Groups { ids: Some(groups), .. }, BoundOutput::Groups(bound)) =
            (&mut self.sink, self.job.output())
            && (!groups.leave_step(Some(&first.segment.grouping)) || !groups.enter(&first.segment.grouping, bound)?)
        {
            // The groups of the segment before go first.
            return Ok(None);
        }
        first.started = true;
        if !first.all && first.segment.filter.as_ref().is_some_and(Node::is_slow) {
            self.vector = self.vector.min(SLOW_START);
        }
        self.stats.num_blocks_scanned += 1;
        self.stats.bytes_read += first.bytes;
        if matches!(&self.job.best_first, Some(best) if best.is_descending())
            && let Some(before) = first.split(VECTOR)
        {
            // The greatest values are often the last ones, and rule out most of the others.
            self.pieces.insert(1, before);
        }
        self.state = State::Scan;
        Ok(None)
    }

    fn binder(&self, segment: usize) -> Result<Binder> {
        Binder::new(segment, &self.job)
    }

    fn bind(&mut self, segment: usize) -> Result<()> {
        self.state = State::Bind(segment, Box::new(self.binder(segment)?));
        Ok(())
    }

    /// Binds the next streamed segment while there is still something to scan, so that the disk does not pause between two. True
    /// when one has been bound.
    fn bind_ahead(&mut self, slice: &Slice<'_>) -> Result<bool> {
        if self.binding.is_none() && self.pieces.back().is_some_and(|piece| piece.segment.ahead.is_some()) {
            self.binding = match self.take_ahead() {
                Some(segment) => Some((segment, Box::new(self.binder(segment)?))),
                None => None,
            };
        }
        let Some((segment, binder)) = &mut self.binding else { return Ok(false) };
        let segment = *segment;
        match binder.step(&self.job.request, &self.job.registry, slice)? {
            Step::Again | Step::Waiting => return Ok(false),
            Step::Bound(bound) => self.bound(segment, bound, slice)?,
            Step::Pruned(why) => self.pruned(segment, &why),
            Step::Aggregated(..) => return Err(PlanError::Plan("a segment without star-trees uses one".into()).into()),
        }
        self.binding = None;
        Ok(true)
    }

    /// The next segment that nobody has bound, when what is bound will soon have been scanned.
    fn take_ahead(&self) -> Option<usize> {
        let segments = self.job.segments.all();
        let mut share = 0.0;
        for step in 0..segments.len() {
            let at = (self.current + step) % segments.len();
            let shared = &segments[at];
            if self.done[at] {
                continue;
            }
            let mut slot = lock(&shared.slot);
            match &*slot {
                Slot::New => {
                    let source = self.job.request.snapshot.source(shared.number);
                    if !source.is_streamed() || !source.star_trees().is_empty() {
                        return None;
                    }
                    *slot = Slot::Binding;
                    return Some(shared.number);
                }
                Slot::Binding => return None,
                Slot::Bound(bound) => {
                    let left = bound.blocks.len().saturating_sub(shared.next.load(Ordering::Relaxed));
                    share += bound.ahead.as_ref().map_or(1.0, |ahead| ahead.share(left));
                    if share >= 1.0 {
                        return None;
                    }
                }
                Slot::Done => {}
            }
        }
        None
    }

    /// Takes a block, or a segment to bind. `binding` is set when another worker binds one.
    fn take(&mut self, binding: &mut bool, may_bind: bool) -> Result<Taken> {
        if let Some(node) = NumaNode::current().filter(|_| self.local_first) {
            match self.take_on(Some(node), binding, may_bind)? {
                Taken::Nothing => self.local_first = *binding || !may_bind,
                taken => return Ok(taken),
            }
        }
        self.take_on(None, binding, may_bind)
    }

    /// With a `node`, skips the segments in the memory of other nodes.
    fn take_on(&mut self, node: Option<NumaNode>, binding: &mut bool, may_bind: bool) -> Result<Taken> {
        let segments = self.job.segments.all();
        let n = segments.len();
        for step in 0..n {
            let at = (self.current + step) % n;
            if self.done[at] {
                continue;
            }
            let shared = &segments[at];
            if shared.done.load(Ordering::Acquire) {
                self.done[at] = true;
                continue;
            }
            let home = || self.job.request.snapshot.segments[shared.number].numa_node();
            if node.is_some_and(|node| home().is_some_and(|home| home != node)) {
                continue;
            }
            let mut slot = lock(&shared.slot);
            match &*slot {
                Slot::New if self.is_late(shared.number)? => self.done[at] = true,
                Slot::New if !may_bind => {}
                Slot::New => {
                    *slot = Slot::Binding;
                    self.current = at;
                    return Ok(Taken::Bind(shared.number));
                }
                Slot::Binding => *binding = true,
                Slot::Done => self.done[at] = true,
                Slot::Bound(bound) => {
                    let take = || Piece::new(bound.clone(), shared.next.fetch_add(1, Ordering::Relaxed));
                    while let Some(mut piece) = take() {
                        if self.is_in_time(&mut piece)? {
                            self.current = at;
                            return Ok(Taken::Piece(piece));
                        }
                    }
                    *slot = Slot::Done;
                    self.done[at] = true;
                }
            }
            if matches!(*slot, Slot::Done) {
                shared.done.store(true, Ordering::Release);
            }
        }
        Ok(Taken::Nothing)
    }

    fn bound(&mut self, segment: usize, bound: BoundSegment, slice: &Slice<'_>) -> Result<()> {
        let bound = Arc::new(bound);
        let every_row =
            bound.blocks.len() == bound.source.blocks() as usize && bound.blocks.iter().all(|(_, all)| *all);
        let mut answered = false;
        if let (Sink::Groups { ids, .. }, BoundOutput::Groups(groups)) = (&mut self.sink, self.job.output())
            && every_row
            && groups.keys.is_empty()
        {
            if ids.is_none() {
                *ids = IdGroups::new(bound.grouping.clone(), groups, &self.job.budget)?.map(Box::new);
            }
            if let Some(ids) = ids
                && ids.enter(&bound.grouping, groups)?
            {
                answered = ids.answer()?;
            }
        }
        {
            let mut stats = lock(&self.job.stats);
            stats.num_segments_processed += 1;
            stats.num_blocks_pruned += u64::from(bound.source.blocks()) - bound.blocks.len() as u64;
            if self.job.request.profile {
                let detail =
                    bound.filter.as_ref().map_or_else(|| "every row".to_owned(), |f| f.describe(&bound.columns));
                let pruned = u64::from(bound.source.blocks()) - bound.blocks.len() as u64;
                let line = format!(
                    "segment {}: {detail}; zone maps excluded {pruned} of {} blocks",
                    bound.source.name(),
                    bound.source.blocks()
                );
                stats.operator("filter plan", &line, |o| o.rows_in += bound.source.rows());
            }
        }
        let slot = &self.job.segments[segment];
        slot.processed.store(true, Ordering::Relaxed);
        if answered {
            self.job.answered.store(true, Ordering::Relaxed);
            slot.matched.store(bound.source.rows() > 0, Ordering::Relaxed);
            self.stats.num_docs_scanned += bound.source.rows();
            *lock(&slot.slot) = Slot::Done;
        } else {
            bound.reach(0..bound.blocks.len(), slice);
            *lock(&slot.slot) = Slot::Bound(bound);
        }
        self.job.wake_all();
        Ok(())
    }

    /// Some records of a star-tree. `Some` ends the slice.
    fn scan_tree(&mut self, slice: &Slice<'_>) -> Result<Option<Progress>> {
        let (State::Tree(_, scan), Sink::Groups { merge, ids }, BoundOutput::Groups(bound)) =
            (&mut self.state, &mut self.sink, self.job.output())
        else {
            self.state = State::Next;
            return Ok(None);
        };
        if let Some(groups) = ids
            && (groups.is_flushing() || groups.is_full() || !groups.enter_records(scan.segment()))
        {
            if !groups.is_flushing() {
                self.job.merged_by_value(groups);
                groups.begin_flush();
            }
            if groups.flush_step(bound, self.job.key_plans(), merge)? {
                *ids = None;
            }
            return Ok(None);
        }
        if ids.is_none() {
            let groups = IdGroups::of_records(scan.segment().clone(), bound, &self.job.budget, scan.found())?;
            *ids = groups.map(Box::new);
        }
        let Some(groups) = ids else {
            return Err(PlanError::Plan("a star-tree was chosen for keys without numbers".into()).into());
        };
        match scan.step(groups, slice)? {
            TreeStep::More => {}
            TreeStep::Waiting => return Ok(Some(Progress::Waiting)),
            TreeStep::Done => {
                if let State::Tree(segment, scan) = std::mem::replace(&mut self.state, State::Next) {
                    self.aggregated(segment, &scan);
                }
            }
        }
        Ok(None)
    }

    /// A star-tree has given all groups of a segment.
    fn aggregated(&mut self, segment: usize, scan: &TreeScan) {
        let records = scan.records;
        {
            let mut stats = lock(&self.job.stats);
            stats.num_segments_processed += 1;
            stats.num_docs_scanned += records;
            if self.job.request.profile {
                stats.operator("star-tree", &scan.describe(), |o| o.rows_in += records);
            }
        }
        let slot = &self.job.segments[segment];
        slot.processed.store(true, Ordering::Relaxed);
        slot.matched.store(records > 0, Ordering::Relaxed);
        *lock(&slot.slot) = Slot::Done;
        self.job.wake_all();
    }

    fn pruned(&mut self, segment: usize, why: &str) {
        {
            let mut stats = lock(&self.job.stats);
            stats.num_segments_pruned_by_value += 1;
            stats.num_blocks_pruned += u64::from(self.job.request.snapshot.source(segment).blocks());
            if self.job.request.profile {
                stats.operator("prune", why, |o| o.rows_in += self.job.request.snapshot.source(segment).rows());
            }
        }
        *lock(&self.job.segments[segment].slot) = Slot::Done;
        self.job.wake_all();
    }
}

enum Taken {
    Piece(Piece),
    Bind(usize),
    Nothing,
}

impl Work for Worker {
    fn run(&mut self, slice: &Slice<'_>) -> Progress {
        if !self.joined {
            self.joined = self.job.join();
            if !self.joined {
                return Progress::Done;
            }
        }
        let _charge = memory::charge(Some(self.job.budget.clone()));
        let started = Instant::now();
        let advanced = std::panic::catch_unwind(AssertUnwindSafe(|| self.advance(slice))).unwrap_or_else(|_| {
            // The zeros of a file that was cut under a scan are no valid page. Any other panic also ends only this query.
            let panicked = || PlanError::evaluation("the scan panicked (the node's log has the cause)").into();
            Err(self.job.intact().err().unwrap_or_else(panicked))
        });
        let progress = match advanced {
            Ok(progress) => progress,
            Err(error) => {
                self.job.fail(error);
                if self.left { Progress::Done } else { Progress::Again }
            }
        };
        self.stats.cpu_nanos += started.elapsed().as_nanos() as u64;
        progress
    }

    fn name(&self) -> &'static str {
        match (&self.state, &self.sink) {
            (State::Next, Sink::Groups { .. }) => "hand groups over",
            (State::Scan, _) => "scan",
            (State::Fetch, _) => "lookup",
            (State::Overflow { .. }, _) => "spill",
            (State::Flush, _) => "flush",
            (State::Emit, _) => "emit",
            _ => self.operator(),
        }
    }
}

impl Drop for Worker {
    /// A worker that goes before it is done (the shards stop) takes its query with it.
    fn drop(&mut self) {
        if self.joined && !matches!(self.state, State::Done) {
            self.job.fail(crate::Error::Stopping);
            if self.left || self.job.leave() {
                self.job.answer(Err(crate::Error::Stopping));
            }
        }
    }
}
