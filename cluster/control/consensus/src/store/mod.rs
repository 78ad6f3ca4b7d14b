//! The catalog directory, format 2.
//!
//! ```text
//!   slots             term, vote, floor
//!   raft-snapshot-N   the state at the start of generation N
//!   raft-log-N        every entry after that snapshot, until generation N + 1 starts
//! ```
//!
//! A generation exists once its log file does. The previous one is kept in case the newest snapshot is damaged.

mod chain;
mod create;
pub(crate) mod files;
pub(crate) mod frame;
mod log_file;
mod memory;
mod meta;
mod recover;
mod salvage;
mod snapshot;

use std::sync::Arc;

use cluster_catalog::log::Disk;
use cluster_catalog::{Error, Result};
use cluster_types::{ClusterId, NodeId};
use raft::eraftpb::Entry;

pub use chain::ChainHash;
pub use create::create_with_state;
pub use log_file::Batch;
use log_file::LogFile;
pub use memory::{MemoryLog, holds_command};
use meta::MetaFile;
pub use salvage::{Salvaged, replay, salvage};
pub use snapshot::Snapshot;

const DOWNLOAD: &str = "new-raft-download";

pub struct Store {
    pub disk: Arc<dyn Disk>,
    pub meta: MetaFile,
    pub tail: LogFile,
    /// Of the newest complete snapshot.
    pub snapshot_generation: u64,
    pub snapshot_index: u64,
    pub snapshot_bytes: u64,
}

pub struct Opened {
    pub store: Store,
    pub snapshot: Snapshot,
    pub log: MemoryLog,
    pub notes: Vec<String>,
}

impl Store {
    pub fn open(disk: Arc<dyn Disk>, cluster: ClusterId, node: NodeId, bootstrap: bool) -> Result<Opened> {
        let mut notes = create::ensure_format(&disk, cluster, node, bootstrap)?;
        // A killed process may have left a rename unsynced.
        files::sync_dir(&*disk)?;
        let mut meta = MetaFile::open(&*disk)?;
        let saved = meta.get().clone();
        if !bootstrap && saved.cluster != cluster {
            return Err(Error::OtherCluster { found: saved.cluster.to_string(), expected: cluster.to_string() });
        }
        if saved.node != node {
            let reason = format!(
                "the catalog directory belongs to node {}, and this is node {node}; restore the whole data directory",
                saved.node
            );
            return Err(Error::Refused { reason });
        }
        let recover::Found { mut generation, snapshot, log, tail } = recover::read(&*disk, &saved, &mut notes)?;
        let commit = log.initial.hard_state.commit;
        let tail = match tail {
            Ok(mut tail) => {
                tail.resume(commit)?;
                // Left by an interrupted install.
                files::remove_where(&*disk, files::SNAPSHOT, |found| found > tail.position().0)?;
                tail
            }
            Err(Error::Corrupt { file, offset, reason }) if saved.voters != [node] => {
                notes.push(format!(
                    "the catalog's `{file}` is damaged at byte {offset} ({reason}); this node fetches the missing \
                     entries from the controllers and does not vote until it has them"
                ));
                meta.update(|meta| meta.recovering = true)?;
                generation = files::generations(&*disk, files::LOG)?.into_iter().fold(saved.floor.0, u64::max) + 1;
                snapshot.write(&*disk, generation)?;
                let first = first_batch(&snapshot, log.entries_after(snapshot.index), commit);
                LogFile::create(&*disk, saved.cluster, generation, &first)?
            }
            Err(error) => return Err(error),
        };
        create::remove_format_1(&*disk)?;
        files::sync_dir(&*disk)?;
        let (snapshot_index, snapshot_bytes) = (snapshot.index, snapshot_bytes(&*disk, generation));
        let store = Store { disk, meta, tail, snapshot_generation: generation, snapshot_index, snapshot_bytes };
        Ok(Opened { store, snapshot, log, notes })
    }

    pub fn raise_floor(&mut self) -> Result<()> {
        self.meta.raise_floor(self.tail.position())
    }

