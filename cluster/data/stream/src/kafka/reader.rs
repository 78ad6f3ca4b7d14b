//! Reads one partition, and makes sure that its messages continue those that were read before.
//!
//! librdkafka follows a re-created topic silently. For a partition that is in every fetch, it does so only after a failed
//! fetch and `fetch.error.backoff.ms`, so a recent check of the topic's id is enough. A partition that has just started, or
//! whose queue was full, may have missed that failure. Its messages need a check that began after they were received.

use std::sync::{Arc, Mutex};
use std::task::Waker;
use std::thread;
use std::time::{Duration, Instant};

use cluster_catalog::realtime::Position;
use cluster_types::sync::lock;
use rdkafka::types::RDKafkaErrorCode;

use super::Kafka;
use super::client::Polling;
use super::ffi::{FetchError, Fetcher};
use super::prefetch::Prefetch;
use crate::messages::BATCH_BYTES;
use crate::{Messages, PartitionReader, Result, StreamError, Topic};

/// Less than `fetch.error.backoff.ms`.
const ID_CHECK_INTERVAL: Duration = Duration::from_millis(400);
/// An idle reader checks too, to notice an outage.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_millis(1_500);
/// A reader moves to long polls after this time without a backlog.
const SHORT_POLLING_TIME: Duration = Duration::from_secs(1);

pub(super) struct Reader {
    pub prefetch: Arc<Mutex<Prefetch>>,
    kafka: Arc<Kafka>,
    partition: i32,
    topic_id: String,
    offset: u64,
    leader_epoch: Option<i32>,
    end_offset: u64,
    created: Instant,
    /// When it last started or had a backlog.
    last_behind: Instant,
    may_have_missed_fetches: bool,
    /// Received, but waiting for the rate limit or a check of the topic's id.
    held: Option<Batch>,
    rate_limit: Option<f64>,
    not_before: Instant,
    /// Messages and bytes of the previous batch.
    last_size: (usize, usize),
    /// Kept, because new messages can make the offset look valid again.
    truncated: Option<StreamError>,
    waker: Option<Waker>,
    /// When the current fetcher started, until it delivers a message or the end of the partition.
    silent_since: Option<Instant>,
}

struct Batch {
    messages: Messages,
    /// Set if the check of the topic's id must not begin earlier.
    received: Option<Instant>,
}

impl Reader {
    pub fn new(kafka: Arc<Kafka>, partition: i32, position: &Position) -> Reader {
        let now = Instant::now();
        Reader {
            prefetch: kafka.prefetches.add(),
            kafka,
            partition,
            topic_id: position.topic_id.clone().unwrap_or_default(),
            offset: position.offset,
            leader_epoch: position.leader_epoch,
            end_offset: position.offset,
            created: now,
            last_behind: now,
            may_have_missed_fetches: true,
            held: None,
            rate_limit: None,
            not_before: now,
            last_size: (0, 0),
            truncated: None,
            waker: None,
            silent_since: None,
        }
    }

    fn read(&mut self, limit: usize, wait: Duration) -> Result<Messages> {
        if let Some(error) = &self.truncated {
            return Err(error.clone());
        }
        if self.held.as_ref().is_some_and(|held| held.messages.len() > limit) {
            self.discard_received();
        }
        let started = Instant::now();
        let batch = match self.held.take() {
            Some(batch) => batch,
            None => self.receive(limit, wait)?,
        };

        let delay =
            if batch.messages.is_empty() { Duration::ZERO } else { self.not_before.saturating_duration_since(started) };
        thread::sleep(delay.min(wait).saturating_sub(started.elapsed()));
        let is_due = delay <= wait;
        let since = match batch.received {
            Some(received) if is_due => received,
            None if is_due && batch.messages.next_offset > self.offset => Instant::now() - ID_CHECK_INTERVAL,
            _ => Instant::now() - IDLE_CHECK_INTERVAL,
        };
        let checked = self.check_topic(since);
        if checked.is_err() || !is_due {
            self.held = Some(batch);
            return checked.map(|()| self.no_messages());
        }

        let messages = batch.messages;
        self.offset = messages.next_offset;
        self.leader_epoch = messages.leader_epoch;
        if let Some(rate) = self.rate_limit.filter(|_| !messages.is_empty()) {
            self.not_before = Instant::now() + Duration::from_secs_f64((messages.len() as f64 / rate).min(3_600.0));
        }
        Ok(messages)
    }

    fn receive(&mut self, limit: usize, wait: Duration) -> Result<Batch> {
        let shared = self.prefetch.clone();
        let mut prefetch = lock(&shared);
        let fetcher = self.choose_fetcher(&mut prefetch)?;
        let limit = self.rate_limit.map_or(limit, |rate| limit.min((rate / 10.0).ceil() as usize));

        let mut messages = self.no_messages();
        let is_ready = fetcher.ready(wait);
        if is_ready {
            messages.reserve(self.last_size.0, self.last_size.1 + self.last_size.1 / 8);
            if let Err(error) = fetcher.drain(&mut messages, limit, self.kafka.config.read_headers) {
                let is_doubtful = error.is_log_truncation() && !fetcher.lease.is_first;
                fetcher.lease.is_last = is_doubtful;
                prefetch.stop();
                // The next attempt validates the position on another client.
                return Err(if is_doubtful { self.kafka.unavailable(error.reason) } else { self.explain(&error) });
            }
            (self.last_size, self.silent_since) = ((messages.len(), messages.bytes()), None);
        }
        self.end_offset = fetcher.end_offset(self.end_offset).max(messages.next_offset);
        messages.end_offset = self.end_offset;

        let is_full = messages.len() >= limit || messages.bytes() >= BATCH_BYTES;
        if is_full && self.end_offset > messages.next_offset {
            self.last_behind = Instant::now();
        }
        self.kafka.prefetches.record_poll(&mut prefetch, &messages);

        let needs_new_check = is_ready && (is_full || self.may_have_missed_fetches);
        if is_ready {
            self.may_have_missed_fetches = is_full;
        }
        Ok(Batch { messages, received: needs_new_check.then(Instant::now) })
    }

