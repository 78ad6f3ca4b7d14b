//! What servers and brokers share: which segments serve a table.

#![forbid(unsafe_code)]

mod served;
mod source;
mod suspects;

pub use served::{ServedTable, ServedTables, Unavailable};
pub use source::SegmentSource;
pub use suspects::Suspects;
