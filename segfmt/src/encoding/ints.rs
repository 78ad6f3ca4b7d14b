//! Raw integers of one block: INT, LONG, TIMESTAMP, BOOLEAN without a dictionary.

use std::ops::Range;

use super::frames::{self, Frames, frames_bytes, step_of};
use super::packed::{Form, GROUP, Packed, bits_for, pack, packed_bytes};
use super::starts::{self, Starts, starts_bytes};
use super::{Encoding, PageHeader, SECTIONS, runs};
use crate::buffer;
use crate::error::{Error, Result};

/// Integers of a page.
#[derive(Debug, Clone, Copy)]
pub enum IntPage<'a> {
    /// Every value is this one.
    Constant {
        /// The value.
        value: i64,
        /// Number of values.
        len: usize,
    },
    /// Frame of reference: value = base + difference (wrapping).
    For {
        /// Smallest value of the page.
        base: i64,
        /// Differences to the base.
        packed: Packed<'a>,
    },
    /// Differences between neighbours.
    Delta(DeltaPage<'a>),
    /// A frame of reference for each 512 values.
    Frames(Frames<'a>),
    /// Short runs of equal values.
    Repeats {
        /// Where they start.
        starts: Starts<'a>,
        /// Value of each run.
        values: Frames<'a>,
    },
}

/// Value `i` of group `g` = checkpoint `g` + the sum of (min_delta + packed) over the values
/// `1..=i` of the group (wrapping).
#[derive(Debug, Clone, Copy)]
pub struct DeltaPage<'a> {
    min_delta: i64,
    packed: Packed<'a>,
    checkpoints: &'a [i64],
}

impl<'a> DeltaPage<'a> {
    /// The first value of each 512, where none is smaller than the one before it.
    pub fn ascending(&self) -> Option<&'a [i64]> {
        (self.min_delta >= 0).then_some(self.checkpoints)
    }

    fn get(&self, i: usize) -> i64 {
        let (first, steps) = (i / GROUP * GROUP, i % GROUP);
        let sum = if self.packed.width() <= 32 {
            let mut deltas = [0; GROUP];
            let n = (self.packed.len() - first).min(GROUP);
            self.packed.decode_u32(first..first + n, &mut deltas[..n]);
            deltas[1..=steps].iter().map(|delta| u64::from(*delta)).sum()
        } else {
            (first + 1..=i).fold(0u64, |sum, at| sum.wrapping_add(self.packed.get(at)))
        };
        self.checkpoints[i / GROUP].wrapping_add(self.min_delta.wrapping_mul(steps as i64)).wrapping_add(sum as i64)
    }

    fn decode_group(&self, g: usize, out: &mut [i64; GROUP]) -> usize {
        let n = (self.packed.len() - g * GROUP).min(GROUP);
        let mut deltas = [0; GROUP];
        self.packed.decode_u64(g * GROUP..g * GROUP + n, &mut deltas[..n]);
        let mut v = self.checkpoints[g];
        out[0] = v;
        for i in 1..n {
            v = v.wrapping_add(self.min_delta).wrapping_add(deltas[i] as i64);
            out[i] = v;
        }
        n
    }
}

