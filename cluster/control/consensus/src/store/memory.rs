//! The entries since the last compaction, from which raft-rs reads.

use raft::eraftpb::{self, Entry, EntryType, SnapshotMetadata};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};

use super::Snapshot;

/// Counted for each entry on top of its data.
const ENTRY_OVERHEAD_BYTES: u64 = 32;

pub fn holds_command(entry: &Entry) -> bool {
    entry.entry_type == EntryType::EntryNormal as i32 && !entry.data.is_empty()
}

pub struct MemoryLog {
    /// What raft-rs starts from; not kept current afterwards.
    pub initial: RaftState,
    base_index: u64,
    base_term: u64,
    entries: Vec<Entry>,
}

impl MemoryLog {
    pub fn after(snapshot: &Snapshot) -> MemoryLog {
        let mut initial = RaftState { conf_state: snapshot.members.clone(), ..RaftState::default() };
        initial.hard_state.commit = snapshot.index;
        MemoryLog { initial, base_index: snapshot.index, base_term: snapshot.term, entries: Vec::new() }
    }

    pub fn last(&self) -> u64 {
        self.base_index + self.entries.len() as u64
    }

    pub fn contains(&self, index: u64, term: u64) -> bool {
        self.term(index) == Ok(term)
    }

    /// `index` must be in the log, or be its base.
    pub fn entries_after(&self, index: u64) -> &[Entry] {
        &self.entries[(index - self.base_index) as usize..]
    }

    /// The last `count` commands up to entry `index`, or `None` if some have been compacted.
    pub fn last_commands(&self, index: u64, count: usize) -> Option<Vec<Vec<u8>>> {
        let commands = self.entries.iter().rev().filter(|entry| entry.index <= index && holds_command(entry));
        let found: Vec<_> = commands.take(count).collect();
        (found.len() == count).then(|| found.iter().rev().map(|entry| entry.data.clone()).collect())
    }

    /// Whether `entries` leave no gap, and the log then reaches its commit index.
    pub fn can_append(&self, entries: &[Entry], commit: u64) -> bool {
        let first = entries.first().map_or(self.last() + 1, |entry| entry.index);
        (self.base_index + 1..=self.last() + 1).contains(&first)
            && entries.iter().zip(first..).all(|(entry, index)| entry.index == index)
            && commit.max(self.initial.hard_state.commit) < first + entries.len() as u64
    }

    pub fn append(&mut self, entries: Vec<Entry>) {
        let Some(first) = entries.first() else { return };
        assert!(self.base_index < first.index && first.index <= self.last() + 1, "the log has no gaps");
        self.entries.truncate((first.index - self.base_index - 1) as usize);
        self.entries.extend(entries);
    }

    /// Drops the entries up to `index`.
    pub fn compact(&mut self, index: u64) {
        let Ok(term) = self.term(index) else { return };
        self.entries.drain(..(index - self.base_index) as usize);
        (self.base_index, self.base_term) = (index, term);
    }
}

impl Storage for MemoryLog {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(self.initial.clone())
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.base_index {
            return Err(StorageError::Compacted.into());
        }
        let (limit, mut bytes) = (max_size.into().unwrap_or(u64::MAX), 0);
        let fits = |entry: &&Entry| {
            bytes += (entry.data.len() + entry.context.len()) as u64 + ENTRY_OVERHEAD_BYTES;
            entry.index < high && (entry.index == low || bytes <= limit)
        };
        Ok(self.entries_after(low - 1).iter().take_while(fits).cloned().collect())
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        match index.checked_sub(self.base_index).ok_or(StorageError::Compacted)? {
            0 => Ok(self.base_term),
            distance => Ok(self.entries.get(distance as usize - 1).ok_or(StorageError::Unavailable)?.term),
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.base_index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    /// Only tells the follower that it is too far behind. It pulls the data itself.
    fn snapshot(&self, _request_index: u64, _to: u64) -> raft::Result<eraftpb::Snapshot> {
        let metadata = SnapshotMetadata { conf_state: None, index: self.base_index, term: self.base_term };
        Ok(eraftpb::Snapshot { data: Vec::new(), metadata: Some(metadata) })
    }
}
