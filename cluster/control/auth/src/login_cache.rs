//! The principals of recent logins, so that a request does not parse its user's records again.

use crate::principal::Principal;
use cluster_catalog::State;
use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

const ENTRIES_MAX: usize = 10_000;

#[derive(Clone)]
pub(crate) struct Entry {
    pub principal: Principal,
    /// `None` for a token.
    pub password_hash: Option<Arc<str>>,
}

#[derive(Default)]
pub(crate) struct LoginCache(RwLock<BTreeMap<String, Entry>>);

impl LoginCache {
    /// Calls `load` unless the records behind the entry are unchanged in `state`.
    pub(crate) fn get(&self, state: &State, key: &str, load: impl FnOnce() -> Option<Entry>) -> Option<Entry> {
        let cached = self.0.read().unwrap_or_else(PoisonError::into_inner).get(key).cloned();
        if let Some(entry) = cached.filter(|entry| entry.principal.is_current(state)) {
            return Some(entry);
        }
        let entry = load()?;
        let mut entries = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if entries.len() >= ENTRIES_MAX {
            entries.clear();
        }
        entries.insert(key.to_owned(), entry.clone());
        Some(entry)
    }
}
