//! DISTINCTCOUNT, exact.
//!
//! State: one column `values`, a list of the distinct values of each group in ascending order. Over several arguments the
//! value is a tuple, as Binary: each part is its fixed-width little-endian bytes (BOOLEAN one byte), or for strings, bytes
//! and decimals its length as u32 little-endian and its bytes. A row counts when none of its arguments is NULL.
//!
//! Pinot's approximate exact-ish forms (bitmap of hashes, off-heap, segment-partitioned) are names of this one.

use super::byte_set::ByteSet;
use super::rows::{column, each_row, required, try_each_row};
use super::values::{ValueKeys, list_of, lists};
use crate::error::{Error, Result};
use crate::function::{Accumulator, Aggregate, AggregateSignature};
use crate::group::{ByteColumn, bit_keys, byte_array};
use crate::pair_set::{Alone, Help, Pair, PairSet};
use crate::scalar::Scalar;
use crate::types::Type;
use arrow_array::builder::BinaryBuilder;
use arrow_array::{Array, ArrayRef, BooleanArray, Int32Array, Int64Array};
use arrow_schema::DataType as ArrowType;
use std::any::Any;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// With this many strings, of which most are in one group only, a [`ByteSet`] takes over.
const MANY_STRINGS: usize = 1 << 14;

/// `distinctCount(x, ...)`, `count(DISTINCT x, ...)`.
#[derive(Debug)]
pub struct DistinctCount;

impl Aggregate for DistinctCount {
    fn name(&self) -> &'static str {
        "distinctcount"
    }

    fn aliases(&self) -> &'static [&'static str] {
        &[
            "countdistinct",
            "distinctcountmv",
            "distinctcountbitmap",
            "distinctcountbitmapmv",
            "distinctcountoffheap",
            "segmentpartitioneddistinctcount",
        ]
    }

    fn arguments(&self) -> RangeInclusive<usize> {
        1..=usize::MAX
    }

    fn resolve(&self, args: &[Type], _params: &[Scalar]) -> Result<AggregateSignature> {
        let state = list_of(element_type(args));
        Ok(AggregateSignature {
            args: args.to_vec(),
            result: Type::LONG,
            result_sse: Type::INT,
            state: vec![required("values", state)],
        })
    }

    fn accumulator(&self, args: &[Type], _params: &[Scalar], result: Type) -> Result<Box<dyn Accumulator>> {
        let sets = DistinctSets::new(element_type(args))?;
        Ok(Box::new(DistinctCounts { sets, strings: None, rows: 0, int: result == Type::INT }))
    }
}

fn element_type(args: &[Type]) -> ArrowType {
    match args {
        [one] => one.arrow(),
        _ => ArrowType::Binary,
    }
}

/// The distinct values of many groups.
#[derive(Debug)]
pub struct DistinctSets {
    pub(crate) keys: ValueKeys,
    pairs: Pairs,
    groups: usize,
    added: Vec<(u32, u64)>,
    /// The sets went to another.
    are_gone: bool,
}

/// Pairs of one group take half as much.
#[derive(Debug)]
enum Pairs {
    One(PairSet<Alone>),
    Many(PairSet<(u32, u64)>),
}

impl Pairs {
    /// In the form for many groups.
    fn widened(&mut self) -> &mut PairSet<(u32, u64)> {
        if let Pairs::One(set) = self {
            *self = Pairs::Many(std::mem::take(set).into());
        }
        match self {
            Pairs::Many(set) => set,
            Pairs::One(_) => unreachable!("it was widened"),
        }
    }
}

impl DistinctSets {
    pub(crate) fn new(ty: ArrowType) -> Result<DistinctSets> {
        let keys = ValueKeys::new(ty)?;
        Ok(DistinctSets { keys, pairs: Pairs::One(PairSet::default()), groups: 0, added: Vec::new(), are_gone: false })
    }

    pub(crate) fn resize(&mut self, groups: usize) {
        self.groups = groups;
    }

