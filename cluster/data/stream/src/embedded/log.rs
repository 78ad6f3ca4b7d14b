//! An append-only log in files named after their first offset. Readers see only what is on disk.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use cluster_base::data_dir::sync_dir;
use cluster_types::sync::lock;
use tokio::sync::watch;

use super::frame::{self, Header};
use super::keys::{self, Keys, write_synced};
use super::protocol::{Appended, LogError};
use crate::messages::BATCH_BYTES;

/// With one more append, a file still fits a frame of the link.
const FILE_BYTES: u64 = if cfg!(test) { 40_000 } else { 16 << 20 };
/// The index has an entry for each run of frames of about this size.
const BLOCK_BYTES: u64 = 16 << 10;
/// The default and the largest reserve. It is left free for the catalog and for the commits that let the log shrink.
pub(super) const DISK_RESERVE_BYTES: u64 = 256 << 20;
/// After this long in one fsync the log counts as failed, so that a follower takes over.
const SYNC_TIMEOUT: Duration = Duration::from_secs(2);
pub(super) const FROZEN: &str = "frozen";

#[derive(Clone, Copy)]
struct Block {
    file: u64,
    position: u64,
    bytes: u64,
    /// Bytes of all frames before it since the log was opened.
    preceding: u64,
    offset: u64,
    last_time_ms: i64,
}

struct State {
    /// The first offset of each file. Never empty.
    files: VecDeque<u64>,
    active: Arc<File>,
    active_bytes: u64,
    disk_reserve_bytes: u64,
    blocks: VecDeque<Block>,
    keys: Keys,
    end: u64,
    written_bytes: u64,
    consumed_bytes: u64,
    frozen: bool,
    /// Appends are refused until then, while a follower takes over.
    paused_until: Option<Instant>,
    /// After a failed fsync the file's content is unknown until it is read again.
    failed: bool,
}

pub(super) struct Log {
    pub dir: PathBuf,
    state: Mutex<State>,
    /// Appends that wait here share the next fsync.
    syncing: Mutex<()>,
    sync_started: Mutex<Option<Instant>>,
    pub durable: watch::Sender<u64>,
}

fn file_name(offset: u64) -> String {
    format!("{offset:020}.log")
}

pub(super) fn is_log_file(name: &str) -> bool {
    name == keys::FILE || file_offset(name).is_some()
}

pub(super) fn file_offset(name: &str) -> Option<u64> {
    name.strip_suffix(".log")?.parse().ok()
}

fn list_files(dir: &Path) -> io::Result<Vec<u64>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        files.extend(entry?.file_name().to_str().and_then(file_offset));
    }
    files.sort_unstable();
    Ok(files)
}

fn damaged(dir: &Path, offset: u64) -> io::Error {
    let message = format!(
        "{} is damaged at offset {offset}; restore it, or move it away and restart to go on without its uncommitted rows",
        dir.display()
    );
    io::Error::new(io::ErrorKind::InvalidData, message)
}

/// Whether a log's files are damaged or missing. Any other error may pass, and is no reason to give up its rows.
pub(super) fn is_damage(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::NotFound)
}

pub(super) fn unless_damaged<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if is_damage(&error) => {
            tracing::warn!(%error, "the copy of a stream log is damaged");
            Ok(None)
        }
        other => other.map(Some),
    }
}

impl Log {
    /// Writes an empty log into an existing directory.
    pub fn create(dir: &Path, offset: u64) -> io::Result<()> {
        write_synced(&dir.join(keys::FILE), &[])?;
        write_synced(&dir.join(file_name(offset)), &[])
    }

    /// Drops the frames from `end` on. The log must not be open.
    pub fn truncate(dir: &Path, end: u64) -> io::Result<()> {
        for file in list_files(dir)?.into_iter().rev() {
            let path = dir.join(file_name(file));
            if file > end {
                fs::remove_file(path)?;
                // Newest first, so that a crash leaves no gap.
                sync_dir(dir)?;
                continue;
            }
            let bytes = fs::read(&path)?;
            let (mut rest, mut length) = (bytes.as_slice(), 0);
            while frame::next(&mut rest).is_some_and(|(header, _)| header.end() <= end) {
                length = bytes.len() - rest.len();
            }
            let file = File::options().write(true).open(path)?;
            file.set_len(length as u64)?;
            return file.sync_all();
        }
        Err(damaged(dir, end))
    }

