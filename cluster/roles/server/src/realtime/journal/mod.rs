//! The journal of a partition: the decoded rows that this replica has consumed and that are not committed yet.
//!
//! The consumer appends rows before queries see them. A background task syncs the files, merges the small entries of
//! a slow stream, and drops committed rows.

mod file;
mod journals;
mod marker;
#[cfg(test)]
mod tests;

pub(super) use file::{Contents, Entry, Header};
pub(super) use journals::Journals;

use super::dead_letters;
use cluster_base::data_dir::sync_dir;
use cluster_base::durable;
use cluster_catalog::realtime::{OpenSegment, ReadOffset, Stream};
use cluster_types::NodeId;
use cluster_types::sync::lock;
use marker::Marker;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};

const DIRECTORY: &str = "journal";
/// A file takes no more entries from this size on.
const FILE_BYTES: u64 = if cfg!(test) { 20_000 } else { 4 << 20 };
/// A file with more entries is merged into one, because each has kilobytes of overhead.
const ENTRIES_MAX: usize = if cfg!(test) { 4 } else { 64 };

pub(super) struct Journal {
    dir: PathBuf,
    partition: u32,
    state: Mutex<State>,
    /// Held while files are synced, rewritten or deleted. Appends do not wait for it.
    maintenance: Mutex<()>,
}

#[derive(Default)]
struct State {
    is_loaded: bool,
    /// By number, which is the order of writing.
    files: BTreeMap<u64, Summary>,
    next_number: u64,
    /// The last file, while it takes entries.
    active: Option<File>,
    /// No file reaches further.
    end_max: u64,
    marker: Option<Marker>,
    /// Why the journal lacks the latest rows.
    write_error: Option<String>,
    /// The latest rows were in a file that was dropped, so only a later append makes a marker true again.
    lacks_end: bool,
    marker_error: Option<String>,
    /// After a failed fsync, the kernel may have dropped what it could not write.
    sync_failed: bool,
}

#[derive(Clone)]
struct Summary {
    header: Header,
    end: u64,
    entries: usize,
    bytes: u64,
    is_synced: bool,
}

/// What a journal knows about earlier queries.
#[derive(Debug, Default, PartialEq)]
pub(super) struct History {
    /// Queries on this replica may have read up to here.
    pub end: Option<ReadOffset>,
    /// Set if they cannot have read further, except on these servers.
    pub replicas: Option<Vec<NodeId>>,
}

impl Summary {
    fn has(&self, stream: &Stream, partition: u32, at: &ReadOffset, topic_id: Option<&str>) -> bool {
        (self.header.start.offset..self.end).contains(&at.offset)
            && self.header.topic_id.as_deref() == topic_id
            && stream.continues(partition, &self.header.start, at)
    }
}

impl Journal {
    /// Reads nothing until it is used.
    fn new(partition_dir: &Path, partition: u32) -> Journal {
        Journal {
            dir: partition_dir.join(DIRECTORY),
            partition,
            state: Mutex::default(),
            maintenance: Mutex::default(),
        }
    }

    pub fn history(&self) -> io::Result<History> {
        let state = self.state()?;
        let ends = state.files.values().map(|file| file.header.start.at(file.end));
        let end = ends.max_by_key(|end| (end.sequence, end.offset));
        Ok(History { end, replicas: state.marker.as_ref().map(|marker| marker.replicas.clone()) })
    }

    /// Why a restart could not rely on the journal.
    pub fn write_error(&self) -> Option<String> {
        let state = lock(&self.state);
        let error = state.write_error.as_ref().or(state.marker_error.as_ref())?;
        Some(format!("cannot write the journal in {}: {error}", self.dir.display()))
    }

    /// The bytes that were written while this segment was open.
    pub fn segment_bytes(&self, sequence: u64) -> u64 {
        let state = lock(&self.state);
        state.files.values().filter(|file| file.header.start.sequence == sequence).map(|file| file.bytes).sum()
    }

