//! Whole numbers that wait for a sort, in as few bytes as the widest of them needs: less memory, and a sort that picks them
//! from everywhere finds more of them near the processor.

use std::ops::Range;

use crate::places::Places;

/// Numbers as their distance from the least.
#[derive(Debug, Clone)]
pub(crate) struct Narrow {
    least: i64,
    greatest: i64,
    distances: Distances,
}

#[derive(Debug, Clone)]
enum Distances {
    U8(Vec<u8>),
    U16(Vec<u16>),
    U32(Vec<u32>),
    U64(Vec<u64>),
}

macro_rules! each_width {
    ($distances:expr, $v:ident => $body:expr) => {
        match $distances {
            Distances::U8($v) => $body,
            Distances::U16($v) => $body,
            Distances::U32($v) => $body,
            Distances::U64($v) => $body,
        }
    };
}

/// A distance in some width. It is cut only to a width that holds it.
trait Distance: Copy {
    fn wide(self) -> u64;
    fn cut(v: u64) -> Self;
    fn put(self, out: &mut Vec<u8>);
}

macro_rules! distance {
    ($($t:ty),*) => {$(
        impl Distance for $t {
            #[inline]
            fn wide(self) -> u64 {
                self as u64
            }
            #[inline]
            fn cut(v: u64) -> Self {
                v as $t
            }
            #[inline]
            fn put(self, out: &mut Vec<u8>) {
                out.extend_from_slice(&self.to_ne_bytes());
            }
        }
    )*};
}
distance!(u8, u16, u32, u64);

fn extend<D: Distance>(to: &mut Vec<D>, distances: impl Iterator<Item = u64>) {
    to.extend(distances.map(D::cut));
}

/// Numbers that can be narrowed.
pub(crate) trait Whole: Copy {
    fn to_i64(self) -> i64;
    /// Takes back what [`Whole::to_i64`] gave.
    fn from_i64(v: i64) -> Self;
    /// Least and greatest; the other way around where there are none.
    fn bounds(values: &[Self]) -> [i64; 2];
}

macro_rules! whole {
    ($($t:ty),*) => {$(
        impl Whole for $t {
            #[inline]
            fn to_i64(self) -> i64 {
                self as i64
            }
            #[inline]
            fn from_i64(v: i64) -> Self {
                v as $t
            }
            fn bounds(values: &[Self]) -> [i64; 2] {
                // In the numbers' own width: several at once.
                let (least, greatest) = values.iter().fold((<$t>::MAX, <$t>::MIN), |(a, b), v| (a.min(*v), b.max(*v)));
                [least as i64, greatest as i64]
            }
        }
    )*};
}
whole!(i32, i64, u32);

impl Narrow {
    /// None of them yet, and room for so many from `least` to `greatest`.
    fn with_capacity(least: i64, greatest: i64, count: usize) -> Self {
        let distances = match greatest.wrapping_sub(least) as u64 {
            0..=0xFF => Distances::U8(Vec::with_capacity(count)),
            0x100..=0xFFFF => Distances::U16(Vec::with_capacity(count)),
            0x1_0000..=0xFFFF_FFFF => Distances::U32(Vec::with_capacity(count)),
            _ => Distances::U64(Vec::with_capacity(count)),
        };
        Self { least, greatest, distances }
    }

    pub(crate) fn new<T: Whole>(values: &[T]) -> Self {
        let [least, greatest] = T::bounds(values);
        let mut new = Self::with_capacity(least.min(greatest), greatest, values.len());
        each_width!(&mut new.distances, to => {
            extend(to, values.iter().map(|v| v.to_i64().wrapping_sub(least) as u64));
        });
        new
    }

    /// The numbers of all parts, one after the other.
    pub(crate) fn join(parts: &[&Self]) -> Self {
        let filled = || parts.iter().filter(|p| p.len() > 0);
        let least = filled().map(|p| p.least).min().unwrap_or(0);
        let greatest = filled().map(|p| p.greatest).max().unwrap_or(0);
        let mut whole = Self::with_capacity(least, greatest, parts.iter().map(|p| p.len()).sum());
        for part in parts {
            let up = part.least.wrapping_sub(least) as u64;
            each_width!(&mut whole.distances, to => {
                each_width!(&part.distances, from => extend(to, from.iter().map(|v| v.wide().wrapping_add(up))));
            });
        }
        whole
    }

