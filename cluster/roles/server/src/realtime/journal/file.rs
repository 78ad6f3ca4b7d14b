//! One journal file: a header, then entries with consecutive offset ranges.
//!
//! ```text
//!   file   = MAGIC frame(header as JSON) frame(entry)*
//!   frame  = length:u32 check:u32 checksum:u64 payload
//!   entry  = start:u64 end:u64 time:i64 leader_epoch:i32 runs:u32 (offset:u64 rows:u32)* [Arrow batch]
//! ```
//!
//! Numbers are little-endian. `check` covers the length, so that a damaged length cannot pass for an interrupted write.

use arrow_array::RecordBatch;
use arrow_select::concat::concat_batches;
use bytes::{Buf, BufMut};
use cluster_base::rpc::{from_json, to_json};
use cluster_catalog::realtime::ReadOffset;
use serde::{Deserialize, Serialize};
use shard_plan::wire;
use std::io;
use xxhash_rust::xxh3::xxh3_64;

/// The last byte is the format version.
const MAGIC: &[u8; 4] = b"\xffGJ1";
const FRAME_HEADER_BYTES: usize = 16;

/// What all entries of a file share.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(in crate::realtime) struct Header {
    /// The segment that was open, and the offset of the first entry.
    pub start: ReadOffset,
    pub topic_id: Option<String>,
    /// The versions of the schema and the table config that decoded the rows.
    pub versions: (u64, u64),
    /// After a catalog recovery, the segments of earlier epochs may never have existed.
    #[serde(default)]
    pub recovery_epoch: u64,
}

/// The decoded rows of a range of messages, before upsert or dedup.
#[derive(Debug, Clone, PartialEq)]
pub(in crate::realtime) struct Entry {
    pub start: u64,
    /// Exclusive.
    pub end: u64,
    pub last_message_ms: Option<i64>,
    /// Of the message before `end`.
    pub leader_epoch: Option<i32>,
    /// The offset of each row.
    pub offsets: Vec<u64>,
    /// `None` if the messages gave no rows.
    pub rows: Option<RecordBatch>,
}

/// A file's valid frames, with the entries still encoded.
pub(in crate::realtime) struct Contents<'a> {
    pub header: Header,
    entries: Vec<&'a [u8]>,
    /// A frame is invalid, rather than cut short.
    pub is_damaged: bool,
}

pub(super) fn encode_header(header: &Header) -> Vec<u8> {
    let mut out = MAGIC.to_vec();
    put_frame(&mut out, &to_json(header));
    out
}

impl Entry {
    pub(super) fn encode(&self, out: &mut Vec<u8>) -> io::Result<()> {
        let runs: Vec<_> = self.offsets.chunk_by(|previous, next| previous + 1 == *next).collect();
        let start = out.len();
        // The payload is written in place, and its header afterwards.
        out.resize(start + FRAME_HEADER_BYTES, 0);
        let payload = &mut *out;
        payload.put_u64_le(self.start);
        payload.put_u64_le(self.end);
        payload.put_i64_le(self.last_message_ms.unwrap_or(-1));
        payload.put_i32_le(self.leader_epoch.unwrap_or(-1));
        payload.put_u32_le(runs.len() as u32);
        for run in runs {
            payload.put_u64_le(run[0]);
            payload.put_u32_le(run.len() as u32);
        }
        if let Some(rows) = &self.rows {
            let encoded = wire::encode_batches(rows.schema_ref(), std::slice::from_ref(rows));
            payload.put_slice(&encoded.map_err(io::Error::other)?);
        }
        let (header, payload) = out[start..].split_at_mut(FRAME_HEADER_BYTES);
        put_frame_header(header, payload);
        Ok(())
    }

    fn decode(mut payload: &[u8]) -> io::Result<Entry> {
        let (start, end) = (payload.try_get_u64_le()?, payload.try_get_u64_le()?);
        let last_message_ms = Some(payload.try_get_i64_le()?).filter(|ms| *ms >= 0);
        let leader_epoch = Some(payload.try_get_i32_le()?).filter(|epoch| *epoch >= 0);
        let mut runs = Vec::new();
        for _ in 0..payload.try_get_u32_le()? {
            let first = payload.try_get_u64_le()?;
            runs.push(first..first.saturating_add(payload.try_get_u32_le()?.into()));
        }

        let mut rows = None;
        if !payload.is_empty() {
            rows = wire::decode_batches(payload, payload.len()).map_err(io::Error::other)?.pop();
        }
        let count: u64 = runs.iter().map(|run| run.end - run.start).sum();
        if count != rows.as_ref().map_or(0, RecordBatch::num_rows) as u64 {
            return Err(io::Error::other("the rows do not match their offsets"));
        }
        Ok(Entry { start, end, last_message_ms, leader_epoch, offsets: runs.into_iter().flatten().collect(), rows })
    }
}

