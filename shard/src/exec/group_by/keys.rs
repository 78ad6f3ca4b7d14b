//! Group keys as numbers: a dictionary id, or the number of an expression's value for that entry.
//!
//! Numbers hold for the whole table where its columns are numbered ([`crate::exec::query::table_ids`]); then groups go on from
//! segment to segment. Otherwise they hold for one segment, whose groups are merged by value when it ends.

use crate::error::{Error, Result};
use crate::exec::aggregate::feed::{id_column, takes_few_steps, takes_steps};
use crate::exec::column::bound_column::{BoundColumn, substitute};
use crate::exec::column::input::Input;
use crate::exec::column::loads::{column_ids, column_steps};
use crate::exec::column::nulls::{may_be_null, null_places};
use crate::exec::column::selection::Selection;
use crate::exec::column::steps::{Span, Steps};
use crate::exec::expr::{EVALUATED, at_column};
use crate::exec::group_by::id_groups::possible;
use crate::exec::query::global_dictionary::GlobalDictionaries;
use crate::exec::query::numbers::Numbers;
use crate::exec::query::output::BoundOutput;
use crate::exec::query::request::LeafRequest;
use crate::exec::query::table_ids::{Numbered, TableIds};
use crate::kernels::Simd;
use crate::kernels::lookup::lookup;
use arrow_array::{ArrayRef, UInt32Array};
use arrow_buffer::{BooleanBuffer, NullBuffer};
use segfmt::value::from_ordered_i64;
use segfmt::{IdPage, IntPage, PageValues, Physical};
use shard_plan::group::GroupTable;
use shard_plan::{BoundExpr, ColumnRef, Error as PlanError, Expr, Output, Registry, Scalar};
use std::ops::Range;
use std::sync::Arc;

/// An expression of a dictionary with more entries is evaluated row by row.
const ENTRIES_MAX: u32 = 1 << 20;
/// A function of a text with more entries is evaluated for those that groups have in the end: few, where few rows pass the filter.
const ENTRIES_AT_ONCE: u32 = 1 << 13;
/// The same for a time that is formatted once for each step.
const FORMATTED_AT_ONCE: u32 = 1 << 10;
/// The most (group, value) pairs of a bitmap in front of a sketch.
const SKETCH_PAIRS_MAX: u64 = 1 << 24;
/// Most steps of a column of integers that has a dictionary but no numbers of its own yet.
const STEPS_FOR_NOW: u32 = 1 << 20;
/// So few groups are cheap to merge by value.
const FEW_GROUPS: u64 = 1024;

/// How a group key becomes a number.
#[derive(Debug, Clone)]
pub(crate) enum KeyPlan {
    /// A dictionary column. The number after the last is NULL, when the column may be.
    Ids {
        column: usize,
        numbers: Numbers,
        nullable: bool,
        /// What the key is of the column's value, if it is not the value itself: groups with equal keys are merged by value then.
        function: Option<Arc<BoundExpr>>,
    },
    /// A deterministic expression of a dictionary column: its numbers map to those of the distinct results.
    Mapped {
        column: usize,
        numbers: Numbers,
        /// `None` where both are the same.
        map: Option<Arc<[u32]>>,
        values: ArrayRef,
    },
    /// The elements of a multi-value dictionary column. The number after the last is NULL, which an empty list has too.
    Elements {
        column: usize,
        numbers: Numbers,
    },
    Constant(Scalar),
}

impl KeyPlan {
    /// The column and the numbers of a multi-value key.
    pub fn elements(&self) -> Option<(usize, &Numbers)> {
        match self {
            KeyPlan::Elements { column, numbers } => Some((*column, numbers)),
            _ => None,
        }
    }

    /// Distinct numbers of the key.
    pub fn radix(&self) -> u64 {
        match self {
            KeyPlan::Ids { numbers, nullable, .. } => u64::from(numbers.len()) + u64::from(*nullable),
            KeyPlan::Mapped { values, .. } => values.len() as u64,
            KeyPlan::Elements { numbers, .. } => u64::from(numbers.len()) + 1,
            KeyPlan::Constant(_) => 1,
        }
        .max(1)
    }

