//! Numbers of selected rows on plain vectors: what aggregates with a kernel of their own are fed from.

use crate::error::Result;
use crate::exec::column::decode;
use crate::exec::column::frames;
use crate::exec::column::input::Input;
use crate::exec::column::runs::GroupRuns;
use crate::exec::column::selection::{Selection, Vector};
use crate::exec::column::steps::Steps;
use crate::kernels::arithmetic::{Near, distances, widen};
use crate::kernels::lookup::lookup;
use crate::kernels::{self, GROUP, Simd, gather};
use segfmt::encoding::packed::bits_for;
use segfmt::{IdPage, IntPage, Packed, Page, PageValues, Physical, Repeats, Runs};

/// Asks for the cache lines of the selected rows of a vector. Where these lie on most of its lines, the CPU itself sees what
/// comes next.
pub(crate) fn prefetch(input: &Input<'_>, column: usize, vector: Vector, rows: &[u32]) {
    if let Some(PageValues::Ids(IdPage::Packed(page)) | PageValues::Ints(IntPage::For { packed: page, .. })) =
        input.blocks[column].page().map(Page::values)
        && rows.len() * LINE_BITS < vector.len * usize::from(page.width()) / 2
    {
        kernels::prefetch::lines(page, rows, false);
    }
}

/// Groups that are summed in several tables side by side, and these tables.
pub(crate) const FEW: usize = 256;
pub(crate) const APART: usize = 4;
/// All rows of a span are decoded where at least one in this many is selected.
const COVERED: usize = 4;
/// Bits of a cache line.
const LINE_BITS: usize = 512;

/// The selected values of a packed vector.
fn packed(simd: Simd, packed: &Packed<'_>, selection: &Selection, out: &mut Vec<u32>) {
    let span = selection.span();
    if selection.dense && span.start.is_multiple_of(GROUP) {
        gather::decode(simd, packed, span.start, span.len, out);
    } else {
        gather::chosen(simd, packed, &selection.rows, selection.bits(), out);
    }
}

/// The rows from the first selected one to the last as a span, and the bits of the selected ones, where these are so many that all
/// between them are decoded as quickly. The span ends with the page, and the bits may go on.
fn covering(selection: &Selection, rows: usize) -> Option<(Vector, &[u64])> {
    let (first, bits) = selection.bits()?;
    let len = (bits.len() * 64).min(rows.saturating_sub(first));
    (selection.rows.len() * COVERED >= len).then_some((Vector { start: first, len }, bits))
}

/// Calls `all` for the values of a span, and keeps those that are selected. False where rows must be read one by one.
fn spanned(
    simd: Simd,
    selection: &Selection,
    rows: usize,
    out: &mut Vec<u32>,
    all: impl FnOnce(Vector, &mut Vec<u32>) -> bool,
) -> bool {
    if selection.dense {
        return all(selection.span(), out);
    }
    let Some((span, bits)) = covering(selection, rows) else { return false };
    let mut values = Vec::new();
    if !all(span, &mut values) {
        return false;
    }
    values.resize(bits.len() * 64, 0);
    gather::pick(simd, &values, bits, out);
    true
}

/// Which of some steps the values of an integer column are in.
pub(crate) fn column_steps(column: usize, steps: &Steps, input: &Input<'_>, selection: &Selection, out: &mut Vec<u32>) {
    let page = input.blocks[column].page().map(Page::values);
    if let Some(PageValues::Ints(page)) = page
        && spanned(input.simd, selection, page.len(), out, |span, out| {
            frames::steps(input.simd, page, steps, span, out)
        })
    {
        return;
    }
    let (mut ids, mut values) = (Vec::new(), Vec::new());
    match Integers::load(input, column, selection, &mut ids, &mut values) {
        Ok(integers) => steps.of(&integers, out),
        // A column of integers has them, or binding would have failed.
        Err(_) => out.resize(selection.rows.len(), 0),
    }
}

/// The ids of a span of runs. Most runs are short: eight ids are written at once, those too many are overwritten.
fn expand(runs: &Runs<'_>, span: Vector, out: &mut Vec<u32>) {
    out.clear();
    out.resize(span.len + 8, 0);
    let (mut at, mut run) = (0, runs.run_of(span.start));
    while at < span.len {
        let id = runs.ids()[run];
        let end = (runs.ends()[run] as usize - span.start).min(span.len);
        out[at..at + 8].copy_from_slice(&[id; 8]);
        if end > at + 8 {
            out[at + 8..end].fill(id);
        }
        at = end;
        run += 1;
    }
    out.truncate(span.len);
}

