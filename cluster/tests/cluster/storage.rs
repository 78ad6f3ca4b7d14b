//! Segment copies: replication, healing, deletion and the shared deep store.

use crate::playground::{Playground, http, wait_for};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const DOWNLOADED: &str = "gamay_segment_download_bytes_total";

fn files(folder: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

fn objects(cluster: &Playground, node: &str) -> Vec<PathBuf> {
    files(&cluster.data_dir(node).join("deepstore"))
}

#[track_caller]
fn assert_has(cluster: &Playground, rows: u64) {
    assert_eq!(cluster.rows("SELECT count(*), sum(id) FROM t"), json!([[rows, (0..rows).sum::<u64>()]]));
}

/// Returns the original content.
fn damage(file: &Path) -> Vec<u8> {
    let original = std::fs::read(file).unwrap();
    let mut bytes = original.clone();
    bytes[..original.len() / 2].iter_mut().for_each(|byte| *byte ^= 1);
    std::fs::write(file, bytes).unwrap();
    original
}

#[test]
fn a_restart_downloads_only_what_is_damaged() {
    let cluster = Playground::up(1, 1, 2);
    cluster.create_table("t", 2);
    cluster.load("t", 0..500);
    cluster.kill("server-1");
    assert_has(&cluster, 500);
    cluster.manage(&["start", "server-1"]);
    cluster.get(&format!("{}/health/readiness", cluster.url("server-1")));
    assert_eq!(cluster.metric("server-1", DOWNLOADED), 0.0);

    // Only the peer is left as a source.
    cluster.kill("controller-1");
    cluster.kill("server-1");
    let file = objects(&cluster, "server-1").remove(0);
    let original = damage(&file);
    cluster.manage(&["start", "server-1"]);
    wait_for("the copy to heal", || std::fs::read(&file).unwrap() == original);
    assert_eq!(cluster.metric("server-1", DOWNLOADED), original.len() as f64);
    assert_has(&cluster, 500);
}

#[test]
fn damage_that_a_scan_finds_heals() {
    let cluster = Playground::up_with(1, 1, 2, &["--residency", "streamed"], &[]);
    cluster.create_table("t", 2);
    cluster.load("t", 0..100);
    let file = objects(&cluster, "server-1").remove(0);
    let original = damage(&file);
    wait_for("the copy to heal", || {
        assert_eq!(cluster.rows("SELECT sum(id) FROM t WHERE name = 'n1'"), json!([[460]]));
        std::fs::read(&file).unwrap() == original
    });
}

#[test]
fn any_controller_continues_a_push_and_serves_its_files() {
    let cluster = Playground::up(3, 1, 3);
    cluster.create_table("t", 2);
    cluster.load("t", 0..100);
    let segment = std::fs::read(&objects(&cluster, "controller-1")[0]).unwrap();
    let begun = cluster.ok("POST", "/pushes?tableName=t&mode=replaceAll", &Value::Null);
    let push = |node| format!("{}/pushes/{}", cluster.url(node), begun["pushId"].as_str().unwrap());
    assert_eq!(http("PUT", &format!("{}/segments/s", push("controller-2")), &segment).unwrap().0, 200);
    assert_eq!(cluster.ok("POST", &format!("{}/commit", push("controller-3")), &Value::Null)["replaced"], 1);

    cluster.kill("controller-1");
    cluster.get("/segments/t/s/metadata?columns=id");
    cluster.gamay_json(&["backup", "backup", "--json"]);
    assert!(files(&cluster.folder().join("backup")).iter().any(|file| std::fs::read(file).unwrap() == segment));
    cluster.ok("DELETE", "/segments/t/s", &Value::Null);
    assert_eq!(cluster.rows("SELECT count(*) FROM t"), json!([[0]]));
    cluster.gamay_json(&["segment", "undelete", "t", "s", "--json"]);
    assert_has(&cluster, 100);
}

#[test]
fn a_shared_directory_gets_old_and_new_segments_and_a_drop_deletes_every_copy() {
    let cluster = Playground::up(1, 1, 2);
    cluster.create_table("t", 2);
    cluster.load("t", 0..200);
    let shared = cluster.folder().join("shared");
    let restart = ["restart", "controller-1", "--", "--deep-store", &format!("file://{}", shared.display())];
    assert!(!cluster.gamay(&[&["playground"], &restart[..]].concat()).status.success(), "the folder is missing");
    std::fs::create_dir(&shared).unwrap();
    cluster.manage(&restart);
    cluster.load("t", 200..500);
    let shared = shared.join(cluster.ok("GET", "/cluster/info", &Value::Null)["clusterId"].as_str().unwrap());
    wait_for("all segments in the deep store", || files(&shared).len() == 5);
    assert_has(&cluster, 500);

    // The server that misses the drop deletes its copies when it is back.
    cluster.kill("server-2");
    cluster.ok("DELETE", "/tables/t?retention=0d", &Value::Null);
    cluster.manage(&["start", "server-2"]);
    wait_for("every copy to be deleted", || {
        cluster.request("GET", "/periodictask/run?taskname=DeletedSegmentPurger", &Value::Null);
        files(&shared).is_empty()
            && ["controller-1", "server-1", "server-2"].iter().all(|node| objects(&cluster, node).is_empty())
    });
}

#[test]
fn downloads_are_throttled() {
    let cluster = Playground::up(1, 1, 1);
    cluster.create_table("t", 1);
    let rate = |value: &str| json!({"gamay.server.download.bytesPerSecond": value});
    assert_eq!(cluster.request("POST", "/cluster/configs", &rate("fast")).0, 400);
    cluster.ok("POST", "/cluster/configs", &rate("20000"));
    let started = Instant::now();
    cluster.load("t", 0..300);
    let least = Duration::from_secs_f64(cluster.metric("server-1", DOWNLOADED) / 20_000.0);
    assert!(least > Duration::from_secs(1) && started.elapsed() > least.mul_f64(0.9), "{least:?}");
}

#[test]
fn the_rows_of_an_aborted_push_never_appear() {
    let cluster = Playground::up(1, 1, 1);
    cluster.create_table("t", 1);
    let mut segments = Vec::new();
    for ids in [0..50, 50..100] {
        cluster.load("t", ids);
        segments.push(std::fs::read(objects(&cluster, "controller-1").into_iter().max().unwrap()).unwrap());
    }
    let push = |mode: &str, segment: &[u8]| {
        let begun = cluster.ok("POST", &format!("/pushes?tableName=t&mode={mode}"), &Value::Null);
        let url = format!("{}/pushes/{}", cluster.url("controller-1"), begun["pushId"].as_str().unwrap());
        assert_eq!(http("PUT", &format!("{url}/segments/s"), segment).unwrap().0, 200);
        cluster.request("POST", &format!("{url}/commit"), &Value::Null).0
    };
    assert_eq!(push("replaceAll", &segments[0]), 200);
    // The server loads the next generation of `s` before the name conflict aborts the push.
    assert_eq!(push("append", &segments[1]), 409);
    assert_eq!(push("replaceByName", &segments[0]), 200);
    assert_has(&cluster, 50);
}
