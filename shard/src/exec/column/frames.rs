//! Integers in frames, stored once a row or once a run: which ones pass a test, and their values.

use crate::exec::column::selection::{Mask, Vector};
use crate::exec::column::steps::Steps;
use crate::kernels::arithmetic::quotients;
use crate::kernels::range::{range, range_u64};
use crate::kernels::sum::masked_sum;
use crate::kernels::unpack::unpack;
use crate::kernels::{GROUP, GROUP_WORDS, Simd, count_ones, repeats};
use segfmt::{Frames, IntPage, Starts};
use std::ops::Range;

/// The values of a frame in `lo..=hi`.
pub(crate) fn bits(frames: &Frames<'_>, group: usize, lo: i64, hi: i64, bits: &mut [u64; GROUP_WORDS], simd: Simd) {
    let frame = frames.frame(group);
    let all = |passes| [if passes { u64::MAX } else { 0 }; GROUP_WORDS];
    let Some(steps) = frame.steps else {
        *bits = all(lo <= frame.base && frame.base <= hi);
        return;
    };
    if hi < frame.base || lo > hi {
        *bits = all(false);
        return;
    }
    // Bounds as steps above the base.
    let above = |bound: i64| bound.wrapping_sub(frame.base) as u64;
    let lo = if lo <= frame.base { 0 } else { above(lo).div_ceil(frames.step()) };
    let hi = above(hi) / frames.step();
    if lo > steps.mask() {
        *bits = all(false);
    } else if steps.width() <= 32 {
        range(simd, steps.form(), steps.bytes(), lo as u32, hi.min(steps.mask()) as u32, bits);
    } else {
        let mut values = [0; GROUP];
        steps.decode_u64(0..GROUP, &mut values);
        range_u64(&values, lo, hi, bits);
    }
}

/// From this many wanted values of a frame on, unpacking all of it is cheaper than reading them one by one.
const WHOLE_FRAME: usize = 64;

/// Appends the values at `places`, which ascend; one may come again.
pub(crate) fn pick(frames: &Frames<'_>, places: &[u32], out: &mut Vec<i64>) {
    let mut rest = places;
    let mut unpacked = [0; GROUP];
    while let Some(first) = rest.first() {
        let group = *first as usize / GROUP;
        let (here, others) = rest.split_at(rest.partition_point(|place| *place as usize / GROUP == group));
        rest = others;
        let frame = frames.frame(group);
        match frame.steps {
            None => out.resize(out.len() + here.len(), frame.base),
            Some(steps) if steps.width() <= 32 && here.len() >= WHOLE_FRAME => {
                unpack(Simd::get(), steps.form(), steps.bytes(), &mut unpacked);
                let value = |place: &u32| frames.value(frame.base, u64::from(unpacked[*place as usize % GROUP]));
                out.extend(here.iter().map(value));
            }
            Some(steps) => {
                out.extend(here.iter().map(|place| frames.value(frame.base, steps.get(*place as usize % GROUP))));
            }
        }
    }
}

/// The values of a span of rows as their distance from a base, and that base and the bits that distances take. `None` where
/// the page has no frames, or needs more than 32 bits.
pub(crate) fn offsets(simd: Simd, page: &IntPage<'_>, span: Vector, out: &mut Vec<u32>) -> Option<(i64, u8)> {
    let (frames, starts) = match page {
        IntPage::Frames(frames) => (frames, None),
        IntPage::Repeats { starts, values } => (values, Some(starts)),
        _ => return None,
    };
    let (base, width) = frames.reach();
    if width > 32 {
        return None;
    }
    out.clear();
    match starts {
        None => append(simd, frames, base, span.start..span.start + span.len, out),
        Some(starts) => expand(simd, starts, span, out, |runs, values| append(simd, frames, base, runs, values)),
    }
    Some((base, width))
}

/// Which of some steps each value of a span is in; false where frames do not tell. A value that several rows share is looked at
/// once.
pub(crate) fn steps(simd: Simd, page: &IntPage<'_>, steps: &Steps, span: Vector, out: &mut Vec<u32>) -> bool {
    let (frames, starts) = match page {
        IntPage::Frames(frames) => (frames, None),
        IntPage::Repeats { starts, values } => (values, Some(starts)),
        _ => return false,
    };
    let Some(width) = steps.in_units(frames.step()).filter(|_| frames.widest() <= 32) else { return false };
    let append = |places: Range<usize>, out: &mut Vec<u32>| {
        let mut unpacked = [0; GROUP];
        let mut at = places.start;
        while at < places.end {
            let end = (at / GROUP * GROUP + GROUP).min(places.end);
            let frame = frames.frame(at / GROUP);
            let (first, more) = steps.within(frame.base, frames.step(), width);
            let before = out.len();
            out.resize(before + end - at, first);
            if let Some(packed) = frame.steps {
                unpack(simd, packed.form(), packed.bytes(), &mut unpacked);
                quotients(simd, &unpacked[at % GROUP..][..end - at], more, width, first, &mut out[before..]);
            }
            at = end;
        }
    };
    out.clear();
    match starts {
        None => append(span.start..span.start + span.len, out),
        Some(starts) => expand(simd, starts, span, out, append),
    }
    true
}

