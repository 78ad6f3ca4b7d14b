//! What a node must know of a user to count the user's resources. Brokers send it to the servers.

use serde::{Deserialize, Serialize};
use std::sync::Arc;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Wire", into = "Wire")]
#[non_exhaustive]
pub struct Requester {
    pub account: Arc<str>,
    pub is_admin: bool,
    /// Of all the user's queries on one node.
    pub memory_bytes: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Wire {
    account: String,
    is_admin: bool,
    memory_bytes: u64,
}

impl From<Wire> for Requester {
    fn from(Wire { account, is_admin, memory_bytes }: Wire) -> Requester {
        Requester { account: account.into(), is_admin, memory_bytes }
    }
}

impl From<Requester> for Wire {
    fn from(Requester { account, is_admin, memory_bytes }: Requester) -> Wire {
        Wire { account: account.to_string(), is_admin, memory_bytes }
    }
}

impl AsRef<Requester> for Requester {
    fn as_ref(&self) -> &Requester {
        self
    }
}
