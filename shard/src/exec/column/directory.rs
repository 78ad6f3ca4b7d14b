//! The pages of one column in all segments of a snapshot, side by side, so that reading a row needs no binding.
//!
//! The way from a segment to a value passes seven allocations. With one row in each of a thousand segments, these
//! cache misses would be the whole cost of the query. An entry here leads straight to the packed bytes.

use crate::error::Result;
use crate::exec::column::bound_column::BoundColumn;
use crate::exec::column::read::fetch;
use crate::exec::expr::is_identical;
use crate::memory;
use crate::source::block::PageCell;
use crate::source::stored::DictionaryCell;
use crate::source::{ColumnKind, SegmentHandle};
use segfmt::{DataType, Dictionary, IdPage, IntPage, Packed, PageValues};
use self_cell::self_cell;
use shard_plan::ColumnRef;
use std::sync::{Arc, OnceLock};

/// Entries are made this many at a time, when a query first needs one of them.
const GROUP: usize = 32;
/// Neighbours share equal dictionaries up to this size, which then stay in the cache.
const SHARED_DICTIONARY_BYTES: usize = 1024;

/// Numbers the blocks of a snapshot's segments consecutively.
#[derive(Debug)]
pub(crate) struct Blocks {
    pub segments: Box<[SegmentBlocks]>,
    pub all_in_memory: bool,
    count: usize,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct SegmentBlocks {
    pub first: u32,
    pub rows_per_block: u32,
    pub in_memory: bool,
}

impl Blocks {
    pub fn of(segments: &[Arc<SegmentHandle>]) -> Blocks {
        let mut count = 0;
        let numbered = segments.iter().map(|segment| {
            let (source, first) = (segment.source(), count);
            count += source.blocks();
            SegmentBlocks { first, rows_per_block: source.rows_per_block(), in_memory: source.in_memory() }
        });
        let segments: Box<[SegmentBlocks]> = numbered.collect();
        Blocks { all_in_memory: segments.iter().all(|segment| segment.in_memory), segments, count: count as usize }
    }

    /// The segment of a block, and the block's number there.
    fn locate(&self, block: u32) -> (usize, u32) {
        let segment = self.segments.partition_point(|segment| segment.first <= block) - 1;
        (segment, block - self.segments[segment].first)
    }
}

/// What an entry reads from.
#[derive(Debug)]
pub(super) struct Block {
    /// `None` if the segment is not in memory, or the column cannot be resolved.
    pub column: Option<Arc<BoundColumn>>,
    pub segment: usize,
    pub number: u32,
    pub first_row: u64,
    /// Only of single values in the plan's type.
    pub page: Option<Arc<PageCell>>,
    pub dictionary: Option<Arc<DictionaryCell>>,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Reader<'a> {
    Ints {
        base: i64,
        packed: Packed<'a>,
    },
    Ids {
        packed: Packed<'a>,
        dictionary: &'a Dictionary<'a>,
    },
    /// Everything else is found through the block.
    Other,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Entry<'a> {
    pub reader: Reader<'a>,
    pub nullable: bool,
    pub block: &'a Block,
}

type Entries<'a> = Box<[Entry<'a>]>;

self_cell!(
    struct Group {
        owner: Box<[Block]>,
        #[covariant]
        dependent: Entries,
    }
    impl {Debug}
);

#[derive(Debug)]
pub(crate) struct ColumnDirectory {
    pub reference: Arc<ColumnRef>,
    groups: Box<[OnceLock<Group>]>,
}

/// A directory with the snapshot that it was made for.
#[derive(Clone, Copy)]
pub(crate) struct ColumnReader<'a> {
    pub directory: &'a ColumnDirectory,
    pub segments: &'a [Arc<SegmentHandle>],
    pub blocks: &'a Blocks,
    pub host: &'a str,
}

impl ColumnDirectory {
    pub fn new(reference: Arc<ColumnRef>, blocks: &Blocks) -> ColumnDirectory {
        ColumnDirectory { reference, groups: (0..blocks.count.div_ceil(GROUP)).map(|_| OnceLock::new()).collect() }
    }