/// The sum of the rows of a mask, and what no absolute value is above; `None` where rows must be read one by one.
pub(crate) fn total(simd: Simd, page: &IntPage<'_>, vector: Vector, mask: &Mask) -> Option<(i64, u64)> {
    let words = vector.start / 64..(vector.start + vector.len).div_ceil(64);
    let (frames, places, rows) = match page {
        IntPage::Repeats { starts, values } => {
            let mut rows = Vec::new();
            repeats::count_rows(simd, &starts.words()[words.clone()], &mask[..words.len()], &mut rows);
            (values, starts.runs_of(&(vector.start..vector.start + vector.len)), rows)
        }
        IntPage::Frames(frames) if vector.start.is_multiple_of(GROUP) => {
            (frames, vector.start..vector.start + vector.len, Vec::new())
        }
        _ => return None,
    };
    let (base, width) = frames.reach();
    if width > 32 {
        return None;
    }
    let mut total = 0i128;
    let mut unpacked = [0; GROUP];
    let mut at = places.start;
    while at < places.end {
        let end = (at / GROUP * GROUP + GROUP).min(places.end);
        let frame = frames.frame(at / GROUP);
        let (count, above) = if rows.is_empty() {
            let words = &mask.as_chunks().0[(at - places.start) / GROUP];
            (count_ones(words) as u64, frame.steps.map_or(0, |s| masked_sum(simd, s.form(), s.bytes(), words)))
        } else {
            let rows = &rows[at - places.start..end - places.start];
            let above = frame.steps.map_or(0, |steps| {
                unpack(simd, steps.form(), steps.bytes(), &mut unpacked);
                rows.iter().zip(&unpacked[at % GROUP..]).map(|(rows, v)| u64::from(*rows) * u64::from(*v)).sum()
            });
            (rows.iter().map(|rows| u64::from(*rows)).sum(), above)
        };
        total += i128::from(frame.base) * i128::from(count) + i128::from(frames.step()) * i128::from(above);
        at = end;
    }
    let largest = base.unsigned_abs().saturating_add(u64::MAX >> (64 - u32::from(width)));
    Some((i64::try_from(total).ok()?, largest))
}

/// Distances from `base`, which fit.
fn append(simd: Simd, frames: &Frames<'_>, base: i64, places: Range<usize>, out: &mut Vec<u32>) {
    let step = frames.step() as u32;
    let mut unpacked = [0; GROUP];
    let mut at = places.start;
    while at < places.end {
        let end = (at / GROUP * GROUP + GROUP).min(places.end);
        let frame = frames.frame(at / GROUP);
        let up = frame.base.wrapping_sub(base) as u32;
        match frame.steps {
            None => out.resize(out.len() + end - at, up),
            Some(steps) => {
                unpack(simd, steps.form(), steps.bytes(), &mut unpacked);
                let here = &unpacked[at % GROUP..][..end - at];
                out.extend(here.iter().map(|steps| up.wrapping_add(steps.wrapping_mul(step))));
            }
        }
        at = end;
    }
}

