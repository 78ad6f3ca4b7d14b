//! Why a login or a change to an account failed.

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("login required: send an Authorization header with Basic or Bearer credentials, or set GAMAY_TOKEN")]
    NoCredentials,
    /// Deliberately does not say whether the user exists.
    #[error("wrong user name or password, or the token is unknown, revoked or expired")]
    BadCredentials,
    #[error("too many logins are waiting; try again or use a token")]
    Busy,
    #[error("{0}")]
    Invalid(String),
    #[error("{0} does not exist")]
    NotFound(String),
    #[error("{0}")]
    Conflict(String),
    #[error(transparent)]
    Catalog(#[from] cluster_catalog::Error),
}
