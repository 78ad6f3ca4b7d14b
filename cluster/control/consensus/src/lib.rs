//! The catalog, replicated with Raft.
//!
//! [`protocol::Core`] holds all logic and has no clock, thread or socket; it reaches files only through the catalog's
//! `Disk` trait. [`ReplicatedCatalog`] runs it on a thread over a `Link`, and the simulator runs it under faults.

#![forbid(unsafe_code)]

mod backend;
mod driver;
mod membership;
mod network;
pub mod protocol;
mod replicated;
mod store;
mod subscription;

pub use protocol::{Mode, Status};
pub use replicated::ReplicatedCatalog;
pub use store::{Salvaged, create_with_state, replay, salvage};
pub use subscription::Heartbeats;
