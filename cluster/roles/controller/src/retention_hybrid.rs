//! Keeps the expired REALTIME segments of a hybrid table until its OFFLINE half has their rows.

use crate::retention::{expired, retention_ms};
use crate::{Controller, Result};
use cluster_catalog::{State, Table};
use cluster_routing::hybrid::Hybrid;
use cluster_types::TableType;
use std::collections::BTreeSet;
use std::ops::Range;

/// The expired segments that may be deleted now.
pub(crate) fn deletable(state: &State, table: &Table, now_ms: i64) -> Result<Vec<String>> {
    let mut names = expired(table, now_ms)?;
    if let Some((hybrid, times)) = expired_in_stream_only(state, table, now_ms)? {
        let uncopied: BTreeSet<_> = hybrid.uncopied_within(times).map(|segment| &*segment.name).collect();
        names.retain(|name| !uncopied.contains(name.as_str()));
    }
    Ok(names)
}

/// The times that are expired in the REALTIME half but not in the OFFLINE half. `None` for any other table.
fn expired_in_stream_only<'a>(
    state: &'a State,
    table: &Table,
    now_ms: i64,
) -> Result<Option<(Hybrid<'a>, Range<i64>)>> {
    let Some(hybrid) = Hybrid::of(state, table).filter(|_| table.table_type() == TableType::Realtime) else {
        return Ok(None);
    };
    let oldest_kept = |half: &Table| -> Result<i64> {
        Ok(retention_ms(half.config()?)?.map_or(i64::MIN, |retention| now_ms.saturating_sub(retention)))
    };
    let times = oldest_kept(hybrid.offline)?..oldest_kept(table)?;
    Ok(Some((hybrid, times)))
}

impl Controller {
    /// Records what a run leaves waiting, for `system.tables` and the metrics.
    pub(crate) fn record_uncopied(&self, state: &State, table: &Table, now_ms: i64) -> Result<()> {
        let Some((hybrid, times)) = expired_in_stream_only(state, table, now_ms)? else { return Ok(()) };
        let is_waiting = hybrid.uncopied_within(times.clone()).next().is_some() && !expired(table, now_ms)?.is_empty();
        if is_waiting || hybrid.retention_wait().is_some() {
            self.propose(hybrid.put_retention_wait(is_waiting.then_some(&times)))?;
        }
        Ok(())
    }
}
