//! Checks that a file which another replica committed fits this replica's key index.
//!
//! Replicas switch to a new schema or config at different offsets, and read the clock at different times, so equally
//! many rows need not be the same rows.

use super::arrivals::out_of_order_rows;
use super::error::{Error, Result};
use super::upsert::KeyRules;
use roaring::RoaringBitmap;
use segfmt::BLOCK_ROWS;
use shard::{ConsumingSnapshot, SegmentHandle};

pub(super) const DIFFERENT_ROWS: Error = Error::Outdated("another replica committed different rows");

/// Compares the keys and delete markers of the first `rows` rows. `sorted` has their positions in the file.
pub(super) fn check_keys(
    rules: &KeyRules,
    own: &ConsumingSnapshot,
    rows: u32,
    file: &SegmentHandle,
    sorted: Option<&[u32]>,
) -> Result<()> {
    let columns = rules.indexed_columns();
    for start in (0..rows).step_by(BLOCK_ROWS as usize) {
        let range = start..rows.min(start + BLOCK_ROWS);
        let positions: Vec<u32> = range.clone().map(|row| position(sorted, row)).collect();
        if !rules.have_same_keys(&own.read_columns(&columns, range)?, &shard::read_rows(file, &columns, &positions)?) {
            return Err(DIFFERENT_ROWS);
        }
    }
    Ok(())
}

/// Comparison values may differ, as those of `now()` do, provided that the same rows lost.
pub(super) fn check_out_of_order(own: &[u32], file: &SegmentHandle, sorted: Option<&[u32]>) -> Result<()> {
    let own: RoaringBitmap = own.iter().map(|row| position(sorted, *row)).collect();
    if own == out_of_order_rows(file)? { Ok(()) } else { Err(DIFFERENT_ROWS) }
}

fn position(sorted: Option<&[u32]>, row: u32) -> u32 {
    sorted.map_or(row, |positions| positions[row as usize])
}