/// The ids of a span of short runs.
pub(crate) fn expand_repeats(simd: Simd, page: &Repeats<'_>, span: Vector, out: &mut Vec<u32>) {
    frames::expand(simd, &page.starts, span, out, |runs, ids| {
        let first = runs.start / GROUP * GROUP;
        gather::decode(simd, &page.ids, first, runs.end - first, ids);
        ids.drain(..runs.start - first);
    });
}

/// Ids of a dictionary column for the selected rows.
pub(crate) fn column_ids(column: usize, input: &Input<'_>, selection: &Selection, out: &mut Vec<u32>) {
    match input.blocks[column].page().and_then(|p| p.ids()) {
        Some(IdPage::Packed(page)) => packed(input.simd, page, selection, out),
        Some(page) => {
            let all = |span, out: &mut Vec<u32>| {
                match page {
                    IdPage::Runs(runs) => expand(runs, span, out),
                    IdPage::Repeats(page) => expand_repeats(input.simd, page, span, out),
                    _ => return false,
                }
                true
            };
            if !spanned(input.simd, selection, page.len(), out, all) {
                decode::ids(page, &selection.rows, out);
            }
        }
        None => {
            out.clear();
            out.resize(selection.rows.len(), 0);
        }
    }
}

/// Selected values of an integer column, in the form that costs least to make.
pub(crate) enum Integers<'a> {
    /// Above `base`, each of at most `width` bits.
    Offsets {
        base: i64,
        offsets: &'a [u32],
        width: u8,
    },
    /// Entries of an INT dictionary.
    Int {
        entries: &'a [i32],
        ids: &'a [u32],
    },
    Long {
        entries: &'a [i64],
        ids: &'a [u32],
    },
    Values(&'a [i64]),
}

