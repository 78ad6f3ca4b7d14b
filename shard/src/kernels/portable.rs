//! Kernels written once with simdeez: SSE2 on x86-64, NEON on AArch64 and scalar code elsewhere.
//!
//! A register always has the type of 32-bit lanes, and `BITS` is the real size of its lanes.

use super::{GROUP, GROUP_WORDS, any_row, by_width, steps};
use bytemuck::{cast_slice, cast_slice_mut, pod_read_unaligned};
use segfmt::Form;
use simdeez::{SimdBaseIo, SimdBaseOps, SimdBitMask, SimdConsts, SimdInt8};

#[cfg(target_arch = "x86_64")]
type Baseline = simdeez::engines::sse2::Sse2;
#[cfg(target_arch = "aarch64")]
type Baseline = simdeez::engines::neon::Neon;
#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
type Baseline = simdeez::engines::scalar::Scalar;

type Mask = [u64; GROUP_WORDS];

/// A simdeez engine, and the lane conversions that simdeez lacks. The compiler vectorises the default ones.
trait Engine: simdeez::Simd {
    const BYTES: usize = size_of::<Self::Vi32>();
    /// Its types hold one lane each, and so differ in size.
    const IS_SCALAR: bool = Self::Vi32::WIDTH == 1;
    /// Registers in a 64-byte word of the packed layout.
    const PER_WORD: usize = 64 / Self::BYTES;

    /// Halves the lanes of two comparison results.
    #[inline(always)]
    fn narrow(a: Self::Vi32, b: Self::Vi32) -> Self::Vi32 {
        let (both, mut out) = ([a, b], a);
        bytes_mut(&mut out).iter_mut().zip(bytes(&both).as_chunks::<2>().0).for_each(|(out, lane)| *out = lane[0]);
        out
    }

    /// Stores 16-bit lanes as 32-bit values.
    #[inline(always)]
    fn widen(values: Self::Vi32, out: &mut [u32]) {
        out.iter_mut().zip(cast_slice::<_, u16>(bytes(&[values]))).for_each(|(out, value)| *out = u32::from(*value));
    }
}

impl Engine for Baseline {
    #[cfg(target_arch = "x86_64")]
    #[inline(always)]
    fn narrow(a: Self::Vi32, b: Self::Vi32) -> Self::Vi32 {
        use std::arch::x86_64::_mm_packs_epi16;
        // SAFETY: every x86-64 CPU has SSE2.
        unsafe { Self::Vi32::from_underlying_value(_mm_packs_epi16(a.underlying_value(), b.underlying_value())) }
    }
}

#[inline(always)]
fn bytes<V: SimdBaseIo>(registers: &[V]) -> &[u8] {
    // SAFETY: a register is plain numbers without padding.
    unsafe { std::slice::from_raw_parts(registers.as_ptr().cast(), size_of_val(registers)) }
}

#[inline(always)]
fn bytes_mut<V: SimdBaseIo>(register: &mut V) -> &mut [u8] {
    // SAFETY: as above, and any bytes are a valid register.
    unsafe { std::slice::from_raw_parts_mut(std::ptr::from_mut(register).cast(), size_of::<V>()) }
}

#[inline(always)]
fn load<V: SimdBaseIo>(from: &[u8], index: usize) -> V {
    let from = &from[index * size_of::<V>()..][..size_of::<V>()];
    // SAFETY: the slice is one register long. simdeez's safe loads are not inlined into AVX2 functions.
    unsafe { from.as_ptr().cast::<V>().read_unaligned() }
}

#[inline(always)]
fn store<V: SimdBaseIo>(value: V, to: &mut [u8], index: usize) {
    let to = &mut to[index * size_of::<V>()..][..size_of::<V>()];
    // SAFETY: the slice is one register long.
    unsafe { to.as_mut_ptr().cast::<V>().write_unaligned(value) }
}

/// Views a register as one with other lanes.
#[inline(always)]
fn recast<A: SimdBaseIo, B: SimdBaseIo>(register: A) -> B {
    union Both<A: Copy, B: Copy> {
        from: A,
        to: B,
    }
    assert!(size_of::<A>() == size_of::<B>());
    // SAFETY: the sizes are equal, and any bytes are a valid register.
    unsafe { Both { from: register }.to }
}

/// Evaluates `$body` with the registers `$a` and `$b` in lanes of `$bits` bits.
macro_rules! in_lanes {
    ($E:ident, $bits:expr, |$a:ident, $b:ident| $body:expr) => {
        if const { $bits == 8 } {
            in_lanes!(@ $E, $E::Vi8, $a, $b, $body)
        } else if const { $bits == 16 } {
            in_lanes!(@ $E, $E::Vi16, $a, $b, $body)
        } else {
            $body
        }
    };
    (@ $E:ident, $V:ty, $a:ident, $b:ident, $body:expr) => {
        if const { $E::IS_SCALAR } {
            let mut out = $a;
            for i in 0..$E::BYTES / size_of::<$V>() {
                let ($a, $b): ($V, $V) = (load(bytes(&[$a]), i), load(bytes(&[$b]), i));
                store($body, bytes_mut(&mut out), i);
            }
            out
        } else {
            let ($a, $b): ($V, $V) = (recast($a), recast($b));
            recast($body)
        }
    };
}

