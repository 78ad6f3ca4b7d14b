//! The QUIC query protocol, through the Rust client, raw frames and `gamay sql --quic`.

use crate::playground::{GAMAY, Playground, wait_for};
use cluster_broker::encode::RowEncoder;
use cluster_client::protocol::{endpoint, frame};
use cluster_client::{Client, Error, ErrorKind, Refusal, Rows};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;
use std::time::Duration;
use tokio::runtime::Runtime;

const SLOW: &str = "SELECT count(*) FROM t a, t b, t c, t d WHERE a.id + b.id + c.id < d.id";
/// 250,000 rows, several times the flow-control window.
const LARGE: &str = "SELECT a.id, b.id, a.name FROM t a, t b";

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());

fn wait<T>(future: impl Future<Output = T>) -> T {
    RUNTIME.block_on(async { tokio::time::timeout(Duration::from_secs(120), future).await.expect("timed out") })
}

#[track_caller]
fn rows(query: impl Future<Output = Result<Rows, Error>>) -> Value {
    let (mut result, mut rows) = (wait(query).unwrap(), Vec::<Value>::new());
    while let Some(batch) = wait(result.next_batch()).unwrap() {
        for row in 0..batch.num_rows() {
            let mut json = Vec::new();
            RowEncoder::new(&batch).unwrap().write(row, &mut json).unwrap();
            rows.push(serde_json::from_slice(&json).unwrap());
        }
    }
    let summary = wait(result.finish()).unwrap();
    assert_eq!((summary.partial_result, summary.num_rows_result_set), (false, rows.len() as u64));
    rows.into()
}

#[track_caller]
fn refusal<T>(request: impl Future<Output = Result<T, Error>>) -> Refusal {
    match wait(request).map(drop) {
        Err(Error::Refused(refusal)) => refusal,
        other => panic!("not refused: {other:?}"),
    }
}

#[track_caller]
fn stdout(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[track_caller]
fn stderr(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(!output.status.success());
    String::from_utf8(output.stderr).unwrap()
}

/// A single node.
struct Node<'a> {
    process: Child,
    folder: &'a Path,
    urls: HashMap<String, String>,
    ca: Vec<u8>,
}

impl<'a> Node<'a> {
    fn start(folder: &'a Path, flags: &[&str]) -> Node<'a> {
        let ports = ["controller", "broker", "postgres", "flight"].map(|name| format!("--{name}-port=0"));
        let mut command = Command::new(GAMAY);
        command
            .args(["start", "--data-dir=data"])
            .args(ports)
            .args(flags)
            .current_dir(folder)
            .env("GAMAY_LOG", "error");
        let mut process = command.stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(process.stdout.as_mut().unwrap()).lines().map(Result::unwrap);
        let entry = |line: String| line.split_once(' ').map(|(name, url)| (name.to_owned(), url.trim().to_owned()));
        let urls = lines.take_while(|line| line != "ready").filter_map(entry).collect();
        Node { process, folder, urls, ca: fs::read(folder.join("data/tls/ca.pem")).unwrap_or_default() }
    }

    fn address(&self) -> &str {
        self.urls["quic"].trim_start_matches("quic://")
    }

    async fn connect(&self, authorization: Option<&str>) -> Result<Client, Error> {
        Client::connect(self.address(), &self.ca, authorization).await
    }

    fn gamay(&self, arguments: &[&str]) -> Command {
        let broker = &self.urls[if arguments.contains(&"--quic") { "quic" } else { "broker" }];
        let token = fs::read_to_string(self.folder.join("data/admin.token")).unwrap_or_default();
        let mut command = Command::new(GAMAY);
        command.args(arguments).current_dir(self.folder).env("GAMAY_CA_FILE", "data/tls/ca.pem");
        command.envs([
            ("GAMAY_CONTROLLER", &self.urls["controller"]),
            ("GAMAY_BROKER", broker),
            ("GAMAY_TOKEN", &token),
        ]);
        command
    }

    fn load(&self, table: &str) {
        let lines: String = (0..500).map(|id| format!("{id},n{id}\n")).collect();
        fs::write(self.folder.join("rows.csv"), format!("id,name\n{lines}")).unwrap();
        stdout(&mut self.gamay(&["ingest", "rows.csv", "--table", table]));
    }
}

impl Drop for Node<'_> {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

/// A seeded xorshift generator.
fn random(mut state: u64) -> impl FnMut() -> u64 {
    move || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state
    }
}