    pub(crate) fn update(&mut self, args: &[ArrayRef], groups: &[u32], filter: Option<&BooleanArray>) -> Result<()> {
        let DistinctSets { keys, pairs, groups: all, added, .. } = self;
        if let ([one], Pairs::One(set), 1, None) = (args, &mut *pairs, *all, filter)
            && let Some(keys) = keys.of_all(one)?
            && !keys.contains(&Alone::EMPTY.key())
        {
            set.add(keys.into_iter().map(Alone));
            return Ok(());
        }
        added.clear();
        let add = |group: u32, key: u64| added.push((group, key));
        match args {
            [one] => keys.each(one, groups, filter, add)?,
            several => {
                let (tuples, groups) = tuples(several, groups, filter)?;
                keys.each(&tuples, &groups, None, add)?;
            }
        }
        match pairs {
            Pairs::One(set) if *all == 1 && added.iter().all(|(_, key)| *key != Alone::EMPTY.key()) => {
                set.add(added.iter().map(|(_, key)| Alone(*key)));
            }
            _ => pairs.widened().add(added.iter().copied()),
        }
        Ok(())
    }

    /// See [`Accumulator::take_over`].
    pub(crate) fn take_over(&mut self, other: &mut DistinctSets, from: usize, to: &[u32]) -> Result<()> {
        if !std::mem::replace(&mut other.are_gone, true) {
            let keys = self.keys.map_of(&other.keys)?;
            let theirs = std::mem::replace(&mut other.pairs, Pairs::One(PairSet::default()));
            match (&mut self.pairs, theirs) {
                (Pairs::One(set), Pairs::One(more)) if self.groups == 1 => set.take_over(more, keys),
                (_, Pairs::One(more)) => self.pairs.widened().take_over(more.into(), keys),
                (_, Pairs::Many(more)) => self.pairs.widened().take_over(more, keys),
            }
        }
        match &mut self.pairs {
            Pairs::One(set) => set.map_groups(from, to),
            Pairs::Many(set) => set.map_groups(from, to),
        }
        Ok(())
    }

    /// See [`Accumulator::settle_step`].
    pub(crate) fn settle_step(&mut self) -> bool {
        match &mut self.pairs {
            Pairs::One(set) => set.settle_step(self.groups),
            Pairs::Many(set) => set.settle_step(self.groups),
        }
    }

    /// See [`Accumulator::help`].
    pub(crate) fn help(&self) -> Option<Arc<dyn Help>> {
        match &self.pairs {
            Pairs::One(set) => set.help(),
            Pairs::Many(set) => set.help(),
        }
    }

    /// See [`Accumulator::may_need_help`].
    pub(crate) fn may_need_help(&self) -> bool {
        match &self.pairs {
            Pairs::One(set) => set.may_need_help(),
            Pairs::Many(set) => set.may_need_help(),
        }
    }

    pub(crate) fn merge(&mut self, state: &[ArrayRef], groups: &[u32]) -> Result<()> {
        let list = column::<arrow_array::ListArray>(state, 0)?;
        let (values, _, groups) = super::rows::unnest(list, &[], groups, None)?;
        self.update(&[values], &groups, None)
    }

    /// (group, key) pairs by group, then by value.
    pub(crate) fn sorted(&mut self) -> Vec<(u32, u64)> {
        let counts = self.counts().to_vec();
        let mut next = Vec::with_capacity(self.groups);
        let mut end = 0;
        for count in &counts {
            next.push(end);
            end += *count as usize;
        }
        let mut pairs = vec![(0, 0); end];
        let mut place = |pair: (u32, u64)| {
            let next = &mut next[pair.0 as usize];
            pairs[*next] = pair;
            *next += 1;
        };
        match &self.pairs {
            Pairs::One(set) => set.iter().for_each(|key| place((0, key.key()))),
            Pairs::Many(set) => set.iter().for_each(place),
        }
        let mut left = pairs.as_mut_slice();
        for count in &counts {
            let (group, others) = left.split_at_mut(*count as usize);
            self.keys.sort_group(group);
            left = others;
        }
        pairs
    }

    pub(crate) fn state(&mut self) -> Result<ArrayRef> {
        let sorted = self.sorted();
        self.keys.lists(&sorted, self.groups, None)
    }

    /// Distinct values of each group.
    pub(crate) fn counts(&mut self) -> &[i64] {
        while !self.settle_step() {}
        match &self.pairs {
            Pairs::One(set) => set.counts(),
            Pairs::Many(set) => set.counts(),
        }
    }

    pub(crate) fn size(&self) -> usize {
        let pairs = match &self.pairs {
            Pairs::One(set) => set.size(),
            Pairs::Many(set) => set.size(),
        };
        self.keys.size() + pairs
    }
}