    /// A failed write only withdraws the marker, so that a full disk does not stop consumption. Fails if that fails too.
    pub fn append(&self, header: Header, entry: &Entry) -> io::Result<()> {
        let mut state = self.state()?;
        let written = self.write(&mut state, header, entry);
        state.write_error = written.err().map(|error| error.to_string());
        if state.write_error.is_some() {
            state.active = None;
            self.remove_marker(&mut state)?;
        }
        Ok(())
    }

    /// Notes that this replica has every row that a query has seen. `replicas` are the partition's servers.
    pub fn mark_complete(&self, replicas: &[NodeId]) -> io::Result<()> {
        let mut state = self.state()?;
        if state.write_error.is_none()
            && !state.lacks_end
            && state.marker.as_ref().is_none_or(|marker| marker.replicas != replicas)
        {
            let marker = Marker::new(replicas.to_vec(), false);
            match marker.write(&self.dir) {
                Ok(()) => (state.marker, state.marker_error) = (Some(marker), None),
                Err(error) => {
                    state.marker_error = Some(error.to_string());
                    self.remove_marker(&mut state)?;
                }
            }
        }
        Ok(())
    }

    /// Makes the journal and its marker survive a reboot.
    pub fn close(&self) -> io::Result<()> {
        let _maintenance = lock(&self.maintenance);
        self.sync()?;
        let mut state = self.state()?;
        state.active = None;
        let is_synced = !state.sync_failed && state.files.values().all(|file| file.is_synced);
        if let Some(marker) = state.marker.as_mut().filter(|marker| is_synced && !marker.closed) {
            marker.closed = true;
            marker.write(&self.dir)?;
        }
        Ok(())
    }

    /// The rows from `at` to the end of the file that has it. A damaged file is dropped.
    pub fn read(
        &self,
        stream: &Stream,
        at: &ReadOffset,
        topic_id: Option<&str>,
    ) -> io::Result<Option<(Header, Entry)>> {
        while let Some((_maintenance, number)) = self.find(stream, at, topic_id)? {
            match self.merge_from(number, at.offset) {
                None => self.drop_damaged(number)?,
                found => return Ok(found),
            }
        }
        Ok(None)
    }

    /// Like `read`, but encoded as a file for another replica.
    pub fn export(&self, stream: &Stream, at: &ReadOffset, topic_id: Option<&str>) -> io::Result<Vec<u8>> {
        let Some((_maintenance, number)) = self.find(stream, at, topic_id)? else { return Ok(Vec::new()) };
        let bytes = fs::read(self.path(number))?;
        Ok(Contents::parse(&bytes)?.map(|contents| contents.encode_from(at.offset)).unwrap_or_default())
    }

    /// Drops the committed rows, merges small entries and syncs. `stream` may be outdated.
    pub fn maintain(&self, stream: &Stream, recovery_epoch: u64) -> io::Result<()> {
        let _maintenance = lock(&self.maintenance);
        let Some(partition) = stream.partition(self.partition) else { return Ok(()) };
        let first_open = partition.first_open().sequence;
        let is_past =
            |file: &Summary| file.header.start.sequence < first_open || file.header.recovery_epoch < recovery_epoch;
        let candidates: Vec<_> = {
            let mut state = self.state()?;
            if state.files.last_key_value().is_some_and(|(_, last)| is_past(last)) {
                state.active = None;
            }
            let closed = state.files.iter().take(state.files.len() - usize::from(state.active.is_some()));
            let is_due = |file: &Summary| is_past(file) || file.entries > ENTRIES_MAX;
            closed.filter(|(_, file)| is_due(file)).map(|(number, file)| (*number, file.clone())).collect()
        };

        let mut outcome = Ok(());
        for (number, file) in candidates {
            let start = file.header.start;
            // Of a committed segment's file, only the rows that were read past the seal are still needed.
            let is_needed = |open: &&OpenSegment| {
                open.start.offset < file.end
                    && open.start.topic_id == file.header.topic_id
                    && stream.continues(self.partition, &start, &start_of(open))
            };
            let keep_from = if is_past(&file) {
                partition.open_segments().find(is_needed).map(|open| open.start.offset.max(start.offset))
            } else {
                Some(start.offset)
            };
            outcome = outcome.and(match keep_from {
                None => self.delete(number),
                Some(offset) if offset > start.offset || file.entries > ENTRIES_MAX => self.rewrite(number, offset),
                Some(_) => Ok(()),
            });
        }
        outcome.and(self.sync())
    }