#[test]
fn a_cluster_prepares_cancels_and_flags_partial_results() {
    let cluster = Playground::up(1, 1, 2);
    cluster.create_table("t", 1);
    cluster.load("t", 0..500);
    let ca = cluster.data_dir("controller-1").join("tls/ca.pem");
    let address = format!("127.0.0.1:{}", cluster.node("broker-1")["ports"]["quic"]);
    let client = wait(Client::connect(&address, &fs::read(&ca).unwrap(), None)).unwrap();

    let statement = wait(client.prepare("SELECT name FROM t WHERE id = ANY(?) ORDER BY id", &[])).unwrap();
    assert_eq!(statement.parameter_types(), [Some("LONG_ARRAY".to_owned())]);
    assert_eq!(statement.columns()[0].sql_type, "STRING");
    assert_eq!(rows(statement.execute(&[json!([7, 412])], &[])), json!([["n7"], ["n2"]]));
    assert_eq!(rows(statement.execute(&[json!([-1])], &[])), json!([]));
    assert_eq!(refusal(statement.execute(&[], &[])).error_code, Some(700));
    let slow = wait(client.prepare(SLOW, &[("timeoutMs", "3600000")])).unwrap();
    assert!(refusal(slow.execute(&[], &[("timeoutMs", "50")])).message.contains("timeoutMs"));

    let running = || cluster.get(&format!("{}/queries", cluster.url("broker-1"))).to_string().contains(SLOW);
    let query = RUNTIME.spawn(async move { slow.execute(&[], &[]).await.map(drop) });
    wait_for("the query to start", running);
    query.abort();
    wait_for("the query to be cancelled", || !running());

    let mut command = cluster.command(&["sql", "--quic", SLOW, "--option", "timeoutMs=3600000"]);
    let cli = command.env("GAMAY_CA_FILE", &ca).stderr(Stdio::piped()).spawn().unwrap();
    wait_for("the CLI's query to start", running);
    kill_process(Pid::from_child(&cli), Signal::INT).unwrap();
    assert!(String::from_utf8(cli.wait_with_output().unwrap().stderr).unwrap().contains("cancelled"));
    wait_for("Ctrl-C to cancel the query", || !running());

    cluster.manage(&["stop", "server-1"]);
    let result = wait(client.query("SELECT id FROM t", &[], &[("timeoutMs", "60000")])).unwrap();
    let summary = wait(result.finish()).unwrap();
    assert!(summary.partial_result && (1..500).contains(&summary.num_rows_result_set), "{summary:?}");
    assert_eq!(summary.exceptions[0].error_code, 305);
    let error = stderr(cluster.command(&["sql", "--quic", "SELECT id FROM t"]).env("GAMAY_CA_FILE", &ca));
    assert!(error.contains("unavailable"), "{error}");
}

