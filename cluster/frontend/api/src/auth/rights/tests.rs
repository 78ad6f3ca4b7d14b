use super::needs::{Right, needs};
use cluster_auth::Permission::Delete;
use cluster_catalog::State;
use cluster_types::{ClusterId, TableConfig};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::Path;

/// The rights that `after` needs and `before` does not have.
fn requested(before: Value, after: Value) -> Vec<Right> {
    let state = State::new(ClusterId([1; 16]));
    let [before, after] = [before, after].map(|mut config| {
        config["tableName"] = "t".into();
        needs(&TableConfig::from_json(&config.to_string()).unwrap(), &state)
    });
    after.into_iter().filter(|need| !before.contains(need)).map(|need| need.right).collect()
}

fn task(name: &str, settings: Value) -> Value {
    json!({"task": {"taskTypeConfigsMap": {name: settings}}})
}

fn stream(settings: Value) -> Value {
    json!({"tableIndexConfig": {"streamConfigs": settings}})
}

#[test]
fn settings_that_discard_rows_need_delete_when_added_or_changed() {
    let retention = |days| json!({"segmentsConfig": {"retentionTimeUnit": "DAYS", "retentionTimeValue": days}});
    let window = json!({"segmentsConfig": {"deletedSegmentsRetentionPeriod": "30d"}});
    let rollup = |buffer| task("MergeRollupTask", json!({"1d.mergeType": "rollup", "1d.bufferTimePeriod": buffer}));
    for (before, after, needs_delete) in [
        (json!({}), task("PurgeTask", json!({"where": "true"})), true),
        (task("PurgeTask", json!({"where": "true"})), json!({}), false),
        (json!({}), task("MergeRollupTask", json!({"1d.mergeType": "Concat"})), false),
        (json!({}), task("MergeRollupTask", json!({"1d.eraseDimensionValues": "a"})), true),
        (json!({}), task("RealtimeToOfflineSegmentsTask", json!({"roundBucketTimePeriod": "1d"})), true),
        (json!({}), task("RealtimeToOfflineSegmentsTask", json!({"collectorType": "dedup"})), true),
        (rollup("9d"), rollup("9d"), false),
        (rollup("9d"), rollup("1d"), true),
        (retention("9"), retention("1"), true),
        (retention("9"), json!({}), false),
        (window, json!({}), true),
    ] {
        let requested = requested(before, after.clone());
        assert_eq!(requested.contains(&Right::Permission(Delete)), needs_delete, "{after}");
    }
}

#[test]
fn a_source_is_requested_again_when_what_it_is_used_with_changes() {
    let kafka = |topic, rows| {
        stream(json!({
            "stream.kafka.broker.list": "kafka:9092",
            "stream.kafka.topic.name": topic,
            "realtime.segment.flush.threshold.rows": rows,
            "sasl.password": "${SECRET}",
            "sasl.jaas.config": "Module required ssl.keystore.location=\"/keys/a.pem\";",
        }))
    };
    let all =
        [Right::Addresses("kafka:9092".into()), Right::Variable("${SECRET}".into()), Right::Path("/keys/a.pem".into())];
    assert_eq!(requested(json!({}), kafka("own", 1)), all);
    assert_eq!(requested(kafka("own", 1), kafka("own", 2)), []);
    assert_eq!(requested(kafka("own", 1), kafka("other", 1)), all);
}

/// The typed fields of a table config are released and cannot grow, so a new setting is read from an `other` map.
#[test]
fn every_untyped_section_that_is_read_is_classified() {
    let handled = ["streamConfigs", "streamIngestionConfig", "batchIngestionConfig", "task", "segmentPushType"];
    let harmless = [
        "childFieldSpecs",
        "enrichmentConfigs",
        "functionConfig",
        "instanceAssignmentConfigMap",
        "replicasPerPartition",
        "segmentAssignmentConfigMap",
        "segmentPushFrequency",
        "tierConfigs",
        "useFixedReplica",
    ];
    let mut read = BTreeSet::new();
    collect_sections(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."), &mut read);
    let classified: BTreeSet<_> = handled.into_iter().chain(harmless).map(str::to_owned).collect();
    assert_eq!(read, classified, "decide in needs.rs what the section requires, and list it here");
}

fn collect_sections(folder: &Path, read: &mut BTreeSet<String>) {
    for path in folder.read_dir().unwrap().map(|entry| entry.unwrap().path()) {
        if ["tests", "tests.rs", "node_modules"].iter().any(|name| path.ends_with(name)) {
            continue;
        }
        if path.is_dir() {
            collect_sections(&path, read);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let source: String = std::fs::read_to_string(path).unwrap().split_whitespace().collect();
            let uses = source.split(".other.get(\"").skip(1).chain(source.split(".other[\"").skip(1));
            read.extend(uses.filter_map(|rest| rest.split('"').next()).map(str::to_owned));
        }
    }
}
