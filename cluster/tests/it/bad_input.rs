//! What is malformed, too large or impossible: a clear error, nothing half-loaded, and the node serves on.

use crate::harness::{Node, sample_csv, wait_for};
use serde_json::json;
use std::io::{Read, Write};
use std::net::TcpStream;

fn node() -> Node {
    let node = Node::start();
    node.ingest(&node.file("t.csv", sample_csv(100)), "t", &[]);
    node
}

#[test]
fn sql_that_cannot_be_answered() {
    let node = node();
    let (code, said) = node.failure("SELECT id FORM t");
    assert_eq!(code, 150, "{said}");
    assert!(said.contains("line 1"), "no position: {said}");
    let (code, said) = node.failure("SELECT nam FROM t");
    assert_eq!(code, 710);
    assert!(said.contains("name"), "no hint: {said}");
    let (code, said) = node.failure("SELECT id FROM tt");
    assert_eq!(code, 190);
    assert!(said.contains("`t`") || said.contains("t?"), "no hint: {said}");
    assert!(node.failure("").1.len() > 5);
    assert!(node.failure("DROP TABLE t").0 >= 150);
    let (_, said) = node.failure("SELECT nosuchfunction(id) FROM t");
    assert!(said.to_lowercase().contains("nosuchfunction"), "{said}");
    // The data does not allow it.
    let (code, said) = node.failure("SELECT 9223372036854775807 + id FROM t WHERE id = 1");
    assert_eq!(code, 200, "{said}");
    assert!(node.failure("SELECT 1 / 0").1.to_lowercase().contains("zero"));
    assert!(node.failure("SELECT CAST(name AS INT) FROM t").1.contains("n0"));
    assert_eq!(node.count("t"), Some(100));
}

#[test]
fn sql_that_is_too_long_or_too_deep() {
    let node = node();
    let long = format!("SELECT count(*) FROM t WHERE name = '{}'", "x".repeat(10 << 20));
    assert!(node.failure(&long).1.contains("bytes"));
    let list: Vec<String> = (0..1_500_000).map(|i| i.to_string()).collect();
    let long = format!("SELECT count(*) FROM t WHERE id IN ({})", list.join(","));
    assert!(long.len() > 10_000_000);
    assert!(node.failure(&long).1.contains("bytes"));
    let deep = format!("SELECT {}1{}", "(".repeat(10_000), ")".repeat(10_000));
    assert!(node.failure(&deep).0 >= 150);
    // A long OR is a query like another, or a clear refusal; never a wrong answer.
    let ors: Vec<String> = (0..10_000).map(|i| format!("id = {i}")).collect();
    let answer = node.ask_with(&format!("SELECT count(*) FROM t WHERE {}", ors.join(" OR ")), "timeoutMs=60000");
    let refused = answer["exceptions"][0]["message"].is_string();
    assert!(refused || answer["resultTable"]["rows"] == json!([[100]]), "{answer}");
    // Planning is part of the query's time.
    let ors: Vec<String> = (0..10_000).map(|i| format!("id = {i} OR name = 'n{i}'")).collect();
    let started = std::time::Instant::now();
    let answer = node.ask_with(&format!("SELECT count(*) FROM t WHERE {}", ors.join(" OR ")), "timeoutMs=100");
    assert!(answer["exceptions"][0]["message"].as_str().unwrap().contains("timeoutMs"), "{answer}");
    assert!(started.elapsed() < std::time::Duration::from_secs(3), "{:?}", started.elapsed());
    // More than the body may have is refused before it is read to the end.
    let body = vec![b' '; 17 << 20];
    let reply = node.post_text(&format!("{}/query/sql", node.broker), "application/json", &body);
    assert_eq!(reply.status, 413);
    assert!(reply.json()["exceptions"][0]["message"].as_str().unwrap().contains("bytes"));
    assert_eq!(node.count("t"), Some(100));
}

