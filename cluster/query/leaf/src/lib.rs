//! What servers and brokers share: which segments serve a table, and the protocol that runs leaf plans on them.

#![forbid(unsafe_code)]

pub mod counters;
pub mod dead_letters;
pub mod deleted_rows;
mod legacy;
pub mod metadata;
pub mod protocol;
pub mod ranking;
mod served;
mod source;
pub mod user_memory;
pub mod virtual_columns;

pub use legacy::{ServedTables, Suspects};
pub use served::{ServedTable, Unavailable};
pub use source::{SegmentSource, StreamSource};
