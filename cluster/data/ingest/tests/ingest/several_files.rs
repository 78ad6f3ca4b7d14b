//! Files of one load that differ in what they have of a column.

use std::collections::HashMap;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use arrow_array::{ArrayRef, Float64Array, Int64Array, NullArray, RecordBatch, StringArray, StructArray};
use cluster_ingest::locate::{self, S3Access};
use cluster_ingest::{Cancel, Error, InferOptions, Source, infer_schema};
use serde_json::{Value as Json, json};

use crate::support::{Job, all_rows, schema, text_source};

/// Columns with their types, and the rows, of files whose schema is found.
fn loaded(sources: Vec<Source>) -> (Vec<String>, Vec<Json>) {
    let schema =
        infer_schema("t", &sources, &InferOptions::default(), &|_| {}, &Cancel::new()).expect("a schema").schema;
    let columns = schema.columns().iter().map(|column| format!("{} {}", column.name, column.data_type)).collect();
    let rows = all_rows(&Job::new(sources, schema).run().expect("it loads"));
    (columns, rows)
}

/// The same of texts, each a file with that ending.
fn loaded_texts(ending: &str, texts: &[&str]) -> (Vec<String>, Vec<Json>) {
    let folder = tempfile::tempdir().expect("a folder");
    let source = |(i, text): (usize, &&str)| text_source(folder.path(), &format!("{i}.{ending}"), text.as_bytes());
    loaded(texts.iter().enumerate().map(source).collect())
}

fn parquet_source(folder: &Path, name: &str, columns: Vec<(&str, ArrayRef)>) -> Source {
    let batch = RecordBatch::try_from_iter(columns).expect("a batch");
    let path = folder.join(name);
    let file = File::create(&path).expect("make the file");
    let mut writer = parquet::arrow::ArrowWriter::try_new(file, batch.schema(), None).expect("a writer");
    writer.write(&batch).and_then(|()| writer.close().map(drop)).expect("write");
    Source::from_path(path).expect("parquet")
}

#[test]
fn an_object_that_one_file_has_nothing_in() {
    for nothing in ["null", "{}"] {
        let first = format!("{{\"id\":1,\"address\":{nothing}}}\n");
        let second = "{\"id\":2,\"address\":{\"city\":\"Oslo\"}}\n";
        for texts in [[first.as_str(), second], [second, first.as_str()]] {
            let (columns, mut rows) = loaded_texts("jsonl", &texts);
            assert_eq!(columns, ["id INT", "address.city STRING"]);
            rows.sort_by_key(|row| row["id"].as_i64());
            assert_eq!(rows, [json!({"id": 1, "address.city": null}), json!({"id": 2, "address.city": "Oslo"})]);
        }
    }
    let folder = tempfile::tempdir().expect("a folder");
    let city: ArrayRef = Arc::new(StringArray::from(vec!["Oslo"]));
    let address = StructArray::try_from(vec![("city", city)]).expect("a struct");
    let columns: [ArrayRef; 2] = [Arc::new(NullArray::new(1)), Arc::new(address)];
    let source = |(id, address): (i64, ArrayRef)| {
        let ids: ArrayRef = Arc::new(Int64Array::from(vec![id]));
        parquet_source(folder.path(), &format!("{id}.parquet"), vec![("id", ids), ("address", address)])
    };
    let (columns, rows) = loaded((1..).zip(columns).map(source).collect());
    assert_eq!(columns, ["id LONG", "address.city STRING"]);
    assert_eq!(rows[1]["address.city"], "Oslo");
}

#[test]
fn names_in_other_letters() {
    for (ending, texts) in
        [("csv", ["id,v\n1,5\n", "ID,V\n2,6\n"]), ("jsonl", ["{\"id\":1,\"v\":5}\n", "{\"ID\":2,\"V\":6}\n"])]
    {
        let (columns, rows) = loaded_texts(ending, &texts);
        assert_eq!(columns, ["id INT", "v INT"]);
        assert_eq!(rows, [json!({"id": 1, "v": 5}), json!({"id": 2, "v": 6})]);
    }
    // One file has both: then they are two.
    let (columns, rows) = loaded_texts("csv", &["id,v\n1,5\n", "id,ID\n2,6\n"]);
    assert_eq!(columns, ["id INT", "v INT", "ID INT"]);
    assert_eq!(rows[1], json!({"id": 2, "v": null, "ID": 6}));
}

#[test]
fn left_out_columns_are_not_all_of_a_file() {
    let folder = tempfile::tempdir().expect("a folder");
    let run = |name: &str, text: &str| {
        let mut job = Job::new(vec![text_source(folder.path(), name, text.as_bytes())], schema(&[("id", "INT")]));
        job.options.ignore_unknown = true;
        job.run().map(|report| all_rows(&report))
    };
    for (name, text) in
        [("a.csv", "ID,more\n5,6\n"), ("a.jsonl", "{\"more\":6,\"ID\":5}\n"), ("b.jsonl", "{\"ID\":7,\"id\":5}\n")]
    {
        assert_eq!(run(name, text).expect("it loads"), [json!({"id": 5})], "{name}");
    }
    for (name, text) in [("c.csv", "1001,Oslo\n1002,Rome\n"), ("c.jsonl", "{\"no\":1}\n")] {
        let error = run(name, text).expect_err("nothing fits");
        assert!(matches!(&error, Error::File { file, reason } if file == name && reason.contains("(id)")), "{error}");
    }
}

