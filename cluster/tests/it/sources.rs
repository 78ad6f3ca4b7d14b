//! Where files come from: folders, patterns, standard input, the web; and Pinot's batch job spec.

use crate::harness::{Node, text};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::TcpListener;
use std::process::Stdio;

fn ingest(node: &Node, what: &str, table: &str, more: &[&str]) -> Result<Value, String> {
    let output = node.gamay(&[&["ingest", what, "--table", table, "--json"], more].concat());
    if output.status.success() {
        Ok(serde_json::from_slice(&output.stdout).unwrap())
    } else {
        Err(text(&output.stderr))
    }
}

#[test]
fn folders_and_patterns() {
    let node = Node::start();
    std::fs::create_dir_all(node.folder().join("in/2024")).unwrap();
    for (name, content) in [
        ("in/a.csv", "id,n\n1,a\n"),
        ("in/2024/b.jsonl", "{\"id\":2,\"n\":\"b\"}\n"),
        ("in/README.md", "nothing"),
        ("in/_SUCCESS", ""),
        ("in/.a.csv.crc", "x"),
    ] {
        node.file(name, content);
    }
    let output = node.gamay(&["ingest", "in", "--table", "t"]);
    assert!(output.status.success() && text(&output.stderr).contains("left out"), "{}", text(&output.stderr));
    assert!(text(&output.stderr).contains("README.md"));
    assert_eq!(node.rows("SELECT id, n FROM t ORDER BY id"), json!([[1, "a"], [2, "b"]]));
    assert_eq!(ingest(&node, "in/**/*.jsonl", "u", &[]).unwrap()["rows"], 1);
    assert!(ingest(&node, "in/*.orc", "v", &[]).unwrap_err().contains("in/*.orc"));
    assert!(ingest(&node, "hdfs://bucket/x.csv", "v", &[]).unwrap_err().contains("hdfs://"));
}

#[test]
fn standard_input_needs_a_format() {
    let node = Node::start();
    let run = |more: &[&str]| {
        let arguments = [&["ingest", "-", "--table", "t"], more].concat();
        let mut child = node.gamay_command(&arguments).stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        // It may have ended already.
        let _ = child.stdin.take().unwrap().write_all(b"id\n1\n2\n");
        child.wait_with_output().unwrap()
    };
    assert!(text(&run(&[]).stderr).contains("--format"));
    let output = run(&["--format", "csv"]);
    assert!(output.status.success(), "{}", text(&output.stderr));
    assert_eq!(node.count("t"), Some(2));
}

/// Answers each request with the next of these texts, and closes.
fn web(answers: Vec<String>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for answer in answers {
            let (mut connection, _) = listener.accept().unwrap();
            let mut request = Vec::new();
            let mut part = [0; 1024];
            while !request.ends_with(b"\r\n\r\n") {
                let read = connection.read(&mut part).unwrap();
                request.extend_from_slice(&part[..read]);
            }
            connection.write_all(answer.as_bytes()).unwrap();
        }
    });
    format!("http://{address}")
}

#[test]
fn a_file_of_the_web_is_whole_or_an_error() {
    let node = Node::start();
    let answer = |length: usize, body: &str| {
        format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}")
    };
    let rows = "id,n\n1,a\n2,b\n";
    let answers = [
        answer(rows.len(), rows),
        answer(rows.len() + 5, rows),
        format!("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n{:x}\r\n{rows}\r\n", rows.len()),
        "HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\nConnection: close\r\n\r\n".to_owned(),
    ];
    // A cut download is tried six times.
    let server = web(answers.into_iter().zip([1, 6, 6, 1]).flat_map(|(answer, times)| vec![answer; times]).collect());
    let outcome = ingest(&node, &format!("{server}/x.csv?token=secret"), "t", &[]);
    assert_eq!(outcome.unwrap()["rows"], 2);
    for (table, words) in [("cut", "cut"), ("chunk", "cut"), ("gone", "404")] {
        let url = format!("{server}/{table}.csv?token=secret");
        let said = ingest(&node, &url, table, &[]).unwrap_err();
        assert!(said.contains(&format!("{server}/{table}.csv")) && said.contains(words), "{said}");
        assert!(!said.contains("secret"), "{said}");
        assert_eq!(node.count(table), None);
    }
}