#[test]
fn requests_that_are_not_requests() {
    let node = node();
    let url = format!("{}/query/sql", node.broker);
    for body in ["", "{", "[]", "null", "{\"sql\": 3}", "{\"nosql\": \"SELECT 1\"}", "\u{0}"] {
        let answer = node.post_text(&url, "application/json", body.as_bytes()).ok();
        assert_eq!(answer["exceptions"][0]["errorCode"], 100, "{body:?}");
    }
    assert_eq!(
        node.post_text(&url, "application/json", b"{\"sql\": \"\xff\"}").ok()["exceptions"][0]["errorCode"],
        100
    );
    assert_eq!(node.get(&url).ok()["exceptions"][0]["errorCode"], 100);
    let (_, said) = node.failure("SET timeoutMs = 0; SELECT 1");
    assert!(said.contains("timeoutMs"), "{said}");
    for path in ["/schemas", "/tables", "/tableConfigs"] {
        for body in ["", "{", "[]", "{}", "{\"schemaName\": \"\"}", "{\"tableName\": \"a/../b\"}"] {
            let reply = node.post_text(&format!("{}{path}", node.controller), "application/json", body.as_bytes());
            assert!(reply.status == 400, "{path} {body:?}: {} {}", reply.status, reply.body);
            assert_eq!(reply.json()["code"], 400);
        }
    }
    assert_eq!(node.post("/pushes?tableName=nope", &json!(null)).status, 404);
    assert_eq!(node.post("/pushes/none/commit", &json!(null)).status, 404);
    assert_eq!(node.get("/segments/t/..%2F..%2Fcatalog").status, 404);
    assert_eq!(node.get("/tables/%00/schema").status, 400);
}

#[test]
fn bytes_that_are_not_http() {
    let node = node();
    let address = node.broker.strip_prefix("http://").unwrap();
    let huge = format!("GET /health HTTP/1.1\r\nHost: localhost\r\nX-Long: {}\r\n\r\n", "a".repeat(200_000));
    let many = format!("GET /health HTTP/1.1\r\nHost: localhost\r\n{}\r\n", "X-A: b\r\n".repeat(500));
    for bytes in ["\u{0}\u{1}\u{2}garbage\r\n\r\n", "GET\r\n\r\n", &huge, &many] {
        let mut stream = TcpStream::connect(address).unwrap();
        // The node may close before it has read everything.
        let _ = stream.write_all(bytes.as_bytes());
        let _ = stream.shutdown(std::net::Shutdown::Write);
        let mut answer = Vec::new();
        let _ = stream.read_to_end(&mut answer);
        assert!(!answer.starts_with(b"HTTP/1.1 200"), "{}", String::from_utf8_lossy(&answer));
    }
    assert_eq!(node.count("t"), Some(100));
}

#[test]
fn uploads_that_break_off_leave_nothing() {
    let node = node();
    let before = node.count("t");
    let begun = node.post(&format!("{}/pushes?tableName=t", node.controller), &json!(null)).ok();
    let push = begun["pushId"].as_str().unwrap();
    let config = "%7B%22inputFormat%22:%22csv%22%7D";
    for (method, path) in [
        ("POST", "/v2/segments?tableName=t".to_owned()),
        ("POST", format!("/ingestFromFile?tableNameWithType=t_OFFLINE&batchConfigMapStr={config}")),
        ("PUT", format!("/pushes/{push}/segments/s")),
    ] {
        let mut stream = TcpStream::connect(node.controller.trim_start_matches("http://")).unwrap();
        let head = format!("{method} {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9000000\r\n\r\n");
        stream.write_all(head.as_bytes()).unwrap();
        stream.write_all(&[b'1'; 100_000]).unwrap();
        // Until the node has begun to write it down.
        std::thread::sleep(std::time::Duration::from_millis(200));
    }
    node.delete(&format!("{}/pushes/{push}", node.controller)).ok();
    wait_for("the uploads' folders go", || uploads(&node).is_empty());
    assert_eq!(node.count("t"), before);
}

