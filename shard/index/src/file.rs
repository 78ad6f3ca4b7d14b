//! The side file: a header, the parts, and a CRC-32C of all that.
//!
//! The header is a magic number and the [`fingerprint`]. A part is its row count, its length and its bytes, padded to 8 bytes.
//! A file of another format version has another fingerprint, so it is rebuilt and never migrated.

use crate::postings::Postings;
use crate::{Matches, PartBuilder, failed, h3, json, read_section, text, timestamp, vector};
use arrow_array::ArrayRef;
use bytes::Bytes;
use segfmt::checksum::{crc32c, crc32c_append};
use segfmt::side_index::{IndexKind, SideIndexSpec};
use shard_plan::Result;
use shard_plan::search::IndexQuery;
use shard_plan::search::text::Analyzer;
use shard_plan::search::vector::Neighbours;
use std::io::Write;
use std::ops::{Range, RangeInclusive};

const MAGIC: [u8; 8] = *b"GAMAYIDX";
/// Raise it when a layout, or the terms of a value, change.
const FORMAT_VERSION: u32 = 1;
/// Version 1 rounded long numbers.
const JSON_FORMAT_VERSION: u32 = FORMAT_VERSION + 1;
/// What the stored indexes that do not depend on Unicode were written with. A newer Unicode must not rebuild them.
const FIRST_UNICODE_VERSIONS: ((u64, u64, u64), (u8, u8, u8)) = ((17, 0, 0), (17, 0, 0));

/// Identifies everything that the contents of an index depend on.
pub fn fingerprint(spec: &SideIndexSpec, segment_digest: [u8; 16]) -> u64 {
    let version = if matches!(spec.kind, IndexKind::Json(_)) { JSON_FORMAT_VERSION } else { FORMAT_VERSION };
    let is_text = matches!(spec.kind, IndexKind::Text(_));
    let unicode = if is_text { Analyzer::UNICODE_VERSIONS } else { FIRST_UNICODE_VERSIONS };
    let inputs = (version, unicode, spec, segment_digest);
    xxhash_rust::xxh3::xxh3_64(format!("{inputs:?}").as_bytes())
}

pub struct IndexWriter<'a> {
    out: &'a mut dyn Write,
    crc: u32,
    kind: &'a IndexKind,
    part: Option<Box<dyn PartBuilder>>,
    part_rows: u32,
}

impl<'a> IndexWriter<'a> {
    pub fn new(out: &'a mut dyn Write, kind: &'a IndexKind, fingerprint: u64) -> Result<IndexWriter<'a>> {
        let mut writer = IndexWriter { out, crc: 0, kind, part: None, part_rows: 0 };
        writer.write(&[MAGIC, fingerprint.to_le_bytes()].concat())?;
        Ok(writer)
    }

    /// Adds the next rows of the column.
    pub fn add(&mut self, values: &ArrayRef) -> Result<()> {
        let part: Box<dyn PartBuilder> = match (self.part.take(), self.kind) {
            (Some(part), _) => part,
            (None, IndexKind::Json(options)) => Box::new(json::Builder::new(options)?),
            (None, IndexKind::Text(options)) => Box::new(text::Builder::new(options)?),
            (None, IndexKind::Timestamp { granularity }) => Box::new(timestamp::Builder::new(granularity)?),
            (None, IndexKind::H3 { resolution }) => Box::new(h3::Builder::new(*resolution)),
            (None, IndexKind::Vector(options)) => Box::new(vector::Builder::new(*options)?),
        };
        self.part.insert(part).add(self.part_rows, values)?;
        self.part_rows += values.len() as u32;
        Ok(())
    }

    /// The memory that the current part needs.
    pub fn memory(&self) -> usize {
        self.part.as_ref().map_or(0, |part| part.memory())
    }

    /// Writes the current part, which frees its memory.
    pub fn end_part(&mut self) -> Result<()> {
        let Some(part) = self.part.take() else { return Ok(()) };
        let (rows, bytes) = (std::mem::take(&mut self.part_rows), part.finish()?);
        self.write(&[u64::from(rows), bytes.len() as u64].map(u64::to_le_bytes).concat())?;
        self.write(&bytes)?;
        self.write(&[0; 8][..bytes.len().next_multiple_of(8) - bytes.len()])
    }

    pub fn finish(mut self) -> Result<()> {
        self.end_part()?;
        self.write(&self.crc.to_le_bytes())
    }

    fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.crc = crc32c_append(self.crc, bytes);
        self.out.write_all(bytes).map_err(failed)
    }
}

