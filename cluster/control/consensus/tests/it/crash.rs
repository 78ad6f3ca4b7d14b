//! A sole voter's use of its disk.

use cluster_catalog::Error;
use cluster_consensus::protocol::Input;
use cluster_types::NodeId;

use crate::faulty_disk::{Dice, FaultyDisk};
use crate::support::{Sole, has, set};

#[test]
fn a_crash_at_any_disk_operation_keeps_what_was_acknowledged() {
    let disk = FaultyDisk::new();
    let mut sole = Sole::open(&disk).unwrap();
    let mut acknowledged = Vec::new();
    for key in (0..20).step_by(2) {
        let outputs = sole.submit([set(key), set(key + 1)], 0);
        acknowledged.extend([(disk.ops(), key), (disk.ops(), key + 1)]);
        assert_eq!(sole.finish(outputs).unwrap().len(), 2);
        sole.0.step((0..4).map(|_| Input::Tick), 0);
    }
    assert_eq!(disk.files().len(), 5, "compaction keeps two generations: {:?}", disk.files().keys());
    let mut dice = Dice::new(1);
    for count in (0..=disk.ops()).flat_map(|count| [count; 3]) {
        let first = disk.crashed(count, &mut dice);
        Sole::open(&first).unwrap_or_else(|e| panic!("crash at {count}: {e}"));
        let second = first.crashed(dice.roll(first.ops() as u64 + 1) as usize, &mut dice);
        let mut sole = Sole::open(&second).unwrap_or_else(|e| panic!("crash at {count}, then in recovery: {e}"));
        for (_, key) in acknowledged.iter().filter(|(at, _)| *at <= count) {
            assert!(has(sole.0.state(), key), "crash at {count} lost {key}");
        }
        sole.propose(set("after")).unwrap();
    }
}

#[test]
fn a_sole_voter_leads_at_once_commits_in_groups_and_idles_without_io() {
    let disk = FaultyDisk::new();
    let mut sole = Sole::open(&disk).unwrap();
    assert_eq!(sole.0.status().leader, Some(NodeId(1)));
    let mut operations_for = |keys: std::ops::Range<u32>| {
        let before = disk.ops();
        assert_eq!(sole.submit(keys.clone().map(set), 0).len(), keys.len());
        disk.ops() - before
    };
    assert_eq!(operations_for(0..1), operations_for(1..3));
    sole.0.step((0..10).map(|_| Input::Tick), 0);
    let before = disk.ops();
    assert!((0..100).all(|_| sole.0.step([Input::Tick], 0).is_empty()));
    assert_eq!(disk.ops(), before);
}

#[test]
fn log_time_never_goes_back() {
    let mut sole = Sole::open(&FaultyDisk::new()).unwrap();
    for (wall_ms, expected) in [(500, 500), (100, 500), (700, 700)] {
        sole.submit([set(wall_ms)], wall_ms);
        assert_eq!(sole.0.state().log_time_ms(), expected);
    }
}

#[test]
fn a_failed_sync_is_never_acknowledged_or_retried() {
    let disk = FaultyDisk::new();
    let mut sole = Sole::open(&disk).unwrap();
    for failing in [true, false] {
        disk.fail_syncs(failing);
        assert!(matches!(sole.propose(set("key")), Err(Error::Poisoned { .. })));
    }
    assert!(!has(sole.0.state(), "key"));
    assert!(sole.0.status().error.unwrap().contains("the disk is broken"));
}

#[test]
fn a_failed_snapshot_is_reported_and_retried() {
    let disk = FaultyDisk::new();
    let mut sole = Sole::open(&disk).unwrap();
    let outputs = sole.submit((0..5).map(set), 0);
    disk.fail_syncs(true);
    sole.finish(outputs).unwrap();
    disk.fail_syncs(false);
    sole.propose(set("meanwhile")).unwrap();
    assert!(sole.0.status().error.is_some());
    let outputs = sole.0.step((0..100).map(|_| Input::Tick), 0);
    sole.finish(outputs).unwrap();
    assert_eq!(sole.0.status().error, None);
    assert_eq!(Sole::open(&disk).unwrap().digest(), sole.digest());
}
