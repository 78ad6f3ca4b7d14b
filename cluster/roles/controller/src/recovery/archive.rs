//! The catalog's files in the deep store.
//!
//! ```text
//!   catalog/CLUSTER/EPOCH-INDEX.snapshot     the chunks of the state at INDEX
//!   catalog/CLUSTER/EPOCH-LAST-FIRST.log     the commands FIRST to LAST
//! ```
//!
//! Each is gzip, which carries the checksum, of records that start with their length as a little-endian `u32`. Only
//! committed data is written, so two controllers that both believe they lead cannot contradict each other.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::sync::Arc;

use cluster_catalog::State;
use cluster_catalog::snapshot::{CHUNK_BYTES_MAX, Decoder};
use cluster_deepstore::SharedStore;
use flate2::Compression;
use flate2::bufread::GzDecoder;
use flate2::write::GzEncoder;
use tokio::task::spawn_blocking;

const ROOT: &str = "catalog";
/// The older one stands in if the newer one is damaged.
const SNAPSHOTS_KEPT: usize = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct File {
    epoch: u64,
    last: u64,
    /// `None` for a snapshot.
    first: Option<u64>,
}

impl File {
    fn name(&self) -> String {
        let suffix = self.first.map_or_else(|| ".snapshot".to_owned(), |first| format!("-{first:012}.log"));
        format!("{:04}-{:012}{suffix}", self.epoch, self.last)
    }

    fn parse(key: &str) -> Option<File> {
        let (stem, kind) = key.rsplit('/').next()?.split_once('.')?;
        match (&stem.split('-').map(|number| number.parse().ok()).collect::<Option<Vec<u64>>>()?[..], kind) {
            (&[epoch, last], "snapshot") => Some(File { epoch, last, first: None }),
            (&[epoch, last, first], "log") => Some(File { epoch, last, first: Some(first) }),
            _ => None,
        }
    }
}

pub struct Archive {
    store: SharedStore,
    folder: String,
}

impl Archive {
    pub fn of(store: SharedStore, cluster: impl std::fmt::Display) -> Archive {
        Archive { store, folder: format!("{ROOT}/{cluster}") }
    }

    /// The ids of the clusters that have an archive in the store.
    pub async fn clusters(store: &SharedStore) -> io::Result<Vec<String>> {
        let keys = store.list(ROOT).await?;
        let mut ids: Vec<_> = keys.iter().filter_map(|key| key.split('/').nth(1)).map(str::to_owned).collect();
        ids.dedup();
        Ok(ids)
    }

    /// The highest epoch, and the highest index in it.
    pub async fn end(&self) -> io::Result<Option<(u64, u64)>> {
        Ok(self.files().await?.last().map(|file| (file.epoch, file.last)))
    }

    /// The newest state that can be rebuilt. Adds a warning for each damaged file; a failed download is an error.
    pub async fn read(&self, warnings: &mut Vec<String>) -> io::Result<Option<State>> {
        let files = self.files().await?;
        let mut damaged = |file: &File, error| warnings.push(format!("{} is unreadable: {error}", self.key(file)));
        for snapshot in files.iter().rev().filter(|file| file.first.is_none()) {
            let decoded = decode_snapshot(&self.store.get(&self.key(snapshot)).await?);
            let Ok(mut state) = decoded.map_err(|error| damaged(snapshot, error)) else { continue };
            for log in files.iter().filter(|file| file.epoch == snapshot.epoch) {
                let next = state.applied_index() + 1;
                let Some(first) = log.first.filter(|first| (*first..=log.last).contains(&next)) else { continue };
                match replay(state.clone(), first, &self.store.get(&self.key(log)).await?) {
                    Ok(later) => state = later,
                    Err(error) => damaged(log, error),
                }
            }
            return Ok(Some(state));
        }
        Ok(None)
    }

    pub(super) async fn append(&self, epoch: u64, after: u64, commands: Vec<Vec<u8>>) -> io::Result<()> {
        let file = File { epoch, last: after + commands.len() as u64, first: Some(after + 1) };
        self.store.put(&self.key(&file), spawn_blocking(|| compress(commands)).await??).await
    }

    pub(super) async fn write_snapshot(&self, state: Arc<State>) -> io::Result<()> {
        let file = File { epoch: state.recovery_epoch(), last: state.applied_index(), first: None };
        self.store.put(&self.key(&file), spawn_blocking(move || compress(state.encode())).await??).await
    }

    /// Deletes the files that the kept snapshots make unnecessary.
    pub(super) async fn prune(&self) -> io::Result<()> {
        let files = self.files().await?;
        let oldest_kept = files.iter().rev().filter(|file| file.first.is_none()).nth(SNAPSHOTS_KEPT - 1);
        for file in files.iter().filter(|file| Some(*file) < oldest_kept) {
            self.store.delete(&self.key(file)).await?;
        }
        Ok(())
    }

    async fn files(&self) -> io::Result<Vec<File>> {
        let mut files: Vec<_> =
            self.store.list(&self.folder).await?.iter().filter_map(|key| File::parse(key)).collect();
        files.sort_unstable();
        Ok(files)
    }

    fn key(&self, file: &File) -> String {
        format!("{}/{}", self.folder, file.name())
    }
}

fn decode_snapshot(file: &[u8]) -> io::Result<State> {
    let mut decoder = Decoder::default();
    for_each_record(file, |chunk| decoder.add(chunk).map_err(io::Error::other))?;
    decoder.finish().map_err(io::Error::other)
}

fn replay(mut state: State, mut index: u64, file: &[u8]) -> io::Result<State> {
    for_each_record(file, |command| {
        if index > state.applied_index() {
            cluster_consensus::replay(&mut state, command).map_err(io::Error::other)?;
        }
        index += 1;
        Ok(())
    })?;
    Ok(state)
}

fn compress(records: impl IntoIterator<Item = Vec<u8>>) -> io::Result<Vec<u8>> {
    let mut file = GzEncoder::new(Vec::new(), Compression::fast());
    for record in records {
        file.write_all(&(record.len() as u32).to_le_bytes())?;
        file.write_all(&record)?;
    }
    file.finish()
}

fn for_each_record(file: &[u8], mut visit: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
    // The checksum comes last, and nothing may be decoded before it has passed.
    io::copy(&mut GzDecoder::new(file), &mut io::sink())?;
    let (mut reader, mut length, mut record) = (BufReader::new(GzDecoder::new(file)), [0; 4], Vec::new());
    while !reader.fill_buf()?.is_empty() {
        reader.read_exact(&mut length)?;
        let bytes = u32::from_le_bytes(length) as usize;
        if bytes > CHUNK_BYTES_MAX {
            return Err(io::Error::other(format!("a record has {bytes} bytes")));
        }
        record.resize(bytes, 0);
        reader.read_exact(&mut record)?;
        visit(&record)?;
    }
    Ok(())
}
