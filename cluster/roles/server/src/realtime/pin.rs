//! Gives queries the rows of partitions, but never fewer than an earlier query has seen.

use super::Consumers;
use super::view::Pinned;
use cluster_catalog::realtime::{ReadOffset, partition_ordinal};
use cluster_leaf::protocol::{BEHIND, ExecuteHeader, Failure, MinOffsets, PartitionRead, UNCHECKED};
use cluster_routing::observed::SegmentSet;
use cluster_types::sync::lock;
use cluster_types::{Generation, TableIncarnation};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// How long a query waits for a server whose catalog is older than the broker's.
pub(super) const LOAD_TIMEOUT: Duration = Duration::from_millis(500);
/// How long it waits for rows that another replica already has, if it can go there.
const FAIL_OVER_TIMEOUT: Duration = Duration::from_millis(25);
/// How long it waits for them otherwise.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Why a replica cannot answer yet.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Refusal {
    Loading,
    /// Its consumer has stood still, so it must first compare its offset with the other replicas.
    Unchecked,
    /// It cannot read its stream, and nothing else shows that it has all rows.
    Incomplete,
    Behind {
        is_stalled: bool,
    },
}

impl Refusal {
    fn timeout(self, header: &ExecuteHeader, min: &MinOffsets) -> Duration {
        // The query needs the rest of its time to return a flagged result.
        let half_of_remaining = Duration::from_micros(header.remaining_micros / 2);
        match self {
            Refusal::Loading => LOAD_TIMEOUT,
            Refusal::Unchecked if min.may_fail_over => LOAD_TIMEOUT.min(half_of_remaining),
            Refusal::Incomplete => Duration::ZERO,
            Refusal::Behind { is_stalled } if is_stalled || min.may_fail_over => FAIL_OVER_TIMEOUT,
            Refusal::Unchecked | Refusal::Behind { .. } => CATCH_UP_TIMEOUT.min(half_of_remaining),
        }
    }

    fn reason(self) -> &'static str {
        match self {
            Refusal::Loading => "the partition is still loading",
            Refusal::Unchecked => UNCHECKED,
            Refusal::Incomplete => {
                "the replica may lack uncommitted rows, and cannot read them; see `gamay stream status`"
            }
            Refusal::Behind { .. } => BEHIND,
        }
    }
}

impl Consumers {
    /// Pins the rows that a request wants from partitions.
    pub(crate) async fn pin(&self, header: &ExecuteHeader, min: &MinOffsets) -> Result<Pinned, Failure> {
        let (mut pinned, mut missing, started) = (Pinned::default(), SegmentSet::default(), Instant::now());
        let mut worst = None;
        for read in &header.partitions {
            while let Err(refusal) = self.try_pin(header.table, *read, header.skip_upsert, min, &mut pinned) {
                if refusal == Refusal::Unchecked {
                    let partitions =
                        header.partitions.iter().filter_map(|of| self.partition(header.table, of.partition));
                    partitions.for_each(|partition| partition.compare_if_overdue());
                }
                if started.elapsed() < refusal.timeout(header, min) {
                    self.await_view(header.table, read.partition).await;
                } else if refusal != Refusal::Loading || std::mem::replace(&mut pinned.accepts_replaced, true) {
                    missing.insert(partition_ordinal(read.partition), Generation(0));
                    worst = worst.max(Some(refusal));
                    break;
                }
            }
        }
        match worst {
            None => Ok(pinned),
            Some(refusal) => Err(Failure::Missing { segments: missing, reason: refusal.reason().to_owned() }),
        }
    }

    pub(crate) fn try_pin(
        &self,
        table: TableIncarnation,
        read: PartitionRead,
        skip_upsert: bool,
        min: &MinOffsets,
        pinned: &mut Pinned,
    ) -> Result<(), Refusal> {
        let partition = self.partition(table, read.partition).ok_or(Refusal::Loading)?;
        let is_stalled = partition.is_stalled.load(Ordering::Relaxed);
        // Read in this order: a check adds offsets before it ends, and an offset goes only after a view has reached it.
        let is_unchecked = partition.last_check.is_overdue();
        let peer_offsets = partition.required_offsets();
        let Some(view) = partition.view.load_full() else {
            let is_incomplete = partition.is_incomplete.load(Ordering::Relaxed);
            return Err(if is_incomplete { Refusal::Incomplete } else { Refusal::Loading });
        };
        let state = self.services.state();
        let table = state.table(table).ok_or(Refusal::Loading)?;
        let has_reached = |target: &ReadOffset| table.stream().has_reached(read.partition, &view.offset, target);
        if !min.of(read.partition).all(has_reached) || !peer_offsets.iter().all(has_reached) {
            if let Some(target) = min.of(read.partition).filter(|at| !has_reached(at)).max_by_key(|at| at.offset) {
                // A paused replica reads on that far.
                let before = lock(&partition.wanted_offset).replace(*target);
                if before != Some(*target) && table.stream().pause().is_some() {
                    partition.wake();
                }
            }
            // A stalled replica still follows seals.
            let is_at_head = table
                .stream()
                .partition(read.partition)
                .is_some_and(|of| of.consuming.sequence == view.offset.sequence);
            return Err(Refusal::Behind { is_stalled: partition.is_stopped() || (is_stalled && is_at_head) });
        }
        if is_unchecked {
            partition.compare_if_overdue();
            return Err(Refusal::Unchecked);
        }
        if !view.can_hide_deleted(&state, table, read) {
            return Err(Refusal::Loading);
        }
        view.pin((read, skip_upsert), &state, table, (&*self.services.replicas, &partition.pinned), pinned)
            .ok_or(Refusal::Loading)?;
        pinned.offsets.push((read.partition, view.offset));
        Ok(())
    }

    /// Frees the cached snapshots of the partitions that queries have stopped reading.
    pub(crate) fn sweep_pinned(&self) {
        let partitions: Vec<_> = lock(&self.running).iter().flatten().map(|(_, of)| of.partition.clone()).collect();
        partitions.iter().for_each(|partition| partition.pinned.sweep());
    }

    /// Waits for the partition's next view. The timer covers the other causes, such as a file that is being loaded.
    async fn await_view(&self, table: TableIncarnation, partition: u32) {
        let Some(partition) = self.partition(table, partition) else { return tokio::time::sleep(POLL_INTERVAL).await };
        tokio::select! {
            () = partition.published.notified() => {}
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }
}
