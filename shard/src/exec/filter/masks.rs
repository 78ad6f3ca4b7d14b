//! Masks of one column's values: the kernels of a filter, by page encoding.

use crate::exec::column::frames;
use crate::exec::column::id_test::IdTest;
use crate::exec::column::selection::{Mask, VECTOR, Vector, WORDS};
use crate::kernels::repeats::spread;
use crate::kernels::set::members;
use crate::kernels::{self, GROUP, GROUP_WORDS, Simd, count_ones};
use roaring::RoaringBitmap;
use segfmt::value::ordered_f64;
use segfmt::{FloatPage, IdPage, IntPage, Packed, Page, Repeats, Runs, Starts};

/// With fewer wanted rows than one in this many, the run of each is looked for.
const SPARSE: usize = 128;

/// Keeps the rows of a bitmap of the segment. `first` is the segment's number of the vector's first row.
pub(crate) fn row_mask(rows: &RoaringBitmap, first: u64, vector: Vector, mask: &mut Mask) {
    let mut passed = [0; WORDS];
    // Segments have fewer than 2^32 rows.
    let (from, to) = (first as u32, (first + vector.len as u64) as u32);
    for row in rows.range(from..to) {
        let at = (row - from) as usize;
        passed[at / 64] |= 1 << (at % 64);
    }
    mask.iter_mut().zip(passed).for_each(|(m, p)| *m &= p);
}

/// A block column that is not what binding saw has no rows to give.
pub(crate) fn missing(mask: &mut Mask) -> u64 {
    debug_assert!(false, "a filter column is not of the kind it was bound as");
    *mask = [0; WORDS];
    0
}

/// The groups of a vector that starts with one, and their part of its mask.
#[inline]
fn whole_groups<'a, 'm>(packed: &Packed<'a>, vector: Vector, mask: &'m mut Mask) -> (&'a [u8], &'m mut [u64]) {
    let (first, groups) = (vector.start / GROUP, vector.len.div_ceil(GROUP));
    let bytes = &packed.bytes()[first * packed.group_bytes()..(first + groups) * packed.group_bytes()];
    (bytes, &mut mask[..groups * GROUP_WORDS])
}

/// Runs a kernel over the groups of a vector that still have wanted rows. A vector may start and end inside a group, at a
/// whole word of its mask.
#[inline]
fn by_group(vector: Vector, mask: &mut Mask, negated: bool, mut kernel: impl FnMut(usize, &mut [u64; GROUP_WORDS])) {
    debug_assert_eq!(vector.start % 64, 0);
    let flip = if negated { u64::MAX } else { 0 };
    let skip = vector.start % GROUP / 64;
    let words = vector.len.div_ceil(64);
    let mut at = 0;
    let mut from = skip;
    let mut group = vector.start / GROUP;
    while at < words {
        let n = (GROUP_WORDS - from).min(words - at);
        let here = &mut mask[at..at + n];
        if here.iter().any(|w| *w != 0) {
            let mut bits = [0; GROUP_WORDS];
            kernel(group, &mut bits);
            here.iter_mut().zip(&bits[from..]).for_each(|(word, bits)| *word &= bits ^ flip);
        }
        at += n;
        from = 0;
        group += 1;
    }
}

/// Words for the runs of a vector: one each row, which may begin anywhere in a group, and a word behind them.
const RUN_WORDS: usize = WORDS + 2 * GROUP_WORDS;

/// As [`by_group`], with a kernel over runs: each row is what its run is.
fn by_run(
    starts: &Starts<'_>,
    vector: Vector,
    mask: &mut Mask,
    negated: bool,
    simd: Simd,
    mut kernel: impl FnMut(usize, &mut [u64; GROUP_WORDS]),
) {
    debug_assert_eq!(vector.start % 64, 0);
    let wanted = |word: &u64| *word != 0;
    let (Some(first), Some(last)) = (mask.iter().position(wanted), mask.iter().rposition(wanted)) else { return };
    let words = vector.start / 64 + first..vector.start / 64 + last + 1;
    let next = starts.before(words.start * 64);
    let end = starts.before((words.end * 64).min(starts.len()));
    // The run before goes on into these rows.
    let group = next.saturating_sub(1) / GROUP;
    let mut passed = [0; RUN_WORDS];
    for (group, bits) in (group..end.div_ceil(GROUP)).zip(passed.as_chunks_mut().0) {
        kernel(group, bits);
    }
    let mut rows = [0; WORDS];
    spread(simd, &starts.words()[words], &passed, next - group * GROUP, &mut rows);
    let flip = if negated { u64::MAX } else { 0 };
    mask[first..=last].iter_mut().zip(rows).for_each(|(word, rows)| *word &= rows ^ flip);
}

