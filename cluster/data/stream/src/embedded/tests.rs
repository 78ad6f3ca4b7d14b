use std::fs;

use super::log::Log;
use super::protocol::{Appended, LogError};
use super::{follower, frame};

const FIRST_FILE: &str = "00000000000000000000.log";

fn new_log() -> (tempfile::TempDir, Log) {
    let dir = tempfile::tempdir().unwrap();
    Log::create(dir.path(), 0).unwrap();
    let log = Log::open(dir.path()).unwrap();
    (dir, log)
}

fn append(log: &Log, key: u128, lines: &str) -> Result<Appended, LogError> {
    log.append(key, lines.as_bytes(), 10 * key as i64, u64::MAX)
}

fn lines(log: &Log) -> Vec<String> {
    let (mut offset, mut all) = (log.offset_at(i64::MIN).unwrap(), Vec::new());
    while offset < log.offset_at(i64::MAX).unwrap() {
        let frames = log.read(offset).unwrap().1;
        let mut rest = frames.as_slice();
        while let Some((header, mut payload)) = frame::next(&mut rest) {
            assert_eq!(header.offset, offset);
            offset = header.end();
            all.extend(
                std::iter::from_fn(|| frame::next_line(&mut payload)).map(|l| String::from_utf8_lossy(l).into_owned()),
            );
        }
    }
    all
}

#[test]
fn concurrent_retries_store_each_request_once_and_keys_outlive_their_rows() {
    let (dir, log) = new_log();
    let line = |key| format!("{key:0>1500}");
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                (1..=100)
                    .for_each(|key| assert_eq!(append(&log, key, &line(key)).unwrap().first_offset + 1, key as u64))
            });
        }
    });
    assert_eq!(lines(&log), (1..=100).map(line).collect::<Vec<_>>());
    assert_eq!(log.offset_at(425), Ok(42));
    log.trim(60).unwrap();
    assert!((40..70).contains(&lines(&Log::open(dir.path()).unwrap()).len()));
    log.trim(100).unwrap();
    let log = Log::open(dir.path()).unwrap();
    assert_eq!(log.read(99), Err(LogError::OutOfRange { oldest: 100, end: 100 }));
    assert_eq!(append(&log, 7, &line(7)), Ok(Appended { first_offset: 6, rows: 1, duplicate: true }));
    assert_eq!(append(&log, 7, "other"), Err(LogError::KeyReused));
}

#[test]
fn a_cut_append_is_dropped_and_earlier_damage_is_reported() {
    let (dir, log) = new_log();
    let path = dir.path().join(FIRST_FILE);
    append(&log, 1, "a\r\n\n b").unwrap();
    let first = fs::read(&path).unwrap().len();
    append(&log, 2, "c\n").unwrap();
    let whole = fs::read(&path).unwrap();
    assert_eq!(whole, include_bytes!("version-1.bin"), "the stored format changed");
    for length in (first..whole.len()).step_by(5) {
        fs::write(&path, &whole[..length]).unwrap();
        let log = Log::open(dir.path()).unwrap();
        assert!(!append(&log, 2, "d").unwrap().duplicate);
        assert_eq!(lines(&log), ["a", "b", "d"]);
    }
    for at in 0..first {
        let mut damaged = whole.clone();
        damaged[at] ^= 4;
        fs::write(&path, &damaged).unwrap();
        assert!(Log::open(dir.path()).is_err() && log.read(0).is_err(), "byte {at}");
    }
}

#[test]
fn a_backlog_refuses_writers_until_it_is_consumed() {
    let (_dir, log) = new_log();
    log.append(1, b"a", 0, 10).unwrap();
    assert!(matches!(log.append(2, b"b", 0, 10), Err(LogError::Full(_))));
    assert!(log.append(1, b"a", 0, 10).unwrap().duplicate);
    log.note_consumed(1);
    assert_eq!(log.append(2, b"b", 0, 10).unwrap().first_offset, 1);
}

#[test]
fn a_frozen_log_stays_frozen_and_its_copy_takes_writes() {
    let ((dir, log), copy) = (new_log(), tempfile::tempdir().unwrap());
    append(&log, 1, "a").unwrap();
    for name in log.freeze().unwrap() {
        log.trim(1).unwrap();
        fs::copy(dir.path().join(&name), copy.path().join(name)).unwrap();
    }
    assert_eq!(append(&Log::open(dir.path()).unwrap(), 2, "b"), Err(LogError::Moving));
    let copy = Log::open(copy.path()).unwrap();
    assert!(append(&copy, 1, "a").unwrap().duplicate && !append(&copy, 2, "b").unwrap().duplicate);
    assert_eq!(lines(&copy), ["a", "b"]);
}

/// Copies what `copy` lacks, in at most `calls` reads.
fn follow(host: &Log, copy: &Log, calls: usize) {
    for _ in 0..calls {
        let offset = *copy.durable.borrow();
        copy.append_frames(&host.read(offset).unwrap().1).unwrap();
    }
}

#[test]
fn a_copy_that_takes_over_has_the_keys_and_the_old_host_drops_what_it_never_sent() {
    let (old, new) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let line = |key| format!("{key:0>1500}");
    fs::create_dir(old.path().join("1")).unwrap();
    Log::create(&old.path().join("1"), 0).unwrap();
    let host = Log::open(&old.path().join("1")).unwrap();
    for key in 1..=100 {
        append(&host, key, &line(key)).unwrap();
    }
    host.trim(60).unwrap();

    let (oldest, keys) = host.snapshot().unwrap();
    follow(&host, &follower::start_copy(new.path(), 1, oldest, &keys).unwrap(), 10);
    assert!(!follower::promote(new.path(), 2, &new.path().join("2")).unwrap(), "a partial copy cannot take over");
    follower::finish_copy(new.path(), 1).unwrap();
    for key in 101..=140 {
        append(&host, key, &line(key)).unwrap();
    }
    assert!(follower::promote(new.path(), 2, &new.path().join("2")).unwrap());
    let successor = Log::open(&new.path().join("2")).unwrap();
    assert!(append(&successor, 7, &line(7)).unwrap().duplicate);
    assert_eq!(append(&successor, 140, &line(140)), Ok(Appended { first_offset: 100, rows: 1, duplicate: false }));

    host.close();
    assert_eq!(append(&host, 141, "late"), Err(LogError::Moving));
    follower::demote(old.path(), 2).unwrap();
    assert!(follower::reuse_copy(old.path(), 2, None).unwrap().is_none(), "an unrelated log needs a new copy");
    let base = follower::read_base(&successor.dir).unwrap();
    let copy = follower::reuse_copy(old.path(), 2, base).unwrap().unwrap();
    follow(&successor, &copy, 2);
    assert_eq!(lines(&copy), (oldest as u128 + 1..=100).chain([140]).map(line).collect::<Vec<_>>());
    assert!(!append(&copy, 101, &line(101)).unwrap().duplicate);
}
