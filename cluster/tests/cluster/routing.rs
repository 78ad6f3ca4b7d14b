//! Replica selection, pruning, failover, quotas and cluster-wide query management.

use crate::playground::{Playground, wait_for};
use crate::sql::{csv, load, measure};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

fn debug(cluster: &Playground, path: &str) -> Value {
    cluster.get(&format!("{}/debug/{path}", cluster.url("broker-1")))
}

fn wait_for_servers(cluster: &Playground) {
    wait_for("every server's heartbeat", || {
        debug(cluster, "serverRoutingStats").as_object().unwrap().values().all(|server| server["live"] == true)
    });
}

#[test]
fn every_strategy_gives_the_same_rows_while_servers_fail() {
    let cluster = Playground::up(1, 1, 3);
    let strategies = [
        ("balanced", 3),
        ("replicaGroup", 1),
        ("strictReplicaGroup", 1),
        ("partitionAware", 3),
        ("minimalServers", 1),
        ("adaptive", 1),
    ];
    let rows = csv("id,tie", 600, |id| format!("{id},{}", id % 50));
    for (name, servers) in strategies {
        let mut config = json!({"segmentsConfig": {"replication": "3"}, "routing": {"instanceSelectorType": name}});
        let groups = json!({"replicaGroupBased": true, "numReplicaGroups": 3});
        config["instanceAssignmentConfigMap"] = json!({"OFFLINE": {"replicaGroupPartitionConfig": groups}});
        load(&cluster, name, config, &rows, 100);
        wait_for(name, || cluster.query(&format!("SELECT sum(id) FROM {name}"))["numServersQueried"] == servers);
    }
    load(&cluster, "lone", json!({}), &rows, 100);
    let url = format!("{}/query", cluster.url("broker-1"));
    let check = |table: &str| {
        for tie in 0..12 {
            let ties = format!("SELECT id FROM {table} WHERE tie >= {tie} ORDER BY tie LIMIT 4 OFFSET 3");
            let sums = format!("SELECT sum(id) FROM {table} WHERE tie <= {tie} GROUP BY tie ORDER BY 1 DESC LIMIT 1");
            let first = json!([150, 200, 250, 300].map(|id| [id + tie]));
            for (sql, expected) in [(ties, first), (sums, json!([[3300 + 12 * tie]]))] {
                let response = cluster.ok("POST", &url, &json!({"sql": sql}));
                assert_eq!(
                    (&response["exceptions"], &response["resultTable"]["rows"]),
                    (&json!([]), &expected),
                    "{sql}"
                );
            }
        }
    };
    // All at once, so that each strategy meets the failed server before the broker knows of it.
    let check_all = || std::thread::scope(|scope| drop(strategies.map(|(name, _)| scope.spawn(|| check(name)))));
    check_all();
    cluster.signal("server-1", Signal::STOP);
    check_all();
    cluster.signal("server-1", Signal::CONT);
    wait_for_servers(&cluster);
    cluster.signal("server-2", Signal::KILL);
    cluster.signal("server-3", Signal::STOP);
    check_all();
    let rerouted = ["failovers", "hedges"].map(|kind| cluster.metric("broker-1", &format!("gamay_leaf_{kind}_total")));
    assert_ne!(rerouted, [0.0; 2]);
    cluster.manage(&["restart", "broker-1"]);
    check_all();

    let started = Instant::now();
    let partial = cluster.query("SET timeoutMs = 100000; SELECT count(*) FROM lone");
    assert!(started.elapsed() < Duration::from_secs(20));
    assert_eq!((&partial["partialResult"], &partial["resultTable"]["rows"]), (&json!(true), &json!([[200]])));
    assert_eq!(partial["exceptions"][0]["errorCode"], 305);
    assert_eq!(cluster.rows("SELECT unavailable_segments FROM system.tables WHERE name = 'lone'"), json!([[4]]));
}

