//! The stored form of accounts and tokens: JSON in catalog records.

use crate::error::Error;
use crate::user::User;
use cluster_catalog::records::PutRecord;
use cluster_catalog::{Body, CatalogClient, Command, State};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub(crate) trait Stored: Serialize + DeserializeOwned {
    const NAMESPACE: &'static str;

    /// The value and its version. An unreadable record is logged and grants nothing.
    fn get(state: &State, key: &str) -> Option<(Self, u64)> {
        let record = state.record(Self::NAMESPACE, key)?;
        let value = serde_json::from_str(&record.value);
        let value = value.inspect_err(|_| tracing::error!(namespace = Self::NAMESPACE, key, "unreadable record"));
        Some((value.ok()?, record.version))
    }

    fn all(state: &State) -> impl DoubleEndedIterator<Item = (&str, Self)> {
        state.records(Self::NAMESPACE).filter_map(|(key, _)| Some((key, Self::get(state, key)?.0)))
    }

    fn put(&self, catalog: &dyn CatalogClient, key: &str, if_version: Option<u64>) -> Result<(), Error> {
        let value = serde_json::to_string(self).expect("records have only string keys");
        write(catalog, Self::NAMESPACE, key, Some(value), if_version)
    }

    fn delete(catalog: &dyn CatalogClient, key: &str) -> Result<(), Error> {
        write(catalog, Self::NAMESPACE, key, None, None)
    }
}

fn write(
    catalog: &dyn CatalogClient,
    namespace: &str,
    key: &str,
    value: Option<String>,
    if_version: Option<u64>,
) -> Result<(), Error> {
    let record = PutRecord { namespace: namespace.to_owned(), key: key.to_owned(), value, if_version };
    catalog.propose(Command::new(catalog.operation(), Body::PutRecord(record)))?;
    Ok(())
}

/// Keyed by account name.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Account {
    /// Random, so that a new account of the same name inherits no token.
    pub id: String,
    pub user: User,
    pub password_hash: String,
}

impl Stored for Account {
    const NAMESPACE: &'static str = "auth.users";
}

/// Keyed by [`Token::id`].
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Token {
    pub digest: String,
    pub account: String,
    pub account_id: String,
    pub description: String,
    pub created_ms: u64,
    pub expires_ms: Option<u64>,
}

impl Stored for Token {
    const NAMESPACE: &'static str = "auth.tokens";
}

impl Token {
    pub(crate) fn id(digest: &str) -> &str {
        &digest[..16]
    }

    pub(crate) fn is_live(&self) -> bool {
        self.expires_ms.is_none_or(|expiry| now_ms() < expiry)
    }

    /// The account and its version, unless the token has expired or outlived it.
    pub(crate) fn owner(&self, state: &State) -> Option<(Account, u64)> {
        Account::get(state, &self.account).filter(|(account, _)| self.is_live() && account.id == self.account_id)
    }
}

pub(crate) fn now_ms() -> u64 {
    cluster_types::clock::now_ms() as u64
}
