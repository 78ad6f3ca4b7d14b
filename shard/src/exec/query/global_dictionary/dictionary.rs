//! One version of a global dictionary: sorted values, values appended since, and an id map per segment.

use super::values::{Values, to_array};
use crate::error::Result;
use crate::exec::column::decode::arrow;
use crate::exec::query::quota::Reservation;
use crate::lock;
use crate::source::{ColumnHandle, RowSource};
use arrow_array::{ArrayRef, UInt32Array};
use arrow_buffer::NullBuffer;
use segfmt::DataType;
use shard_plan::Error as PlanError;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard, Weak};

/// Ids must be valid indices for signed 32-bit gathers.
const VALUES_MAX: u32 = 1 << 30;
/// Dictionaries up to this size are also kept as an Arrow array.
const DECODED_MAX: u32 = 4096;
/// Estimated bytes per appended value, besides the value itself.
const APPENDED_OVERHEAD: usize = 96;

pub(super) type Source = Arc<dyn RowSource>;

/// Owns its values, so that it keeps no segment alive. An id never changes within one version.
#[derive(Debug)]
pub(crate) struct Dictionary {
    data: DataType,
    sorted: Values,
    decoded: Option<ArrayRef>,
    appended: RwLock<Appended>,
    /// By address of the source, because chunks and reloaded copies share a segment key.
    maps: Mutex<HashMap<usize, Arc<SegmentMap>>>,
    memory: Reservation,
}

/// Values whose ids follow the sorted ones in order of arrival.
#[derive(Debug, Default)]
struct Appended {
    ids: BTreeMap<Arc<[u8]>, u32>,
    values: Vec<Arc<[u8]>>,
    /// How many sorted values are below each.
    positions: Vec<u32>,
}

/// Translates the dictionary ids of one segment to global ids.
#[derive(Debug)]
pub(crate) struct SegmentMap {
    /// Also prevents reuse of the address.
    pub(super) source: Weak<dyn RowSource>,
    pub(super) entries: u32,
    /// `None` for the identity.
    pub ids: Option<Box<[u32]>>,
    /// One more than the greatest global id.
    pub end: u32,
    /// [`Order::rank`] of the minimum and the maximum.
    pub ranks: Option<(u32, u32)>,
    pub copy: Option<Arc<EncodedCopy>>,
    pub(super) _memory: Reservation,
}

/// A dictionary-encoded copy of a column that is raw or absent in its segment. Queries scan it instead.
#[derive(Debug)]
pub(crate) struct EncodedCopy {
    pub column: ColumnHandle,
    pub(super) _memory: Reservation,
}

pub(super) fn check_len(values: u32) -> Result<()> {
    if values > VALUES_MAX {
        return Err(PlanError::Memory(format!("a global dictionary holds at most {VALUES_MAX} values")).into());
    }
    Ok(())
}

pub(super) fn address(source: &Source) -> usize {
    Arc::as_ptr(source).addr()
}

impl Dictionary {
    pub(super) fn new(data: DataType, mut sorted: Values, memory: Reservation) -> Result<Dictionary> {
        sorted.shrink_to_fit();
        let decode = || to_array(data, &(0..sorted.len()).map(|id| sorted.get(id)).collect::<Vec<_>>(), None);
        let decoded = (sorted.len() <= DECODED_MAX).then(decode).transpose()?;
        Ok(Dictionary { data, sorted, decoded, appended: RwLock::default(), maps: Mutex::default(), memory })
    }

    /// Ids below this are in the order of their values.
    pub fn sorted_len(&self) -> u32 {
        self.sorted.len()
    }

    pub(super) fn len(&self) -> u32 {
        self.sorted.len() + self.order().appended.values.len() as u32
    }

    pub fn order(&self) -> Order<'_> {
        Order { sorted: &self.sorted, appended: self.appended.read().unwrap_or_else(PoisonError::into_inner) }
    }

    pub fn values(&self, ids: &[u32], nulls: Option<NullBuffer>) -> Result<ArrayRef> {
        if let Some(decoded) = self.decoded.as_ref().filter(|_| ids.iter().all(|id| *id < self.sorted.len())) {
            let indices = UInt32Array::new(ids.to_vec().into(), nulls);
            return arrow_select::take::take(decoded, &indices, None).map_err(arrow);
        }
        let order = self.order();
        to_array(self.data, &ids.iter().map(|id| order.value(*id)).collect::<Vec<_>>(), nulls)
    }

    pub(super) fn map(&self, source: &Source) -> Option<Arc<SegmentMap>> {
        lock(&self.maps).get(&address(source)).cloned()
    }

    pub(super) fn insert_map(&self, map: SegmentMap) {
        lock(&self.maps).entry(map.source.as_ptr().addr()).or_insert_with(|| Arc::new(map));
    }

    /// The mapped segments that are still open.
    pub(super) fn sources(&self) -> Vec<Source> {
        lock(&self.maps).values().filter_map(|map| map.source.upgrade()).collect()
    }

    /// Drops the maps of closed segments. Returns the number of entries in the others.
    pub(super) fn prune(&self) -> u64 {
        let mut maps = lock(&self.maps);
        maps.retain(|_, map| map.source.strong_count() > 0);
        maps.values().map(|map| u64::from(map.entries)).sum()
    }

    /// Pushes the ids of ascending values, appending the unknown ones. The search continues from `position`.
    pub(super) fn intern(&self, values: &Values, position: &mut u32, stride: u32, ids: &mut Vec<u32>) -> Result<()> {
        let mut misses = Vec::new();
        for value in (0..values.len()).map(|at| values.get(at)) {
            *position = self.sorted.lower_bound(value, *position, stride);
            if *position == self.sorted.len() || self.sorted.get(*position) != value {
                misses.push((ids.len(), value));
            }
            ids.push(*position);
        }
        if misses.is_empty() {
            return Ok(());
        }
        let mut appended = self.appended.write().unwrap_or_else(PoisonError::into_inner);
        for (at, value) in misses {
            if let Some(id) = appended.ids.get(value) {
                ids[at] = *id;
                continue;
            }
            let id = self.sorted.len() + appended.values.len() as u32;
            check_len(id + 1)?;
            self.memory.grow(value.len() + APPENDED_OVERHEAD)?;
            let value: Arc<[u8]> = value.into();
            appended.ids.insert(value.clone(), id);
            appended.values.push(value);
            appended.positions.push(std::mem::replace(&mut ids[at], id));
        }
        Ok(())
    }
}

/// Compares ids by value. It blocks appends, so hold one at a time, for one vector at most.
pub(crate) struct Order<'a> {
    sorted: &'a Values,
    appended: RwLockReadGuard<'a, Appended>,
}

impl Order<'_> {
    /// Grows with the value. Only appended values between the same two sorted ones share a rank.
    #[inline]
    pub fn rank(&self, id: u32) -> u32 {
        match id.checked_sub(self.sorted.len()) {
            None => 2 * id + 1,
            Some(at) => 2 * self.appended.positions[at as usize],
        }
    }

    #[inline]
    pub fn less(&self, a: u32, b: u32) -> bool {
        a != b && self.rank(a).cmp(&self.rank(b)).then_with(|| self.value(a).cmp(self.value(b))).is_lt()
    }

    fn value(&self, id: u32) -> &[u8] {
        match id.checked_sub(self.sorted.len()) {
            None => self.sorted.get(id),
            Some(at) => &self.appended.values[at as usize],
        }
    }
}
