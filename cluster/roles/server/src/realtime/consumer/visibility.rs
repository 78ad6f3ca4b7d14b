//! Shows a consumer's rows to queries, once it knows that it has all those that they have seen.

use super::{Consumer, PUBLISH_INTERVAL, STREAM_TIMEOUT};
use crate::realtime::error::Result;
use crate::realtime::partition::Partition;
use crate::realtime::readiness::Progress;
use crate::realtime::seal::Limits;
use crate::realtime::stall::Stall;
use crate::realtime::suspension::UNCHECKED_MAX;
use cluster_routing::partitions::Freshness;
use cluster_stream::StreamError;
use cluster_types::feature_level;
use cluster_types::sync::lock;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// A segment is sealed when its journal is this large. Dropped duplicates fill the journal but not the memory.
const JOURNAL_BYTES_MAX: u64 = 8 << 30;
const JOURNAL_CHECK_INTERVAL: Duration = Duration::from_millis(900);

impl Consumer {
    pub(super) fn publish(&mut self, end_offset: Option<u64>, urgent: bool, limits: &Limits) -> Freshness {
        let segments = &self.segments;
        let stall = self.stall.as_ref().filter(|(since, stall)| stall.lasts(*since)).map(|(_, stall)| stall);
        let progress = Progress {
            at_head: segments.is_at_head(),
            offset: segments.position.offset,
            end_offset,
            paused: self.is_paused(),
            full: limits.reached(segments).is_some(),
            stalled: stall.is_some(),
            confirmed: !self.readiness.is_complete() && self.is_confirmed(),
            behind_peers: self.peers.missing_offset().is_some(),
        };
        let was_ready = self.readiness.is_ready();
        let freshness = match self.readiness.update(&progress, Instant::now()) {
            Freshness::Loading if !self.readiness.is_ready() && self.partition.view.load().is_some() => {
                Freshness::Lagging
            }
            freshness => freshness,
        };
        let is_due = |since: &mut Instant| urgent || !was_ready || since.elapsed() >= PUBLISH_INTERVAL;
        if self.readiness.is_ready() && self.unpublished.take_if(is_due).is_some() {
            lock(&self.partition.visibility).published = Some(segments.read_offset());
            self.partition.view.store(Some(Arc::new(segments.view(self.last_message_ms, self.last_delete))));
            self.partition.published.notify_waiters();
        }
        if self.unpublished.is_none() {
            lock(&self.partition.peer_offsets).retain(|_, required| !segments.has_reached(&required.offset));
        }
        self.partition.is_incomplete.store(self.readiness.is_incomplete(), Ordering::Relaxed);
        self.partition.is_stalled.store(stall.is_some(), Ordering::Relaxed);
        let is_unanswered = self.partition.last_check.is_unanswered();
        let reasons = [
            stall.map(Stall::to_string),
            self.unusable_journal().filter(|_| matches!(stall, Some(Stall::Stream { .. }))),
            self.sealer.failure(segments.open.sequence),
            self.missing_rows().filter(|_| stall.is_some() && (freshness == Freshness::Loading || is_unanswered)),
            self.partition.journal.write_error(),
        ];
        self.partition.update_status(|status| {
            (status.freshness, status.offset, status.end_offset) = (freshness, progress.offset, end_offset);
            (status.rows, status.memory_bytes) = (segments.rows_in_memory(), segments.memory_bytes());
            (status.last_consumed_ms, status.last_message_ms) = (self.last_consumed_ms, self.last_message_ms);
            status.stalled = reasons.into_iter().flatten().reduce(|first, second| format!("{first}; {second}"));
        });
        freshness
    }

    /// Whether something other than the end of the stream shows that no query has read past this replica's offset.
    fn is_confirmed(&self) -> bool {
        let Some(own) = self.partition.peer_offset() else { return false };
        let has_served = lock(&self.partition.visibility).published.is_some() && self.peers.missing_offset().is_none();
        own.visible.is_none_or(|at| self.segments.has_reached(&at))
            && (has_served || self.is_every_replica_stopped() || self.peers.confirm(own.bound))
    }

    fn is_every_replica_stopped(&self) -> bool {
        let timeline = &self.segments.timeline;
        // A pause commits every row that a replica has shown.
        let is_committed = timeline.is_paused() && !timeline.partition.seal_requested;
        is_committed || matches!(self.stall, Some((_, Stall::BadMessage { .. })))
    }

