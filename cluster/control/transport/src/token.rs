//! The join token: where the controllers are, how to recognise them, and a secret that they accept once.

use crate::authority::{Authority, fingerprint, random};
use crate::error::Error;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use cluster_base::rpc::to_json;
use cluster_types::NodeId;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

const PREFIX: &str = "gamay-join-1.";

/// 192 random bits.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinSecret(String);

impl JoinSecret {
    /// What the catalog stores in place of the secret.
    pub fn digest(&self) -> String {
        fingerprint(self.0.as_bytes())
    }
}

impl fmt::Debug for JoinSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("*****")
    }
}

/// `Display` writes the token with its secret; `Debug` hides it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinToken {
    pub(crate) controllers: Vec<(NodeId, SocketAddr)>,
    pub(crate) ca_fingerprint: String,
    secret: JoinSecret,
}

impl JoinToken {
    /// A token with a new secret. `controllers` lists control-plane addresses.
    pub fn generate(authority: &Authority, controllers: Vec<(NodeId, SocketAddr)>) -> JoinToken {
        let secret = JoinSecret(BASE64_URL_SAFE_NO_PAD.encode(random::<24>()));
        JoinToken { controllers, ca_fingerprint: authority.fingerprint().to_owned(), secret }
    }

    pub fn secret(&self) -> &JoinSecret {
        &self.secret
    }
}

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fields = to_json(&(&self.controllers, &self.ca_fingerprint, &self.secret));
        write!(f, "{PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(fields))
    }
}

impl FromStr for JoinToken {
    type Err = Error;

    fn from_str(token: &str) -> Result<JoinToken, Error> {
        let encoded = token.trim().strip_prefix(PREFIX).ok_or(Error::Token)?;
        let fields = BASE64_URL_SAFE_NO_PAD.decode(encoded).map_err(|_| Error::Token)?;
        let (controllers, ca_fingerprint, secret) = serde_json::from_slice(&fields).map_err(|_| Error::Token)?;
        Ok(JoinToken { controllers, ca_fingerprint, secret })
    }
}
