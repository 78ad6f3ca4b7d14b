//! What Kafka and the embedded log have in common. All calls block, so they must not run on an async runtime's workers.

use std::task::Waker;
use std::time::Duration;

use cluster_catalog::realtime::Position;
use cluster_types::config_variables::Variables;
use cluster_types::stream_config::StartOffset;

use crate::Messages;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StreamError {
    /// The stream or the schema registry cannot be used at present. Repeat the same call later.
    #[error("{0}")]
    Unavailable(String),
    /// The table's settings, or a file that they name, must be corrected.
    #[error("{0}")]
    Config(String),
    #[error("the topic was deleted and created again: its id is {found}, and the offsets belong to {expected}")]
    TopicRecreated { expected: String, found: String },
    /// Retention removed `offset..oldest`.
    #[error("offsets {offset} to {} were removed from the stream before they were consumed", oldest - 1)]
    OffsetExpired { offset: u64, oldest: u64 },
    /// The stream lost messages that were already consumed. From `end` on, it has no messages or other ones.
    #[error("the stream was truncated below offset {offset}, to offset {end}")]
    Truncated { offset: u64, end: u64 },
}

impl StreamError {
    /// Hides the values of the config's variables.
    pub(crate) fn redacted(self, variables: &Variables) -> StreamError {
        match self {
            StreamError::Unavailable(message) => StreamError::Unavailable(variables.redact(&message)),
            StreamError::Config(message) => StreamError::Config(variables.redact(&message)),
            other => other,
        }
    }
}

pub type Result<T, E = StreamError> = std::result::Result<T, E>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topic {
    /// Changes when the topic is created again.
    pub id: String,
    pub partitions: u32,
}

/// Its methods take the table's partition ids. [`Messages::partition`] is the stream's own number.
pub trait Stream: Send + Sync {
    fn describe(&self) -> Result<Topic>;

    /// The offset to read from. A time after the last message gives the end of the partition.
    fn offset(&self, partition: u32, at: StartOffset) -> Result<u64>;

    /// Reads from `offset` on. The reader never returns messages of a topic whose id is not `topic_id`, which may be
    /// empty for the embedded log.
    fn reader(&self, partition: u32, offset: u64, topic_id: &str) -> Result<Box<dyn PartitionReader>>;

    /// Like [`Stream::reader`]. If the position has a leader epoch, the reader also fails with [`StreamError::Truncated`]
    /// when the messages before it have been replaced.
    fn reader_at(&self, partition: u32, position: &Position) -> Result<Box<dyn PartitionReader>> {
        self.reader(partition, position.offset, position.topic_id.as_deref().unwrap_or_default())
    }
}

pub trait PartitionReader: Send {
    /// Returns as soon as there are messages (at most `limit`, and about 1 MiB), or with none after `wait`.
    /// An error leaves the position unchanged.
    fn poll(&mut self, limit: usize, wait: Duration) -> Result<Messages>;

    /// Like [`PartitionReader::poll`], but does not wait for messages. `None` if the stream has not responded yet.
    ///
    /// After a call without messages, `waker` is woken when there may be some. It must be the same in every call.
    fn try_poll(&mut self, limit: usize, waker: &Waker) -> Result<Option<Messages>> {
        waker.wake_by_ref();
        self.poll(limit, Duration::from_millis(250)).map(Some)
    }

    /// When to call [`PartitionReader::try_poll`] again without a wake, if within the next second.
    fn retry_after(&self) -> Option<Duration> {
        None
    }
}

/// `None` for the start and the end of a partition.
pub(crate) fn start_time_ms(at: StartOffset) -> Option<i64> {
    match at {
        StartOffset::Smallest | StartOffset::Largest => None,
        StartOffset::Time(time_ms) => Some(time_ms),
        StartOffset::Age(age) => Some(cluster_types::clock::now_ms() - age.as_millis() as i64),
    }
}
