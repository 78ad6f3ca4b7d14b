//! Which values of a group are in a set of ids, as a bit mask.
//!
//! Up to 4 bits the set is one byte shuffle. Few ids are compared one by one; others are two shuffles and a bit test up to 8 bits, and
//! above that a bit gather.

#[cfg(target_arch = "x86_64")]
use super::{GROUP, avx2, by_width, prefetch, unpack::unpack};
use super::{GROUP_WORDS, Simd, check_group, portable};
use segfmt::Form;

/// So many ids are compared one by one.
const FEW: usize = 4;

/// A set of ids as a bitmap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdSet {
    words: Vec<u32>,
    len: u32,
    /// All members, some of them twice; only of a [settled](IdSet::settled) set.
    few: Option<[u32; FEW]>,
}

impl IdSet {
    /// An empty set of ids below `universe`.
    pub fn new(universe: u32) -> IdSet {
        // Never fewer than 256 bits: the byte kernels read that many.
        IdSet { words: vec![0; (universe.div_ceil(32) as usize).max(8)], len: universe, few: None }
    }

    /// The set as a filter wants it, once it is complete.
    pub fn settled(mut self) -> IdSet {
        let first: Vec<u32> = self.iter().take(FEW + 1).collect();
        self.few = first
            .last()
            .filter(|_| first.len() <= FEW)
            .map(|last| std::array::from_fn(|i| *first.get(i).unwrap_or(last)));
        self
    }

    /// The members up to `max`, which are all that a page packed by fewer bits may hold. `None` where there is none, too.
    fn few_within(&self, max: u32) -> Option<[u32; FEW]> {
        let few = self.few?;
        let least = few.into_iter().find(|id| *id <= max)?;
        Some(few.map(|id| if id <= max { id } else { least }))
    }

    pub fn insert(&mut self, id: u32) {
        assert!(id < self.len, "id {id} of {}", self.len);
        self.few = None;
        self.words[(id / 32) as usize] |= 1 << (id % 32);
    }

    /// Adds ids `lo..=hi`.
    pub fn insert_range(&mut self, lo: u32, hi: u32) {
        assert!(hi < self.len, "id {hi} of {}", self.len);
        self.few = None;
        let (first, last) = ((lo / 32) as usize, (hi / 32) as usize);
        for (i, word) in self.words.iter_mut().enumerate().take(last + 1).skip(first) {
            let from = if i == first { u32::MAX << (lo % 32) } else { u32::MAX };
            let to = if i == last { u32::MAX >> (31 - hi % 32) } else { u32::MAX };
            *word |= from & to;
        }
    }

    /// Adds the members of another set.
    pub fn union(&mut self, other: &IdSet) {
        if other.words.len() > self.words.len() {
            self.words.resize(other.words.len(), 0);
        }
        self.len = self.len.max(other.len);
        self.few = None;
        self.words.iter_mut().zip(&other.words).for_each(|(w, o)| *w |= o);
    }

    #[inline]
    pub fn contains(&self, id: u32) -> bool {
        self.words.get((id / 32) as usize).is_some_and(|w| w >> (id % 32) & 1 == 1)
    }

    /// Ids below this may be in the set.
    pub fn universe(&self) -> u32 {
        self.len
    }

    pub fn count(&self) -> u32 {
        self.words.iter().map(|w| w.count_ones()).sum()
    }

    /// Smallest and largest member.
    pub fn bounds(&self) -> Option<(u32, u32)> {
        let first = self.words.iter().position(|w| *w != 0)?;
        let last = self.words.iter().rposition(|w| *w != 0)?;
        Some((
            first as u32 * 32 + self.words[first].trailing_zeros(),
            last as u32 * 32 + 31 - self.words[last].leading_zeros(),
        ))
    }

    /// Whether any member is in `lo..=hi`.
    pub fn intersects(&self, lo: u32, hi: u32) -> bool {
        if lo > hi {
            return false;
        }
        let (first, last) = ((lo / 32) as usize, (hi / 32) as usize);
        (first..=last.min(self.words.len().saturating_sub(1))).any(|i| {
            let mut w = self.words[i];
            if i == first {
                w &= u32::MAX << (lo % 32);
            }
            if i == last {
                w &= u32::MAX >> (31 - hi % 32);
            }
            w != 0
        })
    }

    /// Members, ascending.
    pub fn iter(&self) -> impl Iterator<Item = u32> + '_ {
        self.words.iter().enumerate().flat_map(|(i, w)| {
            let mut rest = *w;
            std::iter::from_fn(move || {
                let bit = (rest != 0).then(|| rest.trailing_zeros())?;
                rest &= rest - 1;
                Some(i as u32 * 32 + bit)
            })
        })
    }

    fn table256(&self) -> [u8; 32] {
        let mut table = [0; 32];
        for (bytes, word) in table.chunks_exact_mut(4).zip(&self.words) {
            bytes.copy_from_slice(&word.to_le_bytes());
        }
        table
    }
}

