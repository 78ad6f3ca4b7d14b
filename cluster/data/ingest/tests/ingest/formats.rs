//! What the formats have in common.

use std::path::Path;

use cluster_ingest::{Cancel, InferOptions, Source, infer_schema};
use serde_json::{Value as Json, json};

use crate::support::{Job, all_rows, schema};

#[test]
fn the_same_rows_of_every_format_are_the_same_bytes() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cases/same-rows");
    let columns = [
        ("i", "INT"),
        ("l", "LONG"),
        ("d", "DOUBLE"),
        ("b", "BOOLEAN"),
        ("s", "STRING"),
        ("at", "TIMESTAMP"),
        ("x", "BYTES"),
        ("dec", "BIG_DECIMAL"),
        ("tags", "STRING[]"),
        ("who", "JSON"),
    ];
    let mut first: Option<(Vec<u8>, Vec<Json>)> = None;
    for ending in ["csv", "json", "parquet", "avro", "orc"] {
        let source = Source::from_path(folder.join(format!("input.{ending}"))).expect("a known format");
        let job = Job::new(vec![source], schema(&columns));
        let report = job.run().unwrap_or_else(|e| panic!("{ending}: {e}"));
        let rows = all_rows(&report);
        let bytes = std::fs::read(&report.segments[0].path).expect("read the segment");
        match &first {
            None => {
                assert_eq!(rows.len(), 500);
                assert_eq!(rows[1]["who"], json!(r#"{"name":"n1","age":1}"#));
                // An empty list is no NULL, and NULL no empty list.
                assert_eq!((&rows[0]["tags"], &rows[5]["tags"]), (&json!([]), &Json::Null));
                first = Some((bytes, rows));
            }
            Some((same, same_rows)) => {
                assert_eq!(&rows, same_rows, "{ending}");
                assert!(&bytes == same, "{ending}: the rows are the same, the bytes are not");
            }
        }
    }
}

/// A column that some files lack, an int that becomes a long, a default: one table of them all.
#[test]
fn avro_files_of_different_schemas_are_one_load() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cases/evolving");
    let sources: Vec<Source> =
        ["old.avro", "new.avro"].iter().map(|n| Source::from_path(folder.join(n)).expect("avro")).collect();
    let schema =
        infer_schema("t", &sources, &InferOptions::default(), &|_| {}, &Cancel::new()).expect("a schema").schema;
    let job = Job::new(sources, schema);
    let rows = all_rows(&job.run().expect("it builds"));
    assert_eq!(
        rows,
        [
            json!({"id": 1, "gone": "x", "kind": "old", "note": null, "tags": ["a", "b"]}),
            json!({"id": 5_000_000_000u64, "gone": null, "kind": "new", "note": "n", "tags": ["c"]}),
        ]
    );
}
