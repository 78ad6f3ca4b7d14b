//! Which values of a group lie in `lo..=hi`, as a bit mask, compared in the narrowest lane.

use super::unpack::unpack;
use super::{GROUP, GROUP_WORDS, Simd, any_row, check_group, portable};
#[cfg(target_arch = "x86_64")]
use super::{avx2, by_width, portable::avx2::range_avx2, set};
use segfmt::Form;

/// Bits of the rows whose value is in `lo..=hi`, of 1 to 32 bits; bounds past them are cut.
pub fn range(simd: Simd, form: Form, group: &[u8], lo: u32, hi: u32, out: &mut [u64; GROUP_WORDS]) {
    check_group(form, group);
    *out = [u64::MAX; GROUP_WORDS];
    keep(simd, form, group, (lo, hi), false, out);
}

/// Clears the bits of rows whose value is not in `lo..=hi`, or is when `negated`. `groups` are whole groups that follow each
/// other; rows that are not wanted any more are not looked at where a group has no others.
pub fn keep(simd: Simd, form: Form, groups: &[u8], (lo, hi): (u32, u32), negated: bool, mask: &mut [u64]) {
    let flip = if negated { u64::MAX } else { 0 };
    let max = u32::MAX >> (32 - u32::from(form.width()));
    if lo > hi || lo > max {
        mask.iter_mut().for_each(|word| *word &= flip);
        return;
    }
    let span = hi.min(max) - lo;
    #[cfg(target_arch = "x86_64")]
    if simd.avx2() {
        // SAFETY: `Simd` has asked the CPU for what each half needs.
        unsafe {
            match (simd.avx512(), form.width()) {
                (true, 1..=8) => by_width!(8, form, keep8(groups, lo as u8, span as u8, flip, mask)),
                (true, 9..=16) => by_width!(16, form, keep16(groups, lo as u16, span as u16, flip, mask)),
                (true, _) => by_width!(32, form, keep32(groups, lo, span, flip, mask)),
                (false, 1..=4) => {
                    let ids = (2u16 << span).wrapping_sub(1) << lo;
                    set::keep_nibbles(form, groups, ids ^ flip as u16, mask);
                }
                (false, 5..=8 | 16 | 32) => {
                    by_width!(@ form, range_avx2(groups, lo, span, flip, mask); 5 6 7 8 16 32)
                }
                (false, 9..16) => by_width!(16, form, keep_avx2_16(groups, lo as u16, span as u16, flip, mask)),
                (false, _) => by_width!(32, form, keep_avx2_32(groups, lo, span, flip, mask)),
            }
        }
        return;
    }
    let _ = simd;
    portable::keep(form, groups, portable::Test::Range { lo, span }, flip, mask);
}