impl<'a> IntPage<'a> {
    pub(crate) fn parse(header: &PageHeader, sections: [&'a [u8]; SECTIONS]) -> Result<Self> {
        let len = header.values as usize;
        let base = header.base as i64;
        Ok(match header.encoding {
            Encoding::IntConstant => Self::Constant { value: base, len },
            Encoding::IntFor => Self::For { base, packed: Packed::new(Form::parse(header.width)?, len, sections[1])? },
            Encoding::IntDelta => {
                let packed = Packed::new(Form::parse(header.width)?, len, sections[1])?;
                let checkpoints = buffer::cast::<i64>(sections[2])?;
                if checkpoints.len() != len.div_ceil(GROUP) {
                    return Err(Error::corrupt(format!("{} delta checkpoints for {len} values", checkpoints.len())));
                }
                Self::Delta(DeltaPage { min_delta: base, packed, checkpoints })
            }
            Encoding::IntFrames => Self::Frames(Frames::parse(header.base, len, sections[2], sections[1])?),
            Encoding::IntRepeats => {
                let (starts, heads) = Starts::parse(sections[2], len)?;
                Self::Repeats { starts, values: Frames::parse(header.base, starts.runs(), heads, sections[1])? }
            }
            other => return Err(Error::corrupt(format!("{} is no encoding of integers", other.name()))),
        })
    }

    /// Number of values.
    pub const fn len(&self) -> usize {
        match self {
            Self::Constant { len, .. } => *len,
            Self::For { packed, .. } => packed.len(),
            Self::Delta(d) => d.packed.len(),
            Self::Frames(f) => f.len(),
            Self::Repeats { starts, .. } => starts.len(),
        }
    }

    /// Whether there are none.
    pub const fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// One value: O(1), or O(512) for deltas.
    ///
    /// # Panics
    /// When `i >= len`.
    pub fn get(&self, i: usize) -> i64 {
        match self {
            Self::Constant { value, len } => {
                assert!(i < *len, "value {i} of {len}");
                *value
            }
            Self::For { base, packed } => base.wrapping_add(packed.get(i) as i64),
            Self::Delta(d) => {
                assert!(i < d.packed.len(), "value {i} of {}", d.packed.len());
                d.get(i)
            }
            Self::Frames(f) => f.get(i),
            Self::Repeats { starts, values } => values.get(starts.run_of(i)),
        }
    }

    /// The first value of an ascending page for which `is_before` does not hold, or the page's length.
    pub fn partition_point(&self, is_before: impl Fn(i64) -> bool) -> usize {
        if let Self::Delta(d) = self {
            let Some(g) = d.checkpoints.partition_point(|first| is_before(*first)).checked_sub(1) else { return 0 };
            let mut group = [0; GROUP];
            let n = d.decode_group(g, &mut group);
            return g * GROUP + group[..n].partition_point(|value| is_before(*value));
        }
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = low.midpoint(high);
            if is_before(self.get(middle)) { low = middle + 1 } else { high = middle }
        }
        low
    }

    /// Values `range` into `out`, whose length must be that of the range.
    ///
    /// # Panics
    /// When the range is past the end or the lengths differ.
    pub fn decode(&self, range: Range<usize>, out: &mut [i64]) {
        assert_eq!(range.len(), out.len());
        assert!(range.end <= self.len(), "values {range:?} of {}", self.len());
        match self {
            Self::Constant { value, .. } => out.fill(*value),
            Self::For { base, packed } => {
                packed.decode_u64(range, bytemuck::cast_slice_mut(out));
                for v in out {
                    *v = v.wrapping_add(*base);
                }
            }
            Self::Delta(d) => {
                let mut group = [0; GROUP];
                let mut at = range.start;
                while at < range.end {
                    let first = at / GROUP * GROUP;
                    let n = d.decode_group(at / GROUP, &mut group);
                    let end = (first + n).min(range.end);
                    out[at - range.start..end - range.start].copy_from_slice(&group[at - first..end - first]);
                    at = end;
                }
            }
            Self::Frames(f) => f.decode(range, out),
            Self::Repeats { starts, values } => {
                let runs = starts.runs_of(&range);
                let mut of_runs = vec![0; runs.len()];
                values.decode(runs, &mut of_runs);
                starts.expand(range, &of_runs, out);
            }
        }
    }

    /// Fails when a value is outside `min..=max` (the column's type) or padding is not zero.
    pub(crate) fn check(&self, min: i64, max: i64) -> Result<()> {
        let padding_is_zero = match self {
            Self::Constant { .. } => true,
            Self::For { packed, .. } | Self::Delta(DeltaPage { packed, .. }) => packed.padding_is_zero(),
            Self::Frames(f) => f.padding_is_zero(),
            // Each value once.
            Self::Repeats { values, .. } => return Self::Frames(*values).check(min, max),
        };
        if !padding_is_zero {
            return Err(Error::corrupt("padding of packed integers is not zero"));
        }
        if (min, max) == (i64::MIN, i64::MAX) {
            return Ok(());
        }
        let mut buf = [0; GROUP];
        let mut at = 0;
        while at < self.len() {
            let n = (self.len() - at).min(GROUP);
            self.decode(at..at + n, &mut buf[..n]);
            if let Some(v) = buf[..n].iter().find(|v| !(min..=max).contains(*v)) {
                return Err(Error::corrupt(format!("value {v} is outside {min}..={max}")));
            }
            at += n;
        }
        Ok(())
    }
}

/// How a page's values are written.
struct Plan {
    encoding: Encoding,
    width: u8,
    /// Smallest value or difference; step of frames.
    base: i64,
    bytes: usize,
}

