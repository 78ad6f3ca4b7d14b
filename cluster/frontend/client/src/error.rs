//! Why a request failed.

use crate::protocol::message::Refusal;

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The broker sent an ERROR frame.
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error("the QUIC connection failed")]
    Connection(#[from] std::io::Error),
    #[error("the broker's response is invalid: {0}")]
    Response(String),
}

pub(crate) fn invalid(reason: impl ToString) -> Error {
    Error::Response(reason.to_string())
}