    /// The key's number, where all rows of the block at hand have the same.
    pub fn number_of_all(&self, segment: usize, input: &Input<'_>) -> Option<u32> {
        let (KeyPlan::Ids { column, numbers, .. } | KeyPlan::Mapped { column, numbers, .. }) = self else {
            return None;
        };
        let bound = &input.columns[*column];
        let mut number = match (numbers, input.blocks[*column].page()?.values()) {
            _ if may_be_null(input, bound) => return None,
            (Numbers::Steps(steps), PageValues::Ids(IdPage::Constant { id, .. })) => {
                [steps.of_one(bound.dict().ok()?.cell.borrow_dependent().get_i64(*id).ok()?)]
            }
            (Numbers::Steps(steps), PageValues::Ints(IntPage::Constant { value, .. })) => [steps.of_one(*value)],
            (_, PageValues::Ids(IdPage::Constant { id, .. })) => {
                let mut id = [*id];
                numbers.apply(segment, &mut id);
                id
            }
            _ => return None,
        };
        self.map(&mut number);
        Some(number[0])
    }

    /// The key's number for each selected row. Where something is returned, they are ids, which it maps to numbers.
    pub fn numbers(
        &self,
        segment: usize,
        input: &Input<'_>,
        selection: &Selection,
        nulls: &mut Vec<u32>,
        out: &mut Vec<u32>,
    ) -> Option<&[u32]> {
        let (column, numbers) = match self {
            KeyPlan::Constant(_) => return None,
            KeyPlan::Elements { .. } => {
                input.elements.expect("rows come with their elements").clone_into(out);
                return None;
            }
            KeyPlan::Ids { column, numbers, .. } | KeyPlan::Mapped { column, numbers, .. } => (*column, numbers),
        };
        null_places(input, &[column], selection, nulls);
        match numbers {
            Numbers::Steps(steps) => column_steps(column, steps, input, selection, out),
            Numbers::Table(table) => {
                column_ids(column, input, selection, out);
                if let (KeyPlan::Ids { .. }, true) = (self, nulls.is_empty()) {
                    return table.map(segment);
                }
                numbers.apply(segment, out);
            }
            Numbers::Segment(_) => column_ids(column, input, selection, out),
        }
        // The number after the last is the null row's.
        let null = numbers.len();
        nulls.iter().for_each(|place| out[*place as usize] = null);
        match self {
            KeyPlan::Mapped { map, .. } => map.as_deref(),
            _ => None,
        }
    }

    /// Turns ids of the key's column in a segment, none of them null, into the key's numbers.
    pub fn number_ids(&self, segment: usize, ids: &mut [u32]) {
        if let KeyPlan::Ids { numbers, .. } | KeyPlan::Mapped { numbers, .. } = self {
            numbers.apply(segment, ids);
        }
        self.map(ids);
    }

    /// From the numbers of the column to those of the key.
    fn map(&self, numbers: &mut [u32]) {
        if let KeyPlan::Mapped { map: Some(map), .. } = self {
            lookup(Simd::get(), map, 0, numbers);
        }
    }

    /// The key's values behind its numbers.
    pub fn values(&self, columns: &[BoundColumn], ids: &[u32]) -> Result<ArrayRef> {
        match self {
            KeyPlan::Constant(value) => Ok(shard_plan::repeat(value, ids.len())?),
            KeyPlan::Mapped { values, .. } => Ok(shard_plan::gather::take(values, &UInt32Array::from(ids.to_vec()))?),
            KeyPlan::Elements { column, numbers } => {
                let (safe, nulls) = without_null(ids, numbers.len());
                numbers.values(&columns[*column], &safe, nulls)
            }
            KeyPlan::Ids { column, numbers, function, .. } => {
                let (safe, nulls) = without_null(ids, numbers.len());
                let values = numbers.values(&columns[*column], &safe, nulls)?;
                let Some(function) = function else { return Ok(values) };
                let types = columns.iter().map(|column| column.ty);
                Ok(function.eval(&at_column(types, *column, values), ids.len())?)
            }
        }
    }

