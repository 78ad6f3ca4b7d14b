//! Input of a distinct aggregate over a large dictionary that has no global ids: the values that a group has not just seen.
//!
//! The aggregate keeps one set of values for all segments, so nothing is converted or merged when a segment ends.

use crate::error::Result;
use crate::exec::column::input::Input;
use crate::exec::column::loads::column_ids;
use crate::exec::column::nulls::null_places;
use crate::exec::column::selection::Selection;
use shard_plan::Accumulator;

/// Smaller dictionaries are cheaper as sets of ids that are converted after each segment.
pub(crate) const ENTRIES_MIN: u32 = 1 << 14;

#[derive(Debug)]
pub(crate) struct Unseen {
    pub column: usize,
    /// By dictionary id: one more than the group that it was last added to.
    last_group: Vec<u32>,
    ids: Vec<u32>,
    groups: Vec<u32>,
    nulls: Vec<u32>,
}

impl Unseen {
    pub fn new(column: usize) -> Unseen {
        Unseen { column, last_group: Vec::new(), ids: Vec::new(), groups: Vec::new(), nulls: Vec::new() }
    }

    /// Adds the selected rows to their groups. Returns the number of values that were decoded.
    pub fn add(
        &mut self,
        input: &Input<'_>,
        selection: &Selection,
        groups: &[u32],
        accumulator: &mut dyn Accumulator,
    ) -> Result<usize> {
        let dict = input.columns[self.column].dict()?;
        if self.last_group.is_empty() {
            self.last_group = vec![0; dict.len() as usize];
        }
        column_ids(self.column, input, selection, &mut self.ids);
        null_places(input, &[self.column], selection, &mut self.nulls);
        self.groups.clear();
        self.groups.extend_from_slice(groups);
        self.nulls.iter().for_each(|row| self.groups[*row as usize] = u32::MAX);
        let mut kept = 0;
        for row in 0..groups.len() {
            let (id, group) = (self.ids[row], self.groups[row]);
            if group != u32::MAX {
                (self.ids[kept], self.groups[kept]) = (id, group);
                kept += usize::from(std::mem::replace(&mut self.last_group[id as usize], group + 1) != group + 1);
            }
        }
        accumulator.update(&[dict.values(&self.ids[..kept], None)?], &self.groups[..kept], None)?;
        Ok(kept)
    }
}
