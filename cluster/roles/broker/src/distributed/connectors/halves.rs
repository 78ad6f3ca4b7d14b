//! Spark gets a hybrid table's boundary, its OFFLINE route and its REALTIME route in three calls to one broker.
//! All three must see the same boundary.

use super::route::{cluster_of, unavailable};
use super::time_predicate::{SPARK_LIMIT, TimePredicate};
use crate::Broker;
use crate::time_boundary::{NO_BOUNDARY, TimeBoundary};
use crate::view::View;
use cluster_sql::SqlError;
use cluster_types::TableType;
use cluster_types::sync::lock;
use std::collections::HashMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// How long a client may take from one route to the other.
const ROUTE_INTERVAL_MAX: Duration = Duration::from_secs(30);

/// The text and the encoding of the boundaries of recent OFFLINE routes. Moving late rows changes only the encoding.
#[derive(Default)]
pub(crate) struct RoutedBoundaries(Mutex<HashMap<(String, Vec<u8>), Instant>>);

impl RoutedBoundaries {
    /// Notes a route, and returns whether it is sure to match that of the other half.
    fn admit(&self, half: TableType, boundary: &TimeBoundary) -> bool {
        let (mut recent, key) = (lock(&self.0), (boundary.text().to_owned(), boundary.encode()));
        recent.retain(|_, routed| routed.elapsed() < ROUTE_INTERVAL_MAX);
        if half == TableType::Offline {
            recent.insert(key, Instant::now());
            return true;
        }
        recent.keys().all(|other| other.0 != key.0 || other.1 == key.1)
    }
}

/// When a client was last told that a table is not hybrid. Spark then reads both halves without a comparison.
#[derive(Default)]
pub(crate) struct MissingBoundaries(Mutex<HashMap<String, Instant>>);

impl Broker {
    /// Records that a client found no time boundary for a table, given by its name without a type.
    pub fn note_missing_boundary(&self, table: &str) {
        let mut recent = lock(&self.missing_boundaries.0);
        recent.retain(|_, told| told.elapsed() < ROUTE_INTERVAL_MAX);
        recent.insert(table.to_owned(), Instant::now());
    }

    /// Refuses Spark's route of a whole half if the client may not know that the table has become hybrid.
    pub(super) fn check_undivided(&self, view: &View, table: &str, sql: &str) -> Result<(), SqlError> {
        let was_told = |told: &Instant| told.elapsed() < ROUTE_INTERVAL_MAX;
        if sql.ends_with(SPARK_LIMIT)
            && view.state().resolve(table).len() == 2
            && lock(&self.missing_boundaries.0).get(table).is_some_and(was_told)
        {
            let seconds = ROUTE_INTERVAL_MAX.as_secs();
            return Err(unavailable(format!("`{table}` has just become hybrid; run the query again in {seconds} s")));
        }
        Ok(())
    }
}

/// Whether `table` is hybrid and the comparison is on its time column.
pub(super) fn divides(view: &View, table: &str, predicate: &TimePredicate<'_>) -> bool {
    view.state().resolve(table).len() == 2 && predicate.is_on_time_column(view.state(), table)
}

/// The exact boundary that such a comparison stands for. `None` while the stream answers alone.
pub(super) fn exact_boundary(
    view: &View,
    table: &str,
    predicate: &TimePredicate<'_>,
) -> Result<Option<TimeBoundary>, SqlError> {
    let [offline, realtime] = view.state().resolve(table)[..] else { return Ok(None) };
    let cluster = cluster_of(view)?;
    let recent = &cluster.tables[&offline.incarnation].history.routed_boundaries;
    match cluster.boundary(view.state(), offline, realtime) {
        Some(boundary) if boundary.text() == predicate.value && recent.admit(predicate.half, &boundary) => {
            Ok(Some(boundary))
        }
        None if predicate.value == NO_BOUNDARY => Ok(None),
        _ => Err(unavailable(format!(
            "the time boundary has moved; run the query again in {} s, with your own conditions in parentheses",
            ROUTE_INTERVAL_MAX.as_secs()
        ))),
    }
}