enum Part {
    Json(Postings, json::Coverage),
    Text(Postings),
    Timestamp(Bytes),
    H3(Bytes),
    Vector(vector::Graph),
}

pub struct IndexReader {
    parts: Vec<(Range<u32>, Part)>,
}

impl IndexReader {
    /// Verifies the whole file, which must be aligned to 8 bytes.
    pub fn open(file: &Bytes, kind: &IndexKind, fingerprint: u64) -> Result<IndexReader> {
        let checked = file.split_last_chunk().filter(|(body, crc)| crc32c(body) == u32::from_le_bytes(**crc));
        let (body, _) = checked.ok_or_else(|| failed("the checksum does not match"))?;
        let header = [MAGIC, fingerprint.to_le_bytes()].concat();
        let mut rest = body.strip_prefix(header.as_slice()).ok_or_else(|| failed("the file holds another index"))?;
        let (mut parts, mut rows) = (Vec::new(), 0..0u32);
        while let Some((count, after)) = rest.split_first_chunk() {
            (rows, rest) = (rows.end..rows.end.saturating_add(u64::from_le_bytes(*count) as u32), after);
            let bytes = file.slice_ref(read_section(&mut rest)?);
            let part = match kind {
                IndexKind::Json(options) => Part::Json(Postings::open(&bytes)?, json::Coverage::new(options)?),
                IndexKind::Text(_) => Part::Text(Postings::open(&bytes)?),
                IndexKind::Timestamp { .. } => Part::Timestamp(bytes),
                IndexKind::H3 { .. } => Part::H3(bytes),
                IndexKind::Vector(options) => Part::Vector(vector::Graph::open(bytes, *options)?),
            };
            parts.push((rows.clone(), part));
        }
        Ok(IndexReader { parts })
    }

    /// Nearest neighbours are chosen among the rows that `is_valid` accepts. Other results may include invalid rows.
    pub fn search(&self, query: &IndexQuery, is_valid: &dyn Fn(u32) -> bool) -> Result<Matches> {
        let mismatch = || failed("the query is for another kind of index");
        if let IndexQuery::Nearest(query) = query {
            let mut neighbours = Neighbours::new(query.count);
            for (rows, part) in &self.parts {
                let Part::Vector(graph) = part else { return Err(mismatch()) };
                for (distance, row) in graph.search(query, &|row| is_valid(rows.start + row))? {
                    neighbours.push(distance.into(), rows.start + row);
                }
            }
            return Ok(Matches::exactly(neighbours.into_rows().collect()));
        }
        Matches::union(self.parts.iter().map(|(rows, part)| {
            let found = match (part, query) {
                (Part::Json(postings, coverage), IndexQuery::Json(filter)) => json::search(postings, coverage, filter),
                (Part::Text(postings), IndexQuery::Text(query)) => text::search(postings, &query.root),
                (Part::H3(bytes), IndexQuery::Spatial(query)) => h3::search(bytes, rows.len() as u32, query),
                _ => Err(mismatch()),
            };
            Ok(found?.shifted(rows.start))
        }))
    }

    /// The rows of a timestamp index in a range of milliseconds, unless they may be more than `limit`.
    pub fn search_time(&self, range: &RangeInclusive<i64>, limit: u64) -> Result<Option<Matches>> {
        let mut selections = Vec::new();
        for (rows, part) in &self.parts {
            let Part::Timestamp(bytes) = part else { return Ok(None) };
            selections.push((rows.start, timestamp::select(bytes, range)?));
        }
        if selections.iter().map(|(_, selection)| selection.rows() as u64).sum::<u64>() > limit {
            return Ok(None);
        }
        Matches::union(selections.iter().map(|(start, selection)| Ok(selection.matches().shifted(*start)))).map(Some)
    }
}
