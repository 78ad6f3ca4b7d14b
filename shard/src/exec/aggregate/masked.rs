//! Sums of a vector's rows under a mask: no row is picked out of its column.

use crate::exec::column::frames;
use crate::exec::column::input::Input;
use crate::exec::column::loads::{Integers, expand_repeats};
use crate::exec::column::selection::{Mask, Selection, Vector};
use crate::kernels::arithmetic::{Near, Op, Straight, dot};
use crate::kernels::sum::masked_sum;
use crate::kernels::unpack::unpack;
use crate::kernels::{self, GROUP, GROUP_WORDS, Simd, count_ones};
use segfmt::{IdPage, IntPage, Packed, PageValues, Runs};

/// Rows multiplied at once: their values stay in the L1 cache.
const MULTIPLIED: usize = 1024;

/// The sum of an integer column under a mask, and what no absolute value is above; `None` when the rows must be read one by one.
pub(crate) fn total(
    input: &Input<'_>,
    column: usize,
    page: &PageValues<'_>,
    vector: Vector,
    mask: &Mask,
) -> Option<(i64, u64)> {
    let same = |value: i64| {
        let total = value.checked_mul(count_ones(mask) as i64)?;
        Some((total, value.unsigned_abs()))
    };
    let groups = || {
        let words = mask.as_chunks::<GROUP_WORDS>().0.iter();
        words.enumerate().take(vector.len.div_ceil(GROUP)).map(|(i, words)| (vector.start / GROUP + i, words))
    };
    let packed = |base: i64, packed: &Packed<'_>| {
        if packed.width() > 32 || !vector.start.is_multiple_of(GROUP) {
            return None;
        }
        let above =
            groups().map(|(g, words)| masked_sum(input.simd, packed.form(), packed.group(g), words)).sum::<u64>();
        let largest = base.unsigned_abs().saturating_add(packed.mask());
        let total = base.checked_mul(count_ones(mask) as i64)?.checked_add(i64::try_from(above).ok()?)?;
        Some((total, largest))
    };
    // Ids of a stretch without gaps are summed as they are, the others are put right one by one, if they are few.
    let straight = |page: &Packed<'_>, straight: Straight, entry: &dyn Fn(usize) -> Option<i64>| {
        let least = entry(straight.least as usize)?;
        let (above, largest) = packed(least.checked_add(straight.more())?, page)?;
        let mut others = *mask;
        let (first, n) = (vector.start / GROUP, vector.len.div_ceil(GROUP));
        let groups = &page.bytes()[first * page.group_bytes()..(first + n) * page.group_bytes()];
        let stretch = (straight.first, straight.last);
        kernels::range::keep(input.simd, page.form(), groups, stretch, true, &mut others[..n * GROUP_WORDS]);
        if count_ones(&others) * 16 > vector.len {
            return None;
        }
        let mut total = above;
        for (i, word) in others.iter().enumerate() {
            let mut rest = *word;
            while rest != 0 {
                let id = page.get(vector.start + i * 64 + rest.trailing_zeros() as usize);
                total = total.checked_add(entry(id as usize)? - least - straight.more() - id as i64)?;
                rest &= rest - 1;
            }
        }
        Some((total, largest.max(entry(straight.last as usize)?.unsigned_abs())))
    };
    match page {
        PageValues::Ints(IntPage::Constant { value, .. }) => same(*value),
        PageValues::Ints(IntPage::For { base, packed: page }) => packed(*base, page),
        PageValues::Ints(page) => frames::total(input.simd, page, vector, mask),
        PageValues::Ids(page) => {
            let dict = input.columns[column].dict().ok()?;
            let dictionary = dict.cell.borrow_dependent();
            let (ints, longs) = (dictionary.as_i32(), dictionary.as_i64());
            let entry = |id: usize| ints.map(|v| i64::from(v[id])).or_else(|| longs.map(|v| v[id]));
            let (first, last) = (entry(0)?, entry(dictionary.len() as usize - 1)?);
            if let (IdPage::Packed(page), Some(stretch)) =
                (page, dict.column.straight(dictionary, input.columns[column].nulls.is_some()))
                && let Some((total, largest)) = straight(page, stretch, &entry)
            {
                return Some((total, largest.max(first.unsigned_abs()).max(last.unsigned_abs())));
            }
            match page {
                IdPage::Constant { id, .. } => same(entry(*id as usize)?),
                // Entries without a gap: the value is the first one plus the id.
                IdPage::Packed(page) if last.checked_sub(first) == Some(i64::from(dictionary.len()) - 1) => {
                    packed(first, page)
                }
                IdPage::Packed(page) if vector.start.is_multiple_of(GROUP) => {
                    let largest = first.unsigned_abs().max(last.unsigned_abs());
                    largest.checked_mul(vector.len as u64).filter(|most| *most <= i64::MAX as u64)?;
                    let mut ids = [0; GROUP];
                    let mut total = 0;
                    for (group, words) in groups().filter(|(_, words)| words.iter().any(|w| *w != 0)) {
                        unpack(input.simd, page.form(), page.group(group), &mut ids);
                        total += match (ints, longs) {
                            (Some(entries), _) => masked_entries(&ids, words, |id| i64::from(entries[id as usize])),
                            (_, Some(entries)) => masked_entries(&ids, words, |id| entries[id as usize]),
                            _ => return None,
                        };
                    }
                    Some((total, largest))
                }
                IdPage::Repeats(page) => {
                    let largest = first.unsigned_abs().max(last.unsigned_abs());
                    largest.checked_mul(vector.len as u64).filter(|most| *most <= i64::MAX as u64)?;
                    let mut ids = Vec::new();
                    expand_repeats(input.simd, page, vector, &mut ids);
                    let total = match (ints, longs) {
                        (Some(entries), _) => masked_rows(&mut ids, mask, |id| i64::from(entries[id as usize])),
                        (_, Some(entries)) => masked_rows(&mut ids, mask, |id| entries[id as usize]),
                        _ => return None,
                    };
                    Some((total, largest))
                }
                IdPage::Runs(runs) => {
                    let largest = first.unsigned_abs().max(last.unsigned_abs());
                    largest.checked_mul(vector.len as u64).filter(|most| *most <= i64::MAX as u64)?;
                    let mut total = 0;
                    match (ints, longs) {
                        (Some(entries), _) => runs_of(runs, vector, mask, |id, rows| {
                            total += i64::from(entries[id as usize]) * i64::from(rows);
                        }),
                        (_, Some(entries)) => runs_of(runs, vector, mask, |id, rows| {
                            total += entries[id as usize] * i64::from(rows);
                        }),
                        _ => return None,
                    }
                    Some((total, largest))
                }
                _ => None,
            }
        }
        _ => None,
    }
}

