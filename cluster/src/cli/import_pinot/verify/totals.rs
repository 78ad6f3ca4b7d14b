//! Compares a table's row counts and sums by time range.

use super::engines::{Engines, RELATIVE_TOLERANCE, Status, TIMEOUT, print_line};
use crate::cli::client::{Client, encode};
use crate::cli::cluster::{items, text};
use crate::cli::sql::grouped;
use anyhow::{Context, Result, ensure};
use cluster_ingest::TimeColumn;
use cluster_types::{FieldSpec, Schema};
use segfmt::DataType;
use serde::Serialize;
use serde_json::{Value, json};
use shard_plan::Scalar;
use std::collections::BTreeSet;
use std::time::Duration;

const RANGES_MAX: usize = 24;
/// Lets the slower consumer catch up before a range is compared again.
const RECHECK_DELAY: Duration = Duration::from_secs(2);
/// Pinot sums integers as doubles, which is exact below this.
const EXACT_INTEGERS: f64 = (1u64 << 53) as f64;

#[derive(Serialize)]
pub(super) struct TableReport {
    name: String,
    pub status: Status,
    error: Option<String>,
    ranges: Vec<RangeReport>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct RangeReport {
    /// Empty for the whole table.
    filter: String,
    status: Status,
    pinot_rows: u64,
    gamay_rows: u64,
    differences: Vec<String>,
}

impl TableReport {
    pub fn has_rows(&self) -> bool {
        self.ranges.iter().any(|range| range.pinot_rows > 0)
    }

    pub fn print(&self) {
        let (name, count) = (&self.name, self.ranges.len());
        let rows = |side: fn(&RangeReport) -> u64| grouped(self.ranges.iter().map(side).sum());
        let (pinot, gamay) = (rows(|range| range.pinot_rows), rows(|range| range.gamay_rows));
        let totals = format!("{pinot} rows in Pinot, {gamay} in Gamay; time ranges: {count}");
        print_line(self.status, &format!("table {name}: {}", self.error.as_ref().unwrap_or(&totals)));
        for range in self.ranges.iter().filter(|range| range.status != Status::Equal) {
            let filter = if range.filter.is_empty() { "all rows" } else { &range.filter };
            print_line(range.status, &format!("  {filter}: {}", range.differences.join("; ")));
        }
    }
}

pub(super) fn compare(engines: &Engines, controller: &Client, table: &str, until_ms: Option<i64>) -> TableReport {
    let (ranges, error) = match compare_ranges(engines, controller, table, until_ms) {
        Ok(ranges) => (ranges, None),
        Err(error) => (Vec::new(), Some(format!("{error:#}"))),
    };
    let status = ranges.iter().map(|range| range.status).max().unwrap_or(Status::Failed);
    TableReport { name: table.to_owned(), status, error, ranges }
}

fn compare_ranges(
    engines: &Engines,
    controller: &Client,
    table: &str,
    until_ms: Option<i64>,
) -> Result<Vec<RangeReport>> {
    let documents = controller.get(&format!("/tableConfigs/{}", encode(table)))?.success().context("Gamay")?;
    let schema = Schema::from_json(&documents["schema"].to_string())?;
    let time_column = ["offline", "realtime"].iter().find_map(|half| {
        let field = schema.column(documents[half]["segmentsConfig"]["timeColumnName"].as_str()?)?;
        Some((quote(&field.name), TimeColumn::of(field)?))
    });
    let filters = match time_column {
        Some((name, column)) => filters(&name, &column, &boundaries(controller, table, until_ms)?, until_ms)?,
        None => {
            if until_ms.is_some() {
                eprintln!("note: `{table}` has no sortable time column, so --until does not apply to it");
            }
            vec![String::new()]
        }
    };

    let is_summed = |field: &&FieldSpec| {
        let is_fraction = matches!(field.data_type, DataType::Float | DataType::Double | DataType::BigDecimal);
        !field.multi_value && (is_integer(field) || is_fraction)
    };
    let columns = schema.columns().iter().filter(is_summed).collect();
    let totals = Totals { engines, table: table.split('.').map(quote).collect::<Vec<_>>().join("."), columns };
    let mut first = filters.iter().map(|filter| totals.compare(filter)).collect::<Result<Vec<_>>>()?;
    if first.iter().any(|(range, _)| range.status != Status::Equal) {
        std::thread::sleep(RECHECK_DELAY);
    }
    for (range, before) in first.iter_mut().filter(|(range, _)| range.status != Status::Equal) {
        let (again, after) = totals.compare(&range.filter)?;
        let has_changed =
            before.iter().zip(&after).any(|(a, b)| !a.is_near(a.pinot, b.pinot) || !a.is_near(a.gamay, b.gamay));
        let status = if has_changed { again.status.min(Status::Changing) } else { again.status };
        *range = RangeReport { status, ..again };
    }
    Ok(first.into_iter().map(|(range, _)| range).collect())
}

/// The times at which ranges meet. Each range has about as many segments, however the times are spread.
fn boundaries(controller: &Client, table: &str, until_ms: Option<i64>) -> Result<Vec<i64>> {
    let segments = controller.get(&format!("/segments/{}/metadata", encode(table)))?.success()?;
    let times = |key| segments.as_object().into_iter().flatten().filter_map(move |(_, of)| Value::as_i64(&of[key]));
    // What follows the last committed row is a range of its own, because it is the one that changes.
    let all = times("startTimeMillis").chain(times("endTimeMillis").max());
    let all: BTreeSet<i64> = all.filter(|time| *time > 0 && until_ms.is_none_or(|until| *time < until)).collect();
    let step = all.len().div_ceil(RANGES_MAX - 1).max(1);
    Ok(all.into_iter().rev().step_by(step).rev().collect())
}

/// Predicates that between them select each row before `until_ms` once.
fn filters(name: &str, column: &TimeColumn, boundaries: &[i64], until_ms: Option<i64>) -> Result<Vec<String>> {
    let literal = |millis: i64| match column.value(millis)? {
        (Scalar::String(_), text) => Some(format!("'{}'", text.replace('\'', "''"))),
        (_, number) => Some(number),
    };
    let end = until_ms.map(|until| literal(until).context("--until does not fit the time column")).transpose()?;
    let mut ends: Vec<_> = boundaries.iter().filter_map(|time| literal(*time)).map(Some).chain([end]).collect();
    ends.dedup();
    let filter = |(start, end): (&Option<String>, &Option<String>)| {
        let lower = start.iter().map(|start| format!("{name} >= {start}"));
        lower.chain(end.iter().map(|end| format!("{name} < {end}"))).collect::<Vec<_>>().join(" AND ")
    };
    Ok([&None].into_iter().chain(&ends).zip(&ends).map(filter).collect())
}

struct Totals<'a> {
    engines: &'a Engines,
    table: String,
    columns: Vec<&'a FieldSpec>,
}

