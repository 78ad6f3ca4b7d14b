//! Columns of a segment file, block by block.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use arrow_array::{ArrayRef, ListArray, UInt32Array};
use arrow_buffer::{NullBuffer, OffsetBuffer};
use arrow_schema::Field;
use segfmt::index::{NullBitmap, NullBlock};
use segfmt::{AlignedBuf, Column, DataType, Dictionary, Page, PageValues, Physical, RegionKind, ScalarRef, Segment};
use shard_plan::Type;
use shard_plan::arrays::{bytes_array, floats_array, ints_array};

use super::Failure;

pub(crate) struct SegmentFile {
    file: File,
    pub(crate) segment: Segment,
}

impl SegmentFile {
    pub(crate) fn open(path: &Path) -> Result<SegmentFile, Failure> {
        let file = File::open(path)?;
        let len = file.metadata()?.len();
        let last = read(&file, len.saturating_sub(4096), len.min(4096))?;
        let tail = Segment::tail_len(&last)?;
        if tail > len {
            return Err(Failure::Config(format!("the file has {len} bytes, its tail {tail}")));
        }
        let segment = Segment::open(&read(&file, len - tail, tail)?, len)?;
        Ok(SegmentFile { file, segment })
    }

    /// Everything after the data.
    pub(crate) fn tail(&self) -> Result<AlignedBuf, Failure> {
        let end = self.segment.data_end();
        read(&self.file, end, self.segment.file_len() - end)
    }

    pub(super) fn star_tree(&self, region: &segfmt::Region) -> segfmt::Result<segfmt::index::StarTree> {
        segfmt::index::StarTree::open(region, |offset, len| {
            let mut bytes = vec![0; len];
            self.file.read_exact_at(&mut bytes, offset)?;
            Ok(bytes)
        })
    }

    fn checked(&self, offset: u64, len: u64, crc: u32) -> Result<AlignedBuf, Failure> {
        let bytes = read(&self.file, offset, len)?;
        segfmt::verify_crc(&bytes, crc)?;
        Ok(bytes)
    }

    pub(crate) fn column(&self, name: &str) -> Result<ColumnReader<'_>, Failure> {
        let column =
            self.segment.column(name).ok_or_else(|| Failure::Config(format!("the segment has no column '{name}'")))?;
        let region = |kind| column.region(kind).map(|r| self.checked(r.offset, r.len, r.crc)).transpose();
        Ok(ColumnReader {
            file: self,
            column: column.clone(),
            nulls: region(RegionKind::NullBitmap)?,
            dictionary: region(RegionKind::Dictionary)?,
            values: None,
        })
    }
}

fn read(file: &File, offset: u64, len: u64) -> Result<AlignedBuf, Failure> {
    let mut bytes = AlignedBuf::zeroed(len as usize);
    file.read_exact_at(bytes.as_mut_slice(), offset)?;
    Ok(bytes)
}

/// Reads one column.
pub(crate) struct ColumnReader<'a> {
    file: &'a SegmentFile,
    column: Column,
    nulls: Option<AlignedBuf>,
    dictionary: Option<AlignedBuf>,
    /// The dictionary's entries, once they are asked for.
    values: Option<ArrayRef>,
}

