//! Values that one block has for itself: those of a sorted column between the block's first and last row, when the segments of the
//! table follow each other by that column.
//!
//! Whatever is grouped or counted by such a value is complete once its rows have passed, and nobody else has any of it: it needs
//! no place in a table that is kept until the end.

use crate::exec::column::input::Input;
use crate::exec::query::table_ids::TableIds;
use std::ops::Range;

/// Numbers of the table that only one block has: those between two others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Own {
    pub first: u32,
    pub last: u32,
}

impl Own {
    /// Of a column in the block at hand; `None` when other blocks may hold any of its values.
    pub fn of(column: usize, ids: &TableIds, segment: usize, input: &Input<'_>) -> Option<Own> {
        let bound = &input.columns[column];
        let sorted = !bound.nullable && bound.stored().is_some_and(|stored| stored.column().is_sorted());
        // Rows that come once for each element do not come in order.
        if !sorted || !ids.is_apart(segment) || input.elements.is_some() {
            return None;
        }
        let page = input.blocks[column].page()?.ids()?;
        let number = |id: u32| ids.map(segment).map_or(id, |map| map[id as usize]);
        let (first, last) = (number(page.get(0)), number(page.get(page.len().checked_sub(1)?)));
        (first + 1 < last).then_some(Own { first, last })
    }

    #[inline]
    pub fn has(self, number: u32) -> bool {
        self.first < number && number < self.last
    }

    /// Where they are among numbers that do not descend.
    pub fn within(self, numbers: &[u32]) -> Range<usize> {
        let start = numbers.partition_point(|n| *n <= self.first);
        start..numbers.partition_point(|n| *n < self.last).max(start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ends_of_a_block_belong_to_others_too() {
        let own = Own { first: 3, last: 7 };
        assert_eq!(own.within(&[3, 3, 4, 6, 6, 7]), 2..5);
        assert_eq!(own.within(&[4, 5]), 0..2);
        assert_eq!(own.within(&[3, 7]), 1..1);
        assert_eq!(own.within(&[]), 0..0);
        assert_eq!(Own { first: 3, last: 3 }.within(&[3, 3]), 2..2);
    }
}
