//! Grouping by the elements of a multi-value column. Rows are added in rounds, each row with one element at a time.

use super::IdGroups;
use crate::error::Result;
use crate::exec::aggregate::id_aggregates::IdAggregate;
use crate::exec::column::decode::{self, Scratch};
use crate::exec::column::input::Input;
use crate::exec::column::nulls::null_places;
use crate::exec::column::selection::Selection;
use crate::exec::query::numbers::Numbers;
use crate::exec::query::output::BoundGroups;
use shard_plan::{Error as PlanError, limits};

/// What a round costs at least, in bytes of work.
const ROUND_WORK: usize = 1024;
const SHORT_LIST: usize = 8;

/// The key numbers of some rows' elements. A null or empty list has one element, NULL.
#[derive(Debug, Default)]
pub(super) struct Lists {
    numbers: Vec<u32>,
    /// For each row: its number in the block, and where its elements are in `numbers`.
    rows: Vec<(u32, u32, u32)>,
    positions: Vec<u32>,
    offsets: Vec<u32>,
    round: Selection,
    elements: Vec<u32>,
}

impl Lists {
    fn load(
        &mut self,
        (column, numbers): (usize, &Numbers),
        segment: usize,
        input: &Input<'_>,
        rows: &Selection,
    ) -> Result<()> {
        let page = input.blocks[column].page().and_then(|page| Some((page.lists()?, page.ids()?)));
        let (lists, ids) = page.ok_or_else(|| PlanError::Plan("a multi-value key has no ids".into()))?;
        let span = rows.span();
        lists.offsets(span.start..span.start + span.len, &mut self.offsets);
        null_places(input, &[column], rows, &mut self.elements);
        let mut nulls = self.elements.iter().peekable();
        self.rows.clear();
        let mut end = 0;
        self.rows.extend(rows.rows.iter().zip(0..).map(|(row, place)| {
            let (at, start) = (*row as usize - span.start, end);
            end += if nulls.next_if_eq(&&place).is_some() { 0 } else { self.offsets[at + 1] - self.offsets[at] };
            (*row, start, end)
        }));
        limits::reserve(2 * end as usize * size_of::<u32>())?;
        self.positions.resize(end as usize + SHORT_LIST, 0);
        for (row, start, end) in &self.rows {
            // Writing too many for a short list avoids a mispredicted branch. The next row overwrites them.
            let (first, len) = (self.offsets[*row as usize - span.start], (end - start) as usize);
            let fill = |out: &mut [u32]| out.iter_mut().zip(0..).for_each(|(out, n)| *out = first.wrapping_add(n));
            let out = &mut self.positions[*start as usize..];
            if len <= SHORT_LIST { fill(&mut out[..SHORT_LIST]) } else { fill(&mut out[..len]) }
        }
        self.positions.truncate(end as usize);
        decode::ids(ids, &self.positions, &mut self.numbers);
        numbers.apply(segment, &mut self.numbers);
        for (_, start, end) in self.rows.iter_mut().filter(|(_, start, end)| start == end) {
            (*start, *end) = (self.numbers.len() as u32, self.numbers.len() as u32 + 1);
            self.numbers.push(numbers.len());
        }
        Ok(())
    }

    /// Takes the next element of each row that has one left. Returns false if none has.
    fn next_round(&mut self) -> bool {
        let Lists { numbers, rows, round, elements, .. } = self;
        round.replace(|selected| {
            selected.clear();
            selected.extend(rows.iter().map(|(row, ..)| *row));
        });
        elements.clear();
        elements.extend(rows.iter().map(|(_, next, _)| numbers[*next as usize]));
        let mut kept = 0;
        for at in 0..rows.len() {
            let (row, next, end) = rows[at];
            rows[kept] = (row, next + 1, end);
            kept += usize::from(next + 1 < end);
        }
        rows.truncate(kept);
        !elements.is_empty()
    }
}

impl IdGroups {
    /// Adds each selected row once for each element of `key`, a column with its numbers.
    pub(super) fn add_elements(
        &mut self,
        key: (usize, &Numbers),
        bound: &BoundGroups,
        input: &Input<'_>,
        selection: &Selection,
        scratch: &mut Scratch,
    ) -> Result<()> {
        let mut lists = std::mem::take(&mut self.lists);
        lists.load(key, self.segment.index, input, selection)?;
        if self.keys.len() == 1 && self.small.is_empty() && !self.aggregates.iter().any(IdAggregate::reads_rows) {
            let elements = lists.numbers.len();
            self.added_rows += elements;
            self.begin_codes();
            std::mem::swap(&mut self.ids, &mut lists.numbers);
            self.add_key(self.radixes[0]);
            self.place(elements);
            self.count();
            self.aggregates.iter_mut().for_each(|aggregate| aggregate.resize(self.rows.len()));
        } else {
            while lists.next_round() {
                limits::tick(ROUND_WORK + lists.elements.len())?;
                self.add(bound, &Input { elements: Some(&lists.elements), ..*input }, &lists.round, scratch)?;
            }
        }
        self.lists = lists;
        Ok(())
    }
}