    /// Starts a log file that needs nothing older than `snapshot`, and returns its generation.
    pub fn start_generation(&mut self, snapshot: &Snapshot, later: &[Entry], commit: u64) -> Result<u64> {
        let generation = self.tail.position().0 + 1;
        let first = first_batch(snapshot, later, commit);
        self.tail = LogFile::create(&*self.disk, self.meta.get().cluster, generation, &first)?;
        self.raise_floor()?;
        Ok(generation)
    }

    /// Copies everything to new files. After a failed sync, the kernel may hold pages that it will never write.
    pub fn rewrite(&mut self, snapshot: &Snapshot, later: &[Entry]) -> Result<()> {
        snapshot.write(&*self.disk, self.tail.position().0 + 1)?;
        let generation = self.start_generation(snapshot, later, snapshot.index)?;
        self.snapshot_written(generation, snapshot.index)
    }

    /// Fails if the directory has lost its catalog, where [`Store::open`] would create an empty one.
    pub fn check_exists(&self) -> Result<()> {
        if MetaFile::is_current_format(&*self.disk)? { Ok(()) } else { Err(Error::Missing) }
    }

    pub fn snapshot_written(&mut self, generation: u64, index: u64) -> Result<()> {
        let previous = std::mem::replace(&mut self.snapshot_generation, generation);
        (self.snapshot_index, self.snapshot_bytes) = (index, snapshot_bytes(&*self.disk, generation));
        files::remove_where(&*self.disk, files::SNAPSHOT, |found| found < previous)?;
        files::remove_where(&*self.disk, files::LOG, |found| found < previous)
    }

    /// Up to `limit` bytes of a snapshot file, and whether they are its last.
    pub fn read_snapshot(&self, generation: u64, offset: u64, limit: u64) -> std::io::Result<(Vec<u8>, bool)> {
        let file = self.disk.open(&files::name(files::SNAPSHOT, generation), false)?;
        let left = file.size()?.saturating_sub(offset);
        let mut bytes = vec![0; left.min(limit) as usize];
        file.read_at(offset, &mut bytes)?;
        Ok((bytes, left <= limit))
    }

    pub fn write_download(&self, offset: u64, bytes: &[u8]) -> Result<()> {
        let failed = |e| Error::io("write", DOWNLOAD, e);
        let mut file = self.disk.open(DOWNLOAD, true).map_err(failed)?;
        file.set_size(offset).and_then(|()| file.write_at(offset, bytes)).map_err(failed)
    }

    /// Syncs, verifies and decodes a complete download.
    pub fn read_download(disk: &dyn Disk, cluster: ClusterId) -> Result<Snapshot> {
        disk.open(DOWNLOAD, false).and_then(|mut file| file.sync()).map_err(|e| Error::io("sync", DOWNLOAD, e))?;
        Snapshot::read(disk, DOWNLOAD, cluster)
    }

    pub fn install_download(&mut self, snapshot: &Snapshot, later: &[Entry], commit: u64) -> Result<()> {
        files::rename_durably(&*self.disk, DOWNLOAD, &files::name(files::SNAPSHOT, self.tail.position().0 + 1))?;
        let generation = self.start_generation(snapshot, later, commit)?;
        self.snapshot_written(generation, snapshot.index)
    }

    /// Remembers the voters outside the log, to know whom to ask if the log is damaged.
    pub fn record_voters(&mut self, applied: &Snapshot) -> Result<()> {
        if applied.index <= self.meta.get().voters_index {
            return Ok(());
        }
        self.meta.update(|meta| (meta.voters, meta.voters_index) = (applied.voters(), applied.index))
    }
}

/// 0 if unknown, which only brings the next snapshot forward.
fn snapshot_bytes(disk: &dyn Disk, generation: u64) -> u64 {
    disk.open(&files::name(files::SNAPSHOT, generation), false).and_then(|file| file.size()).unwrap_or(0)
}

fn first_batch(snapshot: &Snapshot, later: &[Entry], commit: u64) -> Batch {
    Batch { entries: later.to_vec(), commit, base_index: snapshot.index, base_term: snapshot.term, trailer: false }
}