impl<'a> Contents<'a> {
    /// `Ok(None)` if the file ends before its first entry does.
    pub fn parse(bytes: &'a [u8]) -> io::Result<Option<Contents<'a>>> {
        let Some((magic, mut rest)) = bytes.split_first_chunk::<4>() else { return Ok(None) };
        if magic != MAGIC {
            return Err(io::Error::other("it is damaged, or from a newer version"));
        }
        let Some(header) = next_frame(&mut rest)? else { return Ok(None) };
        let header = from_json(header).map_err(io::Error::other)?;
        let mut contents = Contents { header, entries: Vec::new(), is_damaged: false };
        loop {
            match next_frame(&mut rest) {
                Ok(Some(entry)) if entry.len() >= 16 => contents.entries.push(entry),
                Ok(None) => break,
                Err(error) if contents.entries.is_empty() => return Err(error),
                Ok(Some(_)) | Err(_) => {
                    contents.is_damaged = true;
                    break;
                }
            }
        }
        Ok(Some(contents).filter(|contents| !contents.entries.is_empty()))
    }

    pub fn entry_count(&self) -> usize {
        self.entries.len()
    }

    pub fn end(&self) -> u64 {
        self.entries.last().map_or(self.header.start.offset, |entry| end_of(entry))
    }

    /// The same file without the entries that end at or before `offset`.
    pub fn encode_from(&self, offset: u64) -> Vec<u8> {
        let mut out = encode_header(&self.header);
        for entry in self.entries_from(offset) {
            put_frame(&mut out, entry);
        }
        out
    }

    /// Everything from `offset` on as one entry. `None` unless the file has that offset.
    pub fn merge_from(&self, offset: u64) -> io::Result<Option<Entry>> {
        let entries = self.entries_from(offset).iter().map(|entry| Entry::decode(entry));
        let entries = entries.collect::<io::Result<Vec<_>>>()?;
        let Some(last) = entries.last().filter(|_| entries[0].start <= offset) else { return Ok(None) };

        let mut offsets: Vec<u64> = entries.iter().flat_map(|entry| &entry.offsets).copied().collect();
        let skipped = offsets.partition_point(|of_row| *of_row < offset);
        offsets.drain(..skipped);
        let batches: Vec<_> = entries.iter().filter_map(|entry| entry.rows.as_ref()).collect();
        let mut rows = None;
        if !offsets.is_empty() {
            let all = concat_batches(batches[0].schema_ref(), batches.iter().copied()).map_err(io::Error::other)?;
            rows = Some(all.slice(skipped, offsets.len()));
        }
        let last_message_ms = entries.iter().rev().find_map(|entry| entry.last_message_ms);
        Ok(Some(Entry {
            start: offset,
            end: last.end,
            last_message_ms,
            leader_epoch: last.leader_epoch,
            offsets,
            rows,
        }))
    }

    fn entries_from(&self, offset: u64) -> &[&'a [u8]] {
        &self.entries[self.entries.partition_point(|entry| end_of(entry) <= offset)..]
    }
}

fn end_of(entry: &[u8]) -> u64 {
    (&entry[8..]).get_u64_le()
}

fn length_check(length: u32) -> u32 {
    xxh3_64(&length.to_le_bytes()) as u32
}

fn put_frame_header(mut out: impl BufMut, payload: &[u8]) {
    let length = payload.len() as u32;
    out.put_u32_le(length);
    out.put_u32_le(length_check(length));
    out.put_u64_le(xxh3_64(payload));
}

fn put_frame(out: &mut Vec<u8>, payload: &[u8]) {
    put_frame_header(&mut *out, payload);
    out.put_slice(payload);
}

/// `Ok(None)` at the end of the input, also in the middle of a frame.
fn next_frame<'a>(input: &mut &'a [u8]) -> io::Result<Option<&'a [u8]>> {
    let Some((mut head, body)) = input.split_at_checked(FRAME_HEADER_BYTES) else { return Ok(None) };
    let (length, check, checksum) = (head.get_u32_le(), head.get_u32_le(), head.get_u64_le());
    if check != length_check(length) {
        return Err(io::Error::other("the length of a frame is damaged"));
    }
    let Some((payload, rest)) = body.split_at_checked(length as usize) else { return Ok(None) };
    if checksum != xxh3_64(payload) {
        return Err(io::Error::other("the checksum of a frame differs"));
    }
    *input = rest;
    Ok(Some(payload))
}
