//! The principals of recent logins, so that a request does not parse its user's records again.

use crate::principal::Principal;
use cluster_catalog::State;
use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock, Weak};

const ENTRIES_MAX: usize = 10_000;

#[derive(Clone)]
pub(crate) struct Entry {
    pub principal: Principal,
    /// `None` for a token.
    pub password_hash: Option<Arc<str>>,
}

/// With the state in which the entry was last found current.
type Checked = (Entry, Weak<State>);

#[derive(Default)]
pub(crate) struct LoginCache(RwLock<BTreeMap<String, Checked>>);

impl LoginCache {
    /// Calls `load` unless the records behind the entry are unchanged in `state`.
    pub(crate) fn get(&self, state: &Arc<State>, key: &str, load: impl FnOnce() -> Option<Entry>) -> Option<Entry> {
        let cached = match self.0.read().unwrap_or_else(PoisonError::into_inner).get(key) {
            // The weak reference keeps a later state from having this address.
            Some((entry, checked)) if checked.as_ptr() == Arc::as_ptr(state) => {
                return (!entry.principal.has_expired()).then(|| entry.clone());
            }
            found => found.map(|(entry, _)| entry.clone()),
        };
        let entry = cached.filter(|entry| entry.principal.is_current(state)).or_else(load)?;
        let mut entries = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if entries.len() >= ENTRIES_MAX {
            entries.clear();
        }
        entries.insert(key.to_owned(), (entry.clone(), Arc::downgrade(state)));
        Some(entry)
    }
}
