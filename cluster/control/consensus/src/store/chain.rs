//! The hash chain over the log's commands.
//!
//! An entry's `context` holds the hash of the command before it, so a command's hash identifies the whole log up to it.
//! Earlier versions ignore that field and leave it empty. The chain then starts anew with their commands.

use raft::eraftpb::Entry;
use xxhash_rust::xxh3::Xxh3;

use super::memory::holds_command;

/// The hash of a log's last command. It is empty, meaning unknown, in the snapshots of earlier versions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ChainHash(pub Vec<u8>);

impl ChainHash {
    /// Before the first command of a cluster or recovery epoch.
    pub fn genesis() -> ChainHash {
        ChainHash::of(&[], &[])
    }

    pub fn of(previous: &[u8], command: &[u8]) -> ChainHash {
        let mut hash = Xxh3::new();
        hash.update(previous);
        hash.update(command);
        ChainHash(hash.digest128().to_le_bytes().to_vec())
    }

    /// Whether the first command in `entries` was logged after another command than this one.
    pub fn conflicts_with<'a>(&self, entries: impl IntoIterator<Item = &'a Entry>) -> bool {
        let previous = entries.into_iter().find(|entry| holds_command(entry)).map(|entry| &entry.context);
        previous.is_some_and(|previous| self.differs_from(previous))
    }

    /// An unknown hash differs from none.
    pub fn differs_from(&self, other: &[u8]) -> bool {
        !self.0.is_empty() && !other.is_empty() && self.0 != other
    }
}
