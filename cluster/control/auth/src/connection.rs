//! Stream or object store settings that an administrator defines once, so that users need not know their secrets.

use crate::error::Error;
use crate::records::Stored;
use crate::{redact, user};
use cluster_catalog::{CatalogClient, State};
use cluster_types::source_keys::classify;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const NAME_BYTES_MAX: usize = 128;

#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Connection {
    /// The tables that may use it: names, `database.*` or `*`.
    tables: Vec<String>,
    pub settings: BTreeMap<String, String>,
}

impl Stored for Connection {
    const NAMESPACE: &'static str = "auth.connections";
}

impl Connection {
    pub fn named(state: &State, name: &str) -> Option<Connection> {
        Some(Connection::get(state, name)?.0)
    }

    pub fn list(state: &State) -> impl Iterator<Item = (&str, Connection)> {
        Connection::all(state)
    }

    pub fn is_open_to(&self, table: &str) -> bool {
        self.tables.iter().any(|pattern| user::matches(pattern, table))
    }

    /// Checks a connection that is to be saved as `name`.
    pub fn normalized(mut self, name: &str) -> Result<Connection, Error> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_allowed) {
            return Err(Error::Invalid(format!(
                "a connection's name has 1 to {NAME_BYTES_MAX} letters, digits or `_-.`"
            )));
        }
        for (key, value) in &self.settings {
            if classify(key).is_none() {
                return Err(Error::Invalid(format!("`{key}` is not a setting of a stream or of a load task")));
            }
            if value == redact::MASK {
                return Err(Error::Invalid(format!("`{key}` is masked; send its value")));
            }
        }
        self.tables.iter_mut().try_for_each(user::normalize_pattern)?;
        Ok(self)
    }

    /// Blocks.
    pub fn save(&self, catalog: &dyn CatalogClient, name: &str) -> Result<(), Error> {
        self.put(catalog, name, None)
    }

    /// Blocks.
    pub fn remove(catalog: &dyn CatalogClient, name: &str) -> Result<(), Error> {
        Connection::delete(catalog, name)
    }
}