#[test]
fn the_broker_prunes_by_time_and_partition() {
    let cluster = Playground::up(1, 1, 3);
    let time =
        |name| json!({"name": name, "dataType": "LONG", "format": "1:SECONDS:EPOCH", "granularity": "1:SECONDS"});
    let member = json!([{"name": "member", "dataType": "INT"}]);
    let schema =
        json!({"schemaName": "t", "dimensionFieldSpecs": member, "dateTimeFieldSpecs": [time("up"), time("down")]});
    cluster.ok("POST", "/schemas", &schema);
    let partitions = json!({"columnPartitionMap": {"member": {"functionName": "Modulo", "numPartitions": 3}}});
    let mut config = json!({
        "tableName": "t",
        "tableType": "OFFLINE",
        "segmentsConfig": {"timeColumnName": "up"},
        "tableIndexConfig": {"segmentPartitionConfig": partitions},
        "routing": {"segmentPrunerTypes": ["time", "partition"], "instanceSelectorType": "partitionAware"},
        "quota": {"maxQueriesPerSecond": "1000"},
    });
    assert_eq!(cluster.ok("POST", "/tables", &config)["unusedSettings"], json!([]));
    let rows = csv("member,up,down", 9000, |id| format!("{},{id},{}", id % 3000 * 3 + id / 3000, 9000 - id));
    load(&cluster, "t", config.clone(), &rows, 3000);
    let check = |filter: &str, count: u64, pruned: u64| {
        let response = cluster.query(&format!("SELECT count(*) FROM t WHERE {filter}"));
        let found = json!([
            response["resultTable"]["rows"][0][0],
            response["numSegmentsPrunedByBroker"],
            response["totalDocs"]
        ]);
        assert_eq!(found, json!([count, pruned, 9000]), "{filter}: {response}");
    };
    wait_for("the broker to see all segments", || {
        debug(&cluster, "routingTable/t")["t_OFFLINE"].as_object().unwrap().len() == 3
    });
    check("member = 4", 1, 2);
    check("member IN (4, 5, 7)", 3, 1);
    check("member <> 4", 8999, 0);
    check("up BETWEEN 2999 AND 3000", 2, 1);
    check("up < 5 OR member = 4", 6, 0);
    check("up < 5 AND member = 4", 0, 3);
    let route = debug(&cluster, "routingTable/sql?query=SELECT+*+FROM+t+WHERE+member%3D4");
    assert_eq!(route["t_OFFLINE"].as_object().unwrap().len(), 1, "{route}");

    // No partition spans servers, so they apply any top-N themselves.
    let (rows, _, bytes) = measure(&cluster, "SELECT member FROM t GROUP BY member ORDER BY avg(down) LIMIT 2");
    assert_eq!((rows, bytes < 10_000), (json!([[8999], [8996]]), true));

    config["segmentsConfig"]["timeColumnName"] = "down".into();
    cluster.ok("PUT", "/tables/t", &config);
    wait_for("the new config", || cluster.rows("SELECT time_column FROM system.tables") == json!([["down"]]));
    check("down <= 5", 5, 2);
}

#[test]
fn system_tables_quotas_and_cancel_span_the_cluster() {
    let cluster = Playground::up(1, 2, 2);
    cluster.create_table("t", 1);
    cluster.load("t", 0..3000);
    wait_for("the details of all segments", || {
        cluster.rows("SELECT count(residency) FROM system.segments") == json!([[30]])
    });
    assert_eq!(cluster.rows("SELECT sum(distinct_values) FROM system.columns WHERE name = 'name'"), json!([[300]]));
    wait_for("all nodes", || cluster.rows("SELECT count(DISTINCT name) FROM system.nodes") == json!([[5]]));

    let endless = "SET timeoutMs = 100000; SET clientQueryId = 'mine'; \
                   SELECT count(*) FROM t a CROSS JOIN t b CROSS JOIN t c WHERE a.id + b.id + c.id < 0";
    let broker = cluster.node("broker-2")["instance"].as_str().unwrap().to_owned();
    for by_client_id in [false, true] {
        std::thread::scope(|scope| {
            let url = format!("{}/query", cluster.url("broker-2"));
            let cluster = &cluster;
            let query = scope.spawn(move || cluster.request("POST", &url, &json!({"sql": endless})).1);
            let listed = || cluster.rows("SELECT id FROM system.queries WHERE client_id = 'mine'")[0][0].clone();
            wait_for("the other broker to list the query", || listed().is_string());
            let id = listed().as_str().unwrap().to_owned();
            assert_eq!(cluster.get("/queries")[&broker][&id], endless);
            assert_eq!(cluster.request("DELETE", &format!("/query/Broker_none_1/{id}"), &Value::Null).0, 404);
            let path = if by_client_id { "/clientQuery/mine".to_owned() } else { format!("/query/{broker}/{id}") };
            cluster.ok("DELETE", &path, &Value::Null);
            assert_eq!(query.join().unwrap()["exceptions"][0]["errorCode"], 503);
        });
    }

    let mut config = cluster.get("/tables/t")["OFFLINE"].take();
    config["quota"] = json!({"maxQueriesPerSecond": "0.002"});
    cluster.ok("PUT", "/tables/t", &config);
    wait_for("each broker to get half", || debug(&cluster, "tables/queryQuota/t") == 0.001);
    assert_eq!(cluster.rows("SELECT count(*) FROM t a JOIN t b ON a.id = b.id"), json!([[3000]]));
    assert_eq!(cluster.query("SELECT count(*) FROM t")["exceptions"][0]["errorCode"], 429);
}