    /// The numbers, each in its place.
    pub(crate) fn in_order(self, places: &Places) -> Self {
        let distances = match self.distances {
            Distances::U8(v) => Distances::U8(places.order(v)),
            Distances::U16(v) => Distances::U16(places.order(v)),
            Distances::U32(v) => Distances::U32(places.order(v)),
            Distances::U64(v) => Distances::U64(places.order(v)),
        };
        Self { distances, ..self }
    }

    pub(crate) fn len(&self) -> usize {
        each_width!(&self.distances, v => v.len())
    }

    /// Bytes of one number.
    fn width(&self) -> usize {
        match self.distances {
            Distances::U8(_) => 1,
            Distances::U16(_) => 2,
            Distances::U32(_) => 4,
            Distances::U64(_) => 8,
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.len() * self.width()
    }

    #[inline]
    pub(crate) fn get(&self, i: usize) -> i64 {
        self.least.wrapping_add(each_width!(&self.distances, v => v[i].wide()) as i64)
    }

    /// Appends some of the numbers as they were.
    pub(crate) fn append_to<T: Whole>(&self, range: Range<usize>, out: &mut Vec<T>) {
        each_width!(&self.distances, v => {
            out.extend(v[range].iter().map(|v| T::from_i64(self.least.wrapping_add(v.wide() as i64))));
        });
    }

    /// The bounds, and the distances in this machine's own order, for [`Narrow::from_bytes`].
    pub(crate) fn put(&self, out: &mut Vec<u8>) -> [i64; 2] {
        out.reserve(self.bytes());
        each_width!(&self.distances, v => v.iter().for_each(|v| v.put(out)));
        [self.least, self.greatest]
    }

    /// Bytes that `count` numbers within these bounds take.
    pub(crate) fn bytes_of([least, greatest]: [i64; 2], count: usize) -> usize {
        Self::with_capacity(least, greatest, 0).width() * count
    }

    pub(crate) fn from_bytes([least, greatest]: [i64; 2], bytes: &[u8]) -> Self {
        let mut new = Self::with_capacity(least, greatest, 0);
        new.distances = match new.distances {
            Distances::U8(_) => Distances::U8(bytes.to_vec()),
            Distances::U16(_) => Distances::U16(bytes.as_chunks().0.iter().map(|b| u16::from_ne_bytes(*b)).collect()),
            Distances::U32(_) => Distances::U32(bytes.as_chunks().0.iter().map(|b| u32::from_ne_bytes(*b)).collect()),
            Distances::U64(_) => Distances::U64(bytes.as_chunks().0.iter().map(|b| u64::from_ne_bytes(*b)).collect()),
        };
        new
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn numbers_come_back(
            parts in proptest::collection::vec(
                (any::<i64>(), 0u32..64, proptest::collection::vec(any::<i64>(), 0..40)),
                0..5,
            )
        ) {
            // Numbers of any width around any middle.
            let parts: Vec<Vec<i64>> =
                parts.into_iter().map(|(at, cut, v)| v.iter().map(|v| at.wrapping_add(v >> cut)).collect()).collect();
            let narrow: Vec<Narrow> = parts.iter().map(|p| Narrow::new(p)).collect();
            let whole = Narrow::join(&narrow.iter().collect::<Vec<_>>());
            let expected = parts.concat();
            let all = |n: &Narrow| {
                let mut out: Vec<i64> = Vec::new();
                n.append_to(0..n.len(), &mut out);
                out
            };
            prop_assert_eq!(&all(&whole), &expected);
            prop_assert!((0..expected.len()).all(|i| whole.get(i) == expected[i]));
            let backwards: Vec<i64> = expected.iter().rev().copied().collect();
            let reversed = Places::new(&(0..expected.len() as u32).rev().collect::<Vec<_>>());
            prop_assert_eq!(all(&whole.clone().in_order(&reversed)), backwards);
            let mut bytes = Vec::new();
            let bounds = whole.put(&mut bytes);
            prop_assert_eq!(bytes.len(), Narrow::bytes_of(bounds, expected.len()));
            prop_assert_eq!(all(&Narrow::from_bytes(bounds, &bytes)), expected);
        }
    }
}
