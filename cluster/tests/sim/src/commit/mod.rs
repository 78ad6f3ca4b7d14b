//! The commit matrix: every fault, on every role, at every point of a segment's seal and commit.
//!
//! Raft, the catalog's rules, placement, repair, segment loading and routing are the shipped code. `consumer` stands in
//! for the server's consumer threads, with offset ranges in place of rows.

mod checks;
mod consumer;
mod run;

use crate::trace::Invariant;
use consumer::Stage;
use run::run;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Point {
    Consuming,
    SealSent,
    SealLogged,
    NextSegmentCreated,
    Winner(Stage),
    CommitOnQuorum,
    CommitApplied,
    CommitAnswered,
    WinnerLoaded,
    LoserLoaded,
    BrokerUpdated,
}

const POINTS: [Point; 17] = [
    Point::Consuming,
    Point::SealSent,
    Point::SealLogged,
    Point::NextSegmentCreated,
    Point::Winner(Stage::Building),
    Point::Winner(Stage::FileSynced),
    Point::Winner(Stage::Renamed),
    Point::Winner(Stage::Durable),
    Point::Winner(Stage::Uploading),
    Point::Winner(Stage::UploadEnded),
    Point::Winner(Stage::Proposed),
    Point::CommitOnQuorum,
    Point::CommitApplied,
    Point::CommitAnswered,
    Point::WinnerLoaded,
    Point::LoserLoaded,
    Point::BrokerUpdated,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    Winner,
    Loser,
    Leader,
    Follower,
    Broker,
    DeepStore,
    Kafka,
}

/// To its clients, the deep store or Kafka hangs after `Pause` and `Partition`, and fails at once after the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Kill,
    Pause,
    Partition,
    DiskError,
}

/// A mistake made on purpose, to show that the checks notice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mistake {
    KeepRowsPastTheSeal,
    IgnoreFailedUpload,
}

#[derive(Debug, Clone, Copy)]
struct Cell {
    point: Point,
    role: Role,
    fault: Fault,
}

fn cells() -> impl Iterator<Item = (Cell, u64)> {
    let roles = [Role::Winner, Role::Loser, Role::Leader, Role::Follower, Role::Broker, Role::DeepStore, Role::Kafka];
    let faults = [Fault::Kill, Fault::Pause, Fault::Partition, Fault::DiskError];
    let targets = POINTS.into_iter().flat_map(move |point| roles.map(|role| (point, role)));
    targets.flat_map(move |(point, role)| faults.map(|fault| Cell { point, role, fault })).zip(0..)
}

#[test]
fn every_cell_commits_each_offset_once() {
    let (mut failures, mut longest_gap_ms) = (Vec::new(), 0);
    for (cell, seed) in cells() {
        match run(cell, seed, None) {
            Ok(gap_ms) if (cell.role, cell.fault) == (Role::Leader, Fault::Kill) => {
                longest_gap_ms = gap_ms.max(longest_gap_ms);
            }
            Ok(_) => {}
            Err((invariant, detail)) => failures.push(format!("{cell:?} violates {invariant:?}: {detail}")),
        }
    }
    println!("{} cells; a leader's death held up seals and commits for {longest_gap_ms} ms at most", cells().count());
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(longest_gap_ms <= 3_000);
}

#[test]
fn planted_mistakes_are_caught() {
    for (mistake, expected) in [
        (Mistake::KeepRowsPastTheSeal, Invariant::CompleteOrFlagged),
        (Mistake::IgnoreFailedUpload, Invariant::NoSegmentLost),
    ] {
        let caught = cells().find_map(|(cell, seed)| run(cell, seed, Some(mistake)).err());
        assert_eq!(caught.map(|(invariant, _)| invariant), Some(expected), "{mistake:?}");
    }
}