/// The sum of a sum, difference or product of two integer columns under a mask, and what no absolute result is above; `None` as
/// in [`total`]. `room` is for the values of the columns.
pub(crate) fn pair(
    input: &Input<'_>,
    (left, op, right): (usize, Op, usize),
    vector: Vector,
    mask: &Mask,
    room: [&mut Vec<u32>; 2],
    rows: &mut Selection,
) -> Option<(i64, u64)> {
    if op != Op::Multiply {
        let total = |column: usize| total(input, column, input.blocks[column].page()?.values(), vector, mask);
        let (left, right) = (total(left)?, total(right)?);
        let total = if op == Op::Add { left.0.checked_add(right.0) } else { left.0.checked_sub(right.0) };
        return Some((total?, left.1.saturating_add(right.1)));
    }
    if let (Some(left), Some(right)) = (Lane::of(input, left), Lane::of(input, right)) {
        return left.dot(&right, input.simd, vector, mask);
    }
    let [left_room, right_room] = room;
    let (mut total, mut largest) = (0, 0);
    for from in (0..vector.len).step_by(MULTIPLIED) {
        let len = MULTIPLIED.min(vector.len - from);
        let words = &mask[from / 64..(from + len).div_ceil(64)];
        if words.iter().all(|word| *word == 0) {
            continue;
        }
        rows.all(input.simd, Vector { start: vector.start + from, len });
        let (mut spare_left, mut spare_right) = (Vec::new(), Vec::new());
        let l = Integers::load(input, left, rows, left_room, &mut spare_left).ok()?;
        let r = Integers::load(input, right, rows, right_room, &mut spare_right).ok()?;
        largest = l.largest().saturating_mul(r.largest()).max(largest);
        // The sum of all products of this vector fits, whatever they are.
        if largest > i64::MAX as u64 / vector.len as u64 {
            return None;
        }
        total += dot(input.simd, l.near()?, r.near()?, words);
    }
    Some((total, largest))
}

/// A column whose packed numbers are how far its values are above `least`.
struct Lane<'a> {
    page: &'a Packed<'a>,
    least: i32,
    greatest: i32,
}

