//! Reads Kafka through librdkafka, without a consumer group.

mod client;
mod ffi;
mod settings;

use std::ffi::CString;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster_types::stream_config::{KafkaConfig, StartOffset};
use rdkafka::consumer::Consumer;
use rdkafka::types::RDKafkaErrorCode;
use rdkafka::{Offset, TopicPartitionList};

use crate::source::start_time_ms;
use crate::{Messages, PartitionReader, Result, Stream, StreamError, Topic};
use client::Client;
use ffi::Fetcher;

/// librdkafka follows a re-created topic silently, but only after a failed fetch and `fetch.error.backoff.ms`. Messages are
/// returned only if the topic id was confirmed more recently than that.
const ID_CHECK_INTERVAL: Duration = Duration::from_millis(400);
/// An idle reader checks too, to notice an outage.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(crate) struct Kafka {
    config: KafkaConfig,
    topic: CString,
    /// Apart from the fetchers, on whose connections a request would wait behind a long poll.
    metadata: Arc<Client>,
}

impl Kafka {
    pub fn open(config: &KafkaConfig) -> Result<Kafka> {
        let topic = CString::new(config.topic.as_str()).map_err(|error| StreamError::Config(error.to_string()))?;
        Ok(Kafka { config: config.clone(), topic, metadata: Arc::new(Client::new(config)?) })
    }

    fn watermarks(&self, partition: u32) -> Result<(u64, u64)> {
        let found =
            self.metadata.consumer.fetch_watermarks(&self.config.topic, partition.cast_signed(), self.config.timeout);
        let (low, high) = found.map_err(|error| self.metadata.unavailable(error))?;
        let both = u64::try_from(low).ok().zip(u64::try_from(high).ok());
        both.ok_or_else(|| self.metadata.unavailable("the partition has no offsets yet"))
    }

    fn offset_at(&self, partition: u32, time_ms: i64) -> rdkafka::error::KafkaResult<Option<u64>> {
        let mut times = TopicPartitionList::new();
        times.add_partition_offset(&self.config.topic, partition.cast_signed(), Offset::Offset(time_ms.max(0)))?;
        let found = self.metadata.consumer.offsets_for_times(times, self.config.timeout)?;
        let found = &found.elements()[0];
        found.error()?;
        Ok(if let Offset::Offset(offset) = found.offset() { u64::try_from(offset).ok() } else { None })
    }
}

impl Stream for Kafka {
    fn describe(&self) -> Result<Topic> {
        let topic = ffi::describe(&self.metadata, &self.topic, self.config.timeout);
        topic.inspect(|_| self.metadata.forget_errors()).map_err(|error| self.metadata.unavailable(error))
    }

    fn offset(&self, partition: u32, at: StartOffset) -> Result<u64> {
        // The end is read first, so that a message which arrives between the two requests is not skipped.
        let (oldest, end) = self.watermarks(partition)?;
        match start_time_ms(at) {
            Some(time) => Ok(self.offset_at(partition, time).map_err(|e| self.metadata.unavailable(e))?.unwrap_or(end)),
            None => Ok(if at == StartOffset::Smallest { oldest } else { end }),
        }
    }

    fn reader(&self, partition: u32, offset: u64, topic_id: &str) -> Result<Box<dyn PartitionReader>> {
        Ok(Box::new(Reader {
            kafka: self.clone(),
            partition,
            offset,
            topic_id: topic_id.to_owned(),
            fetcher: None,
            first_end: offset,
            checked: Instant::now(),
            rate_limit: None,
            not_before: Instant::now(),
            last_size: (0, 0),
            truncated: None,
        }))
    }
}

struct Reader {
    kafka: Kafka,
    partition: u32,
    offset: u64,
    topic_id: String,
    fetcher: Option<Fetcher>,
    /// The end of the partition until the first fetch returns.
    first_end: u64,
    checked: Instant,
    rate_limit: Option<f64>,
    not_before: Instant,
    /// Messages and bytes of the previous batch.
    last_size: (usize, usize),
    /// Kept, because new messages make the offset look valid again.
    truncated: Option<StreamError>,
}

