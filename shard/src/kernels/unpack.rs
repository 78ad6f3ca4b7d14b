//! All values of a group as `u32`.
//!
//! Intrinsics, since the compiler makes registers of several sizes of the plain loop, and single values at its end.

use super::{GROUP, Simd, check_group, portable};
#[cfg(target_arch = "x86_64")]
use super::{by_width, portable::avx2::unpack_avx2};
#[cfg(target_arch = "x86_64")]
use avx2::{half8, half32};
#[cfg(target_arch = "x86_64")]
use avx512::{whole8, whole16, whole32};
use segfmt::Form;

#[cfg(target_arch = "x86_64")]
mod avx2 {
    use super::super::avx2::{step8, step32};
    use super::super::avx512::steps;
    use super::GROUP;
    use std::arch::x86_64::*;

    #[inline]
    #[target_feature(enable = "avx2")]
    fn store(out: &mut [u32; GROUP], at: usize, values: __m256i) {
        let eight = &mut out[at..at + 8];
        // SAFETY: `eight` is 32 bytes long; the store does not need alignment.
        unsafe { _mm256_storeu_si256(eight.as_mut_ptr().cast(), values) };
    }

    #[target_feature(enable = "avx2")]
    pub(super) fn half8<const W: usize>(group: &[u8], out: &mut [u32; GROUP]) {
        steps!(S in 16 => {
            let bytes = step8::<W>(group, S / 2, S % 2);
            let halves = [_mm256_castsi256_si128(bytes), _mm256_extracti128_si256::<1>(bytes)];
            for (half, bytes) in halves.into_iter().enumerate() {
                store(out, S * 32 + half * 16, _mm256_cvtepu8_epi32(bytes));
                store(out, S * 32 + half * 16 + 8, _mm256_cvtepu8_epi32(_mm_unpackhi_epi64(bytes, bytes)));
            }
        });
    }

    #[target_feature(enable = "avx2")]
    pub(super) fn half32<const W: usize, const R: bool>(group: &[u8], out: &mut [u32; GROUP]) {
        steps!(S in 32 => {
            store(out, S * 16, step32::<W, R>(group, S, 0));
            store(out, S * 16 + 8, step32::<W, R>(group, S, 1))
        });
    }
}

#[cfg(target_arch = "x86_64")]
mod avx512 {
    use super::super::avx512::{groups, step8, step16, step32, steps};
    use super::GROUP;
    use std::arch::x86_64::*;

    #[inline]
    #[target_feature(enable = "avx512f,avx512bw")]
    fn store(out: &mut [u32; GROUP], at: usize, values: __m512i) {
        let sixteen = &mut out[at..at + 16];
        // SAFETY: `sixteen` is 64 bytes long; the store does not need alignment.
        unsafe { _mm512_storeu_si512(sixteen.as_mut_ptr().cast(), values) };
    }

    #[target_feature(enable = "avx512f,avx512bw")]
    pub(super) fn whole8<const W: usize>(group: &[u8], out: &mut [u32; GROUP]) {
        let group = &groups::<W>(group)[0];
        steps!(S in 8 => {
            let bytes = step8::<W, S>(group);
            store(out, S * 64, _mm512_cvtepu8_epi32(_mm512_castsi512_si128(bytes)));
            store(out, S * 64 + 16, _mm512_cvtepu8_epi32(_mm512_extracti32x4_epi32::<1>(bytes)));
            store(out, S * 64 + 32, _mm512_cvtepu8_epi32(_mm512_extracti32x4_epi32::<2>(bytes)));
            store(out, S * 64 + 48, _mm512_cvtepu8_epi32(_mm512_extracti32x4_epi32::<3>(bytes)))
        });
    }

    #[target_feature(enable = "avx512f,avx512bw")]
    pub(super) fn whole16<const W: usize>(group: &[u8], out: &mut [u32; GROUP]) {
        let group = &groups::<W>(group)[0];
        steps!(S in 16 => {
            let words = step16::<W, S>(group);
            store(out, S * 32, _mm512_cvtepu16_epi32(_mm512_castsi512_si256(words)));
            store(out, S * 32 + 16, _mm512_cvtepu16_epi32(_mm512_extracti64x4_epi64::<1>(words)))
        });
    }

    #[target_feature(enable = "avx512f,avx512bw")]
    pub(super) fn whole32<const W: usize, const R: bool>(group: &[u8], out: &mut [u32; GROUP]) {
        let group = &groups::<W>(group)[0];
        steps!(S in 32 => store(out, S * 16, step32::<W, R, S>(group)));
    }
}

/// Unpacks a group of 1 to 32 bits.
pub fn unpack(simd: Simd, form: Form, group: &[u8], out: &mut [u32; GROUP]) {
    check_group(form, group);
    #[cfg(target_arch = "x86_64")]
    if simd.avx512() {
        // SAFETY: `Simd::avx512` has asked the CPU.
        unsafe {
            match form.width() {
                1..=8 => by_width!(8, form, whole8(group, out)),
                9..=16 => by_width!(16, form, whole16(group, out)),
                _ => by_width!(32, form, whole32(group, out)),
            }
        }
        return;
    }
    #[cfg(target_arch = "x86_64")]
    if simd.avx2() {
        // SAFETY: `Simd::avx2` has asked the CPU.
        unsafe {
            match form.width() {
                1..=8 => by_width!(8, form, half8(group, out)),
                9..=16 => by_width!(16, form, unpack_avx2(group, out)),
                32 => unpack_avx2::<32>(group, out),
                _ => by_width!(32, form, half32(group, out)),
            }
        }
        return;
    }
    let _ = simd;
    portable::unpack(form, group, out);
}

#[cfg(test)]
mod tests {
    use super::super::tests_support::{packed, values};
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn gives_back_what_was_packed((form, values) in values(32)) {
            let group = packed(form, &values);
            for simd in Simd::ALL {
                let mut out = [0; GROUP];
                unpack(simd, form, &group, &mut out);
                prop_assert!(out.iter().zip(&values).all(|(a, b)| u64::from(*a) == *b), "{simd:?}");
            }
        }
    }
}