    /// As [`KeyPlan::values`], for a key that [`KeyPlans::encoded`] has.
    pub fn table_values(&self, ids: &[u32]) -> Result<ArrayRef> {
        let KeyPlan::Ids { numbers, .. } = self else { return self.values(&[], ids) };
        let (safe, nulls) = without_null(ids, numbers.len());
        match numbers {
            Numbers::Table(table) => table.values(&safe, nulls),
            Numbers::Steps(steps) => steps.values(&safe, nulls),
            Numbers::Segment(_) => Err(PlanError::Plan("a segment's numbers for a table's key".into()).into()),
        }
    }

    /// The column and its global dictionary, if the key uses one.
    fn dictionary(&self) -> Option<(usize, Arc<TableIds>)> {
        match self {
            KeyPlan::Ids { column, numbers, .. }
            | KeyPlan::Mapped { column, numbers, .. }
            | KeyPlan::Elements { column, numbers } => {
                Some((*column, numbers.table()?.clone()))
            }
            KeyPlan::Constant(_) => None,
        }
    }

    /// Whether several numbers may be one key.
    pub fn repeats(&self) -> bool {
        matches!(self, KeyPlan::Ids { function: Some(_), .. })
    }
}

/// Replaces the number `null` by a valid one, and says where it was.
fn without_null(ids: &[u32], null: u32) -> (Vec<u32>, Option<NullBuffer>) {
    let nulls = ids.contains(&null).then(|| NullBuffer::new(BooleanBuffer::collect_bool(ids.len(), |i| ids[i] < null)));
    (ids.iter().map(|id| if *id < null { *id } else { 0 }).collect(), nulls)
}

/// An expression over one dictionary column, evaluated entry by entry to become a key.
#[derive(Debug)]
pub(crate) struct KeyEval {
    pub column: usize,
    numbers: Numbers,
    nullable: bool,
    expr: BoundExpr,
    next: u32,
    map: Vec<u32>,
    table: GroupTable,
    scratch: Vec<u32>,
}

impl KeyEval {
    /// Evaluates some entries, which `entries` gives; true when all are.
    pub fn step(&mut self, columns: &[ColumnRef], entries: impl Fn(Range<u32>) -> Result<ArrayRef>) -> Result<bool> {
        let all = self.numbers.len();
        if self.next < all {
            let end = (self.next + EVALUATED).min(all);
            self.assign(columns, entries(self.next..end)?)?;
            self.next = end;
            if end < all {
                return Ok(false);
            }
        }
        if self.nullable {
            self.assign(columns, shard_plan::eval::value::nulls(columns[self.column].ty, 1))?;
        }
        Ok(true)
    }

    fn assign(&mut self, columns: &[ColumnRef], entries: ArrayRef) -> Result<()> {
        let rows = entries.len();
        let keys = self.expr.eval(&at_column(columns.iter().map(|c| c.ty), self.column, entries), rows)?;
        self.table.assign(&[keys], rows, &mut self.scratch)?;
        self.map.extend_from_slice(&self.scratch);
        Ok(())
    }

    pub fn finish(self) -> Result<KeyPlan> {
        let values = self.table.keys()?.pop().ok_or_else(|| PlanError::Plan("a key without values".into()))?;
        let same = self.map.iter().zip(0..).all(|(to, number)| *to == number);
        let map = (!same).then(|| self.map.into());
        Ok(KeyPlan::Mapped { column: self.column, numbers: self.numbers, map, values })
    }
}

/// What is known of a key before its expression has been evaluated.
pub(crate) enum Begun {
    Key(KeyPlan),
    Evaluate(Box<KeyEval>),
    /// It has no numbers: rows are grouped by value.
    ByValue,
    /// The column's numbers are being made.
    Later,
}