/// The rows that count as tuples, and their groups.
fn tuples(args: &[ArrayRef], groups: &[u32], filter: Option<&BooleanArray>) -> Result<(ArrayRef, Vec<u32>)> {
    enum Part<'a> {
        Fixed(Vec<u64>, usize),
        Bytes(ByteColumn<'a>),
    }
    let parts = args
        .iter()
        .map(|arg| {
            if let Some(bytes) = ByteColumn::new(arg) {
                return Ok(Part::Bytes(bytes));
            }
            let mut keys = Vec::new();
            bit_keys(arg, &mut keys)?;
            let width = match arg.data_type() {
                ArrowType::Boolean => 1,
                ArrowType::Int32 | ArrowType::Float32 => 4,
                _ => 8,
            };
            Ok(Part::Fixed(keys, width))
        })
        .collect::<Result<Vec<_>>>()?;
    let mut builder = BinaryBuilder::new();
    let mut tuple = Vec::new();
    let mut kept_groups = Vec::with_capacity(groups.len());
    let mut total = 0usize;
    each_row(groups, filter, args, |row, group| {
        tuple.clear();
        for part in &parts {
            match part {
                Part::Fixed(keys, width) => tuple.extend_from_slice(&keys[row].to_le_bytes()[..*width]),
                Part::Bytes(bytes) => {
                    let value = bytes.get(row);
                    tuple.extend_from_slice(&(value.len() as u32).to_le_bytes());
                    tuple.extend_from_slice(value);
                }
            }
        }
        total += tuple.len();
        // The builder's offsets are 31 bits: past them nothing more is added, and the check below says so.
        if total <= i32::MAX as usize {
            builder.append_value(&tuple);
            kept_groups.push(group as u32);
        }
    });
    if total > i32::MAX as usize {
        return Err(Error::Memory(format!("{total} bytes of distinct tuples in one batch")));
    }
    Ok((Arc::new(builder.finish()), kept_groups))
}

/// The accumulator of [`DistinctCount`].
#[derive(Debug)]
pub struct DistinctCounts {
    /// Empty once there are `strings`.
    sets: DistinctSets,
    strings: Option<ByteSet>,
    /// Rows that `sets` was given.
    rows: usize,
    int: bool,
}

impl DistinctCounts {
    fn strings(&mut self) -> Result<&mut ByteSet> {
        if self.strings.is_none() {
            let mut empty = DistinctSets::new(self.sets.keys.ty().clone())?;
            empty.resize(self.sets.groups);
            let (mut sets, mut strings) = (std::mem::replace(&mut self.sets, empty), ByteSet::new());
            while !sets.settle_step() {}
            let table = sets.keys.table().ok_or_else(|| Error::Plan("values are not of bytes".into()))?;
            let mut add = |(group, key): (u32, u64)| strings.add(group, table.get(key as u32));
            match &sets.pairs {
                Pairs::One(set) => set.iter().try_for_each(|key| add((0, key.key())))?,
                Pairs::Many(set) => set.iter().try_for_each(add)?,
            }
            self.strings = Some(strings);
        }
        Ok(self.strings.get_or_insert_with(ByteSet::new))
    }
}

impl Accumulator for DistinctCounts {
    fn resize(&mut self, groups: usize) {
        self.sets.resize(groups);
    }

    fn update(&mut self, args: &[ArrayRef], groups: &[u32], filter: Option<&BooleanArray>) -> Result<()> {
        let Some(strings) = &mut self.strings else {
            self.sets.update(args, groups, filter)?;
            self.rows += groups.len();
            let values = self.sets.keys.table().map_or(0, crate::group::ByteTable::len);
            if values >= MANY_STRINGS && self.rows < 2 * values {
                self.strings()?;
            }
            return Ok(());
        };
        let several;
        let (values, groups, filter) = match args {
            [one] => (one, groups, filter),
            _ => {
                several = tuples(args, groups, filter)?;
                (&several.0, &several.1[..], None)
            }
        };
        let bytes = ByteColumn::new(values).filter(|_| values.data_type() == self.sets.keys.ty());
        let bytes = bytes.ok_or_else(|| Error::Plan(format!("values of {} in a set of strings", values.data_type())))?;
        try_each_row(groups, filter, std::slice::from_ref(values), |row, group| strings.add(group as u32, bytes.get(row)))
    }

