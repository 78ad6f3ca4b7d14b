//! Writes a response at the pace at which the client reads it.

use crate::batches;
use arrow_ipc::MetadataVersion;
use arrow_ipc::writer::{IpcWriteOptions, StreamWriter};
use arrow_schema::ArrowError;
use bytes::Bytes;
use cluster_base::net::stall_deadline;
use cluster_broker::answer::AnswerRows;
use cluster_client::protocol::frame;
use cluster_client::{ErrorKind, Refusal};
use cluster_sql::SqlError;
use cluster_types::{BrokerResponse, ErrorCode, QueryException};
use quinn::{SendStream, VarInt};
use std::time::Duration;
use tokio::time::timeout;

const TOO_SLOW: VarInt = VarInt::from_u32(3);
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// Smaller batches share a frame.
const FLUSH_BYTES: usize = 64 << 10;

pub(super) enum Response {
    Frame(Vec<u8>),
    Rows(AnswerRows, Box<BrokerResponse>),
}

enum Failure {
    /// The client cancelled, disconnected or stopped reading.
    Abandoned,
    Refused(Refusal),
}

impl From<ArrowError> for Failure {
    fn from(error: ArrowError) -> Failure {
        Failure::Refused(query_error(SqlError::new(ErrorCode::Internal, format!("cannot encode the result: {error}"))))
    }
}

pub(super) fn query_error(error: SqlError) -> Refusal {
    let exception = QueryException::new(error.code, &error);
    Refusal { error_code: Some(exception.error_code), ..Refusal::new(ErrorKind::Query, exception.message) }
}

/// Writes the response and finishes the stream.
pub(super) async fn send(stream: &mut SendStream, response: Result<Response, Refusal>) {
    let mut sent = match response {
        Ok(Response::Frame(frame)) => write(stream, &mut [frame.into()]).await,
        Ok(Response::Rows(rows, statistics)) => write_rows(stream, rows, &statistics).await,
        Err(refusal) => Err(Failure::Refused(refusal)),
    };
    if let Err(Failure::Refused(refusal)) = &sent {
        sent = write(stream, &mut [frame::json(frame::ERROR, refusal).into()]).await;
    }
    if sent.is_ok() {
        let _ = stream.finish();
    }
}

/// Waits for the acknowledgement, because closing the connection discards what is still in flight.
pub(super) async fn delivered(mut stream: SendStream) {
    // A finished stream that the client then stops keeps its buffer and its stream credit until it is reset.
    let _ = match timeout(WRITE_TIMEOUT, stream.stopped()).await {
        Ok(Ok(Some(code))) => stream.reset(code),
        Ok(_) => Ok(()),
        Err(_) => stream.reset(TOO_SLOW),
    };
}

async fn write_rows(stream: &mut SendStream, rows: AnswerRows, statistics: &BrokerResponse) -> Result<(), Failure> {
    let (schema, slices) = batches::slices(&rows.columns, &|_| None, rows.batches);
    let options = IpcWriteOptions::try_new(8, false, MetadataVersion::V5)?;
    let mut encoder = StreamWriter::try_new_with_options(Vec::<u8>::new(), &schema, options)?;
    for batch in slices {
        encoder.write(&batch?)?;
        let length = encoder.get_ref().len();
        if length >= FLUSH_BYTES {
            write_frames(stream, frame::DATA, std::mem::replace(encoder.get_mut(), Vec::with_capacity(length))).await?;
            // Small queries share this thread.
            tokio::task::yield_now().await;
        }
    }
    let rest = encoder.into_inner()?;
    let mut done = Vec::new();
    statistics.write_tail(&mut done);
    // In place of the comma that follows the rows in an HTTP response.
    done[0] = b'{';
    if done.len() > frame::PAYLOAD_MAX {
        let message = "the statistics do not fit in a frame; use a shorter clientQueryId";
        return Err(Failure::Refused(Refusal::new(ErrorKind::FrameTooLarge, message)));
    }
    write_frames(stream, frame::DATA, rest).await?;
    write_frames(stream, frame::DONE, done).await
}

async fn write_frames(stream: &mut SendStream, kind: u8, bytes: Vec<u8>) -> Result<(), Failure> {
    let mut rest = Bytes::from(bytes);
    while !rest.is_empty() {
        let payload = rest.split_to(rest.len().min(frame::PAYLOAD_MAX));
        write(stream, &mut [Bytes::copy_from_slice(&frame::header(kind, payload.len())), payload]).await?;
    }
    Ok(())
}

async fn write(stream: &mut SendStream, mut chunks: &mut [Bytes]) -> Result<(), Failure> {
    while chunks.iter().any(|chunk| !chunk.is_empty()) {
        let written = tokio::select! {
            biased;
            written = stream.write_chunks(chunks) => written,
            _ = stall_deadline(WRITE_TIMEOUT) => {
                let _ = stream.reset(TOO_SLOW);
                return Err(Failure::Abandoned);
            }
        };
        let written = written.map_err(|_| Failure::Abandoned)?;
        chunks = &mut chunks[written.chunks..];
    }
    Ok(())
}
