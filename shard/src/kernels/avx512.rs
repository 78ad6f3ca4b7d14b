//! Steps of a packed group in 512-bit registers: a word of the layout is one register, and a comparison is a row mask.

pub(super) use super::steps;
use std::arch::x86_64::*;

/// A group of `W`-bit values: `W` words.
pub(super) type Group<const W: usize> = [[u8; 64]; W];

/// Whole groups of `W`-bit values.
pub(super) fn groups<const W: usize>(bytes: &[u8]) -> &[Group<W>] {
    bytes.as_chunks::<64>().0.as_chunks::<W>().0
}

#[inline]
#[target_feature(enable = "avx512f,avx512bw")]
fn load(word: &[u8; 64]) -> __m512i {
    // SAFETY: a word is 64 bytes long and the load does not need alignment.
    unsafe { _mm512_loadu_si512(word.as_ptr().cast()) }
}

/// Step `S` of 8-bit lanes: 64 values.
#[inline]
#[target_feature(enable = "avx512f,avx512bw")]
pub(super) fn step8<const W: usize, const S: usize>(group: &Group<W>) -> __m512i {
    let (k, shift) = (S * W / 8, S * W % 8);
    let a = load(&group[k]);
    if W == 8 {
        return a;
    }
    let mask = _mm512_set1_epi8((0xffu32 >> (8 - W)) as i8);
    let low = _mm512_srl_epi16(a, _mm_cvtsi32_si128(shift as i32));
    if shift + W <= 8 {
        return _mm512_and_si512(low, mask);
    }
    let keep = _mm512_set1_epi8(((1u32 << (8 - shift)) - 1) as i8);
    let high = _mm512_sll_epi16(load(&group[(k + 1) % W]), _mm_cvtsi32_si128(8 - shift as i32));
    // `keep ? low : high`
    _mm512_and_si512(_mm512_ternarylogic_epi64::<0xca>(keep, low, high), mask)
}

/// Step `S` of 16-bit lanes: 32 values.
#[inline]
#[target_feature(enable = "avx512f,avx512bw")]
pub(super) fn step16<const W: usize, const S: usize>(group: &Group<W>) -> __m512i {
    let (k, shift) = (S * W / 16, S * W % 16);
    let a = load(&group[k]);
    if W == 16 {
        return a;
    }
    let mask = _mm512_set1_epi16((0xffffu32 >> (16 - W)) as i16);
    let low = _mm512_srl_epi16(a, _mm_cvtsi32_si128(shift as i32));
    if shift + W <= 16 {
        return _mm512_and_si512(low, mask);
    }
    let high = _mm512_sll_epi16(load(&group[(k + 1) % W]), _mm_cvtsi32_si128(16 - shift as i32));
    _mm512_and_si512(_mm512_or_si512(low, high), mask)
}

/// Step `S` of 32-bit lanes, or the same 16 rows in row order (`R`).
#[inline]
#[target_feature(enable = "avx512f,avx512bw")]
pub(super) fn step32<const W: usize, const R: bool, const S: usize>(group: &Group<W>) -> __m512i {
    if R {
        let half = |half| super::avx2::step32::<W, true>(group.as_flattened(), S, half);
        return _mm512_inserti64x4::<1>(_mm512_castsi256_si512(half(0)), half(1));
    }
    let (k, shift) = (S * W / 32, S * W % 32);
    let a = load(&group[k]);
    if W == 32 {
        return a;
    }
    let mask = _mm512_set1_epi32((u32::MAX >> (32 - W)) as i32);
    let low = _mm512_srl_epi32(a, _mm_cvtsi32_si128(shift as i32));
    if shift + W <= 32 {
        return _mm512_and_si512(low, mask);
    }
    let high = _mm512_sll_epi32(load(&group[(k + 1) % W]), _mm_cvtsi32_si128(32 - shift as i32));
    _mm512_and_si512(_mm512_or_si512(low, high), mask)
}
