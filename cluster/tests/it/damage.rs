//! Damage to the data directory of a stopped node.

use crate::harness::{Node, sample_csv, text, wait_for};
use crate::user_files::try_start;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

pub fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let mut all: Vec<_> = entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect();
    all.sort();
    all
}

/// Flips a bit in the first page of the column `amount`.
pub fn damage_page(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    let page = segfmt::Segment::open(&bytes, bytes.len() as u64).unwrap().column("amount").unwrap().page(0);
    bytes[page.offset as usize + page.len as usize / 2] ^= 1;
    fs::write(path, bytes).unwrap();
}

const SCAN: &str = "SELECT count(*) FROM t WHERE amount > id";

/// A stopped node with segments of 5,000 and 300 rows, and their deep-store objects.
fn stopped(residency: &str) -> (Node, Vec<PathBuf>) {
    let mut node = Node::start_with(&["--residency", residency]);
    for rows in [5000, 300] {
        node.ingest(&node.file("t.csv", sample_csv(rows)), "t", &[]);
    }
    node.terminate();
    let objects = files(&node.data_dir().join("deepstore"));
    (node, objects)
}

#[test]
fn a_swapped_object_is_not_served() {
    for residency in ["resident", "mapped", "streamed"] {
        let (mut node, objects) = stopped(residency);
        fs::copy(&objects[1], &objects[0]).unwrap();
        node.restart();
        let (code, message) = node.failure(SCAN);
        assert!(code == 305 && message.contains("another segment"), "{code} {message}");
        assert_eq!(node.get("/health/readiness").status, 503);
    }
}

#[test]
fn the_good_one_of_two_copies_is_served_and_repairs_the_other() {
    let (mut node, objects) = stopped("streamed");
    let (object, local) = (&objects[0], &files(&node.data_dir().join("segments"))[0]);
    let good = fs::read(object).unwrap();
    let swap = |path: &Path| fs::write(path, fs::read(&objects[1]).unwrap()).unwrap();
    let faults: [&dyn Fn(&Path); 3] = [&damage_page, &swap, &|path| fs::remove_file(path).unwrap()];
    for victim in [object, local] {
        for fault in faults {
            fs::remove_file(local).unwrap();
            fs::write(local, &good).unwrap();
            fault(victim);
            node.restart();
            assert_eq!(node.rows(SCAN)[0][0], 5300);
            assert!(fs::read(object).unwrap() == good && fs::read(local).unwrap() == good);
            node.kill();
        }
    }
}

#[test]
fn a_damaged_page_takes_a_streamed_segment_out_of_service() {
    let (mut node, objects) = stopped("streamed");
    damage_page(&objects[0]);
    node.restart();
    let names = node.rows("SELECT name FROM system.segments WHERE \"rows\" = 5000");
    let name = names[0][0].as_str().unwrap();
    let (code, message) = node.failure(SCAN);
    assert!(code == 305 && message.contains(name), "{code} {message}");
    wait_for("failed readiness", || node.get("/health/readiness").status == 503);
    // A catalog change retries the segment and must not bring it back.
    node.ingest(&node.file("t.csv", sample_csv(7)), "t", &[]);
    assert!(text(&node.gamay(&["status"]).stdout).contains(name));
    assert_eq!((node.count("t"), node.failure(SCAN).0), (Some(307), 305));
}

#[test]
fn a_lost_catalog_does_not_start_an_empty_cluster() {
    let (mut node, _) = stopped("resident");
    let (catalog, moved) = (node.data_dir().join("catalog"), node.folder().join("moved"));
    fs::rename(&catalog, &moved).unwrap();
    for _ in 0..2 {
        assert!(try_start(&node.data_dir()).unwrap_err().contains("the catalog is missing"));
    }
    fs::remove_dir_all(&catalog).unwrap();
    fs::rename(&moved, &catalog).unwrap();
    node.restart();
    assert_eq!(node.count("t"), Some(5300));
}

/// Uses the released catalog format. The consensus crate tests the same for the Raft log.
#[test]
fn a_damaged_log_record_before_the_snapshot_is_a_warning() {
    let folder = tempfile::tempdir().unwrap();
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/compat/649cfa3/data.tar.gz");
    assert!(Command::new("tar").args(["xzf", archive]).current_dir(&folder).status().unwrap().success());
    let data = folder.path().join("data");
    let log = data.join("catalog/log-00000000000000000001");
    let mut bytes = fs::read(&log).unwrap();
    bytes[80] ^= 1;
    fs::write(&log, bytes).unwrap();
    assert!(try_start(&data).unwrap().contains("the snapshot covers it"));
    try_start(&data).unwrap();
}
