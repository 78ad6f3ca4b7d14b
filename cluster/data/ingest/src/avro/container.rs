//! The file around the rows: a header with the schema, then blocks of rows, each packed alone.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use serde_json::Value as Json;

use super::bytes::Bytes;
use super::codec::Codec;
use super::schema::Rows;
use crate::error::{Error, Result, Shown};
use crate::guard::guarded;
use crate::source::{Input, Source};

/// The longest header and the longest block, in bytes as they are in the file.
const HEADER_MAX: usize = 64 << 20;
const BLOCK_MAX: usize = 1 << 30;

pub(super) struct Container {
    input: Input,
    name: String,
    schema: Json,
    packing: Codec,
    /// Stands behind the header and every block.
    mark: [u8; 16],
    blocks: u64,
}

/// Rows as they are encoded.
pub(super) struct Block {
    pub(super) rows: u64,
    pub(super) bytes: Vec<u8>,
}

impl Container {
    pub(super) fn open(source: &Source, consumed: &Arc<AtomicU64>) -> Result<Self> {
        let name = source.name.clone();
        let mut input = source.open(consumed)?;
        let bad = |reason: &str| Error::file(&name, format!("not a readable Avro file: {reason}"));
        let cut = || bad("it ends inside its header");
        if read(&mut input, 4)? != b"Obj\x01" {
            return Err(bad("it does not begin as an Avro object container does"));
        }
        let mut metadata = HashMap::new();
        let mut left = HEADER_MAX;
        loop {
            let mut count = long(&mut input)?.ok_or_else(cut)?;
            if count < 0 {
                long(&mut input)?.ok_or_else(cut)?;
                count = count.saturating_neg();
            }
            if count == 0 {
                break;
            }
            for _ in 0..count {
                let mut text = || -> Result<Vec<u8>> {
                    let length = long(&mut input)?.ok_or_else(cut)?;
                    let length = usize::try_from(length).ok().filter(|n| *n <= left);
                    let length = length.ok_or_else(|| bad("its header is longer than 64 MiB, or damaged"))?;
                    left -= length;
                    let text = read(&mut input, length)?;
                    if text.len() == length { Ok(text) } else { Err(cut()) }
                };
                let key = text()?;
                metadata.insert(key, text()?);
            }
        }
        let mark = read(&mut input, 16)?.try_into().map_err(|_| cut())?;
        let schema = metadata.get(b"avro.schema".as_slice()).ok_or_else(|| bad("its header has no schema"))?;
        let schema =
            serde_json::from_slice(schema).map_err(|e| bad(&format!("the schema in its header is not JSON: {e}")))?;
        let packing = match metadata.get(b"avro.codec".as_slice()).map(Vec::as_slice) {
            None => Codec::Null,
            Some(codec) => Codec::named(codec)
                .ok_or_else(|| bad(&format!("its codec {} is none of {}", Shown(codec), Codec::NAMES)))?,
        };
        Ok(Self { input, name, schema, packing, mark, blocks: 0 })
    }

    /// What the rows are made of.
    pub(super) fn rows(&self) -> Result<Rows> {
        Rows::new(&self.schema).map_err(|reason| Error::file(&self.name, format!("its Avro schema: {reason}")))
    }

    /// The next block that has rows; `None` at the end of the file.
    pub(super) fn next(&mut self) -> Result<Option<Block>> {
        loop {
            let number = self.blocks + 1;
            let bad = |reason: &str| Error::file(&self.name, format!("Avro block {number}: {reason}"));
            let cut = || bad("the file ends inside it");
            let Some(rows) = long(&mut self.input)? else { return Ok(None) };
            let length = long(&mut self.input)?.ok_or_else(cut)?;
            let rows = u64::try_from(rows).map_err(|_| bad("its number of rows is negative"))?;
            let length = usize::try_from(length)
                .ok()
                .filter(|n| *n <= BLOCK_MAX)
                .ok_or_else(|| bad(&format!("it claims {length} bytes, and the most is {BLOCK_MAX}")))?;
            let mut bytes = read(&mut self.input, length)?;
            let mark = read(&mut self.input, 16)?;
            if bytes.len() < length || mark.len() < 16 {
                return Err(cut());
            }
            if mark != self.mark {
                return Err(bad("the mark behind it is not the file's: the file is damaged"));
            }
            self.blocks = number;
            if rows == 0 {
                continue;
            }
            bytes = guarded(&self.name, "Avro", || self.packing.decompress(bytes))?;
            // Rows of nothing but nulls take no bytes, and a number alone must not make them endless.
            const EMPTY_ROWS_MAX: u64 = 1 << 20;
            if rows > (bytes.len() as u64).max(EMPTY_ROWS_MAX) {
                return Err(bad(&format!("it claims {rows} rows in {} bytes", bytes.len())));
            }
            return Ok(Some(Block { rows, bytes }));
        }
    }

    /// The digest of the file's bytes, once all have been read.
    pub(super) fn digest(&self) -> u64 {
        self.input.digest()
    }
}

/// Up to `n` bytes, fewer at the end of the file. Memory grows with what is there, not with what is claimed.
fn read(input: &mut Input, n: usize) -> Result<Vec<u8>> {
    const STEP: usize = 1 << 20;
    let mut out = Vec::new();
    while out.len() < n {
        let have = out.len();
        out.resize(n.min(have + STEP), 0);
        let mut end = have;
        while end < out.len() {
            let got = input.read(&mut out[end..])?;
            if got == 0 {
                out.truncate(end);
                return Ok(out);
            }
            end += got;
        }
    }
    Ok(out)
}

/// A number; `None` where the file ends in front of it or inside.
fn long(input: &mut Input) -> Result<Option<i64>> {
    let mut bytes = Vec::with_capacity(10);
    loop {
        let byte = read(input, 1)?;
        match byte.first() {
            Some(&byte) => bytes.push(byte),
            // A number of which a part is there: the caller's next read finds the end, so it is no clean one.
            None if !bytes.is_empty() => {
                return Err(Error::file(input.name(), "the file ends inside a number: it is cut short"));
            }
            None => return Ok(None),
        }
        if bytes.last().is_some_and(|b| b & 0x80 == 0) || bytes.len() == 10 {
            let number = Bytes(&bytes).long().map_err(|e| Error::file(input.name(), e))?;
            return Ok(Some(number));
        }
    }
}
