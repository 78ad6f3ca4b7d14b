//! How a role reads and changes the catalog, wherever its log is.

use std::sync::Arc;

use cluster_types::OperationId;

use crate::{Applied, Catalog, Command, Result, State};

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
}

impl CatalogClient for Catalog {
    fn snapshot(&self) -> Arc<State> {
        Catalog::snapshot(self)
    }

    fn operation(&self) -> OperationId {
        Catalog::operation(self)
    }

    fn propose(&self, command: Command) -> Result<Applied> {
        Catalog::propose(self, command)
    }

    fn barrier(&self) -> Result<()> {
        // Fails after a failed write, when the log may hold more than the state.
        self.raise_floor()
    }
}
