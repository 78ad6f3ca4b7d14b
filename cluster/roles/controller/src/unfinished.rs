//! Pushes that are under way, written down before they put anything into the deep store.
//!
//! A push that is killed leaves objects that no command names, which alone is no reason to delete them. Its own record
//! is one: it lists what this node was about to store, and the catalog, which has all that was committed since, lacks it. A
//! catalog that is older than the record proves nothing, and then all stays.

use super::push::Verified;
use super::{Controller, Error, Result, Servers, legacy};
use cluster_base::data_dir::sync_dir;
use cluster_types::{Generation, OperationId, SegmentOrdinal, TableIncarnation};
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

#[derive(Debug, Serialize, Deserialize)]
struct Record {
    /// Entries that the catalog's log had.
    index: u64,
    table: TableIncarnation,
    objects: Vec<(SegmentOrdinal, Generation, String)>,
}

/// The record of a push of this process.
#[derive(Debug)]
pub struct Unfinished(PathBuf);

impl Unfinished {
    /// The record is durable when this returns.
    pub(super) fn write(
        folder: &Path,
        push: OperationId,
        index: u64,
        table: TableIncarnation,
        segments: &[Verified],
    ) -> Result<Unfinished> {
        let objects = segments.iter().map(|s| (s.slot.0, s.slot.1, s.key.clone())).collect();
        let text = serde_json::to_vec(&Record { index, table, objects }).expect("a record has only text keys");
        let path = folder.join(push.to_string());
        let write = || {
            let mut file = File::create_new(&path)?;
            file.write_all(&text)?;
            file.sync_all()?;
            sync_dir(folder)
        };
        write().map_err(Error::io("write", &path))?;
        Ok(Unfinished(path))
    }

    /// The catalog names all that is there of the push, or nothing is there.
    pub(super) fn end(self) {
        if let Err(error) = fs::remove_file(&self.0) {
            tracing::warn!(%error, record = %self.0.display(), "remove the record of a push");
        }
    }
}

impl Controller {
    /// Deletes what pushes of an earlier process stored and never committed.
    pub fn settle_pushes(&self) -> Result<()> {
        let folder = &self.unfinished;
        for entry in fs::read_dir(folder).map_err(Error::io("read", folder))? {
            let path = entry.map_err(Error::io("read", folder))?.path();
            let push = path.file_name().and_then(|name| name.to_str()?.parse::<OperationId>().ok());
            let Some(push) = push.filter(|push| push.session != self.next_operation().session) else { continue };
            let text = fs::read(&path).map_err(Error::io("read", &path))?;
            // One that is cut short was being written, and nothing had been stored.
            let settled = serde_json::from_slice(&text).map_or(Ok(true), |record| self.settle(push, &record))?;
            if settled {
                fs::remove_file(&path).map_err(Error::io("remove", &path))?;
            }
        }
        Ok(())
    }

    fn settle(&self, push: OperationId, record: &Record) -> Result<bool> {
        if let Some(cluster) = self.distribution() {
            cluster.abort(record.table, push)?;
            self.catalog.barrier()?;
            if let Err(error) = self.purge() {
                tracing::warn!(%error, "the files of an interrupted push will be deleted later");
            }
        }
        let state = self.state();
        if state.applied_index() < record.index {
            tracing::warn!(
                "the catalog is older than a push that was not finished: the {} objects of the push stay in the deep store",
                record.objects.len()
            );
            return Ok(false);
        }
        for (ordinal, generation, key) in record.objects.iter().filter(|(_, _, key)| !state.knows_key(key)) {
            self.deep_store().delete(key)?;
            if let Servers::Local(host) = &self.server {
                legacy::forget_unless_visible(&**host, &state, record.table, *ordinal, *generation);
            }
        }
        Ok(true)
    }
}
