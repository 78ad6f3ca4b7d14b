//! Binding a plan to one segment: columns, dictionaries, the filter in id space, the blocks that are left.
//!
//! Binding is work like any other: it may wait for a dictionary, and a predicate over a large dictionary is evaluated in
//! steps, so it keeps its state between slices.

use crate::error::{Error, Result};
use crate::exec::column::answers::Answer;
use crate::exec::column::bound_column::BoundColumn;
use crate::exec::column::dictionary::Dict;
use crate::exec::column::dictionary_pages::{self, DictionaryPages};
use crate::exec::column::id_test::{IdTest, Verdict};
use crate::exec::driver::job::Job;
use crate::exec::driver::read_ahead::ReadAhead;
use crate::exec::expr::{EVALUATED, at_column};
use crate::exec::filter::conditions::{self, Condition};
use crate::exec::filter::dict_eval::DictEval;
use crate::exec::filter::estimate::rows_left;
use crate::exec::filter::filter::Node;
use crate::exec::filter::indexes::{self, Improved};
use crate::exec::filter::integers::InSets;
use crate::exec::filter::lookups::{Found, SegmentLookups};
use crate::exec::filter::predicate::Builder;
use crate::exec::filter::second::Second;
use crate::exec::filter::spans::SpansTerm;
use crate::exec::filter::term::Term;
use crate::exec::filter::time;
use crate::exec::filter::valid_rows::ValidRows;
use crate::exec::group_by::group_segment::GroupSegment;
use crate::exec::group_by::keys::{KeyPlan, SegmentKeyPlanner, TableKeys};
use crate::exec::query::request::LeafRequest;
use crate::exec::star_tree::star_tree::{self, TreeChoice};
use crate::exec::top_n::best_first::{scan_order, sort_blocks};
use crate::exec::top_n::late::Chosen;
use crate::memory::Budget;
use crate::rt::task::Slice;
use crate::source::stored::Fetched;
use crate::source::{ColumnKind, RowSource};
use arrow_array::Array;
use shard_plan::{Output, Registry};
use std::ops::Range;
use std::sync::Arc;

/// A plan bound to one segment.
#[derive(Debug)]
pub(crate) struct BoundSegment {
    pub index: usize,
    pub source: Arc<dyn RowSource>,
    pub columns: Arc<[BoundColumn]>,
    /// `None`: every row passes.
    pub filter: Option<Node>,
    /// Blocks that may hold passing rows, and whether all of their rows pass: in the order in which they are scanned.
    pub blocks: Vec<(u32, bool)>,
    pub filter_columns: Vec<usize>,
    /// Of a streamed segment.
    pub ahead: Option<ReadAhead>,
    pub grouping: Arc<GroupSegment>,
}

impl BoundSegment {
    /// Whether the dictionary of a column is read page by page.
    pub fn has_pages(&self) -> bool {
        self.columns.iter().any(|column| column.pages().is_some())
    }

    pub fn first_row(&self, block: u32) -> u64 {
        u64::from(block) * u64::from(self.source.rows_per_block())
    }

    /// A worker comes to the first of some places of the list: blocks at the others are read meanwhile.
    pub fn reach(&self, places: Range<usize>, slice: &Slice<'_>) {
        if let Some(ahead) = &self.ahead {
            ahead.reach(&self.blocks[..places.end], places.start, slice);
        }
    }
}

/// With fewer blocks for each row of an ordered LIMIT, most of them have one that is among the first when it is met.
const BLOCKS_A_ROW: u64 = 8;

/// Evaluating a condition for a row costs as much as for this many dictionary entries, which are decoded in order.
const ROW_COST: u64 = 8;

/// What a step of binding ended with.
pub(crate) enum Step {
    /// Out of time; go on.
    Again,
    /// A page is on its way.
    Waiting,
    Bound(BoundSegment),
    /// A star-tree has the answer.
    Aggregated(BoundSegment, TreeChoice),
    /// Nothing of the segment can pass, and why, where the query is profiled.
    Pruned(String),
}

enum Phase {
    Columns,
    Lookups,
    Filter,
    Evaluate,
    Keys,
    StarTree,
    Indexes,
    Blocks,
}

