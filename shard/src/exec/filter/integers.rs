//! Predicates on integer columns: IN lists, and conditions that are constant within fixed-width buckets, such as
//! `year(ts) = 2024`.

use crate::error::Result;
use crate::exec::column::bound_column::BoundColumn;
use crate::exec::column::decode::Scratch;
use crate::exec::column::id_test::{IdTest, Verdict};
use crate::exec::column::input::Input;
use crate::exec::column::loads::{Integers, column_steps};
use crate::exec::column::room::Room;
use crate::exec::column::selection::{self, Mask, Vector};
use crate::exec::column::steps::{Span, Steps};
use crate::exec::expr::at_column;
use crate::exec::filter::filter::Node;
use crate::exec::filter::term::Term;
use crate::kernels::set::IdSet;
use crate::kernels::{bits, members};
use crate::lock;
use segfmt::value::from_ordered_i64;
use segfmt::{DataType, ScalarRef};
use shard_plan::eval::in_set::InSet;
use shard_plan::eval::key_set::KeySet;
use shard_plan::{BoundExpr, Scalar};
use std::sync::{Arc, Mutex};

/// All buckets of a segment are evaluated in one step.
const BUCKETS_MAX: u32 = 1 << 15;
const ROWS_PER_BUCKET_MIN: u64 = 16;
/// Shorter lists may be computed anew for each segment, and are not worth keeping.
const KEPT_LIST_MIN: usize = 64;
/// Looking one value up in a dictionary costs as much as testing so many entries.
const ENTRIES_PER_LIST_VALUE: usize = 16;

type List = Arc<[Scalar]>;

/// The IN lists of one query, each prepared once for all segments.
#[derive(Debug, Default)]
pub(crate) struct InSets(Mutex<Vec<(List, Arc<InSet>)>>);

impl InSets {
    /// `text [NOT] IN list` for a constant such as `$segmentName`. `None` if the list is short or the result is NULL.
    pub(super) fn test_text(
        &self,
        text: &Scalar,
        (data, list): (DataType, &List),
        negated: bool,
    ) -> Result<Option<bool>> {
        if data != DataType::String || list.len() < KEPT_LIST_MIN {
            return Ok(None);
        }
        Ok(self.get(data, list)?.contains(&shard_plan::repeat(text, 1)?, negated)?.iter().next().flatten())
    }

    fn get(&self, data: DataType, list: &List) -> Result<Arc<InSet>> {
        if let Some(keys) = KeySet::of(list) {
            return Ok(keys.members().clone());
        }
        let build = || Ok(Arc::new(InSet::new(&Scalar::List(data, list.clone()))?));
        if list.len() < KEPT_LIST_MIN {
            return build();
        }
        let mut sets = lock(&self.0);
        if let Some((_, set)) = sets.iter().find(|(known, _)| Arc::ptr_eq(known, list)) {
            return Ok(set.clone());
        }
        build().inspect(|set| sets.push((list.clone(), set.clone())))
    }
}

#[derive(Debug)]
enum Test {
    In { set: Arc<InSet>, negated: bool },
    Buckets { steps: Steps, passing: IdTest, passes: Vec<bool> },
}

#[derive(Debug)]
struct IntegerTerm {
    column: usize,
    test: Test,
}

fn is_integer(data: DataType) -> bool {
    matches!(data, DataType::Int | DataType::Long | DataType::Timestamp)
}

fn is_raw_integer(column: &BoundColumn) -> bool {
    is_integer(column.ty.data)
        && !column.ty.multi
        && column.stored().is_some()
        && column.dict.is_none()
        && (!column.nullable || column.nulls.is_some())
}

/// `column [NOT] IN list`, for a list that is not empty.
pub(super) fn in_list(
    columns: &[BoundColumn],
    column: usize,
    (data, list): (DataType, &List),
    negated: bool,
    sets: &InSets,
) -> Result<Option<Node>> {
    if !is_raw_integer(&columns[column]) || columns[column].ty.data != data {
        return Ok(None);
    }
    let set = sets.get(data, list)?;
    if negated && set.has_null() {
        return Ok(Some(Node::Const(false)));
    }
    Ok(Some(Node::Term(Box::new(IntegerTerm { column, test: Test::In { set, negated } }))))
}

/// The ids that pass `column [NOT] IN list`, if the list is so long that it is quicker to test each dictionary entry.
pub(super) fn ids_in_list(
    column: &BoundColumn,
    (data, list): (DataType, &List),
    negated: bool,
    sets: &InSets,
) -> Result<Option<IdTest>> {
    let Some(dict) = column.single_dict().filter(|_| is_integer(data) && column.ty.data == data) else {
        return Ok(None);
    };
    if list.len() < KEPT_LIST_MIN.max(dict.len() as usize / ENTRIES_PER_LIST_VALUE) {
        return Ok(None);
    }
    let (set, mut ids) = (sets.get(data, list)?, IdSet::new(dict.len()));
    if !(negated && set.has_null()) {
        dict.for_each(|id, entry| {
            if matches!(entry, ScalarRef::Int(value) if set.has_number(value) != negated) {
                ids.insert(id);
            }
        })?;
    }
    Ok(Some(IdTest::from_set(ids)))
}

