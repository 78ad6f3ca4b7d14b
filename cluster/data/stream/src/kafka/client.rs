//! A librdkafka handle that several partitions share, and that remembers why its connections fail.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_types::sync::lock;
use rdkafka::ClientConfig;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};

use super::oauth::Token;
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

/// How long a broker holds a fetch that finds no messages. Meanwhile it answers nothing else on that connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Polling {
    /// 10 ms. For partitions that start or have a backlog: such a partition is left out of fetches while
    /// its queue is full, and would then wait behind the long poll of the idle ones.
    Short,
    /// `fetch.max.wait.ms`. For partitions that keep up.
    Long,
}

pub(super) struct Client {
    pub consumer: BaseConsumer<LastError>,
    pub polling: Polling,
    /// The OAuth token that it logs in with.
    pub token: Mutex<Option<Arc<Token>>>,
    /// The partitions that were ever leased, and whether they still are.
    leased: Mutex<BTreeMap<i32, bool>>,
    retired: AtomicBool,
}

impl Client {
    pub fn new(settings: &ClientConfig, polling: Polling) -> Result<Client> {
        let explain = |error| match error {
            // Its own message includes the value.
            KafkaError::ClientConfig(_, reason, key, _) => StreamError::Config(format!("{key}: {reason}")),
            other => StreamError::Config(other.to_string()),
        };
        let mut settings = settings.clone();
        if polling == Polling::Short {
            // Reports a wrong wait before it is overridden.
            settings.create_native_config().map_err(explain)?;
            settings.set("fetch.wait.max.ms", "10");
        }
        let consumer = settings.set_log_level(RDKafkaLogLevel::Emerg).create_with_context(LastError::default());
        Ok(Client {
            consumer: consumer.map_err(explain)?,
            polling,
            token: Mutex::default(),
            leased: Mutex::default(),
            retired: AtomicBool::new(false),
        })
    }

    /// `None` if the partition is leased already: a handle has only one position for it.
    pub fn lease(self: &Arc<Self>, partition: i32) -> Option<Lease> {
        let before = lock(&self.leased).insert(partition, true);
        (before != Some(true)).then(|| Lease {
            client: self.clone(),
            partition,
            is_first: before.is_none(),
            is_last: false,
        })
    }

    /// Drops a reference without waiting. Closing the client waits for its threads, which would delay messages.
    pub fn release(self: Arc<Self>) {
        if let Some(client) = Arc::into_inner(self) {
            // Without a thread it closes here.
            drop(std::thread::Builder::new().name("kafka-close".to_owned()).spawn(move || drop(client)));
        }
    }

    /// Tells its readers to move to another client.
    pub fn retire(&self) {
        self.retired.store(true, Ordering::Relaxed);
    }

    pub fn is_retired(&self) -> bool {
        self.retired.load(Ordering::Relaxed)
    }

    /// Empties the queue of connection errors, which would otherwise grow.
    pub fn forget_errors(&self) {
        while self.consumer.poll(Duration::ZERO).is_some() {}
        *lock(&self.consumer.context().0) = None;
    }

    pub fn last_error(&self) -> Option<String> {
        while self.consumer.poll(Duration::from_millis(5)).is_some() {}
        lock(&self.consumer.context().0).clone()
    }
}

/// The sole right to read a partition through a client.
pub(super) struct Lease {
    pub client: Arc<Client>,
    pub partition: i32,
    /// Otherwise the partition's queue may get errors that were meant for an earlier reader.
    pub is_first: bool,
    /// The client must not read this partition again.
    pub is_last: bool,
}

impl Drop for Lease {
    fn drop(&mut self) {
        lock(&self.client.leased).insert(self.partition, self.is_last);
    }
}
