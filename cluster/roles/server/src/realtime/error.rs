//! Why a partition's consumer or committer has to start over.

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    /// The rows in memory contradict the catalog. Expected after an offset reset or a config change.
    #[error("{0}")]
    Outdated(&'static str),
    /// The key index must be built again, but the last view is still right.
    #[error("a DELETE removed primary keys, or their settings changed")]
    KeysChanged,
    #[error("segment {0} of the partition is not loaded")]
    NotLoaded(u64),
    #[error("invariant violated: {0}; restart the server and report this")]
    Invariant(String),
    #[error(transparent)]
    Config(#[from] cluster_types::Error),
    #[error(transparent)]
    Catalog(#[from] cluster_catalog::Error),
    #[error(transparent)]
    Store(#[from] cluster_deepstore::Error),
    #[error(transparent)]
    Build(#[from] cluster_ingest::Error),
    #[error(transparent)]
    Format(#[from] segfmt::Error),
    #[error(transparent)]
    Shard(#[from] shard::Error),
    #[error(transparent)]
    Plan(#[from] shard_plan::Error),
    #[error(transparent)]
    Arrow(#[from] arrow_schema::ArrowError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

pub(super) type Result<T, E = Error> = std::result::Result<T, E>;
