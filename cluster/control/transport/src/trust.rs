//! Which certificate authorities the nodes of a cluster trust.

use crate::authority::{fingerprint, parse};
use crate::error::Error;
use serde::{Deserialize, Serialize};

/// CA certificates are in PEM. A rotation moves the new one from `next` to `current`, and then drops `previous`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrustPolicy {
    /// Grows with each change, so that replaying an old catalog undoes nothing. 0 until the first rotation.
    pub version: u64,
    /// Signs node certificates.
    pub current: String,
    pub next: Option<String>,
    pub previous: Option<String>,
    /// Node certificates issued before this Unix time are replaced.
    pub renew_before: u64,
}

impl TrustPolicy {
    pub(crate) fn authorities(&self) -> impl Iterator<Item = &str> {
        [&self.current].into_iter().chain(&self.next).chain(&self.previous).map(String::as_str)
    }

    /// What clients must trust.
    pub fn bundle(&self) -> String {
        self.authorities().collect()
    }

    pub(crate) fn fingerprints(&self) -> Result<Vec<String>, Error> {
        self.authorities().map(|pem| Ok(fingerprint(&parse(pem)?))).collect()
    }
}
