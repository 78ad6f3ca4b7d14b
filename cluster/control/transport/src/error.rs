//! Errors of setting up the transport. Calls fail with `RpcError`.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    #[error("cannot access {}", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("cannot listen on UDP {address} ({plane} plane); stop the process that uses it or choose another port")]
    Bind { plane: &'static str, address: SocketAddr, source: io::Error },
    #[error("invalid certificate or key: {0}")]
    Certificate(String),
    #[error("the join token is incomplete or damaged; copy the whole output of `gamay cluster token`")]
    Token,
    #[error("no controller provided a certificate or key")]
    Renewal(#[source] cluster_base::rpc::RpcError),
    /// Trying again will not help.
    #[error("cannot join the cluster: {0}")]
    JoinRefused(String),
    #[error("no controller could admit this node ({0}); check that their UDP control ports are reachable")]
    JoinUnavailable(String),
}

pub(crate) fn invalid(error: impl ToString) -> Error {
    Error::Certificate(error.to_string())
}