/// All in one frame of reference.
fn frame(values: &[i64]) -> Plan {
    let (Some(min), Some(max)) = (values.iter().copied().min(), values.iter().copied().max()) else {
        return Plan { encoding: Encoding::IntConstant, width: 0, base: 0, bytes: 0 };
    };
    if min == max {
        return Plan { encoding: Encoding::IntConstant, width: 0, base: min, bytes: 0 };
    }
    let width = bits_for(max.wrapping_sub(min) as u64);
    Plan { encoding: Encoding::IntFor, width, base: min, bytes: packed_bytes(width, values.len()) }
}

/// In the order of what reading costs: a form that costs more must save a part of the bytes.
fn plan(values: &[i64]) -> Plan {
    let mut best = frame(values);
    // Kernels take values of a byte 64 at a time.
    if best.width > 8 {
        let step = step_of(values, best.base);
        let bytes = frames_bytes(values, step);
        if bytes < best.bytes / 8 * 7 {
            best = Plan { encoding: Encoding::IntFrames, width: 0, base: step as i64, bytes };
        }
        if let Some(bytes) = repeats_bytes(values, step, best.bytes / 4 * 3) {
            best = Plan { encoding: Encoding::IntRepeats, width: 0, base: step as i64, bytes };
        }
    }
    or_delta(best, values)
}

fn or_delta(best: Plan, values: &[i64]) -> Plan {
    delta(values).filter(|delta| delta.bytes < best.bytes / 4 * 3).unwrap_or(best)
}

/// Bytes of the values as runs, when they are below a limit.
fn repeats_bytes(values: &[i64], step: u64, limit: usize) -> Option<usize> {
    let starts = starts_bytes(values.len());
    // A bit for each run is the least.
    if starts + runs::count(values) / 8 >= limit {
        return None;
    }
    let (_, runs) = starts::encode(values);
    Some(starts + frames_bytes(&runs, step)).filter(|bytes| *bytes < limit)
}

/// As differences between neighbours. One value costs O(512). Differences that overflow i64 are left to the other forms.
fn delta(values: &[i64]) -> Option<Plan> {
    if values.len() < 2 {
        return None;
    }
    let (mut low, mut high) = (i64::MAX, i64::MIN);
    for w in values.windows(2) {
        let difference = w[1].checked_sub(w[0])?;
        (low, high) = (low.min(difference), high.max(difference));
    }
    let width = bits_for(high.wrapping_sub(low) as u64);
    let bytes = packed_bytes(width, values.len()) + values.len().div_ceil(GROUP) * 8;
    Some(Plan { encoding: Encoding::IntDelta, width, base: low, bytes })
}

/// Bytes as packed values or differences: what a dictionary is weighed against, whose ids repeat as the values do.
pub(crate) fn packed_values_bytes(values: &[i64]) -> usize {
    or_delta(frame(values), values).bytes
}

/// Header and sections 1 and 2 of the form that suits these values.
pub(crate) fn encode(values: &[i64], rows: u32) -> (PageHeader, Vec<u8>, Vec<u8>) {
    let p = plan(values);
    let mut header = PageHeader::new(p.encoding, rows, values.len() as u32);
    header.width = p.width;
    header.base = p.base as u64;
    let (mut packed, mut extra) = (Vec::new(), Vec::new());
    match p.encoding {
        Encoding::IntFor => {
            let form = Form::of(p.width);
            header.width = form.code();
            pack(values.len(), form, |i| values[i].wrapping_sub(p.base) as u64, &mut packed);
        }
        Encoding::IntDelta => {
            let delta = |i: usize| {
                if i.is_multiple_of(GROUP) {
                    0
                } else {
                    values[i].wrapping_sub(values[i - 1]).wrapping_sub(p.base) as u64
                }
            };
            pack(values.len(), Form::lanes(p.width), delta, &mut packed);
            for v in values.iter().step_by(GROUP) {
                extra.extend_from_slice(&v.to_le_bytes());
            }
        }
        Encoding::IntFrames => (packed, extra) = frames::encode(values, p.base as u64),
        Encoding::IntRepeats => {
            let (starts, runs) = starts::encode(values);
            let heads;
            (packed, heads) = frames::encode(&runs, p.base as u64);
            extra = [starts, heads].concat();
        }
        _ => {}
    }
    (header, packed, extra)
}