impl ColumnReader<'_> {
    pub(crate) fn ty(&self) -> Type {
        Type { data: self.column.data_type(), multi: self.column.multi_value() }
    }

    pub(crate) fn blocks(&self) -> u32 {
        self.column.blocks()
    }

    pub(crate) fn rows(&self, block: u32) -> u32 {
        self.column.block_rows(block)
    }

    /// Entries of the dictionary: the id of null.
    pub(crate) fn entries(&self) -> u32 {
        self.column.cardinality().unwrap_or(0)
    }

    fn page(&self, block: u32) -> Result<AlignedBuf, Failure> {
        let at = self.column.page(block);
        self.file.checked(at.offset, u64::from(at.len), at.crc)
    }

    fn nulls(&self, block: u32) -> Result<Option<Vec<u64>>, Failure> {
        let Some(bytes) = &self.nulls else { return Ok(None) };
        Ok(match NullBitmap::open(&self.column, bytes)?.block(block)? {
            NullBlock::None => None,
            nulls => Some(nulls.to_bitmap(self.rows(block)).words().to_vec()),
        })
    }

    /// Ids of a block of a single-value dictionary column.
    pub(crate) fn ids(&self, block: u32, out: &mut Vec<u32>) -> Result<(), Failure> {
        let bytes = self.page(block)?;
        let page = Page::parse(&self.column, block, &bytes)?;
        let (Some(ids), None) = (page.ids(), page.lists()) else {
            return Err(Failure::Config(format!(
                "column '{}' is no single-value dictionary column",
                self.column.name()
            )));
        };
        page.check(&self.column)?;
        out.clear();
        out.resize(ids.len(), 0);
        ids.decode(0..ids.len(), out);
        if let Some(nulls) = self.nulls(block)? {
            let null = self.entries();
            out.iter_mut().enumerate().filter(|(i, _)| is_set(&nulls, *i)).for_each(|(_, id)| *id = null);
        }
        Ok(())
    }

    /// Values of a block. Null rows are NULL, or hold the default value when `all_rows` count.
    pub(crate) fn array(&mut self, block: u32, all_rows: bool) -> Result<ArrayRef, Failure> {
        let rows = self.rows(block) as usize;
        let nulls = if all_rows { None } else { self.nulls(block)? };
        let nulls = nulls.map(|words| NullBuffer::from((0..rows).map(|i| !is_set(&words, i)).collect::<Vec<_>>()));
        let bytes = self.page(block)?;
        let page = Page::parse(&self.column, block, &bytes)?;
        page.check(&self.column)?;
        let Some(lists) = page.lists() else { return self.values(&page, nulls) };
        let lengths = (0..rows).map(|row| lists.range(row).len());
        let offsets = OffsetBuffer::from_lengths(lengths);
        let elements = self.values(&page, None)?;
        let field = Arc::new(Field::new("item", elements.data_type().clone(), true));
        let list = ListArray::try_new(field, offsets, elements, nulls);
        Ok(Arc::new(list.map_err(|e| shard_plan::Error::Plan(e.to_string()))?))
    }

    fn values(&mut self, page: &Page<'_>, nulls: Option<NullBuffer>) -> Result<ArrayRef, Failure> {
        let (data, n) = (self.column.data_type(), page.len());
        Ok(match page.values() {
            PageValues::Ints(values) => {
                let mut out = vec![0; n];
                values.decode(0..n, &mut out);
                match page.decimals() {
                    Some((_, scale)) => shard_plan::decimal_ops::columns::from_scaled(out.into_iter(), scale, nulls)?,
                    None => ints_array(data, &out, nulls),
                }
            }
            PageValues::Floats(values) => {
                let mut out = vec![0.0; n];
                values.decode(0..n, &mut out);
                floats_array(data, &out, nulls)
            }
            PageValues::Var(values) => {
                let (mut bytes, mut lengths) = (Vec::new(), Vec::with_capacity(n));
                values.for_each(0..n, |_, value| {
                    bytes.extend_from_slice(value);
                    lengths.push(value.len());
                })?;
                bytes_array(data, bytes, lengths, nulls)?
            }
            PageValues::Ids(ids) => {
                let mut out = vec![0; n];
                ids.decode(0..n, &mut out);
                let entries = self.entry_values()?;
                shard_plan::sort::take(&[entries], &UInt32Array::new(out.into(), nulls))?.remove(0)
            }
        })
    }

    fn entry_values(&mut self) -> Result<ArrayRef, Failure> {
        if let Some(values) = &self.values {
            return Ok(values.clone());
        }
        let bytes = self.dictionary.as_ref().map_or(&[][..], AlignedBuf::as_slice);
        let array = dictionary_values(self.column.data_type(), &Dictionary::open(&self.column, bytes)?)?;
        Ok(self.values.insert(array).clone())
    }
}

fn is_set(words: &[u64], i: usize) -> bool {
    words[i / 64] >> (i % 64) & 1 == 1
}

fn dictionary_values(data: DataType, dictionary: &Dictionary<'_>) -> Result<ArrayRef, Failure> {
    let (mut ints, mut floats, mut bytes, mut lengths) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    dictionary.for_each(0..dictionary.len(), |_, value| match value {
        ScalarRef::Int(v) => ints.push(v),
        ScalarRef::Float(v) => floats.push(v),
        ScalarRef::Bytes(v) => {
            bytes.extend_from_slice(v);
            lengths.push(v.len());
        }
    })?;
    Ok(match data.physical() {
        Physical::Int => ints_array(data, &ints, None),
        Physical::Float => floats_array(data, &floats, None),
        Physical::Var => bytes_array(data, bytes, lengths, None)?,
    })
}