    /// After a gap in its turns, a replica needs the offset of another one, or else a new end offset of the stream.
    pub(super) fn check_for_gap(&mut self) {
        let check = &self.partition.last_check;
        check.note_turn();
        self.partition.compare_if_overdue();
        let follows_gap = std::mem::replace(&mut self.last_turn, Instant::now()).elapsed() >= UNCHECKED_MAX;
        // Meanwhile a pause may have ended, or another server may have taken over the embedded log.
        let needs_catalog = self.is_every_replica_stopped() || self.segments.timeline.table.stream().log().is_some();
        if follows_gap || !check.is_unanswered() {
            (self.refetched, self.barrier) = (None, None);
        } else if needs_catalog && !self.has_current_catalog() {
            self.refetched = None;
        } else if self.refetched.is_none() {
            (self.fetcher, self.pending, self.refetched) = (None, None, Some(Instant::now()));
        } else if self.unpublished.is_none() && self.segments.is_at_head() {
            let caught_up = self.readiness.caught_up_as_of().filter(|at| Some(*at) > self.refetched);
            if let Some(checked) = caught_up.or_else(|| self.is_every_replica_stopped().then(Instant::now)) {
                self.partition.last_check.renew(checked);
                (self.refetched, self.barrier) = (None, None);
            }
        }
    }

    /// Starts a barrier unless one has passed or is running.
    fn has_current_catalog(&mut self) -> bool {
        self.barrier.take_if(|outcome| outcome.get() == Some(&false));
        let outcome = self.barrier.get_or_insert_with(|| {
            let (outcome, partition) = (Arc::new(OnceLock::new()), self.partition.clone());
            let shared = outcome.clone();
            self.partition.services.runtime.spawn_blocking(move || {
                if *shared.get_or_init(|| partition.services.catalog.barrier().is_ok()) {
                    partition.wake();
                }
            });
            outcome
        });
        outcome.get() == Some(&true)
    }

    /// Why this replica answers no queries.
    fn missing_rows(&self) -> Option<String> {
        let lacks = match self.peers.missing_offset() {
            Some(offset) => format!("lacks rows up to offset {offset} that another replica has shown"),
            None if self.readiness.is_incomplete() || self.partition.last_check.is_unanswered() => {
                "may lack rows that queries have seen".to_owned()
            }
            None => return None,
        };
        Some(format!(
            "this replica {lacks}, so it answers no queries until the stream or another replica provides them"
        ))
    }

    /// Why the journal cannot stand in for the stream.
    fn unusable_journal(&self) -> Option<String> {
        let end = self.reread_until?.offset;
        Some(format!(
            "a journal has the rows up to offset {end}, but a value does not fit the new type of its column; \
             change the type back to replay them"
        ))
    }

    pub(super) fn ask_peers(&mut self) {
        let is_recovering = !self.readiness.is_complete();
        // After a truncation, a peer may have other messages at the same offsets.
        let is_truncated = matches!(self.stall, Some((_, Stall::Stream { error: StreamError::Truncated { .. }, .. })));
        let lacks_stream = self.last_fetched.elapsed() >= STREAM_TIMEOUT;
        let wants_rows =
            (is_recovering || lacks_stream) && self.replay.is_none() && self.reread_until.is_none() && !is_truncated;
        self.peers.ask(&self.partition, &self.segments, is_recovering, wants_rows);
    }

    /// Keeps the journal's marker current and its size bounded.
    pub(super) fn check_journal(&mut self) -> Result<()> {
        if !self.readiness.is_ready() || self.journal_checked.is_some_and(|at| at.elapsed() < JOURNAL_CHECK_INTERVAL) {
            return Ok(());
        }
        self.journal_checked = Some(Instant::now());
        let Partition { journal, services, table, id, .. } = &*self.partition;
        let state = services.state();
        let replicas = state.consumers(*table, *id);
        // Until then the cluster may be rolled back to a version that shows rows without writing a journal.
        let is_finalized = state.feature_level() >= feature_level::JOURNAL;
        if is_finalized && self.peers.missing_offset().is_none() && replicas.contains(&services.link.local()) {
            journal.mark_complete(replicas)?;
        }
        if journal.segment_bytes(self.segments.open.sequence) >= JOURNAL_BYTES_MAX {
            self.seal_early();
        }
        Ok(())
    }
}
