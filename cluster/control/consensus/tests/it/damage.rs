//! A sole voter starts with its whole state or not at all.

use std::collections::BTreeSet;

use cluster_catalog::Error;

use crate::faulty_disk::FaultyDisk;
use crate::support::{Sole, set};

const NEWEST_LOG: &str = "raft-log-00000000000000000002";

fn two_generations() -> (FaultyDisk, Sole) {
    let disk = FaultyDisk::new();
    let mut sole = Sole::open(&disk).unwrap();
    for key in 0..7 {
        sole.propose(set(key)).unwrap();
    }
    (disk, sole)
}

fn is_refused(disk: &FaultyDisk, digest: u128) -> bool {
    match Sole::open(disk) {
        Ok(sole) => assert_eq!(sole.digest(), digest),
        Err(Error::Corrupt { .. }) => return true,
        Err(error) => panic!("{error}"),
    }
    false
}

#[test]
fn a_flipped_byte_is_fatal_only_in_entries_that_no_snapshot_covers() {
    // Not closed: the floor does not cover the last entries.
    let (disk, sole) = two_generations();
    let mut fatal = BTreeSet::new();
    for (name, bytes) in disk.files() {
        let used = bytes.iter().rposition(|byte| *byte != 0).unwrap();
        for offset in (0..=used).step_by(if name == NEWEST_LOG { 1 } else { 23 }) {
            let damaged = disk.settled();
            damaged.change(&name, |bytes| bytes[offset] ^= 1 << (offset % 8));
            if is_refused(&damaged, sole.digest()) {
                fatal.insert(name.clone());
            }
        }
    }
    assert_eq!(Vec::from_iter(fatal), [NEWEST_LOG]);
}

#[test]
fn a_missing_or_truncated_file_is_noticed() {
    let (disk, sole) = two_generations();
    let digest = sole.digest();
    sole.0.close().unwrap();
    for name in disk.files().into_keys() {
        let (missing, truncated) = (disk.settled(), disk.settled());
        missing.delete(&name);
        truncated.change(&name, |bytes| bytes.truncate(100));
        for damaged in [missing, truncated] {
            assert_eq!(is_refused(&damaged, digest), name == NEWEST_LOG || name == "slots", "{name}");
        }
    }
}