#[test]
fn cancelling_a_query_frees_its_slot_on_the_server() {
    let cluster = Playground::up_with(1, 1, 1, &["--queries-max", "1"], &[]);
    load(&cluster, "t", json!({}), &csv("id", 200_000, |id| id.to_string()), 200_000);
    let slow = "SET timeoutMs = 110000; SET clientQueryId = 'slow'; \
                SELECT max(length(regexp_replace(repeat(CAST(id AS VARCHAR), 2000), '(.)', '$1'))) FROM t";
    // The controller has its own slot, so only the server's can be taken.
    let probe = || cluster.request("POST", "/sql", &json!({"sql": "SET timeoutMs = 1000; SELECT sum(id) FROM t"})).1;
    std::thread::scope(|scope| {
        let query = scope.spawn(|| cluster.query(slow));
        wait_for("the server to be full", || query.is_finished() || probe()["exceptions"][0]["errorCode"] == 211);
        cluster.request("DELETE", "/clientQuery/slow", &Value::Null);
        let response = query.join().unwrap();
        assert_eq!(response["exceptions"][0]["errorCode"], 503, "{response}");
    });
    wait_for("the slot", || probe()["exceptions"] == json!([]));
}

#[test]
fn a_broker_that_is_also_a_server_scatters_only_tables_that_it_lacks_segments_of() {
    struct Process(std::process::Child);
    impl Drop for Process {
        fn drop(&mut self) {
            let _ = self.0.kill().and_then(|()| self.0.wait());
        }
    }
    let cluster = Playground::up(1, 1, 1);
    let token = cluster.gamay_json(&["cluster", "token", "--json", "--roles", "broker,server", "--zone", "b"]);
    let mut start = cluster.command(&["start", "--data-dir", "both", "--zone", "b", "--host-id", "both", "--join"]);
    start.arg(token["token"].as_str().unwrap()).stdout(std::process::Stdio::null());
    start.args(["broker", "postgres", "flight", "query", "control", "bulk"].map(|port| format!("--{port}-port=0")));
    let _both = Process(start.spawn().unwrap());
    let known = cluster.url("broker-1");
    let other_broker = || {
        let nodes = cluster.get("/cluster/status")["nodes"].take();
        let brokers =
            nodes.as_array().unwrap().iter().filter_map(|node| node["instance"].as_str()?.strip_prefix("Broker_"));
        brokers.map(|address| format!("http://{}", address.replace('_', ":"))).find(|url| *url != known)
    };
    wait_for("the node to join", || other_broker().is_some());
    wait_for_servers(&cluster);
    let url = format!("{}/query", other_broker().unwrap());
    for (table, replication, servers) in [("everywhere", 2, 1), ("spread", 1, 2)] {
        cluster.create_table(table, replication);
        cluster.load(table, 0..400);
        let response = cluster.ok("POST", &url, &json!({"sql": format!("SELECT sum(id) FROM {table}")}));
        assert_eq!(
            json!([response["resultTable"]["rows"], response["numServersQueried"]]),
            json!([[[79_800]], servers])
        );
        assert_eq!(cluster.metric("server-1", "gamay_leaf_requests_total"), f64::from(servers - 1));
    }
}
