//! Rows of a column with very many values, counted by the ids of one segment.
//!
//! To count a row among all values of the table is to look its number up, and then to count there: each time at a place that hardly a
//! cache holds. A segment has fewer values. So rows are counted by its ids, and when it is left their counts are added to the
//! table's, which come in the same order.

use crate::exec::aggregate::sums::Counts;
use crate::exec::query::table_ids::TableIds;
use std::sync::Arc;

/// Ids whose counts are brought over in one step.
const STEP: usize = 1 << 14;

#[derive(Debug)]
pub(crate) struct SegmentCounts {
    table: Arc<TableIds>,
    segment: usize,
    /// By id of the segment; empty when all have been brought over.
    rows: Vec<u32>,
    next: usize,
}

impl SegmentCounts {
    pub fn new(table: Arc<TableIds>) -> SegmentCounts {
        SegmentCounts { table, segment: 0, rows: Vec::new(), next: 0 }
    }

    /// Counts a row for each of some ids; false when the segment's ids are the table's numbers, or counts of another one are here.
    pub fn add(&mut self, segment: usize, ids: &[u32]) -> bool {
        if self.rows.is_empty() {
            let Some(map) = self.table.map(segment) else { return false };
            self.segment = segment;
            self.rows.resize(map.len(), 0);
        }
        if self.segment != segment {
            return false;
        }
        let rows = self.rows.as_mut_slice();
        ids.iter().for_each(|id| rows[*id as usize] += 1);
        true
    }

    /// Brings some counts over to the table's numbers, unless they are those of the segment `stays`; true when there are none left.
    pub fn leave_step(&mut self, stays: Option<usize>, to: &mut Counts) -> bool {
        if self.rows.is_empty() || stays == Some(self.segment) {
            return true;
        }
        let ids = self.next..(self.next + STEP).min(self.rows.len());
        if let Some(map) = self.table.map(self.segment) {
            to.add_at(&map[ids.clone()], &self.rows[ids.clone()]);
        }
        self.next = ids.end;
        if self.next < self.rows.len() {
            return false;
        }
        self.rows.clear();
        self.next = 0;
        true
    }
}