/// A count or a sum.
struct Total {
    name: String,
    pinot: f64,
    gamay: f64,
    tolerance: f64,
}

impl Total {
    fn is_near(&self, a: f64, b: f64) -> bool {
        a == b || (a.is_nan() && b.is_nan()) || ((a - b).is_finite() && (a - b).abs() <= self.tolerance)
    }
}

impl Totals<'_> {
    fn compare(&self, filter: &str) -> Result<(RangeReport, Vec<Total>)> {
        let doubles = || self.columns.iter().map(|field| term(field));
        let sums: Vec<_> =
            ["count(*)".to_owned()].into_iter().chain(doubles().map(|of| format!("sum({of})"))).collect();
        // A sum's rounding error grows with the size of its terms, even if they cancel out.
        let with_sizes: Vec<_> = sums.iter().cloned().chain(doubles().map(|of| format!("sum(abs({of}))"))).collect();
        let pinot = numbers(&self.engines.pinot(&self.request(&sums, filter))?.rows, sums.len())?;
        let gamay = numbers(&self.engines.gamay(&self.request(&with_sizes, filter))?.rows, with_sizes.len())?;

        let mut totals = vec![Total { name: "count(*)".to_owned(), pinot: pinot[0], gamay: gamay[0], tolerance: 0.0 }];
        for (at, (field, size)) in (1..).zip(self.columns.iter().zip(&gamay[sums.len()..])) {
            let tolerance = if is_integer(field) && *size < EXACT_INTEGERS { 0.0 } else { size * RELATIVE_TOLERANCE };
            totals.push(Total { name: format!("sum({})", field.name), pinot: pinot[at], gamay: gamay[at], tolerance });
        }
        let unequal = totals.iter().filter(|total| !total.is_near(total.pinot, total.gamay));
        let differences: Vec<_> =
            unequal.map(|of| format!("{} is {} in Pinot and {} in Gamay", of.name, of.pinot, of.gamay)).collect();
        let status = if differences.is_empty() { Status::Equal } else { Status::Differs };
        let (pinot_rows, gamay_rows) = (pinot[0] as u64, gamay[0] as u64);
        Ok((RangeReport { filter: filter.to_owned(), status, pinot_rows, gamay_rows, differences }, totals))
    }

    /// Without null handling a null is its column's default value, on both sides and in every version of Pinot.
    fn request(&self, aggregates: &[String], filter: &str) -> Value {
        let keyword = if filter.is_empty() { "" } else { " WHERE " };
        json!({
            "sql": format!("SELECT {} FROM {}{keyword}{filter}", aggregates.join(", "), self.table),
            "queryOptions": format!("enableNullHandling=false;timeoutMs={}", TIMEOUT.as_millis()),
        })
    }
}

fn numbers(rows: &[Value], count: usize) -> Result<Vec<f64>> {
    let Some(row) = rows.first() else { return Ok(vec![0.0; count]) };
    // Infinities and NaN come as strings.
    let parsed = items(row).map_while(|cell| if cell.is_null() { Some(0.0) } else { text(cell).parse().ok() });
    let numbers: Vec<f64> = parsed.collect();
    ensure!(numbers.len() == count, "expected {count} numbers, got {row}");
    Ok(numbers)
}

/// A dimension's default for null is the lowest value of its type, which would drown the others. It counts as -1.
fn term(field: &FieldSpec) -> String {
    let value = format!("CAST({} AS DOUBLE)", quote(&field.name));
    // Pinot 0.11 throws if it compares an infinity with a LONG literal.
    let lowest = if field.data_type == DataType::Int { "-2147483648" } else { "-9e18" };
    format!("CASE WHEN {value} > {lowest} THEN {value} ELSE -1 END")
}

fn is_integer(field: &FieldSpec) -> bool {
    matches!(field.data_type, DataType::Int | DataType::Long)
}

fn quote(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