    pub fn open(dir: &Path) -> io::Result<Log> {
        let files = list_files(dir)?;
        let last = *files.last().ok_or_else(|| damaged(dir, 0))?;
        let mut state = State {
            files: VecDeque::new(),
            active: Arc::new(File::options().write(true).open(dir.join(file_name(last)))?),
            active_bytes: 0,
            disk_reserve_bytes: DISK_RESERVE_BYTES,
            blocks: VecDeque::new(),
            keys: Keys::load(dir)?,
            end: files[0],
            written_bytes: 0,
            consumed_bytes: 0,
            frozen: dir.join(FROZEN).try_exists()?,
            paused_until: None,
            failed: false,
        };
        for file in files {
            if file != state.end {
                return Err(damaged(dir, state.end));
            }
            state.files.push_back(file);
            state.active_bytes = 0;
            let bytes = fs::read(dir.join(file_name(file)))?;
            let mut rest = bytes.as_slice();
            while let Some((header, _)) = frame::next(&mut rest) {
                if header.offset != state.end {
                    return Err(damaged(dir, state.end));
                }
                state.record(header, (bytes.len() - rest.len()) as u64 - state.active_bytes);
            }
            let mut later =
                memchr::memmem::find_iter(rest, frame::MAGIC).filter_map(|at| frame::next(&mut &rest[at..]));
            if later.any(|(header, _)| header.durable > state.end) {
                return Err(damaged(dir, state.end));
            }
            if !rest.is_empty() && file == last {
                tracing::warn!(dir = %dir.display(), offset = state.end, bytes = rest.len(), "dropping an incomplete append");
            }
        }
        state.active.set_len(state.active_bytes)?;
        state.active.sync_all()?;
        sync_dir(dir)?;
        Ok(Log {
            dir: dir.to_owned(),
            durable: watch::Sender::new(state.end),
            state: Mutex::new(state),
            syncing: Mutex::new(()),
            sync_started: Mutex::default(),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    pub fn with_disk_reserve(self, bytes: u64) -> Log {
        self.state().disk_reserve_bytes = bytes;
        self
    }

    pub fn append(&self, key: u128, lines: &[u8], now_ms: i64, backlog_max: u64) -> Result<Appended, LogError> {
        let mut rest = lines;
        let rows = std::iter::from_fn(|| frame::next_line(&mut rest)).count() as u32;
        let content_hash = xxhash_rust::xxh3::xxh3_64(lines);
        let is_full = |state: &State| state.active_bytes >= FILE_BYTES && !state.frozen;
        let mut state = self.state();
        while is_full(&state) {
            drop(state);
            self.roll_if(is_full)?;
            state = self.state();
        }
        let earlier = state.keys.get(key);
        let time_ms = state.blocks.back().map_or(now_ms, |block| block.last_time_ms.max(now_ms));
        let durable = *self.durable.borrow();
        let header = earlier.unwrap_or(Header { offset: state.end, rows, time_ms, durable, key, content_hash });
        if header.content_hash != content_hash {
            return Err(LogError::KeyReused);
        }
        if earlier.is_none() && rows > 0 {
            state.write(header, lines, backlog_max)?;
        }
        drop(state);
        self.sync(header.end())?;
        Ok(Appended { first_offset: header.offset, rows, duplicate: earlier.is_some() })
    }

    /// Appends frames of the host's log, unchanged.
    pub fn append_frames(&self, mut frames: &[u8]) -> Result<(), LogError> {
        while let Some((header, lines)) = frame::next(&mut frames) {
            self.roll_if(|state| state.active_bytes >= FILE_BYTES)?;
            let mut state = self.state();
            if header.offset != state.end {
                return Err(LogError::OutOfRange { oldest: header.offset, end: header.end() });
            }
            state.write(header, lines, u64::MAX)?;
        }
        let end = self.state().end;
        self.sync(end)?;
        if frames.is_empty() { Ok(()) } else { Err(LogError::Failed("the host sent a damaged frame".to_owned())) }
    }

    /// The end offset, including appends that are not on disk yet. With `pause_until`, it stays the end until then.
    pub fn written_end(&self, pause_until: Option<Instant>) -> io::Result<u64> {
        if lock(&self.sync_started).is_some_and(|at| at.elapsed() >= SYNC_TIMEOUT) {
            return Err(io::Error::other("an fsync hangs"));
        }
        let mut state = self.state();
        state.check()?;
        state.paused_until = state.paused_until.max(pause_until);
        Ok(state.end)
    }

    /// Whether appends are refused for lack of space.
    pub fn is_disk_low(&self) -> io::Result<bool> {
        self.state().is_disk_low()
    }

    /// The oldest offset, and the file with the idempotency keys of the frames before it.
    pub fn snapshot(&self) -> io::Result<(u64, Vec<u8>)> {
        let state = self.state();
        Ok((state.files[0], fs::read(self.dir.join(keys::FILE))?))
    }

    /// Ends all changes through this object, so that the files can be opened again.
    pub fn close(&self) {
        let _no_new_file = lock(&self.syncing);
        self.state().frozen = true;
    }

    fn sync(&self, offset: u64) -> io::Result<()> {
        let _turn = lock(&self.syncing);
        if *self.durable.borrow() >= offset {
            return Ok(());
        }
        let (file, end) = {
            let state = self.state();
            state.check()?;
            (state.active.clone(), state.end)
        };
        *lock(&self.sync_started) = Some(Instant::now());
        let synced = file.sync_data();
        *lock(&self.sync_started) = None;
        synced.inspect_err(|_| self.state().failed = true)?;
        self.durable.send_replace(end);
        Ok(())
    }

    /// Starts a new file.
    fn roll_if(&self, condition: impl Fn(&State) -> bool) -> io::Result<()> {
        // Of two concurrent fsyncs of a file, only one would see a write error.
        let _turn = lock(&self.syncing);
        let state = &mut *self.state();
        if !state.frozen && condition(state) {
            state.check()?;
            state.active.sync_data().inspect_err(|_| state.failed = true)?;
            state.active = Arc::new(File::create(self.dir.join(file_name(state.end)))?);
            state.active_bytes = 0;
            state.files.push_back(state.end);
            sync_dir(&self.dir).inspect_err(|_| state.failed = true)?;
        }
        Ok(())
    }

    /// Notes that a consumer has everything before `offset`, to the precision of a block.
    pub fn note_consumed(&self, offset: u64) {
        let mut state = self.state();
        let block = state.blocks.partition_point(|block| block.offset <= offset).checked_sub(1);
        let bytes =
            if offset == state.end { state.written_bytes } else { block.map_or(0, |i| state.blocks[i].preceding) };
        state.consumed_bytes = state.consumed_bytes.max(bytes);
    }

    /// The end offset, and whole frames from the one that holds `offset`.
    pub fn read(&self, offset: u64) -> Result<(u64, Vec<u8>), LogError> {
        self.read_before(offset, u64::MAX)
    }

    /// Reads as if the log ended at `limit`, which is between two frames.
    pub fn read_before(&self, offset: u64, limit: u64) -> Result<(u64, Vec<u8>), LogError> {
        let state = self.state();
        let (oldest, end) = (state.files[0], limit.min(*self.durable.borrow()));
        if !(oldest..end).contains(&offset) {
            return if offset == end { Ok((end, Vec::new())) } else { Err(LogError::OutOfRange { oldest, end }) };
        }
        let index = state.blocks.partition_point(|block| block.offset <= offset) - 1;
        let first = state.blocks[index];
        let is_near = |block: &&Block| block.file == first.file && block.position < first.position + BATCH_BYTES as u64;
        let length: u64 = state.blocks.range(index..).take_while(is_near).map(|block| block.bytes).sum();
        let file = File::open(self.dir.join(file_name(first.file)))?;
        drop(state);
        let mut bytes = vec![0; length as usize];
        file.read_exact_at(&mut bytes, first.position)?;
        let (mut rest, mut wanted) = (bytes.as_slice(), 0..0);
        while let Some((header, _)) = frame::next(&mut rest).filter(|(header, _)| header.offset < end) {
            wanted.end = bytes.len() - rest.len();
            if header.end() <= offset {
                wanted.start = wanted.end;
            }
        }
        if wanted.is_empty() { Err(damaged(&self.dir, offset).into()) } else { Ok((end, bytes[wanted].to_vec())) }
    }

    pub fn offset_at(&self, time_ms: i64) -> Result<u64, LogError> {
        let end = *self.durable.borrow();
        let block = self.state().blocks.iter().find(|block| block.last_time_ms >= time_ms).copied();
        let (end, frames) = self.read(block.map_or(end, |block| block.offset.min(end)))?;
        let mut rest = frames.as_slice();
        let found = std::iter::from_fn(|| frame::next(&mut rest)).find(|(header, _)| header.time_ms >= time_ms);
        Ok(found.map_or(end, |(header, _)| header.offset))
    }

    /// Deletes the files whose rows are all below `committed`.
    pub fn trim(&self, committed: u64) -> io::Result<()> {
        let committed = committed.min(*self.durable.borrow());
        // A file with committed rows takes no more, so that a later commit frees it.
        self.roll_if(|state| state.files.back().is_some_and(|first| *first < committed))?;
        let mut state = self.state();
        let count = state.files.partition_point(|first| *first <= committed).saturating_sub(1);
        if count == 0 || state.frozen {
            return Ok(());
        }
        state.keys.save_before(state.files[count], &self.dir)?;
        for _ in 0..count {
            let file = state.files[0];
            fs::remove_file(self.dir.join(file_name(file)))?;
            state.files.pop_front();
            while state.blocks.pop_front_if(|block| block.file == file).is_some() {}
            // In order, so that a crash leaves no gap.
            sync_dir(&self.dir)?;
        }
        Ok(())
    }

    /// Refuses all later changes, also after a restart. Returns the files that make a copy.
    pub fn freeze(&self) -> io::Result<Vec<String>> {
        self.state().frozen = true;
        let end = self.state().end;
        self.sync(end)?;
        write_synced(&self.dir.join(FROZEN), &[])?;
        sync_dir(&self.dir)?;
        Ok(self.state().files.iter().copied().map(file_name).chain([keys::FILE.to_owned()]).collect())
    }

    pub fn is_frozen(&self) -> bool {
        self.state().frozen
    }
}

impl State {
    fn check(&self) -> io::Result<()> {
        if self.failed {
            Err(io::Error::other("a write failed; check the disk and restart the server"))
        } else {
            Ok(())
        }
    }

    fn write(&mut self, header: Header, lines: &[u8], backlog_max: u64) -> Result<(), LogError> {
        self.check()?;
        if self.frozen || self.paused_until.is_some_and(|until| Instant::now() < until) {
            return Err(LogError::Moving);
        }
        let backlog = self.written_bytes - self.consumed_bytes;
        if backlog >= backlog_max {
            return Err(LogError::Full(format!(
                "{backlog} bytes wait for the consumer (stream.http.max.backlog.size)"
            )));
        }
        if self.is_disk_low()? {
            return Err(LogError::Full("the disk of the table's log is nearly full".to_owned()));
        }
        let frame = header.encode(lines);
        if let Err(error) = self.active.write_all_at(&frame, self.active_bytes) {
            self.failed = self.active.set_len(self.active_bytes).is_err();
            return Err(error.into());
        }
        self.record(header, frame.len() as u64);
        Ok(())
    }

    fn is_disk_low(&self) -> io::Result<bool> {
        let disk = rustix::fs::fstatvfs(&*self.active)?;
        Ok(disk.f_bavail.saturating_mul(disk.f_frsize) < self.disk_reserve_bytes)
    }

    fn record(&mut self, header: Header, bytes: u64) {
        let (file, last_time_ms) = (self.files[self.files.len() - 1], header.time_ms);
        match self.blocks.back_mut().filter(|block| block.file == file && block.bytes + bytes <= BLOCK_BYTES) {
            Some(block) => *block = Block { bytes: block.bytes + bytes, last_time_ms, ..*block },
            None => {
                let (position, preceding) = (self.active_bytes, self.written_bytes);
                self.blocks.push_back(Block { file, position, bytes, preceding, offset: header.offset, last_time_ms });
            }
        }
        self.active_bytes += bytes;
        self.written_bytes += bytes;
        self.end = header.end();
        self.keys.insert(header);
    }
}
