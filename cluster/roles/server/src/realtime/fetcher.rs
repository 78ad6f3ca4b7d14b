//! Reads and decodes a partition on a thread of its own, so that a slow stream or schema registry cannot hold up a seal.

use super::definition::Definition;
use super::partition::Partition;
use cluster_base::tasks::report_panic;
use cluster_catalog::realtime::Position;
use cluster_stream::{Decoded, Decoder, Stream, StreamError};
use cluster_types::retry::RetryPolicy;
use cluster_types::stream_config::{BadMessagePolicy, StartOffset};
use cluster_types::sync::lock;
use flume::{Receiver, SendTimeoutError, Sender, TryRecvError};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

const POLL_WAIT: Duration = Duration::from_millis(250);
const RETRY: RetryPolicy = RetryPolicy::constant_millis(200);
/// How often the end of the stream is looked up while nothing is read.
const LAG_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Batch {
    /// `None` if there were no messages.
    pub decoded: Option<Decoded>,
    pub next_offset: u64,
    pub leader_epoch: Option<i32>,
    pub last_message_ms: Option<i64>,
}

#[derive(Default)]
struct Status {
    end_offset: Option<u64>,
    error: Option<StreamError>,
}

/// Dropping it ends the thread.
pub(super) struct Fetcher {
    batches: Receiver<Batch>,
    status: Arc<Mutex<Status>>,
    /// It only watches the end of the stream.
    pub paused: bool,
}

impl Fetcher {
    /// Unparks the calling thread whenever a batch is ready.
    pub fn start(
        partition: Arc<Partition>,
        definition: Arc<Definition>,
        from: Position,
        paused: bool,
    ) -> io::Result<Fetcher> {
        let ((sender, batches), status) = (flume::bounded(1), Arc::<Mutex<Status>>::default());
        let worker = Worker { partition, definition, sender, status: status.clone(), consumer: thread::current() };
        thread::Builder::new().name("fetch".to_owned()).spawn(move || {
            // The consumer sees the channel close, and restarts with a new fetcher.
            if let Err(panic) = catch_unwind(AssertUnwindSafe(|| worker.run(from, paused)))
                && !worker.partition.is_stopped()
            {
                report_panic("stream-fetcher", &*panic);
            }
        })?;
        Ok(Fetcher { batches, status, paused })
    }

    pub fn try_next(&self) -> io::Result<Option<Batch>> {
        match self.batches.try_recv() {
            Err(TryRecvError::Disconnected) => Err(io::Error::other("the stream reader crashed; see the server's log")),
            batch => Ok(batch.ok()),
        }
    }

    pub fn end_offset(&self) -> Option<u64> {
        lock(&self.status).end_offset
    }

    /// Why no further batch comes.
    pub fn error(&self) -> Option<StreamError> {
        lock(&self.status).error.clone().filter(|_| self.batches.is_empty())
    }
}

struct Worker {
    partition: Arc<Partition>,
    definition: Arc<Definition>,
    sender: Sender<Batch>,
    status: Arc<Mutex<Status>>,
    consumer: Thread,
}

impl Worker {
    /// Returns once the fetcher has been dropped.
    fn run(&self, from: Position, paused: bool) -> Option<()> {
        let _running = self.partition.fetchers.clone();
        let (Partition { services, table, id, .. }, definition) = (&*self.partition, &*self.definition);
        let stream = self.retry(|| services.streams.open(*table, &definition.stream))?;
        while paused && !self.sender.is_disconnected() {
            self.look_up_end(&*stream);
            thread::sleep(LAG_INTERVAL);
        }
        let (schema, config) = (&definition.schema, &definition.config);
        let mut decoder = self.retry(|| Decoder::new(&definition.stream, schema, config, services.planner.clone()))?;
        let mut reader = self.retry(|| stream.reader_at(*id, &from))?;
        let limit = definition.batch_messages();
        let mut wait = Duration::from_millis(10);
        let mut awaiting_schema = None;
        loop {
            let mut messages = awaiting_schema.take().or_else(|| self.retry(|| reader.poll(limit, wait)))?;
            wait = POLL_WAIT;
            awaiting_schema = self.retry(|| decoder.split_at_missing_schema(&mut messages))?;
            let decoded = if messages.is_empty() { None } else { Some(self.retry(|| decoder.decode(&messages))?) };
            if let Some(decoded) = &decoded
                && definition.stream.on_bad_message == BadMessagePolicy::DeadLetter
            {
                lock(&self.partition.metrics.rejections).record(messages.len(), decoded.rejected.len(), Instant::now());
            }
            *lock(&self.status) = Status { end_offset: Some(messages.end_offset), error: None };
            let last_message_ms = messages.iter().next_back().map(|last| last.timestamp_ms).filter(|ms| *ms >= 0);
            let mut batch = Batch {
                decoded,
                next_offset: messages.next_offset,
                leader_epoch: messages.leader_epoch(),
                last_message_ms,
            };
            while let Err(SendTimeoutError::Timeout(unsent)) = self.sender.send_timeout(batch, LAG_INTERVAL) {
                batch = unsent;
                self.look_up_end(&*stream);
            }
            self.consumer.unpark();
        }
    }

    fn retry<T>(&self, mut attempt: impl FnMut() -> Result<T, StreamError>) -> Option<T> {
        let mut backoff = RETRY.backoff();
        while !self.sender.is_disconnected() && !self.partition.is_stopped() {
            match attempt() {
                Ok(value) => return Some(value),
                Err(error) => lock(&self.status).error = Some(error),
            }
            thread::sleep(backoff.next_delay());
        }
        None
    }

    fn look_up_end(&self, stream: &dyn Stream) {
        let end = stream.offset(self.partition.id, StartOffset::Largest).ok();
        lock(&self.status).end_offset = end;
    }
}