/// Begins to plan one key. `numbers` gives those of a column that tell the key's values apart, whether it may be NULL, and
/// whether they are still being made.
pub(crate) fn begin(
    expr: &Expr,
    request: &LeafRequest,
    registry: &Registry,
    numbers: impl FnOnce(usize, &BoundExpr) -> Result<(Option<Numbers>, bool, bool)>,
) -> Result<Begun> {
    let lists = || match &request.plan.output {
        Output::Groups { keys, .. } => keys.iter().filter(|key| key.ty().multi).count(),
        Output::Rows { .. } => 0,
    };
    if expr.ty().multi && (!matches!(expr, Expr::Column { .. }) || lists() > 1) {
        return Ok(Begun::ByValue);
    }
    let bound = BoundExpr::bind(expr, registry, &request.params)?;
    if let Some(value) = bound.constant() {
        return Ok(Begun::Key(KeyPlan::Constant(value.clone())));
    }
    let Some(column) = bound.single_column().map(|c| c as usize).filter(|_| bound.is_deterministic()) else {
        return Ok(Begun::ByValue);
    };
    // A function of a list is no function of its entries.
    if request.plan.columns[column].ty.multi != expr.ty().multi {
        return Ok(Begun::ByValue);
    }
    let (numbers, nullable, later) = numbers(column, &bound)?;
    let Some(numbers) = numbers else { return Ok(if later { Begun::Later } else { Begun::ByValue }) };
    if expr.ty().multi {
        // NULL stands in for the first entry when values are decoded.
        return Ok(if numbers.len() > 0 { Begun::Key(KeyPlan::Elements { column, numbers }) } else { Begun::ByValue });
    }
    if matches!(expr, Expr::Column { .. }) {
        return Ok(Begun::Key(KeyPlan::Ids { column, numbers, nullable, function: None }));
    }
    // A LIMIT on groups counts each key once, and without a filter there is a row for each entry.
    let filtered = request.plan.filter.is_some() && matches!(request.plan.output, Output::Groups { limit: None, .. });
    let at_once = match &numbers {
        Numbers::Steps(steps) if steps.are_wide() && expr.ty().data.physical() == Physical::Var => FORMATTED_AT_ONCE,
        Numbers::Steps(steps) if steps.are_wide() => ENTRIES_AT_ONCE,
        _ if is_string(request, column) => ENTRIES_AT_ONCE,
        _ => u32::MAX,
    };
    if filtered && numbers.len() > at_once {
        return Ok(Begun::Key(KeyPlan::Ids { column, numbers, nullable, function: Some(Arc::new(bound)) }));
    }
    if numbers.len() > ENTRIES_MAX || u64::from(numbers.len()) > request.snapshot.rows().max(1024) {
        return Ok(Begun::ByValue);
    }
    let table = GroupTable::new(&[expr.ty().arrow()])?;
    let (map, scratch) = (Vec::new(), Vec::new());
    let eval = KeyEval { column, numbers, nullable, expr: bound, next: 0, map, table, scratch };
    Ok(Begun::Evaluate(Box::new(eval)))
}

/// Keys, and the arguments of aggregates, whose numbers hold for the whole table.
#[derive(Debug)]
pub(crate) struct TableKeys {
    pub keys: Arc<[KeyPlan]>,
    /// Of the single column under an aggregate's argument, by aggregate.
    pub arguments: Vec<Option<Numbers>>,
    /// By aggregate: some segment lacks a column of its argument. It then reads Arrow arrays in all segments, because a
    /// change of representation would force every group to merge by value.
    pub generic: Vec<bool>,
    /// Without a filter: about how many rows a worker will group, however small its first segment is.
    pub unfiltered_rows: Option<u64>,
}

/// How a query's keys are represented in all of its segments.
#[derive(Debug, Default)]
pub(crate) struct KeyPlans {
    /// Set if all keys have numbers that hold for the whole table.
    pub table: Option<Arc<TableKeys>>,
    /// By key, or empty: those that enter hash aggregation as numbers. Segments then use no numbers of their own.
    pub encoded: Vec<Option<KeyPlan>>,
    /// The global dictionaries in use, each with its plan column.
    pub dictionaries: Vec<(usize, Arc<TableIds>)>,
    /// Key columns whose global dictionary is not built yet.
    pub unnumbered: Vec<usize>,
}

