//! Settings without effect are reported, and no others.

use crate::backup::run;
use crate::batch_jobs::{job, schema, upload, with_table};
use crate::harness::{Node, Reply};
use serde_json::{Value, json};

#[track_caller]
fn keys(reply: Reply) -> Vec<String> {
    reply.ok()["unusedSettings"].as_array().unwrap().iter().map(|s| s["key"].as_str().unwrap().to_owned()).collect()
}

fn validate(node: &Node, mut config: Value) -> Vec<String> {
    config["tableName"] = json!("t");
    keys(node.post("/tableConfigs/validate", &json!({"schema": schema(), "offline": config})))
}

#[test]
fn table_config_keys_without_effect() {
    let node = Node::start();
    for (key, value) in [
        ("upsertConfig.mode", json!("FULL")),
        ("dedupConfig", json!({})),
        ("task.taskTypeConfigsMap.MergeRollupTask", json!({})),
        ("tableIndexConfig.jsonIndexConfigs.id", json!({})),
        ("isMaterializedView", json!(true)),
        ("tierConfigs", json!([{"name": "cold", "segmentAge": "7d"}])),
        ("query.expressionOverrideMap.a", json!("b")),
        ("query.timeoutMS", json!(5)),
        ("segmentsConfig.crypterClassName", json!("x")),
        ("segmentsConfig.retentionTimeValue", json!("7")),
        ("segmentsConfig.segmentPushType", json!("REFRESSH")),
        ("tableIndexConfig.loadMode", json!("HEAP")),
        ("tableIndexConfig.jsonIndexColumns", json!(["id"])),
        ("ingestionConfig.transformConfig", json!([{"columnName": "id", "transformFunction": "1"}])),
        ("ingestionConfig.aggregationConfigs", json!([{"columnName": "id", "aggregationFunction": "SUM(id)"}])),
        ("ingestionConfig.complexTypeConfig.delimeter", json!("_")),
        ("ingestionConfig.batchIngestionConfig.consistentDataPush", json!(true)),
    ] {
        assert_eq!(validate(&node, key.rsplit('.').fold(value, |value, name| json!({name: value}))), [key]);
    }
    let fields =
        json!([{"name": "id", "indexTypes": ["INVERTED", "TEXT"], "indexes": {"json": {}, "bloom": {"ffp": 0.1}}}]);
    let expected = ["bloom.ffp", "json", "text"].map(|key| format!("fieldConfigList[].indexes.{key}"));
    assert_eq!(validate(&node, json!({"fieldConfigList": fields})), expected);
}

#[test]
fn keys_that_are_read_are_not_reported_even_at_their_default() {
    let config = json!({
        "segmentsConfig": {"timeColumnName": "day", "replication": "1", "retentionTimeUnit": "DAYS", "retentionTimeValue": 7,
            "segmentPushType": "APPEND", "segmentPushFrequency": "DAILY", "deletedSegmentsRetentionPeriod": "1d", "schemaName": "t"},
        "tableIndexConfig": {"nullHandlingEnabled": true, "sortedColumn": ["day"], "invertedIndexColumns": ["id"],
            "bloomFilterConfigs": {"id": {"fpp": 0.05, "maxSizeInBytes": 0}}, "enableDefaultStarTree": false,
            "starTreeIndexConfigs": [{"dimensionsSplitOrder": ["id"], "functionColumnPairs": ["COUNT__*"], "maxLeafRecords": 1}]},
        "fieldConfigList": [{"name": "id", "encodingType": "DICTIONARY", "indexTypes": ["INVERTED"], "indexes": {"range": {}}}],
        "ingestionConfig": {"continueOnError": false, "rowTimeValueCheck": "false", "filterConfig": {"filterFunction": "id < 0"},
            "transformConfigs": [{"columnName": "id", "transformFunction": "a + 1"}]},
        "query": {"timeoutMs": 100}, "tenants": {}, "quota": {}, "task": null,
    });
    assert_eq!(validate(&Node::start(), config), [""; 0]);
}

#[test]
fn every_route_that_takes_settings_reports_them() {
    let node = Node::start();
    let mut schema = schema();
    schema["dimensionFieldSpecs"][0]["defaultNulValue"] = json!(0);
    schema["primaryKeyColumns"] = json!(["id"]);
    let config = json!({"tableName": "t", "quotas": 1});
    let both = json!({"schema": schema, "offline": config});
    let expected = ["quotas", "dimensionFieldSpecs[].defaultNulValue", "primaryKeyColumns"];
    for reply in
        [node.post("/schemas/validate", &schema), node.post("/schemas", &schema), node.put("/schemas/t", &schema)]
    {
        assert_eq!(keys(reply), expected[1..]);
    }
    assert_eq!(keys(node.post("/tables", &config)), expected);
    node.delete("/tables/t").ok();
    for reply in [
        node.post("/tableConfigs", &both),
        node.put("/tableConfigs/t", &both),
        node.post("/tables/validate", &config),
        node.put("/tables/t", &config),
        node.get("/tables/t/unusedSettings"),
    ] {
        assert_eq!(keys(reply), expected);
    }
    let batch = json!({"inputFormat": "csv", "recordReader.prop.delimiter": ",", "recordReader.prop.delimeter": ";"});
    assert_eq!(keys(upload(&node, 1, &batch)), ["recordReader.prop.delimeter"]);
    let cluster = json!({"controller.ingestFromURI.allowLocalFileSystem": false, "pinot.other": 1});
    assert_eq!(keys(node.post("/cluster/configs", &cluster)), ["pinot.other"]);
    assert_eq!(keys(node.get("/cluster/unusedSettings")), ["pinot.other"]);
}

#[test]
fn commands_warn() {
    let node = with_table(json!({}));
    node.file("t.json", json!({"tableName": "t", "quotas": 1}).to_string());
    node.file("t.csv", "id,day\n1,1\n");
    let warning = "warning: table config: `quotas` has no effect; did you mean `quota`?";
    for command in [
        "AddTable -tableConfigFile t.json -update -exec",
        "ingest t.csv --table t",
        "table show t",
        "segment build t.csv --table t --table-config t.json --out out",
    ] {
        let stderr = run(&node, &command.split(' ').collect::<Vec<_>>(), 0);
        assert!(stderr.contains(warning), "{command}: {stderr}");
    }
    let stderr = job(&node, &[2], "authToken: secret\npinotFSSpecs:\npushJobSpec: {pushAttempts: 2}", 0);
    let warnings: Vec<_> = stderr.lines().filter(|line| line.starts_with("warning")).collect();
    assert_eq!(warnings, ["warning: job spec: `pushJobSpec.pushAttempts` has no effect", warning]);
}

#[test]
fn a_primary_key_that_a_table_uses_is_not_reported() {
    let node = Node::start();
    let mut schema = schema();
    schema["primaryKeyColumns"] = json!(["id"]);
    node.post("/schemas", &schema).ok();
    node.post("/tables", &json!({"tableName": "t", "tableType": "OFFLINE", "isDimTable": true})).ok();
    assert!(keys(node.put("/schemas/t", &schema)).is_empty());
}