pub(crate) fn id_mask(page: &IdPage<'_>, test: &IdTest, vector: Vector, mask: &mut Mask, simd: Simd) {
    let negated = matches!(test, IdTest::Range { negated: true, .. });
    match (page, test) {
        (_, IdTest::All) => {}
        (_, IdTest::None) => *mask = [0; WORDS],
        (IdPage::Constant { id, .. }, test) => {
            if !test.contains(*id) {
                *mask = [0; WORDS];
            }
        }
        (IdPage::Packed(packed), IdTest::Range { lo, hi, negated }) if vector.start.is_multiple_of(GROUP) => {
            let (groups, mask) = whole_groups(packed, vector, mask);
            kernels::range::keep(simd, packed.form(), groups, (*lo, *hi), *negated, mask);
        }
        (IdPage::Packed(packed), IdTest::Set(set)) if vector.start.is_multiple_of(GROUP) => {
            let (groups, mask) = whole_groups(packed, vector, mask);
            kernels::set::keep(simd, packed.form(), groups, set, mask);
        }
        (IdPage::Packed(ids), test) => {
            by_group(vector, mask, negated, |group, bits| id_bits(ids, test, group, bits, simd));
        }
        (IdPage::Repeats(Repeats { starts, ids }), test) => {
            by_run(starts, vector, mask, negated, simd, |group, bits| id_bits(ids, test, group, bits, simd));
        }
        (IdPage::Runs(runs), IdTest::Range { lo, hi, negated }) => {
            let (lo, span) = (*lo, hi - lo);
            run_mask(runs, vector, mask, |id| (id.wrapping_sub(lo) <= span) != *negated);
        }
        (IdPage::Runs(runs), IdTest::Set(set)) => run_mask(runs, vector, mask, |id| set.contains(id)),
    }
}

/// Keeps the rows of runs whose id passes. Where that changes a bit is flipped, and a bit is set in the end where the number of
/// flips up to it is odd: no run costs a guess of what comes next.
#[inline(always)]
fn run_mask(runs: &Runs<'_>, vector: Vector, mask: &mut Mask, passes: impl Fn(u32) -> bool) {
    if count_ones(mask) * SPARSE < vector.len {
        for (i, word) in mask.iter_mut().enumerate() {
            let mut rest = *word;
            while rest != 0 {
                let row = vector.start + i * 64 + rest.trailing_zeros() as usize;
                if !passes(runs.ids()[runs.run_of(row)]) {
                    *word &= !(rest & rest.wrapping_neg());
                }
                rest &= rest - 1;
            }
        }
        return;
    }
    let (start, end) = (vector.start as u32, (vector.start + vector.len) as u32);
    let mut flips = [0u64; WORDS + 1];
    let (mut at, mut run, mut before) = (start, runs.run_of(vector.start), false);
    while at < end {
        let now = passes(runs.ids()[run]);
        let place = (at - start) as usize;
        flips[place / 64] ^= u64::from(now != before) << (place % 64);
        before = now;
        at = runs.ends()[run];
        run += 1;
    }
    let mut carry = 0;
    for (word, flips) in mask.iter_mut().zip(flips) {
        let odd = odd_up_to(flips) ^ carry;
        *word &= odd;
        carry = 0u64.wrapping_sub(odd >> 63);
    }
}

/// Bit `i` says whether the number of set bits up to `i` is odd.
fn odd_up_to(mut word: u64) -> u64 {
    for shift in [1, 2, 4, 8, 16, 32] {
        word ^= word << shift;
    }
    word
}

/// The ids of a group that a test names; a negated one wants the others.
#[inline]
fn id_bits(ids: &Packed<'_>, test: &IdTest, group: usize, bits: &mut [u64; GROUP_WORDS], simd: Simd) {
    match test {
        IdTest::Range { lo, hi, .. } => kernels::range::range(simd, ids.form(), ids.group(group), *lo, *hi, bits),
        IdTest::Set(set) => members(simd, ids.form(), ids.group(group), set, bits),
        IdTest::All => *bits = [u64::MAX; GROUP_WORDS],
        IdTest::None => {}
    }
}

