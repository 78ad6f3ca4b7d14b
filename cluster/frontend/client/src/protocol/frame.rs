//! A frame is a type byte, a little-endian 32-bit length and a payload.

use serde::Serialize;
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt};

pub const HELLO: u8 = 0x01;
pub const QUERY: u8 = 0x02;
pub const PREPARE: u8 = 0x03;
pub const EXECUTE: u8 = 0x04;
pub const CLOSE: u8 = 0x05;
pub const WELCOME: u8 = 0x81;
pub const DATA: u8 = 0x82;
pub const DONE: u8 = 0x83;
pub const PREPARED: u8 = 0x84;
pub const CLOSED: u8 = 0x85;
pub const ERROR: u8 = 0xFF;

pub const PAYLOAD_MAX: usize = 4 << 20;

pub fn header(kind: u8, length: usize) -> [u8; 5] {
    // The receiver refuses a saturated length as too large.
    let [a, b, c, d] = u32::try_from(length).unwrap_or(u32::MAX).to_le_bytes();
    [kind, a, b, c, d]
}

pub fn json(kind: u8, message: &impl Serialize) -> Vec<u8> {
    let payload = serde_json::to_vec(message).expect("messages have only string keys");
    [&header(kind, payload.len())[..], &payload].concat()
}

/// Returns the type and the length, which the caller must check before it reads the payload.
pub async fn read_header(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<(u8, usize)> {
    let mut header = [0; 5];
    stream.read_exact(&mut header).await?;
    let [kind, length @ ..] = header;
    Ok((kind, u32::from_le_bytes(length) as usize))
}

pub async fn read_payload(stream: &mut (impl AsyncRead + Unpin), length: usize) -> io::Result<Vec<u8>> {
    let mut payload = vec![0; length];
    stream.read_exact(&mut payload).await?;
    Ok(payload)
}
