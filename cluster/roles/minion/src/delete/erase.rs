//! Removes hidden rows from disk.

use super::deadline::Deadline;
use super::job::Params;
use super::streams;
use crate::Minion;
use crate::attempt::Attempt;
use crate::subtask::Work;
use anyhow::{Context, Result, bail, ensure};
use cluster_base::blocking::block_on;
use cluster_base::crash_point;
use cluster_base::rpc::Method;
use cluster_catalog::Body;
use cluster_catalog::command::AbortPush;
use cluster_catalog::deleted_rows::{ERASE_WINDOW_MS, HIDDEN_AT};
use cluster_catalog::state::TombstoneReason;
use cluster_controller::realtime::pending_segments;
use cluster_types::{NodeRole, Plane, Roles, SegmentOrdinal, TableIncarnation};
use futures_util::future::try_join_all;
use roaring::RoaringBitmap;
use std::time::{Duration, Instant};

/// Takes a table and the log index and time of a `DELETE`. Returns the oldest offset in the node's stream log.
pub(super) static ERASE: Method = Method { name: "delete.erase", plane: Plane::Bulk, callers: Roles::CONTROLLER };

const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// After this the subtask is queued again, with the reason in the job's message.
const PATIENCE: Duration = Duration::from_secs(2);
/// An older job aborts staged rewrites instead of waiting for them.
const REWRITE_WAIT_MS: i64 = 10 * 60_000;

pub(crate) fn rewrite(attempt: &Attempt<'_>, ordinal: SegmentOrdinal) -> Result<()> {
    let segment = attempt.table.segment_by_ordinal(ordinal).filter(|segment| !attempt.deleted_rows(segment).is_empty());
    let Some(segment) = segment else { return attempt.complete("the segment was already replaced") };
    if attempt.config.has_primary_key_index() {
        // Replacing a segment would make a server start indexing its keys all over.
        streams::cutoffs(attempt.minion, &attempt.table, &patience())?;
    }
    let mut all = RoaringBitmap::new();
    all.insert_range(0..segment.rows as u32);
    attempt.rewrite(segment, all, attempt.claim.completed("rewritten"))
}

/// Runs once no visible segment has the rows.
pub(crate) fn finish(attempt: &Attempt<'_>) -> Result<()> {
    let (minion, table, job) = (attempt.minion, attempt.table.incarnation, &attempt.claim.job);
    let hidden_at: u64 = job.step(HIDDEN_AT)?.context("the rows are not hidden")?;
    let erase_on_nodes = || patience().poll(|| erase_everywhere(minion, table, (hidden_at, job.created_ms)));
    if erase_on_nodes()?.is_some_and(|oldest| job.params().is_ok_and(|params: Params| oldest < params.log_end)) {
        // The file also has later rows, and goes once they are committed.
        if pending_segments(&attempt.table).next().is_none() && attempt.table.stream().pause().is_none() {
            minion.controller.force_commit(&attempt.table, &[])?;
        }
        bail!("the stream log still has the rows; it is trimmed after the next commit");
    }
    patience().poll(|| settle_rewrites(attempt))?;

    let state = minion.state();
    let latest_ms = state.log_time_ms() + ERASE_WINDOW_MS as i64;
    let own = state.tombstones().filter(|of| of.table == table && of.reason == TombstoneReason::Abandoned);
    let files: Vec<_> = own.filter(|tombstone| tombstone.delete_after_ms <= latest_ms).collect();
    let wait_ms =
        files.iter().map(|tombstone| tombstone.delete_after_ms + 1 - minion.controller.now_ms()).max().unwrap_or(0);
    std::thread::sleep(Duration::from_millis(wait_ms.clamp(0, ERASE_WINDOW_MS as i64) as u64));
    attempt.check_cancelled()?;
    crash_point::reached("delete.rewritten");
    minion.controller.advance_log_time()?;
    erase_on_nodes()?;
    // It also fails if another controller was faster.
    let (purged, state) = (minion.controller.purge(), minion.latest_state()?);
    if files.iter().any(|tombstone| state.tombstone(tombstone.id).is_some()) {
        purged?;
        bail!("the old files are not due yet; check the controllers' clocks");
    }
    attempt.complete("erased")
}

/// A reload from before the `DELETE`, or a task whose node died, may have staged files with the rows.
fn settle_rewrites(attempt: &Attempt<'_>) -> Result<()> {
    let (state, table, mut aborts) = (attempt.minion.latest_state()?, attempt.table.incarnation, attempt.claim.fence());
    for (&push, staged) in state.table(table).context("the table was dropped")?.staged() {
        if staged.is_rewrite() && attempt.table.staged().any(|(earlier, _)| *earlier == push) {
            let may_wait = attempt.minion.controller.now_ms() - attempt.claim.job.created_ms < REWRITE_WAIT_MS;
            ensure!(!may_wait, "servers are loading another rewrite of the table");
            aborts.command(Body::AbortPush(AbortPush { table, push, window_ms: 0 }));
        }
    }
    Ok(attempt.minion.commit(aborts)?)
}

fn erase_everywhere(minion: &Minion, table: TableIncarnation, delete: (u64, i64)) -> Result<Option<u64>> {
    let state = minion.state();
    let holders = cluster_controller::distribution::file_holders(&state, table);
    let nodes = holders.iter().filter_map(|id| state.topology().node(*id));
    let calls = nodes.map(|node| async move {
        let name = node.instance_name(node.roles.iter().next().unwrap_or(NodeRole::Server));
        let is_running = node.up || minion.controller.health().is_some_and(|health| health.hears(node.id));
        ensure!(is_running, "{name} is down; start it, or remove it from the cluster and wipe its disk");
        minion.link.call_json::<_, Option<u64>>(node.id, &ERASE, &(table, delete), CALL_TIMEOUT).await.context(name)
    });
    Ok(block_on(try_join_all(calls))?.into_iter().flatten().min())
}

pub(super) fn erase_here(
    minion: &Minion,
    (table, (hidden_at, time_ms)): (TableIncarnation, (u64, i64)),
) -> Result<Option<u64>> {
    let state = minion.latest_state()?;
    let halves = state.resolve(&state.table(table).context("the table was dropped")?.raw_name());
    for claim in minion.running().iter().filter(|claim| !matches!(claim.subtask.work, Work::Erase | Work::Purge)) {
        let has_copy = claim.index < hidden_at && halves.iter().any(|half| half.incarnation == claim.subtask.table);
        ensure!(!has_copy, "{} may still have a copy of the rows", claim.job.id);
    }
    for entry in std::fs::read_dir(minion.controller.work())? {
        let entry = entry?;
        if let Some(kind @ ("reload" | "revert")) = entry.file_name().to_string_lossy().split('-').next() {
            let started = cluster_types::clock::epoch_ms(entry.metadata()?.modified()?);
            ensure!(started > time_ms, "a {kind} may still have a copy of the rows");
        }
    }
    Ok(minion.server.as_ref().map(|server| server.erase(&state, table)).transpose()?.flatten())
}

fn patience() -> Deadline {
    Deadline { at: Instant::now() + PATIENCE, caller: None }
}