/// Plans the keys of a query for the whole table, in steps.
#[derive(Debug, Default)]
pub(crate) struct TableKeyPlanner {
    /// See [`crate::exec::query::output::BoundGroups::combined`].
    combined: Option<Arc<[Expr]>>,
    /// `None` for a key without numbers.
    keys: Vec<Option<KeyPlan>>,
    eval: Option<Box<KeyEval>>,
    arguments: Vec<Option<Numbers>>,
    unnumbered: Vec<usize>,
    /// Some key has no numbers in any segment either.
    by_value: bool,
    /// Grouping by combinations has been ruled out, so the keys themselves are planned for hash aggregation.
    replanned: bool,
}

/// Where planning for the whole table stands.
pub(crate) enum Step {
    Again,
    Planned(KeyPlans),
}

/// Whether keys are worth being computed of combinations of their columns: not all of these are there.
fn are_few(combinations: &[KeyPlan], rows: u64) -> bool {
    possible(combinations).is_some_and(|combinations| combinations <= rows)
}

fn is_string(request: &LeafRequest, column: usize) -> bool {
    request.plan.columns[column].ty.data.physical() == Physical::Var
}

/// Steps of an integer column within which `key` has one value. They cover only the segments that are `left` to scan.
fn steps_of(request: &LeafRequest, left: &[u32], column: usize, key: Option<&BoundExpr>) -> Result<Option<Numbers>> {
    let (snapshot, column) = (&request.snapshot, &request.plan.columns[column]);
    let Some(mut span) = snapshot.numberings.span(snapshot, column)? else { return Ok(None) };
    let Some(key) = key else { return Ok(Steps::new(column.ty.data, span, 1).map(Numbers::Steps)) };
    if left.len() < snapshot.segments.len() {
        let bounds = snapshot.bounds.of(snapshot, column)?;
        let ends = left.iter().map(|segment| bounds[*segment as usize]).reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)));
        let ends = ends.map(|(min, max)| (from_ordered_i64(min).max(span.ends.0), from_ordered_i64(max).min(span.ends.1)));
        span = Span { ends: ends.filter(|(min, max)| min <= max).unwrap_or(span.ends), ..span };
    }
    // The least value stands for its step, so a default below the others need not be in the range.
    let width = key.step_between(span.ends.0, span.ends.1.max(span.default.unwrap_or(i64::MIN)));
    Ok(Steps::new(column.ty.data, span, width).map(Numbers::Steps))
}

impl TableKeyPlanner {
    pub fn new(output: &BoundOutput) -> TableKeyPlanner {
        TableKeyPlanner { combined: output.combined(), ..TableKeyPlanner::default() }
    }

