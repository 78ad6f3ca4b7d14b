//! Tests a vector of integers against a bitmap, as for a join's keys or a long IN list.

use super::Simd;

/// The bitmap's bits and the values' offsets from its first bit stay below this, so that no sum wraps into the bitmap.
const REACH: i64 = 1 << 30;

/// Sets bit `i` of `found` to bit `offsets[i] + shift` of `bitmap`, or clears it if there is no such bit. The offsets have
/// `width` bits, and the bitmap's last bit is clear. Returns false, and does nothing, where this has no kernel.
pub fn test(simd: Simd, bitmap: &[u8], shift: i128, (offsets, width): (&[u32], u8), found: &mut [u64]) -> bool {
    let fits = width <= 30 && shift.abs() < REACH.into() && (1..REACH as usize / 8).contains(&bitmap.len());
    #[cfg(target_arch = "x86_64")]
    if simd.avx2() && fits && bitmap.len().is_multiple_of(4) {
        let (whole, rest) = offsets.as_chunks::<64>();
        let mut last = [0; 64];
        last[..rest.len()].copy_from_slice(rest);
        let words = whole.iter().chain((!rest.is_empty()).then_some(&last));
        for (word, offsets) in found.iter_mut().zip(words) {
            // SAFETY: `Simd::avx2` has asked the CPU.
            *word = unsafe { word_avx2(bitmap, shift as i32, offsets) };
        }
        if let Some(word) = found.get_mut(whole.len()).filter(|_| !rest.is_empty()) {
            *word &= (1 << rest.len()) - 1;
        }
        return true;
    }
    let _ = (simd, fits, offsets, found);
    false
}

/// The bitmap is whole words of 32 bits, and at least one.
#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn word_avx2(bitmap: &[u8], shift: i32, offsets: &[u32; 64]) -> u64 {
    use std::arch::x86_64::*;
    let (shift, last) = (_mm256_set1_epi32(shift), _mm256_set1_epi32(bitmap.len() as i32 * 8 - 1));
    let mut word = 0;
    for (at, eight) in offsets.as_chunks::<8>().0.iter().enumerate() {
        // SAFETY: `eight` is 32 bytes long; the load does not need alignment.
        let bits =
            _mm256_min_epu32(_mm256_add_epi32(unsafe { _mm256_loadu_si256(eight.as_ptr().cast()) }, shift), last);
        // SAFETY: no bit is past the bitmap's last, so its word is within the bitmap. Gathers do not need alignment.
        let words = unsafe { _mm256_i32gather_epi32::<4>(bitmap.as_ptr().cast(), _mm256_srli_epi32::<5>(bits)) };
        let at_top = _mm256_sllv_epi32(words, _mm256_andnot_si256(bits, _mm256_set1_epi32(31)));
        word |= u64::from(_mm256_movemask_ps(_mm256_castsi256_ps(at_top)) as u8) << (8 * at);
    }
    word
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn equals_a_loop(
            words in vec(any::<u32>(), 0..5),
            shift in prop_oneof![-200..200_i64, Just(1 - REACH), Just(REACH - 1)],
            offsets in vec(prop_oneof![0..300_u32, (1 << 30) - 99..1_u32 << 30], 0..200),
        ) {
            let bitmap: Vec<u8> = words.into_iter().chain([u32::MAX >> 1]).flat_map(u32::to_le_bytes).collect();
            let mut expected = [0; 4];
            for (at, offset) in offsets.iter().enumerate() {
                let bit = usize::try_from(i64::from(*offset) + shift).unwrap_or(usize::MAX);
                expected[at / 64] |= u64::from(bitmap.get(bit / 8).map_or(0, |byte| byte >> (bit % 8) & 1)) << (at % 64);
            }
            let mut found = [0; 4];
            if test(Simd::get(), &bitmap, shift.into(), (&offsets, 30), &mut found) {
                prop_assert_eq!(found, expected);
            }
        }
    }
}
