//! Placement, repair, tenants and quotas as an operator sees them.

use crate::playground::{Playground, wait_for};
use serde_json::{Value, json};
use std::collections::BTreeSet;

fn instance(cluster: &Playground, node: &str) -> String {
    cluster.node(node)["instance"].as_str().unwrap().to_owned()
}

/// The servers of each segment in `idealstate` or `externalview`.
fn servers(cluster: &Playground, table: &str, view: &str) -> Vec<BTreeSet<String>> {
    let view = cluster.get(&format!("/tables/{table}/{view}"));
    view["OFFLINE"]
        .as_object()
        .unwrap()
        .values()
        .map(|states| states.as_object().unwrap().keys().cloned().collect())
        .collect()
}

fn configure(cluster: &Playground, table: &str, key: &str, value: Value) -> (u16, Value) {
    let path = format!("/tables/{table}");
    let mut config = cluster.get(&path)["OFFLINE"].take();
    config[key] = value;
    cluster.request("PUT", &path, &config)
}

fn kill_and_await_lease(cluster: &Playground, node: &str) {
    cluster.kill(node);
    let name = json!(instance(cluster, node));
    wait_for("the lease to expire", || !cluster.get("/liveinstances")["instances"].as_array().unwrap().contains(&name));
}

fn await_health(cluster: &Playground) {
    wait_for("a healthy cluster", || cluster.get("/cluster/status")["healthy"] == true);
}

#[test]
fn a_lost_server_is_replaced_only_after_the_delay() {
    let cluster = Playground::up(1, 1, 4);
    let tables = ["balanced", "grouped"];
    tables.iter().for_each(|table| cluster.create_table(table, 2));
    let groups = json!({"OFFLINE": {"replicaGroupPartitionConfig": {"replicaGroupBased": true}}});
    assert_eq!(configure(&cluster, "grouped", "instanceAssignmentConfigMap", groups).1["unusedSettings"], json!([]));
    tables.iter().for_each(|table| cluster.load(table, 0..800));
    await_health(&cluster);
    let views = |view| tables.map(|table| servers(&cluster, table, view)).concat();
    let at_risk = || -> u64 {
        let zones = cluster.get("/safety/zoneLoss")["zones"].take();
        ["a", "b", "c"].iter().map(|zone| zones[zone]["unavailableSegments"].as_u64().unwrap()).sum()
    };
    let (before, lost) = (views("idealstate"), instance(&cluster, "server-2"));
    assert_eq!((before.len(), at_risk()), (16, 0));
    assert_eq!(views("externalview"), before);
    assert_eq!(servers(&cluster, "grouped", "idealstate").iter().collect::<BTreeSet<_>>().len(), 2);

    kill_and_await_lease(&cluster, "server-2");
    assert_eq!(at_risk(), before.iter().filter(|servers| servers.contains(&lost)).count() as u64);
    assert!(views("externalview").iter().all(|servers| !servers.contains(&lost)));
    assert!(cluster.get("/tables/balanced/segmentsStatus").to_string().contains("UPDATING"));
    let printed = String::from_utf8(cluster.gamay(&["cluster", "status"]).stdout).unwrap();
    assert!(printed.lines().any(|line| line.contains(&lost) && line.contains("down")), "{printed}");
    cluster.manage(&["start", "server-2"]);
    await_health(&cluster);
    assert_eq!(views("idealstate"), before);

    assert_eq!(cluster.request("POST", "/cluster/configs", &json!({"controller.repair.delay": "soon"})).0, 400);
    assert_eq!(
        cluster.ok("POST", "/cluster/configs", &json!({"controller.repair.delay": "2s"}))["unusedSettings"],
        json!([])
    );
    cluster.kill("server-2");
    wait_for("the repair", || views("idealstate").iter().all(|servers| servers.len() == 2 && !servers.contains(&lost)));
    assert_eq!(at_risk(), 0);
    cluster.kill("server-3");
    for table in tables {
        assert_eq!(cluster.rows(&format!("SELECT count(*), count(DISTINCT id) FROM {table}")), json!([[800, 800]]));
    }
}