    pub fn step(
        &mut self,
        (request, left): (&LeafRequest, &[u32]),
        registry: &Registry,
        global: &GlobalDictionaries,
        expired: &dyn Fn() -> bool,
    ) -> Result<Step> {
        let plan = &request.plan;
        let Output::Groups { keys, aggregates, .. } = &plan.output else { return Ok(Step::Planned(KeyPlans::default())) };
        let combined = self.combined.clone();
        let keys = combined.as_deref().unwrap_or(keys);
        // A limit on groups is one on tables of groups by value.
        if plan.options.num_groups_limit.is_some() {
            return Ok(Step::Planned(KeyPlans::default()));
        }
        let numbered =
            |column: usize| request.snapshot.numberings.of(global, &request.snapshot, &plan.columns[column], expired);
        let steps = |column: usize, key: Option<&BoundExpr>| steps_of(request, left, column, key);
        while let Some(expr) = keys.get(self.keys.len()) {
            if let Some(mut eval) = self.eval.take() {
                let numbers = eval.numbers.clone();
                let entries = |range: Range<u32>| {
                    let range: Vec<u32> = range.collect();
                    match &numbers {
                        Numbers::Table(ids) => ids.values(&range, None),
                        Numbers::Steps(steps) => steps.values(&range, None),
                        Numbers::Segment(_) => {
                            Err(PlanError::Plan("a segment's numbers for a table's key".into()).into())
                        }
                    }
                };
                match eval.step(&plan.columns, entries) {
                    // An entry that no passing row may hold failed: leave the keys to the rows.
                    Err(_) => self.keys.push(None),
                    Ok(true) => self.keys.push(Some(eval.finish()?)),
                    Ok(false) => self.eval = Some(eval),
                }
            } else {
                // Whether segments may have numbers for the key that the table has not.
                let mut local = false;
                let begun = begin(expr, request, registry, |column, key| {
                    let (nulls, key) = (plan.columns[column].nulls, Some(key).filter(|_| !matches!(expr, Expr::Column { .. })));
                    Ok(match numbered(column) {
                        Numbered::Here(ids) if key.is_some() && ids.len() > ENTRIES_AT_ONCE => {
                            let fewer = steps(column, key)?.filter(|steps| steps.len() < ids.len() / 4);
                            (fewer.or(Some(Numbers::Table(ids))), nulls, false)
                        }
                        Numbered::Here(ids) => (Some(Numbers::Table(ids)), nulls, false),
                        without @ (Numbered::No | Numbered::NotYet) => {
                            let steps = steps(column, key)?;
                            // Many groups are quicker by the numbers of a dictionary, whose making this would put off for ever.
                            let most = if matches!(without, Numbered::No) { u32::MAX } else { STEPS_FOR_NOW };
                            let steps = steps.filter(|steps| steps.len() <= most);
                            local = matches!(without, Numbered::NotYet) || request.snapshot.numberings.has_dictionary(&request.snapshot, &plan.columns[column]);
                            if steps.is_none() && matches!(without, Numbered::NotYet) {
                                self.unnumbered.push(column);
                            }
                            (steps, nulls, false)
                        }
                        Numbered::Later => (None, false, true),
                    })
                })?;
                match begun {
                    Begun::Key(key) => self.keys.push(Some(key)),
                    // Hash aggregation computes numbers faster than it looks them up.
                    Begun::Evaluate(eval) if !is_string(request, eval.column) && (self.by_value || self.keys.iter().any(Option::is_none)) => {
                        self.keys.push(None);
                    }
                    Begun::Evaluate(eval) => self.eval = Some(eval),
                    Begun::ByValue => {
                        self.by_value |= !local;
                        self.keys.push(None);
                    }
                    Begun::Later => return Ok(Step::Again),
                }
            }
            if expired() {
                return Ok(Step::Again);
            }
        }
        let all: Option<Vec<KeyPlan>> = self.keys.iter().cloned().collect();
        let all = all.filter(|keys| !self.replanned && (combined.is_none() || are_few(keys, request.snapshot.rows())));
        let Some(keys) = all else {
            // Otherwise segments may still group by their own combinations.
            if combined.is_some() && (self.by_value || self.keys.iter().all(Option::is_some)) {
                *self = TableKeyPlanner { by_value: true, replanned: true, ..TableKeyPlanner::default() };
                return Ok(Step::Again);
            }
            return Ok(Step::Planned(self.partly_numbered(request)));
        };
        while let Some(call) = aggregates.get(self.arguments.len()) {
            let column = id_column(call);
            let numbers = match column.map(&numbered) {
                Some(Numbered::Here(ids)) => Some(Numbers::Table(ids)),
                Some(Numbered::No) if takes_steps(call) => column.map(|column| steps(column, None)).transpose()?.flatten(),
                Some(Numbered::No) if takes_few_steps(call) => {
                    let pairs = |steps: &Numbers| possible(&keys).and_then(|groups| groups.checked_mul(steps.len().into()));
                    let steps = column.map(|column| steps(column, None)).transpose()?.flatten();
                    steps.filter(|steps| pairs(steps).is_some_and(|pairs| pairs <= SKETCH_PAIRS_MAX))
                }
                Some(Numbered::No | Numbered::NotYet) | None => None,
                Some(Numbered::Later) => return Ok(Step::Again),
            };
            self.arguments.push(numbers);
        }
        let arguments = std::mem::take(&mut self.arguments);
        let of_arguments = aggregates.iter().zip(&arguments);
        let of_arguments = of_arguments.filter_map(|(call, ids)| Some((id_column(call)?, ids.as_ref()?.table()?.clone())));
        let dictionaries = keys.iter().filter_map(KeyPlan::dictionary).chain(of_arguments).collect();
        let snapshot = &request.snapshot;
        let is_absent =
            |column: u32| snapshot.numberings.is_absent_anywhere(snapshot, &plan.columns[column as usize].name);
        let many_groups = possible(&keys).is_some_and(|groups| groups > FEW_GROUPS);
        let generic = aggregates
            .iter()
            .zip(&arguments)
            .map(|(call, ids)| many_groups && ids.is_none() && call.args.iter().flat_map(Expr::columns).any(is_absent))
            .collect();
        let unfiltered_rows = plan.filter.is_none().then(|| request.snapshot.largest.max(request.snapshot.rows() / 6));
        let encoded = if combined.is_none() { self.encoded() } else { Vec::new() };
        let table = Some(Arc::new(TableKeys { keys: keys.into(), arguments, generic, unfiltered_rows }));
        Ok(Step::Planned(KeyPlans { table, encoded, dictionaries, unnumbered: Vec::new() }))
    }

