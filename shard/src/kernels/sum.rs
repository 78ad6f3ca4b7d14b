//! Sum of the values of a group under a row mask, in the lanes they are packed in.

use super::{GROUP_WORDS, Simd, check_group, portable};
#[cfg(target_arch = "x86_64")]
use super::{by_width, portable::avx2::sum_avx2};
use segfmt::Form;

/// Sum of the values whose bit is set. They have 1 to 32 bits: the sum fits 41.
pub fn masked_sum(simd: Simd, form: Form, group: &[u8], mask: &[u64; GROUP_WORDS]) -> u64 {
    check_group(form, group);
    #[cfg(target_arch = "x86_64")]
    if simd.avx512() {
        // SAFETY: `Simd::avx512` has asked the CPU.
        return unsafe {
            match form.width() {
                1..=8 => by_width!(8, form, wide8(group, mask)),
                9..=16 => by_width!(16, form, wide16(group, mask)),
                _ => by_width!(32, form, wide32(group, mask)),
            }
        };
    }
    #[cfg(target_arch = "x86_64")]
    if simd.avx2() {
        // SAFETY: `Simd::avx2` has asked the CPU, and the group's length was checked.
        return unsafe {
            match form.width() {
                1..=8 => by_width!(8, form, sum8(group, mask)),
                9..=16 => by_width!(16, form, sum_avx2(group, mask)),
                32 => sum_avx2::<32>(group, mask),
                _ => by_width!(32, form, sum32(group, mask)),
            }
        };
    }
    let _ = simd;
    portable::masked_sum(form, group, mask)
}

