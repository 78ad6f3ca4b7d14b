//! File names and directory operations.

use cluster_catalog::log::{Disk, DiskFile};
use cluster_catalog::{Error, Result};

pub const LOG: &str = "raft-log-";
pub const SNAPSHOT: &str = "raft-snapshot-";

pub fn name(prefix: &str, generation: u64) -> String {
    format!("{prefix}{generation:020}")
}

pub fn list(disk: &dyn Disk) -> Result<Vec<String>> {
    disk.list().map_err(|e| Error::io("list", ".", e))
}

/// The numbers of the files with a prefix, ascending.
pub fn generations(disk: &dyn Disk, prefix: &str) -> Result<Vec<u64>> {
    let mut found: Vec<u64> = list(disk)?.iter().filter_map(|name| name.strip_prefix(prefix)?.parse().ok()).collect();
    found.sort_unstable();
    Ok(found)
}

pub fn remove_where(disk: &dyn Disk, prefix: &str, unwanted: impl Fn(u64) -> bool) -> Result<()> {
    for generation in generations(disk, prefix)?.into_iter().filter(|generation| unwanted(*generation)) {
        let name = name(prefix, generation);
        disk.remove(&name).map_err(|e| Error::io("remove", &name, e))?;
    }
    Ok(())
}

pub fn create_empty(disk: &dyn Disk, name: &str) -> Result<Box<dyn DiskFile>> {
    let mut file = disk.open(name, true).map_err(|e| Error::io("create", name, e))?;
    file.set_size(0).map_err(|e| Error::io("truncate", name, e))?;
    Ok(file)
}

pub fn rename_durably(disk: &dyn Disk, from: &str, to: &str) -> Result<()> {
    disk.rename(from, to).map_err(|e| Error::io("rename", from, e))?;
    sync_dir(disk)
}

pub fn sync_dir(disk: &dyn Disk) -> Result<()> {
    disk.sync_dir().map_err(|e| Error::io("sync", ".", e))
}
