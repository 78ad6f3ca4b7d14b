//! The thread that owns a partition: it appends fetched rows, asks for seals and publishes views.

use super::dead_letters::PAYLOAD_BYTES_MAX;
use super::definition::Definition;
use super::error::{Error, Result};
use super::fetcher::{Batch, Fetcher};
use super::journal::{Entry, Header};
use super::metrics::Event;
use super::partition::Partition;
use super::peers::{Bound, Peers};
use super::readiness::{Progress, Readiness};
use super::recovery::Visibility;
use super::replay::Replay;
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
use cluster_types::stream_config::{BadMessagePolicy, LostOffsetPolicy, MessageFormat};
use cluster_types::sync::lock;
use cluster_types::{error_chain, feature_level, hex};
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
/// After this long without a batch from the stream, a replica that is behind its peers copies their rows.
const STREAM_TIMEOUT: Duration = Duration::from_secs(1);
/// A segment is sealed when its journal is this large. Dropped duplicates fill the journal but not the memory.
const JOURNAL_BYTES_MAX: u64 = 8 << 30;
const JOURNAL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// `recovering`: queries may already have seen uncommitted rows, which must be read again first.
pub(super) fn run(partition: &Arc<Partition>, recovering: bool) {
    run_until_stopped(partition, recovering);
    // The folder of a dropped table may be gone.
    if partition.services.state().table(partition.table).is_some()
        && let Err(error) = partition.journal.close()
    {
        tracing::warn!(table = %partition.table_name, partition = partition.id, %error, "cannot sync the journal");
    }
}

