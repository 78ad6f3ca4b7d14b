//! Checks offsets and row counts at seal and commit. The catalog checks that segments follow each other, but cannot see rows.

use super::error::{Error, Result};
use cluster_catalog::realtime::Seal;
use std::ops::Range;

/// `position` is the next offset to consume. Each of the `stored_rows` in memory must have one of the `known_offsets`.
pub(super) fn check_seal(seal: &Seal, position: u64, known_offsets: u32, stored_rows: u32) -> Result<()> {
    let Seal { start, end, rows, .. } = *seal;
    ensure(start <= end && end <= position, || {
        format!("the seal has offsets {start}..{end}, but consumption is at {position}")
    })?;
    ensure(known_offsets == stored_rows, || format!("{stored_rows} rows in memory have {known_offsets} offsets"))?;
    let rows_max = if start == end { 0 } else { u64::from(stored_rows) };
    ensure(rows <= rows_max, || format!("the seal has {rows} rows, but its offsets have at most {rows_max}"))
}

/// Checks the rows in memory that a file is built from.
///
/// Their number may differ from the seal's, which another replica may have counted under an older table config.
pub(super) fn check_source(sealed: Range<u64>, consumed: &Range<u64>, rows: u32, stored_rows: u32) -> Result<()> {
    ensure(sealed == *consumed, || format!("the seal has offsets {sealed:?}, but the rows have {consumed:?}"))?;
    ensure(rows <= stored_rows, || format!("{rows} rows were sealed, but only {stored_rows} are in memory"))
}

pub(super) fn check_file(rows: u32, file_rows: u64) -> Result<()> {
    ensure(file_rows == u64::from(rows), || format!("{rows} rows were sealed, but the file has {file_rows}"))
}

fn ensure(holds: bool, detail: impl FnOnce() -> String) -> Result<()> {
    if holds { Ok(()) } else { Err(Error::Invariant(detail())) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::{NodeId, TableIncarnation};

    fn seal(start: u64, end: u64, rows: u64) -> Seal {
        let (table, node) = (TableIncarnation(1), NodeId(1));
        Seal { table, partition: 0, sequence: 0, node, start, end, leader_epoch: None, rows, skip_to: None }
    }

    #[test]
    fn a_seal_covers_only_consumed_offsets_and_stored_rows() {
        assert!(check_seal(&seal(10, 20, 8), 20, 8, 8).is_ok());
        assert!(check_seal(&seal(10, 10, 0), 25, 8, 8).is_ok());
        for wrong in [seal(10, 21, 8), seal(10, 9, 0), seal(10, 20, 9), seal(10, 10, 1)] {
            assert!(check_seal(&wrong, 20, 8, 8).is_err(), "{wrong:?}");
        }
        assert!(check_seal(&seal(10, 20, 7), 20, 7, 8).is_err());
    }

    #[test]
    fn a_file_has_exactly_the_sealed_offsets_and_rows() {
        assert!(check_source(10..20, &(10..20), 8, 9).and(check_file(8, 8)).is_ok());
        assert!(check_source(10..20, &(10..19), 8, 9).is_err());
        assert!(check_source(10..20, &(10..20), 8, 7).is_err());
        assert!(check_file(8, 7).unwrap_err().to_string().starts_with("invariant violated"));
    }
}
