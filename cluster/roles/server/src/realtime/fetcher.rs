//! Reads and decodes a partition apart from its consumer, so that a slow stream or schema registry cannot hold up a seal.

use super::definition::Definition;
use super::partition::Partition;
use super::pool::{Job, Next};
use cluster_base::tasks::report_panic;
use cluster_catalog::realtime::Position;
use cluster_stream::{Decoded, Decoder, Messages, PartitionReader, Stream, StreamError};
use cluster_types::stream_config::{BadMessagePolicy, StartOffset};
use cluster_types::sync::lock;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex};
use std::task::Waker;
use std::time::{Duration, Instant};

const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The least time between two lookups of the end of the stream while nothing is read.
const LAG_INTERVAL: Duration = Duration::from_millis(900);

pub(super) struct Batch {
    /// `None` if there were no messages.
    pub decoded: Option<Decoded>,
    pub next_offset: u64,
    pub leader_epoch: Option<i32>,
    pub last_message_ms: Option<i64>,
}

/// What the fetcher hands to the consumer.
#[derive(Default)]
struct Shared {
    batch: Option<Batch>,
    /// The fetcher has another batch, and waits for the consumer to take this one.
    is_waiting: bool,
    end_offset: Option<u64>,
    /// When the stream last responded, and where reading continued.
    last_poll: Option<(Instant, u64)>,
    error: Option<StreamError>,
    has_crashed: bool,
    is_dropped: bool,
}

/// Dropping it ends the job.
pub(super) struct Fetcher {
    shared: Arc<Mutex<Shared>>,
    waker: Waker,
    /// It only watches the end of the stream.
    pub paused: bool,
}

impl Fetcher {
    /// Wakes the partition's consumer whenever it has news.
    pub fn start(
        partition: &Arc<Partition>,
        definition: Arc<Definition>,
        from: Position,
        paused: bool,
    ) -> io::Result<Fetcher> {
        let shared = Arc::<Mutex<Shared>>::default();
        let waker = partition.fetch_pool.spawn(Worker {
            partition: partition.clone(),
            definition,
            shared: shared.clone(),
            paused,
            stream: None,
            decoder: None,
            reader: None,
            undecoded: None,
            awaiting_schema: None,
            unsent: None,
            next_offset: from.offset,
            from,
            end_looked_up: None,
            _running: partition.fetchers.clone(),
        })?;
        Ok(Fetcher { shared, waker, paused })
    }

    pub fn try_next(&self) -> io::Result<Option<Batch>> {
        let mut shared = lock(&self.shared);
        if shared.has_crashed {
            return Err(io::Error::other("the stream reader crashed; see the server's log"));
        }
        if std::mem::take(&mut shared.is_waiting) {
            self.waker.wake_by_ref();
        }
        Ok(shared.batch.take())
    }

    pub fn end_offset(&self) -> Option<u64> {
        lock(&self.shared).end_offset
    }

    /// When the stream last responded, and where reading continued. `None` after an error.
    pub fn last_poll(&self) -> Option<(Instant, u64)> {
        lock(&self.shared).last_poll
    }

    /// Why no further batch comes.
    pub fn error(&self) -> Option<StreamError> {
        let shared = lock(&self.shared);
        shared.error.clone().filter(|_| shared.batch.is_none())
    }
}

impl Drop for Fetcher {
    fn drop(&mut self) {
        lock(&self.shared).is_dropped = true;
        self.waker.wake_by_ref();
    }
}

struct Worker {
    partition: Arc<Partition>,
    definition: Arc<Definition>,
    shared: Arc<Mutex<Shared>>,
    from: Position,
    paused: bool,
    stream: Option<Arc<dyn Stream>>,
    decoder: Option<Decoder>,
    reader: Option<Box<dyn PartitionReader>>,
    /// Messages whose decoding failed and is tried again.
    undecoded: Option<Messages>,
    /// The messages after them, from the first whose schema is not known yet.
    awaiting_schema: Option<Messages>,
    unsent: Option<Batch>,
    /// After the last batch.
    next_offset: u64,
    end_looked_up: Option<Instant>,
    _running: Arc<()>,
}