fn run_until_stopped(partition: &Arc<Partition>, mut recovering: bool) {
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
        partition.is_incomplete.store(false, Ordering::Relaxed);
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
    last_fetched: Instant,
    /// Since when the fetcher has returned only messages that a peer had already provided.
    overtaken_since: Option<Instant>,
    replay: Option<Replay>,
    peers: Peers,
    journal_checked: Option<Instant>,
    recovery_epoch: u64,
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
        if lock(&partition.visibility).before_start.is_none() {
            let history = partition.journal.history()?;
            lock(&partition.visibility).before_start = Some(history);
        }
        let mut consumer = Consumer {
            partition: partition.clone(),
            segments: Segments::new(partition.clone(), Arc::new(Definition::of(&state, table, partition.id)?), table)?,
            fetcher: None,
            pending: None,
            last_fetched: Instant::now(),
            overtaken_since: None,
            replay: None,
            peers: Peers::new(partition),
            journal_checked: None,
            recovery_epoch: state.recovery_epoch(),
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
        super::release::answer(&self.partition, &self.segments, self.readiness.is_ready());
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
        let has_replies = self.peers.update(&self.partition, &self.segments);
        let freshness = self.publish(end_offset, caught_up || followed, &limits);
        if freshness != Freshness::Fresh && (self.replay.is_none() || self.stall.is_some()) {
            self.ask_peers();
        }
        self.check_journal()?;
        if self.segments.is_at_head() {
            self.seal_if_due(&limits, caught_up);
        }
        Ok(advanced || has_replies)
    }

    fn follow_catalog(&mut self) -> Result<bool> {
        let state = self.partition.services.state();
        let table = table_of(&self.partition, &state)?;
        if state.recovery_epoch() != self.recovery_epoch {
            // Its sequences may have gone back, and could never reach the offsets of earlier queries.
            *lock(&self.partition.visibility) = Visibility { before_start: Some(Default::default()), published: None };
            lock(&self.partition.peer_offsets).clear();
            return Err(Error::Outdated("the catalog was recovered"));
        }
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
            let definition = Definition::of(&state, table, self.partition.id)?;
            if !definition.gives_same_rows(&self.segments.definition)
                && self.segments.position.offset > self.segments.open.start
            {
                // Replicas switch at different offsets, and a restart would switch earlier. A commit settles it.
                self.seal_early();
            }
            self.segments.set_definition(Arc::new(definition))?;
            (self.fetcher, self.pending, self.replay) = (None, None, None);
        }
        let before = self.segments.position.clone();
        let followed = self.segments.follow(&state)?;
        let after = &self.segments.position;
        let can_read_on = after.topic_id == before.topic_id
            && after.offset.checked_sub(before.offset).is_some_and(|gap| gap <= SKIP_MAX)
            && self.stall.is_none()
            // The fetcher would wait for the schema of a message that was skipped for lack of one.
            && !matches!(self.segments.definition.stream.format, MessageFormat::Registry { .. });
        if *after != before && !can_read_on {
            (self.fetcher, self.pending) = (None, None);
        }
        Ok(followed)
    }

    fn consume(&mut self, limits: &Limits) -> Result<Step> {
        let Segments { timeline, open, .. } = &self.segments;
        let Some(listed) = timeline.get(open.sequence) else { return Ok(Step::Idle) };
        if listed.file.is_some() {
            return Ok(Step::Stalled(Stall::Loading(listed.name.clone())));
        }
        let sealed_end = listed.end;
        let is_overfull = sealed_end.is_none() && limits.is_overfull(&self.segments);
        // Queries may have seen these rows, so they are replayed during a pause too.
        if let Some((mut batch, is_copy)) = self.next_replayed()? {
            return if is_overfull {
                Ok(Step::Stalled(Stall::Full))
            } else {
                self.apply(&mut batch, sealed_end, is_copy)
            };
        }

        let Segments { position, definition, .. } = &self.segments;
        let paused = self.is_paused();
        if self.fetcher.as_ref().is_none_or(|fetcher| fetcher.paused != paused) {
            self.fetcher = Some(Fetcher::start(self.partition.clone(), definition.clone(), position.clone(), paused)?);
            self.pending = None;
        }
        let Some(fetcher) = self.fetcher.as_ref().filter(|_| !paused) else { return Ok(Step::Idle) };
        if is_overfull {
            return Ok(Step::Stalled(Stall::Full));
        }
        if sealed_end.is_none() && super::release::is_held(&self.partition, &self.segments) {
            return Ok(Step::Idle);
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
        self.last_fetched = Instant::now();
        let is_overtaken = batch.next_offset < position.offset;
        self.overtaken_since = is_overtaken.then(|| self.overtaken_since.unwrap_or_else(Instant::now));
        if self.overtaken_since.take_if(|since| since.elapsed() >= STREAM_TIMEOUT).is_some() {
            self.fetcher = None;
            return Ok(Step::Idle);
        }

        let step = self.apply(&mut batch, sealed_end, true)?;
        self.pending = Some(batch).filter(|batch| batch.next_offset > self.segments.position.offset);
        Ok(step)
    }

    /// The next rows from this replica's journal or from a peer's, and whether they are a peer's.
    fn next_replayed(&mut self) -> Result<Option<(Batch, bool)>> {
        loop {
            let segments = &self.segments;
            if let Some(replay) = &self.replay
                && let Some(batch) = replay.batch(segments)?
            {
                if replay.is_outdated {
                    // Replicas may have switched to the new schema or config at different offsets. A commit settles it.
                    self.seal_early();
                }
                return Ok(Some((batch, replay.is_copy)));
            }
            let (stream, topic_id) = (segments.timeline.table.stream(), segments.position.topic_id.as_deref());
            self.replay = None;
            if let Some((header, entry)) = self.partition.journal.read(stream, &segments.read_offset(), topic_id)? {
                self.replay = Some(Replay::new(segments, &header, entry, false));
            } else if let Some(copied) = self.peers.copied.take().filter(|of| of.sequence == segments.open.sequence) {
                self.replay = Some(Replay::new(segments, &copied.header, copied.entry, true));
                self.partition.lacks_dead_letters.store(true, Ordering::Relaxed);
            } else {
                return Ok(None);
            }
        }
    }

    /// Consumes what the open segment takes of a batch. `is_new`: the journal lacks it.
    fn apply(&mut self, batch: &mut Batch, sealed_end: Option<u64>, is_new: bool) -> Result<Step> {
        let (start, end) = (self.segments.position.offset, batch.next_offset.min(sealed_end.unwrap_or(u64::MAX)));
        let mut stall = None;
        if end > start {
            match &mut batch.decoded {
                Some(decoded) => stall = self.store(decoded, end)?,
                None => self.segments.position.offset = end,
            }
        }
        let advanced = self.segments.position.offset > start;
        if advanced {
            self.segments.position.leader_epoch = batch.leader_epoch;
        }
        if advanced && is_new {
            self.write_journal(start, batch)?;
        }
        if advanced && batch.decoded.is_some() {
            self.last_consumed_ms = Some(now_ms());
            self.last_message_ms = batch.last_message_ms.or(self.last_message_ms);
        }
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

    /// Records the part of `batch` from `start` to the current position.
    fn write_journal(&self, start: u64, batch: &Batch) -> Result<()> {
        let Segments { position, definition, .. } = &self.segments;
        let (end, last_message_ms, leader_epoch) = (position.offset, batch.last_message_ms, position.leader_epoch);
        let mut entry = Entry { start, end, last_message_ms, leader_epoch, offsets: Vec::new(), rows: None };
        if let Some(decoded) = &batch.decoded {
            let [first, last] = [start, end].map(|limit| decoded.offsets.partition_point(|offset| *offset < limit));
            entry.offsets = decoded.offsets[first..last].to_vec();
            entry.rows = (last > first).then(|| decoded.batch.slice(first, last - first));
        }
        let header = Header {
            start: self.segments.read_offset().at(start),
            topic_id: position.topic_id.clone(),
            versions: definition.versions(),
        };
        Ok(self.partition.journal.append(header, &entry)?)
    }

    /// Keeps the journal's marker current and its size bounded.
    fn check_journal(&mut self) -> Result<()> {
        if !self.readiness.is_ready() || self.journal_checked.is_some_and(|at| at.elapsed() < JOURNAL_CHECK_INTERVAL) {
            return Ok(());
        }
        self.journal_checked = Some(Instant::now());
        let Partition { journal, services, table, id, .. } = &*self.partition;
        let state = services.state();
        let replicas = state.consumers(*table, *id);
        // Until then the cluster may be rolled back to a version that shows rows without writing a journal.
        let is_finalized = state.feature_level() >= feature_level::REPLICATED_LOG;
        if is_finalized && self.peers.missing_offset().is_none() && replicas.contains(&services.link.local()) {
            journal.mark_complete(replicas)?;
        }
        if journal.segment_bytes(self.segments.open.sequence) >= JOURNAL_BYTES_MAX {
            self.seal_early();
        }
        Ok(())
    }

    fn ask_peers(&mut self) {
        let is_recovering = !self.readiness.is_complete();
        // After a truncation, a peer may have other messages at the same offsets.
        let is_truncated = matches!(self.stall, Some((_, Stall::Stream { error: StreamError::Truncated { .. }, .. })));
        let lacks_stream = self.last_fetched.elapsed() >= STREAM_TIMEOUT;
        let wants_rows = (is_recovering || lacks_stream) && self.replay.is_none() && !is_truncated;
        self.peers.ask(&self.partition, &self.segments, is_recovering, wants_rows);
    }

    /// Whether something other than the end of the stream shows that no query has read past this replica's offset.
    fn is_confirmed(&self) -> bool {
        let Some(own) = self.partition.peer_offset() else { return false };
        let timeline = &self.segments.timeline;
        // A pause commits every row that a replica has shown.
        let is_committed = timeline.is_paused() && !timeline.partition.seal_requested;
        let stops_everyone = matches!(self.stall, Some((_, Stall::BadMessage { .. })));
        own.visible.is_none_or(|at| self.segments.has_reached(&at))
            && (own.bound == Bound::AllReplicas || is_committed || stops_everyone || self.peers.confirm(own.bound))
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
        // Before the commit of a pause, a recovering replica reads the rows that queries may have seen.
        let must_recover = !self.readiness.is_complete() && timeline.partition.seal_requested;
        let is_paused = (timeline.is_paused() && !must_recover) || !timeline.table.enabled;
        self.segments.is_at_head() && (is_paused || timeline.partition.pending_reset.is_some())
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
        let is_ready = self.readiness.is_ready() || self.readiness.is_incomplete();
        // The commit of a pause vouches for all rows, and a reset drops those after it.
        let is_final = segments.timeline.is_paused() && segments.timeline.partition.pending_reset.is_none();
        let may_obey = |at: Instant| {
            (self.readiness.is_complete() || !is_final || limits.is_overfull(segments))
                && (self.replay.is_none() || self.stall.is_some())
                && (caught_up || (self.is_paused() && has_rows) || (is_ready && at.elapsed() >= CATCH_UP_PATIENCE))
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

    fn publish(&mut self, end_offset: Option<u64>, urgent: bool, limits: &Limits) -> Freshness {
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
        self.partition.is_incomplete.store(self.readiness.is_incomplete(), Ordering::Relaxed);
        self.partition.is_stalled.store(stall.is_some(), Ordering::Relaxed);
        let reasons = [
            stall.map(Stall::to_string).or_else(|| self.sealer.failure(segments.open.sequence)),
            self.missing_rows().filter(|_| freshness == Freshness::Loading && stall.is_some()),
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

    /// Why this replica answers no queries.
    fn missing_rows(&self) -> Option<String> {
        let lacks = match self.peers.missing_offset() {
            Some(offset) => format!("lacks rows up to offset {offset} that another replica has shown"),
            None if self.readiness.is_incomplete() => "may lack rows that queries have seen".to_owned(),
            None => return None,
        };
        Some(format!(
            "this replica {lacks}, so it answers no queries until the stream or another replica provides them"
        ))
    }
}

fn table_of<'a>(partition: &Partition, state: &'a State) -> Result<&'a Arc<Table>> {
    state.table(partition.table).ok_or(Error::Outdated("the table was deleted"))
}

fn is_forgetting_keys(partition: &Partition) -> bool {
    let state = partition.services.state();
    partition.view.load_full().is_some_and(|view| view.has_deleted_keys(&state, partition.table, partition.id))
}
