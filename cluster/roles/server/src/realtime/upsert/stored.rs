//! Indexes the rows of committed files.

use super::rules::{EncodedKeys, KeyRules};
use super::watermark::Watermark;
use super::{PrimaryKeys, ReadRows, Verdict};
use crate::realtime::error::Result;
use roaring::RoaringBitmap;
use shard::Validity;
use std::sync::Arc;

const BATCH_ROWS: usize = 1 << 20;

/// Where the TTL watermarks of a file's rows come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Watermarks {
    /// The file has them, or the table needs none.
    Stored,
    /// It was committed before the table had a TTL or the cluster had feature level 5, so all of its rows must be read.
    Derived,
    /// It is history that was loaded in any order, so its rows do not move the watermark.
    None,
}

pub(crate) struct StoredRows<'a> {
    pub sequence: u64,
    /// Positions in the file, in arrival order.
    pub positions: &'a [u32],
    /// The rows that came out of order, or that a `DELETE` has hidden.
    pub skipped: &'a RoaringBitmap,
    pub watermarks: Watermarks,
    pub read: ReadRows<'a>,
}

impl StoredRows<'_> {
    /// `visit` gets a row's place in its batch and in the file.
    fn for_each(
        &self,
        rules: &KeyRules,
        positions: &[u32],
        mut visit: impl FnMut(&EncodedKeys, usize, u32),
    ) -> Result<()> {
        let columns = rules.stored_columns();
        for positions in positions.chunks(BATCH_ROWS) {
            let encoded = rules.encode(&(self.read)(self.sequence, &columns, positions)?);
            for (row, position) in positions.iter().enumerate() {
                visit(&encoded, row, *position);
            }
        }
        Ok(())
    }
}

impl PrimaryKeys {
    /// Indexes more rows of the open segment from its committed file.
    pub fn replay(&mut self, file: &StoredRows<'_>) -> Result<()> {
        let rules = self.rules.clone();
        file.for_each(&rules, file.positions, |encoded, row, position| {
            // Retention may have deleted the row that it lost against.
            let verdict = if file.skipped.contains(position) {
                Verdict::Refused(None)
            } else {
                let (id, watermark) = (self.open().end(), self.watermark.follow(&rules, file, encoded, row));
                match self.look_up(encoded, row, id, watermark, rules.upsert.is_none()) {
                    // Its key had expired under an earlier TTL. If it lost now, retention would bring it back.
                    Verdict::Refused(_) if !rules.legacy && file.watermarks != Watermarks::None => {
                        self.look_up(encoded, row, id, watermark, true)
                    }
                    verdict => verdict,
                }
            };
            self.push_row(&verdict, encoded.is_deleted(row));
            if row == BATCH_ROWS - 1 {
                self.purge_expired();
            }
        })?;
        self.purge_expired();
        Ok(())
    }

    /// Replaces `replay` and `commit` for an empty open segment that a snapshot covers.
    pub fn restore(&mut self, file: &StoredRows<'_>, current: RoaringBitmap) -> Result<()> {
        let current = Arc::new(current - file.skipped);
        let open = self.open();
        let first_row = open.first_row;
        open.rows = file.positions.len() as u32;
        open.validity = Validity::from_iter(file.positions.iter().copied().filter(|row| !current.contains(*row)));
        open.current = Some(current.clone());

        // A later file without watermarks derives them from this row, also if that has been replaced.
        let last_accepted = file.positions.iter().rfind(|row| !file.skipped.contains(**row));
        let is_needed = |row: &u32| match file.watermarks {
            Watermarks::Derived => !file.skipped.contains(*row),
            Watermarks::Stored | Watermarks::None => current.contains(*row) || Some(row) == last_accepted,
        };
        let needed: Vec<u32> = file.positions.iter().copied().filter(is_needed).collect();
        let rules = self.rules.clone();
        file.for_each(&rules, &needed, |encoded, row, position| {
            let watermark = self.watermark.follow(&rules, file, encoded, row);
            if current.contains(position) {
                self.look_up(encoded, row, first_row + u64::from(position), watermark, true);
            }
            if encoded.is_deleted(row) {
                self.open().validity.invalidate(position);
            }
            if row == BATCH_ROWS - 1 {
                self.purge_expired();
            }
        })?;
        self.purge_expired();
        Ok(())
    }
}

impl Watermark {
    /// Moves past an accepted row of a file, and returns the watermark that the row met.
    fn follow(&mut self, rules: &KeyRules, file: &StoredRows<'_>, encoded: &EncodedKeys, row: usize) -> f64 {
        if file.watermarks == Watermarks::None {
            return self.value();
        }
        let met = self.at(rules, encoded, row);
        self.accept(rules, encoded, row, met);
        met
    }
}

/// Derives the watermarks that a replay would, from a partition's files in order.
pub(crate) struct WatermarkScan(Watermark);

impl WatermarkScan {
    pub const START: WatermarkScan = WatermarkScan(Watermark::START);

    /// The watermark of each row, in the order of the file.
    pub fn next(&mut self, rules: &KeyRules, file: &StoredRows<'_>) -> Result<Vec<f64>> {
        let mut values = vec![0.0; file.positions.len()];
        file.for_each(rules, file.positions, |encoded, row, position| {
            if !file.skipped.contains(position) {
                self.0.follow(rules, file, encoded, row);
            }
            values[position as usize] = self.0.value();
        })?;
        Ok(values)
    }
}
