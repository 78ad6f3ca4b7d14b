//! Reads the one frame of a request, within limits of size and time.

use cluster_client::protocol::frame;
use cluster_client::{ErrorKind, Refusal};
use quinn::RecvStream;
use serde::de::DeserializeOwned;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const READ_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECTION_MIB_MAX: usize = 16;
/// Not charged, so that a full connection can still close statements.
const FREE_BYTES: usize = 256;

/// The bytes that a connection's running requests and prepared statements may hold.
pub(super) struct Budget(Arc<Semaphore>);

impl Budget {
    pub fn new() -> Budget {
        Budget(Arc::new(Semaphore::new(CONNECTION_MIB_MAX << 20)))
    }

    pub fn reserve(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Refusal> {
        let charged = u32::try_from(bytes.saturating_sub(FREE_BYTES)).unwrap_or(u32::MAX);
        self.0.clone().try_acquire_many_owned(charged).map_err(|_| {
            let message = format!(
                "a connection holds at most {CONNECTION_MIB_MAX} MiB of requests; close statements or wait for queries"
            );
            Refusal::new(ErrorKind::LimitExceeded, message)
        })
    }
}

pub(super) struct Request {
    pub kind: u8,
    pub reservation: OwnedSemaphorePermit,
    payload: Vec<u8>,
}

impl Request {
    pub fn parse<T: DeserializeOwned>(&self) -> Result<T, Refusal> {
        serde_json::from_slice(&self.payload).map_err(malformed)
    }
}

pub(super) fn malformed(reason: impl Display) -> Refusal {
    Refusal::new(ErrorKind::Malformed, format!("malformed request: {reason}"))
}

pub(super) async fn read(mut stream: RecvStream, bytes_max: usize, budget: &Budget) -> Result<Request, Refusal> {
    let truncated = |_: std::io::Error| malformed("the frame is truncated");
    let reading = async {
        let (kind, length) = frame::read_header(&mut stream).await.map_err(truncated)?;
        if !(frame::HELLO..=frame::CLOSE).contains(&kind) {
            return Err(Refusal::new(ErrorKind::UnknownFrame, format!("frame type {kind:#04x} is not a request")));
        }
        if length > bytes_max {
            let message = format!("the frame has {length} bytes; the limit is {bytes_max}");
            return Err(Refusal::new(ErrorKind::FrameTooLarge, message));
        }
        let reservation = budget.reserve(length)?;
        let payload = frame::read_payload(&mut stream, length).await.map_err(truncated)?;
        // Not `read_to_end`: it switches to unordered reads, where quinn delivers retransmitted bytes a second time.
        if !matches!(stream.read(&mut [0]).await, Ok(None)) {
            return Err(malformed("the stream must end after one frame"));
        }
        Ok(Request { kind, reservation, payload })
    };
    let read = tokio::time::timeout(READ_TIMEOUT, reading).await;
    read.map_err(|_| malformed(format!("send one frame and finish the stream within {READ_TIMEOUT:?}")))?
}