#[inline(always)]
fn splat<E: Engine, const BITS: usize>(value: u32) -> E::Vi32 {
    let ones = u32::MAX >> (32 - BITS);
    E::Vi32::set1(((value & ones) * (u32::MAX / ones)) as i32)
}

/// Register `index` of a group's values. The masks remove what 32-bit shifts carry between narrower lanes.
#[inline(always)]
fn values<E: Engine, const BITS: usize>(width: usize, group: &[u8], index: usize) -> E::Vi32 {
    let bit = index / E::PER_WORD * width;
    let (words, k, shift) = (group.as_chunks::<64>().0, bit / BITS, bit % BITS);
    let (low, all) = (load::<E::Vi32>(&words[k], index % E::PER_WORD), u32::MAX >> (32 - width));
    if shift + width <= BITS {
        return (low >> shift as i32) & splat::<E, BITS>(all);
    }
    let (high, right, left) =
        (load::<E::Vi32>(&words[k + 1], index % E::PER_WORD), shift as i32, (BITS - shift) as i32);
    if const { BITS > 8 } {
        return in_lanes!(E, BITS, |low, high| (low >> right) | (high << left)) & splat::<E, BITS>(all);
    }
    let of_low = u32::MAX >> (32 - (BITS - shift));
    ((low >> right) & splat::<E, BITS>(of_low)) | ((high << left) & splat::<E, BITS>(all & !of_low))
}

/// What a filter tests each value for.
#[derive(Clone, Copy)]
pub(super) enum Test {
    Range { lo: u32, span: u32 },
    AnyOf([u32; 4]),
}

#[inline(always)]
fn keep_in<E: Engine, const BITS: usize>(width: usize, group: &[u8], test: Test, flip: u64, mask: &mut Mask) {
    // A range is tested for the values outside it.
    let flip = if matches!(test, Test::Range { .. }) { !flip } else { flip };
    steps!(S in 8 => {
        let mut bits = 0;
        for part in 0..E::PER_WORD {
            let hits = test_rows::<E, BITS>(width, group, test, (S * E::PER_WORD + part) * BITS / 8);
            bits |= byte_mask::<E>(hits) << (part * E::BYTES);
        }
        mask[S] &= bits ^ flip
    });
}

#[inline(always)]
fn byte_mask<E: Engine>(hits: E::Vi32) -> u64 {
    if const { E::IS_SCALAR } {
        return bytes(&[hits]).iter().rfold(0, |bits, byte| (bits << 1) | u64::from(byte & 1));
    }
    u64::from(recast::<_, E::Vi8>(hits).get_mask().to_u32_lossy())
}

/// One byte for each row from register `first` on.
#[inline(always)]
fn test_rows<E: Engine, const BITS: usize>(width: usize, group: &[u8], test: Test, first: usize) -> E::Vi32 {
    macro_rules! hits {
        ($index:expr) => {
            test_lanes::<E, BITS>(values::<E, BITS>(width, group, $index), test)
        };
    }
    if const { BITS == 8 } {
        return hits!(first);
    }
    let pair = E::narrow(hits!(first), hits!(first + 1));
    if const { BITS == 16 } { pair } else { E::narrow(pair, E::narrow(hits!(first + 2), hits!(first + 3))) }
}

#[inline(always)]
fn test_lanes<E: Engine, const BITS: usize>(values: E::Vi32, test: Test) -> E::Vi32 {
    match test {
        Test::Range { lo, span } => {
            // Flipping the sign bits makes the signed comparison an unsigned one.
            let sign = 1 << (BITS - 1);
            let (lo, span) = (splat::<E, BITS>(lo ^ sign), splat::<E, BITS>(span ^ sign));
            let offsets = in_lanes!(E, BITS, |values, lo| values - lo);
            in_lanes!(E, BITS, |offsets, span| offsets.cmp_gt(span))
        }
        Test::AnyOf(ids) => ids.iter().fold(E::Vi32::zeroes(), |hits, id| {
            let id = splat::<E, BITS>(*id);
            hits | in_lanes!(E, BITS, |values, id| values.cmp_eq(id))
        }),
    }
}