#[cfg(target_arch = "x86_64")]
use super::avx512::{self, steps};

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx512f,avx512bw")]
fn wide8<const W: usize>(group: &[u8], mask: &[u64; GROUP_WORDS]) -> u64 {
    use std::arch::x86_64::*;
    let mut sum = _mm512_setzero_si512();
    for group in avx512::groups::<W>(group) {
        steps!(S in 8 => {
            let v = _mm512_maskz_mov_epi8(mask[S], avx512::step8::<W, S>(group));
            sum = _mm512_add_epi64(sum, _mm512_sad_epu8(v, _mm512_setzero_si512()))
        });
    }
    _mm512_reduce_add_epi64(sum) as u64
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx512f,avx512bw")]
fn wide16<const W: usize>(group: &[u8], mask: &[u64; GROUP_WORDS]) -> u64 {
    use std::arch::x86_64::*;
    let mut sum = _mm512_setzero_si512();
    for group in avx512::groups::<W>(group) {
        steps!(S in 16 => {
            let v = _mm512_maskz_mov_epi16((mask[S / 2] >> (S % 2 * 32)) as u32, avx512::step16::<W, S>(group));
            // At most 32 additions of 16 bits: no 32-bit lane overflows.
            sum = _mm512_add_epi32(sum, _mm512_and_si512(v, _mm512_set1_epi32(0xffff)));
            sum = _mm512_add_epi32(sum, _mm512_srli_epi32::<16>(v))
        });
    }
    _mm512_reduce_add_epi64(widen(sum)) as u64
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx512f,avx512bw")]
fn wide32<const W: usize, const R: bool>(group: &[u8], mask: &[u64; GROUP_WORDS]) -> u64 {
    use std::arch::x86_64::*;
    let (mut sum, mut narrow) = (_mm512_setzero_si512(), _mm512_setzero_si512());
    for group in avx512::groups::<W>(group) {
        steps!(S in 32 => {
            let v = _mm512_maskz_mov_epi32((mask[S / 4] >> (S % 4 * 16)) as u16, avx512::step32::<W, R, S>(group));
            // 32 additions of up to 27 bits fit 32 bits; wider values are widened at once.
            if W <= 27 { narrow = _mm512_add_epi32(narrow, v) } else { sum = _mm512_add_epi64(sum, widen(v)) }
        });
    }
    _mm512_reduce_add_epi64(_mm512_add_epi64(sum, widen(narrow))) as u64
}

/// Sixteen 32-bit lanes as eight 64-bit sums.
#[cfg(target_arch = "x86_64")]
#[inline]
#[target_feature(enable = "avx512f,avx512bw")]
fn widen(v: std::arch::x86_64::__m512i) -> std::arch::x86_64::__m512i {
    use std::arch::x86_64::*;
    _mm512_add_epi64(_mm512_and_si512(v, _mm512_set1_epi64(0xffff_ffff)), _mm512_srli_epi64::<32>(v))
}

/// Calls `each` with the sum of each run of unpacked values of up to `width` bits. Runs follow each other, and `ends` says where
/// each ends.
pub fn totals(simd: Simd, values: &[u32], width: u8, ends: &[u32], mut each: impl FnMut(usize, u64)) {
    #[cfg(target_arch = "x86_64")]
    if simd.avx2() {
        // SAFETY: `Simd` has asked the CPU.
        unsafe {
            match simd.avx512() {
                true => totals_avx512(values, ends, each),
                false => totals_avx2(values, width, ends, each),
            }
        }
        return;
    }
    let _ = (simd, width);
    each_run(values, ends, |run, values| each(run, values.iter().map(|v| u64::from(*v)).sum()));
}

#[inline(always)]
fn each_run(values: &[u32], ends: &[u32], mut f: impl FnMut(usize, &[u32])) {
    let mut start = 0;
    for (run, end) in ends.iter().enumerate() {
        f(run, &values[start..*end as usize]);
        start = *end as usize;
    }
}

/// Short runs are common: the last values of each are one masked load, not a loop of their own.
#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx512f,avx512bw")]
fn totals_avx512(values: &[u32], ends: &[u32], mut each: impl FnMut(usize, u64)) {
    use std::arch::x86_64::*;
    let mut start = 0;
    for (run, end) in ends.iter().enumerate() {
        let (sixteens, rest) = values[start..*end as usize].as_chunks::<16>();
        let keep = (1u32 << rest.len()) as u16 - 1;
        // SAFETY: only the lanes of `rest` are read, which `keep` names.
        let mut sum = widen(unsafe { _mm512_maskz_loadu_epi32(keep, rest.as_ptr().cast()) });
        for sixteen in sixteens {
            // SAFETY: `sixteen` is 64 bytes long; the load does not need alignment.
            sum = _mm512_add_epi64(sum, widen(unsafe { _mm512_loadu_si512(sixteen.as_ptr().cast()) }));
        }
        each(run, _mm512_reduce_add_epi64(sum) as u64);
        start = *end as usize;
    }
}

/// As [`totals_avx512`], eight at a time.
#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn totals_avx2(values: &[u32], width: u8, ends: &[u32], mut each: impl FnMut(usize, u64)) {
    use std::arch::x86_64::*;
    /// From place 8 - n on, n lanes are chosen.
    const KEEP: [i32; 16] = [-1, -1, -1, -1, -1, -1, -1, -1, 0, 0, 0, 0, 0, 0, 0, 0];
    let mut start = 0;
    for (run, end) in ends.iter().enumerate() {
        let (eights, rest) = values[start..*end as usize].as_chunks::<8>();
        start = *end as usize;
        // SAFETY: eight of the sixteen are read from one of the first nine places; of `rest` only its own lanes are.
        let last = unsafe {
            let keep = _mm256_loadu_si256(KEEP.as_ptr().add(8 - rest.len()).cast());
            _mm256_maskload_epi32(rest.as_ptr().cast(), keep)
        };
        // SAFETY: `eight` is 32 bytes long; the load does not need alignment.
        let load = |eight: &[u32; 8]| unsafe { _mm256_loadu_si256(eight.as_ptr().cast()) };
        // Few narrow values fit 32 bits in sum.
        let sum = if u32::from(width) + (eights.len() as u32 + 1).ilog2() < 32 {
            avx2::widen(eights.iter().fold(last, |sum, eight| _mm256_add_epi32(sum, load(eight))))
        } else {
            eights.iter().fold(avx2::widen(last), |sum, eight| _mm256_add_epi64(sum, avx2::widen(load(eight))))
        };
        each(run, avx2::total(sum));
    }
}

/// The least of some values; `u32::MAX` of none.
pub fn least(simd: Simd, values: impl Iterator<Item = u32>) -> u32 {
    #[cfg(target_arch = "x86_64")]
    if simd.avx2() {
        // SAFETY: `Simd::avx2` has asked the CPU.
        return unsafe { least_avx2(values) };
    }
    let _ = simd;
    values.fold(u32::MAX, u32::min)
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn least_avx2(values: impl Iterator<Item = u32>) -> u32 {
    values.fold(u32::MAX, u32::min)
}

#[cfg(target_arch = "x86_64")]
pub(super) mod avx2 {
    use std::arch::x86_64::*;

    /// Sum of four 64-bit lanes.
    #[inline]
    #[target_feature(enable = "avx2")]
    pub(in super::super) fn total(v: __m256i) -> u64 {
        let pair = _mm_add_epi64(_mm256_castsi256_si128(v), _mm256_extracti128_si256::<1>(v));
        (_mm_cvtsi128_si64(pair) as u64).wrapping_add(_mm_extract_epi64::<1>(pair) as u64)
    }

    /// Eight 32-bit lanes as four 64-bit sums.
    #[inline]
    #[target_feature(enable = "avx2")]
    pub(in super::super) fn widen(v: __m256i) -> __m256i {
        _mm256_add_epi64(_mm256_and_si256(v, _mm256_set1_epi64x(0xffff_ffff)), _mm256_srli_epi64::<32>(v))
    }
}

#[cfg(target_arch = "x86_64")]
use super::avx2::{step8, step32};

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn sum8<const W: usize>(group: &[u8], mask: &[u64; GROUP_WORDS]) -> u64 {
    use std::arch::x86_64::*;
    let spread = _mm256_setr_epi8(
        0, 0, 0, 0, 0, 0, 0, 0, 1, 1, 1, 1, 1, 1, 1, 1, 2, 2, 2, 2, 2, 2, 2, 2, 3, 3, 3, 3, 3, 3, 3, 3,
    );
    let bits = _mm256_set1_epi64x(0x8040_2010_0804_0201_u64 as i64);
    let mut sum = _mm256_setzero_si256();
    steps!(S in 16 => {
        let here = _mm256_set1_epi32((mask[S / 2] >> (S % 2 * 32)) as i32);
        let chosen = _mm256_and_si256(_mm256_shuffle_epi8(here, spread), bits);
        let chosen = _mm256_cmpeq_epi8(chosen, bits);
        let v = _mm256_and_si256(step8::<W>(group, S / 2, S % 2), chosen);
        sum = _mm256_add_epi64(sum, _mm256_sad_epu8(v, _mm256_setzero_si256()))
    });
    avx2::total(sum)
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn sum32<const W: usize, const R: bool>(group: &[u8], mask: &[u64; GROUP_WORDS]) -> u64 {
    use std::arch::x86_64::*;
    let bits = _mm256_setr_epi32(1, 2, 4, 8, 16, 32, 64, 128);
    let mut sum = _mm256_setzero_si256();
    let mut narrow = _mm256_setzero_si256();
    let mut add = |step: usize, half: usize| {
        let here = _mm256_set1_epi32((mask[step / 4] >> (16 * (step % 4) + 8 * half)) as i32);
        let chosen = _mm256_cmpeq_epi32(_mm256_and_si256(here, bits), bits);
        let v = _mm256_and_si256(step32::<W, R>(group, step, half), chosen);
        // 64 additions of up to 26 bits fit 32 bits; wider values are widened at once.
        if W <= 26 {
            narrow = _mm256_add_epi32(narrow, v);
        } else {
            sum = _mm256_add_epi64(sum, avx2::widen(v));
        }
    };
    steps!(S in 32 => {
        add(S, 0);
        add(S, 1)
    });
    avx2::total(_mm256_add_epi64(sum, avx2::widen(narrow)))
}

#[cfg(test)]
mod tests {
    use super::super::GROUP;
    use super::super::tests_support::{packed, values};
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn equals_a_loop((form, values) in values(32), mask: [u64; GROUP_WORDS], all: bool) {
            let mask = if all { [u64::MAX; GROUP_WORDS] } else { mask };
            let group = packed(form, &values);
            let expected: u64 = values.iter().enumerate().filter(|(i, _)| mask[i / 64] >> (i % 64) & 1 == 1).map(|(_, v)| v).sum();
            for simd in Simd::ALL {
                prop_assert_eq!(masked_sum(simd, form, &group, &mask), expected, "{:?} {:?}", simd, form);
                let unpacked: Vec<u32> = values.iter().map(|v| *v as u32).collect();
                let ends = [0, 1, 8, 16, 31, 47, 101, GROUP as u32];
                let mut sums = Vec::new();
                totals(simd, &unpacked, form.width(), &ends, |run, sum| sums.push((run, sum)));
                let starts = [0].into_iter().chain(ends);
                let runs = starts.zip(ends).map(|(start, end)| values[start as usize..end as usize].iter().sum::<u64>());
                prop_assert!(sums.into_iter().eq(runs.enumerate()), "{simd:?}");
                for n in [0, 1, 7, 8, 15, 16, 54, GROUP] {
                    prop_assert_eq!(least(simd, unpacked[..n].iter().copied()), unpacked[..n].iter().copied().min().unwrap_or(u32::MAX));
                }
            }
        }
    }

    #[test]
    fn largest_values_do_not_overflow() {
        for form in (1..=32).flat_map(|width| [Form::lanes(width), Form::of(width)]) {
            let max = u64::MAX >> (64 - form.width());
            let group = packed(form, &[max; GROUP]);
            for simd in Simd::ALL {
                assert_eq!(masked_sum(simd, form, &group, &[u64::MAX; GROUP_WORDS]), max * GROUP as u64);
            }
        }
    }
}