/// Bits of the rows whose value is in `ids`, of 1 to 32 bits.
pub fn members(simd: Simd, form: Form, group: &[u8], ids: &IdSet, out: &mut [u64; GROUP_WORDS]) {
    check_group(form, group);
    *out = [u64::MAX; GROUP_WORDS];
    keep(simd, form, group, ids, out);
}

/// Clears the bits of rows whose value is not in `ids`; as [`super::range::keep`].
pub fn keep(simd: Simd, form: Form, groups: &[u8], ids: &IdSet, mask: &mut [u64]) {
    #[cfg(target_arch = "x86_64")]
    if simd.avx2() && ids.words.len() < i32::MAX as usize {
        let table = ids.table256();
        let few = ids.few_within(u32::MAX >> (32 - u32::from(form.width())));
        // SAFETY: `Simd` has asked the CPU for what each half needs.
        unsafe {
            match (simd.avx512(), form.width(), few) {
                (true, 1..=8, _) => by_width!(8, form, keep8(groups, &table, mask)),
                (true, ..) => keep_gathered(form, groups, ids, mask),
                (false, 1..=4, _) => keep_nibbles(form, groups, u16::from_le_bytes([table[0], table[1]]), mask),
                (false, 5..=8, Some(few)) => by_width!(8, form, few8(groups, few, mask)),
                (false, 5..=8, None) => by_width!(8, form, keep_avx2_8(groups, &table, mask)),
                (false, 9..=16, Some(few)) => by_width!(16, form, few16(groups, few, mask)),
                (false, 17.., Some(few)) => by_width!(32, form, few32(groups, few, mask)),
                (false, ..) => keep_gathered_avx2(form, groups, ids, mask),
            }
        }
        return;
    }
    match ids.few_within(u32::MAX >> (32 - u32::from(form.width()))) {
        Some(few) => portable::keep(form, groups, portable::Test::AnyOf(few), 0, mask),
        None => super::range::keep_portable(simd, form, groups, mask, |id| ids.contains(id)),
    }
}

#[cfg(target_arch = "x86_64")]
use super::avx512::{self, steps};

