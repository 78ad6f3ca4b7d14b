//! A librdkafka handle that remembers why its connections fail.

use std::fmt::Display;
use std::sync::Mutex;
use std::time::Duration;

use cluster_types::stream_config::KafkaConfig;
use cluster_types::sync::lock;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};

use super::settings::client_config;
use crate::{Result, StreamError};

#[derive(Default)]
pub(super) struct LastError(Mutex<Option<String>>);

impl rdkafka::ClientContext for LastError {
    fn error(&self, error: KafkaError, reason: &str) {
        // "All brokers are down" follows the error that gives the cause.
        if error.rdkafka_error_code() != Some(RDKafkaErrorCode::AllBrokersDown) {
            let cause = reason.split(" (after ").next().unwrap_or(reason);
            *lock(&self.0) = Some(cause.to_owned());
        }
    }
}

impl ConsumerContext for LastError {}

pub(super) struct Client {
    pub consumer: BaseConsumer<LastError>,
    topic: String,
}

impl Client {
    /// Reads the key stores anew, so a new client has renewed certificates.
    pub fn new(config: &KafkaConfig) -> Result<Client> {
        let consumer =
            client_config(config)?.set_log_level(RDKafkaLogLevel::Emerg).create_with_context(LastError::default());
        let consumer = consumer.map_err(|error| match error {
            // Its own message includes the value.
            KafkaError::ClientConfig(_, reason, key, _) => StreamError::Config(format!("{key}: {reason}")),
            other => StreamError::Config(other.to_string()),
        })?;
        Ok(Client { consumer, topic: config.topic.clone() })
    }

    /// Empties the queue of connection errors, which would otherwise grow.
    pub fn forget_errors(&self) {
        while self.consumer.poll(Duration::ZERO).is_some() {}
        *lock(&self.consumer.context().0) = None;
    }

    pub fn unavailable(&self, error: impl Display) -> StreamError {
        while self.consumer.poll(Duration::from_millis(5)).is_some() {}
        let cause = lock(&self.consumer.context().0);
        let cause = cause.as_ref().map(|cause| format!(" ({cause})")).unwrap_or_default();
        StreamError::Unavailable(format!("cannot read Kafka topic {}: {error}{cause}", self.topic))
    }
}
