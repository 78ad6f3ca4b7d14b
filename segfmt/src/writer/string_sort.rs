//! Sorts byte strings a few bytes at a time, from the front.
//!
//! Comparing whole strings costs two cache misses per comparison when they share long prefixes, as URLs do. Here each string is
//! read once per round, and only strings that still tie take part in the next.

/// A sort key holds this many bytes of a string, then its remaining length in one byte, then its index in four.
const KEY_BYTES: usize = 11;
const INDEX_BITS: u32 = 32;

/// The indexes of `values` in ascending order of the values.
pub(super) fn sorted_indexes(values: &[&[u8]]) -> Vec<u32> {
    let mut keys: Vec<u128> = (0..values.len() as u128).collect();
    let mut ties = vec![(0..keys.len(), 0)];
    while let Some((range, depth)) = ties.pop() {
        let mut start = range.start;
        let group = &mut keys[range];
        for key in group.iter_mut() {
            let index = *key as u32;
            *key = prefix(&values[index as usize][depth..]) | u128::from(index);
        }
        group.sort_unstable();
        for equal in group.chunk_by(|a, b| a >> INDEX_BITS == b >> INDEX_BITS) {
            let continues = usize::from((equal[0] >> INDEX_BITS) as u8) > KEY_BYTES;
            if equal.len() > 1 && continues {
                ties.push((start..start + equal.len(), depth + KEY_BYTES));
            }
            start += equal.len();
        }
    }
    keys.iter().map(|key| *key as u32).collect()
}

/// The length orders a string before the same string followed by zeros.
#[inline]
fn prefix(rest: &[u8]) -> u128 {
    let bytes = rest.first_chunk::<16>().copied().unwrap_or_else(|| {
        let mut padded = [0; 16];
        padded[..rest.len()].copy_from_slice(rest);
        padded
    });
    let head = u128::from_be_bytes(bytes) >> (8 * (16 - KEY_BYTES));
    ((head << 8) | rest.len().min(KEY_BYTES + 1) as u128) << INDEX_BITS
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn equals_a_comparison_sort(ends in vec((0..40usize, vec(prop_oneof![Just(0u8), Just(255)], 0..4)), 0..200)) {
            let owned: Vec<Vec<u8>> = ends.into_iter().map(|(shared, end)| [vec![0; shared], end].concat()).collect();
            let values: Vec<&[u8]> = owned.iter().map(Vec::as_slice).collect();
            let mut expected: Vec<u32> = (0..values.len() as u32).collect();
            expected.sort_by_key(|index| values[*index as usize]);
            prop_assert_eq!(sorted_indexes(&values), expected);
        }
    }
}
