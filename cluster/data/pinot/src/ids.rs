//! Forward indexes of dictionary-encoded columns.

use crate::error::{Error, Result, damaged, ensure};
use crate::memory::Reservation;
use crate::metadata::DictionaryEncoding;
use crate::packed::Packed;
use crate::region::Region;

const LIST_DICTIONARY_MARKER: [u8; 4] = [0xff, 0xab, 0xcd, 0xef];
/// Pinot aims at this many values for each entry of a multi-value index's skip table.
const SKIP_VALUES: usize = 2048;
/// The first and last row of an id that no row of a sorted column has.
const UNUSED_ID: (u32, u32) = (i32::MAX as u32, i32::MIN as u32);

pub(crate) enum Ids {
    Packed(Packed),
    /// The first and last row of each id.
    Sorted {
        ranges: Packed,
        next_id: u32,
        row: u64,
        end: u64,
    },
    /// `starts` has a bit for each id, which is set for the first of a row. It is read one bit ahead.
    Lists {
        starts: Packed,
        ids: Packed,
    },
    /// Pinot's MV_ENTRY_DICT: each row is the number of a distinct list.
    ListDictionary {
        lists: Packed,
        offsets: Vec<u32>,
        ids: Vec<u32>,
    },
}

impl Ids {
    pub fn open(
        mut index: Region,
        encoding: DictionaryEncoding,
        multi_value: bool,
        rows: usize,
        memory: &mut Reservation,
    ) -> Result<Ids> {
        let DictionaryEncoding { cardinality, id_bits, id_count, sorted, .. } = encoding;
        let ids = if !multi_value && sorted {
            Ids::Sorted { ranges: Packed::take(&mut index, 2 * cardinality, 32)?, next_id: 0, row: 0, end: 0 }
        } else if !multi_value {
            Ids::Packed(Packed::take(&mut index, rows, id_bits)?)
        } else if index.starts_with(&LIST_DICTIONARY_MARKER)? {
            Ids::list_dictionary(&mut index, rows, memory)?
        } else {
            ensure(id_count >= rows, "a multi-value column has fewer values than rows")?;
            let _skip_table = index.take(4 * rows.div_ceil(SKIP_VALUES.div_ceil(id_count / rows)))?;
            let mut starts = Packed::take(&mut index, id_count, 1)?;
            ensure(starts.next()? == 1, "the first value starts no row")?;
            Ids::Lists { starts, ids: Packed::take(&mut index, id_count, id_bits)? }
        };
        ensure(index.len() == 0, "the forward index is longer than the metadata says").map(|()| ids)
    }

    fn list_dictionary(index: &mut Region, rows: usize, memory: &mut Reservation) -> Result<Ids> {
        let [_marker, format, list_count, id_count, _offsets_start, _ids_start] = index.take_ints()?;
        let (version, id_bits, list_bits) = (format >> 16, format >> 8 & 0xff, format & 0xff);
        if version != 1 {
            return Err(Error::Unsupported(format!("MV_ENTRY_DICT version {version}")));
        }
        let lists = Packed::take(index, rows, list_bits)?;
        let offsets = Packed::take(index, list_count + 1, id_count.max(1).ilog2() as usize + 1)?;
        let ids = Packed::take(index, id_count, id_bits)?;
        memory.grow(4 * (offsets.remaining() + ids.remaining()))?;
        Ok(Ids::ListDictionary { lists, offsets: offsets.into_vec()?, ids: ids.into_vec()? })
    }

    /// Calls `emit` with each id of the next row.
    pub fn next_row(&mut self, mut emit: impl FnMut(u32) -> Result<()>) -> Result<()> {
        match self {
            Ids::Packed(ids) => emit(ids.next()?),
            Ids::Sorted { ranges, next_id, row, end } => {
                while row == end {
                    let (first, last) = (ranges.next()?, ranges.next()?);
                    *next_id += 1;
                    if (first, last) != UNUSED_ID {
                        ensure(u64::from(first) == *row && first <= last, "sorted ranges overlap or leave a gap")?;
                        *end = u64::from(last) + 1;
                    }
                }
                *row += 1;
                emit(*next_id - 1)
            }
            Ids::Lists { starts, ids } => loop {
                emit(ids.next()?)?;
                if starts.remaining() == 0 || starts.next()? == 1 {
                    return Ok(());
                }
            },
            Ids::ListDictionary { lists, offsets, ids } => {
                let list = lists.next()? as usize;
                let list = offsets.get(list..list + 2).and_then(|ends| ids.get(ends[0] as usize..ends[1] as usize));
                list.ok_or_else(|| damaged("a row refers to a missing list"))?.iter().copied().try_for_each(emit)
            }
        }
    }

    /// Checks that nothing follows the last row.
    pub fn finish(&mut self) -> Result<()> {
        let ended = match self {
            Ids::Packed(ids) | Ids::Lists { ids, .. } | Ids::ListDictionary { lists: ids, .. } => ids.remaining() == 0,
            Ids::Sorted { ranges, row, end, .. } => {
                let mut ended = row == end;
                while ended && ranges.remaining() > 0 {
                    ended = (ranges.next()?, ranges.next()?) == UNUSED_ID;
                }
                ended
            }
        };
        ensure(ended, "the forward index has too many rows")
    }
}