/// The resumable binding of one segment.
pub(crate) struct Binder {
    index: usize,
    source: Arc<dyn RowSource>,
    phase: Phase,
    columns: Vec<BoundColumn>,
    filter: Option<Node>,
    /// Joins the filter after indexes have been chosen.
    valid_rows: Option<Node>,
    /// The rows that a key index found. They join the filter likewise.
    key_rows: Option<SpansTerm>,
    conditions: Vec<Option<Condition>>,
    evals: Vec<DictEval>,
    lookups: Option<SegmentLookups>,
    found: Vec<Found>,
    table: Option<Arc<TableKeys>>,
    /// Absent where the keys are planned for the whole table.
    key_planner: Option<SegmentKeyPlanner>,
    in_sets: Arc<InSets>,
    budget: Arc<Budget>,
    keys: Option<Arc<[KeyPlan]>>,
    /// Keys are computed of combinations of columns.
    combined: bool,
    /// Terms of the filter that indexes have been asked about.
    improved: usize,
    /// Rows in blocks that zone maps have left, where an index may spare their scan.
    left: Option<u64>,
    /// By column: its dictionary is read as a whole.
    whole: Arc<[bool]>,
    output: OutputColumns,
    /// The rows are known: no filter is asked for them.
    chosen: Option<Arc<Chosen>>,
    since: u64,
}

impl Binder {
    pub fn new(index: usize, job: &Job) -> Result<Binder> {
        let request = &job.request;
        let plans = job.key_plans();
        let table = plans.table.clone();
        let chosen = job.pass.chosen();
        let source = request.snapshot.source(index).clone();
        source.intact()?;
        let mut columns = Vec::with_capacity(job.prepared.references.len());
        for reference in &job.prepared.references {
            let global = plans.dictionaries.iter().find(|(at, _)| *at == columns.len());
            let copy = global.and_then(|(_, ids)| ids.encoded_copy(index).cloned());
            let mut found = copy.or_else(|| source.column(&reference.name));
            if let Some(ColumnKind::Stored(stored)) = found.as_mut().map(|column| &mut column.kind)
                && let Some(copy) = stored.dictionary_copy()
            {
                *stored = copy;
            }
            let found = found.or_else(|| request.snapshot.segments[index].constant(&reference.name));
            columns.push(BoundColumn::resolve(reference, found, &*source, &job.host)?);
        }
        let key_rows = job.scope.key.zip(Some(job.scope.rows_of(index))).filter(|(_, rows)| !rows.is_empty());
        let key_rows =
            key_rows.map(|(key, rows)| SpansTerm::of_key(key, rows.iter().map(|span| span.first..span.last + 1)));
        Ok(Binder {
            index,
            source,
            phase: Phase::Columns,
            columns,
            filter: None,
            valid_rows: ValidRows::of(&request.snapshot.segments[index]),
            key_rows: key_rows.filter(|_| chosen.is_none()),
            conditions: Vec::new(),
            evals: Vec::new(),
            lookups: job.lookups.as_ref().and_then(|lookups| SegmentLookups::new(lookups, index, &job.budget)),
            found: Vec::new(),
            key_planner: (table.is_none() && plans.encoded.is_empty()).then(|| SegmentKeyPlanner::new(job.output())),
            in_sets: job.in_sets.clone(),
            budget: job.budget.clone(),
            combined: job.output().combined().is_some(),
            keys: table.as_ref().map(|table| table.keys.clone()),
            table,
            improved: 0,
            left: None,
            whole: job.prepared.whole.clone(),
            output: OutputColumns::of(job),
            chosen: chosen.cloned(),
            since: job.since,
        })
    }

    /// Runs until the slice expires or the segment is bound.
    pub fn step(&mut self, request: &LeafRequest, registry: &Registry, slice: &Slice<'_>) -> Result<Step> {
        loop {
            match self.advance(request, registry, slice) {
                // What the phase has done so far is left as it is, and it begins again.
                Err(Error::Absent) => {
                    if !dictionary_pages::fetch(&self.columns, slice)? {
                        return Ok(Step::Waiting);
                    }
                }
                other => return other,
            }
        }
    }