#[test]
fn a_load_whose_client_goes_away_leaves_nothing() {
    let node = node();
    let before = node.count("t");
    let rows = sample_csv(1_000_000);
    let config = "%7B%22inputFormat%22:%22csv%22%7D";
    for path in ["/ingestFromFile?tableNameWithType=t_OFFLINE", "/ingestFromFile/schema?tableName=new"] {
        let mut stream = TcpStream::connect(node.controller.trim_start_matches("http://")).unwrap();
        let length = rows.len();
        let head = format!(
            "POST {path}&batchConfigMapStr={config} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).unwrap();
        stream.write_all(rows.as_bytes()).unwrap();
        let arrived = |path: &std::path::PathBuf| {
            std::fs::metadata(path.join("input")).is_ok_and(|file| file.len() == rows.len() as u64)
        };
        wait_for("the node has the whole file", || uploads(&node).iter().any(arrived));
        drop(stream);
        wait_for("its folder goes", || uploads(&node).is_empty());
        assert_eq!(node.count("t"), before, "{path}");
    }
}

/// Folders of what is being sent. Joins and sorts have one of their own beside them.
fn uploads(node: &Node) -> Vec<std::path::PathBuf> {
    let folders = std::fs::read_dir(node.data_dir().join("work")).unwrap().map(|entry| entry.unwrap().path());
    folders.filter(|path| path.is_dir() && !path.ends_with("queries")).collect()
}

#[test]
fn files_that_cannot_be_loaded() {
    let node = node();
    let cases: Vec<(&str, Vec<u8>, &[&str])> = vec![
        ("empty.csv", Vec::new(), &["empty"]),
        ("empty.json", Vec::new(), &["empty"]),
        ("text.csv", b"id,name\n1,\xff\xfe\n".to_vec(), &["line 2", "utf-8"]),
        ("wide.csv", b"id,name\n1,a,extra\n".to_vec(), &["line 2"]),
        ("narrow.csv", b"id,name\n1\n".to_vec(), &["line 2"]),
        ("broken.json", b"{\"id\": 1}\n{\"id\": }\n".to_vec(), &["line 2", "column 'id'"]),
        ("nested.jsonl", b"{\"a\": {\"b\": 1, \"c\": x}}\n".to_vec(), &["line 1", "column 'a.c'"]),
        ("header.csv", b"id,name\n".to_vec(), &["header.csv", "no rows"]),
        ("none.json", b"[]".to_vec(), &["none.json", "no rows"]),
        ("plain.csv.gz", b"id\n1\n".to_vec(), &["plain.csv.gz", "not gzip"]),
        ("plain.csv.zst", b"id\n1\n".to_vec(), &["plain.csv.zst", "not zstd"]),
        (
            "unclear.csv",
            b"id;name, x\n1;a,b\n".to_vec(),
            &["unclear.csv", "line 1", "--delimiter ',' or --delimiter ';'"],
        ),
        ("column.csv", b"id;name\n1;a\n2\n".to_vec(), &["column.csv", "--delimiter ';'"]),
        ("tail.json", b"[{\"id\": 1}] trailing".to_vec(), &["tail.json"]),
        ("cut.csv.gz", gzip_cut(), &["cut.csv.gz"]),
        ("no.parquet", b"PAR1 but not really".to_vec(), &["no.parquet"]),
        ("odd.xlsx", b"x".to_vec(), &["odd.xlsx"]),
    ];
    for (name, content, mentions) in cases {
        let said = node.ingest_failure(&node.file(name, content), "bad", &[]).to_lowercase();
        for text in mentions {
            assert!(said.contains(text), "{name}: {text:?} is not in {said}");
        }
        assert!(!said.contains("panicked"), "{name}: {said}");
        assert_eq!(node.get("/tables").ok(), json!({"tables": ["t"]}), "{name} left a table");
    }
    // Columns that the table does not have.
    let said = node.ingest_failure(&node.file("unknown.csv", "id,nam,amount\n1,a,1\n"), "t", &[]);
    assert!(said.contains("nam") && said.contains("name"), "{said}");
    let said = node.ingest_failure(&node.folder().join("absent.csv"), "t", &[]);
    assert!(said.contains("absent.csv"), "{said}");
    assert_eq!(node.count("t"), Some(100));
}

#[test]
fn files_that_are_not_files() {
    let node = node();
    let said = node.ingest_failure(&node.data_dir(), "bad", &[]);
    assert!(said.contains("no file there has a format"), "{said}");
    // A pipe has nothing to give a second time.
    let pipe = node.folder().join("pipe.csv");
    let made = std::process::Command::new("mkfifo").arg(&pipe).status().unwrap();
    assert!(made.success());
    let said = node.ingest_failure(&pipe, "bad", &[]);
    assert!(said.contains("pipe.csv") && said.contains("not a regular file"), "{said}");
}

#[test]
fn rejected_rows_do_not_overwrite_what_is_read() {
    let node = node();
    let content = "id,name\n1,a\n2\n";
    let file = node.file("rows.csv", content);
    let link = node.folder().join("link.csv");
    std::fs::hard_link(&file, &link).unwrap();
    for rejects in [&file, &link] {
        let said = node.ingest_failure(&file, "new", &["--on-error", &format!("reject={}", rejects.display())]);
        assert!(said.contains("overwritten"), "{said}");
        assert_eq!(std::fs::read_to_string(&file).unwrap(), content);
    }
    assert_eq!(node.get("/tables").ok(), json!({"tables": ["t"]}));
}

/// The first half of a gzip file.
fn gzip_cut() -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    encoder.write_all(sample_csv(10_000).as_bytes()).unwrap();
    let whole = encoder.finish().unwrap();
    whole[..whole.len() / 2].to_vec()
}

