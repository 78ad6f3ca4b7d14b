//! Raw byte strings of one block, in chunks of about 64 KiB that are compressed one by one.

use super::fsst::{self, SymbolTable};
use super::{Encoding, PageHeader, SECTIONS};
use crate::buffer;
use crate::error::{Error, Result};
use std::ops::Range;

/// How chunks of raw byte strings are compressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
#[repr(u8)]
pub enum Codec {
    /// Not at all.
    PassThrough = 0,
    /// LZ4 block format: fast to read.
    #[default]
    Lz4 = 1,
    /// Zstandard, level 3: smaller.
    Zstd = 2,
}

impl Codec {
    /// The codec of that number.
    pub const fn from_code(code: u8) -> Option<Self> {
        Some(match code {
            0 => Self::PassThrough,
            1 => Self::Lz4,
            2 => Self::Zstd,
            _ => return None,
        })
    }

    /// Pinot's name: `PASS_THROUGH`, `LZ4`, `ZSTANDARD`.
    pub const fn pinot_name(self) -> &'static str {
        match self {
            Self::PassThrough => "PASS_THROUGH",
            Self::Lz4 => "LZ4",
            Self::Zstd => "ZSTANDARD",
        }
    }
}

/// A chunk is closed once it holds this many bytes of values.
const CHUNK_BYTES: usize = 64 * 1024;
/// Chunks up to this size are decompressed without a look at the ratio.
const SMALL_CHUNK: u64 = 1024 * 1024;
/// Above [`SMALL_CHUNK`] a chunk may not claim to grow more than this: the writer stores it
/// uncompressed then, and a reader can bound its memory by what it was given.
const MAX_RATIO: u64 = 4096;
const ENTRY: usize = 16;
const ZSTD_LEVEL: i32 = 3;
/// A page's `param` for FSST, in place of a codec.
const FSST: u8 = 3;
/// FSST may take this many times the bytes of LZ4: decoding single values is worth that much.
const FSST_ALLOWANCE: f64 = 1.2;
/// Smaller pages decompress quickly as a whole, and would not pay for a symbol table.
const FSST_FROM_BYTES: usize = 8 * 1024;

/// Byte strings of a page.
#[derive(Debug, Clone, Copy)]
pub struct VarPage<'a> {
    codec: Codec,
    symbols: Option<SymbolTable<'a>>,
    len: usize,
    table: &'a [u32],
    data: &'a [u8],
}

/// One decompressed chunk: values `first .. first + len()` of the page.
#[derive(Debug, Clone, Copy)]
pub struct Chunk<'b> {
    first: usize,
    offsets: &'b [u8],
    data: &'b [u8],
}

impl<'b> Chunk<'b> {
    /// Number of its first value in the page.
    pub const fn first(&self) -> usize {
        self.first
    }

    /// Number of values.
    pub const fn len(&self) -> usize {
        self.offsets.len() / 4 - 1
    }

    /// Whether there are none (never, in a checked chunk).
    pub const fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Value `i` of the chunk.
    ///
    /// # Panics
    /// When `i >= len`.
    #[inline]
    pub fn get(&self, i: usize) -> &'b [u8] {
        let start = buffer::u32_at(self.offsets, i * 4) as usize;
        let end = buffer::u32_at(self.offsets, i * 4 + 4) as usize;
        &self.data[start..end]
    }

    /// All values end to end.
    pub const fn bytes(&self) -> &'b [u8] {
        self.data
    }

    /// Where each value starts in [`Chunk::bytes`], and where the last one ends.
    pub fn offsets(&self) -> impl Iterator<Item = usize> + 'b {
        self.offsets.as_chunks::<4>().0.iter().map(|offset| u32::from_le_bytes(*offset) as usize)
    }

    /// All values.
    pub fn iter(&self) -> impl Iterator<Item = &'b [u8]> + '_ {
        (0..self.len()).map(|i| self.get(i))
    }
}