#[test]
fn new_servers_fill_missing_replicas_and_the_only_copy_is_kept() {
    let cluster = Playground::up(1, 1, 1);
    cluster.create_table("t", 2);
    cluster.load("t", 0..300);
    assert_eq!(cluster.gamay_json(&["cluster", "status", "--json"])["underReplicatedTables"], json!(["t_OFFLINE"]));
    let first = instance(&cluster, "server-1");
    let refusal = || String::from_utf8(cluster.gamay(&["cluster", "remove", &first]).stderr).unwrap();
    kill_and_await_lease(&cluster, "server-1");
    assert!(refusal().contains("no other server has 3 of its segments"));
    assert_eq!(cluster.get("/tables/t/segmentsStatus")[0]["segmentStatus"], "BAD");

    cluster.manage(&["start", "server-1"]);
    cluster.manage(&["add", "--role", "server", "--zone", "b"]);
    await_health(&cluster);
    cluster.manage(&["add", "--role", "server", "--zone", "b"]);
    let segment = cluster.get("/segments/t")[0]["OFFLINE"][0].take();
    let explained = cluster.get(&format!("/placement/explain?table=t&segment={}", segment.as_str().unwrap()));
    let mut reasons: Vec<_> =
        explained["servers"].as_array().unwrap().iter().map(|s| s["reason"].as_str().unwrap()).collect();
    reasons.sort_unstable();
    assert_eq!(reasons, ["holds a replica", "holds a replica", "its zone already has a replica"]);
    assert!(refusal().contains("still running"));

    cluster.kill("server-1");
    cluster.gamay_json(&["cluster", "remove", &first, "--dry-run", "--json"]);
    cluster.get(&format!("/instances/{first}"));
    cluster.gamay_json(&["cluster", "remove", &first, "--json"]);
    await_health(&cluster);
    assert_eq!(cluster.request("GET", &format!("/instances/{first}"), &Value::Null).0, 404);
    cluster.kill("server-2");
    assert_eq!(cluster.rows("SELECT count(DISTINCT id) FROM t"), json!([[300]]));
}

#[test]
fn tenants_and_quotas_limit_where_and_how_much_is_stored() {
    let cluster = Playground::up(1, 2, 3);
    let [one, two, three, broker] =
        ["server-1", "server-2", "server-3", "broker-2"].map(|node| instance(&cluster, node));
    let put = |path: String| cluster.request("PUT", &format!("/instances/{path}"), &Value::Null).0;
    ["t", "plain"].iter().for_each(|table| cluster.create_table(table, 1));
    let gold = json!({"server": "gold", "broker": "gold"});
    let tenant = json!({"tenantRole": "SERVER", "tenantName": "gold", "offlineInstances": 2});
    assert_eq!(configure(&cluster, "t", "tenants", gold.clone()).0, 400);
    assert_eq!(cluster.request("POST", "/tenants", &tenant).0, 400);
    assert_eq!([&two, &three, &one].map(|name| put(format!("{name}/updateTags?tags="))), [200, 200, 400]);
    assert_eq!(["OFFLINE", "BROKER"].map(|kind| put(format!("{broker}/updateTags?tags=gold_{kind}"))), [400, 200]);
    cluster.ok("POST", "/tenants", &tenant);
    assert_eq!(configure(&cluster, "t", "tenants", gold).1["unusedSettings"], json!([]));
    assert_eq!(cluster.get("/tenants")["SERVER_TENANTS"], json!(["DefaultTenant", "gold"]));
    assert_eq!(cluster.get("/tenants/gold")["ServerInstances"], json!(BTreeSet::from([&two, &three])));
    assert_eq!(cluster.get("/tenants/gold/tables")["tables"], json!(["t_OFFLINE"]));
    assert_eq!(cluster.get("/brokers/tables/t"), json!([broker]));

    assert_eq!(put(format!("{three}/state?state=disable")), 200);
    for (table, server) in [("t", two), ("plain", one)] {
        cluster.load(table, 0..300);
        assert_eq!(servers(&cluster, table, "idealstate"), vec![BTreeSet::from([server]); 3]);
    }
    assert_eq!(configure(&cluster, "plain", "quota", json!({"storage": "much"})).0, 400);
    assert_eq!(configure(&cluster, "plain", "quota", json!({"storage": "1K"})).1["unusedSettings"], json!([]));
    let refused = cluster.ingest("plain", 300..400).output().unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("storage quota"), "{refused:?}");
    assert_eq!(cluster.rows("SELECT count(*) FROM plain"), json!([[300]]));

    assert_eq!(configure(&cluster, "t", "metadata", json!({"customConfigs": {"url": "hunter2"}})).0, 200);
    cluster.ok("POST", "/cluster/configs", &json!({"some.key": "hunter2"}));
    for arguments in [&["catalog", "show"][..], &["catalog", "show", "--json"]] {
        let shown = String::from_utf8(cluster.gamay(arguments).stdout).unwrap();
        assert!(shown.contains("t_OFFLINE") && shown.contains("some.key") && !shown.contains("hunter2"), "{shown}");
    }

    kill_and_await_lease(&cluster, "broker-2");
    assert_eq!(cluster.get("/v2/brokers/tables?state=ONLINE")["t"], json!([]));
    assert_eq!(cluster.get("/brokers/tables/t?state=OFFLINE"), json!([broker]));
    let delete = |path| cluster.request("DELETE", path, &Value::Null).0;
    assert_eq!(["/tenants/gold?type=SERVER", "/tables/t", "/tenants/gold?type=SERVER"].map(delete), [400, 200, 200]);
}
