//! Binary search on a sorted column without a dictionary.

use crate::error::Result;
use crate::exec::column::bound_column::BoundColumn;
use crate::exec::filter::filter::Node;
use crate::rt::task::Slice;
use crate::source::StoredColumn;
use crate::source::stored::Fetched;
use segfmt::value::{ordered_f64, ordered_i64};
use segfmt::{Page, PageValues, RowSet};
use std::ops::Range;

/// Values of a list that are searched one by one.
const VALUES_MAX: usize = 16;

/// The column of a term and the rows that it leaves, null rows included, if that column is sorted and in memory.
pub(super) fn search(
    term: &Node,
    columns: &[BoundColumn],
    slice: &Slice<'_>,
) -> Result<Option<(usize, Vec<Range<u32>>)>> {
    let sorted = |column: usize| {
        let stored = columns[column].stored().filter(|stored| stored.column().is_sorted() && stored.pool().is_none());
        stored.map(|stored| Sorted { stored, slice })
    };
    let (column, low, high) = match term {
        Node::Ints { column, lo, hi, negated: false } => (*column, ordered_i64(*lo), ordered_i64(*hi)),
        Node::Floats { column, lo, hi, negated: false } => (*column, *lo, *hi),
        Node::Term(term) => {
            let Some(sorted) = term.column().and_then(sorted) else { return Ok(None) };
            let Some((column, values)) = term.sought().filter(|(_, values)| values.len() <= VALUES_MAX) else {
                return Ok(None);
            };
            let rows = values.into_iter().map(|value| sorted.rows_of(value)).collect::<Result<Option<Vec<_>>>>()?;
            return Ok(rows.map(|mut rows| {
                rows.dedup();
                (column, rows)
            }));
        }
        _ => return Ok(None),
    };
    let Some(sorted) = sorted(column) else { return Ok(None) };
    let rows = sorted.first_number(|key| key < low)?..sorted.first_number(|key| key <= high)?;
    Ok(Some((column, vec![rows])))
}

struct Sorted<'a> {
    stored: &'a StoredColumn,
    slice: &'a Slice<'a>,
}

/// The first of `0..len` for which `before` does not hold.
fn bisect<E>(len: u32, mut before: impl FnMut(u32) -> Result<bool, E>) -> Result<u32, E> {
    let (mut low, mut high) = (0u32, len);
    while low < high {
        let middle = low.midpoint(high);
        if before(middle)? { low = middle + 1 } else { high = middle }
    }
    Ok(low)
}

impl Sorted<'_> {
    fn read<T>(&self, block: u32, read: impl FnOnce(&Page<'_>) -> segfmt::Result<T>) -> Result<T> {
        let Fetched::Here(page) = self.stored.page(block, self.slice)? else { unreachable!("the column is in memory") };
        read(page.borrow_dependent()).map_err(|error| self.stored.broken(0, error))
    }

    /// The row at `at` of a block, or the end of the column.
    fn row(&self, block: u32, at: impl FnOnce() -> Result<u32>) -> Result<u32> {
        let column = self.stored.column();
        if block == column.blocks() {
            return Ok(column.values() as u32);
        }
        Ok(block * column.block_rows(0) + at()?)
    }

    /// The first row for whose ordered key `before` does not hold.
    fn first_number(&self, before: impl Fn(u64) -> bool) -> Result<u32> {
        let column = self.stored.column();
        let block = bisect(column.blocks(), |block| Result::<_>::Ok(before(column.zone(block, RowSet::All).max)))?;
        self.row(block, || {
            self.read(block, |page| match page.values() {
                PageValues::Ints(values) => Ok(values.partition_point(|value| before(ordered_i64(value))) as u32),
                PageValues::Floats(values) => {
                    bisect(page.rows(), |row| Ok(before(ordered_f64(values.get(row as usize)))))
                }
                _ => unreachable!("a range of numbers is only built for pages of numbers"),
            })
        })
    }

    /// `None` for decimals that are stored as integers.
    fn rows_of(&self, value: &[u8]) -> Result<Option<Range<u32>>> {
        let column = self.stored.column();
        if column.data_type() == segfmt::DataType::BigDecimal {
            return Ok(None);
        }
        let key = segfmt::Value::Bytes(value.to_vec()).ordered_key();
        let first = |before: &dyn Fn(&[u8]) -> bool| {
            let is_before = |page: &Page<'_>, row: u32| {
                let mut found = false;
                let rows = row as usize..row as usize + 1;
                page.var().map_or(Ok(()), |values| values.for_each(rows, |_, value| found = before(value)))?;
                Ok(found)
            };
            // A zone map has only the first bytes of a value.
            let block = bisect(column.blocks(), |block| match column.zone(block, RowSet::All).max {
                max if max != key => Ok(max < key),
                _ => self.read(block, |page| is_before(page, page.rows() - 1)),
            })?;
            self.row(block, || {
                self.read(block, |page| {
                    page.var().map_or(Ok(0), |values| values.partition_point(before)).map(|at| at as u32)
                })
            })
        };
        Ok(Some(first(&|other| other < value)?..first(&|other| other <= value)?))
    }
}
