//! Gamay never deletes or overwrites a file that it did not create.

use crate::harness::{GAMAY, Node, sample_csv, text};
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

const CONTENT: &str = "1 important note";

pub fn plant(path: &Path) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, CONTENT).unwrap();
}

#[track_caller]
pub fn assert_intact(path: &Path) {
    assert_eq!(fs::read_to_string(path).ok().as_deref(), Some(CONTENT), "{}", path.display());
}

/// Starts a node and kills it. Returns its log, as an error if it did not become ready.
pub fn try_start(data: &Path) -> Result<String, String> {
    let mut command = Command::new(GAMAY);
    command.args(["start", "--controller-port=0", "--broker-port=0", "--postgres-port=0", "--flight-port=0"]);
    let mut child = command.arg("--data-dir").arg(data).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let ready = BufReader::new(child.stdout.take().unwrap()).lines().any(|line| line.unwrap() == "ready");
    child.kill().unwrap();
    let log = text(&child.wait_with_output().unwrap().stderr);
    if ready { Ok(log) } else { Err(log) }
}

#[test]
fn a_start_removes_only_its_own_scratch_files() {
    let data = tempfile::tempdir().unwrap();
    let paths = |names: [&str; 3]| names.map(|name| data.path().join(name));
    let early = paths(["work/thesis.txt", "work/push-1/a", "work/queries/datafusion-sample/a.sql"]);
    early.iter().for_each(|path| plant(path));
    try_start(data.path()).unwrap();
    let late = paths(["work/later.txt", "pushes/notes.txt", "pushes/folder/a"]);
    let scratch =
        paths(["work/push-00000000000000ab-1/0", "work/request-00000000000000ab-2/input", "pushes/00000000000000ab-3"]);
    late.iter().chain(&scratch).for_each(|path| plant(path));
    try_start(data.path()).unwrap();
    early.iter().chain(&late).for_each(|path| assert_intact(path));
    assert!(scratch.iter().all(|path| !path.exists()));
    assert_eq!(
        fs::read_dir(data.path().join("work/queries")).unwrap().count(),
        2,
        "the user's folder and the last run's"
    );
}

#[test]
fn a_first_start_refuses_to_take_over_files() {
    for name in ["lock", "version", "version.new", "catalog/lock", "pushes/a", "segments/1/0-0.seg", "deepstore/a"] {
        let data = tempfile::tempdir().unwrap();
        plant(&data.path().join(name));
        let started = try_start(data.path());
        assert_intact(&data.path().join(name));
        assert!(started.unwrap_err().contains("Gamay did not create it"), "{name}");
    }
}

#[test]
fn a_load_keeps_similar_folders_in_the_temporary_directory() {
    let node = Node::start();
    let file = node.folder().join("gamay-load-tests/lock");
    plant(&file);
    node.file("t.csv", sample_csv(3));
    assert!(
        node.gamay_command(&["ingest", "t.csv", "--table", "t"])
            .env("TMPDIR", node.folder())
            .output()
            .unwrap()
            .status
            .success()
    );
    assert_intact(&file);
}

#[test]
fn rejected_rows_replace_only_earlier_rejected_rows() {
    let node = Node::start();
    let input = node.file("t.csv", "id,name\n1,a\n2\n");
    let options = ["--on-error", "reject", "--append"];
    for name in ["t.rejected.csv", "t.rejected.csv.reasons"] {
        let file = node.folder().join(name);
        plant(&file);
        assert!(node.ingest_failure(&input, "t", &options).contains("would be overwritten"));
        assert_intact(&file);
        fs::remove_file(file).unwrap();
    }
    for _ in 0..2 {
        assert_eq!(node.ingest(&input, "t", &options)["rowsRejected"], 1);
    }
}