impl<'a> VarPage<'a> {
    pub(crate) fn parse(header: &PageHeader, sections: [&'a [u8]; SECTIONS]) -> Result<Self> {
        if header.encoding != Encoding::VarChunks {
            return Err(Error::corrupt(format!("{} is no encoding of byte strings", header.encoding.name())));
        }
        let (codec, symbols, data) = match Codec::from_code(header.param) {
            Some(codec) => (codec, None, sections[1]),
            None if header.param == FSST => {
                let (symbols, data) = SymbolTable::parse(sections[1])?;
                (Codec::default(), Some(symbols), data)
            }
            None => return Err(Error::corrupt(format!("unknown chunk codec {}", header.param))),
        };
        if !sections[2].len().is_multiple_of(ENTRY) {
            return Err(Error::corrupt("the chunk table has a fraction of an entry"));
        }
        let page = Self { codec, symbols, len: header.values as usize, table: buffer::cast(sections[2])?, data };
        let (mut next, mut used) = (0u64, 0u64);
        for c in 0..page.chunks() {
            let [first, raw, offset, stored] = page.entry(c);
            if u64::from(first) != next || u64::from(offset) != used {
                return Err(Error::corrupt(format!("chunk {c} does not follow the one before it")));
            }
            let count = page.count(c)?;
            if u64::from(raw) < 4 * (count as u64 + 1) || (codec == Codec::PassThrough && raw != stored) {
                return Err(Error::corrupt(format!("chunk {c} claims {raw} bytes for {count} values")));
            }
            if u64::from(raw) > SMALL_CHUNK.max(u64::from(stored) * MAX_RATIO) {
                return Err(Error::corrupt(format!("chunk {c} claims {raw} bytes from {stored}")));
            }
            next += count as u64;
            used += u64::from(stored);
        }
        if next != page.len as u64 || used != page.data.len() as u64 {
            return Err(Error::corrupt(format!(
                "chunks hold {next} of {} values, {used} of {} bytes",
                page.len,
                page.data.len()
            )));
        }
        Ok(page)
    }

    fn entry(&self, c: usize) -> [u32; 4] {
        std::array::from_fn(|i| self.table[c * 4 + i])
    }

    fn count(&self, c: usize) -> Result<usize> {
        let first = self.table[c * 4] as usize;
        let end = if c + 1 < self.chunks() { self.table[(c + 1) * 4] as usize } else { self.len };
        end.checked_sub(first).filter(|n| *n > 0).ok_or_else(|| Error::corrupt(format!("chunk {c} holds no values")))
    }

    /// Number of values.
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Whether there are none.
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether the values are compressed one by one, so that [`VarPage::append`] decodes only those that it returns.
    pub const fn is_fsst(&self) -> bool {
        self.symbols.is_some()
    }

    /// Codec of the page; the default one if it [`is_fsst`](VarPage::is_fsst).
    pub const fn codec(&self) -> Codec {
        self.codec
    }

    /// Number of chunks.
    pub const fn chunks(&self) -> usize {
        self.table.len() / 4
    }

    /// Number of the chunk that holds value `i`.
    pub fn chunk_of(&self, i: usize) -> usize {
        let (mut low, mut high) = (0, self.chunks());
        while low < high {
            let mid = low.midpoint(high);
            if self.table[mid * 4] as usize <= i { low = mid + 1 } else { high = mid }
        }
        low.saturating_sub(1)
    }

    /// Bytes of chunk `c` once decompressed.
    ///
    /// # Panics
    /// When `c >= chunks`.
    pub fn raw_bytes(&self, c: usize) -> usize {
        self.table[c * 4 + 1] as usize
    }

    /// Decompresses chunk `c`. `buf` is the memory that holds it and can be used again; a chunk
    /// that is stored as it is does not touch it.
    ///
    /// # Errors
    /// [`Error::Corrupt`] when the bytes do not decompress to what the table says.
    ///
    /// # Panics
    /// When `c >= chunks`.
    pub fn chunk<'b>(&self, c: usize, buf: &'b mut Vec<u8>) -> Result<Chunk<'b>>
    where
        'a: 'b,
    {
        let [first, raw, offset, stored] = self.entry(c);
        let count = self.count(c)?;
        let bytes = buffer::slice(self.data, u64::from(offset), u64::from(stored), "chunk")?;
        let raw_len = raw as usize;
        let raw: &'b [u8] = if let Some(symbols) = &self.symbols {
            let offsets = 4 * (count + 1);
            buf.clear();
            buf.resize(raw_len, 0);
            let mut end = offsets;
            for i in 0..count {
                end = symbols.decode(bytes, count, i, buf, end)?;
                if end > raw_len {
                    break;
                }
                buf[4 * i + 4..4 * i + 8].copy_from_slice(&((end - offsets) as u32).to_le_bytes());
            }
            if end != raw_len {
                return Err(Error::corrupt(format!("chunk {c} does not decode to {raw_len} bytes (FSST)")));
            }
            &buf[..end]
        } else if raw == stored {
            bytes
        } else {
            buf.clear();
            buf.resize(raw_len, 0);
            let n = match self.codec {
                Codec::PassThrough => return Err(Error::corrupt("a stored chunk of another size")),
                Codec::Lz4 => lz4_flex::block::decompress_into(bytes, buf)
                    .map_err(|e| Error::corrupt(format!("chunk {c} does not decompress (LZ4): {e}")))?,
                Codec::Zstd => zstd::bulk::decompress_to_buffer(bytes, &mut buf[..])
                    .map_err(|e| Error::corrupt(format!("chunk {c} does not decompress (ZSTD): {e}")))?,
            };
            if n != raw_len {
                return Err(Error::corrupt(format!("chunk {c} decompresses to {n} bytes, {raw_len} expected")));
            }
            buf
        };
        let table = 4 * (count + 1);
        if raw.len() < table {
            return Err(Error::corrupt(format!("chunk {c} is too short for {count} values")));
        }
        let (offsets, data) = raw.split_at(table);
        let mut last = 0;
        for (i, b) in offsets.chunks_exact(4).enumerate() {
            let o = buffer::u32_at(b, 0);
            if o < last || (i == 0 && o != 0) {
                return Err(Error::corrupt(format!("value offsets of chunk {c} descend")));
            }
            last = o;
        }
        if last as usize != data.len() {
            return Err(Error::corrupt(format!("values of chunk {c} end at {last} of {}", data.len())));
        }
        Ok(Chunk { first: first as usize, offsets, data })
    }

    /// Appends the values of ascending `rows` to `bytes`, and their lengths to `lengths`.
    ///
    /// # Errors
    /// As [`VarPage::chunk`].
    ///
    /// # Panics
    /// When a row is not in the page.
    pub fn append(&self, mut rows: &[u32], bytes: &mut Vec<u8>, lengths: &mut Vec<usize>) -> Result<()> {
        let (mut end, mut buf, mut marks) = (bytes.len(), Vec::new(), Vec::new());
        while let Some(row) = rows.first() {
            assert!((*row as usize) < self.len, "value {row} of {}", self.len);
            let c = self.chunk_of(*row as usize);
            let ([first, raw, offset, stored], count) = (self.entry(c), self.count(c)?);
            let these = rows.split_off(..rows.partition_point(|row| (*row as usize) < first as usize + count));
            let (these, place) = (these.unwrap_or_default(), |row: &u32| (row - first) as usize);
            let Some(symbols) = &self.symbols else {
                let chunk = self.chunk(c, &mut buf)?;
                for value in these.iter().map(|row| chunk.get(place(row))) {
                    bytes.extend_from_slice(value);
                    lengths.push(value.len());
                }
                end = bytes.len();
                continue;
            };
            let chunk = buffer::slice(self.data, u64::from(offset), u64::from(stored), "chunk")?;
            // Growing once is cheaper than growing for each value.
            bytes.resize(bytes.len().max(end + raw as usize / count * these.len()), 0);
            for some in these.chunks(fsst::RUN_VALUES) {
                if some.len() > 2 && some.windows(2).fold(true, |all, pair| all & (pair[0] + 1 == pair[1])) {
                    let values = place(&some[0])..=place(&some[some.len() - 1]);
                    end = symbols.decode_run((chunk, count), values, (&mut *bytes, end), lengths, &mut marks)?;
                    continue;
                }
                for i in some.iter().map(place) {
                    let start = end;
                    end = symbols.decode(chunk, count, i, bytes, start)?;
                    lengths.push(end - start);
                }
            }
        }
        bytes.truncate(end);
        Ok(())
    }

    /// Removes from ascending `rows` some whose values do not start with `prefix`, and calls `removed` with each. It looks
    /// only at the first code of each FSST value, and leaves other pages' rows alone.
    ///
    /// # Errors
    /// As [`VarPage::chunk`].
    pub fn retain_by_prefix(&self, rows: &mut Vec<u32>, prefix: &[u8], mut removed: impl FnMut(u32)) -> Result<()> {
        // The table takes as long as decoding this many values.
        let Some(symbols) = self.symbols.as_ref().filter(|_| !prefix.is_empty() && rows.len() >= 64) else { return Ok(()) };
        let (may_start, mut read, mut kept) = (symbols.codes_starting(prefix), 0, 0);
        while let Some(row) = rows.get(read) {
            let c = self.chunk_of(*row as usize);
            let ([first, _, offset, stored], count) = (self.entry(c), self.count(c)?);
            let chunk = buffer::slice(self.data, u64::from(offset), u64::from(stored), "chunk")?;
            let end = read + rows[read..].partition_point(|row| ((row - first) as usize) < count).max(1);
            for at in read..end {
                let row = rows[at];
                if fsst::first_code(chunk, count, (row - first) as usize)?.is_some_and(|code| may_start[usize::from(code)]) {
                    rows[kept] = row;
                    kept += 1;
                } else {
                    removed(row);
                }
            }
            read = end;
        }
        rows.truncate(kept);
        Ok(())
    }

    /// The first value of an ascending page for which `is_before` does not hold, or the page's length.
    ///
    /// # Errors
    /// As [`VarPage::chunk`].
    pub fn partition_point(&self, is_before: impl Fn(&[u8]) -> bool) -> Result<usize> {
        let (mut low, mut high, mut buf) = (0, self.len, Vec::new());
        while low < high {
            let chunk = self.chunk(self.chunk_of(low.midpoint(high)), &mut buf)?;
            // Every step inside one chunk is taken while it is decompressed.
            while let Some(at) =
                low.midpoint(high).checked_sub(chunk.first()).filter(|at| low < high && *at < chunk.len())
            {
                if is_before(chunk.get(at)) { low = chunk.first() + at + 1 } else { high = chunk.first() + at }
            }
        }
        Ok(low)
    }

    /// Calls `f(value number, value)` for values `range` in order.
    ///
    /// # Errors
    /// As [`VarPage::chunk`].
    pub fn for_each(&self, range: Range<usize>, mut f: impl FnMut(usize, &[u8])) -> Result<()> {
        let mut buf = Vec::new();
        let end = range.end.min(self.len);
        let mut at = range.start;
        while at < end {
            let chunk = self.chunk(self.chunk_of(at), &mut buf)?;
            let stop = (chunk.first() + chunk.len()).min(end);
            for i in at..stop {
                f(i, chunk.get(i - chunk.first()));
            }
            at = stop;
        }
        Ok(())
    }
}