#[test]
fn an_unread_result_blocks_nothing_and_is_drained_at_shutdown() {
    let folder = tempfile::tempdir().unwrap();
    let mut node = Node::start(folder.path(), &["--quic-port=0", "--queries-max=1", "--query-timeout-ms=100000"]);
    node.load("t");
    let client = wait(node.connect(None)).unwrap();
    let unread = wait(client.query(LARGE, &[], &[])).unwrap();
    drop(wait(client.query(LARGE, &[], &[])).unwrap());
    // More than the stream limit: abandoned results must give their streams back.
    for _ in 0..300 {
        drop(wait(client.query("SELECT * FROM t", &[], &[])).unwrap());
    }
    kill_process(Pid::from_child(&node.process), Signal::TERM).unwrap();
    wait_for("the drain to begin", || wait(client.query("SELECT 1", &[], &[])).is_err());
    // The connection is still open only because flow control holds the result back.
    assert_eq!(refusal(client.query("SELECT 1", &[], &[])).error_code, Some(210));
    assert_eq!(wait(unread.finish()).unwrap().num_rows_result_set, 250_000);
    assert!(node.process.wait().unwrap().success());
}

#[test]
fn parameters_stay_data_and_have_limits() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start(folder.path(), &["--quic-port=0", "--query-timeout-ms=100000"]);
    node.load("shop.t");
    let client = wait(node.connect(None)).unwrap();
    let echo = wait(client.prepare("SELECT $1 AS a, $2 AS b", &[])).unwrap();
    let pieces = ["'", "\\", "\"", "--", "/*", "?", "$1", ";", "\n", "é", " OPTION(a=1)"];
    let mut next = random(1);
    for _ in 0..50 {
        let string: String = (0..next() % 8).map(|_| pieces[next() as usize % pieces.len()]).collect();
        let values = [json!(string), json!(next() as i64)];
        assert_eq!(rows(echo.execute(&values, &[])), json!([values]));
    }
    for value in [json!(u64::MAX), json!([[1]]), json!({"type": "INT", "value": "x"}), json!({"type": "X", "value": 1})]
    {
        assert!(refusal(echo.execute(&[json!(1), value], &[])).message.contains("parameter 2"));
    }
    let error = refusal(client.query("SELECT ?, nothing FROM shop.t", &[json!("a\nlong value")], &[]));
    assert!(error.message.contains("line 1, column 11"), "{error}");
    let lookup = wait(client.prepare("SELECT id FROM t WHERE name = ?", &[("database", "shop")])).unwrap();
    assert_eq!(lookup.parameter_types(), [Some("STRING".to_owned())]);
    assert_eq!(rows(lookup.execute(&[json!("n3")], &[])), json!([[3]]));

    // One batch that needs two frames.
    let long = [json!("x".repeat(10_000))];
    assert!(rows(client.query("SELECT ? AS x FROM shop.t", &long, &[])) == json!(vec![&long; 500]));
    for (placeholders, limit) in [(500, "4194304"), (1025, "1024"), (30_000, "65536")] {
        let sql = format!("SELECT 1{}", ",$1".repeat(placeholders));
        assert!(refusal(client.query(&sql, &long, &[])).message.contains(limit), "{placeholders}");
    }
    let id = "x".repeat(3 << 20);
    for (options, fitting) in [(vec![], 1024), (vec![("clientQueryId", id.as_str())], 5)] {
        let client = wait(node.connect(None)).unwrap();
        let mut statements: Vec<_> =
            (0..fitting).map(|_| wait(client.prepare("SELECT 1", &options)).unwrap()).collect();
        assert_eq!(refusal(client.prepare("SELECT 1", &options)).kind, ErrorKind::LimitExceeded);
        wait(statements.pop().unwrap().close()).unwrap();
        wait(client.prepare("SELECT 1", &options)).unwrap();
    }
}

