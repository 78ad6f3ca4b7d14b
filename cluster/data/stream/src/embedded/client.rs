//! Writes and reads a table's log on whichever server holds it.

use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use cluster_base::rpc::Link;
use cluster_catalog::State;
use cluster_catalog::realtime::StreamLog;
use cluster_types::TableIncarnation;
use cluster_types::retry::RetryPolicy;
use cluster_types::stream_config::StartOffset;
use futures_util::{FutureExt, StreamExt};
use serde::de::DeserializeOwned;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::frame;
use super::protocol::{Appended, Call, LOG, LogError, Request, pack, unpack};
use crate::messages::BATCH_BYTES;
use crate::source::start_time_ms;
use crate::{Message, Messages, PartitionReader, Result, Stream, StreamError, Topic};

const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a call waits for a log that is being created or moved.
const APPEND_PATIENCE: Duration = Duration::from_secs(15);
const RETRY: RetryPolicy = RetryPolicy::from_millis(10, 250);
const READ_PATIENCE: Duration = Duration::from_secs(2);
/// How long a call waits for its response after another server has taken over.
const OLD_HOST_TIMEOUT: Duration = Duration::from_millis(500);
const LONG_POLL: Duration = Duration::from_millis(500);
const TOPIC_ID: &str = "embedded";

pub(super) async fn call<T: DeserializeOwned>(
    link: &dyn Link,
    table: TableIncarnation,
    log: StreamLog,
    call: Call,
    body: &[u8],
) -> Result<(T, Bytes), LogError> {
    let mut frames =
        link.call(log.host, &LOG, pack(&Request { table, epoch: log.epoch, call }, body), Some(CALL_TIMEOUT));
    let frame = frames.next().await.ok_or_else(|| LogError::Failed("the response is empty".to_owned()))??;
    let (head, body) = unpack::<Result<T, LogError>>(&frame)?;
    Ok((head?, body))
}

#[derive(Clone)]
pub(crate) struct LogClient {
    pub link: Arc<dyn Link>,
    pub catalog: watch::Receiver<Arc<State>>,
    pub runtime: Handle,
    pub table: TableIncarnation,
}

impl LogClient {
    pub async fn append(&self, key: Option<&[u8]>, lines: Bytes) -> Result<Appended, LogError> {
        let key = key.map_or(0, |key| xxhash_rust::xxh3::xxh3_128(key).max(1));
        Ok(self.call(Call::Append { key }, &lines, APPEND_PATIENCE).await?.0)
    }

    fn location(&self) -> Option<StreamLog> {
        self.catalog.borrow().table(self.table)?.stream().log()
    }

