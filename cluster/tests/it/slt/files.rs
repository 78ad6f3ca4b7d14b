//! Reads and checks sqllogictest files, for one node and for a cluster.

use serde_json::Value;
use sqllogictest::{DB, DBOutput, DefaultColumnType, Record, Runner};
use std::io;
use std::path::{Path, PathBuf};

/// Takes SQL and query options, and returns the broker's response.
type Query<'a> = &'a (dyn Fn(&str, &str) -> Value + Sync);

const SHARES: usize = 3;

pub fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

pub fn parquet_files(folder: &Path) -> Vec<PathBuf> {
    let mut files: Vec<PathBuf> = std::fs::read_dir(folder)
        .expect("the folder is part of the repository")
        .map(|entry| entry.expect("readable").path())
        .filter(|path| path.extension().is_some_and(|e| e == "parquet"))
        .collect();
    files.sort();
    files
}

struct Connection<'a> {
    query: Query<'a>,
    options: &'static str,
}

impl DB for Connection<'_> {
    type Error = io::Error;
    type ColumnType = DefaultColumnType;

    fn run(&mut self, sql: &str) -> io::Result<DBOutput<DefaultColumnType>> {
        let answer = (self.query)(sql, self.options);
        if let Some(exception) = answer["exceptions"].get(0) {
            return Err(io::Error::other(exception["message"].as_str().unwrap_or_default().to_lowercase()));
        }
        let kinds = strings(&answer["resultTable"]["dataSchema"]["columnDataTypes"]);
        // One string per row, because `make.py` sorts whole lines.
        let rows = answer["resultTable"]["rows"].as_array().into_iter().flatten().map(|row| {
            let values = row.as_array().expect("rows are arrays");
            vec![values.iter().zip(&kinds).map(|(v, k)| text(v, k)).collect::<Vec<_>>().join(" ")]
        });
        Ok(DBOutput::Rows { types: vec![DefaultColumnType::Any; kinds.len()], rows: rows.collect() })
    }
}

fn strings(value: &Value) -> Vec<String> {
    value.as_array().into_iter().flatten().filter_map(|v| v.as_str().map(str::to_owned)).collect()
}

/// The same text that `make.py` writes for DuckDB's value.
fn text(value: &Value, kind: &str) -> String {
    match (value, kind) {
        (Value::Null, _) => "NULL".to_owned(),
        (Value::Number(n), "FLOAT" | "DOUBLE") => format!("{:.9e}", n.as_f64().expect("a JSON number") + 0.0),
        (Value::String(s), "BIG_DECIMAL") if s.contains('.') => {
            s.trim_end_matches('0').trim_end_matches('.').to_owned()
        }
        (Value::String(s), _) if s.is_empty() => "(empty)".to_owned(),
        (Value::String(s), _) => s.replace('\n', "\\n"),
        (other, _) => other.to_string(),
    }
}

/// Runs the records of every file; a failure does not stop the rest.
///
/// With a `share`, it runs only the records whose position has that remainder of [`SHARES`], unless GAMAY_SLT_ALL is set.
pub fn check_files(share: Option<usize>, query: Query<'_>) {
    let share = share.filter(|_| std::env::var_os("GAMAY_SLT_ALL").is_none());
    let folder = repository().join("cluster/tests/slt");
    let mut files: Vec<PathBuf> = std::fs::read_dir(&folder)
        .expect("cluster/tests/slt")
        .map(|entry| entry.expect("readable").path())
        .filter(|path| path.extension().is_some_and(|e| e == "slt"))
        .collect();
    files.sort();
    let (mut found, mut run, mut failures) = (0, 0, Vec::new());
    for file in files {
        // The long timeout is for slow queries, whose low priority starves them beside other tests.
        let is_single_stage = file.ends_with("pinot_sse.slt");
        let options = if is_single_stage { "timeoutMs=100000" } else { "useMultistageEngine=true;timeoutMs=100000" };
        let mut runner = Runner::new(|| std::future::ready(io::Result::Ok(Connection { query, options })));
        // White space in values matters.
        runner.with_normalizer(String::clone);
        for record in sqllogictest::parse_file(&file).expect("a valid slt file") {
            if matches!(record, Record::Query { .. } | Record::Statement { .. }) {
                found += 1;
                if share.is_some_and(|share| found % SHARES != share) {
                    continue;
                }
                run += 1;
            }
            // The second time its plan is known.
            failures.extend((0..2).find_map(|_| runner.run(record.clone()).err()).map(|error| error.to_string()));
        }
    }
    assert!(run > if share.is_some() { 1000 / SHARES } else { 1000 }, "only {run} records ran");
    assert!(failures.is_empty(), "{} of {run} records failed:\n{}", failures.len(), failures.join("\n"));
}
