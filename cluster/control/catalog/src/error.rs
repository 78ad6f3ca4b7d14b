//! What can go wrong between a proposal and its place in the log.

use std::collections::BTreeSet;
use std::io;
use std::sync::Mutex;

use cluster_types::sync::lock;
use serde::{Deserialize, Deserializer};

use crate::command::Rejection;

pub type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The command does not fit the state. Nothing was logged and nothing changed.
    #[error("{0}")]
    Rejected(#[from] Rejection),

    /// A read or write of the store failed.
    #[error("cannot {action} `{file}` of the catalog")]
    Io {
        action: &'static str,
        file: String,
        #[source]
        source: io::Error,
    },

    /// The store holds bytes that were acknowledged and are not what was written.
    #[error(
        "the catalog is damaged: `{file}` at byte {offset}: {reason}; restore the file or recover from a backup, the node does not start on a part of it"
    )]
    Corrupt { file: String, offset: u64, reason: String },

    /// An earlier write failed; what is on the disk is unknown until the store is opened again.
    #[error("the catalog takes no more changes on this node: {reason}")]
    Poisoned { reason: String },

    /// Nothing was logged, and changes work again as soon as there is space.
    #[error(
        "the disk of the data directory is full; free some space, for example with `gamay table drop` and `gamay table purge`"
    )]
    DiskFull,

    /// The store belongs to another cluster.
    #[error("the directory holds the catalog of cluster {found}, not of {expected}")]
    OtherCluster { found: String, expected: String },

    /// There is no catalog, and none was to be made.
    #[error("there is no catalog here; `gamay start` creates one in an empty data directory")]
    Missing,

    /// Another process has the store open.
    #[error("the catalog is in use by another process ({holder})")]
    Locked { holder: String },

    /// The command is larger than a log entry may be.
    #[error("the command has {bytes} bytes and a log entry takes {limit}; send it in several parts")]
    TooLarge { bytes: usize, limit: usize },

    /// The log leads to another state than it led to when it was written.
    #[error(
        "the log led to another state when it was written: after entry {index} its digest is {found} here and was {logged}; \
         start the version that wrote it, and report this"
    )]
    Diverged { index: u64, found: String, logged: String },

    /// A command in the log is of a type, or has a field, that this version does not know (R-4: it is never skipped).
    #[error(
        "log entry {index} cannot be understood by this version: {reason}; start the version that wrote it, or a newer one"
    )]
    UnknownCommand { index: u64, reason: String },

    /// The request timed out. A proposed command may have been committed, or may still be.
    #[error(
        "no quorum of controllers answered within {seconds} s, so the outcome is unknown; check `gamay cluster status`, \
         and check whether the change was applied before you repeat it"
    )]
    NoQuorum { seconds: u64 },

    /// This node may not do what was requested. Nothing changed.
    #[error("{reason}")]
    Refused { reason: String },

    /// A command that was in flight may still be committed.
    #[error("this node is stopping, so the outcome is unknown; send the request to another controller")]
    Stopped,
}

/// Reads the name in a forwarded [`Rejection::Limit`]. The field is `'static`, so each distinct name is allocated once.
pub(crate) fn limit_name<'de, D: Deserializer<'de>>(deserializer: D) -> Result<&'static str, D::Error> {
    const NAMES_MAX: usize = 256;
    static NAMES: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    let name = String::deserialize(deserializer)?;
    let mut names = lock(&NAMES);
    if let Some(known) = names.get(name.as_str()) {
        return Ok(known);
    }
    if names.len() == NAMES_MAX || name.len() > crate::apply::NAME_BYTES_MAX {
        return Err(serde::de::Error::custom("too many or too long names of limits"));
    }
    let name = &*name.leak();
    names.insert(name);
    Ok(name)
}

impl Error {
    pub fn io(action: &'static str, file: &str, source: io::Error) -> Error {
        Error::Io { action, file: file.to_owned(), source }
    }

    pub fn corrupt(file: &str, offset: u64, reason: impl Into<String>) -> Error {
        Error::Corrupt { file: file.to_owned(), offset, reason: reason.into() }
    }

    /// The error with its sources in one line.
    pub fn chain(&self) -> String {
        let mut text = self.to_string();
        let mut source = std::error::Error::source(self);
        while let Some(cause) = source {
            text = format!("{text}: {cause}");
            source = cause.source();
        }
        text
    }
}
