//! What a backup of a real-time table has in addition to segments: the offsets that follow them.

use super::backup_folder::SavedSegment;
use super::backup_tables::{exists, set_state, verify_permission};
use super::client::{Client, encode};
use super::cluster::items;
use anyhow::{Context, Result, ensure};
use cluster_controller::realtime::Checkpoint;
use cluster_types::TableConfig;
use cluster_types::stream_config::StreamConfig;
use serde_json::{Value, json};

const COMMIT_SECONDS: u64 = 60;

/// After a restore Kafka delivers the uncommitted rows again, but the embedded log is not part of a backup.
pub(super) fn commit_embedded(controller: &Client, table: &str, documents: &Value) -> Result<()> {
    let Some(config) = documents.get("realtime") else { return Ok(()) };
    if !StreamConfig::is_embedded_table(&TableConfig::from_json(&config.to_string())?) {
        eprintln!(
            "note: a restore reads the uncommitted rows of `{table}` from Kafka, if it still has them; \
             run `gamay stream commit {table}` first to include them"
        );
    } else if let Err(error) = commit_log(controller, table) {
        eprintln!("warning: the backup of `{table}` lacks its uncommitted rows: {error:#}");
    }
    Ok(())
}

/// A paused or stalled table commits what it has consumed, which may be less than its log has acknowledged.
fn commit_log(controller: &Client, table: &str) -> Result<()> {
    super::stream::commit(controller, table, &[], COMMIT_SECONDS)?;
    let info = controller.get(&format!("/tables/{}/consumingSegmentsInfo", encode(table)))?.success()?;
    let segments = info["_segmentToConsumingInfoMap"].as_object().into_iter().flat_map(|map| map.values());
    ensure!(
        segments.flat_map(items).all(|consumer| consumer["consumerState"] == "CONSUMING"),
        "it is paused or stalled; resume it and back it up again"
    );
    Ok(())
}

/// The checkpoint of a table and exactly its segments. `list` must read the segments when it is called.
pub(super) fn checkpoint(
    controller: &Client,
    table: &str,
    list: impl FnOnce() -> Result<Vec<SavedSegment>>,
) -> Result<(Checkpoint, Vec<SavedSegment>)> {
    let checkpoint = fetch(controller, table)?;
    let mut segments = list()?;
    segments.retain(|segment| checkpoint.segments.contains_key(&segment.name));
    ensure!(segments.len() == checkpoint.segments.len(), "segments were deleted during the backup");
    Ok((checkpoint, segments))
}

/// Fails if a task has published OFFLINE segments since the checkpoint, because they would have its rows a second time.
pub(super) fn check_watermark(controller: &Client, table: &str, checkpoint: &Checkpoint) -> Result<()> {
    let latest = fetch(controller, table)?;
    ensure!(latest.watermark == checkpoint.watermark, "a task moved rows during the backup");
    ensure!(latest.push_times == checkpoint.push_times, "segments with future times changed during the backup");
    Ok(())
}

fn fetch(controller: &Client, table: &str) -> Result<Checkpoint> {
    let checkpoint = controller.get_latest(&format!("{}?watermark=true", path(table)))?.success()?;
    serde_json::from_value(checkpoint).context("read the table's offsets")
}

/// The suffix of what a restore replaces. An OFFLINE half goes too if the backup has one: the old watermark would hide
/// moved rows that it no longer has.
fn replaced_suffix(documents: &Value) -> &'static str {
    if documents.get("offline").is_some() { "" } else { "_REALTIME" }
}

/// Refuses a restore that could not create the table again, or could not disable it and set its offsets.
pub(super) fn check_restorable(controller: &Client, table: &str, documents: &Value) -> Result<()> {
    let is_replaced = exists(controller, table, replaced_suffix(documents))?;
    if is_replaced {
        // A stored table allows settings that a new one may not have.
        controller.post("/tableConfigs/validate?asNew=true", documents)?.success()?;
    }
    for permission in ["CREATE", "UPDATE"].into_iter().chain(is_replaced.then_some("DELETE")) {
        let allowed = verify_permission(controller, table, permission)?.success()?;
        ensure!(allowed == true, "permission denied: this restore needs {permission} on it");
    }
    Ok(())
}

/// A table's offsets cannot be replaced while it consumes. `gamay table undelete` can bring the dropped one back.
pub(super) fn drop_existing(controller: &Client, table: &str, documents: &Value) -> Result<()> {
    let suffix = replaced_suffix(documents);
    if exists(controller, table, suffix)? {
        // Again, because the tables before this one may have taken hours.
        check_restorable(controller, table, documents)?;
        // The schema is refused if it has gained columns since the backup, and that must happen before the drop.
        controller.post("/schemas?override=true", &documents["schema"])?.success()?;
        // A half that stays would answer for the whole table.
        if !suffix.is_empty() && exists(controller, table, "_OFFLINE")? {
            set_state(controller, table, "OFFLINE", "disable")?;
        }
        controller.delete(&format!("/tables/{}{suffix}", encode(table)))?.success()?;
    }
    Ok(())
}

/// Fills a new, paused table. Its queries are refused until it has all segments and the checkpoint.
pub(super) fn restore(
    controller: &Client,
    table: &str,
    checkpoint: &Checkpoint,
    push_segments: impl FnOnce() -> Result<()>,
) -> Result<()> {
    // The REALTIME half is enabled last, which starts the comparison of the two.
    let halves = if exists(controller, table, "_OFFLINE")? { &["OFFLINE", "REALTIME"][..] } else { &["REALTIME"] };
    halves.iter().try_for_each(|half| set_state(controller, table, half, "disable"))?;
    push_segments()?;
    controller.put(&path(table), &json!(checkpoint))?.success()?;
    halves.iter().try_for_each(|half| set_state(controller, table, half, "enable"))
}

fn path(table: &str) -> String {
    format!("/tables/{}/checkpoint", encode(table))
}
