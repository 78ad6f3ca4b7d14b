//! Sums of doubles that keep their rounding errors (two-sum), in independent lanes.

use super::Simd;
use arrow_buffer::BooleanBuffer;
use shard_plan::aggregate::totals::Compensated;

/// The sum of the values whose bit in `valid` is set, or of all.
pub(crate) fn sum(simd: Simd, values: &[f64], valid: Option<&BooleanBuffer>) -> Compensated {
    let (words, rest) = values.as_chunks::<64>();
    let mut total = match valid {
        _ if words.is_empty() => Compensated::default(),
        Some(valid) => sum_words(simd, words.iter().zip(valid.bit_chunks())),
        None => sum_words(simd, words.iter().map(|values| (values, u64::MAX))),
    };
    for (row, value) in (words.len() * 64..).zip(rest) {
        if valid.is_none_or(|valid| valid.value(row)) {
            total.add(*value);
        }
    }
    total
}

fn sum_words<'a>(simd: Simd, words: impl Iterator<Item = (&'a [f64; 64], u64)>) -> Compensated {
    #[cfg(target_arch = "x86_64")]
    if simd.avx2() {
        // SAFETY: `Simd::avx2` has asked the CPU.
        return unsafe { sum_words_avx2(words) };
    }
    let (_, mut lanes) = (simd, [Compensated::default(); 4]);
    for (values, valid) in words {
        for (at, value) in values.iter().enumerate() {
            lanes[at % 4].add(if valid >> at & 1 == 1 { *value } else { 0.0 });
        }
    }
    merged(lanes)
}

/// With intrinsics, because the compiler pairs each sum with its error instead of with other sums.
#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn sum_words_avx2<'a>(words: impl Iterator<Item = (&'a [f64; 64], u64)>) -> Compensated {
    use std::arch::x86_64::*;
    let mut lanes = [(_mm256_setzero_pd(), _mm256_setzero_pd()); 4];
    for (values, valid) in words {
        // Puts the bit of each lane's next value where a blend looks for it.
        let (valid, mut shifts) = (_mm256_set1_epi64x(valid as i64), _mm256_setr_epi64x(63, 62, 61, 60));
        for vectors in values.as_chunks::<4>().0.as_chunks::<4>().0 {
            for ((sum, error), [a, b, c, d]) in lanes.iter_mut().zip(vectors) {
                let is_valid = _mm256_castsi256_pd(_mm256_sllv_epi64(valid, shifts));
                shifts = _mm256_sub_epi64(shifts, _mm256_set1_epi64x(4));
                let value = _mm256_blendv_pd(_mm256_setzero_pd(), _mm256_setr_pd(*a, *b, *c, *d), is_valid);
                let next = _mm256_add_pd(*sum, value);
                let added = _mm256_sub_pd(next, *sum);
                let lost = _mm256_add_pd(_mm256_sub_pd(*sum, _mm256_sub_pd(next, added)), _mm256_sub_pd(value, added));
                (*sum, *error) = (next, _mm256_add_pd(*error, lost));
            }
        }
    }
    let lanes: [[[f64; 4]; 2]; 4] = lanes.map(|(sums, errors)| bytemuck::cast([sums, errors]));
    merged(
        lanes
            .into_iter()
            .flat_map(|[sums, errors]| sums.into_iter().zip(errors))
            .map(|(sum, error)| Compensated { sum, error }),
    )
}

fn merged(lanes: impl IntoIterator<Item = Compensated>) -> Compensated {
    let mut total = Compensated::default();
    lanes.into_iter().for_each(|lane| total.merge(lane));
    total
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn the_sum_is_the_exact_one_rounded_once(
            rows in prop::collection::vec((any::<i32>(), 0..40_u32, prop::bool::weighted(0.8)), 0..400),
            skipped in 0..9_usize,
            is_nullable: bool,
        ) {
            let valid = BooleanBuffer::from_iter(rows.iter().map(|row| row.2 || !is_nullable));
            let skipped = skipped.min(rows.len());
            let (rows, valid) = (&rows[skipped..], valid.slice(skipped, rows.len() - skipped));
            let exact = || rows.iter().zip(&valid).map(|((digits, shift, _), is_valid)| is_valid.then(|| i128::from(*digits) << shift));
            let values: Vec<f64> = exact().map(|value| value.map_or(f64::NAN, |value| value as f64)).collect();
            for simd in Simd::ALL {
                let total = sum(simd, &values, is_nullable.then_some(&valid));
                prop_assert_eq!(total.value(), exact().flatten().sum::<i128>() as f64);
            }
        }
    }
}
