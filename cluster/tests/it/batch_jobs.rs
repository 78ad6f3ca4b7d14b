//! Successive batch loads replace only what their settings ask for.

use crate::backup::run;
use crate::harness::{Node, Reply};
use crate::user_files::{assert_intact, plant};
use cluster::cli::client::encode;
use serde_json::{Value, json};
use std::fs;

pub fn schema() -> Value {
    json!({"schemaName": "t", "dimensionFieldSpecs": [{"name": "id", "dataType": "INT"}],
        "dateTimeFieldSpecs": [{"name": "day", "dataType": "INT", "format": "1:DAYS:EPOCH", "granularity": "1:DAYS"}]})
}

pub fn with_table(mut config: Value) -> Node {
    let node = Node::start();
    config["tableName"] = json!("t");
    node.post("/tableConfigs", &json!({"schema": schema(), "offline": config})).ok();
    node
}

fn with_time_column() -> Node {
    with_table(json!({"segmentsConfig": {"timeColumnName": "day"}}))
}

/// Runs a job over one file per day, checks its exit code and returns stderr.
#[track_caller]
pub fn job(node: &Node, days: &[u32], settings: &str, code: i32) -> String {
    let input = tempfile::Builder::new().prefix("input").tempdir_in(node.folder()).unwrap();
    for day in days {
        fs::write(input.path().join(format!("{day}.csv")), format!("id,day\n1,{day}\n")).unwrap();
    }
    let common = "jobType: SegmentCreationAndTarPush\nrecordReaderSpec: {dataFormat: csv}\ntableSpec: {tableName: t}";
    node.file("job.yaml", format!("{common}\ninputDirURI: {}\n{settings}\n", input.path().display()));
    run(node, &["ingest", "--job", "job.yaml"], code)
}

pub fn upload(node: &Node, day: u32, config: &Value) -> Reply {
    let url = format!("/ingestFromFile?tableNameWithType=t_OFFLINE&batchConfigMapStr={}", encode(&config.to_string()));
    node.post_text(&url, "text/csv", format!("id,day\n1,{day}\n").as_bytes())
}

fn days(node: &Node) -> Value {
    node.rows("SELECT \"day\" FROM t ORDER BY 1").as_array().unwrap().iter().map(|row| row[0].clone()).collect()
}

#[test]
fn the_default_push_type_is_append() {
    let node = with_time_column();
    for day in [1, 2, 3, 2] {
        job(&node, &[day], "segmentNameGeneratorSpec: {type: normalizedDate}", 0);
    }
    assert_eq!(days(&node), json!([1, 2, 3]));
}

#[test]
fn a_uuid_keeps_jobs_apart() {
    let node = with_table(json!({}));
    for day in [1, 2] {
        job(&node, &[day], "segmentNameGeneratorSpec: {configs: {append.uuid.to.segment.name: true}}", 0);
    }
    assert_eq!(days(&node), json!([1, 2]));
}

#[test]
fn names_without_times_replace_with_a_warning() {
    let node = with_time_column();
    let settings = "segmentNameGeneratorSpec: {configs: {exclude.time.in.segment.name: true}}";
    assert!(!job(&node, &[1], settings, 0).contains("warning"));
    assert!(job(&node, &[2], settings, 0).contains("replacing segment t_OFFLINE_0"));
    assert_eq!(days(&node), json!([2]));
}

#[test]
fn an_ignored_naming_key_stops_a_replacement() {
    let node = with_table(json!({}));
    job(&node, &[1], "", 0);
    for (key, value) in [("append.uuid", "true"), ("append.uuid.to.segment.name", "yes"), ("segment.name.prefix", "b")]
    {
        assert!(
            job(&node, &[2], &format!("segmentNameGeneratorSpec: {{configs: {{{key}: {value}}}}}"), 1).contains(key)
        );
    }
    assert_eq!(days(&node), json!([1]));
}

#[test]
fn a_consistent_push_replaces_the_whole_table() {
    let batch = json!({"segmentIngestionType": "REFRESH", "consistentDataPush": true});
    let node = with_table(json!({"ingestionConfig": {"batchIngestionConfig": batch}}));
    job(&node, &[1, 2], "", 0);
    job(&node, &[3], "", 0);
    assert_eq!(days(&node), json!([3]));
}

#[test]
fn a_file_in_the_output_folder_is_neither_pushed_instead_nor_lost() {
    let node = with_table(json!({}));
    job(&node, &[1], "outputDirURI: out", 0);
    job(&node, &[1], "outputDirURI: out", 0);
    assert!(job(&node, &[2], "outputDirURI: out", 1).contains("overwriteOutput"));
    let file = node.folder().join("out/t_OFFLINE_0.segment");
    plant(&file);
    job(&node, &[2], "outputDirURI: out\noverwriteOutput: true", 1);
    assert_intact(&file);
}

#[test]
fn only_selected_segments_are_pushed_and_cleaned_up() {
    let node = with_table(json!({}));
    let settings =
        "outputDirURI: out\ncleanUpOutputDir: true\npushJobSpec: {pushFileNamePattern: 'glob:**/*_1.tar.gz'}";
    job(&node, &[1, 2], settings, 0);
    assert_eq!(days(&node), json!([2]));
    assert_eq!(crate::damage::files(&node.folder().join("out")), [node.folder().join("out/t_OFFLINE_0.segment")]);
}

#[test]
fn uploads_with_one_postfix_replace_only_the_same_time_range() {
    let node = with_time_column();
    let mut config = json!({"inputFormat": "csv", "segmentNameGenerator.configs.segment.name.postfix": "daily"});
    for day in [1, 2, 1, 2] {
        upload(&node, day, &config).ok();
    }
    assert_eq!(days(&node), json!([1, 2]));
    config["segmentNameGenerator.configs.segment.name.prefix"] = json!("other");
    assert_eq!(upload(&node, 1, &config).status, 400);
    config["segmentNameGenerator.configs.append.uuid.to.segment.name"] = json!("true");
    upload(&node, 1, &config).ok();
    assert_eq!(days(&node), json!([1, 1, 2]));
}
