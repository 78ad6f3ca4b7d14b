//! A backup that exits with 0 leaves a folder that restores.

use crate::damage::{damage_page, files};
use crate::harness::{Node, sample_csv, text};
use crate::user_files::{assert_intact, plant};
use serde_json::Value;
use std::fs;

/// Runs the CLI, checks its exit code and returns stderr.
#[track_caller]
pub fn run(node: &Node, arguments: &[&str], code: i32) -> String {
    let output = node.gamay(arguments);
    assert_eq!(output.status.code(), Some(code), "{}", text(&output.stderr));
    text(&output.stderr)
}

fn with_tables() -> (Node, String) {
    let node = Node::start();
    node.ingest(&node.file("t.csv", sample_csv(30)), "t", &[]);
    node.ingest(&node.file("u.csv", sample_csv(50)), "u", &[]);
    let folder = node.folder().join("saved").display().to_string();
    (node, folder)
}

#[test]
fn a_partial_backup_keeps_the_other_tables() {
    let ((node, folder), other) = (with_tables(), Node::start());
    run(&node, &["backup", &folder, "-t", "t"], 0);
    run(&node, &["backup", &folder, "-t", "u"], 0);
    run(&other, &["restore", &folder], 0);
    assert_eq!((other.count("t"), other.count("u")), (Some(30), Some(50)));
}

#[test]
fn the_folder_of_another_cluster_is_refused() {
    let ((node, folder), empty) = (with_tables(), Node::start());
    run(&node, &["backup", &folder], 0);
    assert!(run(&empty, &["backup", &folder], 1).contains("another cluster"));
    // The first release recorded no cluster id.
    let path = node.folder().join("saved/backup.json");
    let mut manifest: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    manifest.as_object_mut().unwrap().remove("clusterId").unwrap();
    fs::write(&path, manifest.to_string()).unwrap();
    assert!(run(&empty, &["backup", &folder], 1).contains("another cluster"));
    node.ingest(&node.file("t.csv", sample_csv(9)), "t", &["--replace"]);
    run(&node, &["backup", &folder], 0);
    run(&empty, &["restore", &folder], 0);
    assert_eq!(empty.count("t"), Some(9));
}

#[test]
fn a_damaged_file_stops_a_restore_and_is_copied_again() {
    let ((node, folder), other) = (with_tables(), Node::start());
    run(&node, &["backup", &folder], 0);
    damage_page(&files(&node.folder().join("saved/u"))[0]);
    assert!(run(&other, &["restore", &folder, "--dry-run"], 1).contains("damaged"));
    run(&other, &["restore", &folder], 1);
    assert_eq!(other.count("t"), None);
    assert!(run(&node, &["backup", &folder], 0).contains("damaged"));
    run(&other, &["restore", &folder], 0);
    assert_eq!(other.count("u"), Some(50));
}

#[test]
fn a_backup_leaves_other_files_alone() {
    let (node, folder) = with_tables();
    let path = |name: &str| node.folder().join("saved").join(name);
    for file in ["backup.json", "t/table.json"].map(path) {
        plant(&file);
        run(&node, &["backup", &folder], 1);
        assert_intact(&file);
        fs::remove_file(file).unwrap();
    }
    let kept = ["backup.part", "t/table.part", "t/mine.seg"].map(path);
    kept.iter().for_each(|file| plant(file));
    run(&node, &["backup", &folder], 0);
    node.ingest(&node.file("t.csv", sample_csv(9)), "t", &["--replace"]);
    run(&node, &["backup", &folder], 0);
    kept.iter().for_each(|file| assert_intact(file));
    assert_eq!(files(&path("t")).len(), 4, "the replaced segment is removed");
}
