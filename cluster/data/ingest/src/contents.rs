//! Which files' rows are loaded, told by what the files hold: so that none is loaded twice by mistake.

use std::collections::{BTreeMap, HashMap};

use crate::error::{Error, Result};

/// Digests of the files that a job has read rows from.
pub(crate) struct Contents<'a> {
    /// Files that were loaded before, and where they are; `None` where rows may come again.
    loaded: Option<&'a HashMap<u64, String>>,
    own: BTreeMap<u64, String>,
}

impl<'a> Contents<'a> {
    pub(crate) fn new(loaded: Option<&'a HashMap<u64, String>>) -> Self {
        Self { loaded, own: BTreeMap::new() }
    }

    /// A file with rows has been read.
    pub(crate) fn add(&mut self, file: &str, digest: u64) -> Result<()> {
        if let Some(loaded) = self.loaded
            && let Some(place) = loaded.get(&digest).or_else(|| self.own.get(&digest))
        {
            return Err(Error::Repeated { file: file.to_owned(), place: place.clone() });
        }
        self.own.insert(digest, file.to_owned());
        Ok(())
    }

    pub(crate) fn digests(self) -> Vec<u64> {
        self.own.into_keys().collect()
    }
}
