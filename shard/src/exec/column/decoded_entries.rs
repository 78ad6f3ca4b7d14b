//! A query's cache of a front-coded dictionary's entries, for scans that look up a value in most rows.
//!
//! A lookup in the stored form decodes up to a whole restart interval. Chunks are decoded only as fast as such lookups
//! would have paid for them, so a query that needs few values loses little.

use crate::memory::Budget;
use segfmt::{Dictionary, ScalarRef};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

const CHUNK_ENTRIES: u32 = 256;
const CHUNK_BYTES_MAX: usize = 256 << 10;
/// Lookups that cost about as much as decoding one chunk.
const CHUNK_COST: usize = 24;
/// Nothing is cached before there was a lookup for one in this many entries.
const WARM_UP: usize = 64;
/// Nothing more is cached once the query uses this fraction of its memory.
const MEMORY_FRACTION: u64 = 4;

#[derive(Debug)]
struct Chunk {
    offsets: Box<[u32]>,
    bytes: Box<[u8]>,
}

#[derive(Debug)]
pub(crate) struct DecodedEntries {
    chunks: OnceLock<Box<[OnceLock<Chunk>]>>,
    lookups: AtomicUsize,
    budget: Arc<Budget>,
}

impl DecodedEntries {
    pub fn new(budget: Arc<Budget>) -> DecodedEntries {
        DecodedEntries { chunks: OnceLock::new(), lookups: AtomicUsize::new(0), budget }
    }

    /// The entries that are cached by now. Empty while the cache is not in use.
    pub fn get(&self, dictionary: &Dictionary<'_>, ids: &[u32]) -> segfmt::Result<Vec<Option<&[u8]>>> {
        let entries = dictionary.len();
        if self.lookups.fetch_add(ids.len(), Ordering::Relaxed) < entries as usize / WARM_UP {
            return Ok(Vec::new());
        }
        let chunks =
            self.chunks.get_or_init(|| (0..entries.div_ceil(CHUNK_ENTRIES)).map(|_| OnceLock::new()).collect());
        let (mut found, mut misses) = (Vec::with_capacity(ids.len()), 0usize);
        for id in ids {
            let (number, at) = (id / CHUNK_ENTRIES, (id % CHUNK_ENTRIES) as usize);
            let chunk = chunks.get(number as usize);
            if let Some(chunk) = chunk.filter(|chunk| chunk.get().is_none()) {
                misses += 1;
                if misses.is_multiple_of(CHUNK_COST) && self.budget.used() < self.budget.limit() / MEMORY_FRACTION {
                    // Another worker may have been first.
                    let _ = chunk.set(decode(dictionary, number)?);
                }
            }
            found.push(chunk.and_then(OnceLock::get).and_then(|chunk| {
                let end = *chunk.offsets.get(at + 1)?;
                Some(&chunk.bytes[chunk.offsets[at] as usize..end as usize])
            }));
        }
        Ok(found)
    }
}

/// Keeps the entries that fit [`CHUNK_BYTES_MAX`]. The others are looked up in the stored form.
fn decode(dictionary: &Dictionary<'_>, number: u32) -> segfmt::Result<Chunk> {
    let first = number * CHUNK_ENTRIES;
    let (mut offsets, mut bytes, mut total) = (Vec::with_capacity(CHUNK_ENTRIES as usize + 1), Vec::new(), 0);
    offsets.push(0);
    dictionary.for_each(first..dictionary.len().min(first.saturating_add(CHUNK_ENTRIES)), |_, value| {
        let ScalarRef::Bytes(value) = value else { return };
        total += value.len();
        if total <= CHUNK_BYTES_MAX {
            if bytes.is_empty() {
                bytes.reserve((value.len() * (CHUNK_ENTRIES as usize + 64)).min(CHUNK_BYTES_MAX));
            }
            bytes.extend_from_slice(value);
            offsets.push(total as u32);
        }
    })?;
    Ok(Chunk { offsets: offsets.into(), bytes: bytes.into() })
}