pub(crate) fn set_bits(mask: &mut Mask, from: usize, to: usize) {
    let mut at = from;
    while at < to {
        let end = (at / 64 * 64 + 64).min(to);
        let n = end - at;
        let ones = if n == 64 { u64::MAX } else { (1 << n) - 1 };
        mask[at / 64] |= ones << (at % 64);
        at = end;
    }
}

pub(crate) fn list_mask(page: &Page<'_>, test: &IdTest, all: bool, vector: Vector, mask: &mut Mask) -> u64 {
    let (Some(lists), Some(ids)) = (page.lists(), page.ids()) else { return missing(mask) };
    let mut offsets = Vec::new();
    lists.offsets(vector.start..vector.start + vector.len, &mut offsets);
    let (first, last) = (offsets[0] as usize, offsets[vector.len] as usize);
    // A running count of the elements that decide their row: those that pass, or with `all` those that fail.
    let mut counts = vec![0; last - first + 1];
    let values = &mut counts[1..];
    ids.decode(first..last, values);
    let mut count = 0;
    for value in values {
        count += u32::from(test.contains(*value) != all);
        *value = count;
    }
    let count_at = |offset: &u32| counts[*offset as usize - first];
    for (word, rows) in mask.iter_mut().zip((0..vector.len).step_by(64)) {
        let offsets = &offsets[rows..=vector.len.min(rows + 64)];
        let decided = offsets.windows(2).map(|ends| count_at(&ends[0]) != count_at(&ends[1]));
        *word &= decided.enumerate().fold(0, |passed, (row, decided)| passed | u64::from(decided != all) << row);
    }
    (last - first) as u64
}

pub(crate) fn int_mask(
    page: &IntPage<'_>,
    lo: i64,
    hi: i64,
    negated: bool,
    vector: Vector,
    mask: &mut Mask,
    simd: Simd,
) {
    match page {
        IntPage::Constant { value, .. } => {
            if (lo <= *value && *value <= hi) == negated {
                *mask = [0; WORDS];
            }
        }
        IntPage::For { base, packed } => {
            // Bounds relative to the base; the packed value is never below it.
            let (lo, hi) = (i128::from(lo) - i128::from(*base), i128::from(hi) - i128::from(*base));
            let max = i128::from(packed.mask());
            if hi < 0 || lo > max {
                if !negated {
                    *mask = [0; WORDS];
                }
                return;
            }
            let (lo, hi) = (lo.max(0) as u64, hi.min(max) as u64);
            if packed.width() <= 32 && vector.start.is_multiple_of(GROUP) {
                let (groups, mask) = whole_groups(packed, vector, mask);
                kernels::range::keep(simd, packed.form(), groups, (lo as u32, hi as u32), negated, mask);
            } else if packed.width() <= 32 {
                by_group(vector, mask, negated, |group, bits| {
                    kernels::range::range(simd, packed.form(), packed.group(group), lo as u32, hi as u32, bits);
                });
            } else {
                let mut values = [0; GROUP];
                for (i, words) in mask.chunks_exact_mut(GROUP_WORDS).enumerate().take(vector.len.div_ceil(GROUP)) {
                    let at = vector.start + i * GROUP;
                    let n = (vector.start + vector.len - at).min(GROUP);
                    packed.decode_u64(at..at + n, &mut values[..n]);
                    let mut bits = [0; GROUP_WORDS];
                    kernels::range::range_u64(&values, lo, hi, &mut bits);
                    let flip = if negated { u64::MAX } else { 0 };
                    words.iter_mut().zip(bits).for_each(|(w, b)| *w &= b ^ flip);
                }
            }
        }
        IntPage::Frames(page) => {
            by_group(vector, mask, negated, |group, bits| frames::bits(page, group, lo, hi, bits, simd));
        }
        IntPage::Repeats { starts, values } => {
            by_run(starts, vector, mask, negated, simd, |group, bits| frames::bits(values, group, lo, hi, bits, simd));
        }
        IntPage::Delta(delta) => {
            let firsts = delta.ascending();
            by_group(vector, mask, negated, |group, bits| {
                // In ascending values all but the groups at the ends of the range are known by their neighbours.
                let ends = firsts.and_then(|firsts| Some((firsts[group], *firsts.get(group + 1)?)));
                match ends {
                    Some((first, next)) if next < lo || hi < first => {}
                    Some((first, next)) if lo <= first && next <= hi => *bits = [u64::MAX; GROUP_WORDS],
                    _ => {
                        let mut values = [0; GROUP];
                        let rows = group * GROUP..((group + 1) * GROUP).min(page.len());
                        page.decode(rows.clone(), &mut values[..rows.len()]);
                        for (word, values) in bits.iter_mut().zip(values.as_chunks::<64>().0) {
                            let passes = |(i, v): (usize, &i64)| u64::from(lo <= *v && *v <= hi) << i;
                            *word = values.iter().enumerate().map(passes).sum();
                        }
                    }
                }
            });
        }
    }
}

