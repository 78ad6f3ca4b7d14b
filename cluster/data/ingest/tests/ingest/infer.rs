//! Schemas made from files: what numbers of the time column count, and records that are taken apart.

use std::sync::Arc;

use arrow_array::{ArrayRef, Int64Array, RecordBatch};
use cluster_ingest::{Cancel, Error, InferOptions, Source, infer_schema};
use cluster_types::{ComplexTypeConfig, Schema};
use serde_json::{Value as Json, json};

use crate::support::{Job, all_rows, text_source};

fn infer(source: &Source, options: &InferOptions) -> Result<Schema, Error> {
    infer_schema("t", std::slice::from_ref(source), options, &|_| {}, &Cancel::new()).map(|found| found.schema)
}

fn document(schema: &Schema) -> Json {
    serde_json::from_str(&schema.to_json()).expect("a schema is JSON")
}

/// The same numbers as CSV, JSON and Parquet.
fn files(folder: &std::path::Path, values: &[i64]) -> Vec<Source> {
    let csv: String = std::iter::once("x\n".to_owned()).chain(values.iter().map(|v| format!("{v}\n"))).collect();
    let json: String = values.iter().map(|v| format!("{{\"x\":{v}}}\n")).collect();
    let path = folder.join("t.parquet");
    let column: ArrayRef = Arc::new(Int64Array::from(values.to_vec()));
    let batch = RecordBatch::try_from_iter([("x", column)]).expect("a batch");
    let file = std::fs::File::create(&path).expect("make the file");
    let mut writer = parquet::arrow::ArrowWriter::try_new(file, batch.schema(), None).expect("a writer");
    writer.write(&batch).and_then(|()| writer.close().map(drop)).expect("write");
    let parquet = Source::from_path(path).expect("parquet");
    vec![text_source(folder, "t.csv", csv.as_bytes()), text_source(folder, "t.jsonl", json.as_bytes()), parquet]
}

#[test]
fn numbers_of_the_time_column_tell_their_unit_or_it_has_to_be_said() {
    let folder = tempfile::tempdir().expect("a folder");
    let options = |format: Option<&str>| InferOptions {
        time_column: Some("x".to_owned()),
        time_format: format.map(str::to_owned),
        ..InferOptions::default()
    };
    let second = 1_714_550_400;
    for (values, want) in [
        ([0, second, second + 60], "1:SECONDS:EPOCH"),
        ([second * 1_000, second * 1_000 + 1, 0], "1:MILLISECONDS:EPOCH"),
        ([second * 1_000_000, second * 1_000_001, 0], "1:MICROSECONDS:EPOCH"),
        ([second * 1_000_000_000, second * 1_000_000_001, 0], "1:NANOSECONDS:EPOCH"),
    ] {
        for source in files(folder.path(), &values) {
            let schema = infer(&source, &options(None)).expect("certain");
            let field = &document(&schema)["dateTimeFieldSpecs"][0];
            assert_eq!((&field["format"], &field["dataType"]), (&json!(want), &json!("LONG")), "{}", source.name);
        }
    }
    for (values, names) in [
        ([20_240_131, 20_240_201, 0], ["20240131", "20240201"]),
        ([19_844, 19_845, 19_900], ["19844", "19900"]),
        ([second, second * 1_000, 0], ["1714550400", "1714550400000"]),
        ([0, 0, 0], ["'x'", "0"]),
    ] {
        for source in files(folder.path(), &values) {
            let said = infer(&source, &options(None)).expect_err("not certain").to_string();
            assert!(said.contains("'x'") && said.contains("--time-format"), "{said}");
            assert!(names.iter().all(|name| said.contains(name)), "{said}");
            for format in ["1:DAYS:EPOCH", "1:DAYS:SIMPLE_DATE_FORMAT:yyyyMMdd"] {
                let schema = infer(&source, &options(Some(format))).expect("it is said");
                assert_eq!(document(&schema)["dateTimeFieldSpecs"][0]["format"], format);
            }
        }
    }
    let source = text_source(folder.path(), "d.csv", b"x\n2024-01-31\n");
    let of = |format| {
        document(&infer(&source, &options(format)).expect("a schema"))["dateTimeFieldSpecs"][0]["dataType"].clone()
    };
    assert_eq!(of(None), "TIMESTAMP");
    assert_eq!(of(Some("1:DAYS:SIMPLE_DATE_FORMAT:yyyy-MM-dd")), "STRING");
    assert!(infer(&source, &options(Some("1:SECONDS:EPOCH"))).is_err() && infer(&source, &options(Some("x"))).is_err());
}

