//! Reads a response.

use crate::error::{Error, invalid};
use crate::protocol::frame;
use crate::protocol::message::Summary;
use arrow_array::RecordBatch;
use arrow_buffer::Buffer;
use arrow_ipc::reader::StreamDecoder;
use arrow_schema::SchemaRef;
use quinn::RecvStream;

/// A result that arrives as fast as it is read. Check [`Summary::partial_result`] at the end.
#[derive(Debug)]
pub struct Rows {
    stream: RecvStream,
    decoder: StreamDecoder,
    undecoded: Buffer,
    /// Decoded along with the schema.
    first: Option<RecordBatch>,
    summary: Option<Summary>,
}

impl Rows {
    pub(crate) async fn open(stream: RecvStream) -> Result<Rows, Error> {
        let undecoded = Buffer::from_vec(Vec::<u8>::new());
        let mut rows = Rows { stream, decoder: StreamDecoder::new(), undecoded, first: None, summary: None };
        rows.first = rows.next_batch().await?;
        rows.decoder.schema().ok_or_else(|| invalid("the result has no schema"))?;
        Ok(rows)
    }

    /// Each field has its SQL type in the metadata key `gamay.type`.
    pub fn schema(&self) -> SchemaRef {
        self.decoder.schema().expect("checked when the result was opened")
    }

    /// `None` after the last batch. If this fails or its future is dropped, drop the `Rows` too.
    pub async fn next_batch(&mut self) -> Result<Option<RecordBatch>, Error> {
        while self.first.is_none() && self.summary.is_none() {
            if let Some(batch) = self.decoder.decode(&mut self.undecoded).map_err(invalid)? {
                return Ok(Some(batch));
            }
            let (kind, payload) = read_frame(&mut self.stream, &[frame::DATA, frame::DONE]).await?;
            if kind == frame::DATA {
                self.undecoded = Buffer::from_vec(payload);
            } else {
                self.decoder.finish().map_err(invalid)?;
                let json = String::from_utf8(payload).map_err(invalid)?;
                let summary: Summary = serde_json::from_str(&json).map_err(invalid)?;
                self.summary = Some(Summary { json, ..summary });
            }
        }
        Ok(self.first.take())
    }

    /// Skips any unread batches and returns the statistics.
    pub async fn finish(mut self) -> Result<Summary, Error> {
        while self.next_batch().await?.is_some() {}
        Ok(self.summary.expect("the batches end with the summary"))
    }
}

/// Reads a frame of an `expected` type. ERROR becomes [`Error::Refused`].
pub(crate) async fn read_frame(stream: &mut RecvStream, expected: &[u8]) -> Result<(u8, Vec<u8>), Error> {
    let (kind, length) = frame::read_header(stream).await?;
    if length > frame::PAYLOAD_MAX || !(kind == frame::ERROR || expected.contains(&kind)) {
        return Err(invalid(format!("unexpected frame of type {kind:#04x} and {length} bytes")));
    }
    let payload = frame::read_payload(stream, length).await?;
    if kind == frame::ERROR {
        return Err(Error::Refused(serde_json::from_slice(&payload).map_err(invalid)?));
    }
    if kind != frame::DATA {
        // Dropping a stream before its end would cost a STOP_SENDING packet.
        let _ = stream.read(&mut [0]).await;
    }
    Ok((kind, payload))
}
