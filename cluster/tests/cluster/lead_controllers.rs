//! Lead partitions, controller modes and periodic tasks.

use crate::playground::{Playground, wait_for};
use cluster_controller::leads::partition_of;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{SystemTime, UNIX_EPOCH};

const ORIGINAL: [&str; 3] = ["controller-1", "controller-2", "controller-3"];

/// Three controllers, and one table in each lead partition.
fn cluster_with_tables() -> Playground {
    let cluster = Playground::up(3, 1, 1);
    let tables: BTreeMap<_, _> = (0..500).map(|n| format!("t{n}")).map(|name| (partition_of(&name), name)).collect();
    tables.values().for_each(|table| cluster.create_table(table, 1));
    set(&cluster, "controller.retention.frequencyPeriod", "2s");
    set(&cluster, "controller.statuschecker.frequencyPeriod", "2s");
    set(&cluster, "controller.purge.frequencyPeriod", "2s");
    cluster
}

fn set(cluster: &Playground, key: &str, value: &str) {
    cluster.ok("POST", "/cluster/configs", &json!({key: value}));
}

fn leader(cluster: &Playground) -> Value {
    cluster.get("/cluster/status")["leader"].take()
}

/// Waits until the schedule has run every task for every table again, on exactly these controllers, or on the Raft
/// leader if there are none.
#[track_caller]
fn await_all_tasks(cluster: &Playground, controllers: &[&str]) {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
    wait_for("every task to run for every table", || {
        let named = controllers.iter().map(|name| cluster.node(name)["instance"].take());
        let expected: BTreeSet<_> =
            named.chain(controllers.is_empty().then(|| leader(cluster))).map(|v| v.to_string()).collect();
        let status = cluster.get("/periodictask/status");
        let runs = status["runs"].as_array().unwrap();
        runs.iter().filter(|run| run["succeeded"] == true && run["timeMs"].as_u64() > Some(since)).count() == 2 * 24 + 1
            && runs.iter().map(|run| run["controller"].to_string()).collect::<BTreeSet<_>>() == expected
    });
}

#[test]
fn rollout_and_rollback_skip_no_table() {
    let cluster = cluster_with_tables();
    let disable = || {
        set(&cluster, "controller.lead.enabled", "false");
        await_all_tasks(&cluster, &[]);
        assert_eq!(
            cluster.get("/leader/tables"),
            json!({"leadControllerEntryMap": {}, "leadControllerResourceEnabled": false})
        );
    };
    let restart_all = |mode| {
        let leads = cluster.get("/leader/tables");
        for controller in ORIGINAL {
            cluster.manage(&["restart", controller, "--", "--controller-mode", mode]);
            await_all_tasks(&cluster, &ORIGINAL);
        }
        wait_for("the same leads as before", || cluster.get("/leader/tables") == leads);
    };
    disable();
    set(&cluster, "controller.lead.enabled", "true");
    await_all_tasks(&cluster, &ORIGINAL);
    restart_all("dual");

    cluster.manage(&["add", "--role", "controller", "--zone", "a", "--", "--controller-mode", "helix-only"]);
    let helix = cluster.node("controller-4")["instance"].take();
    await_all_tasks(&cluster, &ORIGINAL);
    restart_all("pinot-only");
    wait_for("the helix-only controller to lead", || leader(&cluster) == helix);
    await_all_tasks(&cluster, &ORIGINAL);

    restart_all("dual");
    cluster.manage(&["stop", "controller-4"]);
    cluster.gamay_json(&["cluster", "remove", helix.as_str().unwrap(), "--json"]);
    await_all_tasks(&cluster, &ORIGINAL);
    disable();
}

#[test]
fn partitions_of_a_dead_controller_move_after_the_delay() {
    let cluster = cluster_with_tables();
    await_all_tasks(&cluster, &ORIGINAL);
    let leads = cluster.get("/leader/tables")["leadControllerEntryMap"].take();
    let dead = cluster.node("controller-3")["instance"].take();
    let led_by_dead =
        |name: &String| leads[format!("leadControllerResource_{}", partition_of(name))]["leadControllerId"] == dead;
    let table = (0..500).map(|n| format!("old{n}")).find(led_by_dead).unwrap();
    cluster.kill("controller-3");
    wait_for("the lease to expire", || cluster.get(&format!("/leader/tables/{table}")).to_string().contains("null"));

    let time = json!({"name": "id", "dataType": "LONG", "format": "1:DAYS:EPOCH", "granularity": "1:DAYS"});
    let name = json!({"name": "name", "dataType": "STRING"});
    cluster.ok(
        "POST",
        "/schemas",
        &json!({"schemaName": table, "dateTimeFieldSpecs": [time], "dimensionFieldSpecs": [name]}),
    );
    let retention = json!({"timeColumnName": "id", "retentionTimeUnit": "DAYS", "retentionTimeValue": "1"});
    cluster.ok("POST", "/tables", &json!({"tableName": table, "tableType": "OFFLINE", "segmentsConfig": retention}));
    cluster.load(&table, 10_000..10_200);
    let run = || cluster.get(&format!("/periodictask/run?taskname=RetentionManager&tableName={table}"));
    let count = || cluster.rows(&format!("SELECT count(*) FROM {table}"))[0][0].take();
    assert_eq!((run()["succeeded"].take(), count()), (json!(false), json!(200)));

    set(&cluster, "controller.lead.moveDelay", "1s");
    wait_for("the new lead to apply retention", || count() == 0);
    assert_eq!(run()["succeeded"], true);
    cluster.ok("DELETE", &format!("/tables/{table}"), &Value::Null);
    await_all_tasks(&cluster, &ORIGINAL[..2]);
}
