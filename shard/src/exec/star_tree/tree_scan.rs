//! Reads the records that a star-tree found for a plan, and merges their states into groups that are numbers.

use crate::error::Result;
use crate::exec::column::bound_column::BoundColumn;
use crate::exec::column::decode::{self, Scratch};
use crate::exec::column::selection::VECTOR;
use crate::exec::group_by::group_segment::GroupSegment;
use crate::exec::group_by::id_groups::IdGroups;
use crate::exec::group_by::keys::KeyPlan;
use crate::exec::query::numbers::Numbers;
use crate::exec::query::output::BoundGroups;
use crate::exec::star_tree::sketch_kinds::SketchKind;
use crate::exec::star_tree::star_tree::{DimensionTest, TreeChoice, key_column, null_as};
use crate::rt::task::Slice;
use crate::source::stored::{DictionaryCell, Fetched};
use crate::source::{BlockColumn, ColumnHandle};
use arrow_schema::{DataType as ArrowType, Field};
use shard_plan::aggregate::sum::SumLong;
use shard_plan::arrays::totals_from_stored;
use shard_plan::{Accumulator, Error as PlanError};
use std::fmt;
use std::sync::Arc;

/// What a step ended with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TreeStep {
    More,
    /// A page is on its way.
    Waiting,
    /// All records have been read.
    Done,
}

/// A column of the records, and its page of the current block.
#[derive(Debug)]
struct RecordColumn {
    bound: BoundColumn,
    page: BlockColumn,
    /// Totals of 128 bits.
    totals: bool,
}

impl RecordColumn {
    fn new(handle: ColumnHandle, totals: bool) -> RecordColumn {
        RecordColumn { bound: BoundColumn::as_stored(handle), page: BlockColumn::Unread, totals }
    }

    /// Gets the page of a block; false while it is on its way.
    fn load(&mut self, block: u32, slice: &Slice<'_>) -> Result<bool> {
        let Some(stored) = self.bound.stored() else { return Ok(true) };
        let page = stored.page(block, slice)?;
        if self.bound.nullable && self.bound.nulls.is_none() {
            match stored.nulls(slice)? {
                Fetched::Later => return Ok(false),
                Fetched::Here(words) => self.bound.nulls = words,
            }
        }
        let Fetched::Here(page) = page else { return Ok(false) };
        self.page = BlockColumn::Page(page);
        Ok(true)
    }
}

/// Ids of one dimension.
#[derive(Debug)]
struct Dimension {
    column: RecordColumn,
    /// Entries of the dictionary: the id of null.
    entries: u32,
}

/// A condition that the tree could not settle for all records.
#[derive(Debug)]
struct Check {
    dimension: usize,
    test: DimensionTest,
    /// The answer for each id, where there are more records than ids.
    passes: Option<Vec<bool>>,
}

/// A group key: what the ids of a dimension become.
#[derive(Debug)]
struct Key {
    dimension: usize,
    numbers: Numbers,
    dictionary: Arc<DictionaryCell>,
    /// Null is a number of its own, after the others; else it counts as this id.
    nullable: bool,
    null_as: u32,
    map: Option<Arc<[u32]>>,
}

/// A segment's groups out of a star-tree.
pub(crate) struct TreeScan {
    segment: Arc<GroupSegment>,
    choice: TreeChoice,
    dimensions: Vec<Dimension>,
    checks: Vec<Check>,
    /// By place; `None` for a constant.
    keys: Vec<Option<Key>>,
    states: Vec<Vec<RecordColumn>>,
    /// Range that is being read, and its next record.
    at: usize,
    next: u32,
    /// Block whose pages are loaded.
    loaded: Option<u32>,
    pub records: u64,
    rows: Vec<u32>,
    ids: Vec<i64>,
    scratch: Scratch,
    scratch_ids: Vec<u32>,
}

impl fmt::Debug for TreeScan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TreeScan").field("choice", &self.choice).finish_non_exhaustive()
    }
}

