//! Ending a query: by id, by its client's id, by going away, by its time.

use crate::harness::{Node, sample_csv, wait_for};
use serde_json::{Value, json};
use std::io::Write;
use std::net::TcpStream;
use std::time::{Duration, Instant};

/// Joins every row with every other one: minutes of work.
const ENDLESS: &str = "SELECT count(*) FROM t a JOIN t b ON a.id % 2 = b.id % 2 JOIN t c ON b.id % 2 = c.id % 2 WHERE a.amount + b.amount + c.amount > 1";

/// Leaves a busy machine time to plan, since a timeout during planning has another error code.
const TIMEOUT_MS: u64 = 5_000;

fn node() -> Node {
    node_of(20_000)
}

fn node_of(rows: usize) -> Node {
    let node = Node::start_with(&["--query-timeout-ms", "60000"]);
    node.ingest(&node.file("t.csv", sample_csv(rows)), "t", &[]);
    node
}

/// One for each operator above the leaves that can work for minutes before it hands out a row.
const LOOPS: [&str; 6] = [
    "SELECT max(a.id + b.id + c.id) FROM t a JOIN t b ON a.name = b.name JOIN t c ON b.name = c.name",
    "SELECT count(*) FROM t a JOIN t b ON a.name = b.name AND a.amount + b.amount < 0",
    "SELECT count(*) FROM t a CROSS JOIN t b CROSS JOIN t c",
    "SELECT count(*) FROM t a JOIN t b ON a.amount + b.amount < 0",
    "SELECT max(s) FROM (SELECT sum(amount) OVER (ORDER BY id ROWS BETWEEN 100000 PRECEDING AND CURRENT ROW) AS s FROM t) w",
    "SELECT count(*) FROM (SELECT a.id FROM t a CROSS JOIN t b CROSS JOIN t c UNION ALL \
     SELECT a.id FROM t a JOIN t b ON a.amount + b.amount < 0) u",
];

fn ask_in_background(node: &Node, options: &str) -> std::thread::JoinHandle<Value> {
    ask_for(ENDLESS, node, options)
}

fn ask_for(sql: &str, node: &Node, options: &str) -> std::thread::JoinHandle<Value> {
    let url = format!("{}/query/sql", node.broker);
    let body = json!({"sql": sql, "queryOptions": format!("useMultistageEngine=true;{options}")}).to_string();
    std::thread::spawn(move || {
        let mut reply = ureq::post(&url).header("Content-Type", "application/json").send(body.as_bytes()).unwrap();
        reply.body_mut().read_json::<Value>().unwrap()
    })
}

fn running(node: &Node) -> Vec<String> {
    let queries = node.get(&format!("{}/queries", node.broker)).ok();
    queries.as_object().unwrap().keys().cloned().collect()
}

/// Processor time of the node so far, in hundredths of a second.
fn processor_time(node: &Node) -> u64 {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", node.pid())).unwrap();
    // The name before them may hold spaces.
    let numbers: Vec<&str> = stat.rsplit_once(')').unwrap().1.split_whitespace().collect();
    numbers[11].parse::<u64>().unwrap() + numbers[12].parse::<u64>().unwrap()
}

/// Nothing works any more, joins are answered, and the node stops.
fn assert_free(mut node: Node) {
    wait_for("the end of the work", || {
        let before = processor_time(&node);
        std::thread::sleep(Duration::from_millis(500));
        processor_time(&node) - before < 10
    });
    assert_eq!(node.rows(SMALL_JOIN), json!([[1000]]));
    assert_eq!(node.terminate().code(), Some(0));
}

const SMALL_JOIN: &str = "SELECT count(*) FROM t a JOIN t b ON a.id = b.id WHERE a.id < 1000";

#[test]
fn loops_above_the_leaves_end_with_their_time() {
    let node = node_of(200_000);
    let asked = LOOPS.map(|sql| ask_for(sql, &node, &format!("timeoutMs={TIMEOUT_MS}")));
    for (sql, asked) in LOOPS.iter().zip(asked) {
        let answer = asked.join().unwrap();
        assert_eq!(answer["exceptions"][0]["errorCode"], 250, "{sql}: {answer}");
    }
    assert_free(node);
}