    /// Uses short polls at the start and during a backlog, and long ones while the partition keeps up.
    fn choose_fetcher<'a>(&mut self, prefetch: &'a mut Prefetch) -> Result<&'a mut Fetcher> {
        if prefetch.current.as_ref().is_some_and(|current| current.lease.client.is_retired()) {
            prefetch.stop();
        }
        if let Some(next) = prefetch.next.take_if(|next| next.ready(Duration::ZERO)) {
            if let Some(client) = prefetch.current.replace(next).map(|old| old.lease.client.clone()) {
                client.release();
            }
            self.may_have_missed_fetches = true;
        }
        let current = match prefetch.current.take() {
            Some(current) => prefetch.current.insert(current),
            None => {
                self.check_topic(Instant::now() - ID_CHECK_INTERVAL)?;
                self.end_offset = self.check_retention()?;
                self.last_behind = Instant::now();
                self.silent_since = Some(self.last_behind);
                self.may_have_missed_fetches = true;
                prefetch.current.insert(self.start(Polling::Short)?)
            }
        };
        let wanted = if self.last_behind.elapsed() < SHORT_POLLING_TIME { Polling::Short } else { Polling::Long };
        if current.lease.client.polling == wanted {
            if let Some(client) = prefetch.next.take().map(|unused| unused.lease.client.clone()) {
                client.release();
            }
        } else if prefetch.next.is_none() {
            prefetch.next = Some(self.start(wanted)?);
        }
        Ok(current)
    }

    fn start(&self, polling: Polling) -> Result<Fetcher> {
        let lease = self.kafka.pool.lease(self.partition, polling)?;
        // Negative offsets are librdkafka's names for the start and the end.
        let offset = i64::try_from(self.offset).unwrap_or(i64::MAX);
        let started = Fetcher::start(lease, &self.kafka.topic, offset, self.leader_epoch).and_then(|mut fetcher| {
            if let Some(waker) = &self.waker {
                fetcher.set_waker(waker)?;
                // Its queue may have filled before that.
                waker.wake_by_ref();
            }
            Ok(fetcher)
        });
        started.map_err(|error| self.kafka.unavailable(error))
    }

    fn no_messages(&self) -> Messages {
        let mut messages = Messages::new(self.partition.cast_unsigned(), self.offset);
        messages.end_offset = self.end_offset.max(self.offset);
        messages.leader_epoch = self.leader_epoch;
        messages
    }

    fn discard_received(&mut self) {
        self.held = None;
        lock(&self.prefetch).stop();
    }

    fn check_topic(&mut self, since: Instant) -> Result<()> {
        // An earlier answer could be of the topic that this reader's topic has replaced.
        let Topic { id, partitions } = self.kafka.describe_since(since.max(self.created))?;
        if id != self.topic_id {
            return Err(StreamError::TopicRecreated { expected: self.topic_id.clone(), found: id });
        }
        let config = &self.kafka.config;
        self.rate_limit =
            config.partition_rate_limit.or(config.topic_rate_limit.map(|rate| rate / f64::from(partitions)));
        Ok(())
    }

    /// Returns the end of the partition.
    fn check_retention(&self) -> Result<u64> {
        let (oldest, end) = self.kafka.watermarks(self.partition)?;
        if self.offset < oldest { Err(StreamError::OffsetExpired { offset: self.offset, oldest }) } else { Ok(end) }
    }

    fn explain(&mut self, error: &FetchError) -> StreamError {
        let end = match self.check_topic(Instant::now()).and_then(|()| self.check_retention()) {
            Ok(end) => end,
            Err(error) => return error,
        };
        if error.is_log_truncation() || (error.code == RDKafkaErrorCode::AutoOffsetReset && end < self.offset) {
            let end = error.divergent_offset().unwrap_or(end.min(self.offset));
            return self.truncated.insert(StreamError::Truncated { offset: self.offset, end }).clone();
        }
        self.kafka.unavailable(&error.reason)
    }
}

impl PartitionReader for Reader {
    fn poll(&mut self, limit: usize, wait: Duration) -> Result<Messages> {
        let outcome = self.read(limit, wait);
        if matches!(outcome, Err(StreamError::TopicRecreated { .. })) {
            self.discard_received();
        }
        outcome.map_err(|error| error.redacted(&self.kafka.variables))
    }

    fn try_poll(&mut self, limit: usize, waker: &Waker) -> Result<Option<Messages>> {
        if self.waker.is_none() {
            self.waker = Some(waker.clone());
            // The fetchers of earlier polls wake nobody.
            self.discard_received();
        }
        let was_held = self.held.is_some();
        let messages = self.poll(limit, Duration::ZERO)?;
        if was_held && self.held.is_none() {
            // The queue has not been looked at.
            waker.wake_by_ref();
        }
        // The first fetch may yet fail, or find that the log was truncated.
        let is_starting = self.silent_since.is_some_and(|since| since.elapsed() < self.kafka.config.timeout);
        Ok(Some(messages).filter(|messages| !(is_starting && messages.is_empty())))
    }

    fn retry_after(&self) -> Option<Duration> {
        let delay = self.held.as_ref().map(|_| self.not_before.saturating_duration_since(Instant::now()));
        delay.filter(|delay| *delay < Duration::from_secs(1))
    }
}
