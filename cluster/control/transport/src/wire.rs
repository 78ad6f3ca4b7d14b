//! One call on one bidirectional QUIC stream.
//!
//! A frame is a kind byte, a big-endian `u32` length and a body. The caller sends `CALL` (the timeout in microseconds as a
//! big-endian `u64`, 0 for none, then the method name) and one `DATA`. The response is any number of `DATA`, then `END` or
//! `ERROR` (JSON). `END` is explicit so that an aborted handler cannot pass for a complete response.

use bytes::{Buf, BufMut, Bytes};
use cluster_base::rpc::{FRAME_BYTES_MAX, RpcError, from_json};
use quinn::{Connection, ConnectionError, ReadError, ReadExactError, RecvStream, SendStream, VarInt, WriteError};
use std::time::{Duration, Instant};

pub(crate) const CALL: u8 = 1;
pub(crate) const DATA: u8 = 2;
pub(crate) const END: u8 = 3;
pub(crate) const ERROR: u8 = 4;
const CALL_BYTES_MAX: usize = 256;

/// Codes with which a connection is closed.
pub(crate) const CLOSED: VarInt = VarInt::from_u32(0);
pub(crate) const REFUSED: VarInt = VarInt::from_u32(1);

fn header(kind: u8, length: usize) -> Vec<u8> {
    let mut header = vec![kind];
    header.put_u32(u32::try_from(length).expect("callers check the frame size"));
    header
}

pub(crate) fn check_size(length: usize, limit: usize) -> Result<(), RpcError> {
    if length > limit {
        return Err(RpcError::Refused(format!("a frame of {length} bytes is larger than {limit} bytes")));
    }
    Ok(())
}

pub(crate) async fn write_frame(send: &mut SendStream, kind: u8, body: Bytes) -> Result<(), RpcError> {
    check_size(body.len(), FRAME_BYTES_MAX)?;
    send.write_all_chunks(&mut [header(kind, body.len()).into(), body]).await.map_err(write_error)
}

/// Sends a request and returns the stream of its response.
pub(crate) async fn send_request(
    connection: &Connection,
    method: &str,
    body: Bytes,
    deadline: Option<Instant>,
) -> Result<RecvStream, RpcError> {
    check_size(body.len(), FRAME_BYTES_MAX)?;
    let (mut send, receive) = connection.open_bi().await.map_err(connection_error)?;
    let micros = deadline.map_or(0, |at| at.saturating_duration_since(Instant::now()).as_micros().max(1));
    let mut head = header(CALL, 8 + method.len());
    head.put_u64(u64::try_from(micros).unwrap_or(u64::MAX));
    head.put_slice(method.as_bytes());
    head.extend(header(DATA, body.len()));
    match send.write_all_chunks(&mut [head.into(), body]).await {
        // A peer that refuses a call stops reading it, and its response says why.
        Ok(()) | Err(WriteError::Stopped(_)) => Ok(receive),
        Err(error) => Err(write_error(error)),
    }
}

/// A request up to its body, so that it can be refused before the body is buffered.
pub(crate) struct RequestHead {
    pub method: String,
    pub deadline: Option<Instant>,
    pub body_bytes: usize,
}

pub(crate) async fn read_request_head(receive: &mut RecvStream) -> Result<RequestHead, RpcError> {
    let (_, length) = read_header(receive, &[CALL], CALL_BYTES_MAX).await?;
    let mut call = read_body(receive, length).await?;
    let micros = call.try_get_u64().map_err(|_| RpcError::Refused("malformed call frame".to_owned()))?;
    let deadline = Instant::now().checked_add(Duration::from_micros(micros)).filter(|_| micros > 0);
    let (_, body_bytes) = read_header(receive, &[DATA], FRAME_BYTES_MAX).await?;
    Ok(RequestHead { method: String::from_utf8_lossy(&call).into_owned(), deadline, body_bytes })
}

/// The next response frame, or `None` after the last.
pub(crate) async fn read_response(receive: &mut RecvStream) -> Result<Option<Bytes>, RpcError> {
    let (kind, length) = read_header(receive, &[DATA, END, ERROR], FRAME_BYTES_MAX).await?;
    let body = read_body(receive, length).await?;
    match kind {
        DATA => Ok(Some(body)),
        END => Ok(None),
        _ => Err(from_json(&body)?),
    }
}

async fn read_header(receive: &mut RecvStream, expected: &[u8], limit: usize) -> Result<(u8, usize), RpcError> {
    let mut header = [0; 5];
    receive.read_exact(&mut header).await.map_err(read_error)?;
    parse_header(header, expected, limit)
}

pub(crate) fn parse_header(header: [u8; 5], expected: &[u8], limit: usize) -> Result<(u8, usize), RpcError> {
    let [kind, length @ ..] = header;
    if !expected.contains(&kind) {
        return Err(RpcError::Refused(format!("unknown or unexpected frame kind {kind}")));
    }
    let length = u32::from_be_bytes(length) as usize;
    check_size(length, limit)?;
    Ok((kind, length))
}

pub(crate) async fn read_body(receive: &mut RecvStream, length: usize) -> Result<Bytes, RpcError> {
    let mut body = vec![0; length];
    receive.read_exact(&mut body).await.map_err(read_error)?;
    Ok(body.into())
}

fn read_error(error: ReadExactError) -> RpcError {
    match error {
        ReadExactError::ReadError(ReadError::ConnectionLost(error)) => connection_error(error),
        error => RpcError::Unreachable(error.to_string()),
    }
}

fn write_error(error: WriteError) -> RpcError {
    match error {
        WriteError::ConnectionLost(error) => connection_error(error),
        error => RpcError::Unreachable(error.to_string()),
    }
}

pub(crate) fn connection_error(error: ConnectionError) -> RpcError {
    let code: u64 = match &error {
        ConnectionError::ApplicationClosed(close) if close.error_code == REFUSED => {
            return RpcError::Refused(String::from_utf8_lossy(&close.reason).into_owned());
        }
        ConnectionError::TransportError(error) => error.code.into(),
        ConnectionError::ConnectionClosed(close) => close.error_code.into(),
        _ => 0,
    };
    // QUIC reserves this range for TLS alerts.
    if (0x100..0x200).contains(&code) {
        return RpcError::Refused(format!("{error}; both nodes need a valid certificate of the same cluster"));
    }
    RpcError::Unreachable(error.to_string())
}