impl Job for Worker {
    fn step(&mut self, waker: &Waker) -> Next {
        if lock(&self.shared).is_dropped || self.partition.is_stopped() {
            return Next::Done;
        }
        match catch_unwind(AssertUnwindSafe(|| self.fetch(waker))) {
            Ok(Ok(next)) => next,
            Ok(Err(error)) => {
                let mut shared = lock(&self.shared);
                shared.last_poll = None;
                if shared.error.replace(error).is_none() {
                    self.partition.wake();
                }
                Next::After(RETRY_DELAY)
            }
            Err(panic) => {
                // The runtime may have shut down under a call.
                if !self.partition.is_stopped() {
                    report_panic("stream-fetcher", &*panic);
                }
                lock(&self.shared).has_crashed = true;
                self.partition.wake();
                Next::Done
            }
        }
    }
}

impl Worker {
    fn fetch(&mut self, waker: &Waker) -> Result<Next, StreamError> {
        let (Partition { services, table, id, .. }, definition) = (&*self.partition, &*self.definition);
        let stream = get_or_try_insert(&mut self.stream, || services.streams.open(*table, &definition.stream))?;
        if self.paused || !hand_over(&mut self.unsent, &self.shared, &self.partition) {
            if self.end_looked_up.is_none_or(|at| at.elapsed() >= LAG_INTERVAL) {
                self.end_looked_up = Some(Instant::now());
                let end = stream.offset(*id, StartOffset::Largest).ok();
                if std::mem::replace(&mut lock(&self.shared).end_offset, end) != end {
                    self.partition.wake();
                }
            }
            return Ok(Next::Tick);
        }

        let (schema, config) = (&definition.schema, &definition.config);
        let decoder = get_or_try_insert(&mut self.decoder, || {
            Decoder::new(&definition.stream, schema, config, services.planner.clone())
        })?;
        let reader = get_or_try_insert(&mut self.reader, || stream.reader_at(*id, &self.from))?;
        if self.undecoded.is_none() {
            self.undecoded = self.awaiting_schema.take();
        }
        if self.undecoded.is_none() {
            self.undecoded = reader.try_poll(definition.batch_messages(), waker)?;
        }
        let wait = reader.retry_after().map_or(Next::Tick, Next::After);
        let Some(messages) = &mut self.undecoded else { return Ok(wait) };
        if self.awaiting_schema.is_none() {
            self.awaiting_schema = decoder.split_at_missing_schema(messages)?;
        }
        let decoded = if messages.is_empty() { None } else { Some(decoder.decode(messages)?) };
        let messages = self.undecoded.take().expect("they were just decoded");
        Ok(if self.deliver(&messages, decoded) { Next::Now } else { wait })
    }

    /// Returns whether the stream has moved on.
    fn deliver(&mut self, messages: &Messages, decoded: Option<Decoded>) -> bool {
        let now = Instant::now();
        if let Some(decoded) = &decoded
            && self.definition.stream.on_bad_message == BadMessagePolicy::DeadLetter
        {
            lock(&self.partition.metrics.rejections).record(messages.len(), decoded.rejected.len(), now);
        }
        let next_offset = messages.next_offset;
        let has_moved = std::mem::replace(&mut self.next_offset, next_offset) != next_offset;
        let is_news = {
            let mut shared = lock(&self.shared);
            shared.last_poll = Some((now, next_offset));
            let end_before = shared.end_offset.replace(messages.end_offset);
            shared.error.take().is_some() || end_before != shared.end_offset
        };
        self.end_looked_up = Some(now);
        if has_moved || decoded.is_some() {
            let last_message_ms = messages.iter().next_back().map(|last| last.timestamp_ms).filter(|ms| *ms >= 0);
            self.unsent = Some(Batch { decoded, next_offset, leader_epoch: messages.leader_epoch(), last_message_ms });
            hand_over(&mut self.unsent, &self.shared, &self.partition);
            return true;
        }
        if is_news {
            self.partition.wake();
        }
        self.awaiting_schema.is_some()
    }
}

/// Returns false while the consumer has not taken the previous batch.
fn hand_over(unsent: &mut Option<Batch>, shared: &Mutex<Shared>, partition: &Partition) -> bool {
    if unsent.is_none() {
        return true;
    }
    let mut shared = lock(shared);
    shared.is_waiting = shared.batch.is_some();
    if shared.is_waiting {
        return false;
    }
    shared.batch = unsent.take();
    drop(shared);
    partition.wake();
    true
}

fn get_or_try_insert<T, E>(slot: &mut Option<T>, create: impl FnOnce() -> Result<T, E>) -> Result<&mut T, E> {
    match slot {
        Some(value) => Ok(value),
        None => Ok(slot.insert(create()?)),
    }
}
