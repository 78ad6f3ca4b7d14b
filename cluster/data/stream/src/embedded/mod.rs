//! The embedded stream: one durable log per table. The catalog names its host, and the table's other consumers follow it.
//!
//! Writers and consumers reach the log through the node's link, so a new consumer catches up before the log follows it.

mod client;
mod follower;
mod frame;
mod host;
mod keys;
mod leader;
mod log;
mod protocol;
#[cfg(test)]
mod tests;

pub(crate) use client::LogClient;
pub use host::LogHost;
pub use protocol::{APPEND_BYTES_MAX, Appended, LogError};
