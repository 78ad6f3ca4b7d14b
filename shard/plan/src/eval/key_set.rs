//! The integer keys of a runtime filter, prepared once for all scans of a process.
//!
//! A table is scanned in many requests, and each gets the keys as a list parameter. Without this, each would go through
//! the whole list again.

use super::in_set::InSet;
use crate::scalar::Scalar;
use segfmt::DataType;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

/// Shorter lists are prepared faster than they are looked up under a lock.
const SHARED_MIN: usize = 256;

/// By the address of the list, which no other list can have while the set holds it.
static SHARED: Mutex<BTreeMap<usize, Weak<KeySet>>> = Mutex::new(BTreeMap::new());

#[derive(Debug)]
pub struct KeySet {
    list: Arc<[Scalar]>,
    ascending: Vec<i64>,
    members: Arc<InSet>,
}

fn shared() -> MutexGuard<'static, BTreeMap<usize, Weak<KeySet>>> {
    SHARED.lock().unwrap_or_else(PoisonError::into_inner)
}

fn address(list: &Arc<[Scalar]>) -> usize {
    list.as_ptr().addr()
}

impl KeySet {
    /// The most bytes that a key takes: in the list, in order, and in a bitmap or a hash set.
    pub const BYTES_PER_KEY: usize = size_of::<Scalar>() + size_of::<i64>() + 32;

    /// `data` is INT, LONG or TIMESTAMP.
    pub fn new(data: DataType, ascending: Vec<i64>) -> Arc<KeySet> {
        debug_assert!(ascending.is_sorted());
        let keys = ascending.iter().copied();
        let list: Arc<[Scalar]> = match data {
            DataType::Int => keys.map(|key| Scalar::Int(key as i32)).collect(),
            DataType::Timestamp => keys.map(Scalar::Timestamp).collect(),
            _ => keys.map(Scalar::Long).collect(),
        };
        let set = Arc::new(KeySet { list, members: Arc::new(InSet::of_ascending(&ascending)), ascending });
        if set.list.len() >= SHARED_MIN {
            shared().insert(address(&set.list), Arc::downgrade(&set));
        }
        set
    }

    /// The set whose [`KeySet::list`] this is, if the list is long and the set has not been dropped.
    pub fn of(list: &Arc<[Scalar]>) -> Option<Arc<KeySet>> {
        (list.len() >= SHARED_MIN).then(|| shared().get(&address(list))?.upgrade())?
    }

    pub fn list(&self) -> &Arc<[Scalar]> {
        &self.list
    }

    pub fn members(&self) -> &Arc<InSet> {
        &self.members
    }

    /// Whether a key is in `min..=max`.
    pub fn intersects(&self, min: i64, max: i64) -> bool {
        self.ascending.get(self.ascending.partition_point(|key| *key < min)).is_some_and(|key| *key <= max)
    }
}

impl Drop for KeySet {
    fn drop(&mut self) {
        if self.list.len() >= SHARED_MIN {
            shared().remove(&address(&self.list));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_set_is_found_by_its_own_list_until_it_is_dropped() {
        let set = KeySet::new(DataType::Int, (0..1000).collect());
        let list = set.list().clone();
        assert!(Arc::ptr_eq(&KeySet::of(&list).unwrap(), &set));
        assert!(KeySet::of(&list.to_vec().into()).is_none());
        drop(set);
        assert!(KeySet::of(&list).is_none() && !shared().contains_key(&address(&list)));
    }

    proptest! {
        #[test]
        fn members_and_ranges_are_those_of_an_ordered_set(
            stride in prop_oneof![Just(1_i64), Just(1 << 50)],
            keys in prop::collection::btree_set(-300..300_i64, 0..100),
            (min, width) in (-310..310_i64, 0..20_i64),
        ) {
            let set = KeySet::new(DataType::Long, keys.iter().map(|key| key * stride).collect());
            let expected = keys.range(min..=min + width).next().is_some();
            prop_assert_eq!(set.intersects(min * stride, (min + width) * stride), expected);
            for key in -310..310 {
                prop_assert_eq!(set.members().has_number(key * stride), keys.contains(&key));
            }
        }
    }
}
