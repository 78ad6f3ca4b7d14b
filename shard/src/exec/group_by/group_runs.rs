//! Groups of sorted rows: where the keys stay the same for several rows, these are counted and summed together.

use crate::exec::column::input::Input;
use crate::exec::column::selection::Vector;
use crate::exec::group_by::keys::KeyPlan;
use crate::exec::query::numbers::Numbers;
use crate::kernels::{count_ones, select};
use segfmt::IdPage;

/// Rows that must follow each other on average: with fewer, a look at each row is as cheap.
pub(super) const LONG: usize = 8;

/// The ids of a key's column in a block, when they are in runs and none is null.
fn page<'a>(key: &KeyPlan, input: &'a Input<'_>) -> Option<&'a IdPage<'a>> {
    let (column, numbers) = match key {
        KeyPlan::Ids { column, numbers, .. } | KeyPlan::Mapped { column, numbers, .. } => (*column, numbers),
        KeyPlan::Elements { .. } | KeyPlan::Constant(_) => return None,
    };
    let bound = &input.columns[column];
    let nulls = bound.nulls.is_some() && bound.stored().is_none_or(|s| s.column().null_count(input.block) > 0);
    let page = input.blocks[column].page()?.ids()?;
    (!nulls && !matches!(numbers, Numbers::Steps(_)) && !matches!(page, IdPage::Packed(_))).then_some(page)
}

/// Where a key changes in a vector, as [`crate::exec::column::runs::GroupRuns::ends`]; false when that is not known or too often.
pub(super) fn ends<'k>(
    keys: impl Iterator<Item = &'k KeyPlan>,
    input: &Input<'_>,
    vector: Vector,
    out: &mut Vec<u32>,
) -> bool {
    out.clear();
    if vector.len == 0 {
        return true;
    }
    let (start, end) = (vector.start as u32, (vector.start + vector.len) as u32);
    // A bit for the last row of each run: what several keys' runs have in common need not be compared.
    let mut last = vec![0u64; vector.len.div_ceil(64)];
    for key in keys {
        let runs = match page(key, input) {
            Some(IdPage::Runs(runs)) => runs,
            Some(IdPage::Constant { .. }) => continue,
            _ => return false,
        };
        let ends = &runs.ends()[runs.run_of(vector.start)..];
        if ends.get(vector.len / LONG).is_some_and(|far| *far < end) {
            return false;
        }
        for row in ends.iter().take_while(|run| **run < end).map(|run| (run - 1 - start) as usize) {
            last[row / 64] |= 1 << (row % 64);
        }
    }
    last[(vector.len - 1) / 64] |= 1 << ((vector.len - 1) % 64);
    if count_ones(&last) * LONG > vector.len.max(LONG) {
        return false;
    }
    select::rows(input.simd, &last, 1, out);
    true
}

/// The number of a key in each run that [`ends`] found.
pub(super) fn numbers(
    key: &KeyPlan,
    segment: usize,
    input: &Input<'_>,
    vector: Vector,
    ends: &[u32],
    out: &mut Vec<u32>,
) {
    out.clear();
    match page(key, input) {
        Some(IdPage::Runs(runs)) => {
            let mut run = runs.run_of(vector.start);
            // Each run of the page has an end here: the next one is at most one further.
            out.extend(ends.iter().map(|end| {
                run += usize::from(runs.ends()[run] < vector.start as u32 + end);
                runs.ids()[run]
            }));
        }
        Some(IdPage::Constant { id, .. }) => out.resize(ends.len(), *id),
        _ => out.resize(ends.len(), 0),
    }
    key.number_ids(segment, out);
}
