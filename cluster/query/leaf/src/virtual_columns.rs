//! The virtual columns that a scan cannot take from its source. The times are in the catalog, and the row count of a
//! consuming segment depends on the query's snapshot.

use cluster_catalog::{Segment, State};
use cluster_types::{SegmentOrdinal, TableIncarnation};
use shard::{SegmentHandle, TableSnapshot};
use shard_plan::{LeafPlan, Scalar};
use std::sync::Arc;

const TOTAL_DOCS: &str = "$totalDocs";
const TIME_COLUMNS: [&str; 3] = ["$creationTime", "$startTime", "$endTime"];

/// Whether [`attach`] supplies this column.
pub fn is_attached(name: &str) -> bool {
    name == TOTAL_DOCS || TIME_COLUMNS.contains(&name)
}

/// A segment's creation time and the range of its time column.
#[derive(Debug, Clone, Copy)]
pub struct SegmentTimes {
    created_ms: i64,
    start_ms: Option<i64>,
    end_ms: Option<i64>,
}

impl SegmentTimes {
    pub fn of(segment: &Segment) -> SegmentTimes {
        SegmentTimes { created_ms: segment.created_ms, start_ms: segment.min_time_ms, end_ms: segment.max_time_ms }
    }

    /// `None` if this version of the catalog does not list the segment.
    pub fn find(state: &State, handle: &SegmentHandle) -> Option<SegmentTimes> {
        let key = handle.key();
        let table = state.table(TableIncarnation(key.table_incarnation))?;
        let is_file = handle.segment().is_some();
        match table.segment_by_ordinal(SegmentOrdinal(key.ordinal)) {
            // A committed segment is served from memory, without a generation, until its file is loaded.
            Some(segment) => (!is_file || segment.generation.0 == key.generation).then(|| SegmentTimes::of(segment)),
            None if is_file => None,
            None => {
                let mut open = table.stream().partitions().flat_map(|partition| partition.open_segments());
                let created_ms = open.find(|segment| segment.ordinal.0 == key.ordinal)?.created_ms;
                Some(SegmentTimes { created_ms, start_ms: None, end_ms: None })
            }
        }
    }

    /// A column that is left out reads as null.
    fn columns(self) -> impl Iterator<Item = (&'static str, Scalar)> {
        let values = [Some(self.created_ms), self.start_ms, self.end_ms];
        TIME_COLUMNS.into_iter().zip(values).filter_map(|(name, ms)| Some((name, Scalar::Timestamp(ms?))))
    }
}

/// Adds the columns to the segments of `parts` if the plan reads any. On an error, `parts` is unchanged.
pub fn attach(
    plan: &LeafPlan,
    parts: &mut Vec<Arc<TableSnapshot>>,
    times_of: impl Fn(&SegmentHandle) -> Option<SegmentTimes>,
) -> Result<(), String> {
    if !plan.columns.iter().any(|column| is_attached(column.name.as_str())) {
        return Ok(());
    }
    let reads_times = plan.columns.iter().any(|column| TIME_COLUMNS.contains(&column.name.as_str()));
    let mut attached = Vec::with_capacity(parts.len());
    for part in parts.iter() {
        let mut handles = Vec::with_capacity(part.segments.len());
        // A consuming segment has one handle for each chunk.
        for chunks in part.segments.chunk_by(|a, b| a.key() == b.key()) {
            let rows: u64 = chunks.iter().map(|chunk| chunk.rows()).sum();
            let first: &SegmentHandle = &chunks[0];
            let name = first.name();
            let rows = i32::try_from(rows).map_err(|_| format!("segment {name} has too many rows for {TOTAL_DOCS}"))?;
            let mut columns = vec![(TOTAL_DOCS, Scalar::Int(rows))];
            if reads_times {
                let unlisted = || format!("segment {name} is being added or removed; run the query again");
                columns.extend(times_of(first).ok_or_else(unlisted)?.columns());
            }
            handles.extend(chunks.iter().map(|chunk| chunk.with_constants(&columns)));
        }
        // `followed_by` would share the cached columns, and so these values, with other queries.
        attached.push(TableSnapshot::new(handles));
    }
    *parts = attached;
    Ok(())
}
