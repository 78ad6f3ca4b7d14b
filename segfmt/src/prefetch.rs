//! Prefetching without unsafe code, for strings that are visited in another order than they are stored.

const AHEAD: usize = 64;

/// Call before reading `values[at]` in a pass over all of them. It loads the next strings together, so that their
/// cache misses overlap.
#[inline]
pub(crate) fn prefetch(values: &[&[u8]], at: usize) {
    if at.is_multiple_of(AHEAD) {
        let ends = |value: &&[u8]| value.first().unwrap_or(&0) ^ value.last().unwrap_or(&0);
        std::hint::black_box(values[at..].iter().take(AHEAD).map(ends).fold(0, |all, ends| all ^ ends));
    }
}
