//! Term, vote and the other facts that must outlive a damaged log, kept in two copies.

use cluster_catalog::log::{Disk, DiskFile};
use cluster_catalog::{Error, Result};
use cluster_types::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};

use super::frame;

/// Format 1 keeps a file of another size under this name. One rename therefore both commits a migration and locks out
/// the versions that only know format 1.
pub const FILE: &str = "slots";
const COPY_OFFSETS: [u64; 2] = [0, 4096];
const COPY_BYTES: usize = 1024;
const FILE_BYTES: u64 = COPY_OFFSETS[1] + COPY_BYTES as u64;

/// A log file's generation and an offset in it.
pub type Position = (u64, u64);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Meta {
    pub cluster: ClusterId,
    pub node: NodeId,
    pub term: u64,
    pub vote: u64,
    /// The log is known to have been synced up to here.
    pub floor: Position,
    /// The log may lack entries that this node acknowledged.
    pub recovering: bool,
    /// The voters as of entry `voters_index`.
    pub voters: Vec<NodeId>,
    pub voters_index: u64,
}

pub struct MetaFile {
    file: Box<dyn DiskFile>,
    current: Meta,
}

impl MetaFile {
    pub fn create(disk: &dyn Disk, name: &str, meta: Meta) -> Result<()> {
        let file = disk.open(name, true).map_err(|e| Error::io("create", name, e))?;
        let mut created = MetaFile { file, current: meta };
        created.write_copy(0)?;
        created.write_copy(1)
    }

    pub fn is_current_format(disk: &dyn Disk) -> Result<bool> {
        let size = disk.open(FILE, false).and_then(|file| file.size());
        Ok(size.map_err(|e| Error::io("open", FILE, e))? == FILE_BYTES)
    }

    pub fn open(disk: &dyn Disk) -> Result<MetaFile> {
        let mut file = disk.open(FILE, false).map_err(|e| Error::io("open", FILE, e))?;
        file.sync().map_err(|e| Error::io("sync", FILE, e))?;
        // The first copy is written first, so it is never the older one.
        for (copy, offset) in COPY_OFFSETS.into_iter().enumerate() {
            let mut bytes = [0; COPY_BYTES];
            file.read_at(offset, &mut bytes).map_err(|e| Error::io("read", FILE, e))?;
            let Some(payload) = frame::decode(FILE.as_bytes(), &bytes) else { continue };
            let current = serde_json::from_slice(payload).map_err(|e| Error::corrupt(FILE, offset, e.to_string()))?;
            let mut opened = MetaFile { file, current };
            opened.write_copy(1 - copy)?;
            return Ok(opened);
        }
        Err(Error::corrupt(FILE, 0, "both copies of the term and vote fail their checksums"))
    }

    pub fn get(&self) -> &Meta {
        &self.current
    }

    /// Writes both copies, so that damage to one cannot undo a vote.
    pub fn update(&mut self, change: impl FnOnce(&mut Meta)) -> Result<()> {
        let before = self.current.clone();
        change(&mut self.current);
        if self.current != before {
            self.write_copy(0)?;
            self.write_copy(1)?;
        }
        Ok(())
    }

    /// One copy is enough: an older floor is still true.
    pub fn raise_floor(&mut self, floor: Position) -> Result<()> {
        if floor <= self.current.floor {
            return Ok(());
        }
        self.current.floor = floor;
        self.write_copy(0)
    }

    fn write_copy(&mut self, copy: usize) -> Result<()> {
        let mut bytes = frame::encode(FILE.as_bytes(), &serde_json::to_vec(&self.current).expect("plain data"));
        assert!(bytes.len() <= COPY_BYTES, "the number of voters is bounded");
        bytes.resize(COPY_BYTES, 0);
        self.file.write_at(COPY_OFFSETS[copy], &bytes).map_err(|e| Error::io("write", FILE, e))?;
        self.file.sync().map_err(|e| Error::io("sync", FILE, e))
    }
}
