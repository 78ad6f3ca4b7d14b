//! Reads Kafka through librdkafka, without a consumer group.
//!
//! The readers of one table's topic share a [`Kafka`]: its client, and its checks of the topic's id. Requests would wait
//! behind that client's long polls, so all topics with the same brokers and login send them through one other client.

mod client;
mod ffi;
mod oauth;
mod pool;
mod prefetch;
mod reader;
pub(crate) mod settings;
#[cfg(test)]
mod tests;

use std::ffi::CString;
use std::fmt::Display;
use std::sync::{Arc, Mutex, Weak};
use std::time::Instant;

use cluster_catalog::realtime::Position;
use cluster_types::TableIncarnation;
use cluster_types::config_variables::Variables;
use cluster_types::stream_config::{KafkaConfig, PARTITIONS_PER_STREAM, StartOffset};
use cluster_types::sync::lock;
use rdkafka::consumer::Consumer;
use rdkafka::{Offset, TopicPartitionList};

use crate::source::start_time_ms;
use crate::{PartitionReader, Result, Stream, StreamError, Topic};
use client::Client;
use pool::Pool;
use prefetch::Prefetches;
use reader::Reader;

/// Shared by all roles, so that a controller's search for new partitions can use the server's clients.
pub(crate) static OPEN_TOPICS: OpenTopics = OpenTopics(Mutex::new(Vec::new()));

pub(crate) struct OpenTopics(Mutex<Vec<(TableIncarnation, Weak<Kafka>)>>);

impl OpenTopics {
    /// Returns the one that the table already has open with these settings, or else a new one.
    pub fn open(&self, table: TableIncarnation, config: &KafkaConfig, variables: &Variables) -> Result<Arc<Kafka>> {
        let mut topics = lock(&self.0);
        topics.retain(|(_, kafka)| kafka.strong_count() > 0);
        let mut of_table = topics.iter().filter(|(of, _)| *of == table).filter_map(|(_, kafka)| kafka.upgrade());
        if let Some(kafka) = of_table.find(|kafka| kafka.config == *config && kafka.variables == *variables) {
            return Ok(kafka);
        }
        let mut shared = topics.iter().filter_map(|(_, kafka)| Some(kafka.upgrade()?.requests.clone()));
        let requests = shared.find(|pool| pool.fits(config, variables));
        let kafka = Arc::new(Kafka::new(config, variables, requests).map_err(|error| error.redacted(variables))?);
        topics.push((table, Arc::downgrade(&kafka)));
        Ok(kafka)
    }
}

pub(crate) struct Kafka {
    config: KafkaConfig,
    variables: Variables,
    topic: CString,
    pool: Pool,
    requests: Arc<Pool>,
    prefetches: Prefetches,
    /// Locked during the request, so that all who wait share its result.
    described: Mutex<Option<Described>>,
}

/// A success with the time when its request began, or a failure with the time when it ended.
type Described = (Instant, Result<Topic>);

impl Kafka {
    fn new(config: &KafkaConfig, variables: &Variables, requests: Option<Arc<Pool>>) -> Result<Kafka> {
        let requests = requests.map_or_else(|| Pool::new(config, variables).map(Arc::new), Ok)?;
        // Checks the settings.
        requests.request_client()?;
        Ok(Kafka {
            config: config.clone(),
            variables: variables.clone(),
            topic: CString::new(config.topic.as_str()).map_err(|error| StreamError::Config(error.to_string()))?,
            pool: Pool::new(config, variables)?,
            requests,
            prefetches: Prefetches::default(),
            described: Mutex::default(),
        })
    }

