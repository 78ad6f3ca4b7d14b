//! How often the catalog is rewritten.

use cluster_catalog::Body;
use cluster_catalog::command::SetConfig;

use crate::faulty_disk::FaultyDisk;
use crate::support::{Sole, set};

const VALUE_BYTES: usize = 200 << 10;

fn large(key: usize) -> Body {
    Body::SetConfig(SetConfig { key: key.to_string(), value: Some("x".repeat(VALUE_BYTES)) })
}

/// Writes the changes one by one, and returns how many snapshots that took.
fn count_snapshots(sole: &mut Sole, disk: &FaultyDisk, changes: impl IntoIterator<Item = Body>) -> u64 {
    let newest = || {
        let names = cluster_catalog::log::Disk::list(disk).unwrap();
        names.iter().filter_map(|name| name.strip_prefix("raft-snapshot-")?.parse::<u64>().ok()).max().unwrap()
    };
    let before = newest();
    changes.into_iter().for_each(|body| _ = sole.propose(body).unwrap());
    newest() - before
}

#[test]
fn a_large_catalog_is_rewritten_in_proportion_to_its_changes() {
    let disk = FaultyDisk::new();
    let mut sole = Sole::open(&disk).unwrap();
    assert!(count_snapshots(&mut sole, &disk, (0..50).map(set)) >= 9);

    // 25 MiB in one step, so that it takes one snapshot.
    let outputs = sole.submit((0..128).map(large), 1_000);
    sole.finish(outputs).unwrap();
    assert_eq!(count_snapshots(&mut sole, &disk, (0..50).map(|key| set(format!("small{key}")))), 0);

    let digest = sole.digest();
    drop(sole);
    let mut sole = Sole::open(&disk).unwrap();
    assert_eq!(sole.digest(), digest);
    assert_eq!(count_snapshots(&mut sole, &disk, (0..50).map(|key| set(format!("small{key}")))), 0);
    assert_eq!(count_snapshots(&mut sole, &disk, (0..8).map(large)), 1);
}
