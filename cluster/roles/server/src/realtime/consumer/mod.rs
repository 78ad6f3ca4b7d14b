//! Owns a partition's rows: it follows the catalog, appends fetched rows, asks for seals and publishes views.

mod input;
mod visibility;

use super::definition::Definition;
use super::error::{Error, Result};
use super::fetcher::{Batch, Fetcher};
use super::partition::Partition;
use super::peers::Peers;
use super::pool::Next;
use super::readiness::Readiness;
use super::recovery::Visibility;
use super::release;
use super::replay::Replay;
use super::seal::{self, Limits, Sealer};
use super::segments::Segments;
use super::stall::Stall;
use cluster_catalog::realtime::ReadOffset;
use cluster_catalog::{State, Table};
use cluster_routing::partitions::Freshness;
use cluster_stream::StreamError;
use cluster_types::stream_config::{LostOffsetPolicy, MessageFormat};
use cluster_types::sync::lock;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// Batches and catalog changes wake a consumer. This is for timers, and for files that are being loaded.
pub(super) const BUSY_WAIT: Duration = Duration::from_millis(100);
/// After this long without a change, a consumer looks only once a second.
const SETTLING_TIME: Duration = Duration::from_secs(1);
/// While there is a backlog, views are this far apart: each makes the next update copy the bitmaps that it touches.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(20);
/// How long a replica that is behind leaves a requested seal to the others, or uses to catch up.
const CATCH_UP_PATIENCE: Duration = Duration::from_secs(1);
/// Over a gap of up to this many offsets, reading on is cheaper than connecting again.
const SKIP_MAX: u64 = 10_000;
/// After this long without a response from the stream, a replica that is behind its peers copies their rows.
const STREAM_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Consumer {
    partition: Arc<Partition>,
    segments: Segments,
    fetcher: Option<Fetcher>,
    /// A batch whose messages from the current position on are not consumed yet.
    pending: Option<Batch>,
    last_fetched: Instant,
    last_advanced: Instant,
    /// Since when the fetcher has returned only messages that a peer had already provided.
    overtaken_since: Option<Instant>,
    replay: Option<Replay>,
    /// Journaled rows up to here do not fit the schema, so their messages are read from the stream again.
    reread_until: Option<ReadOffset>,
    peers: Peers,
    /// When it dropped its fetcher to get an end offset that is newer than a gap in its turns.
    refetched: Option<Instant>,
    /// The outcome of a catalog barrier that began after the last gap.
    barrier: Option<Arc<OnceLock<bool>>>,
    last_turn: Instant,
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
    /// `recovering`: queries may already have seen uncommitted rows, which must be read again first.
    pub fn new(partition: &Arc<Partition>, recovering: bool) -> Result<Consumer> {
        let state = partition.services.state();
        let table = table_of(partition, &state)?;
        if lock(&partition.visibility).before_start.is_none() {
            let history = partition.journal.history()?;
            lock(&partition.visibility).before_start = Some(history);
        }
        Ok(Consumer {
            partition: partition.clone(),
            segments: Segments::new(partition.clone(), Arc::new(Definition::of(&state, table, partition.id)?), table)?,
            fetcher: None,
            pending: None,
            last_fetched: Instant::now(),
            last_advanced: Instant::now(),
            overtaken_since: None,
            replay: None,
            reread_until: None,
            peers: Peers::new(partition),
            refetched: None,
            barrier: None,
            last_turn: Instant::now(),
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
        })
    }

    pub fn turn(&mut self) -> Result<Next> {
        let followed = self.follow_catalog()?;
        release::answer(&self.partition, &self.segments, self.readiness.is_ready());
        let limits = Limits::of(&self.segments);
        let step = if followed { Step::Advanced } else { self.consume(&limits)? };
        let advanced = matches!(step, Step::Advanced);
        self.stall = match step {
            Step::Stalled(stall) => Some((self.stall.take().map_or_else(Instant::now, |(since, _)| since), stall)),
            Step::Advanced | Step::Idle => None,
        };
        if advanced {
            self.last_advanced = Instant::now();
            self.unpublished.get_or_insert(self.last_advanced);
        }
        let end_offset = self.fetcher.as_ref().and_then(Fetcher::end_offset);
        let caught_up = end_offset.is_some_and(|end| self.segments.position.offset >= end);
        let has_replies = self.peers.update(&self.partition, &self.segments);
        let freshness = self.publish(end_offset, caught_up || followed, &limits);
        self.check_for_gap();
        if freshness != Freshness::Fresh && (self.replay.is_none() || self.stall.is_some()) {
            self.ask_peers();
        }
        self.check_journal()?;
        if self.segments.is_at_head() {
            self.seal_if_due(&limits, caught_up);
        }
        Ok(if advanced || has_replies {
            Next::Now
        } else if self.unpublished.is_some() {
            Next::After(PUBLISH_INTERVAL)
        } else if freshness == Freshness::Fresh && self.is_settled(&limits) {
            Next::Tick
        } else {
            Next::After(BUSY_WAIT)
        })
    }

    /// Whether nothing is under way that would need a timer.
    fn is_settled(&self, limits: &Limits) -> bool {
        let segments = &self.segments;
        self.last_advanced.elapsed() >= SETTLING_TIME
            && self.stall.is_none()
            && self.seal_requested_at.is_none()
            && segments.is_at_head()
            && segments.sealed.is_empty()
            && limits.reached(segments).is_none()
    }

    fn follow_catalog(&mut self) -> Result<bool> {
        let state = self.partition.services.state();
        let table = table_of(&self.partition, &state)?;
        if state.recovery_epoch() != self.recovery_epoch {
            // Its sequences may have gone back, and could never reach the offsets of earlier queries.
            *lock(&self.partition.visibility) = Visibility { before_start: Some(Default::default()), published: None };
            lock(&self.partition.peer_offsets).clear();
            *lock(&self.partition.wanted_offset) = None;
            return Err(Error::Outdated("the catalog was recovered"));
        }
        if !Arc::ptr_eq(table, &self.segments.timeline.table) {
            // Every replica must forget the keys at the same offset, which is that of the last commit.
            if self.segments.definition.keys.is_some()
                && self.last_delete != state.last_delete_in(self.partition.table, self.partition.id)
            {
                return Err(Error::KeysChanged);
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
            (self.fetcher, self.pending, self.replay, self.reread_until) = (None, None, None, None);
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

    fn is_paused(&self) -> bool {
        let timeline = &self.segments.timeline;
        let is_paused = (self.is_pause_in_effect() && self.owed_offset().is_none()) || !timeline.table.enabled;
        self.segments.is_at_head() && (is_paused || timeline.partition.pending_reset.is_some())
    }

    /// Before the commit of a pause, a recovering replica reads the rows that queries may have seen.
    fn is_pause_in_effect(&self) -> bool {
        let timeline = &self.segments.timeline;
        timeline.is_paused() && (self.is_complete() || !timeline.partition.seal_requested)
    }

    /// Whether it would know of any rows that queries have seen and that it lacks.
    fn is_complete(&self) -> bool {
        self.readiness.is_complete() && !self.partition.last_check.is_overdue()
    }

    /// How far queries have read, if that is further. The replica that showed the rows may die before it commits.
    fn owed_offset(&self) -> Option<u64> {
        let segments = &self.segments;
        let wanted = *lock(&self.partition.wanted_offset);
        let shown = self
            .peers
            .ahead()
            .chain(wanted)
            .chain(self.reread_until)
            .filter(|at| at.sequence <= segments.open.sequence);
        shown.filter(|at| !segments.has_reached(at)).map(|at| at.offset).max()
    }

    fn seal_early(&self) {
        self.partition.seal_before.fetch_max(self.segments.open.sequence + 1, Ordering::Relaxed);
    }

    fn seal_if_due(&mut self, limits: &Limits, caught_up: bool) {
        let (segments, mut skip_to) = (&self.segments, None);
        // A skip would drop journaled rows that the earlier column type can still replay.
        let resumes = segments.definition.stream.on_lost_offset == LostOffsetPolicy::ResumeAtOldest
            && self.reread_until.is_none();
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
            (self.is_complete() || !is_final || limits.is_overfull(segments))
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
}

fn table_of<'a>(partition: &Partition, state: &'a State) -> Result<&'a Arc<Table>> {
    state.table(partition.table).ok_or(Error::Outdated("the table was deleted"))
}
