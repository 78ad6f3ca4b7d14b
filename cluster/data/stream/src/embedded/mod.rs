//! The embedded stream: one durable log per table, on the server that the catalog names.
//!
//! Writers and consumers reach the log through the node's link, so a new consumer catches up before the log follows it.

mod client;
mod frame;
mod host;
mod keys;
mod log;
mod protocol;
#[cfg(test)]
mod tests;

pub(crate) use client::LogClient;
pub use host::LogHost;
pub use protocol::{APPEND_BYTES_MAX, Appended, LogError};
