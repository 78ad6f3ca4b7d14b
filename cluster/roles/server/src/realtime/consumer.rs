//! The thread that owns a partition: it appends fetched rows, asks for seals and publishes views.

use super::dead_letters::PAYLOAD_BYTES_MAX;
use super::definition::Definition;
use super::error::{Error, Result};
use super::fetcher::{Batch, Fetcher};
use super::metrics::Event;
use super::partition::Partition;
use super::readiness::{Progress, Readiness};
use super::seal::{self, Limits, Sealer};
use super::segments::Segments;
use super::stall::Stall;
use cluster_base::tasks::report_panic;
use cluster_catalog::{State, Table};
use cluster_leaf::SegmentSource;
use cluster_leaf::dead_letters::DeadLetter;
use cluster_routing::partitions::Freshness;
use cluster_stream::{Decoded, Rejected, StreamError};
use cluster_types::clock::now_ms;
use cluster_types::retry::RetryPolicy;
use cluster_types::stream_config::{BadMessagePolicy, LostOffsetPolicy};
use cluster_types::sync::lock;
use cluster_types::{error_chain, hex};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

/// Batches and catalog changes wake the thread. This is for timers, and for files that are being loaded.
const IDLE_WAIT: Duration = Duration::from_millis(100);
const RESTART: RetryPolicy = RetryPolicy::constant_millis(1_000);
/// While there is a backlog, views are this far apart: each makes the next update copy the bitmaps that it touches.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(20);
/// How long a replica that is behind leaves a requested seal to the others, or uses to catch up.
const CATCH_UP_PATIENCE: Duration = Duration::from_secs(1);
/// Over a gap of up to this many offsets, reading on is cheaper than connecting again.
const SKIP_MAX: u64 = 10_000;

/// `recovering`: queries may already have seen uncommitted rows, which must be read again first.
pub(super) fn run(partition: &Arc<Partition>, mut recovering: bool) {
    let mut backoff = RESTART.backoff();
    while !partition.is_stopped() {
        let failure = match catch_unwind(AssertUnwindSafe(|| Consumer::run(partition, recovering))) {
            Ok(Ok(())) => return,
            _ if partition.is_stopped() => return,
            // The last view stays right, because scans hide deleted rows. It answers until the next one is ready.
            Ok(Err(Error::KeysDeleted)) => {
                partition.sealed.send_replace(Vec::new());
                recovering = true;
                continue;
            }
            Ok(Err(Error::Outdated(_))) if recovering && is_forgetting_keys(partition) => {
                partition.sealed.send_replace(Vec::new());
                thread::sleep(IDLE_WAIT);
                continue;
            }
            Ok(Err(Error::Outdated(reason))) => {
                tracing::info!(table = %partition.table_name, partition = partition.id, reason, "reloading a partition");
                None
            }
            Ok(Err(error)) => {
                if let Error::Shard(error) = &error {
                    partition.services.replicas.report_corrupt(error);
                }
                Some(error_chain(&error))
            }
            Err(panic) => {
                report_panic("stream-consumer", &*panic);
                Some("the consumer crashed; see the server's log".to_owned())
            }
        };
        let delay = if failure.is_some() { backoff.next_delay() } else { IDLE_WAIT };
        partition.update_status(|status| (status.freshness, status.stalled) = (Freshness::Loading, failure));
        partition.view.store(None);
        partition.sealed.send_replace(Vec::new());
        recovering = true;
        thread::sleep(delay);
    }
}

struct Consumer {
    partition: Arc<Partition>,
    segments: Segments,
    fetcher: Option<Fetcher>,
    /// A batch whose messages from the current position on are not consumed yet.
    pending: Option<Batch>,
    sealer: Sealer,
    last_delete: Option<u64>,
    readiness: Readiness,
    stall: Option<(Instant, Stall)>,
    seal_requested_at: Option<Instant>,
    /// When the oldest change was made that queries cannot see yet.
    unpublished: Option<Instant>,
    last_consumed_ms: Option<i64>,
    last_message_ms: Option<i64>,
}

