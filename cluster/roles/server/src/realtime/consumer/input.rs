//! Appends the next rows, from the journal, from a peer or from the stream.

use super::{Consumer, STREAM_TIMEOUT, Step};
use crate::realtime::dead_letters::PAYLOAD_BYTES_MAX;
use crate::realtime::error::Result;
use crate::realtime::fetcher::{Batch, Fetcher};
use crate::realtime::journal::{Entry, Header};
use crate::realtime::metrics::Event;
use crate::realtime::release;
use crate::realtime::replay::Replay;
use crate::realtime::seal::Limits;
use crate::realtime::segments::Segments;
use crate::realtime::stall::Stall;
use cluster_leaf::dead_letters::DeadLetter;
use cluster_stream::{Decoded, Rejected, StreamError};
use cluster_types::clock::now_ms;
use cluster_types::hex;
use cluster_types::stream_config::BadMessagePolicy;
use cluster_types::sync::lock;
use std::sync::atomic::Ordering;
use std::time::Instant;

impl Consumer {
    pub(super) fn consume(&mut self, limits: &Limits) -> Result<Step> {
        if let Some(name) = self.segments.awaited_merge() {
            return Ok(Step::Stalled(Stall::Loading(name)));
        }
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
            self.fetcher = Some(Fetcher::start(&self.partition, definition.clone(), position.clone(), paused)?);
            self.pending = None;
        }
        let Some(fetcher) = self.fetcher.as_ref().filter(|_| !paused) else { return Ok(Step::Idle) };
        if is_overfull {
            return Ok(Step::Stalled(Stall::Full));
        }
        if sealed_end.is_none() && release::is_held(&self.partition, &self.segments) {
            return Ok(Step::Idle);
        }
        let pending = self.pending.take();
        let Some(mut batch) = pending.map_or_else(|| fetcher.try_next(), |batch| Ok(Some(batch)))? else {
            let Some(error) = fetcher.error() else {
                if let Some((at, next_offset)) = fetcher.last_poll() {
                    self.note_fetch(at, next_offset);
                }
                return Ok(Step::Idle);
            };
            if matches!(error, StreamError::OffsetExpired { offset, .. } if offset < position.offset) {
                self.fetcher = None;
                return Ok(Step::Idle);
            }
            return Ok(Step::Stalled(Stall::Stream { error, in_sealed_segment: sealed_end.is_some() }));
        };
        self.note_fetch(Instant::now(), batch.next_offset);

        let end = sealed_end.or_else(|| self.owed_offset().filter(|_| self.is_pause_in_effect()));
        let step = self.apply(&mut batch, end, true)?;
        self.pending = Some(batch).filter(|batch| batch.next_offset > self.segments.position.offset);
        Ok(step)
    }

    /// Drops a fetcher that has long returned only messages that a peer had already provided.
    fn note_fetch(&mut self, at: Instant, next_offset: u64) {
        self.last_fetched = at;
        let is_overtaken = next_offset < self.segments.position.offset;
        self.overtaken_since = is_overtaken.then(|| self.overtaken_since.unwrap_or_else(Instant::now));
        if self.overtaken_since.take_if(|since| since.elapsed() >= STREAM_TIMEOUT).is_some() {
            self.fetcher = None;
        }
    }

    /// The next rows from this replica's journal or from a peer's, and whether they are a peer's.
    fn next_replayed(&mut self) -> Result<Option<(Batch, bool)>> {
        loop {
            let segments = &self.segments;
            self.reread_until.take_if(|end| segments.has_reached(end));
            if self.reread_until.is_some() {
                // As after an outdated replay, only a commit makes the replicas agree.
                self.seal_early();
                self.peers.copied = None;
                return Ok(None);
            }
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
                self.start_replay(&header, entry, false);
            } else if let Some(copied) = self.peers.copied.take().filter(|of| of.sequence == segments.open.sequence) {
                self.start_replay(&copied.header, copied.entry, true);
                self.partition.lacks_dead_letters.store(true, Ordering::Relaxed);
            } else {
                return Ok(None);
            }
        }
    }

    fn start_replay(&mut self, header: &Header, entry: Entry, is_copy: bool) {
        let end = self.segments.read_offset().at(entry.end);
        self.replay = Replay::new(&self.segments, header, entry, is_copy);
        self.reread_until = self.replay.is_none().then_some(end);
    }

    /// Consumes a batch up to the offset `limit`. `is_new`: the journal lacks it.
    fn apply(&mut self, batch: &mut Batch, limit: Option<u64>, is_new: bool) -> Result<Step> {
        let (start, end) = (self.segments.position.offset, batch.next_offset.min(limit.unwrap_or(u64::MAX)));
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
            self.record_new(start, batch)?;
        }
        if advanced && batch.decoded.is_some() {
            self.last_consumed_ms = Some(now_ms());
            self.last_message_ms = batch.last_message_ms.or(self.last_message_ms);
        }
        Ok(match stall {
            _ if advanced => Step::Advanced,
            Some(stall) => Step::Stalled(stall),
            None => Step::Idle,
        })
    }

    /// Journals the part of `batch` from `start` to the current position, and counts its late rows.
    fn record_new(&self, start: u64, batch: &Batch) -> Result<()> {
        let Segments { position, definition, .. } = &self.segments;
        let (end, last_message_ms, leader_epoch) = (position.offset, batch.last_message_ms, position.leader_epoch);
        let mut entry = Entry { start, end, last_message_ms, leader_epoch, offsets: Vec::new(), rows: None };
        if let Some(decoded) = &batch.decoded {
            let [first, last] = [start, end].map(|limit| decoded.offsets.partition_point(|offset| *offset < limit));
            entry.offsets = decoded.offsets[first..last].to_vec();
            entry.rows = (last > first).then(|| decoded.batch.slice(first, last - first));
        }
        if let Some(rows) = &entry.rows {
            let (state, metrics) = (self.partition.services.state(), &self.partition.metrics);
            metrics.count(Event::LateRow, lock(&metrics.late_rows).record(&state, &self.segments.timeline.table, rows));
        }
        let header = Header {
            start: self.segments.read_offset().at(start),
            topic_id: position.topic_id.clone(),
            versions: definition.versions(),
            recovery_epoch: self.recovery_epoch,
        };
        Ok(self.partition.journal.append(header, &entry)?)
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
}
