//! Remembers the result of a condition on several dictionary columns for each combination of their ids.
//!
//! Only combinations that occur in rows are evaluated, so the condition fails exactly where it would without this.

use crate::error::Result;
use crate::exec::column::bound_column::BoundColumn;
use crate::exec::column::input::Input;
use crate::exec::column::loads::column_ids;
use crate::exec::column::nulls::null_places;
use crate::exec::column::selection::{Mask, Selection, Vector, WORDS};
use crate::kernels::bits;
use arrow_buffer::BooleanBuffer;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};

/// One byte each. There are also no more than the segment has rows.
const COMBINATIONS_MAX: u64 = 1 << 21;

const UNKNOWN: u8 = 2;

#[derive(Debug)]
pub(crate) struct Combinations {
    /// Each column with its number of ids. The last id of a nullable column is NULL.
    columns: Vec<(usize, u32)>,
    /// 1 for true, 0 for false or NULL, or [`UNKNOWN`].
    results: OnceLock<Box<[AtomicU8]>>,
}

impl Combinations {
    /// `None` unless all `used` columns have dictionaries with few combinations.
    pub fn new(used: &[usize], columns: &[BoundColumn]) -> Option<Combinations> {
        let with_ids = |at: &usize| {
            let column = Some(&columns[*at]).filter(|column| !column.nullable || column.nulls.is_some())?;
            Some((*at, column.single_dict()?.len().checked_add(column.nullable.into())?))
        };
        let stored = columns[*used.first()?].stored()?.column();
        let columns: Vec<(usize, u32)> = used.iter().map(with_ids).collect::<Option<_>>()?;
        let combinations = columns.iter().try_fold(1u64, |product, (_, ids)| product.checked_mul(u64::from(*ids)))?;
        let rows: u64 = (0..stored.blocks()).map(|block| u64::from(stored.block_rows(block))).sum();
        (combinations <= COMBINATIONS_MAX.min(rows)).then(|| Combinations { columns, results: OnceLock::new() })
    }

    /// Clears the bits of the rows that do not pass. `evaluate` tests some ascending rows. Returns the number of rows.
    pub fn apply(
        &self,
        input: &Input<'_>,
        vector: Vector,
        mask: &mut Mask,
        evaluate: impl FnOnce(&[u32]) -> Result<BooleanBuffer>,
    ) -> Result<usize> {
        let results = self.results.get_or_init(|| {
            (0..self.columns.iter().map(|(_, ids)| ids).product::<u32>()).map(|_| AtomicU8::new(UNKNOWN)).collect()
        });
        let mut selection = Selection::default();
        selection.set(input.simd, vector, mask);
        let rows = &selection.rows;
        if rows.is_empty() {
            return Ok(0);
        }
        let (mut codes, mut ids, mut nulls) = (vec![0; rows.len()], Vec::new(), Vec::new());
        for (column, radix) in &self.columns {
            column_ids(*column, input, &selection, &mut ids);
            null_places(input, &[*column], &selection, &mut nulls);
            nulls.iter().for_each(|row| ids[*row as usize] = radix - 1);
            codes.iter_mut().zip(&ids).for_each(|(code, id)| *code = *code * radix + id);
        }
        let mut found: Vec<u8> = codes.iter().map(|code| results[*code as usize].load(Relaxed)).collect();
        if found.contains(&UNKNOWN) {
            let unknown: Vec<usize> = (0..rows.len()).filter(|at| found[*at] == UNKNOWN).collect();
            let passes = evaluate(&unknown.iter().map(|at| rows[*at]).collect::<Vec<_>>())?;
            for (at, passes) in unknown.into_iter().zip(&passes) {
                found[at] = passes.into();
                results[codes[at] as usize].store(passes.into(), Relaxed);
            }
        }
        let mut passed = [0; WORDS];
        bits::pack(&found, &mut passed, |found| *found != 0);
        bits::keep(input.simd, mask, &passed);
        Ok(rows.len())
    }
}
