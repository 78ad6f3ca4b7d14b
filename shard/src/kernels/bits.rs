//! Moves bits between a row mask and its compact form, in which bit `i` belongs to the `i`-th selected row.

use super::Simd;

/// Replaces `out` by the bits of `word(w)` that `mask[w]` selects.
pub(crate) fn extract(simd: Simd, mask: &[u64], word: impl Fn(usize) -> u64, out: &mut Vec<u64>) {
    #[cfg(target_arch = "x86_64")]
    if simd.avx2() && simd.moves_bits() {
        // SAFETY: `Simd::avx2` has asked the CPU for BMI2 and POPCNT as well.
        return unsafe { extract_bmi2(mask, word, out) };
    }
    let _ = simd;
    let compact = |bits: u64, mask: u64| {
        let (mut rest, mut found) = (bits & mask, 0);
        while rest != 0 {
            found |= 1 << (mask & (rest ^ (rest - 1)) >> 1).count_ones();
            rest &= rest - 1;
        }
        found
    };
    extract_with(mask, word, out, compact);
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "bmi2,popcnt")]
fn extract_bmi2(mask: &[u64], word: impl Fn(usize) -> u64, out: &mut Vec<u64>) {
    extract_with(mask, word, out, |bits, mask| std::arch::x86_64::_pext_u64(bits, mask));
}

#[inline(always)]
fn extract_with(mask: &[u64], word: impl Fn(usize) -> u64, out: &mut Vec<u64>, compact: impl Fn(u64, u64) -> u64) {
    out.clear();
    out.resize(mask.len() + 1, 0);
    let mut at = 0;
    for (w, mask) in mask.iter().enumerate() {
        let bits = u128::from(compact(word(w), *mask)) << (at % 64);
        out[at / 64] |= bits as u64;
        out[at / 64 + 1] = (bits >> 64) as u64;
        at += mask.count_ones() as usize;
    }
    out.truncate(at.div_ceil(64));
}

/// Keeps the rows of `mask` whose bit in `compact` is set.
pub(crate) fn keep(simd: Simd, mask: &mut [u64], compact: &[u64]) {
    #[cfg(target_arch = "x86_64")]
    if simd.avx2() && simd.moves_bits() {
        // SAFETY: `Simd::avx2` has asked the CPU for BMI2 and POPCNT as well.
        return unsafe { keep_bmi2(mask, compact) };
    }
    let _ = simd;
    keep_with(mask, compact, |mut bits, mut mask| {
        if mask == u64::MAX {
            return bits;
        }
        let mut kept = 0;
        while mask != 0 {
            kept |= mask.isolate_lowest_one() & (bits & 1).wrapping_neg();
            (bits, mask) = (bits >> 1, mask & (mask - 1));
        }
        kept
    });
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "bmi2,popcnt")]
fn keep_bmi2(mask: &mut [u64], compact: &[u64]) {
    keep_with(mask, compact, |bits, mask| std::arch::x86_64::_pdep_u64(bits, mask));
}

#[inline(always)]
fn keep_with(mask: &mut [u64], compact: &[u64], spread: impl Fn(u64, u64) -> u64) {
    let mut at = 0;
    for mask in mask {
        let bits = word_at(compact, at);
        at += mask.count_ones() as usize;
        *mask = spread(bits, *mask);
    }
}

/// The 64 bits from bit `at` on. Those past the end are clear.
#[inline(always)]
pub(crate) fn word_at(bits: &[u64], at: usize) -> u64 {
    let word = |w: usize| u128::from(bits.get(w).copied().unwrap_or(0));
    ((word(at / 64 + 1) << 64 | word(at / 64)) >> (at % 64)) as u64
}

/// Sets bit `i` of `out` to `test(values[i])`, and clears the rest of the last word.
#[inline(always)]
pub(crate) fn pack<T>(values: &[T], out: &mut [u64], test: impl Fn(&T) -> bool) {
    for (word, values) in out.iter_mut().zip(values.chunks(64)) {
        // Bytes let the tests vectorise, and a multiplication gathers eight of them.
        let mut bytes = [0u8; 64];
        bytes.iter_mut().zip(values).for_each(|(byte, value)| *byte = test(value).into());
        let eights = bytes.as_chunks::<8>().0;
        let gathered = |at: usize| (u64::from_le_bytes(eights[at]).wrapping_mul(0x0102_0408_1020_4080) >> 56) as u8;
        *word = u64::from_le_bytes(std::array::from_fn(gathered));
    }
}

/// Inverts the first `len` bits, which are all that `bits` has words for, and clears the others.
pub(crate) fn invert(bits: &mut [u64], len: usize) {
    bits.iter_mut().for_each(|word| *word = !*word);
    truncate(bits, len);
}

/// Clears what the last word has beyond `len` bits.
pub(crate) fn truncate(bits: &mut [u64], len: usize) {
    if let Some(last) = bits.last_mut().filter(|_| !len.is_multiple_of(64)) {
        *last &= (1 << (len % 64)) - 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn is_set(bits: &[u64], at: usize) -> bool {
        bits[at / 64] >> (at % 64) & 1 == 1
    }

    proptest! {
        #[test]
        fn compact_bits_are_those_of_the_selected_rows(
            words in prop::collection::vec((prop_oneof![Just(0), Just(u64::MAX), any::<u64>()], any::<u64>()), 0..9),
        ) {
            let (mask, bits): (Vec<u64>, Vec<u64>) = words.into_iter().unzip();
            let selected: Vec<usize> = (0..mask.len() * 64).filter(|row| is_set(&mask, *row)).collect();
            let mut expected = vec![0; selected.len().div_ceil(64)];
            selected.iter().enumerate().for_each(|(at, row)| expected[at / 64] |= u64::from(is_set(&bits, *row)) << (at % 64));
            let mut packed = vec![u64::MAX; expected.len()];
            pack(&selected, &mut packed, |row| is_set(&bits, *row));
            prop_assert_eq!(&packed, &expected);
            for simd in Simd::ALL {
                let (mut compact, mut kept) = (vec![7], mask.clone());
                extract(simd, &mask, |w| bits[w], &mut compact);
                prop_assert_eq!(&compact, &expected);
                keep(simd, &mut kept, &compact);
                prop_assert_eq!(kept, mask.iter().zip(&bits).map(|(mask, bits)| mask & bits).collect::<Vec<_>>());
            }
        }
    }
}