#[test]
fn bad_frames_are_refused_and_disturb_nobody() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start(folder.path(), &["--quic-port=0"]);
    let bystander = wait(node.connect(None)).unwrap();
    // Each connection is a function from a request to the last frame of its response.
    let connect = || {
        let (_, connection) = wait(endpoint::connect(node.address(), &node.ca)).unwrap();
        move |request: &[u8]| {
            wait(async {
                let (mut send, mut receive) = connection.open_bi().await?;
                send.write_all(request).await?;
                drop(send);
                loop {
                    let (kind, length) = frame::read_header(&mut receive).await?;
                    let payload = frame::read_payload(&mut receive, length).await?;
                    if kind != frame::DATA {
                        return Ok::<Value, std::io::Error>(serde_json::from_slice(&payload)?);
                    }
                }
            })
        }
    };
    let hello = frame::json(frame::HELLO, &json!({"versions": [7, 1], "addedLater": true}));
    let query = frame::json(frame::QUERY, &json!({"sql": "SELECT ?", "parameters": [1]}));
    for (request, kind) in [
        (query.clone(), "malformed"),
        (frame::json(frame::HELLO, &json!({"versions": [7]})), "unsupportedVersion"),
        (frame::header(frame::HELLO, 8193).to_vec(), "frameTooLarge"),
    ] {
        let exchange = connect();
        assert_eq!(exchange(&request).unwrap()["kind"], kind);
        assert!(exchange(&query).is_err(), "the connection stays open after {kind}");
    }
    let exchange = connect();
    assert_eq!(exchange(&hello).unwrap(), json!({"version": 1, "user": null}));
    for (request, kind) in [
        (hello, "malformed"),
        (query.repeat(2), "malformed"),
        (frame::json(frame::QUERY, &json!({"sql": "SELECT 1", "limit": 1})), "malformed"),
        (frame::header(frame::DATA, 0).to_vec(), "unknownFrame"),
        (frame::header(frame::QUERY, usize::MAX).to_vec(), "frameTooLarge"),
        (frame::json(frame::EXECUTE, &json!({"statement": 1})), "unknownStatement"),
    ] {
        assert_eq!(exchange(&request).unwrap()["kind"], kind);
    }
    for length in 0..query.len() {
        assert_eq!(exchange(&query[..length]).unwrap()["kind"], "malformed");
    }
    let mut next = random(2);
    for _ in 0..300 {
        let mut request = query.clone();
        request[next() as usize % query.len()] = next() as u8;
        let response = exchange(&request).unwrap();
        assert!(response["message"].is_string() || response["partialResult"] == false, "{request:?}");
    }
    assert_eq!(exchange(&query).unwrap()["numRowsResultSet"], 1);
    assert_eq!(refusal(bystander.query(&" ".repeat(frame::PAYLOAD_MAX), &[], &[])).kind, ErrorKind::FrameTooLarge);
    assert_eq!(rows(bystander.query("SELECT 1", &[], &[])), json!([[1]]));
}

#[test]
fn the_cli_gives_the_same_output_as_over_http() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start(folder.path(), &["--quic-port=0"]);
    node.load("t");
    let sql = "SELECT id, NULLIF(name, 'n1') AS n, id / 3.0 AS d, CAST(id AS FLOAT) AS f, id > 1 AS b, ARRAY[1, 2] AS a, \
               CAST(id AS TIMESTAMP) AS ts, CAST(id AS BIG_DECIMAL) AS big, CAST('00ff' AS BYTES) AS x FROM t ORDER BY id";
    let run = |flags: &[&str], quic: &[&str]| stdout(&mut node.gamay(&[&["sql", sql][..], flags, quic].concat()));
    for flags in [&[][..], &["--csv"], &["--records"]] {
        assert_eq!(run(flags, &["--quic"]), run(flags, &[]));
    }
    let parse = |quic: &[&str]| serde_json::from_str::<Value>(&run(&["--json"], quic)).unwrap();
    let (quic, http) = (parse(&["--quic"]), parse(&[]));
    assert_eq!((&quic["resultTable"], &quic["numDocsScanned"]), (&http["resultTable"], &json!(500)));
    assert!(quic.as_object().unwrap().keys().eq(http.as_object().unwrap().keys()));
    for extension in ["csv", "json", "jsonl", "parquet"] {
        let write = |quic: &[&str]| {
            let file = format!("out{}.{extension}", quic.len());
            run(&["--output", &file], quic);
            fs::read(folder.path().join(file)).unwrap()
        };
        assert!(write(&["--quic"]) == write(&[]), "{extension}");
    }
    let wrong = "SELECT nothing FROM t";
    assert_eq!(stderr(&mut node.gamay(&["sql", "--quic", wrong])), stderr(&mut node.gamay(&["sql", wrong])));
    assert!(stderr(node.gamay(&["sql", "--quic", sql]).env_remove("GAMAY_CA_FILE")).contains("GAMAY_CA_FILE"));
}

