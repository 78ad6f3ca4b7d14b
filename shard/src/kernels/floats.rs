//! Which numbers of a vector lie in a range, in the total order of E-10 (NaN greatest, equal to itself).

use super::bits;
use segfmt::value::{from_ordered_f64, ordered_f64};

/// Bits of the values whose ordered key is in `lo..=hi`.
pub fn range(values: &[f64], lo: u64, hi: u64, out: &mut [u64]) {
    let (low, high) = (from_ordered_f64(lo), from_ordered_f64(hi));
    // Where the ends allow it, doubles are compared as they are, which vectorises.
    let is_exact = |key: u64, value: f64| ordered_f64(value) == key;
    let low = if lo <= ordered_f64(f64::NEG_INFINITY) { Some(f64::NEG_INFINITY) } else { is_exact(lo, low).then_some(low) };
    match low.filter(|low| !low.is_nan()) {
        Some(low) if hi >= ordered_f64(f64::NAN) => bits::pack(values, out, |v| (*v >= low) | v.is_nan()),
        Some(low) if is_exact(hi, high) => bits::pack(values, out, |v| (*v >= low) & (*v <= high)),
        _ => bits::pack(values, out, |v| (lo..=hi).contains(&ordered_f64(*v))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_follow_the_keys_at_every_special_value() {
        let values = [f64::NEG_INFINITY, -1.0, -5e-324, -0.0, 0.0, 5e-324, 1.0, f64::INFINITY, f64::NAN, -f64::NAN];
        let near = values.iter().flat_map(|value| [-1, 0, 1].map(|step| ordered_f64(*value).wrapping_add_signed(step)));
        let ends: Vec<u64> = near.chain([0, u64::MAX]).collect();
        for (lo, hi) in ends.iter().flat_map(|lo| ends.iter().map(move |hi| (*lo, *hi))) {
            let mut out = [0];
            range(&values, lo, hi, &mut out);
            for (at, value) in values.iter().enumerate() {
                assert_eq!(out[0] >> at & 1 == 1, (lo..=hi).contains(&ordered_f64(*value)), "{value} in {lo:x}..={hi:x}");
            }
        }
    }

    #[test]
    fn nan_is_the_greatest_value() {
        let values = [1.0, f64::NAN, f64::INFINITY, -1.0, -0.0, 0.0];
        let mut out = [0];
        range(&values, ordered_f64(0.0), u64::MAX, &mut out);
        assert_eq!(out[0], 0b11_0111);
        range(&values, ordered_f64(f64::NAN), ordered_f64(f64::NAN), &mut out);
        assert_eq!(out[0], 0b10);
    }
}
