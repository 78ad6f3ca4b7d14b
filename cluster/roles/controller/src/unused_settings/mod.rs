//! Finds settings that are accepted but have no effect.
//!
//! No list of unsupported keys exists. `probe` alters each key of a document and runs the code that reads the document:
//! if the result stays the same, the key has no effect. `table` holds the readers of schemas and table configs.

mod placeholders;
mod probe;
mod table;

pub use probe::find;
pub use table::{TableReaders, of_schema};

use serde::{Deserialize, Serialize};
use std::fmt;

/// A key without effect. Its value is left out, because it may be a secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UnusedSetting {
    /// For example `table config` or `job spec`.
    pub document: String,
    /// A path with dots; `[]` stands for the elements of a list.
    pub key: String,
    pub message: String,
}

impl UnusedSetting {
    fn new(document: &str, key: String) -> UnusedSetting {
        UnusedSetting { document: document.to_owned(), key, message: "has no effect".to_owned() }
    }
}

impl fmt::Display for UnusedSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: `{}` {}", self.document, self.key.escape_debug(), self.message)
    }
}