#[inline(always)]
fn unpack_in<E: Engine, const BITS: usize>(width: usize, group: &[u8], out: &mut [u32; GROUP]) {
    let (lanes, registers) = (E::BYTES * 8 / BITS, E::PER_WORD * BITS / 8);
    steps!(S in 8 => for i in S * registers..(S + 1) * registers {
        let (values, out) = (values::<E, BITS>(width, group, i), &mut out[i * lanes..][..lanes]);
        match BITS {
            8 => out.iter_mut().zip(bytes(&[values])).for_each(|(out, value)| *out = u32::from(*value)),
            16 => E::widen(values, out),
            _ => store(values, cast_slice_mut(out), 0),
        }
    });
}

/// All ones in the lanes whose bit is set.
#[inline(always)]
fn select_lanes<E: Engine, const BITS: usize>(bits: u64) -> E::Vi32 {
    const OF_16: [u16; 16] = [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024, 2048, 4096, 8192, 16384, 32768];
    const OF_32: [u32; 8] = [1, 2, 4, 8, 16, 32, 64, 128];
    let (spread, own_bit): (E::Vi32, E::Vi32) = if const { BITS == 8 } {
        let spread = (bits as u32).to_le_bytes().map(|byte| [byte; 8]);
        (load(spread.as_flattened(), 0), load([[1, 2, 4, 8, 16, 32, 64, 128]; 4].as_flattened(), 0))
    } else if const { BITS == 16 } {
        (load(bytes(&[E::Vi16::set1(bits as i16); 2]), 0), load(cast_slice(&OF_16), 0))
    } else {
        (E::Vi32::set1(bits as i32), load(cast_slice(&OF_32), 0))
    };
    let set = spread & own_bit;
    in_lanes!(E, BITS, |set, own_bit| set.cmp_eq(own_bit))
}

#[inline(always)]
fn sum_in<E: Engine, const BITS: usize>(width: usize, group: &[u8], mask: &Mask) -> u64 {
    let (lanes, registers) = (E::BYTES * 8 / BITS, E::PER_WORD * BITS / 8);
    // The halves of each 32-bit lane are summed apart, so that nothing overflows.
    let (mut low, mut high) = (E::Vi32::zeroes(), E::Vi32::zeroes());
    steps!(S in 8 => for i in 0..registers {
        let selected = select_lanes::<E, BITS>(mask[S] >> (i * lanes));
        let mut v = values::<E, BITS>(width, group, S * registers + i) & selected;
        if BITS == 8 {
            v = (v & 0x00ff_00ff) + ((v >> 8) & 0x00ff_00ff);
        }
        low += v & 0xffff;
        high += v >> 16;
    });
    (if BITS == 32 { low.horizontal_add() + (high.horizontal_add() << 16) } else { (low + high).horizontal_add() })
        as u64
}

/// Values in row order need a byte shuffle, which simdeez lacks, so they are extracted one by one.
fn unpack_rows<const W: usize>(group: &[u8], out: &mut [u32; GROUP]) {
    for (bytes, out) in group.as_chunks::<W>().0.iter().zip(out.as_chunks_mut::<8>().0) {
        for (i, out) in out.iter_mut().enumerate() {
            let at = (i * W / 8).min(W - 8);
            let word: u64 = pod_read_unaligned(&bytes[at..at + 8]);
            *out = (word >> (i * W - at * 8)) as u32 & (u32::MAX >> (32 - W));
        }
    }
}

/// Calls a kernel for the lane size of a group. Unpacked values are a group of 32-bit lanes.
macro_rules! by_lanes {
    ($form:expr, $group:expr, $kernel:ident($($arg:expr),*)) => {
        match usize::from($form.width()) {
            width @ 1..=8 => $kernel::<Baseline, 8>(width, $group, $($arg),*),
            width @ 9..=16 => $kernel::<Baseline, 16>(width, $group, $($arg),*),
            _ => {
                let mut values = [0; GROUP];
                unpack($form, $group, &mut values);
                $kernel::<Baseline, 32>(32, cast_slice(&values), $($arg),*)
            }
        }
    };
}

fn unpack_narrow<const W: usize>(group: &[u8], out: &mut [u32; GROUP]) {
    let group = &group[..W * 64];
    if const { W <= 8 } { unpack_in::<Baseline, 8>(W, group, out) } else { unpack_in::<Baseline, 16>(W, group, out) }
}

pub(super) fn unpack(form: Form, group: &[u8], out: &mut [u32; GROUP]) {
    match usize::from(form.width()) {
        _ if form.is_in_rows() => {
            by_width!(@ form, unpack_rows(group, out); 17 18 19 20 21 22 23 24 25 26 27 28 29 30 31)
        }
        1..=8 => by_width!(8, form, unpack_narrow(group, out)),
        9..=16 => by_width!(16, form, unpack_narrow(group, out)),
        32 => cast_slice_mut(out).copy_from_slice(group),
        width => unpack_in::<Baseline, 32>(width, group, out),
    }
}