#[test]
fn columns_of_records_that_are_taken_apart() {
    let folder = tempfile::tempdir().expect("a folder");
    let text = br#"{"id": 1, "who": {"name": "Ann", "tags": ["a"]}, "calls": [{"at": "2024-05-01 08:00:00", "secs": 5}, {"at": "2024-05-01 09:00:00", "secs": 7.5}], "n": [1, 2], "note": null}
{"id": 2, "who": {"name": "Bob", "tags": []}, "calls": [], "n": [], "note": null}
"#;
    let source = text_source(folder.path(), "t.jsonl", text);
    for (delimiter, inner) in [(None, "calls.secs"), (Some("_"), "calls_secs")] {
        let config: ComplexTypeConfig =
            serde_json::from_value(json!({"fieldsToUnnest": ["calls"], "delimiter": delimiter})).expect("a config");
        let options = InferOptions { complex_types: Some(config.clone()), ..InferOptions::default() };
        let schema = infer(&source, &options).expect("a schema");
        let columns: Vec<String> = schema
            .columns()
            .iter()
            .map(|c| format!("{} {}{}", c.name, c.data_type, if c.multi_value { "[]" } else { "" }))
            .collect();
        let dot = delimiter.unwrap_or(".");
        let want = [
            "id INT",
            "who.name STRING",
            "who.tags STRING[]",
            "calls.at TIMESTAMP",
            "n INT[]",
            "note STRING",
            "calls.secs DOUBLE",
        ];
        assert_eq!(columns, want.map(|column| column.replacen('.', dot, 1)));
        let mut job = Job::new(vec![source.clone()], schema);
        let ingestion = json!({"complexTypeConfig": config});
        job.table_config.ingestion_config = serde_json::from_value(ingestion).expect("an ingestion config");
        let rows = all_rows(&job.run().expect("it loads"));
        assert_eq!(rows.iter().map(|row| row[inner].clone()).collect::<Vec<_>>(), [json!(5.0), json!(7.5), Json::Null]);
    }
}

/// A column of numbers is text because of a few cells: somebody should know which.
#[test]
fn slips_are_named() {
    let folder = tempfile::tempdir().expect("a folder");
    let notes = |text: &str| {
        let source = text_source(folder.path(), "t.csv", text.as_bytes());
        let found = cluster_ingest::infer_schema_with(
            "t",
            &[source],
            &InferOptions::default(),
            &Default::default(),
            &|_| {},
            &Cancel::new(),
        );
        found.expect("a schema").notes
    };
    let said = notes("id,price,zip\n1,5,01234\n2,7.5,12345\n3,tbd,12346\n,,\nRest,12.5,\n");
    assert_eq!(said.len(), 3, "{said:?}");
    assert!(said[0].contains("1 row has no value at all, the first in line 5"), "{said:?}");
    assert!(said[1].contains("'id' is text because of 'Rest' in line 6"), "{said:?}");
    assert!(said[2].contains("'price' is text because of 'tbd' in line 4"), "{said:?}");
    assert_eq!(notes("id,name\n1,a\n2,b\n"), Vec::<String>::new());
    let said = notes("id;price\n1;9,50\n2;10\n3;1.234,50\n");
    assert!(said.len() == 1 && said[0].contains("'price' has numbers such as '9,50', read with --decimal-mark comma"));
}
