//! Where sorts and joins put what does not fit the memory of their query.

use crate::error::{Result, SqlError, from_datafusion};
use cluster_types::ErrorCode;
use datafusion::execution::disk_manager::{DiskManager, DiskManagerMode};
use std::path::Path;
use std::sync::Arc;

/// A bounded folder for all queries of a node. A file in it goes with the operator that made it, however that ends.
#[derive(Debug, Clone)]
pub struct SpillDisk(pub(crate) Arc<DiskManager>);

impl SpillDisk {
    /// At most `bytes` in `folder` at once; with 0 nothing is written.
    pub fn new(folder: &Path, bytes: u64) -> Result<SpillDisk> {
        if bytes == 0 {
            return SpillDisk::none();
        }
        SpillDisk::build(DiskManagerMode::Directories(vec![folder.to_owned()]), bytes)
            .map_err(|e| SqlError::new(e.code, format!("{}: {}", folder.display(), e.message)))
    }

    /// Queries have their memory and nothing else.
    pub fn none() -> Result<SpillDisk> {
        SpillDisk::build(DiskManagerMode::Disabled, 0)
    }

    fn build(mode: DiskManagerMode, bytes: u64) -> Result<SpillDisk> {
        let disk = DiskManager::builder().with_mode(mode).with_max_temp_directory_size(bytes).build();
        disk.map(|disk| SpillDisk(Arc::new(disk))).map_err(|e| from_datafusion(e, ErrorCode::Internal))
    }

    /// Bytes that queries have there now.
    pub fn used(&self) -> u64 {
        self.0.used_disk_space()
    }
}
