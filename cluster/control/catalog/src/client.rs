//! How a role reads and changes the catalog, wherever its log is.

use std::sync::Arc;

use cluster_types::OperationId;

use crate::{Command, Outcome, Result, State};

/// A command's place in the log and what it did.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    pub index: u64,
    pub outcome: Outcome,
}

/// What opening found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Recovery {
    /// The index of the snapshot that was read; 0 for none.
    pub snapshot_index: u64,
    /// Entries of the log that were applied after it.
    pub replayed: u64,
    /// What an operator should know, one line each.
    pub notes: Vec<String>,
}

/// Access to the catalog. `propose` and `barrier` block.
pub trait CatalogClient: Send + Sync {
    /// The latest state that this process has applied.
    fn snapshot(&self) -> Arc<State>;

    /// A new operation id. Proposing twice under one id applies the command once.
    fn operation(&self) -> OperationId;

    /// Returns once the command is durable and `snapshot` includes it.
    fn propose(&self, command: Command) -> Result<Applied>;

    /// Returns once `snapshot` includes every command committed before the call.
    fn barrier(&self) -> Result<()>;

    /// Asks for the state at `index` soon. A partial copy otherwise learns late of changes that do not concern it.
    fn request_index(&self, _index: u64) {}
}
