//! Decides when the consuming segment ends, and proposes that in the background while consumption goes on.

use super::dead_letters;
use super::error::Result;
use super::invariants;
use super::partition::Partition;
use super::segments::Segments;
use cluster_base::rpc::Method;
use cluster_catalog::realtime::{RealtimeChange, SEALED_MAX, Seal};
use cluster_types::clock::now_ms;
use cluster_types::retry::RetryPolicy;
use cluster_types::{Plane, Roles, error_chain};
use futures_util::FutureExt;
use shard::memory::{MemoryPool, Purpose};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

/// Takes a [`Seal`] that would skip lost offsets. A replica that has consumed some of them returns true and seals itself.
pub(super) static RESCUE: Method =
    Method { name: "server.rescue_offsets", plane: Plane::Control, callers: Roles::SERVER };

const RETRY: RetryPolicy = RetryPolicy::constant_millis(200);
const PEER_TIMEOUT: Duration = Duration::from_secs(2);
/// Half of what the segment format can always hold.
const COLUMN_BYTES_MAX: u64 = 512 << 20;
/// A segment may overshoot its row threshold by that threshold, or by this if more, while it waits for the seal.
const OVERSHOOT_ROWS_MIN: u64 = 20_000;

/// The sizes at which a segment is sealed.
pub(super) struct Limits {
    rows: u64,
    memory_bytes: u64,
    column_bytes: u64,
}

impl Limits {
    pub fn of(segments: &Segments) -> Limits {
        let (pool, flush, table) = (MemoryPool::global(), segments.definition.stream.flush, &segments.timeline.table);
        let last = table.stream().committed(segments.timeline.partition.id).next_back();
        let last = last.and_then(|(ordinal, _)| table.segment_by_ordinal(ordinal));
        // The size of a file is predicted from the previous one, and that of the first from its size in memory.
        let predicted =
            flush.segment_bytes.zip(last).map(|(bytes, last)| bytes.saturating_mul(last.rows) / last.bytes.max(1));
        let first_bytes = flush.segment_bytes.filter(|_| predicted.is_none()).unwrap_or(u64::MAX);
        // Under pressure large segments go early, so that small ones need not.
        let share = pool.share(Purpose::Consuming);
        let allowance = if pool.reserved(Purpose::Consuming) > share / 4 * 3 { share / 64 } else { share / 4 };
        Limits {
            rows: flush.rows.or(predicted).unwrap_or(u64::MAX).max(1),
            memory_bytes: first_bytes.min(allowance),
            // A build holds about four copies of one column, and may use half of the share for loads.
            column_bytes: COLUMN_BYTES_MAX.min(pool.share(Purpose::Load) / 8),
        }
    }

    /// Whether the segment must not grow further before it is sealed.
    pub fn is_overfull(&self, segments: &Segments) -> bool {
        u64::from(segments.open.rows()) >= self.rows.saturating_add(self.rows.max(OVERSHOOT_ROWS_MIN))
            || segments.open.largest_column_bytes() >= self.column_bytes / 2 * 3
    }

    /// The end offset, if the segment has reached a limit.
    pub fn reached(&self, segments: &Segments) -> Option<u64> {
        let open = &segments.open;
        if u64::from(open.rows()) >= self.rows {
            return Some(open.offsets.of_row(self.rows as u32 - 1) + 1);
        }
        let is_large = open.memory.bytes() >= self.memory_bytes || open.largest_column_bytes() >= self.column_bytes;
        (is_large && open.rows() > 0).then_some(segments.position.offset)
    }
}

/// Whether a segment with messages is old enough, its table is paused, or this server wants it sealed.
pub(super) fn is_due(partition: &Partition, segments: &Segments) -> bool {
    let age_ms = now_ms().saturating_sub(segments.timeline.partition.consuming.created_ms).max(0);
    segments.position.offset > segments.open.start
        && (Duration::from_millis(age_ms as u64) >= segments.definition.stream.flush.time
            || (segments.timeline.is_paused() && segments.open.rows() > 0)
            || segments.open.sequence < partition.seal_before.load(Ordering::Relaxed))
}

/// Keeps at most one proposal in flight.
#[derive(Default)]
pub(super) struct Sealer {
    /// The sequence, the earliest time for the next proposal, and the proposal.
    running: Option<(u64, Instant, JoinHandle<Result<()>>)>,
    failure: Option<(u64, String)>,
}

impl Sealer {
    /// Call it again until the catalog shows a seal.
    pub fn propose(&mut self, partition: &Arc<Partition>, segments: &Segments, end: u64, skip_to: Option<u64>) {
        let open = &segments.open;
        if let Some((_, retry_at, task)) = self.running.as_mut().filter(|(sequence, ..)| *sequence == open.sequence) {
            if Instant::now() < *retry_at {
                return;
            }
            let Some(outcome) = task.now_or_never() else { return };
            let error = outcome.unwrap_or_else(|error| Err(error.into())).err();
            self.failure =
                error.map(|error| (open.sequence, format!("cannot seal a segment: {}", error_chain(&error))));
        }
        self.running = None;
        if segments.timeline.partition.sealed.len() >= SEALED_MAX && end > open.start {
            return;
        }
        let seal = Seal {
            table: partition.table,
            partition: partition.id,
            sequence: open.sequence,
            node: partition.services.link.local(),
            start: open.start,
            end,
            leader_epoch: segments.position.leader_epoch,
            rows: open.offsets.rows_before(end).into(),
            skip_to,
        };
        let checked = invariants::check_seal(&seal, segments.position.offset, open.rows(), open.segment.rows());
        let proposal = send(partition.clone(), seal);
        let task = partition.services.runtime.spawn(async move {
            checked?;
            proposal.await
        });
        self.running = Some((open.sequence, Instant::now() + RETRY.backoff().next_delay(), task));
    }

    pub fn failure(&self, sequence: u64) -> Option<String> {
        self.failure.as_ref().filter(|(of, _)| *of == sequence).map(|(_, reason)| reason.clone())
    }
}

async fn send(partition: Arc<Partition>, seal: Seal) -> Result<()> {
    let (services, dir) = (&partition.services, partition.dir());
    if seal.skip_to.is_some() {
        // A replica that is down may have the rows in its journal. It is replaced if it stays down.
        let state = services.state();
        let others = state.consumers(partition.table, partition.id).iter().filter(|id| **id != services.link.local());
        for peer in others {
            let rescued = services.link.call_json::<_, bool>(*peer, &RESCUE, &seal, PEER_TIMEOUT).await;
            let unknown =
                |error| std::io::Error::other(format!("server {peer} may have the removed messages: {error}"));
            if rescued.map_err(unknown)? {
                return Ok(());
            }
        }
    }
    tokio::task::spawn_blocking(move || dead_letters::sync(&dir)).await??;
    services.propose(RealtimeChange::Seal(seal)).await
}

/// Answers [`RESCUE`]. `None` until the journal is loaded.
pub(super) fn rescue(partition: &Partition, seal: &Seal) -> Option<bool> {
    // A replica that has just started may have them only in its journal.
    let visible = partition.peer_offset()?.visible.filter(|at| at.sequence == seal.sequence);
    let is_ahead = partition.status().offset.max(visible.map_or(0, |at| at.offset)) > seal.end;
    if is_ahead {
        partition.seal_before.fetch_max(seal.sequence + 1, Ordering::Relaxed);
        partition.wake();
    }
    Some(is_ahead)
}
