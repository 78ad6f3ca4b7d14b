//! The catalog: what tables, schemas and segments a cluster has.
//!
//! ```text
//!   propose(Command) -> log (append, fsync) -> State::apply -> publish -> snapshot(): Arc<State>
//! ```
//!
//! [`state`], [`command`] and [`apply`] are a pure state machine: no file, clock, thread or random number, so that the same
//! log gives the same state on every node and for years (R-4). [`log::Disk`] is the seam to the files (R-3).
//! `cluster-consensus` replicates the commands behind [`CatalogClient`]; [`legacy`] is the released catalog of one voter.
//!
//! Rules kept here: names at the edge and numbers inside (R-1), one version a table (R-9), nothing goes because it is absent
//! (R-10): a file may be deleted only for a [`state::Tombstone`] that is older than its window.

#![forbid(unsafe_code)]

pub mod apply;
mod check;
mod client;
pub mod command;
pub mod deleted_rows;
pub mod deletion;
pub mod epoch;
mod error;
mod history;
pub mod jobs;
pub mod legacy;
pub mod log;
pub mod partial;
mod push_times;
pub mod realtime;
pub mod records;
pub mod replacement;
pub mod snapshot;
pub mod state;
pub mod topology;

pub use client::{Applied, CatalogClient, Recovery};
pub use command::{Body, Command, NewSegment, Outcome, PushMode, Rejection, SegmentPartition};
pub use error::{Error, Result};
pub use history::LogPosition;
pub use legacy::{Catalog, ClusterInit, Options, Subscription};
pub use state::{Segment, State, Table, Tombstone};
