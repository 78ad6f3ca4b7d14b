//! What `gamay status` says about hybrid tables, from the rows of `system.tables`.

use super::sql::counted;
use serde_json::Value;

pub(super) fn problems(tables: &[Value]) -> impl Iterator<Item = String> {
    counts(tables, "retention_waiting_segments").map(|(table, segments)| {
        format!(
            "retention keeps {} of `{}` whose rows are not in its OFFLINE half yet; run RealtimeToOfflineSegmentsTask, \
             or push those days",
            counted(segments, "expired segment"),
            name(table)
        )
    })
}

pub(super) fn notes(tables: &[Value]) -> impl Iterator<Item = String> {
    future_times(tables).chain(possible_overlaps(tables))
}

fn possible_overlaps(tables: &[Value]) -> impl Iterator<Item = String> {
    tables.iter().filter_map(|table| {
        Some(format!(
            "the newest rows pushed to `{}` have the round time {}, and the stream has rows soon after it; if the push \
             includes those events, they count twice: push the next period. Queries are flagged until then, unless the \
             time boundary is fixed",
            name(table),
            table.get("possible_overlap_time")?.as_str()?
        ))
    })
}

fn future_times(tables: &[Value]) -> impl Iterator<Item = String> {
    let is_hybrid = |table: &Value| tables.iter().filter(|other| name(other) == name(table)).count() > 1;
    counts(tables, "future_segments").filter(move |(table, _)| is_hybrid(table)).map(|(table, segments)| {
        format!(
            "`{}_{}` has future times in {}, which retention keeps until then; see end_time in system.segments",
            name(table),
            table["type"].as_str().unwrap_or_default(),
            counted(segments, "segment")
        )
    })
}

/// An older node lacks the column.
fn counts<'a>(tables: &'a [Value], column: &'a str) -> impl Iterator<Item = (&'a Value, u64)> {
    tables.iter().filter_map(move |table| Some((table, table.get(column)?.as_u64().filter(|count| *count > 0)?)))
}

fn name(table: &Value) -> &str {
    table["name"].as_str().unwrap_or_default()
}