enum Step {
    Advanced,
    Idle,
    Stalled(Stall),
}

impl Consumer {
    fn run(partition: &Arc<Partition>, recovering: bool) -> Result<()> {
        let state = partition.services.state();
        let table = table_of(partition, &state)?;
        let mut consumer = Consumer {
            partition: partition.clone(),
            segments: Segments::new(partition.clone(), Arc::new(Definition::of(&state, table)?), table)?,
            fetcher: None,
            pending: None,
            sealer: Sealer::default(),
            last_delete: state.last_delete_in(partition.table, partition.id),
            readiness: Readiness::new(recovering, Instant::now()),
            stall: None,
            seal_requested_at: None,
            unpublished: Some(Instant::now()),
            last_consumed_ms: None,
            last_message_ms: None,
        };
        drop(state);
        while !partition.is_stopped() {
            if !consumer.turn()? {
                thread::park_timeout(if consumer.unpublished.is_some() { PUBLISH_INTERVAL } else { IDLE_WAIT });
            }
        }
        Ok(())
    }

    /// Returns whether there may be more to do at once.
    fn turn(&mut self) -> Result<bool> {
        let followed = self.follow_catalog()?;
        let limits = Limits::of(&self.segments);
        let step = if followed { Step::Advanced } else { self.consume(&limits)? };
        let advanced = matches!(step, Step::Advanced);
        self.stall = match step {
            Step::Stalled(stall) => Some((self.stall.take().map_or_else(Instant::now, |(since, _)| since), stall)),
            Step::Advanced | Step::Idle => None,
        };
        if advanced {
            self.unpublished.get_or_insert_with(Instant::now);
        }
        let end_offset = self.fetcher.as_ref().and_then(Fetcher::end_offset);
        let caught_up = end_offset.is_some_and(|end| self.segments.position.offset >= end);
        self.publish(end_offset, caught_up || followed, &limits);
        if self.segments.is_at_head() {
            self.seal_if_due(&limits, caught_up);
        }
        Ok(advanced)
    }

    fn follow_catalog(&mut self) -> Result<bool> {
        let state = self.partition.services.state();
        let table = table_of(&self.partition, &state)?;
        if !Arc::ptr_eq(table, &self.segments.timeline.table) {
            // Every replica must forget the keys at the same offset, which is that of the last commit.
            if self.segments.definition.keys.is_some()
                && self.last_delete != state.last_delete_in(self.partition.table, self.partition.id)
            {
                return Err(Error::KeysDeleted);
            }
            self.segments.set_table(table)?;
        }
        if !self.segments.definition.is_current(&state, table) {
            let definition = Definition::of(&state, table)?;
            if !definition.gives_same_rows(&self.segments.definition)
                && self.segments.position.offset > self.segments.open.start
            {
                // Replicas switch at different offsets, and a restart would switch earlier. A commit settles it.
                self.seal_early();
            }
            self.segments.set_definition(Arc::new(definition))?;
            (self.fetcher, self.pending) = (None, None);
        }
        let before = self.segments.position.clone();
        let followed = self.segments.follow(&state)?;
        let after = &self.segments.position;
        let can_read_on = after.topic_id == before.topic_id
            && after.offset.checked_sub(before.offset).is_some_and(|gap| gap <= SKIP_MAX)
            && self.stall.is_none();
        if *after != before && !can_read_on {
            (self.fetcher, self.pending) = (None, None);
        }
        Ok(followed)
    }

