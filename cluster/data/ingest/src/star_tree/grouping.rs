//! Rows of equal dimensions become one record.

use hashbrown::HashTable;
use shard_plan::group::hash_u64;

use super::Failure;
use super::read::ColumnReader;
use crate::progress::Cancel;

/// The first records of a tree, ordered by their dimensions.
pub(super) struct Grouped {
    /// Ids of each record, one after the other.
    pub(super) ids: Vec<u32>,
    /// The record that a row belongs to.
    pub(super) record_of: Vec<u32>,
}

/// Numbers in the order in which they are seen first.
struct Numbered {
    rows: Vec<u32>,
}

pub(super) fn group_rows(dimensions: &[ColumnReader<'_>], rows: u64, cancel: &Cancel) -> Result<Grouped, Failure> {
    // Each row's dimensions as one number, dimension by dimension. Where the next one does not fit 64 bits, the numbers so
    // far are replaced by the rank of their first row, which are fewer than 2^32.
    let mut codes = vec![0u64; rows as usize];
    let mut possible = 1u64;
    let mut ids = Vec::new();
    for dimension in dimensions {
        cancel.check().map_err(|_| Failure::Cancelled)?;
        let radix = u64::from(dimension.entries()) + 1;
        if possible.checked_mul(radix).is_none() {
            possible = number(&mut codes).rows.len() as u64;
        }
        let mut first = 0;
        for block in 0..dimension.blocks() {
            dimension.ids(block, &mut ids)?;
            codes[first..].iter_mut().zip(&ids).for_each(|(code, id)| *code = *code * radix + u64::from(*id));
            first += ids.len();
        }
        possible *= radix;
    }
    let first_rows = number(&mut codes).rows;

    // The first rows ascend, so that each column is read once, in order.
    let mut unordered = vec![0u32; first_rows.len() * dimensions.len()];
    for (d, dimension) in dimensions.iter().enumerate() {
        let (mut record, mut first) = (0, 0);
        for block in 0..dimension.blocks() {
            dimension.ids(block, &mut ids)?;
            while let Some(id) = first_rows.get(record).and_then(|row| ids.get(*row as usize - first)) {
                unordered[record * dimensions.len() + d] = *id;
                record += 1;
            }
            first += ids.len();
        }
    }
    let of = |record: u32| &unordered[record as usize * dimensions.len()..][..dimensions.len()];
    let mut order: Vec<u32> = (0..first_rows.len() as u32).collect();
    order.sort_unstable_by(|a, b| of(*a).cmp(of(*b)));
    let mut place = vec![0u32; order.len()];
    order.iter().enumerate().for_each(|(at, record)| place[*record as usize] = at as u32);
    Ok(Grouped {
        ids: order.iter().flat_map(|record| of(*record)).copied().collect(),
        record_of: codes.iter().map(|code| place[*code as usize]).collect(),
    })
}

/// Replaces each number by how many others were seen before it.
fn number(codes: &mut [u64]) -> Numbered {
    let mut table: HashTable<(u64, u32)> = HashTable::new();
    let mut rows = Vec::new();
    for (row, code) in codes.iter_mut().enumerate() {
        let wanted = *code;
        let found = table
            .entry(hash_u64(wanted), |(code, _)| *code == wanted, |(code, _)| hash_u64(*code))
            .or_insert_with(|| {
                rows.push(row as u32);
                (wanted, rows.len() as u32 - 1)
            });
        *code = u64::from(found.get().1);
    }
    Numbered { rows }
}