fn compress(codec: Codec, raw: &[u8]) -> Result<Option<Vec<u8>>> {
    let packed = match codec {
        Codec::PassThrough => return Ok(None),
        Codec::Lz4 => lz4_flex::block::compress(raw),
        Codec::Zstd => zstd::bulk::compress(raw, ZSTD_LEVEL)?,
    };
    let fits = (raw.len() as u64) <= SMALL_CHUNK.max(packed.len() as u64 * MAX_RATIO);
    Ok((packed.len() < raw.len() && fits).then_some(packed))
}

/// A page's header, and its sections 1 and 2.
type Encoded = (PageHeader, Vec<u8>, Vec<u8>);

fn within_u32(n: usize) -> Result<u32> {
    u32::try_from(n).map_err(|_| Error::too_large("the byte strings of one block", n as u64, u64::from(u32::MAX)))
}

/// The values of the chunk that starts at `first`, and their bytes.
fn next_chunk<'v>(first: usize, count: usize, value: impl Fn(usize) -> &'v [u8], most: usize) -> (Range<usize>, usize) {
    let (mut end, mut bytes) = (first, 0);
    while end < count && (end == first || bytes + value(end).len() <= most) {
        bytes += value(end).len();
        end += 1;
    }
    (first..end, bytes)
}