    async fn call<T: DeserializeOwned>(
        &self,
        request: Call,
        body: &[u8],
        patience: Duration,
    ) -> Result<(T, Bytes), LogError> {
        let started = Instant::now();
        let mut backoff = RETRY.backoff();
        let is_idempotent = !matches!(request, Call::Append { key: 0 });
        let mut failure = None;
        while started.elapsed() < patience {
            if let Some(log) = self.location() {
                let outcome = tokio::select! {
                    outcome = call(&*self.link, self.table, log, request.clone(), body) => outcome,
                    () = self.replaced(log) => Err(LogError::Failed("its host was replaced".to_owned())),
                };
                match outcome {
                    Err(LogError::Moving) => {}
                    Err(error @ LogError::Failed(_)) if is_idempotent && self.may_fail_over(log) => {
                        failure = Some(error)
                    }
                    // It would claim that nothing was written.
                    Err(full @ LogError::Full(_)) => return Err(failure.unwrap_or(full)),
                    done => return done,
                }
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
        Err(failure.unwrap_or(LogError::Moving))
    }

    /// A call to a dead host would otherwise wait until it times out.
    async fn replaced(&self, log: StreamLog) {
        let mut catalog = self.catalog.clone();
        let is_replaced =
            |state: &Arc<State>| state.table(self.table).and_then(|table| table.stream().log()) != Some(log);
        if catalog.wait_for(is_replaced).await.is_err() {
            std::future::pending::<()>().await;
        }
        tokio::time::sleep(OLD_HOST_TIMEOUT).await;
    }

    fn may_fail_over(&self, log: StreamLog) -> bool {
        self.location() != Some(log) || !self.catalog.borrow().log_followers(self.table).nodes.is_empty()
    }
}

fn unavailable(error: impl ToString) -> StreamError {
    StreamError::Unavailable(error.to_string())
}

impl Stream for LogClient {
    fn describe(&self) -> Result<Topic> {
        Ok(Topic { id: TOPIC_ID.to_owned(), partitions: 1 })
    }

    fn offset(&self, _: u32, at: StartOffset) -> Result<u64> {
        // The log is created after the table's partition, at that partition's offset.
        if self.location().is_none() {
            return Ok(0);
        }
        let time_ms = start_time_ms(at).unwrap_or(if at == StartOffset::Smallest { i64::MIN } else { i64::MAX });
        Ok(self.runtime.block_on(self.call(Call::Offset { time_ms }, &[], READ_PATIENCE)).map_err(unavailable)?.0)
    }

    fn reader(&self, _: u32, offset: u64, topic_id: &str) -> Result<Box<dyn PartitionReader>> {
        if !["", TOPIC_ID].contains(&topic_id) {
            return Err(StreamError::TopicRecreated { expected: topic_id.to_owned(), found: TOPIC_ID.to_owned() });
        }
        Ok(Box::new(Reader {
            client: self.clone(),
            offset,
            end: offset,
            frames: Bytes::new(),
            lines: Bytes::new(),
            time_ms: 0,
            long_poll: None,
            has_responded: false,
        }))
    }
}

struct Reader {
    client: LogClient,
    offset: u64,
    end: u64,
    /// Fetched, and not opened yet.
    frames: Bytes,
    /// The rest of the open frame, from `offset` on.
    lines: Bytes,
    time_ms: i64,
    long_poll: Option<JoinHandle<Result<(u64, Bytes)>>>,
    has_responded: bool,
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.cancel_long_poll();
    }
}

impl Reader {
    /// The end of the log, and the frames from the current offset on.
    fn fetch(&self, wait: Duration) -> impl Future<Output = Result<(u64, Bytes)>> + use<> {
        let (client, offset) = (self.client.clone(), self.offset);
        async move {
            let read = Call::Read { offset, wait_ms: wait.as_millis() as u64 };
            client.call(read, &[], READ_PATIENCE).await.map_err(|error| match error {
                LogError::OutOfRange { oldest, .. } if offset < oldest => StreamError::OffsetExpired { offset, oldest },
                LogError::OutOfRange { end, .. } => StreamError::Truncated { offset, end },
                other => unavailable(other),
            })
        }
    }

    fn cancel_long_poll(&mut self) {
        if let Some(task) = self.long_poll.take() {
            task.abort();
        }
    }

    fn is_drained(&self) -> bool {
        self.frames.is_empty() && self.lines.is_empty()
    }

    fn open_frame(&mut self) -> bool {
        let frames = std::mem::take(&mut self.frames);
        let mut rest = &frames[..];
        let Some((header, mut lines)) = frame::next(&mut rest) else { return false };
        for _ in header.offset..self.offset {
            frame::next_line(&mut lines);
        }
        (self.frames, self.lines) = (frames.slice_ref(rest), frames.slice_ref(lines.trim_ascii()));
        self.time_ms = header.time_ms;
        true
    }

    fn take_messages(&mut self, limit: usize) -> Messages {
        let mut messages = Messages::new(0, self.offset);
        while messages.len() < limit && messages.bytes() < BATCH_BYTES && (!self.lines.is_empty() || self.open_frame())
        {
            let mut rest = &self.lines[..];
            let value = frame::next_line(&mut rest);
            messages.push(Message { offset: self.offset, timestamp_ms: self.time_ms, key: None, value });
            let used = self.lines.len() - rest.len();
            self.lines.advance(used);
            self.offset += 1;
        }
        messages.end_offset = self.end;
        messages
    }
}

impl PartitionReader for Reader {
    fn poll(&mut self, limit: usize, wait: Duration) -> Result<Messages> {
        self.cancel_long_poll();
        if self.is_drained() {
            (self.end, self.frames) = self.client.runtime.block_on(self.fetch(wait))?;
        }
        Ok(self.take_messages(limit))
    }

    fn try_poll(&mut self, limit: usize, waker: &Waker) -> Result<Option<Messages>> {
        if self.is_drained() {
            // The first response must not wait, because it tells a restarted replica that it has all rows.
            let wait = if self.has_responded { LONG_POLL } else { Duration::ZERO };
            let mut task = self.long_poll.take().unwrap_or_else(|| self.client.runtime.spawn(self.fetch(wait)));
            let Poll::Ready(response) = task.poll_unpin(&mut Context::from_waker(waker)) else {
                self.long_poll = Some(task);
                return Ok(None);
            };
            (self.end, self.frames) = response.map_err(unavailable)??;
            self.has_responded = true;
            // The next call starts the next long poll.
            waker.wake_by_ref();
        }
        Ok(Some(self.take_messages(limit)))
    }
}