#[test]
fn a_single_node_opts_in_and_keeps_its_ca() {
    let (folder, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let plain = Node::start(folder.path(), &[]);
    assert!(plain.urls.contains_key("broker") && !plain.urls.contains_key("quic") && plain.ca.is_empty());
    drop(plain);
    let ca = Node::start(folder.path(), &["--quic-port=0"]).ca.clone();
    assert!(!folder.path().join("data/saved-flags.toml").exists(), "the node opened cluster ports");
    for flags in [&["--quic-port=0"][..], &["--quic-port=0", "--zone=a"], &[]] {
        let node = Node::start(folder.path(), flags);
        let client = wait(Client::connect(node.address(), &ca, None)).unwrap();
        assert_eq!(rows(client.query("SELECT 1", &[], &[])), json!([[1]]));
    }
    let foreign = Node::start(other.path(), &["--quic-port=0"]);
    let error = wait(Client::connect(foreign.address(), &ca, None)).unwrap_err();
    assert!(format!("{error:?}").contains("certificate"), "{error:?}");
}

#[test]
fn login_is_required_and_permissions_apply() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start(folder.path(), &["--quic-port=0", "--secure"]);
    node.load("t");
    node.load("payroll");
    let password = folder.path().join("password");
    fs::write(&password, "password\n").unwrap();
    stdout(node.gamay(&["user", "create", "ada", "--tables", "t"]).stdin(fs::File::open(password).unwrap()));
    let token = stdout(&mut node.gamay(&["token", "create", "ada"]));

    // The Basic credentials are ada:wrong and ada:password.
    for authorization in [None, Some("Bearer gamay_wrong"), Some("Basic YWRhOndyb25n")] {
        assert_eq!(refusal(node.connect(authorization)).kind, ErrorKind::Unauthenticated);
    }
    let reader = wait(node.connect(Some("Basic YWRhOnBhc3N3b3Jk"))).unwrap();
    let count = wait(reader.prepare("SELECT count(*) FROM t", &[])).unwrap();
    for sql in ["SELECT * FROM payroll", "SELECT id FROM t WHERE id IN (SELECT id FROM payroll)"] {
        // The administrator's run puts the plan in the cache.
        stdout(&mut node.gamay(&["sql", "--quic", sql]));
        assert_eq!(refusal(reader.query(sql, &[], &[])).error_code, Some(180));
        assert_eq!(refusal(reader.prepare(sql, &[])).error_code, Some(180));
    }
    assert_eq!(rows(reader.query("SHOW TABLES", &[], &[])).as_array().unwrap().len(), 1);
    for sql in ["DROP TABLE t", "DELETE FROM t", "INSERT INTO t VALUES (1, 'a')"] {
        assert_eq!(refusal(reader.query(sql, &[], &[])).kind, ErrorKind::Query);
    }
    assert_eq!(rows(count.execute(&[], &[])), json!([[500]]));
    let mut cli = node.gamay(&["sql", "--quic", "--csv", "SELECT count(*) FROM t"]);
    assert_eq!(stdout(cli.env("GAMAY_TOKEN", token)).lines().last(), Some("500"));
    assert!(stderr(cli.env_remove("GAMAY_TOKEN")).contains("login required"));

    stdout(&mut node.gamay(&["user", "delete", "ada"]));
    assert_eq!(refusal(count.execute(&[], &[])).kind, ErrorKind::Unauthenticated);
}