    /// The topic as it was at `since` or later. Asks a broker only if nobody else has.
    fn describe_since(&self, since: Instant) -> Result<Topic> {
        let mut described = lock(&self.described);
        if let Some((_, outcome)) = described.as_ref().filter(|(at, _)| *at >= since) {
            return outcome.clone();
        }

        let started = Instant::now();
        let outcome = self.request(|client| ffi::describe(client, &self.topic, self.config.timeout));
        if let Ok(topic) = &outcome {
            self.requests.note_topic(&self.config.topic, &topic.id);
            self.pool.note_topic(&self.config.topic, &topic.id);
        }
        *described = Some((if outcome.is_ok() { started } else { Instant::now() }, outcome.clone()));
        outcome
    }

    /// Asks a broker. Requests come about once a second while the topic is in use, so they also do the periodic work.
    fn request<T, E: Display>(&self, send: impl FnOnce(&Client) -> Result<T, E>) -> Result<T> {
        self.prefetches.stop_stalled(Instant::now());
        self.pool.release_idle(Instant::now());
        let client = self.requests.request_client()?;
        for pool in [&*self.requests, &self.pool] {
            pool.renew_credentials().map_err(|error| self.unavailable(error))?;
        }
        match send(&client) {
            Ok(value) => {
                client.forget_errors();
                Ok(value)
            }
            Err(error) => {
                let causes = client.last_error().into_iter().chain(self.pool.login_failure());
                let causes: String = causes.map(|cause| format!(" ({cause})")).collect();
                Err(self.unavailable(format!("{error}{causes}")))
            }
        }
    }

    fn unavailable(&self, error: impl Display) -> StreamError {
        StreamError::Unavailable(format!("cannot read Kafka topic {}: {error}", self.config.topic))
    }

    fn watermarks(&self, partition: i32) -> Result<(u64, u64)> {
        let KafkaConfig { topic, timeout, .. } = &self.config;
        let (low, high) = self.request(|client| client.consumer.fetch_watermarks(topic, partition, *timeout))?;
        let both = u64::try_from(low).ok().zip(u64::try_from(high).ok());
        both.ok_or_else(|| self.unavailable("the partition has no offsets yet"))
    }

    fn find_offset(&self, partition: i32, at: StartOffset) -> Result<u64> {
        // The end is read first, so that a message which arrives between the two requests is not skipped.
        let (oldest, end) = self.watermarks(partition)?;
        match start_time_ms(at) {
            Some(time_ms) => Ok(self.request(|client| self.offset_at(client, partition, time_ms))?.unwrap_or(end)),
            None => Ok(if at == StartOffset::Smallest { oldest } else { end }),
        }
    }

    fn offset_at(&self, client: &Client, partition: i32, time_ms: i64) -> rdkafka::error::KafkaResult<Option<u64>> {
        let mut times = TopicPartitionList::new();
        times.add_partition_offset(&self.config.topic, partition, Offset::Offset(time_ms.max(0)))?;
        let found = client.consumer.offsets_for_times(times, self.config.timeout)?;
        let found = &found.elements()[0];
        found.error()?;
        Ok(if let Offset::Offset(offset) = found.offset() { u64::try_from(offset).ok() } else { None })
    }
}

/// Kafka's number for one of the table's partitions.
fn kafka_partition(partition: u32) -> i32 {
    (partition % PARTITIONS_PER_STREAM).cast_signed()
}

impl Stream for Arc<Kafka> {
    fn describe(&self) -> Result<Topic> {
        self.describe_since(Instant::now()).map_err(|error| error.redacted(&self.variables))
    }

    fn offset(&self, partition: u32, at: StartOffset) -> Result<u64> {
        self.find_offset(kafka_partition(partition), at).map_err(|error| error.redacted(&self.variables))
    }

    fn reader(&self, partition: u32, offset: u64, topic_id: &str) -> Result<Box<dyn PartitionReader>> {
        self.reader_at(partition, &Position { offset, topic_id: Some(topic_id.to_owned()), leader_epoch: None })
    }

    fn reader_at(&self, partition: u32, position: &Position) -> Result<Box<dyn PartitionReader>> {
        Ok(Box::new(Reader::new(self.clone(), kafka_partition(partition), position)))
    }
}