/// Evaluates a condition once per bucket. `None` if there are too many, or it fails for one or passes NULL.
pub(super) fn by_bucket(columns: &[BoundColumn], condition: &BoundExpr) -> Option<Node> {
    let index = condition.single_column().filter(|_| condition.is_deterministic() && condition.step() > 1)? as usize;
    let column = Some(&columns[index]).filter(|column| is_raw_integer(column))?;
    let stored = column.stored()?.column();
    let integer = |end: segfmt::Result<Option<segfmt::Value>>| match end.ok()??.as_scalar() {
        ScalarRef::Int(value) => Some(value),
        _ => None,
    };
    let ends = integer(stored.min(column.row_set())).zip(integer(stored.max(column.row_set())))?;
    let rows: u64 = (0..stored.blocks()).map(|block| u64::from(stored.block_rows(block))).sum();
    let steps = Steps::new(column.ty.data, Span { ends, default: None }, condition.step())
        .filter(|steps| steps.len() <= BUCKETS_MAX && u64::from(steps.len()) * ROWS_PER_BUCKET_MIN <= rows)?;
    let evaluate = |values, rows| condition.eval_filter(&at_column(columns.iter().map(|c| c.ty), index, values), rows);
    if column.nullable && evaluate(shard_plan::eval::value::nulls(column.ty, 1), 1).ok()?.value(0) {
        return None;
    }
    let buckets: Vec<u32> = (0..steps.len()).collect();
    let passes = evaluate(steps.values(&buckets, None).ok()?, buckets.len()).ok()?;
    let mut passing = IdSet::new(steps.len());
    passes.values().set_indices().for_each(|bucket| passing.insert(bucket as u32));
    let test = Test::Buckets { steps, passing: IdTest::from_set(passing), passes: passes.values().iter().collect() };
    Some(Node::Term(Box::new(IntegerTerm { column: index, test })))
}

impl Term for IntegerTerm {
    fn column(&self) -> Option<usize> {
        Some(self.column)
    }

    fn cost(&self) -> u32 {
        8
    }

    fn is_slow(&self) -> bool {
        false
    }

    fn verdict(&self, block: u32, _: u32, columns: &[BoundColumn]) -> Verdict {
        let column = &columns[self.column];
        let Some(stored) = column.stored() else { return Verdict::Some };
        let zone = stored.column().zone(block, column.row_set());
        if zone.is_empty() {
            return Verdict::None;
        }
        let (min, max) = (from_ordered_i64(zone.min), from_ordered_i64(zone.max));
        let verdict = match &self.test {
            Test::In { set, .. } if set.may_intersect(min, max) => Verdict::Some,
            Test::In { negated: false, .. } => Verdict::None,
            Test::In { negated: true, .. } => Verdict::All,
            Test::Buckets { steps, passing, .. } => passing.verdict(steps.of_one(min).into(), steps.of_one(max).into()),
        };
        if verdict == Verdict::All && column.nullable && zone.null_count > 0 { Verdict::Some } else { verdict }
    }

    fn apply(&self, input: &Input<'_>, vector: Vector, mask: &mut Mask, scratch: &mut Scratch) -> Result<u64> {
        let (column, first) = (&input.columns[self.column], (input.first_row as usize + vector.start) / 64);
        if column.nulls.is_some() {
            (0..vector.len.div_ceil(64)).for_each(|word| mask[word] &= !column.null_word(first + word));
        }
        if selection::is_empty(mask) {
            return Ok(0);
        }
        let Room { rows, ids, values, sides } = &mut scratch.compared;
        rows.set(input.simd, vector, mask);
        let mut passed: Mask = [0; selection::WORDS];
        match &self.test {
            Test::In { set, negated } => {
                let loaded = Integers::load(input, self.column, rows, ids, values)?;
                let is_tested = match (&loaded, set.bitmap()) {
                    (Integers::Offsets { base, offsets, width }, Some((first, bitmap))) => {
                        let shift = i128::from(*base) - i128::from(first);
                        members::test(input.simd, bitmap, shift, (offsets, *width), &mut passed)
                    }
                    _ => false,
                };
                if !is_tested {
                    sides[0].resize_with(sides[0].len().max(1), Default::default);
                    loaded.write(&mut sides[0][0].values);
                    set.test_integers(&sides[0][0].values, &mut passed);
                }
                if *negated {
                    passed.iter_mut().for_each(|word| *word = !*word);
                }
            }
            Test::Buckets { steps, passes, .. } => {
                column_steps(self.column, steps, input, rows, ids);
                bits::pack(ids, &mut passed, |bucket| passes[*bucket as usize]);
            }
        }
        bits::keep(input.simd, mask, &passed);
        Ok(rows.rows.len() as u64)
    }

    fn describe(&self, columns: &[BoundColumn]) -> String {
        let name = &columns[self.column].reference.name;
        match &self.test {
            Test::In { negated, .. } => format!("{name} {}in a set of integers", if *negated { "not " } else { "" }),
            Test::Buckets { passes, .. } => {
                format!("{name} in {} of {} buckets", passes.iter().filter(|passes| **passes).count(), passes.len())
            }
        }
    }
}