/// `table` is a bitmap of 256 bits.
#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx512f,avx512bw")]
fn keep8<const W: usize>(groups: &[u8], table: &[u8; 32], mask: &mut [u64]) {
    use std::arch::x86_64::*;
    // SAFETY: both halves of the table are 16 bytes long; the loads do not need alignment.
    let (low, high) =
        unsafe { (_mm_loadu_si128(table.as_ptr().cast()), _mm_loadu_si128(table.as_ptr().add(16).cast())) };
    let (low, high) = (_mm512_broadcast_i32x4(low), _mm512_broadcast_i32x4(high));
    let bits = _mm512_set1_epi64(0x8040_2010_0804_0201_u64 as i64);
    for (group, words) in avx512::groups::<W>(groups).iter().zip(mask.as_chunks_mut::<GROUP_WORDS>().0) {
        if super::any_row(words) {
            steps!(S in 8 => {
                let v = avx512::step8::<W, S>(group);
                let index = _mm512_and_si512(_mm512_srli_epi16::<3>(v), _mm512_set1_epi8(15));
                let mut byte = _mm512_shuffle_epi8(low, index);
                if W == 8 {
                    // The top bit of the value says which half of the table.
                    byte = _mm512_mask_shuffle_epi8(byte, _mm512_movepi8_mask(v), high, index);
                }
                let bit = _mm512_shuffle_epi8(bits, _mm512_and_si512(v, _mm512_set1_epi8(7)));
                words[S] &= _mm512_test_epi8_mask(byte, bit)
            });
        }
    }
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx512f,avx512bw")]
fn keep_gathered(form: Form, groups: &[u8], ids: &IdSet, mask: &mut [u64]) {
    use std::arch::x86_64::*;
    let last = _mm512_set1_epi32((ids.words.len() - 1) as i32);
    let mut values = [0u32; GROUP];
    let words = mask.as_chunks_mut::<GROUP_WORDS>().0;
    for (group, words) in groups.chunks_exact(usize::from(form.width()) * 64).zip(words) {
        if !super::any_row(words) {
            continue;
        }
        unpack(Simd::Avx512, form, group, &mut values);
        for (word, values) in words.iter_mut().zip(values.as_chunks::<64>().0) {
            let mut hits = 0;
            for (i, sixteen) in values.as_chunks::<16>().0.iter().enumerate() {
                // SAFETY: `sixteen` is 64 bytes long; the load does not need alignment.
                let v = unsafe { _mm512_loadu_si512(sixteen.as_ptr().cast()) };
                let index = _mm512_srli_epi32::<5>(v);
                let inside = _mm512_cmple_epu32_mask(index, last);
                // SAFETY: only indexes up to `words.len() - 1` are read.
                let w = unsafe {
                    _mm512_mask_i32gather_epi32::<4>(_mm512_setzero_si512(), inside, index, ids.words.as_ptr().cast())
                };
                let bit = _mm512_sllv_epi32(_mm512_set1_epi32(1), _mm512_and_si512(v, _mm512_set1_epi32(31)));
                hits |= u64::from(_mm512_test_epi32_mask(w, bit)) << (16 * i);
            }
            *word &= hits;
        }
    }
}

/// Keeps the rows whose value of up to 4 bits is a set bit of `ids`.
///
/// # Safety
/// The CPU must have AVX2.
#[cfg(target_arch = "x86_64")]
pub(super) unsafe fn keep_nibbles(form: Form, groups: &[u8], ids: u16, mask: &mut [u64]) {
    let table: [u8; 16] = std::array::from_fn(|id| if ids >> id & 1 == 1 { 0xff } else { 0 });
    // SAFETY: the caller vouches for the CPU.
    unsafe { by_width!(8, form, nibbles(groups, &table, mask)) }
}

/// `table[v]` is 0xff for members.
#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn nibbles<const W: usize>(groups: &[u8], table: &[u8; 16], mask: &mut [u64]) {
    use std::arch::x86_64::*;
    // SAFETY: the table is 16 bytes long; the load does not need alignment.
    let table = _mm256_broadcastsi128_si256(unsafe { _mm_loadu_si128(table.as_ptr().cast()) });
    avx2::keep8::<W>(groups, 0, mask, |v| _mm256_shuffle_epi8(table, v));
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn few8<const W: usize>(groups: &[u8], ids: [u32; FEW], mask: &mut [u64]) {
    use std::arch::x86_64::*;
    let ids = ids.map(|id| _mm256_set1_epi8(id as i8));
    let equal = |v, i: usize| _mm256_cmpeq_epi8(v, ids[i]);
    avx2::keep8::<W>(groups, 0, mask, |v| {
        _mm256_or_si256(_mm256_or_si256(equal(v, 0), equal(v, 1)), _mm256_or_si256(equal(v, 2), equal(v, 3)))
    });
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn few16<const W: usize>(groups: &[u8], ids: [u32; FEW], mask: &mut [u64]) {
    use std::arch::x86_64::*;
    let ids = ids.map(|id| _mm256_set1_epi16(id as i16));
    let equal = |v, i: usize| _mm256_cmpeq_epi16(v, ids[i]);
    avx2::keep16::<W>(groups, 0, mask, |v| {
        _mm256_or_si256(_mm256_or_si256(equal(v, 0), equal(v, 1)), _mm256_or_si256(equal(v, 2), equal(v, 3)))
    });
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn few32<const W: usize, const R: bool>(groups: &[u8], ids: [u32; FEW], mask: &mut [u64]) {
    use std::arch::x86_64::*;
    let ids = ids.map(|id| _mm256_set1_epi32(id as i32));
    let equal = |v, i: usize| _mm256_cmpeq_epi32(v, ids[i]);
    avx2::keep32::<W, R>(groups, 0, mask, |v| {
        _mm256_or_si256(_mm256_or_si256(equal(v, 0), equal(v, 1)), _mm256_or_si256(equal(v, 2), equal(v, 3)))
    });
}

/// `table` is a bitmap of 256 bits.
#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn keep_avx2_8<const W: usize>(groups: &[u8], table: &[u8; 32], mask: &mut [u64]) {
    use std::arch::x86_64::*;
    // SAFETY: both halves of the table are 16 bytes long; the loads do not need alignment.
    let (low, high) =
        unsafe { (_mm_loadu_si128(table.as_ptr().cast()), _mm_loadu_si128(table.as_ptr().add(16).cast())) };
    let (low, high) = (_mm256_broadcastsi128_si256(low), _mm256_broadcastsi128_si256(high));
    let bits = _mm256_set1_epi64x(0x8040_2010_0804_0201_u64 as i64);
    avx2::keep8::<W>(groups, 0, mask, |v| {
        let index = _mm256_and_si256(_mm256_srli_epi16::<3>(v), _mm256_set1_epi8(15));
        let mut byte = _mm256_shuffle_epi8(low, index);
        if W == 8 {
            // The top bit of the value says which half of the table.
            byte = _mm256_blendv_epi8(byte, _mm256_shuffle_epi8(high, index), v);
        }
        let bit = _mm256_shuffle_epi8(bits, _mm256_and_si256(v, _mm256_set1_epi8(7)));
        _mm256_cmpeq_epi8(_mm256_and_si256(byte, bit), bit)
    });
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn keep_gathered_avx2(form: Form, groups: &[u8], ids: &IdSet, mask: &mut [u64]) {
    use std::arch::x86_64::*;
    let last = _mm256_set1_epi32((ids.words.len() - 1) as i32);
    let mut values = [0u32; GROUP];
    let words = mask.as_chunks_mut::<GROUP_WORDS>().0;
    for (group, words) in groups.chunks_exact(usize::from(form.width()) * 64).zip(words) {
        if !super::any_row(words) {
            continue;
        }
        prefetch::behind(form.width().into(), group);
        unpack(Simd::Avx2, form, group, &mut values);
        for (word, values) in words.iter_mut().zip(values.as_chunks::<64>().0) {
            let mut hits = 0;
            for (i, eight) in values.as_chunks::<8>().0.iter().enumerate() {
                // SAFETY: `eight` is 32 bytes long; the load does not need alignment.
                let v = unsafe { _mm256_loadu_si256(eight.as_ptr().cast()) };
                let index = _mm256_srli_epi32::<5>(v);
                let inside = _mm256_cmpeq_epi32(_mm256_min_epu32(index, last), index);
                // SAFETY: every index is at most `words.len() - 1` by the minimum.
                let w =
                    unsafe { _mm256_i32gather_epi32::<4>(ids.words.as_ptr().cast(), _mm256_min_epu32(index, last)) };
                let bit = _mm256_srlv_epi32(w, _mm256_and_si256(v, _mm256_set1_epi32(31)));
                let hit = _mm256_and_si256(_mm256_slli_epi32::<31>(bit), inside);
                hits |= u64::from(_mm256_movemask_ps(_mm256_castsi256_ps(hit)) as u32) << (8 * i);
            }
            *word &= hits;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests_support::{packed, values};
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn equals_a_look_up_of_each_value((form, values) in values(20), picks in prop_oneof![proptest::collection::vec(any::<u32>(), 0..300), proptest::collection::vec(any::<u32>(), 0..2)], cut in 0.0..1.0f64) {
            let max = u32::MAX >> (32 - u32::from(form.width()));
            // The set is of a whole dictionary. A page that has its first ids only is packed by fewer bits.
            let larger = max.checked_add(70_000).filter(|_| cut > 0.5 && form.width() < 17);
            let universe = larger.unwrap_or(1 + (f64::from(max) * cut) as u32);
            let mut ids = IdSet::new(universe);
            picks.iter().for_each(|p| ids.insert(p % universe));
            if larger.is_some() {
                ids.insert(values[0] as u32 + (1 << form.width()));
                ids.insert(values[1] as u32 + (1 << 16));
            }
            // Values of the data, too, so that wide columns have members: few or many.
            values.iter().step_by(if picks.len() < 2 { 200 } else { 3 }).filter(|v| **v < u64::from(universe)).for_each(|v| ids.insert(*v as u32));
            let ids = ids.settled();
            let group = packed(form, &values);
            for simd in Simd::ALL {
                let mut mask = [0xff00_ffff_ffff_fff1; GROUP_WORDS];
                keep(simd, form, &group, &ids, &mut mask);
                for (i, v) in values.iter().enumerate() {
                    let wanted = 0xff00_ffff_ffff_fff1_u64 >> (i % 64) & 1 == 1;
                    prop_assert_eq!(mask[i / 64] >> (i % 64) & 1 == 1, wanted && ids.contains(*v as u32), "{:?} row {} value {}", simd, i, v);
                }
                let mut out = [7; GROUP_WORDS];
                members(simd, form, &group, &ids, &mut out);
                for (i, v) in values.iter().enumerate() {
                    prop_assert_eq!(out[i / 64] >> (i % 64) & 1 == 1, ids.contains(*v as u32), "{:?} row {} value {}", simd, i, v);
                }
            }
        }

        #[test]
        fn bounds_and_intersections(picks in proptest::collection::btree_set(0u32..1000, 0..40), lo in 0u32..1100, hi in 0u32..1100) {
            let mut ids = IdSet::new(1000);
            picks.iter().for_each(|p| ids.insert(*p));
            prop_assert_eq!(ids.bounds(), picks.first().copied().zip(picks.last().copied()));
            prop_assert_eq!(ids.count() as usize, picks.len());
            prop_assert_eq!(ids.iter().collect::<Vec<_>>(), picks.iter().copied().collect::<Vec<_>>());
            if lo <= hi && hi < 1000 {
                let mut wider = ids.clone();
                wider.insert_range(lo, hi);
                prop_assert!((0..1000).all(|id| wider.contains(id) == (ids.contains(id) || (lo <= id && id <= hi))));
                let mut both = IdSet::new(5);
                both.union(&wider);
                prop_assert_eq!(both, wider);
            }
            prop_assert_eq!(ids.intersects(lo, hi), picks.iter().any(|p| lo <= *p && *p <= hi));
        }
    }
}