/// Cuts the values into chunks of `chunk_bytes`, which `pack` encodes. They follow `data` in section 1.
fn encode_chunks<'v>(
    header: PageHeader,
    mut data: Vec<u8>,
    value: impl Fn(usize) -> &'v [u8],
    chunk_bytes: usize,
    pack: impl Fn(Range<usize>) -> Result<Vec<u8>>,
) -> Result<Encoded> {
    let (count, chunks_from) = (header.values as usize, data.len());
    let (mut first, mut table) = (0, Vec::new());
    while first < count {
        let (values, bytes) = next_chunk(first, count, &value, chunk_bytes);
        let stored = pack(values.clone())?;
        for n in [first, 4 * (values.len() + 1) + bytes, data.len() - chunks_from, stored.len()] {
            table.extend_from_slice(&within_u32(n)?.to_le_bytes());
        }
        data.extend_from_slice(&stored);
        first = values.end;
    }
    within_u32(data.len())?;
    Ok((header, data, table))
}

fn pack<'v>(codec: Codec, values: Range<usize>, value: impl Fn(usize) -> &'v [u8]) -> Result<Vec<u8>> {
    let (mut raw, mut offset) = (0u32.to_le_bytes().to_vec(), 0);
    for i in values.clone() {
        offset += value(i).len();
        raw.extend_from_slice(&within_u32(offset)?.to_le_bytes());
    }
    raw.reserve(offset);
    values.for_each(|i| raw.extend_from_slice(value(i)));
    Ok(compress(codec, &raw)?.unwrap_or(raw))
}