impl TreeScan {
    /// `segment` has its keys as ids.
    pub fn new(segment: Arc<GroupSegment>, mut choice: TreeChoice, bound: &BoundGroups) -> Result<TreeScan> {
        let mut dimensions: Vec<(usize, Dimension)> = Vec::new();
        let mut dimension = |column: usize| -> Result<usize> {
            let number =
                choice.dimensions[column].ok_or_else(|| PlanError::Plan("a column without a dimension".into()))?;
            if let Some(found) = dimensions.iter().position(|(n, _)| *n == number) {
                return Ok(found);
            }
            let entries = segment.columns[column].dict()?.len();
            let column = RecordColumn::new(choice.source.dimension(number), false);
            dimensions.push((number, Dimension { column, entries }));
            Ok(dimensions.len() - 1)
        };
        let records = choice.picked.iter().map(|p| p.records.len()).sum::<usize>();
        let test_from = choice.picked.iter().map(|p| p.test_from).min().unwrap_or(0);
        let mut checks = Vec::new();
        for test in std::mem::take(&mut choice.tests) {
            if choice.dimensions[test.column].is_some_and(|d| d >= test_from) {
                let entries = segment.columns[test.column].dict()?.len();
                let passes = (records > entries as usize).then(|| (0..=entries).map(|id| test.passes(id)).collect());
                checks.push(Check { dimension: dimension(test.column)?, test, passes });
            }
        }
        let mut keys = Vec::new();
        for plan in segment.keys.iter().flat_map(|keys| keys.iter()) {
            let Some(column) = key_column(plan) else {
                keys.push(None);
                continue;
            };
            let bound = &segment.columns[column];
            let (numbers, map) = match plan {
                KeyPlan::Ids { numbers, .. } | KeyPlan::Elements { numbers, .. } => (numbers.clone(), None),
                KeyPlan::Mapped { numbers, map, .. } => (numbers.clone(), map.clone()),
                KeyPlan::Constant(_) => continue,
            };
            let (dimension, null_as) = (dimension(column)?, null_as(bound).unwrap_or(0));
            let dictionary = bound.dict()?.cell.clone();
            keys.push(Some(Key { dimension, numbers, dictionary, nullable: bound.nullable, null_as, map }));
        }
        let mut states = Vec::new();
        for (aggregate, first) in bound.aggregates.iter().zip(&choice.states) {
            let own = *first..*first + aggregate.state_fields().len();
            if own.end > choice.source.states().len() {
                return Err(PlanError::Plan("a state of a star-tree lacks a column".into()).into());
            }
            let totals = |field: &Field| matches!(field.data_type(), ArrowType::Decimal128(..));
            let columns = own.zip(aggregate.state_fields());
            states.push(columns.map(|(s, field)| RecordColumn::new(choice.source.state(s), totals(field))).collect());
        }
        let next = choice.picked.first().map_or(0, |p| p.records.start);
        Ok(TreeScan {
            segment,
            choice,
            dimensions: dimensions.into_iter().map(|(_, dimension)| dimension).collect(),
            checks,
            keys,
            states,
            at: 0,
            next,
            loaded: None,
            records: 0,
            rows: Vec::new(),
            ids: Vec::new(),
            scratch: Scratch::default(),
            scratch_ids: Vec::new(),
        })
    }

    /// One line for people who want to know.
    pub fn describe(&self) -> String {
        format!(
            "segment {}: {} of {} records of the star-tree by {}",
            self.segment.source.name(),
            self.found(),
            self.choice.source.records().rows(),
            self.choice.source.tree().dimensions().join(", ")
        )
    }

    pub fn segment(&self) -> &Arc<GroupSegment> {
        &self.segment
    }

    /// Records that the tree found.
    pub fn found(&self) -> u64 {
        self.choice.picked.iter().map(|p| p.records.len() as u64).sum()
    }

    /// Reads some records into the groups.
    pub fn step(&mut self, groups: &mut IdGroups, slice: &Slice<'_>) -> Result<TreeStep> {
        if self.rows.is_empty() && !self.next_rows() {
            return Ok(TreeStep::Done);
        }
        let per_block = self.choice.source.records().rows_per_block();
        let block = self.rows[0] / per_block;
        if self.loaded != Some(block) {
            let dimensions = self.dimensions.iter_mut().map(|d| &mut d.column);
            // All are asked for before any is waited for.
            let mut complete = true;
            for column in dimensions.chain(self.states.iter_mut().flatten()) {
                complete &= column.load(block, slice)?;
            }
            if !complete {
                return Ok(TreeStep::Waiting);
            }
            self.loaded = Some(block);
        }
        let first_row = u64::from(block) * u64::from(per_block);
        self.rows.iter_mut().for_each(|row| *row -= first_row as u32);
        self.records += self.rows.len() as u64;
        let read = self.read(first_row, groups);
        self.rows.clear();
        read.map(|()| TreeStep::More)
    }

    /// The next records of one block, a vector at most; false after the last.
    fn next_rows(&mut self) -> bool {
        let per_block = self.choice.source.records().rows_per_block();
        let mut end_of_block = u32::MAX;
        while let Some(picked) = self.choice.picked.get(self.at) {
            if self.rows.is_empty() {
                end_of_block = (self.next / per_block + 1).saturating_mul(per_block);
            }
            let end = picked.records.end.min(end_of_block);
            let taken = end.saturating_sub(self.next).min((VECTOR - self.rows.len()) as u32);
            self.rows.extend(self.next..self.next + taken);
            self.next += taken;
            if self.next < picked.records.end {
                break;
            }
            self.at += 1;
            self.next = self.choice.picked.get(self.at).map_or(0, |p| p.records.start);
            // Ranges ascend, but those of a hostile file may not.
            if self.rows.len() == VECTOR
                || self.next >= end_of_block
                || self.rows.last().is_some_and(|r| *r >= self.next)
            {
                break;
            }
        }
        !self.rows.is_empty()
    }