    fn consume(&mut self, limits: &Limits) -> Result<Step> {
        let Segments { timeline, open, position, definition, .. } = &self.segments;
        let Some(listed) = timeline.get(open.sequence) else { return Ok(Step::Idle) };
        if listed.file.is_some() {
            return Ok(Step::Stalled(Stall::Loading(listed.name.clone())));
        }
        let sealed_end = listed.end;
        let paused = self.is_paused();
        if self.fetcher.as_ref().is_none_or(|fetcher| fetcher.paused != paused) {
            self.fetcher = Some(Fetcher::start(self.partition.clone(), definition.clone(), position.clone(), paused)?);
            self.pending = None;
        }
        let Some(fetcher) = self.fetcher.as_ref().filter(|_| !paused) else { return Ok(Step::Idle) };
        if sealed_end.is_none() && limits.is_overfull(&self.segments) {
            return Ok(Step::Stalled(Stall::Full));
        }
        let pending = self.pending.take();
        let Some(mut batch) = pending.map_or_else(|| fetcher.try_next(), |batch| Ok(Some(batch)))? else {
            let Some(error) = fetcher.error() else { return Ok(Step::Idle) };
            if matches!(error, StreamError::OffsetExpired { offset, .. } if offset < position.offset) {
                self.fetcher = None;
                return Ok(Step::Idle);
            }
            return Ok(Step::Stalled(Stall::Stream { error, in_sealed_segment: sealed_end.is_some() }));
        };

        let (start, end) = (position.offset, batch.next_offset.min(sealed_end.unwrap_or(u64::MAX)));
        let mut stall = None;
        if end > start {
            match &mut batch.decoded {
                Some(decoded) => stall = self.store(decoded, end)?,
                None => self.segments.position.offset = end,
            }
        }
        let advanced = self.segments.position.offset > start;
        if advanced && batch.decoded.is_some() {
            self.last_consumed_ms = Some(now_ms());
            self.last_message_ms = batch.last_message_ms.or(self.last_message_ms);
        }
        self.pending = Some(batch).filter(|batch| batch.next_offset > self.segments.position.offset);
        Ok(match stall {
            _ if advanced => Step::Advanced,
            Some(stall) => Step::Stalled(stall),
            None => {
                // Another batch may be queued behind an empty one.
                thread::current().unpark();
                Step::Idle
            }
        })
    }

    /// Consumes the messages from the current position up to `end`, or as many as it can.
    fn store(&mut self, decoded: &mut Decoded, mut end: u64) -> Result<Option<Stall>> {
        let (start, at_head, mut stall) = (self.segments.position.offset, self.segments.is_at_head(), None);
        let mut rejected: Vec<_> = decoded.rejected.iter().filter(|bad| (start..end).contains(&bad.offset)).collect();
        // In a sealed segment another replica, or an earlier policy, has already passed the message.
        if at_head
            && self.segments.definition.stream.on_bad_message == BadMessagePolicy::Stop
            && let Some(bad) = rejected.drain(..).min_by_key(|bad| bad.offset)
        {
            (end, stall) = (bad.offset, Some(Stall::BadMessage { offset: bad.offset, reason: bad.reason.clone() }));
        }
        if let Err(error) = self.record(&rejected) {
            return Ok(Some(Stall::DeadLetters(error)));
        }
        let [first, last] = [start, end].map(|limit| decoded.offsets.partition_point(|offset| *offset < limit));
        if last > first {
            // The oldest sealed segment always gets its memory: committing it is the way to free some.
            let must_finish = !at_head && self.segments.sealed.is_empty();
            let memory = &mut self.segments.open.memory;
            if let Err(refusal) = memory.try_resize(memory.bytes() + 2 * decoded.batch.get_array_memory_size() as u64)
                && !must_finish
            {
                return Ok(Some(Stall::Memory(refusal)));
            }
            self.segments.append(&decoded.batch.slice(first, last - first), &decoded.offsets[first..last])?;
        }
        self.partition.metrics.count(Event::Tombstone, std::mem::take(&mut decoded.tombstones));
        self.partition.metrics.count(Event::Filtered, std::mem::take(&mut decoded.filtered));
        self.segments.position.offset = end;
        Ok(stall)
    }