/// Encodes `count` byte strings.
pub(crate) fn encode<'v>(codec: Codec, count: usize, value: impl Fn(usize) -> &'v [u8], rows: u32) -> Result<Encoded> {
    let header = PageHeader { param: codec as u8, ..PageHeader::new(Encoding::VarChunks, rows, count as u32) };
    encode_chunks(header, Vec::new(), &value, CHUNK_BYTES, |values| pack(codec, values, &value))
}

/// As [`encode`] with FSST. `None` if the default codec suits the values better.
pub(crate) fn encode_fsst<'v>(count: usize, value: impl Fn(usize) -> &'v [u8], rows: u32) -> Result<Option<Encoded>> {
    let (bytes, longest) = (0..count).map(|i| value(i).len()).fold((0, 0), |(sum, max), n| (sum + n, n.max(max)));
    if bytes < FSST_FROM_BYTES || longest > fsst::CHUNK_BYTES {
        return Ok(None);
    }
    let encoder = fsst::Encoder::train(count, &value);
    let (sample, _) = next_chunk(0, count, &value, CHUNK_BYTES);
    let (mut first, mut sample_bytes) = (0, fsst::TABLE_BYTES * sample.len() / count);
    while first < sample.end {
        let (values, _) = next_chunk(first, sample.end, &value, fsst::CHUNK_BYTES);
        first = values.end;
        sample_bytes += encoder.chunk(values.map(&value)).len();
    }
    if sample_bytes as f64 > FSST_ALLOWANCE * pack(Codec::default(), sample, &value)?.len() as f64 {
        return Ok(None);
    }
    let header = PageHeader { param: FSST, ..PageHeader::new(Encoding::VarChunks, rows, count as u32) };
    let pack = |values: Range<usize>| Ok(encoder.chunk(values.map(&value)));
    encode_chunks(header, encoder.table(), &value, fsst::CHUNK_BYTES, pack).map(Some)
}

/// Size of a sample once compressed, in relation to its own: 0.0..=1.0.
pub(crate) fn sample_ratio(codec: Codec, sample: &[u8]) -> Result<f64> {
    if sample.is_empty() {
        return Ok(1.0);
    }
    Ok(compress(codec, sample)?.map_or(1.0, |c| c.len() as f64 / sample.len() as f64))
}