impl<'a> Lane<'a> {
    fn of(input: &'a Input<'_>, column: usize) -> Option<Lane<'a>> {
        let (page, least) = match input.blocks[column].page()?.values() {
            PageValues::Ints(IntPage::For { base, packed }) => (packed, *base),
            PageValues::Ids(IdPage::Packed(page)) => {
                let dict = input.columns[column].dict().ok()?;
                let dictionary = dict.cell.borrow_dependent();
                // Entries without a gap.
                let (first, last) = (dictionary.get_i64(0).ok()?, dictionary.get_i64(dictionary.len() - 1).ok()?);
                (last.checked_sub(first)? == i64::from(dictionary.len()) - 1).then_some((page, first))?
            }
            _ => return None,
        };
        let greatest = least.checked_add(i64::try_from(page.mask()).ok()?)?;
        (page.width() <= 32).then_some(())?;
        Some(Lane { page, least: i32::try_from(least).ok()?, greatest: i32::try_from(greatest).ok()? })
    }

    fn largest(&self) -> u64 {
        u64::from(self.least.unsigned_abs().max(self.greatest.unsigned_abs()))
    }

    /// The sum of products under a mask, and what no product is above; `None` where the sum may not fit.
    fn dot(&self, other: &Lane<'_>, simd: Simd, vector: Vector, mask: &Mask) -> Option<(i64, u64)> {
        let largest = self.largest() * other.largest();
        if largest > i64::MAX as u64 / vector.len as u64 {
            return None;
        }
        let (mut left, mut right) = ([0; GROUP], [0; GROUP]);
        let (first, groups) = (vector.start / GROUP, vector.len.div_ceil(GROUP));
        let mut total = 0;
        for (group, words) in (first..first + groups).zip(mask.as_chunks::<GROUP_WORDS>().0) {
            if words.iter().any(|word| *word != 0) {
                unpack(simd, self.page.form(), self.page.group(group), &mut left);
                unpack(simd, other.page.form(), other.page.group(group), &mut right);
                let near = |lane: &Lane<'_>, above| Near { least: lane.least, above };
                total += dot(simd, near(self, &left), near(other, &right), words);
            }
        }
        Some((total, largest))
    }
}

/// The sum over the selected rows of a vector; `ids` are all of its rows.
#[inline(always)]
fn masked_rows(ids: &mut Vec<u32>, mask: &Mask, entry: impl Fn(u32) -> i64) -> i64 {
    ids.resize(ids.len().next_multiple_of(GROUP), 0);
    let groups = ids.as_chunks().0.iter().zip(mask.as_chunks().0);
    groups
        .filter(|(_, words)| words.iter().any(|w| *w != 0))
        .map(|(ids, words)| masked_entries(ids, words, &entry))
        .sum()
}

#[inline(always)]
fn masked_entries(ids: &[u32; GROUP], mask: &[u64; GROUP_WORDS], entry: impl Fn(u32) -> i64) -> i64 {
    let mut total = 0;
    for (ids, word) in ids.as_chunks::<64>().0.iter().zip(mask) {
        // Subtracting a few rows costs less than masking all.
        if word.count_zeros() <= 8 {
            let (mut sum, mut rest) = (ids.iter().fold(0_i64, |sum, id| sum.wrapping_add(entry(*id))), !word);
            while rest != 0 {
                sum = sum.wrapping_sub(entry(ids[rest.trailing_zeros() as usize]));
                rest &= rest - 1;
            }
            total += sum;
        } else {
            total += ids.iter().enumerate().map(|(i, id)| entry(*id) & -((word >> i & 1) as i64)).sum::<i64>();
        }
    }
    total
}

/// Calls `f` with each run's id and the selected rows in it.
fn runs_of(runs: &Runs<'_>, vector: Vector, mask: &Mask, mut f: impl FnMut(u32, u32)) {
    let (mut at, mut run) = (0, runs.run_of(vector.start));
    let full = count_ones(mask) == vector.len;
    while at < vector.len {
        let end = (runs.ends()[run] as usize - vector.start).min(vector.len);
        f(runs.ids()[run], if full { (end - at) as u32 } else { count_range(mask, at, end) });
        at = end;
        run += 1;
    }
}

/// Set bits `from..to`, which are not empty.
#[inline]
fn count_range(mask: &[u64], from: usize, to: usize) -> u32 {
    let (first, last) = (from / 64, (to - 1) / 64);
    let head = u64::MAX << (from % 64);
    let tail = u64::MAX >> (63 - (to - 1) % 64);
    if first == last {
        return (mask[first] & head & tail).count_ones();
    }
    let whole: u32 = mask[first + 1..last].iter().map(|w| w.count_ones()).sum();
    (mask[first] & head).count_ones() + whole + (mask[last] & tail).count_ones()
}