    fn record(&self, rejected: &[&Rejected]) -> std::io::Result<()> {
        if rejected.is_empty() {
            return Ok(());
        }
        let letters = rejected.iter().map(|bad| DeadLetter {
            topic_id: self.segments.position.topic_id.clone().unwrap_or_default(),
            offset: bad.offset,
            time_ms: now_ms(),
            reason: bad.reason.chars().take(PAYLOAD_BYTES_MAX).collect(),
            payload_hex: hex::encode(&bad.payload[..bad.payload.len().min(PAYLOAD_BYTES_MAX)]),
        });
        self.partition.metrics.count(Event::DeadLetter, lock(&self.partition.dead_letters).append(letters)?);
        Ok(())
    }

    fn is_paused(&self) -> bool {
        let timeline = &self.segments.timeline;
        self.segments.is_at_head()
            && (timeline.is_paused() || !timeline.table.enabled || timeline.partition.pending_reset.is_some())
    }

    fn seal_early(&self) {
        self.partition.seal_before.fetch_max(self.segments.open.sequence + 1, Ordering::Relaxed);
    }

    fn seal_if_due(&mut self, limits: &Limits, caught_up: bool) {
        let (segments, mut skip_to) = (&self.segments, None);
        let resumes = segments.definition.stream.on_lost_offset == LostOffsetPolicy::ResumeAtOldest;
        let has_rows = segments.open.rows() > 0;
        match &self.stall {
            Some((_, Stall::Stream { error: StreamError::OffsetExpired { oldest, .. }, .. })) if resumes => {
                skip_to = Some(*oldest);
            }
            // A restart could not read these rows again.
            Some((_, stall)) if has_rows && stall.stream_lost_data() => self.seal_early(),
            Some((since, stall @ Stall::Memory(_)))
                if has_rows && segments.sealed.is_empty() && stall.lasts(*since) =>
            {
                self.seal_early();
            }
            _ => {}
        }
        let requested = segments.timeline.partition.seal_requested;
        self.seal_requested_at = requested.then(|| self.seal_requested_at.unwrap_or_else(Instant::now));
        let is_ready = self.readiness.is_ready();
        let may_obey = |at: Instant| {
            caught_up || (self.is_paused() && has_rows) || (is_ready && at.elapsed() >= CATCH_UP_PATIENCE)
        };
        let end = if skip_to.is_some() || self.seal_requested_at.is_some_and(may_obey) {
            Some(segments.position.offset)
        } else if requested {
            None
        } else {
            let is_due = is_ready && seal::is_due(&self.partition, segments);
            limits.reached(segments).or(is_due.then_some(segments.position.offset))
        };
        if let Some(end) = end {
            self.sealer.propose(&self.partition, segments, end, skip_to);
        }
    }

    fn publish(&mut self, end_offset: Option<u64>, urgent: bool, limits: &Limits) {
        let segments = &self.segments;
        let stall = self.stall.as_ref().filter(|(since, stall)| stall.lasts(*since)).map(|(_, stall)| stall);
        let progress = Progress {
            at_head: segments.is_at_head(),
            offset: segments.position.offset,
            end_offset,
            paused: self.is_paused(),
            full: limits.reached(segments).is_some(),
            stalled: stall.is_some(),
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
            self.partition.view.store(Some(Arc::new(segments.view(self.last_message_ms, self.last_delete))));
        }
        self.partition.update_status(|status| {
            (status.freshness, status.offset, status.end_offset) = (freshness, progress.offset, end_offset);
            (status.rows, status.memory_bytes) = (segments.rows_in_memory(), segments.memory_bytes());
            (status.last_consumed_ms, status.last_message_ms) = (self.last_consumed_ms, self.last_message_ms);
            status.stalled = stall.map(Stall::to_string).or_else(|| self.sealer.failure(segments.open.sequence));
        });
    }
}

fn table_of<'a>(partition: &Partition, state: &'a State) -> Result<&'a Arc<Table>> {
    state.table(partition.table).ok_or(Error::Outdated("the table was deleted"))
}

fn is_forgetting_keys(partition: &Partition) -> bool {
    let state = partition.services.state();
    partition.view.load_full().is_some_and(|view| view.has_deleted_keys(&state, partition.table, partition.id))
}