#[test]
fn types_are_those_of_one_file_with_all_values() {
    for (texts, want) in [
        (["p\n9.5\n", "p\n10.123456789012345678\n"], "p BIG_DECIMAL"),
        (["p\n3000000000\n", "p\n0.5\nNaN\n"], "p DOUBLE"),
        (["p\n9007199254740993\n", "p\n0.5\n"], "p BIG_DECIMAL"),
        (["p\n1\n", "p\n3000000000\n"], "p LONG"),
        (["p\n1\n", "p\ntrue\n"], "p STRING"),
        (["p\n\n", "p\n1\n"], "p INT"),
    ] {
        for texts in [texts, [texts[1], texts[0]]] {
            assert_eq!(loaded_texts("csv", &texts).0, [want], "{texts:?}");
        }
    }
}

#[test]
fn folders_that_say_a_column() {
    let folder = tempfile::tempdir().expect("a folder");
    for (day, ending, text) in [
        ("2024-05-01%2008%3A00%3A00", "csv", "v\n2\n"),
        ("2024-05-02%2008%3A00%3A00", "csv", "v\n2\n"),
        ("2024-05-03", "jsonl", "{\"v\":3,\"at\":\"2024-05-04 08:00:00\"}\n"),
        ("__HIVE_DEFAULT_PARTITION__", "jsonl", "{\"v\":4}\n"),
    ] {
        let inside = folder.path().join(format!("at={day}/no=7"));
        std::fs::create_dir_all(&inside).expect("make the folders");
        text_source(&inside, &format!("a.{ending}"), text.as_bytes());
    }
    let (s3, cancel) = (S3Access::default(), Cancel::new());
    let places = locate::expand(&folder.path().display().to_string(), &s3, &cancel).expect("files").places;
    let sources = locate::open(&places, None, folder.path(), &s3, &|_| {}, &cancel).expect("sources");
    let (columns, rows) = loaded(sources.clone());
    assert_eq!(columns, ["v INT", "at TIMESTAMP", "no INT"]);
    let day = |day: i64| json!(1_714_521_600_000 + (8 + (day - 1) * 24) * 3_600_000);
    let want = [(2, day(1)), (2, day(2)), (3, day(4)), (4, Json::Null)];
    assert_eq!(rows, want.map(|(v, at)| json!({"v": v, "at": at, "no": 7})));
    // The same text in two folders is not the same rows, unless nobody asks for what the folders say.
    let mut job = Job::new(sources, schema(&[("v", "INT"), ("at", "TIMESTAMP")]));
    job.options.loaded = Some(HashMap::new());
    assert_eq!(job.run().expect("no file comes twice").rows, 4);
    job.schema = schema(&[("v", "INT")]);
    job.options.ignore_unknown = true;
    assert!(matches!(job.run(), Err(Error::Repeated { .. })));
}

#[test]
fn parts_without_a_byte() {
    let folder = tempfile::tempdir().expect("a folder");
    text_source(folder.path(), "part-1.csv", b"id\n1\n");
    let empty = text_source(folder.path(), "part-0.csv", b"");
    let found = |text: &std::path::Path| {
        let found = locate::expand(&text.display().to_string(), &S3Access::default(), &Cancel::new());
        found.expect("files").places.iter().map(|place| place.name()).collect::<Vec<_>>()
    };
    let name = |name: &str| vec![folder.path().join(name).display().to_string()];
    for listed in [folder.path().to_owned(), folder.path().join("*.csv")] {
        assert_eq!(found(&listed), name("part-1.csv"));
    }
    assert_eq!(found(&empty.path), name("part-0.csv"));
}

/// What files hold together is what one file with the rows of all of them would hold.
#[test]
fn objects_and_lists_beside_other_values() {
    for (texts, column, values) in [
        (["[{\"a\":1},{\"a\":2}]", "[]"], "f JSON", [json!("[{\"a\":1},{\"a\":2}]"), json!("[]")]),
        (["[[1,2],[3]]", "[]"], "f JSON", [json!("[[1,2],[3]]"), json!("[]")]),
        (["[\"x\"]", "[{\"a\":1}]"], "f JSON", [json!("[\"x\"]"), json!("[{\"a\":1}]")]),
        (["[1,2]", "[null]"], "f JSON", [json!("[1,2]"), json!("[null]")]),
        (["{\"a\":1}", "[1,2]"], "f JSON", [json!("{\"a\":1}"), json!("[1,2]")]),
        (["{\"a\":1,\"b\":2}", "\"n/a\""], "f STRING", [json!("{\"a\":1,\"b\":2}"), json!("n/a")]),
        (["{\"a\":{\"x\":1}}", "5"], "f STRING", [json!("{\"a\":{\"x\":1}}"), json!("5")]),
    ] {
        let files = texts.map(|text| format!("{{\"id\":{},\"f\":{text}}}\n", i32::from(text == texts[1])));
        let one = files.concat();
        let expected = [json!({"id": 0, "f": values[0]}), json!({"id": 1, "f": values[1]})];
        for files in [vec![one.as_str()], vec![&files[0], &files[1]], vec![&files[1], &files[0]]] {
            let (mut columns, mut rows) = loaded_texts("jsonl", &files);
            columns.sort();
            assert_eq!(columns, [column, "id INT"], "{files:?}");
            rows.sort_by_key(|row| row["id"].as_i64());
            assert_eq!(rows, expected, "{files:?}");
        }
    }
}