    fn advance(&mut self, request: &LeafRequest, registry: &Registry, slice: &Slice<'_>) -> Result<Step> {
        loop {
            match self.phase {
                Phase::Columns => {
                    if !self.open_columns(slice)? {
                        return Ok(Step::Waiting);
                    }
                    self.phase = Phase::Lookups;
                }
                Phase::Lookups => {
                    if let Some(lookups) = &mut self.lookups {
                        let Some(found) = lookups.poll(slice)? else { return Ok(Step::Waiting) };
                        self.found = found;
                    }
                    self.phase = Phase::Filter;
                }
                Phase::Filter => {
                    let (columns, params) = (&self.columns, &request.params);
                    let (found, skip_indexes) = (&self.found, &request.plan.options.skip_indexes);
                    let (evals, in_sets) = (Vec::new(), &*self.in_sets);
                    let mut builder = Builder { columns, registry, params, evals, found, in_sets, skip_indexes };
                    let filter = request.plan.filter.as_ref();
                    self.filter = match &self.chosen {
                        Some(chosen) => Some(Node::Term(Box::new(SpansTerm::chosen(chosen.rows(self.index))))),
                        None => filter.map(|filter| builder.build(filter, true)).transpose()?,
                    };
                    if let Output::Groups { aggregates, .. } = &request.plan.output {
                        let conditions = aggregates.iter().map(|call| conditions::of(call, &mut builder));
                        self.conditions = conditions.collect::<Result<_>>()?;
                    }
                    self.evals = builder.evals;
                    self.skip_large_dictionaries(request);
                    self.phase = Phase::Evaluate;
                }
                Phase::Evaluate => {
                    for i in 0..self.evals.len() {
                        while !self.evaluate(i, request)? {
                            if slice.expired() {
                                return Ok(Step::Again);
                            }
                        }
                    }
                    let mut evals = std::mem::take(&mut self.evals).into_iter().map(Some).collect();
                    for condition in &mut self.conditions {
                        if let Some(Condition { node, .. }) = condition {
                            *node = settle(std::mem::replace(node, Node::Const(false)), &mut evals);
                        }
                        // Rows that are evaluated one by one cost less as arrays.
                        *condition = condition.take().filter(|condition| !condition.node.is_slow());
                    }
                    if let Some(node) = self.filter.take() {
                        let settled = settle(node, &mut evals);
                        if let Node::Const(false) = settled {
                            return Ok(self.pruned(request, || {
                                let indexes = if self.found.is_empty() { "" } else { "indexes, " };
                                format!("no value of its {indexes}dictionaries or bounds passes the filter")
                            }));
                        }
                        self.filter = (!matches!(settled, Node::Const(true))).then_some(settled);
                    }
                    self.phase = Phase::Keys;
                }
                Phase::Indexes => {
                    if !self.use_indexes(request, slice)? {
                        return Ok(Step::Waiting);
                    }
                    if let Some(Node::Const(false)) = &self.filter {
                        return Ok(
                            self.pruned(request, || "its indexes hold no value that passes the filter".to_owned())
                        );
                    }
                    self.phase = Phase::Blocks;
                }
                Phase::Keys => {
                    if let Some(planner) = &mut self.key_planner {
                        let expired = || slice.expired();
                        let Some(keys) =
                            planner.step(request, registry, &self.columns, self.source.rows(), &expired)?
                        else {
                            return Ok(Step::Again);
                        };
                        self.keys = keys;
                    }
                    self.phase = Phase::StarTree;
                }
                Phase::StarTree => {
                    if let Some(choice) = self.star_tree(request, registry)? {
                        return Ok(Step::Aggregated(self.bound(None, Vec::new()), choice));
                    }
                    self.phase = Phase::Indexes;
                }
                Phase::Blocks => return Ok(self.finish(request)),
            }
        }
    }

    fn open_columns(&mut self, slice: &Slice<'_>) -> Result<bool> {
        let mut complete = true;
        for (column, whole) in self.columns.iter_mut().zip(&*self.whole) {
            let (column, whole) = match column {
                BoundColumn { original: Some(original), .. } => (&mut **original, &true),
                column => (column, whole),
            };
            let ColumnKind::Stored(stored) = &column.kind else { continue };
            if column.dict.is_none() {
                let head = if *whole { Fetched::Here(None) } else { stored.dictionary_head(slice)? };
                let found = if let Fetched::Here(None) = head { stored.dictionary(slice)? } else { head };
                match found {
                    Fetched::Later => complete = false,
                    Fetched::Here(None) => {}
                    Fetched::Here(Some(cell)) => {
                        column.dict = Some(Dict::new(stored.clone(), cell)?.with_cache(&self.budget));
                    }
                }
            }
            if column.nullable && column.nulls.is_none() {
                match stored.nulls(slice)? {
                    Fetched::Later => complete = false,
                    Fetched::Here(words) => column.nulls = words,
                }
            }
        }
        Ok(complete)
    }

    /// A condition is evaluated for the rows that the cheap terms leave if those are far fewer than its dictionary's entries.
    fn skip_large_dictionaries(&mut self, request: &LeafRequest) {
        let entries = |eval: &DictEval| self.columns[eval.column].has_dict().map_or(0, Dict::len);
        let has_tree = request.plan.options.use_star_tree && !self.source.star_trees().is_empty();
        if has_tree || self.evals.iter().all(|eval| entries(eval) <= EVALUATED) {
            return;
        }
        let estimated = self.filter.as_ref().map(|filter| rows_left(filter, &*self.source, &self.columns));
        let Some(rows) = estimated.into_iter().chain(self.key_rows.as_ref().and_then(Term::rows)).min() else { return };
        for eval in &mut self.evals {
            let entries = self.columns[eval.column].has_dict().map_or(0, Dict::len);
            eval.by_row = entries > EVALUATED && rows * ROW_COST < u64::from(entries);
        }
    }