    fn read(&mut self, first_row: u64, groups: &mut IdGroups) -> Result<()> {
        for i in 0..self.checks.len() {
            self.dimensions[self.checks[i].dimension].ids(&self.rows, &mut self.scratch_ids, &mut self.ids)?;
            let check = &self.checks[i];
            let mut kept = 0;
            for (i, id) in self.ids.iter().enumerate() {
                let passes = match &check.passes {
                    Some(passes) => passes[*id as usize],
                    None => check.test.passes(*id as u32),
                };
                self.rows[kept] = self.rows[i];
                kept += usize::from(passes);
            }
            self.rows.truncate(kept);
        }
        if self.rows.is_empty() {
            return Ok(());
        }
        let TreeScan { segment, choice, dimensions, keys, states, rows, ids, scratch, scratch_ids, .. } = self;
        let rows: &[u32] = rows;
        let numbers = |key: usize, out: &mut Vec<u32>| match &keys[key] {
            Some(key) => {
                key.numbers(segment.index, &dimensions[key.dimension], rows, (&mut *scratch_ids, &mut *ids), out)
            }
            None => Ok(()),
        };
        let mut totals = (Vec::new(), Vec::new());
        let merge = |aggregate: usize, accumulator: &mut dyn Accumulator, groups: &[u32]| {
            let columns = &states[aggregate];
            // The most frequent states without arrays. A total counts as one value: all that matters is that there is one.
            if let ([column], Some(sum)) = (columns.as_slice(), accumulator.as_any_mut().downcast_mut::<SumLong>())
                && let (None, Some(page)) = (&column.bound.nulls, column.page.page().and_then(|page| page.ints()))
            {
                decode::ints(page, rows, &mut totals.0, &mut totals.1);
                sum.add_slice(groups, &totals.1);
                return Ok(());
            }
            let mut state = Vec::with_capacity(columns.len());
            for column in columns {
                let values = decode::column(&column.bound, &column.page, first_row, rows, scratch)?;
                state.push(if column.totals { totals_from_stored(&values)? } else { values });
            }
            if let SketchKind::Inferred { states, is_plus } = choice.sketch_kinds[aggregate] {
                state = vec![states.with_kind(&state, is_plus)?];
            }
            Ok(accumulator.merge(&state, groups)?)
        };
        groups.add_records(rows.len(), numbers, merge)
    }
}

impl Dimension {
    /// Ids of some records, none of them past null.
    fn ids(&self, rows: &[u32], scratch: &mut Vec<u32>, out: &mut Vec<i64>) -> Result<()> {
        let Some(ints) = self.column.page.page().and_then(|page| page.ints()) else {
            return Err(PlanError::Plan("a dimension's ids are not integers".into()).into());
        };
        decode::ints(ints, rows, scratch, out);
        // Record numbers come from the tree, ids from the records: together they may be wrong though each is sound.
        if out.iter().any(|id| *id < 0 || *id > i64::from(self.entries)) {
            let wrong =
                segfmt::Error::NotASegment { detail: "a star-tree's node names a record without its dimension".into() };
            return Err(self.column.bound.broken(wrong));
        }
        Ok(())
    }
}

impl Key {
    /// The key's numbers of some records.
    fn numbers(
        &self,
        segment: usize,
        dimension: &Dimension,
        rows: &[u32],
        (scratch, ids): (&mut Vec<u32>, &mut Vec<i64>),
        out: &mut Vec<u32>,
    ) -> Result<()> {
        dimension.ids(rows, scratch, ids)?;
        let null = i64::from(dimension.entries);
        out.clear();
        out.extend(ids.iter().map(|id| if *id == null { self.null_as } else { *id as u32 }));
        self.numbers.apply(segment, out);
        if let Numbers::Steps(steps) = &self.numbers {
            let dictionary = self.dictionary.borrow_dependent();
            for id in out.iter_mut() {
                *id = steps.of_one(dictionary.get_i64(*id).map_err(|e| dimension.column.bound.broken(e))?);
            }
        }
        if self.nullable {
            let nulls = out.iter_mut().zip(&*ids).filter(|(_, id)| **id == null);
            nulls.for_each(|(number, _)| *number = self.numbers.len());
        }
        if let Some(map) = &self.map {
            out.iter_mut().for_each(|number| *number = map[*number as usize]);
        }
        Ok(())
    }
}
