//! Steps of a packed group in 256-bit registers, and the rows of groups that pass a test of each value.

use super::any_row;
use super::avx512::{groups, steps};
use super::prefetch;
use super::{GROUP_WORDS, avx512::Group};
use std::arch::x86_64::*;

/// 32 bytes of word `k` of a group. `half` is 0 or 1.
#[inline]
#[target_feature(enable = "avx2")]
pub(super) fn load(group: &[u8], k: usize, half: usize) -> __m256i {
    let bytes = &group[k * 64 + half * 32..k * 64 + half * 32 + 32];
    // SAFETY: `bytes` is 32 bytes long and the load does not need alignment.
    unsafe { _mm256_loadu_si256(bytes.as_ptr().cast()) }
}

/// Step `step` of 8-bit lanes: 32 of its 64 values.
#[inline]
#[target_feature(enable = "avx2")]
pub(super) fn step8<const W: usize>(group: &[u8], step: usize, half: usize) -> __m256i {
    let (k, shift) = (step * W / 8, step * W % 8);
    let mask = _mm256_set1_epi8((0xffu32 >> (8 - W)) as i8);
    let a = load(group, k, half);
    if W == 8 {
        return a;
    }
    let low = _mm256_srl_epi16(a, _mm_cvtsi32_si128(shift as i32));
    if shift + W <= 8 {
        return _mm256_and_si256(low, mask);
    }
    let keep = _mm256_set1_epi8(((1u32 << (8 - shift)) - 1) as i8);
    let high = _mm256_sll_epi16(load(group, k + 1, half), _mm_cvtsi32_si128(8 - shift as i32));
    let both = _mm256_or_si256(_mm256_and_si256(low, keep), _mm256_andnot_si256(keep, high));
    _mm256_and_si256(both, mask)
}

/// Step `step` of 16-bit lanes: 16 of its 32 values.
#[inline]
#[target_feature(enable = "avx2")]
pub(super) fn step16<const W: usize>(group: &[u8], step: usize, half: usize) -> __m256i {
    let (k, shift) = (step * W / 16, step * W % 16);
    let mask = _mm256_set1_epi16((0xffffu32 >> (16 - W)) as i16);
    let a = load(group, k, half);
    if W == 16 {
        return a;
    }
    let low = _mm256_srl_epi16(a, _mm_cvtsi32_si128(shift as i32));
    if shift + W <= 16 {
        return _mm256_and_si256(low, mask);
    }
    let high = _mm256_sll_epi16(load(group, k + 1, half), _mm_cvtsi32_si128(16 - shift as i32));
    _mm256_and_si256(_mm256_or_si256(low, high), mask)
}

/// Of four values of `W` bits that begin `first` bits behind the start of 16 bytes: the bytes that hold each, a fifth one where
/// there is one, and the bits before it.
const fn places<const W: usize>(first: usize) -> ([u8; 16], [u8; 16], [u32; 4]) {
    let (mut bytes, mut fifth, mut shifts) = ([0; 16], [0x80; 16], [0; 4]);
    let mut i = 0;
    while i < 4 {
        let bit = first + i * W;
        let mut b = 0;
        while b < 4 {
            bytes[i * 4 + b] = (bit / 8 + b) as u8;
            b += 1;
        }
        if bit / 8 + 4 < 16 {
            fifth[i * 4] = (bit / 8 + 4) as u8;
        }
        shifts[i] = (bit % 8) as u32;
        i += 1;
    }
    (bytes, fifth, shifts)
}

/// Eight values in row order: they are `W` bytes, of which one half of the register gets the first sixteen, the other one the
/// last.
struct InRows<const W: usize>;

impl<const W: usize> InRows<W> {
    const FIRST: ([u8; 16], [u8; 16], [u32; 4]) = places::<W>(0);
    const LAST: ([u8; 16], [u8; 16], [u32; 4]) = places::<W>(128 - 4 * W);
    const BYTES: [[u8; 16]; 2] = [Self::FIRST.0, Self::LAST.0];
    const FIFTH: [[u8; 16]; 2] = [Self::FIRST.1, Self::LAST.1];
    const SHIFTS: [[u32; 4]; 2] = [Self::FIRST.2, Self::LAST.2];
}

/// Eight values of `W` bits in row order.
#[inline]
#[target_feature(enable = "avx2")]
fn in_rows<const W: usize>(bytes: &[u8]) -> __m256i {
    let (first, last) = (&bytes[..16], &bytes[W - 16..W]);
    // SAFETY: both parts are 16 bytes long, and the tables 32; the loads do not need alignment.
    let (held, places, fifth, shifts) = unsafe {
        (
            _mm256_loadu2_m128i(last.as_ptr().cast(), first.as_ptr().cast()),
            _mm256_loadu_si256(InRows::<W>::BYTES.as_ptr().cast()),
            _mm256_loadu_si256(InRows::<W>::FIFTH.as_ptr().cast()),
            _mm256_loadu_si256(InRows::<W>::SHIFTS.as_ptr().cast()),
        )
    };
    let mut values = _mm256_srlv_epi32(_mm256_shuffle_epi8(held, places), shifts);
    // A value of up to 25 bits is always within four bytes.
    if W > 25 {
        let above =
            _mm256_sllv_epi32(_mm256_shuffle_epi8(held, fifth), _mm256_sub_epi32(_mm256_set1_epi32(32), shifts));
        values = _mm256_or_si256(values, above);
    }
    _mm256_and_si256(values, _mm256_set1_epi32((u32::MAX >> (32 - W)) as i32))
}

