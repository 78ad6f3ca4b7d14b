//! Moves a table's consumed rows into files, where every replica numbers them alike.

use super::deadline::Deadline;
use crate::Minion;
use anyhow::{Context, Result, bail, ensure};
use cluster_base::blocking::block_on;
use cluster_catalog::Table;
use cluster_catalog::deleted_rows::Cutoff;
use cluster_controller::realtime::ResetTarget;
use cluster_leaf::deleted_rows::READS_FILES;
use cluster_routing::partitions::{Freshness, fetch_statuses};
use cluster_types::stream_config::{StartOffset, StreamConfig};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const CALL_TIMEOUT: Duration = Duration::from_secs(3);
const STATUS_HINT: &str = "see `gamay stream status`";

/// Commits every row that a query could have seen, and every row that the embedded stream has acknowledged.
pub(super) fn commit(minion: &Minion, table: &Table, deadline: &Deadline) -> Result<()> {
    if table.stream().partitions().len() == 0 {
        return Ok(());
    }
    let mut acknowledged = 0;
    if StreamConfig::is_embedded_table(table.config().map_err(Clone::clone)?) {
        acknowledged =
            minion.controller.plan_reset(table, &[0], ResetTarget::Criteria(StartOffset::Largest))?[0].1.offset;
    }
    // A Kafka table need not have a partition 0.
    let has_acknowledged = |ends: &BTreeMap<u32, u64>| ends.get(&0).is_none_or(|end| *end >= acknowledged);
    let is_paused = table.stream().pause().is_some();
    let ends = deadline.poll(|| {
        let ends = consumed(minion, table)?;
        ensure!(is_paused || has_acknowledged(&ends), "appended rows are not consumed yet; {STATUS_HINT}");
        Ok(ends)
    })?;
    ensure!(has_acknowledged(&ends), "the table is paused and has rows in its log; run `gamay stream resume` first");
    deadline.poll(|| {
        let state = minion.state();
        let table = state.table(table.incarnation).context("the table was dropped")?;
        let is_behind = |id: &u32, offset: u64| ends.get(id).is_some_and(|end| offset < *end);
        let unsealed =
            table.stream().partitions().filter(|of| !of.seal_requested && is_behind(&of.id, of.consuming.start.offset));
        let unsealed: Vec<_> = unsealed.map(|partition| partition.id).collect();
        if !unsealed.is_empty() {
            minion.controller.force_commit(table, &unsealed)?;
        }
        match table.stream().partitions().find(|of| is_behind(&of.id, of.first_open().start.offset)) {
            Some(partition) => bail!("`{}` is not committed yet; {STATUS_HINT}", partition.first_open().name),
            None => Ok(()),
        }
    })
}

/// For each partition, an offset that no query has read beyond.
fn consumed(minion: &Minion, table: &Table) -> Result<BTreeMap<u32, u64>> {
    let (state, observed) = (minion.state(), minion.coordinator.observed());
    let statuses = block_on(fetch_statuses(&minion.link, &observed, Some(table.incarnation)));
    let end = |id| {
        let replies = statuses.iter().map(|(_, status)| status).filter(|status| status.partition == id);
        let ready: Vec<_> = replies.filter(|status| status.freshness != Freshness::Loading).collect();
        let furthest = ready.iter().map(|status| status.offset).max();
        let furthest = furthest.with_context(|| format!("no server has all rows of partition {id}; {STATUS_HINT}"))?;
        if ready.len() >= state.consumers(table.incarnation, id).len() {
            return Ok((id, furthest));
        }
        // The missing replica may have shown more rows, up to the end of the stream.
        let ends = ready.iter().filter(|status| status.stalled.is_none()).filter_map(|status| status.end_offset);
        let unknown = || format!("a replica of partition {id} is missing, and the others are stalled; {STATUS_HINT}");
        let end = ends.max().with_context(unknown)?;
        let is_paused = table.stream().pause().is_some() || !table.enabled;
        ensure!(!is_paused || end <= furthest, "a replica of partition {id} is missing; start it, or resume the table");
        Ok((id, end.max(furthest)))
    };
    table.stream().partitions().map(|partition| end(partition.id)).collect()
}

/// Where the table's files end. Waits until the live consumers read those files; the others refuse queries until they do.
pub(super) fn cutoffs(minion: &Minion, table: &Table, deadline: &Deadline) -> Result<Vec<Cutoff>> {
    let open = table.stream().partitions().map(|partition| (partition.id, partition.first_open()));
    let cutoffs: Vec<_> =
        open.map(|(partition, of)| Cutoff { partition, sequence: of.sequence, start: of.start.clone() }).collect();
    let (state, request) = (minion.state(), (table.incarnation, &cutoffs));
    let servers: BTreeSet<_> = cutoffs.iter().flat_map(|of| state.consumers(table.incarnation, of.partition)).collect();
    for server in servers {
        deadline.poll(|| {
            let call = async { minion.link.call_json::<_, bool>(*server, &READS_FILES, &request, CALL_TIMEOUT).await };
            let is_ready = !minion.coordinator.observed().servers.contains_key(server) || block_on(call)?;
            ensure!(is_ready, "a server is still loading segments or keys; {STATUS_HINT}");
            Ok(())
        })?;
    }
    Ok(cutoffs)
}
