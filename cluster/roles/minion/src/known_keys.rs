//! Refuses misspelt settings. A rollup that ignored one could not be undone.

use crate::config::{TaskConfig, TaskKind};
use anyhow::{Result, bail};
use cluster_types::did_you_mean;

const COMMON: &str = "schedule tableMaxNumTasks minionInstanceTag";
const PROCESS: &str = "bucketTimePeriod bufferTimePeriod roundBucketTimePeriod mergeType collectorType aggregationType \
                       eraseDimensionValues maxNumRecordsPerSegment";
/// Pinot's choices of classes and transport, which cannot change a result here.
const HARMLESS: &str = "push.mode push.controllerUri outputDirURI input.fs.className recordReader.className \
                        recordReader.configClassName validDocIdsType";

fn known(kind: TaskKind) -> impl Iterator<Item = &'static str> {
    let own = match kind {
        TaskKind::MergeRollup => [PROCESS, "maxNumRecordsPerTask maxNumParallelBuckets"],
        TaskKind::RealtimeToOfflineSegments => [PROCESS, ""],
        TaskKind::Purge => ["where", "lastPurgeTimeThresholdPeriod"],
        TaskKind::SegmentGenerationAndPush => {
            ["inputDirURI inputFormat", "includeFileNamePattern excludeFileNamePattern"]
        }
        TaskKind::UpsertCompaction => {
            ["bufferTimePeriod", "invalidRecordsThresholdPercent invalidRecordsThresholdCount"]
        }
        TaskKind::UpsertCompactMerge => [
            "bufferTimePeriod minNumSegmentsPerTask maxNumSegmentsPerTask",
            "maxNumRecordsPerTask maxNumRecordsPerSegment outputSegmentMaxSize",
        ],
    };
    own.into_iter().chain([COMMON, HARMLESS]).flat_map(str::split_whitespace)
}

/// A request may have no unknown key. A table config from Pinot may, unless it is a known one in other case or with a typo.
pub(crate) fn check(kind: TaskKind, config: &TaskConfig, requested: &TaskConfig) -> Result<()> {
    let is_known = |name: &str| known(kind).any(|key| key == name);
    let maps: &[&str] = match kind {
        TaskKind::SegmentGenerationAndPush => &["recordReader.prop.", "input.fs.prop."],
        _ => &["aggregationFunctionParameters."],
    };
    for key in config.0.keys().filter(|key| !is_known(key) && !maps.iter().any(|map| key.starts_with(map))) {
        let (prefix, name) = key.rsplit_once('.').unwrap_or(("", key));
        if is_known(name) {
            let is_level = kind == TaskKind::MergeRollup && config.get(&format!("{prefix}.bucketTimePeriod")).is_some();
            if !is_level && name != "aggregationType" {
                bail!("`{key}` has no effect, because `{prefix}` is not a merge level with a bucketTimePeriod");
            }
        } else if let Some(meant) = did_you_mean(name, known(kind).filter(|key| key.len().abs_diff(name.len()) <= 1)) {
            bail!("`{key}` is not a setting; did you mean `{meant}`?");
        } else if requested.0.contains_key(key) {
            bail!("`{key}` is not a setting of this task type");
        }
    }
    Ok(())
}
