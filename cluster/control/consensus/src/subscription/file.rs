//! A subscriber's copy on its disk: one update that holds everything, then the later ones.
//!
//! Each chunk is a checksummed frame, and an empty frame ends an update. The controllers have all of it, so whatever
//! follows a damaged frame is fetched again.

use std::sync::Arc;

use cluster_base::rpc::to_json;
use cluster_catalog::log::{Disk, DiskFile};
use cluster_catalog::{Error, Result, State};
use cluster_types::ClusterId;

use super::wire::LastChanges;
use crate::store::{files, frame};

const FILE: &str = "subscription-1";
const NEW_FILE: &str = "next-subscription";
const LAST_CHANGES_FILE: &str = "witness-1";
/// The file is rewritten once the later updates are as large as the first, plus this.
const GROWTH_BYTES: u64 = 1 << 20;

pub(crate) fn exists(disk: &dyn Disk) -> Result<bool> {
    Ok(files::list(disk)?.iter().any(|name| name == FILE))
}

pub(super) struct CopyFile {
    disk: Arc<dyn Disk>,
    /// `None` until this process has written the whole file, and after a failed write.
    tail: Option<Tail>,
}

struct Tail {
    file: Box<dyn DiskFile>,
    bytes: u64,
    bytes_max: u64,
}

impl CopyFile {
    pub fn new(disk: Arc<dyn Disk>) -> CopyFile {
        CopyFile { disk, tail: None }
    }

    /// The state after the last intact update, and a note if that is not the end of the file.
    pub fn read(&self, cluster: ClusterId) -> Result<(State, Option<String>)> {
        let mut state = State::new(cluster);
        if !exists(&*self.disk)? {
            return Ok((state, None));
        }
        let bytes = self.read_whole(FILE).map_err(|error| Error::io("read", FILE, error))?;
        let (mut offset, mut intact, mut chunks) = (0, 0, Vec::new());
        while let Some(payload) = frame::decode(&location(cluster, offset as u64), &bytes[offset..]) {
            offset += frame::HEADER_BYTES + payload.len();
            if !payload.is_empty() {
                chunks.push(payload);
                continue;
            }
            let Ok(next) = state.updated(&std::mem::take(&mut chunks)) else { break };
            (state, intact) = (next, offset);
        }
        let note = format!("the catalog's `{FILE}` cannot be read from byte {intact} on; the rest is fetched again");
        Ok((state, (intact < bytes.len()).then_some(note)))
    }

    fn read_whole(&self, name: &str) -> std::io::Result<Vec<u8>> {
        let file = self.disk.open(name, false)?;
        let mut bytes = vec![0; file.size()? as usize];
        file.read_at(0, &mut bytes).map(|()| bytes)
    }

    /// Not synced. A witness that has lost them only takes more brokers to be behind.
    pub fn save_last_changes(&self, state: &State, changes: &LastChanges) -> Result<()> {
        let bytes = frame::encode(&location(state.cluster(), 0), &to_json(&(state.progress(), changes)));
        let mut file = files::create_empty(&*self.disk, LAST_CHANGES_FILE)?;
        file.write_at(0, &bytes).map_err(|error| Error::io("write", LAST_CHANGES_FILE, error))
    }

    /// `None` unless they were saved with this very state.
    pub fn read_last_changes(&self, state: &State) -> Option<LastChanges> {
        let bytes = self.read_whole(LAST_CHANGES_FILE).ok()?;
        let payload = frame::decode(&location(state.cluster(), 0), &bytes)?;
        let (progress, changes): ((u64, u64), LastChanges) = serde_json::from_slice(payload).ok()?;
        (progress == state.progress()).then_some(changes)
    }

    /// Makes `state` durable. `chunks` are the update that led to it. With `rewrite`, nothing of earlier states stays.
    pub fn save(&mut self, state: &State, chunks: &[impl AsRef<[u8]>], rewrite: bool) -> Result<()> {
        let bytes: usize = chunks.iter().map(|chunk| chunk.as_ref().len()).sum();
        let tail = match self.tail.take().filter(|tail| !rewrite && tail.bytes + (bytes as u64) < tail.bytes_max) {
            Some(tail) => tail.append(FILE, state.cluster(), chunks)?,
            None => {
                let empty = Tail { file: files::create_empty(&*self.disk, NEW_FILE)?, bytes: 0, bytes_max: 0 };
                let tail = empty.append(NEW_FILE, state.cluster(), &state.to_update())?;
                files::rename_durably(&*self.disk, NEW_FILE, FILE)?;
                self.remove_whole_catalog()?;
                Tail { bytes_max: 2 * tail.bytes + GROWTH_BYTES, ..tail }
            }
        };
        self.tail = Some(tail);
        Ok(())
    }

    /// Leaves a directory that the log can open.
    pub fn discard(self) -> Result<Arc<dyn Disk>> {
        if exists(&*self.disk)? {
            self.remove_whole_catalog()?;
            if files::list(&*self.disk)?.iter().any(|name| name == LAST_CHANGES_FILE) {
                self.disk.remove(LAST_CHANGES_FILE).map_err(|error| Error::io("remove", LAST_CHANGES_FILE, error))?;
            }
            self.disk.remove(FILE).map_err(|error| Error::io("remove", FILE, error))?;
            files::sync_dir(&*self.disk)?;
        }
        Ok(self.disk)
    }

    /// It holds the configs of other tenants.
    fn remove_whole_catalog(&self) -> Result<()> {
        let mut names = files::list(&*self.disk)?;
        names.retain(|name| name == "slots" || name.starts_with("raft-") || name.starts_with("new-"));
        names.iter().try_for_each(|name| self.disk.remove(name).map_err(|error| Error::io("remove", name, error)))?;
        if names.is_empty() { Ok(()) } else { files::sync_dir(&*self.disk) }
    }
}

impl Tail {
    fn append(mut self, name: &str, cluster: ClusterId, chunks: &[impl AsRef<[u8]>]) -> Result<Tail> {
        for payload in chunks.iter().map(AsRef::as_ref).chain([&[][..]]) {
            let bytes = frame::encode(&location(cluster, self.bytes), payload);
            self.file.write_at(self.bytes, &bytes).map_err(|error| Error::io("write", name, error))?;
            self.bytes += bytes.len() as u64;
        }
        self.file.sync().map_err(|error| Error::io("sync", name, error))?;
        Ok(self)
    }
}

fn location(cluster: ClusterId, offset: u64) -> Vec<u8> {
    [&cluster.0[..], &offset.to_le_bytes()].concat()
}
