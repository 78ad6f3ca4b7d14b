//! SIMD kernels on packed vectors: one file a kernel, one dispatcher.
//!
//! The layout is segfmt's (SPEC.md, "Packed vectors"): groups of 512 rows, vertical lanes of 8, 16 or 32 bits. Every
//! kernel has a portable form, one for AVX2 and where it pays one for AVX-512, and property tests prove them equal.
//! [`Simd::get`] chooses once per process; `GAMAY_SIMD=avx512|avx2|portable` forces.

// Only the x86-64 kernels use the choice of instructions and some helpers.
#![cfg_attr(not(target_arch = "x86_64"), allow(dead_code, unused_imports, unused_variables))]

pub mod arithmetic;
#[cfg(target_arch = "x86_64")]
mod avx2;
#[cfg(target_arch = "x86_64")]
mod avx512;
pub(crate) mod bits;
pub mod changes;
pub(crate) mod compensated;
pub mod floats;
pub mod gather;
pub mod lookup;
pub(crate) mod members;
mod portable;
pub mod prefetch;
pub mod range;
pub mod repeats;
pub mod select;
pub mod set;
pub(crate) mod strings;
pub mod sum;
pub mod unpack;

use segfmt::Form;
use std::sync::LazyLock;

/// Rows of one group.
pub const GROUP: usize = segfmt::encoding::packed::GROUP;
/// Words of a group's row mask.
pub const GROUP_WORDS: usize = GROUP / 64;

/// Instruction set of the kernels; each has all that those before it have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Simd {
    Portable,
    Avx2,
    Avx512,
}

struct Choice {
    simd: Simd,
    why: String,
}

fn choose() -> Choice {
    let asked = std::env::var("GAMAY_SIMD").unwrap_or_default();
    let best = *BEST;
    let wanted = Simd::ALL.into_iter().find(|simd| simd.option() == asked);
    let lacking = |wanted: Simd| format!("GAMAY_SIMD asks for {}, which this CPU lacks", wanted.option());
    let (simd, why) = match wanted {
        Some(wanted) if wanted <= best => (wanted, "GAMAY_SIMD".to_owned()),
        Some(wanted) => (best, lacking(wanted)),
        None if asked.is_empty() => (best, "the best that this CPU has".to_owned()),
        None => (best, format!("GAMAY_SIMD={asked:?} is not avx512, avx2 or portable")),
    };
    let cost = if simd == Simd::Portable { "; SSE2 or NEON, 2 to 8 times slower than AVX2" } else { "" };
    Choice { simd, why: format!("{} ({why}){cost}", simd.option()) }
}

static CHOICE: LazyLock<Choice> = LazyLock::new(choose);

/// The best that this CPU has.
static BEST: LazyLock<Simd> = LazyLock::new(|| {
    #[cfg(target_arch = "x86_64")]
    {
        let avx2 = is_x86_feature_detected!("avx2")
            && is_x86_feature_detected!("fma")
            && is_x86_feature_detected!("bmi1")
            && is_x86_feature_detected!("bmi2")
            && is_x86_feature_detected!("popcnt");
        let avx512 = is_x86_feature_detected!("avx512f")
            && is_x86_feature_detected!("avx512bw")
            && is_x86_feature_detected!("avx512dq");
        match (avx2, avx512) {
            (true, true) => Simd::Avx512,
            (true, false) => Simd::Avx2,
            (false, _) => Simd::Portable,
        }
    }
    #[cfg(not(target_arch = "x86_64"))]
    {
        Simd::Portable
    }
});

impl Simd {
    pub const ALL: [Simd; 3] = [Simd::Portable, Simd::Avx2, Simd::Avx512];

    /// The choice of this process.
    pub fn get() -> Simd {
        CHOICE.simd
    }

    pub(crate) fn report(self) -> String {
        format!("kernels: {}", CHOICE.why)
    }

    /// How `GAMAY_SIMD` calls it.
    fn option(self) -> &'static str {
        match self {
            Simd::Portable => "portable",
            Simd::Avx2 => "avx2",
            Simd::Avx512 => "avx512",
        }
    }

    /// Whether to run an AVX2 body. A caller cannot make one run on a CPU without it.
    #[inline]
    pub(crate) fn avx2(self) -> bool {
        self >= Simd::Avx2 && *BEST >= Simd::Avx2
    }

    /// Whether to run an AVX-512 body (F, BW and DQ).
    #[inline]
    pub(crate) fn avx512(self) -> bool {
        self == Simd::Avx512 && *BEST == Simd::Avx512
    }

    /// Whether to run a body with PDEP or PEXT.
    #[inline]
    pub(crate) fn moves_bits(self) -> bool {
        self.avx2() && *MOVES_BITS
    }
}