/// Keeps the rows whose value passes.
pub(super) fn keep_portable(simd: Simd, form: Form, groups: &[u8], mask: &mut [u64], passes: impl Fn(u32) -> bool) {
    let mut values = [0; GROUP];
    for (group, words) in groups.chunks_exact(usize::from(form.width()) * 64).zip(mask.as_chunks_mut::<GROUP_WORDS>().0)
    {
        if any_row(words) {
            unpack(simd, form, group, &mut values);
            for (word, values) in words.iter_mut().zip(values.as_chunks::<64>().0) {
                *word &= values.iter().enumerate().fold(0, |w, (i, v)| w | (u64::from(passes(*v)) << i));
            }
        }
    }
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn keep_avx2_16<const W: usize>(groups: &[u8], lo: u16, span: u16, flip: u64, mask: &mut [u64]) {
    use std::arch::x86_64::*;
    let (lo, span) = (_mm256_set1_epi16(lo as i16), _mm256_set1_epi16(span as i16));
    avx2::keep16::<W>(groups, flip, mask, |v| {
        let above = _mm256_sub_epi16(v, lo);
        _mm256_cmpeq_epi16(_mm256_min_epu16(above, span), above)
    });
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn keep_avx2_32<const W: usize, const R: bool>(groups: &[u8], lo: u32, span: u32, flip: u64, mask: &mut [u64]) {
    use std::arch::x86_64::*;
    let (lo, span) = (_mm256_set1_epi32(lo as i32), _mm256_set1_epi32(span as i32));
    avx2::keep32::<W, R>(groups, flip, mask, |v| {
        let above = _mm256_sub_epi32(v, lo);
        _mm256_cmpeq_epi32(_mm256_min_epu32(above, span), above)
    });
}

#[cfg(target_arch = "x86_64")]
use super::avx512::{self, steps};

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx512f,avx512bw")]
fn keep8<const W: usize>(groups: &[u8], lo: u8, span: u8, flip: u64, mask: &mut [u64]) {
    use std::arch::x86_64::*;
    let (lo, span) = (_mm512_set1_epi8(lo as i8), _mm512_set1_epi8(span as i8));
    for (group, words) in avx512::groups::<W>(groups).iter().zip(mask.as_chunks_mut::<GROUP_WORDS>().0) {
        if any_row(words) {
            steps!(S in 8 => {
                let above = _mm512_sub_epi8(avx512::step8::<W, S>(group), lo);
                words[S] &= _mm512_cmple_epu8_mask(above, span) ^ flip
            });
        }
    }
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx512f,avx512bw")]
fn keep16<const W: usize>(groups: &[u8], lo: u16, span: u16, flip: u64, mask: &mut [u64]) {
    use std::arch::x86_64::*;
    let (lo, span) = (_mm512_set1_epi16(lo as i16), _mm512_set1_epi16(span as i16));
    for (group, words) in avx512::groups::<W>(groups).iter().zip(mask.as_chunks_mut::<GROUP_WORDS>().0) {
        if any_row(words) {
            let mut bits = [0; GROUP_WORDS];
            steps!(S in 16 => {
                let above = _mm512_sub_epi16(avx512::step16::<W, S>(group), lo);
                bits[S / 2] |= u64::from(_mm512_cmple_epu16_mask(above, span)) << (S % 2 * 32)
            });
            words.iter_mut().zip(bits).for_each(|(word, bits)| *word &= bits ^ flip);
        }
    }
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx512f,avx512bw")]
fn keep32<const W: usize, const R: bool>(groups: &[u8], lo: u32, span: u32, flip: u64, mask: &mut [u64]) {
    use std::arch::x86_64::*;
    let (lo, span) = (_mm512_set1_epi32(lo as i32), _mm512_set1_epi32(span as i32));
    for (group, words) in avx512::groups::<W>(groups).iter().zip(mask.as_chunks_mut::<GROUP_WORDS>().0) {
        if any_row(words) {
            let mut bits = [0; GROUP_WORDS];
            steps!(S in 32 => {
                let above = _mm512_sub_epi32(avx512::step32::<W, R, S>(group), lo);
                bits[S / 4] |= u64::from(_mm512_cmple_epu32_mask(above, span)) << (S % 4 * 16)
            });
            words.iter_mut().zip(bits).for_each(|(word, bits)| *word &= bits ^ flip);
        }
    }
}

/// Bits of the rows whose value is in `lo..=hi`, for values of 33 to 64 bits already unpacked.
pub fn range_u64(values: &[u64; GROUP], lo: u64, hi: u64, out: &mut [u64; GROUP_WORDS]) {
    let span = hi.wrapping_sub(lo);
    for (word, values) in out.iter_mut().zip(values.chunks_exact(64)) {
        *word =
            values.iter().enumerate().fold(0, |w, (i, v)| w | (u64::from(lo <= hi && v.wrapping_sub(lo) <= span) << i));
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests_support::{packed, values};
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn equals_a_comparison_of_each_value((form, values) in values(32), a: u32, b: u32, near: bool) {
            let max = u32::MAX >> (32 - u32::from(form.width()));
            // Bounds inside the width's range half of the time, so that masks are mixed.
            let (lo, hi) = if near { (a & max, b & max) } else { (a, b) };
            let group = packed(form, &values);
            for simd in Simd::ALL {
                // Two groups, the first of them without a wanted row.
                let twice = [&group[..], &group[..]].concat();
                for negated in [false, true] {
                    let mut mask = [0; GROUP_WORDS * 2];
                    mask[GROUP_WORDS..].fill(0xff00_ffff_ffff_fff1);
                    keep(simd, form, &twice, (lo, hi), negated, &mut mask);
                    prop_assert_eq!(&mask[..GROUP_WORDS], &[0; GROUP_WORDS]);
                    for (i, v) in values.iter().enumerate() {
                        let inside = u64::from(lo) <= *v && *v <= u64::from(hi);
                        let wanted = 0xff00_ffff_ffff_fff1_u64 >> (i % 64) & 1 == 1;
                        prop_assert_eq!(mask[GROUP_WORDS + i / 64] >> (i % 64) & 1 == 1, wanted && inside != negated);
                    }
                }
                let mut out = [7; GROUP_WORDS];
                range(simd, form, &group, lo, hi, &mut out);
                for (i, v) in values.iter().enumerate() {
                    let expected = u64::from(lo) <= *v && *v <= u64::from(hi);
                    prop_assert_eq!(out[i / 64] >> (i % 64) & 1 == 1, expected, "{:?} row {} value {} in {}..={}", simd, i, v, lo, hi);
                }
            }
        }

        #[test]
        fn wide_values_compare_too(values in proptest::collection::vec(any::<u64>(), 512), lo: u64, hi: u64) {
            let values: [u64; GROUP] = values.try_into().unwrap();
            let mut out = [7; GROUP_WORDS];
            range_u64(&values, lo, hi, &mut out);
            for (i, v) in values.iter().enumerate() {
                prop_assert_eq!(out[i / 64] >> (i % 64) & 1 == 1, lo <= *v && *v <= hi);
            }
        }
    }
}
