//! The keys at which two versions of a map differ.

use std::cmp::Ordering;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;

/// Skips the subtrees that both versions share, so it costs what changed.
pub(crate) fn changed<'a, K: Ord, V: PartialEq>(
    old: &'a OrdMap<K, V>,
    new: &'a OrdMap<K, V>,
) -> impl Iterator<Item = &'a K> {
    old.diff(new).map(|item| match item {
        DiffItem::Add(key, _) | DiffItem::Remove(key, _) | DiffItem::Update { new: (key, _), .. } => key,
    })
}

/// For values that are too large to compare. Visits every entry, unless the whole map is shared.
pub(crate) fn changed_by<K: Ord + Clone, V>(
    old: &OrdMap<K, V>,
    new: &OrdMap<K, V>,
    is_same: impl Fn(&V, &V) -> bool,
) -> Vec<K> {
    let mut keys = Vec::new();
    if old.ptr_eq(new) {
        return keys;
    }
    let (mut old, mut new) = (old.iter().peekable(), new.iter().peekable());
    loop {
        let order = match (old.peek(), new.peek()) {
            (None, None) => return keys,
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (Some(before), Some(after)) => before.0.cmp(after.0),
        };
        match (old.next_if(|_| order.is_le()), new.next_if(|_| order.is_ge())) {
            (Some(before), Some(after)) if is_same(before.1, after.1) => {}
            (before, after) => keys.extend(before.or(after).map(|(key, _)| key.clone())),
        }
    }
}