/// PDEP and PEXT are instructions of their own, and no microcode that takes up to 250 cycles, as in AMD's processors before Zen 3.
static MOVES_BITS: LazyLock<bool> = LazyLock::new(|| {
    #[cfg(target_arch = "x86_64")]
    {
        use std::arch::x86_64::__cpuid;
        let (vendor, version) = (__cpuid(0), __cpuid(1).eax);
        let family = (version >> 8 & 15) + (version >> 20 & 255);
        let name = [vendor.ebx, vendor.edx, vendor.ecx].map(u32::to_le_bytes);
        !(matches!(name.as_flattened(), b"AuthenticAMD" | b"HygonGenuine") && family < 25)
    }
    #[cfg(not(target_arch = "x86_64"))]
    {
        false
    }
});

/// Calls a function with the width as a constant, for a form of 1 to 8, 9 to 16, or 17 to 32 bits known at run time. The last ones
/// also get whether values are in row order.
macro_rules! by_width {
    (8, $form:expr, $f:ident($($arg:expr),*)) => {
        by_width!(@ $form, $f($($arg),*); 1 2 3 4 5 6 7 8)
    };
    (16, $form:expr, $f:ident($($arg:expr),*)) => {
        by_width!(@ $form, $f($($arg),*); 9 10 11 12 13 14 15 16)
    };
    (32, $form:expr, $f:ident($($arg:expr),*)) => {
        by_width!(@rows $form, $f($($arg),*); 17 18 19 20 21 22 23 24 25 26 27 28 29 30 31 32)
    };
    (@ $form:expr, $f:ident $args:tt; $($w:literal)*) => {
        match $form.width() {
            $($w => by_width!(@call $f, $w, $args),)*
            other => unreachable!("a width of {other} bits"),
        }
    };
    (@rows $form:expr, $f:ident $args:tt; $($w:literal)*) => {
        match ($form.width(), $form.is_in_rows()) {
            $(($w, false) => by_width!(@call $f, $w, false, $args),)*
            $(($w, true) => by_width!(@call $f, $w, true, $args),)*
            (other, _) => unreachable!("a width of {other} bits"),
        }
    };
    (@call $f:ident, $w:literal, ($($arg:expr),*)) => { $f::<$w>($($arg),*) };
    (@call $f:ident, $w:literal, $rows:literal, ($($arg:expr),*)) => { $f::<$w, $rows>($($arg),*) };
}
pub(crate) use by_width;

/// Runs a statement with a constant for each number given: shifts by constants are known when the code is made.
macro_rules! steps {
    ($S:ident in 8 => $body:expr) => { steps!(@ $S, $body, 0 1 2 3 4 5 6 7) };
    ($S:ident in 16 => $body:expr) => { steps!(@ $S, $body, 0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15) };
    ($S:ident in 32 => $body:expr) => {
        steps!(@ $S, $body, 0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22 23 24 25 26 27 28 29 30 31)
    };
    (@ $S:ident, $body:expr, $($n:literal)*) => { $({ const $S: usize = $n; $body; })* };
}
pub(crate) use steps;

/// Whether any row is wanted. (A comparison with zeros becomes a call.)
#[inline(always)]
fn any_row(words: &[u64; GROUP_WORDS]) -> bool {
    words.iter().fold(0, |any, word| any | word) != 0
}

/// The bytes of one group of a packed vector must be there in full: kernels read whole words.
#[inline]
pub(crate) fn check_group(form: Form, group: &[u8]) {
    assert_eq!(group.len(), usize::from(form.width()) * 64, "a packed group of {} bits", form.width());
}

/// Set bits.
#[inline]
pub fn count_ones(words: &[u64]) -> usize {
    #[cfg(target_arch = "x86_64")]
    if Simd::Avx2.avx2() {
        // SAFETY: `Simd::avx2` has asked the CPU, for popcnt too.
        return unsafe { count_ones_popcnt(words) };
    }
    words.iter().map(|w| w.count_ones() as usize).sum()
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "popcnt")]
fn count_ones_popcnt(words: &[u64]) -> usize {
    words.iter().map(|w| w.count_ones() as usize).sum()
}

#[cfg(test)]
pub(crate) mod tests_support {
    use proptest::prelude::*;
    use segfmt::Form;

    /// A form and one group of values that fit it.
    pub(crate) fn values(max_width: u8) -> impl Strategy<Value = (Form, Vec<u64>)> {
        (1..=max_width, any::<bool>()).prop_flat_map(|(width, rows)| {
            let max = u64::MAX >> (64 - u32::from(width));
            let form = if rows { Form::of(width) } else { Form::lanes(width) };
            (Just(form), proptest::collection::vec(prop_oneof![0..=max, Just(0), Just(max)], 512))
        })
    }

    pub(crate) fn packed(form: Form, values: &[u64]) -> Vec<u8> {
        let mut out = Vec::new();
        segfmt::encoding::packed::pack(values.len(), form, |i| values[i], &mut out);
        out
    }
}