    fn merge(&mut self, state: &[ArrayRef], groups: &[u32]) -> Result<()> {
        let (values, _, groups) = super::rows::unnest(column::<arrow_array::ListArray>(state, 0)?, &[], groups, None)?;
        self.update(&[values], &groups, None)
    }

    fn take_over(&mut self, other: &mut dyn Accumulator, from: usize, to: &[u32]) -> Result<bool> {
        let Some(other) = other.as_any_mut().downcast_mut::<DistinctCounts>() else { return Ok(false) };
        if self.strings.is_none() && other.strings.is_none() {
            self.rows += std::mem::take(&mut other.rows);
            return self.sets.take_over(&mut other.sets, from, to).map(|()| true);
        }
        if !other.sets.are_gone {
            let theirs = std::mem::replace(other.strings()?, ByteSet::new());
            other.sets.are_gone = true;
            self.strings()?.take_over(theirs)?;
        }
        self.strings()?.map_groups(from, to);
        Ok(true)
    }

    fn settle_step(&mut self) -> bool {
        // Asking for the result meets an error again.
        self.strings.as_mut().is_none_or(|strings| strings.settle_step(self.sets.groups).unwrap_or(true))
            && self.sets.settle_step()
    }

    fn help(&self) -> Option<Arc<dyn Help>> {
        self.sets.help()
    }

    fn may_need_help(&self) -> bool {
        self.sets.may_need_help()
    }

    fn state(&mut self) -> Result<Vec<ArrayRef>> {
        let Some(strings) = &mut self.strings else { return Ok(vec![self.sets.state()?]) };
        let pairs = strings.sorted(self.sets.groups)?;
        let lengths: Vec<usize> = pairs.iter().map(|(_, value)| value.len()).collect();
        crate::limits::reserve(lengths.iter().sum())?;
        let mut data = Vec::with_capacity(lengths.iter().sum());
        pairs.iter().for_each(|(_, value)| data.extend_from_slice(value));
        let values = byte_array(data, lengths, self.sets.keys.ty(), None)?;
        Ok(vec![lists(values, pairs.iter().map(|(group, _)| *group), self.sets.groups, None)?])
    }

    fn finish(&mut self) -> Result<ArrayRef> {
        let counts = match &mut self.strings {
            Some(strings) => strings.counts(self.sets.groups)?,
            None => self.sets.counts(),
        };
        if !self.int {
            return Ok(Arc::new(Int64Array::from(counts.to_vec())));
        }
        let ints = counts
            .iter()
            .map(|n| i32::try_from(*n).map_err(|_| Error::evaluation(format!("{n} distinct values overflow INT"))))
            .collect::<Result<Vec<_>>>()?;
        Ok(Arc::new(Int32Array::from(ints)))
    }

    fn size(&self) -> usize {
        self.sets.size() + self.strings.as_ref().map_or(0, ByteSet::size)
    }

    fn as_any_mut(&mut self) -> &mut dyn Any {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow_array::StringArray;
    use arrow_array::cast::AsArray;
    use arrow_array::types::Int64Type;
    use std::ops::Range;

    /// Each value is in the group of its parity, and every tenth is NULL.
    fn counts(values: Range<u32>) -> Box<dyn Accumulator> {
        let mut counts = DistinctCount.accumulator(&[Type::STRING], &[], Type::LONG).unwrap();
        counts.resize(2);
        for values in values.collect::<Vec<_>>().chunks(4096) {
            let strings: StringArray = values.iter().map(|value| (value % 10 > 0).then(|| value.to_string())).collect();
            let groups: Vec<u32> = values.iter().map(|value| value % 2).collect();
            counts.update(&[Arc::new(strings)], &groups, None).unwrap();
        }
        counts
    }

    #[test]
    fn few_and_many_strings_merge_in_either_order() {
        for (own, other) in [(0..100, 50..30_000), (50..30_000, 0..100), (0..25_000, 5_000..30_000)] {
            let (mut taking, mut merging) = (counts(own.clone()), counts(own));
            merging.merge(&counts(other.clone()).state().unwrap(), &[0, 1]).unwrap();
            let mut other = counts(other);
            assert!(taking.take_over(&mut *other, 0, &[0]).unwrap() && taking.take_over(&mut *other, 1, &[1]).unwrap());
            for all in [&mut taking, &mut merging] {
                assert_eq!(all.finish().unwrap().as_primitive::<Int64Type>().values(), &[12_000, 15_000]);
            }
        }
    }
}