    /// For a partition that has moved away: other servers now show rows that this one will never hear of.
    pub fn withdraw_marker(&self) -> io::Result<()> {
        let mut state = self.state()?;
        if state.marker.is_some() { self.remove_marker(&mut state) } else { Ok(()) }
    }

    fn state(&self) -> io::Result<MutexGuard<'_, State>> {
        let mut state = lock(&self.state);
        if !state.is_loaded {
            *state = self.load()?;
        }
        Ok(state)
    }

    fn path(&self, number: u64) -> PathBuf {
        self.dir.join(format!("{number:010}.journal"))
    }

    fn load(&self) -> io::Result<State> {
        let mut state = State { is_loaded: true, marker: Marker::read(&self.dir), ..State::default() };
        let listing = match fs::read_dir(&self.dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(state),
            listing => listing?,
        };
        let mut numbers = Vec::new();
        for entry in listing {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if let Some(number) = name.strip_suffix(".journal").and_then(|number| number.parse::<u64>().ok()) {
                numbers.push(number);
            } else if name.ends_with(".new") {
                // An interrupted rewrite may hold rows that a DELETE must erase.
                fs::remove_file(entry.path())?;
            }
        }
        numbers.sort_unstable();
        state.next_number = numbers.last().map_or(0, |last| last + 1);

        let mut unusable = Vec::new();
        for number in numbers {
            let bytes = fs::read(self.path(number));
            let parsed = bytes.as_deref().map_err(|error| io::Error::from(error.kind())).and_then(Contents::parse);
            if parsed.as_ref().map_or(true, |contents| contents.as_ref().is_some_and(|contents| contents.is_damaged)) {
                tracing::warn!(file = %self.path(number).display(), "a journal file is damaged; its rows are read again");
                state.marker = None;
            }
            let Ok(Some(contents)) = parsed else {
                unusable.push(number);
                continue;
            };
            let (end, entries) = (contents.end(), contents.entry_count());
            let header = contents.header;
            let bytes = bytes.map_or(0, |bytes| bytes.len() as u64);
            state.files.insert(number, Summary { header, end, entries, bytes, is_synced: false });
        }
        // The marker goes first, because the unusable files are the only sign that rows are missing.
        if state.marker.is_none() {
            Marker::remove(&self.dir)?;
        }
        for number in unusable {
            fs::remove_file(self.path(number))?;
        }
        state.end_max = state.files.values().map(|file| file.end).max().unwrap_or(0);
        Ok(state)
    }

    fn write(&self, state: &mut State, header: Header, entry: &Entry) -> io::Result<()> {
        if let Some(marker) = state.marker.as_mut().filter(|marker| marker.closed) {
            *marker = Marker::new(marker.replicas.clone(), false);
            marker.write(&self.dir)?;
        }
        let follows = |last: &Summary| {
            last.bytes < FILE_BYTES && Header { start: last.header.start.at(last.end), ..last.header.clone() } == header
        };
        let State { files, active, next_number, .. } = state;
        let mut bytes = Vec::new();
        if let Some((file, last)) =
            active.as_mut().zip(files.values_mut().next_back()).filter(|(_, last)| follows(last))
        {
            entry.encode(&mut bytes)?;
            file.write_all(&bytes)?;
            (last.end, last.is_synced) = (entry.end, false);
            last.entries += 1;
            last.bytes += bytes.len() as u64;
        } else {
            bytes = file::encode_header(&header);
            entry.encode(&mut bytes)?;
            let number = *next_number;
            *next_number += 1;
            fs::create_dir_all(&self.dir)?;
            let mut file = File::create_new(self.path(number))?;
            if let Err(error) = file.write_all(&bytes) {
                fs::remove_file(self.path(number))?;
                return Err(error);
            }
            let summary = Summary { header, end: entry.end, entries: 1, bytes: bytes.len() as u64, is_synced: false };
            files.insert(number, summary);
            *active = Some(file);
        }
        (state.end_max, state.lacks_end) = (state.end_max.max(entry.end), false);
        Ok(())
    }

    fn remove_marker(&self, state: &mut State) -> io::Result<()> {
        state.marker = None;
        Marker::remove(&self.dir)
    }

    /// The number of the file that has an offset. It stays as it is while the guard is held.
    fn find(
        &self,
        stream: &Stream,
        at: &ReadOffset,
        topic_id: Option<&str>,
    ) -> io::Result<Option<(MutexGuard<'_, ()>, u64)>> {
        let search = || -> io::Result<Option<u64>> {
            let state = self.state()?;
            if at.offset >= state.end_max {
                return Ok(None);
            }
            let found = state.files.iter().rev().find(|(_, file)| file.has(stream, self.partition, at, topic_id));
            Ok(found.map(|(number, _)| *number))
        };
        // A consumer at the end of its journal must not wait for an fsync.
        if search()?.is_none() {
            return Ok(None);
        }
        let maintenance = lock(&self.maintenance);
        Ok(search()?.map(|number| (maintenance, number)))
    }

    /// `None` unless the file has every row from `offset` to the end that it should have.
    fn merge_from(&self, number: u64, offset: u64) -> Option<(Header, Entry)> {
        let end = lock(&self.state).files.get(&number)?.end;
        let bytes = fs::read(self.path(number)).ok()?;
        let contents = Contents::parse(&bytes).ok()??;
        let entry = contents.merge_from(offset).ok()?.filter(|entry| entry.end >= end)?;
        Some((contents.header, entry))
    }

    fn drop_damaged(&self, number: u64) -> io::Result<()> {
        tracing::warn!(file = %self.path(number).display(), "dropping a journal file that cannot be read");
        let mut state = lock(&self.state);
        if state.files.last_key_value().is_some_and(|(last, _)| *last == number) {
            (state.active, state.lacks_end) = (None, true);
            self.remove_marker(&mut state)?;
        }
        drop(state);
        self.delete(number)
    }

    fn delete(&self, number: u64) -> io::Result<()> {
        match fs::remove_file(self.path(number)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let mut state = lock(&self.state);
        state.files.remove(&number);
        state.end_max = state.files.values().map(|file| file.end).max().unwrap_or(0);
        drop(state);
        sync_dir(&self.dir)
    }

    /// Replaces a file by one entry with its rows from `offset` on.
    fn rewrite(&self, number: u64, offset: u64) -> io::Result<()> {
        let Some((header, entry)) = self.merge_from(number, offset) else { return self.drop_damaged(number) };
        let header = Header { start: header.start.at(offset), ..header };
        let mut bytes = file::encode_header(&header);
        entry.encode(&mut bytes)?;
        durable::replace(&self.path(number), &bytes, durable::SHARED)?;
        let summary = Summary { header, end: entry.end, entries: 1, bytes: bytes.len() as u64, is_synced: true };
        lock(&self.state).files.insert(number, summary);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let mut numbers = Vec::new();
        for (number, file) in &mut self.state()?.files {
            if !std::mem::replace(&mut file.is_synced, true) {
                numbers.push(*number);
            }
        }
        if numbers.is_empty() {
            return Ok(());
        }
        let sync_all = || {
            // A replay does not decode the bad messages again.
            self.dir.parent().map_or(Ok(()), dead_letters::sync)?;
            numbers.iter().try_for_each(|number| File::open(self.path(*number))?.sync_data())?;
            // The folders up to the table's may all be new. Syncing one that has not changed costs no I/O.
            self.dir.ancestors().take(5).try_for_each(sync_dir)
        };
        sync_all().inspect_err(|_| lock(&self.state).sync_failed = true)
    }
}

fn start_of(segment: &OpenSegment) -> ReadOffset {
    ReadOffset::new(segment.sequence, segment.start.offset, segment.created_ms, segment.start.offset)
}