impl<'a> Integers<'a> {
    /// `ids` and `values` are room for them.
    pub fn load(
        input: &'a Input<'_>,
        column: usize,
        selection: &Selection,
        ids: &'a mut Vec<u32>,
        values: &'a mut Vec<i64>,
    ) -> Result<Integers<'a>> {
        match input.blocks[column].page().map(Page::values) {
            Some(PageValues::Ints(IntPage::For { base, packed: page })) if page.width() <= 32 => {
                packed(input.simd, page, selection, ids);
                Ok(Integers::Offsets { base: *base, offsets: ids, width: page.width() })
            }
            Some(PageValues::Ints(page)) => {
                let mut reach = None;
                let offsets = |span, out: &mut Vec<u32>| {
                    reach = frames::offsets(input.simd, page, span, out);
                    reach.is_some()
                };
                if spanned(input.simd, selection, page.len(), ids, offsets)
                    && let Some((base, width)) = reach
                {
                    return Ok(Integers::Offsets { base, offsets: ids, width });
                }
                decode::ints(page, &selection.rows, ids, values);
                Ok(Integers::Values(values))
            }
            Some(PageValues::Ids(_)) => {
                column_ids(column, input, selection, ids);
                let dict = input.columns[column].dict()?;
                let dictionary = dict.cell.borrow_dependent();
                if let Some(straight) = dict.column.straight(dictionary, input.columns[column].nulls.is_some()) {
                    let last = dictionary.len() - 1;
                    let entry = |id: u32| dictionary.get_i64(id).unwrap_or(0);
                    let base = entry(straight.least);
                    if (straight.first, straight.last) != (0, last) {
                        match (dictionary.as_i32(), dictionary.as_i64()) {
                            (Some(entries), _) => distances(input.simd, straight, ids, |id| {
                                i64::from(entries[id as usize]).wrapping_sub(base) as u32
                            }),
                            (_, Some(entries)) => {
                                distances(input.simd, straight, ids, |id| {
                                    entries[id as usize].wrapping_sub(base) as u32
                                });
                            }
                            _ => {}
                        }
                    }
                    let width = bits_for(entry(last).wrapping_sub(base) as u64);
                    return Ok(Integers::Offsets { base, offsets: ids, width });
                }
                match (dictionary.as_i32(), dictionary.as_i64()) {
                    (Some(entries), _) => Ok(Integers::Int { entries, ids }),
                    (_, Some(entries)) => Ok(Integers::Long { entries, ids }),
                    _ => Ok(Integers::Values(&[])),
                }
            }
            _ => Ok(Integers::Values(&[])),
        }
    }

    /// No value is smaller than the first or greater than the second.
    pub fn bounds(&self) -> (i64, i64) {
        let ends = |first: Option<i64>, last: Option<i64>| (first.unwrap_or(0), last.unwrap_or(0));
        match self {
            Integers::Offsets { base, width, .. } => {
                (*base, base.saturating_add(i64::from(u32::MAX >> (32 - u32::from(*width)))))
            }
            // Dictionaries are sorted.
            Integers::Int { entries, .. } => {
                ends(entries.first().map(|v| i64::from(*v)), entries.last().map(|v| i64::from(*v)))
            }
            Integers::Long { entries, .. } => ends(entries.first().copied(), entries.last().copied()),
            Integers::Values([]) => (0, 0),
            Integers::Values(values) => kernels::arithmetic::bounds(Simd::get(), values),
        }
    }

    /// As numbers of 32 bits, when they are loaded as such.
    pub(crate) fn near(&self) -> Option<Near<'_>> {
        let (low, high) = self.bounds();
        let Integers::Offsets { offsets, .. } = self else { return None };
        i32::try_from(high).ok()?;
        Some(Near { least: i32::try_from(low).ok()?, above: offsets })
    }

    /// No absolute value is greater.
    pub fn largest(&self) -> u64 {
        let (low, high) = self.bounds();
        low.unsigned_abs().max(high.unsigned_abs())
    }

    /// The smallest, or greatest.
    pub fn extreme(&self, max: bool) -> Option<i64> {
        let of = |offsets: &[u32]| if max { offsets.iter().max() } else { offsets.iter().min() }.copied();
        match self {
            Integers::Offsets { base, offsets, .. } => of(offsets).map(|v| base.wrapping_add(i64::from(v))),
            // Entries are in the order of their ids.
            Integers::Int { entries, ids } => of(ids).map(|id| i64::from(entries[id as usize])),
            Integers::Long { entries, ids } => of(ids).map(|id| entries[id as usize]),
            Integers::Values(values) => if max { values.iter().max() } else { values.iter().min() }.copied(),
        }
    }

    /// How far the values are above `least`, in 32 bits: into `out`, or, where it returns something, in the room for ids that they
    /// were loaded with, and less than that by so much.
    pub fn above(&self, least: i64, out: &mut Vec<u32>) -> Option<u32> {
        if let Integers::Offsets { base, .. } = self {
            return Some(base.wrapping_sub(least) as u32);
        }
        if let Integers::Int { entries, ids } = self {
            out.clear();
            out.extend_from_slice(ids);
            // The low halves of the differences.
            lookup(Simd::get(), bytemuck::cast_slice(entries), (least as u32).wrapping_neg(), out);
            return None;
        }
        self.map(out, |value| value.wrapping_sub(least) as u32);
        None
    }

    /// Calls `f` with each value and what goes with it.
    #[inline(always)]
    pub fn zip<T>(&self, with: impl Iterator<Item = T>, mut f: impl FnMut(i64, T)) {
        match self {
            Integers::Offsets { base, offsets, .. } => {
                offsets.iter().zip(with).for_each(|(v, w)| f(base.wrapping_add(i64::from(*v)), w));
            }
            Integers::Int { entries, ids } => {
                ids.iter().zip(with).for_each(|(id, w)| f(i64::from(entries[*id as usize]), w));
            }
            Integers::Long { entries, ids } => ids.iter().zip(with).for_each(|(id, w)| f(entries[*id as usize], w)),
            Integers::Values(values) => values.iter().zip(with).for_each(|(v, w)| f(*v, w)),
        }
    }

    /// The sum, which the caller knows to fit.
    pub fn total(&self) -> i64 {
        let mut total = 0i64;
        self.zip(std::iter::repeat(()), |value, ()| total = total.wrapping_add(value));
        total
    }

    /// The value at a place of the selection.
    pub fn at(&self, place: usize) -> i64 {
        match self {
            Integers::Offsets { base, offsets, .. } => base.wrapping_add(i64::from(offsets[place])),
            Integers::Int { entries, ids } => i64::from(entries[ids[place] as usize]),
            Integers::Long { entries, ids } => entries[ids[place] as usize],
            Integers::Values(values) => values[place],
        }
    }

    /// The value of a dictionary's id.
    pub fn entry(&self, id: u32) -> i64 {
        match self {
            Integers::Int { entries, .. } => i64::from(entries[id as usize]),
            Integers::Long { entries, .. } => entries[id as usize],
            Integers::Offsets { .. } | Integers::Values(_) => 0,
        }
    }

    /// Adds the sum of each run to its group's. The caller knows that they fit.
    pub fn add_runs(&self, simd: Simd, runs: GroupRuns<'_>, sums: &mut [i64]) {
        if let Integers::Offsets { base, offsets, width } = self {
            let mut start = 0;
            kernels::sum::totals(simd, offsets, *width, runs.ends, |run, total| {
                let rows = i64::from(runs.ends[run] - std::mem::replace(&mut start, runs.ends[run]));
                sums[runs.groups[run] as usize] += base.wrapping_mul(rows).wrapping_add(total as i64);
            });
            return;
        }
        for (group, rows) in runs.each() {
            sums[group as usize] += match self {
                Integers::Int { entries, ids } => {
                    ids[rows].iter().map(|id| i64::from(entries[*id as usize])).sum::<i64>()
                }
                Integers::Long { entries, ids } => ids[rows].iter().map(|id| entries[*id as usize]).sum(),
                Integers::Values(values) => values[rows].iter().sum(),
                Integers::Offsets { .. } => 0,
            };
        }
    }

    /// Adds each value to the sum of its group.
    pub fn add_to(&self, sums: &mut [i64], groups: &[u32]) {
        if sums.len() <= FEW && groups.len() > FEW * APART {
            // Rows that follow each other often share a group: with several sums of it, none waits for the one before.
            let mut apart = [[0i64; FEW]; APART];
            let mut row = 0;
            self.zip(groups.iter(), |value, group| {
                let sum = &mut apart[row % APART][*group as usize % FEW];
                *sum = sum.wrapping_add(value);
                row += 1;
            });
            for sums_apart in apart {
                sums.iter_mut().zip(sums_apart).for_each(|(sum, more)| *sum = sum.wrapping_add(more));
            }
            return;
        }
        self.zip(groups.iter(), |value, group| {
            let sum = &mut sums[*group as usize];
            *sum = sum.wrapping_add(value);
        });
    }

    /// What becomes of each value.
    #[inline(always)]
    pub fn map<T>(&self, out: &mut Vec<T>, f: impl Fn(i64) -> T) {
        out.clear();
        match self {
            Integers::Offsets { base, offsets, .. } => {
                out.extend(offsets.iter().map(|v| f(base.wrapping_add(i64::from(*v)))));
            }
            Integers::Int { entries, ids } => out.extend(ids.iter().map(|id| f(i64::from(entries[*id as usize])))),
            Integers::Long { entries, ids } => out.extend(ids.iter().map(|id| f(entries[*id as usize]))),
            Integers::Values(values) => out.extend(values.iter().map(|v| f(*v))),
        }
    }

    pub fn write(&self, out: &mut Vec<i64>) {
        match self {
            Integers::Offsets { base, offsets, .. } => widen(Simd::get(), *base, offsets, out),
            other => other.map(out, |value| value),
        }
    }
}

/// The selected values of a numeric column as doubles.
pub(crate) fn load_doubles(
    input: &Input<'_>,
    column: usize,
    selection: &Selection,
    (ids, integers): (&mut Vec<u32>, &mut Vec<i64>),
    out: &mut Vec<f64>,
) -> Result<()> {
    let bound = &input.columns[column];
    match input.blocks[column].page().map(Page::values) {
        Some(PageValues::Floats(page)) => decode::floats(page, &selection.rows, ids, out),
        Some(PageValues::Ids(_)) if bound.ty.data.physical() == Physical::Float => {
            column_ids(column, input, selection, ids);
            let dictionary = bound.dict()?.cell.borrow_dependent();
            out.clear();
            if let Some(entries) = dictionary.as_f64() {
                out.extend(ids.iter().map(|id| entries[*id as usize]));
            } else if let Some(entries) = dictionary.as_f32() {
                out.extend(ids.iter().map(|id| f64::from(entries[*id as usize])));
            }
        }
        _ => {
            Integers::load(input, column, selection, ids, integers)?.map(out, |value| value as f64);
        }
    }
    Ok(())
}