    /// The keys whose numbers tell their values apart.
    fn encoded(&mut self) -> Vec<Option<KeyPlan>> {
        let is_encoded = |key: &KeyPlan| !key.repeats() && !matches!(key, KeyPlan::Constant(_) | KeyPlan::Elements { .. });
        std::mem::take(&mut self.keys).into_iter().map(|key| key.filter(is_encoded)).collect()
    }

    fn partly_numbered(&mut self, request: &LeafRequest) -> KeyPlans {
        let unnumbered = std::mem::take(&mut self.unnumbered);
        let encoded = if self.by_value && self.combined.is_none() { self.encoded() } else { Vec::new() };
        let dictionaries: Vec<_> = encoded.iter().flatten().filter_map(KeyPlan::dictionary).collect();
        // Only strings cost much more than their numbers.
        match dictionaries.iter().any(|(column, _)| is_string(request, *column)) {
            true => KeyPlans { table: None, encoded, dictionaries, unnumbered },
            false => KeyPlans { unnumbered, ..KeyPlans::default() },
        }
    }
}

/// Keys of one segment, where the table has no numbers for them.
pub(crate) struct SegmentKeyPlanner {
    /// As in [`TableKeyPlanner`].
    combined: Option<Arc<[Expr]>>,
    keys: Vec<KeyPlan>,
    eval: Option<Box<KeyEval>>,
}

impl SegmentKeyPlanner {
    pub fn new(output: &BoundOutput) -> SegmentKeyPlanner {
        SegmentKeyPlanner { combined: output.combined(), keys: Vec::new(), eval: None }
    }

    /// `None`: again. `Some(None)`: rows are grouped by value.
    pub fn step(
        &mut self,
        request: &LeafRequest,
        registry: &Registry,
        columns: &[BoundColumn],
        rows: u64,
        expired: &dyn Fn() -> bool,
    ) -> Result<Option<Option<Arc<[KeyPlan]>>>> {
        let Output::Groups { keys, .. } = &request.plan.output else { return Ok(Some(None)) };
        let combined = self.combined.clone();
        let keys = combined.as_deref().unwrap_or(keys);
        while let Some(expr) = keys.get(self.keys.len()) {
            if let Some(mut eval) = self.eval.take() {
                let dict = columns[eval.column].dict()?;
                match eval.step(&request.plan.columns, |range| dict.range(range)) {
                    Err(Error::Absent) => {
                        self.eval = Some(eval);
                        return Err(Error::Absent);
                    }
                    Err(_) => return Ok(Some(None)),
                    Ok(true) => self.keys.push(eval.finish()?),
                    Ok(false) => self.eval = Some(eval),
                }
            } else {
                let expr = substitute(expr, columns);
                let begun = begin(&expr, request, registry, |column, _| {
                    let numbers = columns[column].has_dict().map(|dict| Numbers::Segment(dict.len()));
                    Ok((numbers, columns[column].nullable, false))
                })?;
                match begun {
                    Begun::Key(key) => self.keys.push(key),
                    Begun::Evaluate(eval) => self.eval = Some(eval),
                    Begun::ByValue | Begun::Later => return Ok(Some(None)),
                }
            }
            if expired() {
                return Ok(None);
            }
        }
        if combined.is_some() && !are_few(&self.keys, rows) {
            return Ok(Some(None));
        }
        Ok(Some(Some(std::mem::take(&mut self.keys).into())))
    }
}