#[test]
fn names_that_a_file_lacks() {
    let node = Node::start();
    let file = node.file("trips.csv", "1001,Oslo,12.5\n1002,Rome,8\n");
    let refused = ingest(&node, file.to_str().unwrap(), "t", &[]).unwrap_err();
    assert!(refused.contains("--header"), "{refused}");
    node.ingest(&file, "t", &["--header", "id,city,price"]);
    assert_eq!(
        node.rows("SELECT id, city, price FROM t ORDER BY id"),
        json!([[1001, "Oslo", 12.5], [1002, "Rome", 8.0]])
    );
}

#[test]
fn a_batch_job_of_pinot() {
    let node = Node::start();
    node.file("a.csv", "id,day\n0,1\n");
    let schema = json!({"schemaName": "t", "dimensionFieldSpecs": [{"name": "id", "dataType": "INT"}], "dateTimeFieldSpecs":
        [{"name": "day", "dataType": "INT", "format": "1:DAYS:EPOCH", "granularity": "1:DAYS"}]});
    let config = json!({"tableName": "t", "tableType": "OFFLINE", "segmentsConfig": {"timeColumnName": "day", "replication": "1",
        "segmentPushType": "APPEND"}, "tenants": {}, "tableIndexConfig": {}, "metadata": {}});
    node.post("/tableConfigs", &json!({"tableName": "t", "schema": schema, "offline": config})).ok();
    std::fs::create_dir_all(node.folder().join("raw/2014")).unwrap();
    node.file("raw/2014/a.csv", "id|day|more\n1|16071|x\n2|16072|y\n");
    node.file("raw/2014/b.csv", "id|day|more\n3|16101|z\n");
    node.file("raw/2014/b.txt", "not this one");
    let spec = |job: &str, generator: &str| {
        let text = format!(
            "executionFrameworkSpec: {{name: standalone}}\njobType: {job}\ninputDirURI: ${{folder}}\nincludeFileNamePattern: 'glob:**/*.csv'\n\
             outputDirURI: segments\noverwriteOutput: true\nrecordReaderSpec: {{dataFormat: csv, configs: {{delimiter: '|'}}}}\n\
             tableSpec: {{tableName: t, schemaURI: '{0}/schemas/t', tableConfigURI: '{0}/tables/t'}}\n\
             segmentNameGeneratorSpec: {generator}\npinotClusterSpecs: [{{controllerURI: '{0}'}}]\n",
            node.controller
        );
        node.file("job.yaml", text);
    };
    let run = || {
        let output = node.gamay(&["ingest", "--job", "job.yaml", "--value", "folder=raw", "--json"]);
        assert!(output.status.success(), "{}", text(&output.stderr));
        serde_json::from_slice::<Value>(&output.stdout).unwrap()
    };
    let names = || node.rows("SELECT $segmentName, count(*) FROM t GROUP BY 1 ORDER BY 1");
    // Made and not pushed, then pushed; again is the same.
    spec("SegmentCreation", "{type: simple}");
    assert_eq!(run()["segments"], 2);
    assert_eq!(node.count("t"), Some(0));
    for _ in 0..2 {
        spec("SegmentTarPush", "{type: simple}");
        assert_eq!(run()["rows"], 3);
        assert_eq!(names(), json!([["t_OFFLINE_16071_16072_0", 2], ["t_OFFLINE_16101_16101_1", 1]]));
    }
    node.delete("/segments/t?type=OFFLINE").ok();
    spec("SegmentCreationAndMetadataPush", "{type: normalizedDate, configs: {segment.name.prefix: p}}");
    run();
    assert_eq!(names(), json!([["p_2014-01-01_2014-01-02_0", 2], ["p_2014-01-31_2014-01-31_1", 1]]));
    // Files are numbered in each folder alone, as in Pinot, where the second would replace the first.
    std::fs::create_dir_all(node.folder().join("raw/2015")).unwrap();
    node.file("raw/2015/a.csv", "id|day|more\n4|16071|x\n5|16072|y\n");
    spec("SegmentCreationAndTarPush", "{type: simple}");
    let output = node.gamay(&["ingest", "--job", "job.yaml"]);
    assert!(text(&output.stderr).contains("${folder} is not filled in"), "{}", text(&output.stderr));
    let output = node.gamay(&["LaunchDataIngestionJob", "-jobSpecFile", "job.yaml", "-values", "x=1", "folder=raw"]);
    assert!(text(&output.stderr).contains("use.global.directory.sequence.id"), "{}", text(&output.stderr));
    spec("SegmentCreationAndTarPush", "{configs: {use.global.directory.sequence.id: true, segment.name.postfix: all}}");
    assert_eq!(run()["segments"], 3);
    node.file("job.yaml", "jobType: SegmentCreation\ntableSpec: {tableName: t}\n");
    let output = node.gamay(&["ingest", "--job", "job.yaml"]);
    assert!(!output.status.success() && text(&output.stderr).contains("inputDirURI"), "{}", text(&output.stderr));
}

