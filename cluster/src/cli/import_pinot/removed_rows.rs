//! Finds the upsert tables whose segments no longer say which keys exist.
//!
//! If Pinot has removed a key's latest row but not an older one, only its servers know that the older one is hidden.

use super::segments::{Origin, SourceSegment};
use crate::cli::cluster::text;
use serde_json::Value;
use std::collections::BTreeSet;

const COMPACTION_TASKS: [&str; 2] = ["UpsertCompactionTask", "UpsertCompactMergeTask"];

/// Why a removed key could return. `config` is Pinot's.
pub(super) fn find(config: &Value, listed: &[SourceSegment]) -> Option<&'static str> {
    if may_lack_delete_markers(config, listed) {
        Some("Pinot's compaction may have removed delete markers but not the older rows of their keys")
    } else if may_lack_latest_rows(config, listed) {
        Some("Pinot has removed segments, and the others may have older rows of their keys")
    } else {
        None
    }
}

fn may_lack_delete_markers(config: &Value, listed: &[SourceSegment]) -> bool {
    let (upsert, tasks) =
        (&config["upsertConfig"], COMPACTION_TASKS.map(|task| &config["task"]["taskTypeConfigsMap"][task]));
    let compacts = tasks.iter().any(|task| task.is_object()) || listed.iter().any(|segment| segment.is_compacted);
    let keeps_markers = upsert["enableDeletedKeysCompactionConsistency"] == true
        && !tasks.iter().any(|task| text(&task["validDocIdsType"]).to_ascii_uppercase().ends_with("WITH_DELETE"));
    upsert["deleteRecordColumn"].is_string()
        && (compacts || upsert["enableCommitTimeCompaction"] == true)
        && !keeps_markers
}

fn may_lack_latest_rows(config: &Value, listed: &[SourceSegment]) -> bool {
    let place = |segment: &SourceSegment| match segment.origin {
        Origin::Stream { partition, sequence, .. } => Some((partition, sequence)),
        Origin::Uploaded { .. } => None,
    };
    let places: BTreeSet<_> = listed.iter().filter_map(place).collect();
    // Then no row has lost against an earlier one, so the oldest segments may be gone.
    let is_in_order = config["upsertConfig"]["dropOutOfOrderRecord"] == true && places.len() == listed.len();
    places.iter().any(|&(partition, sequence)| match places.range((partition, 0)..(partition, sequence)).next_back() {
        Some((_, previous)) => previous + 1 < sequence,
        None => sequence > 0 && !is_in_order,
    })
}
