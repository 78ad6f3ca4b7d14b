//! A background task that panics is counted, fails the health checks, and restarts or ends the process.

use crate::harness::{GAMAY, Node, sample_csv, wait_for};
use rustix::process::{Pid, Signal, kill_process};
use std::fs::{self, File};
use std::process::{Child, Command};
use tempfile::TempDir;

const HEALTH_CHECKS: [&str; 3] = ["/health", "/health/readiness", "/pinot-controller/admin"];

fn node_with_crash_point(point: &str) -> Node {
    let mut node = Node::start();
    node.kill();
    node.restart_with(&[("GAMAY_CRASH_POINT", point)]);
    node
}

fn failures(node: &Node, task: &str) -> u64 {
    let series = format!("gamay_background_task_failures_total{{task=\"{task}\"}} ");
    node.get("/metrics").body.lines().find_map(|line| line.strip_prefix(&series)).expect(&series).parse().unwrap()
}

/// A node whose output is kept, and which need not become ready.
struct LoggedNode {
    child: Child,
    dir: TempDir,
}

impl LoggedNode {
    fn start(arguments: &[&str], crash_point: &str) -> LoggedNode {
        let dir = tempfile::tempdir().unwrap();
        let log = File::create(dir.path().join("log")).unwrap();
        let mut command = Command::new(GAMAY);
        command.arg("start").arg("--data-dir").arg(dir.path().join("data")).args(arguments);
        for port in ["controller", "broker", "postgres", "flight", "quic"] {
            command.arg(format!("--{port}-port=0"));
        }
        command.env("GAMAY_CRASH_POINT", crash_point).env("GAMAY_LOG", "warn");
        LoggedNode { child: command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap(), dir }
    }

    fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).unwrap()
    }

    fn exit_code(&mut self) -> Option<i32> {
        wait_for("the exit", || self.child.try_wait().unwrap().is_some());
        self.child.wait().unwrap().code()
    }
}

impl Drop for LoggedNode {
    fn drop(&mut self) {
        self.child.kill().and_then(|()| self.child.wait()).unwrap();
    }
}

#[test]
fn a_task_restarts_and_the_node_is_unhealthy_meanwhile() {
    let node = node_with_crash_point("task.coordinator");
    wait_for("the failure", || failures(&node, "coordinator") == 1);
    for path in HEALTH_CHECKS {
        let reply = node.get(path);
        assert_eq!(reply.status, 503, "{path}");
        assert!(reply.body.contains("background tasks failed: coordinator"), "{path}: {}", reply.body);
    }
    assert_eq!(node.get(&format!("{}/health", node.broker)).status, 503);
    assert_eq!(node.get("/health/liveness").status, 200, "a probe must not kill a node that still answers queries");

    // A reload is a job, which only a running coordinator completes.
    node.ingest(&node.file("rows.csv", sample_csv(10)), "t", &[]);
    let mut reload = node.gamay_command(&["reload", "t", "--force"]).spawn().unwrap();
    wait_for("the reload", || reload.try_wait().unwrap().is_some());
    assert!(reload.wait().unwrap().success());
    wait_for("the recovery", || HEALTH_CHECKS.iter().all(|path| node.get(path).status == 200));
    assert_eq!((failures(&node, "coordinator"), failures(&node, "replica-loader")), (1, 0));
}

#[test]
fn a_load_that_panics_is_retried() {
    let node = node_with_crash_point("replica.load");
    assert_eq!(node.get("/health").status, 200);
    node.ingest(&node.file("rows.csv", sample_csv(10)), "t", &[]);
    assert_eq!(failures(&node, "segment-load"), 1);
    assert_eq!(node.get("/health").status, 503);
    assert_eq!(node.count("t"), Some(10));
}

#[test]
fn a_task_that_cannot_restart_ends_the_process() {
    for task in ["replica-loader", "postgres"] {
        let mut node = LoggedNode::start(&[], &format!("task.{task}"));
        assert_eq!(node.exit_code(), Some(1), "{}", node.log());
        let is_report =
            |line: &str| line.contains("a background task failed; the process exits") && line.contains(task);
        assert!(node.log().lines().any(is_report), "{}", node.log());
    }
}

#[test]
fn an_orderly_shutdown_is_not_a_failure() {
    let cluster_ports = ["--zone=a", "--query-port=0", "--control-port=0", "--bulk-port=0"];
    for arguments in [&[][..], &cluster_ports] {
        let mut node = LoggedNode::start(arguments, "");
        wait_for("the start", || node.log().lines().any(|line| line == "ready"));
        kill_process(Pid::from_child(&node.child), Signal::TERM).unwrap();
        assert_eq!(node.exit_code(), Some(0), "{}", node.log());
        assert!(!node.log().contains("background task"), "{}", node.log());
    }
}