    pub fn reads(&self, column: &ColumnRef) -> bool {
        let own = &*self.reference;
        (&own.name, own.ty, own.nulls) == (&column.name, column.ty, column.nulls)
            && is_identical(&own.default, &column.default)
    }
}

impl<'a> ColumnReader<'a> {
    #[inline]
    pub(super) fn entry(&self, block: u32) -> &'a Entry<'a> {
        let (group, at) = (block as usize / GROUP, block as usize % GROUP);
        &self.directory.groups[group].get_or_init(|| self.group(group)).borrow_dependent()[at]
    }

    pub(super) fn resolve(&self, segment: usize) -> Result<BoundColumn> {
        let (reference, source) = (&self.directory.reference, self.segments[segment].source());
        let found =
            source.column_for_rows(&reference.name).or_else(|| self.segments[segment].constant(&reference.name));
        BoundColumn::resolve(reference, found, &**source, self.host)
    }

    #[cold]
    fn group(&self, group: usize) -> Group {
        let _uncharged = memory::charge(None);
        let mut blocks: Vec<Block> = Vec::with_capacity(GROUP);
        for block in group * GROUP..self.blocks.count.min((group + 1) * GROUP) {
            let (segment, number) = self.blocks.locate(block as u32);
            let SegmentBlocks { rows_per_block, in_memory, .. } = self.blocks.segments[segment];
            let first_row = u64::from(number) * u64::from(rows_per_block);
            let mut block = Block { column: None, segment, number, first_row, page: None, dictionary: None };
            // An error comes again when a query reads the block.
            if in_memory && self.open(&mut block, blocks.last()).is_err() {
                (block.column, block.page) = (None, None);
            }
            blocks.push(block);
        }
        Group::new(blocks.into(), |blocks| blocks.iter().map(Entry::of).collect())
    }

    fn open(&self, block: &mut Block, previous: Option<&Block>) -> Result<()> {
        let known = previous.filter(|previous| previous.segment == block.segment).and_then(|of| of.column.clone());
        let column = match known {
            Some(column) => column,
            None => {
                let mut column = self.resolve(block.segment)?;
                match column.stored().filter(|_| has_plain_pages(&column)).cloned() {
                    Some(stored) if column.nullable => column.nulls = fetch(|slice| stored.nulls(slice))?,
                    Some(_) => {}
                    None => column.open()?,
                }
                Arc::new(column)
            }
        };
        if let Some(stored) = column.stored().filter(|_| has_plain_pages(&column)) {
            block.page = Some(fetch(|slice| stored.page(block.number, slice))?);
            block.dictionary = stored.dictionary_in_memory()?.map(|own| {
                let is_equal = |other: &Arc<DictionaryCell>| {
                    own.borrow_owner().len() <= SHARED_DICTIONARY_BYTES
                        && **other.borrow_owner() == **own.borrow_owner()
                };
                previous.and_then(|previous| previous.dictionary.clone()).filter(is_equal).unwrap_or(own)
            });
        }
        block.column = Some(column);
        Ok(())
    }
}

fn has_plain_pages(column: &BoundColumn) -> bool {
    matches!(column.kind, ColumnKind::Stored(_)) && !column.ty.multi && column.ty.data != DataType::BigDecimal
}

impl Entry<'_> {
    fn of(block: &Block) -> Entry<'_> {
        let values = block.page.as_ref().map(|page| *page.borrow_dependent().values());
        let reader = match (values, &block.dictionary) {
            (Some(PageValues::Ints(IntPage::For { base, packed })), _) => Reader::Ints { base, packed },
            (Some(PageValues::Ids(IdPage::Packed(packed))), Some(dictionary)) => {
                Reader::Ids { packed, dictionary: dictionary.borrow_dependent() }
            }
            _ => Reader::Other,
        };
        Entry { reader, nullable: block.column.as_ref().is_some_and(|column| column.nulls.is_some()), block }
    }
}
