//! CSV, JSON and Avro: type inference, then a load whose segments must verify. Lines also pass as stream messages.

use std::path::Path;
use std::sync::Arc;

use cluster_ingest::messages::{Encoding, MessageReader};
use cluster_ingest::{
    Cancel, Format, InferOptions, IngestJob, IngestOptions, OnError, ReadOptions, Source, TransformPlanner, Transforms,
    infer_schema,
};
use cluster_types::{Schema, TableConfig, TableName, TableType};

use crate::runner::{Outcome, fuzz, path, read_files};

#[rustfmt::skip]
const VALUES: &[&str] = &[
    "\"", ",", "\n", "\r", "\\", " ", "-", ".", "0", "1e999", "1e-400", "9223372036854775808", "-2147483648", "NaN", "é",
    "\u{feff}", "\u{a0}", "2024-02-29", "T23:59:60.123456789+14:00", "true", "null",
];
const CSV: &[&str] = &[";", "\t", "|", "\"\"", "\nTotal,", "sep=", "1.200", "$", "(1)", "31/12/99", " 12:00 PM", "Jan"];
const JSON: &[&str] = &["{", "}", "[", "]", ":", "{\"a\":", "\"a.b\":1,", "[]", "{}", "\\u", "\\ud800", "Infinity"];

pub fn config() -> TableConfig {
    TableConfig::new(&TableName::parse("t").unwrap(), TableType::Offline)
}

/// The schema and the segments of a file.
pub fn load(
    file: &Path,
    format: Format,
    table_config: TableConfig,
    skip_bad_rows: bool,
) -> cluster_ingest::Result<(Schema, Vec<Vec<u8>>)> {
    let sources = vec![Source::named(file, "input", Some(format))?];
    let infer = InferOptions { skip_bad_rows, ..InferOptions::default() };
    let schema = infer_schema("t", &sources, &infer, &|_| {}, &Cancel::new())?.schema;
    let folder = tempfile::tempdir().unwrap();
    let mut options = IngestOptions::new("t", folder.path().join("out"), folder.path().join("work"));
    options.threads = 1;
    if skip_bad_rows {
        options.on_error = OnError::Reject { file: folder.path().join("rejects") };
    }
    let report = IngestJob { sources, schema: schema.clone(), table_config, options }.run(&|_| {}, &Cancel::new())?;
    Ok((schema, report.segments.iter().map(|segment| std::fs::read(&segment.path).unwrap()).collect()))
}

struct NoTransforms;

impl TransformPlanner for NoTransforms {
    fn plan(
        &self,
        _: &Schema,
        _: &TableConfig,
        _: &[Source],
        _: &ReadOptions,
        _: &Cancel,
    ) -> Result<Transforms, String> {
        Ok(Transforms::default())
    }
}

fn check(input: &[u8], file: &Path, format: Format, encoding: Option<Encoding<'_>>) -> Outcome {
    let (schema, segments) = load(file, format, config(), input.len().is_multiple_of(2))?;
    for segment in segments {
        let read_at = |offset, len| Ok(segment[offset as usize..][..len].to_vec());
        segfmt::verify::verify_segment(read_at, segment.len() as u64).unwrap();
    }
    if let Some(encoding) = encoding {
        let header = Some(schema.columns().iter().map(|column| column.name.clone()).collect());
        let options = ReadOptions { header, ..ReadOptions::default() };
        let mut reader = MessageReader::new(&schema, &config(), options, Arc::new(NoTransforms))?;
        let messages: Vec<_> = (0..64).zip(input.split(|byte| *byte == b'\n')).collect();
        let mut output = reader.output();
        reader.read(encoding, &messages, &|_, _| None, &mut output);
        let rows = output.finish();
        assert_eq!(rows.messages.len() + rows.rejected.len(), messages.len(), "a message is a row or is rejected");
    }
    Ok(schema.columns().iter().take(8).map(|column| format!("{:?}", column.data_type)).collect())
}

fn cases(extension: &str) -> Vec<Vec<u8>> {
    read_files(&path("../../data/ingest/tests/cases"), extension)
}

#[test]
fn csv() {
    let corpus = [cases("csv"), cases("tsv")].concat();
    fuzz("csv", corpus, &[VALUES, CSV].concat(), |input, file| check(input, file, Format::CSV, Some(Encoding::Csv)));
}

#[test]
fn json() {
    fuzz("json", cases("json"), &[VALUES, JSON].concat(), |input, file| {
        let format = if input.len().is_multiple_of(3) { Format::Json } else { Format::JsonLines };
        check(input, file, format, Some(Encoding::Json))
    });
}

#[test]
fn avro() {
    let words = ["\"null\"", "\"long\"", "\"bytes\"", "\"fixed\"", "\"array\"", "\"map\"", "\"enum\"", "0", "99", "-"];
    fuzz("avro", cases("avro"), &words, |input, file| check(input, file, Format::Avro, None));
}