#[test]
fn a_query_that_needs_too_much_memory() {
    let node = Node::start_with(&["--query-memory-mib", "2"]);
    node.ingest(&node.file("t.csv", sample_csv(200_000)), "t", &[]);
    let (code, said) = node.failure("SELECT id, count(*), sum(amount) FROM t GROUP BY id ORDER BY 2");
    assert_eq!(code, 245, "{said}");
    assert_eq!(node.count("t"), Some(200_000));
}

/// Both sides are larger than the query's memory: they are sorted on disk, where nothing stays. Without a disk the error says
/// what to change.
#[test]
fn a_join_that_needs_more_than_its_memory() {
    let rows = 400_000;
    let csv: String =
        std::iter::once("id,name\n".to_owned()).chain((0..rows).map(|n| format!("{n},{n:070}\n"))).collect();
    let sql = "SET timeoutMs = 100000; SELECT count(*), min(a.name), max(b.name) FROM a JOIN b ON a.id = b.id";
    for spill in ["1024", "0"] {
        let node = Node::start_with(&["--query-memory-mib", "32", "--spill-mib", spill]);
        for table in ["a", "b"] {
            node.ingest(&node.file("t.csv", &csv), table, &["--rows-per-segment", "10000"]);
        }
        if spill == "0" {
            let (code, said) = node.failure(sql);
            assert_eq!(code, 245, "{said}");
            assert!(said.contains("--query-memory-mib") && said.contains("--spill-mib"), "{said}");
            continue;
        }
        let expected = serde_json::json!([[rows, format!("{:070}", 0), format!("{:070}", rows - 1)]]);
        assert_eq!(node.rows(sql), expected);
        let folder = node.data_dir().join("work/queries");
        let left: usize = std::fs::read_dir(&folder)
            .unwrap()
            .map(|entry| std::fs::read_dir(entry.unwrap().path()).unwrap().count())
            .sum();
        assert_eq!(left, 0, "files in {}", folder.display());
    }
}