/// Clears the bits of the rows that fail `test`, or that pass it if `flip` is all ones.
pub(super) fn keep(form: Form, groups: &[u8], test: Test, flip: u64, mask: &mut [u64]) {
    for (group, mask) in groups.chunks_exact(usize::from(form.width()) * 64).zip(mask.as_chunks_mut().0) {
        if any_row(mask) {
            by_lanes!(form, group, keep_in(test, flip, mask));
        }
    }
}

pub(super) fn masked_sum(form: Form, group: &[u8], mask: &Mask) -> u64 {
    by_lanes!(form, group, sum_in(mask))
}

/// The kernels that are as fast on simdeez's AVX2 engine as with intrinsics.
#[cfg(target_arch = "x86_64")]
pub(super) mod avx2 {
    use super::super::prefetch;
    use super::*;
    use simdeez::SimdInt16;
    use simdeez::engines::avx2::Avx2;
    use std::arch::x86_64::{_mm256_packs_epi16, _mm256_permute4x64_epi64};

    impl Engine for Avx2 {
        #[inline(always)]
        fn narrow(a: Self::Vi32, b: Self::Vi32) -> Self::Vi32 {
            // SAFETY: only the AVX2 functions below use this engine.
            unsafe {
                let packed = _mm256_packs_epi16(a.underlying_value(), b.underlying_value());
                Self::Vi32::from_underlying_value(_mm256_permute4x64_epi64::<0b11_01_10_00>(packed))
            }
        }

        #[inline(always)]
        fn widen(values: Self::Vi32, out: &mut [u32]) {
            let (low, high) = recast::<_, Self::Vi16>(values).unsigned_extend_to_i32();
            store(low, cast_slice_mut(out), 0);
            store(high, cast_slice_mut(out), 1);
        }
    }

    /// As a constant condition, so that only one lane size is compiled for each width.
    macro_rules! by_constant_lanes {
        ($W:ident, $kernel:ident($($arg:expr),*)) => {
            if const { $W <= 8 } {
                $kernel::<Avx2, 8>($W, $($arg),*)
            } else if const { $W <= 16 } {
                $kernel::<Avx2, 16>($W, $($arg),*)
            } else {
                $kernel::<Avx2, 32>($W, $($arg),*)
            }
        };
    }

    #[target_feature(enable = "avx2,fma")]
    pub fn range_avx2<const W: usize>(groups: &[u8], lo: u32, span: u32, flip: u64, mask: &mut [u64]) {
        for (group, mask) in groups.chunks_exact(W * 64).zip(mask.as_chunks_mut().0) {
            if any_row(mask) {
                prefetch::behind(W, group);
                by_constant_lanes!(W, keep_in(group, Test::Range { lo, span }, flip, mask));
            }
        }
    }

    #[target_feature(enable = "avx2,fma")]
    pub fn unpack_avx2<const W: usize>(group: &[u8], out: &mut [u32; GROUP]) {
        by_constant_lanes!(W, unpack_in(&group[..W * 64], out));
    }

    #[target_feature(enable = "avx2,fma")]
    pub fn sum_avx2<const W: usize>(group: &[u8], mask: &Mask) -> u64 {
        by_constant_lanes!(W, sum_in(&group[..W * 64], mask))
    }
}

#[cfg(all(test, any(target_arch = "x86_64", target_arch = "aarch64")))]
mod tests {
    use super::super::tests_support::{packed, values};
    use super::*;
    use proptest::prelude::*;
    use simdeez::engines::scalar::Scalar;

    impl Engine for Scalar {}

    fn run<E: Engine, const BITS: usize>(group: &[u8], test: Test) -> (Mask, u64, [u32; GROUP]) {
        let (width, mut mask, mut out) = (group.len() / 64, [u64::MAX; GROUP_WORDS], [0; GROUP]);
        keep_in::<E, BITS>(width, group, test, 0, &mut mask);
        unpack_in::<E, BITS>(width, group, &mut out);
        (mask, sum_in::<E, BITS>(width, group, &mask), out)
    }

    proptest! {
        /// This also covers the default conversions, which NEON uses.
        #[test]
        fn the_scalar_engine_gives_the_same_results((form, values) in values(32)) {
            let group = packed(Form::lanes(form.width()), &values);
            let test = Test::Range { lo: values[0].min(values[1]) as u32, span: values[0].abs_diff(values[1]) as u32 };
            match form.width() {
                1..=8 => prop_assert_eq!(run::<Scalar, 8>(&group, test), run::<Baseline, 8>(&group, test)),
                9..=16 => prop_assert_eq!(run::<Scalar, 16>(&group, test), run::<Baseline, 16>(&group, test)),
                _ => prop_assert_eq!(run::<Scalar, 32>(&group, test), run::<Baseline, 32>(&group, test)),
            }
        }
    }
}