#[test]
fn loops_above_the_leaves_leave_room_for_others_and_end_when_cancelled() {
    let node = node_of(200_000);
    let asked = LOOPS.map(|sql| ask_for(sql, &node, "clientQueryId=loop"));
    wait_for("the start of all", || running(&node).len() == LOOPS.len());
    assert_eq!(node.rows(SMALL_JOIN), json!([[1000]]));
    assert_eq!(node.delete(&format!("{}/query/loop?client=true", node.broker)).status, 200);
    for (sql, asked) in LOOPS.iter().zip(asked) {
        let answer = asked.join().unwrap();
        assert_eq!(answer["exceptions"][0]["errorCode"], 503, "{sql}: {answer}");
    }
    assert_free(node);
}

#[test]
fn by_id_and_by_the_clients_id() {
    let node = node();
    let asked = ask_in_background(&node, "");
    wait_for("the query's start", || running(&node).len() == 1);
    let id = running(&node).remove(0);
    let listed = node.get("/queries").ok();
    let of_broker = listed.as_object().unwrap().values().next().unwrap();
    assert_eq!(of_broker[&id], ENDLESS);
    assert_eq!(node.delete(&format!("{}/query/{id}", node.broker)).status, 200);
    assert_eq!(asked.join().unwrap()["exceptions"][0]["errorCode"], 503);
    assert!(running(&node).is_empty());
    assert_eq!(node.delete(&format!("{}/query/{id}", node.broker)).status, 404);

    let asked = ask_in_background(&node, "clientQueryId=mine");
    wait_for("the query's start", || running(&node).len() == 1);
    assert_eq!(node.delete(&format!("{}/query/other?client=true", node.broker)).status, 404);
    assert_eq!(node.delete(&format!("{}/query/mine?client=true", node.broker)).status, 200);
    let answer = asked.join().unwrap();
    assert_eq!((&answer["exceptions"][0]["errorCode"], &answer["clientRequestId"]), (&json!(503), &json!("mine")));
}

#[test]
fn a_client_that_goes_away() {
    let node = node();
    let address = node.broker.strip_prefix("http://").unwrap();
    let body = json!({"sql": ENDLESS, "queryOptions": "useMultistageEngine=true"}).to_string();
    let mut stream = TcpStream::connect(address).unwrap();
    write!(stream, "POST /query/sql HTTP/1.1\r\nHost: {address}\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
    wait_for("the query's start", || running(&node).len() == 1);
    drop(stream);
    wait_for("the query's end", || running(&node).is_empty());
    assert_eq!(node.count("t"), Some(20_000));
}

#[test]
fn time_runs_out() {
    let node = node();
    let started = Instant::now();
    let answer = ask_in_background(&node, &format!("timeoutMs={TIMEOUT_MS}")).join().unwrap();
    assert_eq!(answer["exceptions"][0]["errorCode"], 250, "{answer}");
    assert!(started.elapsed() < Duration::from_secs(30));
    // The table's own time-out.
    let mut config = node.get("/tables/t").ok()["OFFLINE"].clone();
    config["query"] = json!({"timeoutMs": TIMEOUT_MS});
    node.put("/tables/t", &config).ok();
    assert_eq!(ask_in_background(&node, "").join().unwrap()["exceptions"][0]["errorCode"], 250);
    assert_eq!(node.count("t"), Some(20_000));
}

#[test]
fn more_queries_than_slots() {
    let node = Node::start_with(&["--queries-max", "1", "--query-timeout-ms", "60000"]);
    node.ingest(&node.file("t.csv", sample_csv(20_000)), "t", &[]);
    let first = ask_in_background(&node, "clientQueryId=first");
    wait_for("the query's start", || running(&node).len() == 1);
    // It is listed while it is planned, before it takes the slot.
    wait_for("a refusal", || {
        node.ask_with("SELECT count(*) FROM t", "timeoutMs=100")["exceptions"][0]["errorCode"] == 211
    });
    node.delete(&format!("{}/query/first?client=true", node.broker));
    assert_eq!(first.join().unwrap()["exceptions"][0]["errorCode"], 503);
    assert_eq!(node.count("t"), Some(20_000));
}
