//! Reads the file tail. Tails from Hive 0.11 and 0.12 lack fields that `orc-rust` requires, so it gets a completed copy.

use std::io::{self, Read};

use orc_rust::compression::Decompressor;
use orc_rust::proto::{Footer, PostScript, r#type::Kind};
use orc_rust::reader::ChunkReader;
use orc_rust::reader::metadata::{FileMetadata, read_metadata};
use prost_orc::Message;

use super::Bytes;
use crate::error::{Error, Result};
use crate::guard::guarded;

/// The precision and scale for decimals that declare none.
const DEFAULT_DECIMAL: (u32, u32) = (38, 10);

pub(super) fn read(bytes: &Bytes, file: &str) -> Result<FileMetadata> {
    let Some((postscript, footer)) = split(bytes) else {
        let reason = "not a readable ORC file: its end is missing (cut short?), or it is of another format";
        return Err(Error::file(file, reason));
    };
    let format = if postscript.metadata_length.is_none() { "ORC 0.11" } else { "ORC" };
    guarded(file, format, || {
        let metadata = parse(&postscript, &footer)?;
        let mut plain = Vec::new();
        Decompressor::new(footer, metadata.compression(), Vec::new()).read_to_end(&mut plain)?;
        let mut footer = Footer::decode(plain.as_slice())?;
        let mut unbounded =
            footer.types.iter_mut().filter(|t| t.kind() == Kind::Decimal && t.precision() == 0).peekable();
        if unbounded.peek().is_none() {
            return Ok(metadata);
        }
        unbounded.for_each(|t| (t.precision, t.scale) = (Some(DEFAULT_DECIMAL.0), Some(DEFAULT_DECIMAL.1)));
        let mut footer = footer.encode_to_vec();
        if metadata.compression().is_some() {
            // A chunk's three-byte header holds its length and a bit for "stored uncompressed".
            let stored = |chunk: &[u8]| [&(chunk.len() * 2 + 1).to_le_bytes()[..3], chunk].concat();
            footer = footer.chunks(64).flat_map(stored).collect();
        }
        parse(&postscript, &footer)
    })
}

/// The postscript and the footer's bytes.
fn split(bytes: &Bytes) -> Option<(PostScript, bytes::Bytes)> {
    let length = u64::from(bytes.get_bytes(bytes.length - 1, 1).ok()?[0]);
    let start = bytes.length.checked_sub(length + 1)?;
    let postscript = PostScript::decode(bytes.get_bytes(start, length).ok()?).ok()?;
    // The oldest files have the magic only at their start.
    if postscript.magic() != "ORC" && bytes.get_bytes(0, 3).ok()? != "ORC" {
        return None;
    }
    let length = postscript.footer_length?;
    Some((postscript, bytes.get_bytes(start.checked_sub(length)?, length).ok()?))
}

/// Leaves out the stripe statistics, which loading does not use.
fn parse(postscript: &PostScript, footer: &[u8]) -> io::Result<FileMetadata> {
    let postscript =
        PostScript { footer_length: Some(footer.len() as u64), metadata_length: Some(0), ..postscript.clone() };
    let postscript = postscript.encode_to_vec();
    let length = u8::try_from(postscript.len()).map_err(io::Error::other)?;
    read_metadata(&mut bytes::Bytes::from([footer, &postscript, &[length]].concat())).map_err(io::Error::other)
}
