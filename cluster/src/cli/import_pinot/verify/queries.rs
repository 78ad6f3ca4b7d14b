//! Replays a file of queries.

use super::engines::{Engines, QueryResult, RELATIVE_TOLERANCE, Status, print_line, shorten};
use anyhow::{Context, Result, ensure};
use cluster_statement::lexer::{position, tokens};
use serde::Serialize;
use serde_json::{Value, json};
use std::cmp::Ordering;
use std::path::Path;

const RUNS: usize = 3;
const FILE_BYTES_MAX: u64 = 16 << 20;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct QueryReport {
    sql: String,
    pub status: Status,
    message: Option<String>,
    /// Medians.
    pinot_ms: Option<f64>,
    gamay_ms: Option<f64>,
}

impl QueryReport {
    pub fn print(&self) {
        let latencies = self.pinot_ms.zip(self.gamay_ms);
        let latencies = latencies.map(|(pinot, gamay)| format!(", Pinot {pinot:.1} ms, Gamay {gamay:.1} ms"));
        print_line(self.status, &format!("query{}: {}", latencies.unwrap_or_default(), shorten(&self.sql)));
        if let Some(message) = &self.message {
            println!("{:<12}{message}", "");
        }
    }
}

pub(super) fn read(path: &Path) -> Result<Vec<String>> {
    let read = || {
        ensure!(path.metadata()?.len() <= FILE_BYTES_MAX, "it has more than {FILE_BYTES_MAX} bytes");
        split(&cluster_ingest::read_document(path)?)
    };
    read().with_context(|| format!("read {}", path.display()))
}

/// Each query with the SET statements before it. Anything else could change data, and is refused.
fn split(script: &str) -> Result<Vec<String>> {
    let (mut queries, mut start) = (Vec::new(), None);
    for statement in tokens(script)?.split(|token| token.is_mark(b';')) {
        let Some((first, last)) = statement.first().zip(statement.last()) else { continue };
        let from = *start.get_or_insert(first.start);
        if !first.is_word(script, "SET") {
            let is_query = first.is_word(script, "SELECT") || first.is_word(script, "WITH") || first.is_mark(b'(');
            ensure!(is_query, "line {}: only SELECT statements are replayed", position(script, first.start).0);
            queries.push(script[from..last.end].to_owned());
            start = None;
        }
    }
    ensure!(start.is_none() && !queries.is_empty(), "it must end with a SELECT statement");
    Ok(queries)
}

pub(super) fn compare(engines: &Engines, sql: String) -> QueryReport {
    let request = json!({"sql": sql});
    let runs: Result<(Vec<_>, Vec<_>)> =
        (0..RUNS).map(|_| Ok((engines.pinot(&request)?, engines.gamay(&request)?))).collect();
    let (pinot, gamay) = match runs {
        Ok(runs) => runs,
        Err(error) => {
            let message = Some(format!("{error:#}"));
            return QueryReport { sql, status: Status::Failed, message, pinot_ms: None, gamay_ms: None };
        }
    };
    let has_changed = |runs: &[QueryResult]| difference(&runs[0].rows, &runs[RUNS - 1].rows).is_some();
    let (last_pinot, last_gamay) = (&pinot[RUNS - 1].rows, &gamay[RUNS - 1].rows);
    let (status, message) = match difference(last_pinot, last_gamay) {
        // SQL does not fix the order without ORDER BY, nor among ties.
        None if !are_equal(last_pinot, last_gamay) => (Status::Equal, Some("the rows are in another order".to_owned())),
        None => (Status::Equal, None),
        found if has_changed(&pinot) || has_changed(&gamay) => (Status::Changing, found),
        found => (Status::Differs, found),
    };
    QueryReport { sql, status, message, pinot_ms: Some(median_ms(&pinot)), gamay_ms: Some(median_ms(&gamay)) }
}

fn median_ms(runs: &[QueryResult]) -> f64 {
    let mut micros: Vec<_> = runs.iter().map(|run| run.latency.as_micros()).collect();
    micros.sort_unstable();
    micros[micros.len() / 2] as f64 / 1000.0
}

/// Ignores the order of the rows.
fn difference(pinot: &[Value], gamay: &[Value]) -> Option<String> {
    if are_equal(pinot, gamay) {
        return None;
    }
    if pinot.len() != gamay.len() {
        return Some(format!("{} rows in Pinot, {} in Gamay", pinot.len(), gamay.len()));
    }
    let [pinot, gamay] = [pinot, gamay].map(|rows| {
        let mut rows: Vec<_> = rows.iter().collect();
        rows.sort_by(|a, b| order(a, b));
        rows
    });
    let (pinot, gamay) = pinot.iter().zip(&gamay).find(|(a, b)| !is_equal(a, b))?;
    Some(format!("Pinot has {}, Gamay {}", shorten(&pinot.to_string()), shorten(&gamay.to_string())))
}

fn are_equal(a: &[Value], b: &[Value]) -> bool {
    a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_equal(a, b))
}

fn is_equal(a: &Value, b: &Value) -> bool {
    match (a, b, a.as_f64().zip(b.as_f64())) {
        (Value::Array(a), Value::Array(b), _) => are_equal(a, b),
        (_, _, Some((x, y))) if a.is_f64() || b.is_f64() => (x - y).abs() <= RELATIVE_TOLERANCE * x.abs().max(y.abs()),
        _ => a == b,
    }
}

fn order(a: &Value, b: &Value) -> Ordering {
    match (a, b, a.as_f64().zip(b.as_f64())) {
        (Value::Array(a), Value::Array(b), _) => {
            a.iter().zip(b).map(|(a, b)| order(a, b)).find(|order| order.is_ne()).unwrap_or(a.len().cmp(&b.len()))
        }
        (_, _, Some((x, y))) => x.total_cmp(&y).then(a.as_i64().cmp(&b.as_i64())),
        _ => a.to_string().cmp(&b.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_queries_are_replayed() {
        let queries = split("-- a;\nSET x = 1; select ';';;\n(SELECT 2)\n").unwrap();
        assert_eq!(queries, ["SET x = 1; select ';'", "(SELECT 2)"]);
        for script in ["", "SELECT 1; SET x = 1", "SELECT 1; DELETE FROM t", "SET x = 1; INSERT INTO t FROM FILE 'a'"] {
            assert!(split(script).is_err(), "{script}");
        }
    }

    #[test]
    fn order_and_rounding_are_no_difference() {
        let rows = [json!(["a", 0.1 + 0.2, 3.0]), json!([null, 1.0, i64::MAX])];
        assert_eq!(difference(&rows, &[rows[1].clone(), json!(["a", 0.3, 3])]), None);
        for other in [json!([null, 1.0, i64::MAX - 1]), json!(["null", 1.0, i64::MAX]), json!([null, 1.001, i64::MAX])]
        {
            assert!(difference(&rows, &[rows[0].clone(), other]).is_some());
        }
    }
}