impl Reader {
    fn check_topic(&mut self) -> Result<()> {
        let started = Instant::now();
        let Topic { id, partitions } = self.kafka.describe()?;
        if id != self.topic_id {
            self.fetcher = None;
            return Err(StreamError::TopicRecreated { expected: self.topic_id.clone(), found: id });
        }
        let config = &self.kafka.config;
        self.rate_limit =
            config.partition_rate_limit.or(config.topic_rate_limit.map(|rate| rate / f64::from(partitions)));
        self.checked = started;
        self.fetcher.iter().for_each(|fetcher| fetcher.client.forget_errors());
        Ok(())
    }

    fn fetcher(&mut self) -> Result<&mut Fetcher> {
        if self.fetcher.is_none() {
            self.check_topic()?;
            self.first_end = self.check_retention()?;
            // Negative offsets are librdkafka's names for the start and the end.
            let offset = i64::try_from(self.offset).unwrap_or(i64::MAX);
            let client = Client::new(&self.kafka.config)?;
            let fetcher = Fetcher::start(client, &self.kafka.topic, self.partition.cast_signed(), offset);
            self.fetcher = Some(fetcher.map_err(|error| self.kafka.metadata.unavailable(error))?);
        }
        Ok(self.fetcher.as_mut().expect("it was just started"))
    }

    /// Returns the end of the partition.
    fn check_retention(&self) -> Result<u64> {
        let (oldest, end) = self.kafka.watermarks(self.partition)?;
        if self.offset < oldest { Err(StreamError::OffsetExpired { offset: self.offset, oldest }) } else { Ok(end) }
    }

    fn explain(&mut self, code: RDKafkaErrorCode, reason: &str) -> StreamError {
        self.fetcher = None;
        match self.check_topic().and_then(|()| self.check_retention()) {
            Err(error) => error,
            Ok(end)
                if code == RDKafkaErrorCode::LogTruncation
                    || (code == RDKafkaErrorCode::AutoOffsetReset && end < self.offset) =>
            {
                self.truncated.insert(StreamError::Truncated { offset: self.offset, end }).clone()
            }
            Ok(_) => self.kafka.metadata.unavailable(reason),
        }
    }
}

impl PartitionReader for Reader {
    fn poll(&mut self, limit: usize, wait: Duration) -> Result<Messages> {
        if let Some(error) = &self.truncated {
            return Err(error.clone());
        }
        let delay = self.not_before.saturating_duration_since(Instant::now());
        if !delay.is_zero() {
            std::thread::sleep(delay.min(wait));
        }
        let ready = self.fetcher()?.ready(wait.saturating_sub(delay)) && delay <= wait;
        if self.checked.elapsed() > if ready { ID_CHECK_INTERVAL } else { IDLE_CHECK_INTERVAL } {
            self.check_topic()?;
        }
        let mut messages = Messages::new(self.partition, self.offset);
        if ready {
            messages.reserve(self.last_size.0, self.last_size.1 + self.last_size.1 / 8);
            let limit = self.rate_limit.map_or(limit, |rate| limit.min((rate / 10.0).ceil() as usize));
            let headers = self.kafka.config.read_headers;
            let drained = self.fetcher()?.drain(&mut messages, limit, headers);
            drained.map_err(|(code, reason)| self.explain(code, &reason))?;
            self.last_size = (messages.len(), messages.bytes());
            if let Some(rate) = self.rate_limit {
                self.not_before = Instant::now() + Duration::from_secs_f64((messages.len() as f64 / rate).min(3_600.0));
            }
        }
        self.offset = messages.next_offset;
        messages.end_offset = self.fetcher()?.high_watermark().unwrap_or(self.first_end).max(self.offset);
        Ok(messages)
    }
}
