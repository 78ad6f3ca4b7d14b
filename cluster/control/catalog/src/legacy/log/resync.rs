//! Skips damaged log records whose effect the snapshot already holds.

use super::record::{ALIGN, Record};
use super::snapshot_file::SnapshotHead;

/// Where a scan continues, and the index and hash of the record before that point.
pub(super) struct Resume {
    pub(super) offset: usize,
    pub(super) index: u64,
    pub(super) hash: u128,
}

/// Record `damaged` should start at `offset`. Returns `None` if the damage reaches past the snapshot.
pub(super) fn skip_covered(bytes: &[u8], offset: usize, damaged: u64, snapshot: &SnapshotHead) -> Option<Resume> {
    if damaged > snapshot.index {
        return None;
    }
    let after_snapshot = |offset| Resume { offset, index: snapshot.index, hash: snapshot.chain };
    let next = (offset + ALIGN..bytes.len())
        .step_by(ALIGN)
        .filter(|at| Record::starts(&bytes[*at..]))
        .find_map(|at| Some((at, Record::decode(&bytes[at..]).ok()?.0)));
    match next {
        Some((offset, record)) if record.index == snapshot.index + 1 => Some(after_snapshot(offset)),
        Some((offset, record)) if (damaged + 1..=snapshot.index).contains(&record.index) => {
            Some(Resume { offset, index: record.index - 1, hash: record.chain })
        }
        Some(_) => None,
        // New records go after the damage. The caller's floor check detects a lost acknowledged record.
        None => {
            let end = (bytes.iter().rposition(|byte| *byte != 0)? + 1).next_multiple_of(ALIGN);
            (end <= bytes.len()).then(|| after_snapshot(end))
        }
    }
}