    /// Evaluates some entries for predicate `i`; true when it is complete.
    fn evaluate(&mut self, i: usize, request: &LeafRequest) -> Result<bool> {
        let types = || request.plan.columns.iter().map(|column| column.ty);
        let eval = &mut self.evals[i];
        let column = &self.columns[eval.column];
        let dict = column.dict()?;
        if eval.by_row || eval.next >= dict.len() {
            return Ok(true);
        }
        let end = (eval.next + EVALUATED).min(dict.len());
        let array = match &dict.entries {
            Some(entries) => entries.slice(eval.next as usize, (end - eval.next) as usize),
            None => dict.range(eval.next..end)?,
        };
        let rows = array.len();
        match eval.expr.eval_filter(&at_column(types(), eval.column, array), rows) {
            Ok(passes) => {
                for id in passes.values().set_indices() {
                    eval.set.insert(eval.next + id as u32);
                }
                eval.next = end;
            }
            Err(_) => eval.by_row = true,
        }
        if eval.next >= dict.len() && column.nullable {
            let null = shard_plan::eval::value::nulls(column.ty, 1);
            match eval.expr.eval_filter(&at_column(types(), eval.column, null), 1) {
                Ok(passes) => eval.null_true = passes.value(0),
                Err(_) => eval.by_row = true,
            }
        }
        Ok(eval.by_row || eval.next >= dict.len())
    }

    /// Replaces the filter's terms by what indexes know; false while one is on its way.
    fn use_indexes(&mut self, request: &LeafRequest, slice: &Slice<'_>) -> Result<bool> {
        let Some(filter) = self.filter.take() else { return Ok(true) };
        let mut terms = match filter {
            Node::And(terms) => terms,
            term => vec![term],
        };
        let left = *self.left.get_or_insert_with(|| {
            let (source, columns) = (&self.source, &self.columns);
            let passes = |block: &u32| {
                let verdict = |term: &Node| term.verdict(*block, source.rows_per_block(), columns);
                terms.iter().all(|term| verdict(term) != Verdict::None)
            };
            let has_time_index = terms.iter().any(|term| time::index_for(term, &**source, columns).is_some());
            match has_time_index || indexes::any(&terms, columns) {
                true => (0..source.blocks()).filter(passes).map(|block| u64::from(source.block_rows(block))).sum(),
                false => 0,
            }
        });
        while self.improved < terms.len() {
            let second = match &terms[self.improved] {
                Node::Ids { column, .. } | Node::Ints { column, .. } => {
                    Second::of(&*self.source, &self.columns, &terms, *column)
                }
                _ => None,
            };
            let (term, skip) = (&mut terms[self.improved], &request.plan.options.skip_indexes);
            match indexes::improve(term, &self.columns, skip, left, second.as_ref(), slice)? {
                Improved::Later => {
                    // The terms stay as they are, so that the next step goes on at this one.
                    self.filter = Some(Node::And(terms));
                    return Ok(false);
                }
                Improved::Done => time::use_index(term, &*self.source, &self.columns, skip, left)?,
                Improved::Both => {
                    let fulfilled = second.map(|second| second.terms).unwrap_or_default();
                    fulfilled.into_iter().for_each(|term| terms[term] = Node::Const(true));
                }
            }
            self.improved += 1;
        }
        self.filter = Some(Node::and(terms));
        Ok(true)
    }

    fn star_tree(&self, request: &LeafRequest, registry: &Registry) -> Result<Option<TreeChoice>> {
        match (&request.plan.output, &self.keys) {
            // Its records include the invalid rows.
            _ if self.valid_rows.is_some() => Ok(None),
            (_, Some(keys)) if keys.iter().any(|key| key.elements().is_some()) => Ok(None),
            // Its states are of the stored types.
            _ if self.columns.iter().any(|column| column.original.is_some()) => Ok(None),
            (Output::Groups { aggregates, .. }, Some(keys)) if request.plan.options.use_star_tree && !self.combined => {
                star_tree::choose(&*self.source, &self.columns, self.filter.as_ref(), keys, aggregates, registry)
            }
            _ => Ok(None),
        }
    }

    /// The reason is told where somebody asked for it.
    fn pruned(&self, request: &LeafRequest, why: impl Fn() -> String) -> Step {
        Step::Pruned(if request.profile { format!("segment {}: {}", self.source.name(), why()) } else { String::new() })
    }