/// Gives each row of a span the value of its run; `of_runs` appends those of some runs.
pub(crate) fn expand(
    simd: Simd,
    starts: &Starts<'_>,
    span: Vector,
    out: &mut Vec<u32>,
    of_runs: impl FnOnce(Range<usize>, &mut Vec<u32>),
) {
    let (first, end) = (span.start / 64, (span.start + span.len).div_ceil(64));
    let mut values = Vec::new();
    of_runs(starts.runs_of(&(first * 64..(end * 64).min(starts.len()))), &mut values);
    // The kernel reads eight values at a time.
    values.resize(values.len() + 8, 0);
    out.clear();
    repeats::expand(simd, &starts.words()[first..end], &values, out);
    out.truncate(span.start + span.len - first * 64);
    out.drain(..span.start % 64);
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::exec::column::selection::{VECTOR, first};
    use crate::exec::column::steps::Span;
    use proptest::prelude::*;
    use segfmt::{
        AlignedBuf, ColumnInput, ColumnSpec, DataType, EncodingHint, Page, SegmentInfo, SegmentWriter, Values,
    };

    /// Clusters of whole steps, each value some times: frames or runs of them.
    fn values() -> impl Strategy<Value = Vec<i64>> {
        let cluster = (any::<i32>(), proptest::collection::vec((0i64..3000, 1usize..7), 200..900));
        (proptest::collection::vec(cluster, 1..4), prop_oneof![Just(1i64), Just(60_000)], any::<bool>()).prop_map(
            |(clusters, step, repeated)| {
                let times = |n: usize| if repeated { n } else { 1 };
                let of = |(near, values): (i32, Vec<(i64, usize)>)| {
                    values
                        .into_iter()
                        .flat_map(move |(v, n)| std::iter::repeat_n((i64::from(near >> 4) + v) * step, times(n)))
                };
                clusters.into_iter().flat_map(of).collect()
            },
        )
    }

    /// A page that holds some values without a dictionary.
    pub(crate) fn with_page<T>(values: &[i64], test: impl FnOnce(&IntPage<'_>) -> T) -> T {
        let info = SegmentInfo { rows: values.len() as u64, ..SegmentInfo::default() };
        let mut writer = SegmentWriter::new(Vec::new(), info).unwrap();
        let raw = EncodingHint::Raw { codec: segfmt::Codec::PassThrough };
        let spec = ColumnSpec { encoding: raw, ..ColumnSpec::new("c", DataType::Long) };
        writer.write_column(&spec, ColumnInput { values: Values::I64(values), nulls: None, lists: None }).unwrap();
        let file = writer.finish_into().unwrap().1;
        let segment = segfmt::Segment::open(&file, file.len() as u64).unwrap();
        let column = &segment.columns()[0];
        let at = column.page(0);
        let bytes = AlignedBuf::copy_of(&file[at.offset as usize..][..at.len as usize]);
        test(Page::parse(column, 0, &bytes).unwrap().ints().unwrap())
    }

    proptest! {
        #[test]
        fn equals_the_values(values in values(), a in 0.0..1.0f64, b in 0.0..1.0f64, low in 0.0..1.0f64, high in 0.0..1.0f64) {
            with_page(&values, |page| {
            let place = |share: f64| (share * values.len() as f64) as usize;
            let (from, to) = (place(a.min(b)), place(a.max(b)).max(place(a.min(b)) + 1));
            for simd in Simd::ALL {
                let mut out = Vec::new();
                if let Some((base, width)) = offsets(simd, page, Vector { start: from, len: to - from }, &mut out) {
                    prop_assert!(out.iter().all(|v| u64::from(*v) <= u64::MAX >> (64 - u32::from(width))));
                    prop_assert!(out.iter().map(|v| base + i64::from(*v)).eq(values[from..to].iter().copied()), "{simd:?}");
                }
            }
            let ends = (*values.iter().min().unwrap(), *values.iter().max().unwrap());
            for width in [1i64, 60_000, 180_000, 7] {
                let Some(all) = Steps::new(DataType::Long, Span { ends, default: None }, width) else { continue };
                for simd in Simd::ALL {
                    let mut out = Vec::new();
                    if steps(simd, page, &all, Vector { start: from, len: to - from }, &mut out) {
                        let first = ends.0.div_euclid(width);
                        prop_assert!(values[from..to].iter().zip(&out).all(|(v, s)| v.div_euclid(width) - first == i64::from(*s)));
                        prop_assert_eq!(out.len(), to - from);
                    }
                }
            }
            let mask: Mask = std::array::from_fn(|i| if a < 0.5 { u64::MAX } else { (i as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15) });
            for start in (0..values.len()).step_by(VECTOR) {
                let vector = Vector { start, len: (values.len() - start).min(VECTOR) };
                let mask: Mask = std::array::from_fn(|i| mask[i] & first(vector.len)[i]);
                let here = values[start..].iter().take(vector.len).enumerate();
                let expected: i64 = here.filter(|(i, _)| mask[i / 64] >> (i % 64) & 1 == 1).map(|(_, v)| v).sum();
                for simd in Simd::ALL {
                    if let Some((sum, largest)) = total(simd, page, vector, &mask) {
                        prop_assert_eq!(sum, expected, "{:?}", simd);
                        prop_assert!(values.iter().all(|v| v.unsigned_abs() <= largest));
                    }
                }
            }
            if let IntPage::Frames(frames) = page {
                let rows: Vec<u32> = (0..values.len() as u32).filter(|r| r % 7 < 2 || r / 512 == 1).collect();
                let mut out = Vec::new();
                pick(frames, &rows, &mut out);
                prop_assert!(out.iter().copied().eq(rows.iter().map(|r| values[*r as usize])));
                let (x, y) = (values[place(low)], values[place(high)]);
                for (lo, hi) in [(x.min(y), x.max(y)), (x.min(y) + 1, x.max(y) - 1), (i64::MIN, x), (x, i64::MAX)] {
                    for (group, values) in values.chunks(GROUP).enumerate() {
                        for simd in Simd::ALL {
                            let mut passed = [7; GROUP_WORDS];
                            bits(frames, group, lo, hi, &mut passed, simd);
                            let passes = |(i, v): (usize, &i64)| (passed[i / 64] >> (i % 64) & 1 == 1) == (lo..=hi).contains(v);
                            prop_assert!(values.iter().enumerate().all(passes), "{simd:?} {lo}..={hi}");
                        }
                    }
                }
            }
                Ok::<(), TestCaseError>(())
            })?;
        }
    }
}