#[test]
fn a_dry_run_shows_rows_and_gives_advice() {
    let node = Node::start();
    // Kinds come in no order, and much hangs on them: sorted, they make runs.
    let kind = |i: u64| i.wrapping_mul(6_364_136_223_846_793_005) >> 40 & 15;
    let row = |i| format!("k{0},{1},place {0},{2},u{3}\n", kind(i), kind(i) * 7, kind(i) * 1_000_003, i * 31 % 5_000);
    let file = node.file("t.csv", format!("kind,a,b,c,user\n{}", (0..60_000).map(row).collect::<String>()));
    let outcome = node.ingest(&file, "t", &["--dry-run"]);
    let advice = &outcome["advice"];
    assert_eq!(advice["firstRows"][0], json!({"kind": "k0", "a": 0, "b": "place 0", "c": 0, "user": "u0"}));
    let sort = advice["sort"][0]["column"].as_str().unwrap_or_default();
    assert!(["kind", "a", "b", "c"].contains(&sort), "{advice}");
    let indexed: Vec<&Value> = advice["indexes"].as_array().unwrap().iter().map(|index| &index["column"]).collect();
    assert!(indexed.contains(&&json!("user")) && !indexed.contains(&&json!("kind")), "{advice}");
    let output = node.gamay(&["ingest", "t.csv", "--table", "t", "--dry-run"]);
    assert!(text(&output.stderr).contains(&format!("--sort {sort}")), "{}", text(&output.stderr));
    assert_eq!(node.get("/tables").ok(), json!({"tables": []}));
}

/// `cluster/docs/guides/ingest.md`, block after block, as a reader would type it.
#[test]
fn the_reference_runs_as_it_stands() {
    let node = Node::start();
    let document = include_str!("../../docs/guides/ingest.md");
    let blocks: Vec<&str> =
        document.split("```sh\n").skip(1).map(|rest| rest.split("```").next().unwrap_or_default()).collect();
    assert!(blocks.len() >= 4, "{} blocks", blocks.len());
    let folder = std::path::Path::new(crate::harness::GAMAY).parent().unwrap();
    let path = format!("{}:{}", folder.display(), std::env::var("PATH").unwrap());
    let script = node.file("reference.sh", blocks.concat());
    let output = std::process::Command::new("sh")
        .arg("-e")
        .arg(script)
        .current_dir(node.folder())
        .env("PATH", path)
        .env("GAMAY_CONTROLLER", &node.controller)
        .env("GAMAY_BROKER", &node.broker)
        .output()
        .unwrap();
    assert!(output.status.success(), "{}{}", text(&output.stdout), text(&output.stderr));
    assert_eq!(
        node.rows("SELECT name, \"phone.kind\", cents FROM people ORDER BY 2"),
        json!([["Ann Lee", "home", 150], ["Ann Lee", "work", 150]])
    );
    for table in ["from_folder", "from_pattern", "from_stdin"] {
        assert_eq!(node.count(table), Some(2), "{table}");
    }
    assert_eq!(node.count("trips"), Some(4));
}