/// pandas writes whole numbers as doubles where some are missing.
#[test]
fn longs_beside_doubles() {
    let folder = tempfile::tempdir().expect("a folder");
    // The values decide, which a file's types do not tell.
    for (whole, double, data_type) in [(2, 3.0, "DOUBLE"), ((1 << 53) + 1, 0.5, "BIG_DECIMAL"), (2, f64::NAN, "DOUBLE")]
    {
        let doubles: ArrayRef = Arc::new(Float64Array::from(vec![Some(double), None]));
        let longs: ArrayRef = Arc::new(Int64Array::from(vec![1, whole]));
        let files = [("a.parquet", longs), ("b.parquet", doubles.clone())];
        let files = files.map(|(name, column)| parquet_source(folder.path(), name, vec![("id", column)]));
        assert_eq!(loaded(files.into()).0, [format!("id {data_type}")]);
    }
}

/// `cat a.csv b.csv` of files that begin with a mark.
#[test]
fn marks_between_files_that_were_joined() {
    let (columns, rows) = loaded_texts("csv", &["\u{feff}\u{feff}id,city\n1,Oslo\n\u{feff}2,Rome\n"]);
    assert_eq!(columns, ["id INT", "city STRING"]);
    assert_eq!(rows, [json!({"id": 1, "city": "Oslo"}), json!({"id": 2, "city": "Rome"})]);
}

#[test]
fn tables_of_other_systems_are_not_folders_of_files() {
    for (system, log) in
        [("Delta Lake", "_delta_log/0.json"), ("Hudi", ".hoodie/x"), ("Iceberg", "metadata/v1.metadata.json")]
    {
        let folder = tempfile::tempdir().expect("a folder");
        for file in [log, "data.csv"] {
            let path = folder.path().join(file);
            std::fs::create_dir_all(path.parent().expect("a folder")).expect("make the folder");
            std::fs::write(path, "{}").expect("write");
        }
        let refused = locate::expand(folder.path().to_str().expect("a path"), &S3Access::default(), &Cancel::new());
        assert!(refused.unwrap_err().to_string().contains(system));
    }
}

#[test]
fn enums_of_parquet_are_text() {
    use parquet::data_type::{ByteArray, ByteArrayType};
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("enum.parquet");
    let schema =
        parquet::schema::parser::parse_message_type("message m { required binary c (ENUM); }").expect("a schema");
    let file = File::create(&path).expect("make the file");
    let mut writer =
        parquet::file::writer::SerializedFileWriter::new(file, Arc::new(schema), Arc::default()).expect("a writer");
    let mut group = writer.next_row_group().expect("a group");
    let mut column = group.next_column().expect("a column").expect("there is one");
    let values = ["OPEN", "SHUT"].map(ByteArray::from);
    column.typed::<ByteArrayType>().write_batch(&values, None, None).expect("write");
    column.close().and_then(|()| group.close().map(drop)).expect("close");
    writer.close().expect("close");
    let (columns, rows) = loaded(vec![Source::from_path(path).expect("parquet")]);
    assert_eq!(columns, ["c STRING"]);
    assert_eq!(rows, [json!({"c": "OPEN"}), json!({"c": "SHUT"})]);
}

#[test]
fn files_of_one_name_are_told_apart() {
    let folder = tempfile::tempdir().expect("a folder");
    for month in ["jan", "feb"] {
        std::fs::create_dir(folder.path().join(month)).expect("make the folder");
        std::fs::write(folder.path().join(month).join("a.csv"), "v\n1\n").expect("write");
    }
    std::fs::write(folder.path().join("b.csv"), "v\n1\n").expect("write");
    let (s3, cancel) = (S3Access::default(), Cancel::new());
    let found = locate::expand(folder.path().to_str().expect("a path"), &s3, &cancel).expect("files");
    let sources = locate::open(&found.places, None, folder.path(), &s3, &|_| {}, &cancel).expect("sources");
    assert_eq!(
        sources.iter().map(|source| source.name.as_str()).collect::<Vec<_>>(),
        ["b.csv", "feb/a.csv", "jan/a.csv"]
    );
}