    fn finish(&mut self, request: &LeafRequest) -> Step {
        let key_rows = self.key_rows.take().map(|rows| Node::Term(Box::new(rows)));
        let terms = [key_rows, self.valid_rows.take(), self.filter.take()].into_iter().flatten();
        let filter = terms.reduce(|a, b| Node::and(vec![a, b]));
        let blocks = self.source.blocks();
        let mut kept = Vec::with_capacity(blocks as usize);
        for block in 0..blocks {
            match filter
                .as_ref()
                .map_or(Verdict::All, |f| f.verdict(block, self.source.rows_per_block(), &self.columns))
            {
                Verdict::None => {}
                Verdict::Some => kept.push((block, false)),
                Verdict::All => kept.push((block, true)),
            }
        }
        if kept.is_empty() && blocks > 0 {
            return self.pruned(request, || format!("the zone maps of all {blocks} blocks exclude the filter"));
        }
        if let Some((column, key)) = scan_order(&request.plan) {
            sort_blocks(&mut kept, &self.columns[column], &key);
        }
        Step::Bound(self.bound(filter, kept))
    }

    fn bound(&mut self, filter: Option<Node>, blocks: Vec<(u32, bool)>) -> BoundSegment {
        let mut filter_columns = Vec::new();
        if let Some(filter) = &filter {
            filter.collect_columns(&mut filter_columns);
        }
        filter_columns.sort_unstable();
        filter_columns.dedup();
        let columns: Arc<[BoundColumn]> = std::mem::take(&mut self.columns).into();
        // The scan needs others, if any.
        columns.iter().filter_map(BoundColumn::pages).for_each(DictionaryPages::release);
        let ahead = match self.source.is_streamed() {
            true => ReadAhead::new(&columns, &filter_columns, &self.output, &blocks, self.since),
            false => None,
        };
        let grouping = Arc::new(GroupSegment {
            index: self.index,
            source: self.source.clone(),
            columns: columns.clone(),
            conditions: std::mem::take(&mut self.conditions),
            filtered: filter.is_some(),
            blocks: blocks.len(),
            keys: self.keys.take(),
            table: self.table.take(),
        });
        BoundSegment {
            index: self.index,
            source: self.source.clone(),
            columns,
            ahead,
            filter,
            blocks,
            filter_columns,
            grouping,
        }
    }
}

/// Whether the first blocks may have all rows that a LIMIT asks for, so that most others need not be read.
pub(crate) fn finds_early(request: &LeafRequest) -> bool {
    match &request.plan.output {
        Output::Rows { order, limit: Some(limit), .. } => {
            order.is_empty() || limit.saturating_mul(BLOCKS_A_ROW) <= request.snapshot.blocks()
        }
        _ => false,
    }
}

/// Columns that the output reads, ascending.
#[derive(Debug)]
pub(crate) struct OutputColumns {
    pub all: Arc<[usize]>,
    /// Those that are read of every block with passing rows: of an ordered LIMIT that is far smaller than the table the columns of its
    /// first key. Few blocks have a row among the first, and the pages of their other columns are read when that is known.
    pub first: Arc<[usize]>,
    /// See [`finds_early`].
    pub early: bool,
}

impl OutputColumns {
    /// Where the rows are chosen, each block has one that is read as a whole.
    pub fn of(job: &Job) -> OutputColumns {
        let early = job.pass.chosen().is_none() && finds_early(&job.request);
        let all = job.prepared.columns.clone();
        OutputColumns { first: if early { job.prepared.first.clone() } else { all.clone() }, all, early }
    }
}

/// Puts the results of dictionary evaluation into the filter.
fn settle(node: Node, evals: &mut Vec<Option<DictEval>>) -> Node {
    match node {
        Node::Pending { eval, list } => match evals.get_mut(eval).and_then(Option::take) {
            None => Node::Const(false),
            Some(eval) if eval.by_row => eval.fallback,
            Some(eval) => {
                let test = IdTest::from_set(eval.set);
                if let Some(question) = eval.question {
                    question.keep(Answer { test: test.clone(), null: eval.null_true });
                }
                match list {
                    Some(all) => Node::list_ids(eval.column, test, all),
                    None => Node::ids(eval.column, test, eval.null_true),
                }
            }
        },
        Node::And(nodes) => Node::and(nodes.into_iter().map(|n| settle(n, evals)).collect()),
        Node::Or(nodes) => Node::or(nodes.into_iter().map(|n| settle(n, evals)).collect()),
        other => other,
    }
}