/// Eight values: half of step `step` of 32-bit lanes, which are the same rows where these are in row order (`R`).
#[inline]
#[target_feature(enable = "avx2")]
pub(super) fn step32<const W: usize, const R: bool>(group: &[u8], step: usize, half: usize) -> __m256i {
    if R {
        let eight = step * 2 + half;
        return in_rows::<W>(&group[eight * W..(eight + 1) * W]);
    }
    let (k, shift) = (step * W / 32, step * W % 32);
    let mask = _mm256_set1_epi32((u32::MAX >> (32 - W)) as i32);
    let a = load(group, k, half);
    if W == 32 {
        return a;
    }
    let low = _mm256_srl_epi32(a, _mm_cvtsi32_si128(shift as i32));
    if shift + W <= 32 {
        return _mm256_and_si256(low, mask);
    }
    let high = _mm256_sll_epi32(load(group, k + 1, half), _mm_cvtsi32_si128(32 - shift as i32));
    _mm256_and_si256(_mm256_or_si256(low, high), mask)
}

/// Groups that still have wanted rows, with their part of the mask. The lines behind them are asked for meanwhile.
#[inline]
fn wanted<'a, const W: usize>(
    bytes: &'a [u8],
    mask: &'a mut [u64],
) -> impl Iterator<Item = (&'a Group<W>, &'a mut [u64; GROUP_WORDS])> {
    let parts = groups::<W>(bytes).iter().zip(mask.as_chunks_mut::<GROUP_WORDS>().0);
    parts.filter(|(_, words)| any_row(words)).inspect(|(group, _)| prefetch::behind(W, group.as_flattened()))
}

/// Keeps the rows for whose value of up to 8 bits `test` sets the top bit of its lane; the others if `flip` is all ones.
#[inline]
#[target_feature(enable = "avx2")]
pub(super) fn keep8<const W: usize>(bytes: &[u8], flip: u64, mask: &mut [u64], test: impl Fn(__m256i) -> __m256i) {
    for (group, words) in wanted::<W>(bytes, mask) {
        let passed =
            |step, half| u64::from(_mm256_movemask_epi8(test(step8::<W>(group.as_flattened(), step, half))) as u32);
        steps!(S in 8 => words[S] &= (passed(S, 0) | passed(S, 1) << 32) ^ flip);
    }
}

/// As [`keep8`] for 9 to 16 bits, where `test` sets all bits of a lane or none.
#[inline]
#[target_feature(enable = "avx2")]
pub(super) fn keep16<const W: usize>(bytes: &[u8], flip: u64, mask: &mut [u64], test: impl Fn(__m256i) -> __m256i) {
    for (group, words) in wanted::<W>(bytes, mask) {
        let test = |step, half| test(step16::<W>(group.as_flattened(), step, half));
        let passed = |step| {
            let packed = _mm256_packs_epi16(test(step, 0), test(step, 1));
            u64::from(_mm256_movemask_epi8(_mm256_permute4x64_epi64::<0b11_01_10_00>(packed)) as u32)
        };
        steps!(S in 8 => words[S] &= (passed(S * 2) | passed(S * 2 + 1) << 32) ^ flip);
    }
}

/// As [`keep16`] for 17 to 32 bits.
#[inline]
#[target_feature(enable = "avx2")]
pub(super) fn keep32<const W: usize, const R: bool>(
    bytes: &[u8],
    flip: u64,
    mask: &mut [u64],
    test: impl Fn(__m256i) -> __m256i,
) {
    let in_order = _mm256_setr_epi32(0, 4, 1, 5, 2, 6, 3, 7);
    for (group, words) in wanted::<W>(bytes, mask) {
        let test = |step, half| test(step32::<W, R>(group.as_flattened(), step, half));
        // A byte for each of 32 rows; packing works in halves of a register.
        let passed = |step| {
            let first = _mm256_packs_epi32(test(step, 0), test(step, 1));
            let second = _mm256_packs_epi32(test(step + 1, 0), test(step + 1, 1));
            let rows = _mm256_permutevar8x32_epi32(_mm256_packs_epi16(first, second), in_order);
            u64::from(_mm256_movemask_epi8(rows) as u32)
        };
        steps!(S in 8 => words[S] &= (passed(S * 4) | passed(S * 4 + 2) << 32) ^ flip);
    }
}
