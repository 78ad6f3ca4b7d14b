//! One file of the write-ahead log: a frame per synced batch, then a trailer.
//!
//! The trailer is written after the sync and overwritten by the next batch. So an intact frame anywhere after a bad one
//! proves that the bad one had been synced, which tells corruption from a torn write even in the last batch.

use cluster_catalog::log::{Disk, DiskFile};
use cluster_catalog::{Error, Result};
use cluster_types::ClusterId;
use prost::Message;
use raft::eraftpb::Entry;

use super::meta::Position;
use super::{files, frame};

const NEW_FILE: &str = "new-raft-log";
/// Files grow in steps, so that most syncs change no file size.
const GROWTH_BYTES: u64 = 64 << 10;
const TRAILER_BYTES_MAX: u64 = 32;

#[derive(Clone, PartialEq, Message)]
pub struct Batch {
    /// They replace any earlier entries from the same index on.
    #[prost(message, repeated, tag = "1")]
    pub entries: Vec<Entry>,
    #[prost(uint64, tag = "2")]
    pub commit: u64,
    /// In a file's first batch: the last entry of the snapshot of the same generation.
    #[prost(uint64, tag = "3")]
    pub base_index: u64,
    #[prost(uint64, tag = "4")]
    pub base_term: u64,
    #[prost(bool, tag = "5")]
    pub trailer: bool,
}

pub struct LogFile {
    file: Box<dyn DiskFile>,
    cluster: ClusterId,
    generation: u64,
    end: u64,
    size: u64,
}

pub struct Scan {
    /// Positioned after the last intact batch.
    pub file: LogFile,
    pub batches: Vec<Batch>,
    pub corrupt: bool,
    pub torn: bool,
}

impl LogFile {
    /// The file appears with its first batch or not at all.
    pub fn create(disk: &dyn Disk, cluster: ClusterId, generation: u64, first: &Batch) -> Result<LogFile> {
        let mut log = LogFile { file: files::create_empty(disk, NEW_FILE)?, cluster, generation, end: 0, size: 0 };
        log.append(first)?;
        files::rename_durably(disk, NEW_FILE, &log.name())?;
        Ok(log)
    }

    pub fn scan(disk: &dyn Disk, cluster: ClusterId, generation: u64) -> Result<Scan> {
        let name = files::name(files::LOG, generation);
        let failed = |e| Error::io("read", &name, e);
        let file = disk.open(&name, false).map_err(failed)?;
        let size = file.size().map_err(failed)?;
        let mut bytes = vec![0; size as usize];
        file.read_at(0, &mut bytes).map_err(failed)?;

        let mut file = LogFile { file, cluster, generation, end: 0, size };
        let frame_at = |offset: usize| frame::decode(&file.location(offset as u64), &bytes[offset..]);
        let (mut batches, mut end, mut complete) = (Vec::new(), 0, false);
        while !complete && let Some(payload) = frame_at(end) {
            let batch = Batch::decode(payload).map_err(|e| Error::corrupt(&name, end as u64, e.to_string()))?;
            complete = batch.trailer;
            if !complete {
                end += frame::HEADER_BYTES + payload.len();
            }
            batches.push(batch);
        }
        let corrupt = end == 0 || frame::candidates(&bytes[end..]).any(|at| at > 0 && frame_at(end + at).is_some());
        let torn = !complete && bytes[end..].iter().take(frame::HEADER_BYTES).any(|byte| *byte != 0);
        file.end = end as u64;
        Ok(Scan { file, batches, corrupt, torn })
    }

    /// Drops a torn write, and syncs what a killed process may have left in the page cache.
    pub fn resume(&mut self, commit: u64) -> Result<()> {
        self.size = self.end;
        self.file.set_size(self.end).and_then(|()| self.file.sync()).map_err(|e| Error::io("sync", &self.name(), e))?;
        self.write_trailer(commit)
    }

    pub fn append(&mut self, batch: &Batch) -> Result<()> {
        let written = self.write(batch)?;
        self.file.sync().map_err(|e| Error::io("sync", &self.name(), e))?;
        self.end += written;
        self.write_trailer(batch.commit)
    }

    /// Records the commit index without a sync. Raft recomputes it if it is lost.
    pub fn write_trailer(&mut self, commit: u64) -> Result<()> {
        self.write(&Batch { commit, trailer: true, ..Batch::default() }).map(drop)
    }

    pub fn position(&self) -> Position {
        (self.generation, self.end)
    }

    pub fn name(&self) -> String {
        files::name(files::LOG, self.generation)
    }

    fn write(&mut self, batch: &Batch) -> Result<u64> {
        let bytes = frame::encode(&self.location(self.end), &batch.encode_to_vec());
        let needed = self.end + bytes.len() as u64 + TRAILER_BYTES_MAX;
        if needed > self.size && !batch.trailer {
            self.size = needed.next_multiple_of(GROWTH_BYTES);
            self.file.set_size(self.size).map_err(|e| Error::io("extend", &self.name(), e))?;
        }
        self.file.write_at(self.end, &bytes).map_err(|e| Error::io("write", &self.name(), e))?;
        Ok(bytes.len() as u64)
    }

    fn location(&self, offset: u64) -> Vec<u8> {
        [&self.cluster.0[..], &self.generation.to_le_bytes(), &offset.to_le_bytes()].concat()
    }
}
