//! Columns that a node has computed from a source's own. They are in memory, and go with the source.

use super::ColumnHandle;
use crate::lock;
use std::any::Any;
use std::sync::{Arc, Mutex};

/// How their names start.
pub(crate) const HIDDEN_PREFIX: &str = "$hidden ";

/// The hidden columns of one source.
#[derive(Debug, Default)]
pub struct HiddenColumns(Mutex<Vec<Entry>>);

#[derive(Debug)]
struct Entry {
    name: Arc<str>,
    /// `None` if the column cannot be computed for some row.
    column: Option<ColumnHandle>,
    _memory: Box<dyn Any + Send + Sync>,
}

impl HiddenColumns {
    /// `None` until the column is computed, and `Some(None)` if it cannot be.
    pub(crate) fn get(&self, name: &str) -> Option<Option<ColumnHandle>> {
        lock(&self.0).iter().find(|entry| *entry.name == *name).map(|entry| entry.column.clone())
    }

    pub(crate) fn column(&self, name: &str) -> Option<ColumnHandle> {
        name.starts_with(HIDDEN_PREFIX).then(|| self.get(name))??
    }

    /// A column that is already there stays. `memory` is dropped with the column.
    pub(crate) fn insert(&self, name: &Arc<str>, column: Option<ColumnHandle>, memory: Box<dyn Any + Send + Sync>) {
        let mut entries = lock(&self.0);
        if entries.iter().all(|entry| entry.name != *name) {
            entries.push(Entry { name: name.clone(), column, _memory: memory });
        }
    }

    pub(crate) fn remove(&self, name: &str) {
        lock(&self.0).retain(|entry| *entry.name != *name);
    }
}
