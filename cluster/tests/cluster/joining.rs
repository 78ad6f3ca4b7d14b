//! Join tokens, saved flags and config files.

use crate::playground::{Playground, wait_for};
use serde_json::json;
use std::io::{BufRead, BufReader};
use std::process::Stdio;

/// Starts a node and kills it once it is ready. Returns the addresses that it printed, or its error.
fn start(cluster: &Playground, flags: &[&str]) -> Result<Vec<String>, String> {
    let mut node =
        cluster.command(&["start"]).args(flags).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(node.stdout.take().unwrap()).lines().map(Result::unwrap);
    let addresses: Vec<_> = lines.take_while(|line| line != "ready").collect();
    node.kill().unwrap();
    let errors = String::from_utf8(node.wait_with_output().unwrap().stderr).unwrap();
    if addresses.is_empty() { Err(errors) } else { Ok(addresses) }
}

#[test]
fn a_token_admits_one_node_which_then_needs_only_its_data_directory() {
    let cluster = Playground::up(1, 1, 1);
    let token = |ttl| {
        let created =
            cluster.gamay_json(&["cluster", "token", "--roles=server", "--zone=b", "--json", "--ttl-seconds", ttl]);
        format!("--join={}", created["token"].as_str().unwrap())
    };
    let refused = |flags: &[&str], reason| {
        let error = start(&cluster, flags).unwrap_err();
        assert!(error.contains(reason), "{error}");
    };
    let (valid, expiring) = (token("600"), token("1"));
    refused(&["--data-dir=one", &valid, "--roles=controller"], "is for --roles server --zone b");
    std::fs::write(cluster.folder().join("node.toml"), "data-dir = 'one'\nlisten = '127.0.0.2'\nsku = 'nvme'\n")
        .unwrap();
    let first = start(&cluster, &["--config=node.toml", &valid]).unwrap();
    assert!(first[0].contains("127.0.0.2"), "{first:?}");
    assert_eq!(start(&cluster, &["--data-dir=one"]).unwrap(), first);
    assert_eq!(start(&cluster, &["--data-dir=one", &valid]).unwrap(), first);

    refused(&["--data-dir=two", &valid], "already been used");
    refused(&["--data-dir=two"], "did not finish");
    refused(&["--data-dir=one", &expiring], "already belongs to a cluster");
    refused(&["--data-dir=one", "--zone=c"], "cannot change");
    refused(&["--data-dir=three", "--roles=server"], "must be a controller");
    wait_for("the token to expire", || {
        start(&cluster, &["--data-dir=two", &expiring, "--zone=c"]).unwrap_err().contains("expired")
    });
    for (content, reason) in
        [("zome = 'a'", "did you mean `zone`"), ("shards = 0", "node.toml: invalid value"), ("zone =", "line 1")]
    {
        std::fs::write(cluster.folder().join("node.toml"), content).unwrap();
        refused(&["--data-dir=four", "--config=node.toml"], reason);
    }
    let status = cluster.get("/cluster/status");
    let in_b: Vec<_> = status["nodes"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|node| node["zone"] == "b")
        .map(|node| &node["sku"])
        .collect();
    assert_eq!(in_b, [&json!("nvme")]);
}

#[test]
fn a_removed_node_stops_serving() {
    let cluster = Playground::up(1, 2, 1);
    let instance = cluster.node("broker-2")["instance"].clone();
    cluster.gamay_json(&["cluster", "remove", instance.as_str().unwrap(), "--force", "--json"]);
    wait_for("the broker to exit", || {
        cluster.manage(&["status"]);
        cluster.node("broker-2")["pid"].is_null()
    });
    let error = start(&cluster, &["--data-dir", cluster.data_dir("broker-2").to_str().unwrap()]).unwrap_err();
    assert!(error.contains("was removed"), "{error}");
    cluster.manage(&["up"]);
}