pub(crate) fn float_mask(page: &FloatPage<'_>, lo: u64, hi: u64, negated: bool, vector: Vector, mask: &mut Mask) {
    if let FloatPage::Constant { value, .. } = page {
        let key = ordered_f64(*value);
        if (lo <= key && key <= hi) == negated {
            *mask = [0; WORDS];
        }
        return;
    }
    let rows = vector.start..vector.start + vector.len;
    let mut bits = [0; WORDS];
    match page {
        FloatPage::Raw64(values) => kernels::floats::range(&values[rows], lo, hi, &mut bits),
        FloatPage::Decimal(decimals) => {
            // Values ascend with their packed integers, so the range is one of those.
            let (first, end) = (decimals.partition_point(|key| key < lo), decimals.partition_point(|key| key <= hi));
            if first < end {
                bits = *mask;
                let integers = IntPage::For { base: 0, packed: decimals.packed() };
                int_mask(&integers, first as i64, end as i64 - 1, false, vector, &mut bits, Simd::get());
            }
            for (row, value) in decimals.exceptions_in(rows) {
                let (at, is_inside) = (row - vector.start, (lo..=hi).contains(&ordered_f64(value)));
                bits[at / 64] = bits[at / 64] & !(1 << (at % 64)) | u64::from(is_inside) << (at % 64);
            }
        }
        _ => {
            let mut values = [0.0; VECTOR];
            page.decode(rows, &mut values[..vector.len]);
            kernels::floats::range(&values[..vector.len], lo, hi, &mut bits);
        }
    }
    let flip = if negated { u64::MAX } else { 0 };
    mask.iter_mut().zip(bits).for_each(|(m, b)| *m &= b ^ flip);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exec::column::frames::tests::with_page;
    use crate::exec::column::selection::first;
    use proptest::prelude::*;

    /// Neighbours that differ by little, so that a page holds the differences. Half of them never descend.
    fn walks() -> impl Strategy<Value = Vec<i64>> {
        let steps = proptest::collection::vec(0i64..4, 600..6000);
        (any::<i32>(), prop_oneof![Just(0i64), Just(-1)], steps).prop_map(|(start, down, steps)| {
            let start = i64::from(start) << 20;
            steps.into_iter().scan(start, |at, step| Some(std::mem::replace(at, *at + step + down))).collect()
        })
    }

    proptest! {
        #[test]
        fn ranges_of_differences_are_those_of_the_values(values in walks(), a in 0.0..1.0f64, b in 0.0..1.0f64, near in -2i64..3, negated: bool) {
            with_page(&values, |page| {
                prop_assert!(matches!(page, IntPage::Delta(_)));
                let value = |share: f64| values[(share * values.len() as f64) as usize] + near;
                let (lo, hi) = (value(a.min(b)), value(a.max(b)));
                for start in (0..values.len()).step_by(VECTOR) {
                    let vector = Vector { start, len: (values.len() - start).min(VECTOR) };
                    let mut mask = first(vector.len);
                    int_mask(page, lo, hi, negated, vector, &mut mask, Simd::get());
                    for (i, value) in values[start..].iter().take(vector.len).enumerate() {
                        prop_assert_eq!(mask[i / 64] >> (i % 64) & 1 == 1, (lo <= *value && *value <= hi) != negated);
                    }
                    prop_assert_eq!(count_ones(&mask), (0..vector.len).filter(|i| mask[i / 64] >> (i % 64) & 1 == 1).count());
                }
                Ok::<(), TestCaseError>(())
            })?;
        }
    }
}
