//! What servers and brokers share: which segments serve a table.

#![forbid(unsafe_code)]

mod served;

pub use served::{ServedTable, ServedTables, Unavailable};
