//! The node: one process with the roles of controller, broker and server, and the CLI that starts and uses it.
//!
//! ```text
//!   main -> cli -> node (the story of a start) -> roles
//!
//!   HTTP ── net ── api ──┬── controller ── catalog (what there is)      deepstore (segment files)
//!                        ├── broker ────── sql (plan, reduce) ── server ── shards (scan)
//!   PostgreSQL, Flight SQL ── doors ─┘
//! ```
//!
//! **Invariant:** handlers in [`api`] decide nothing; [`controller`] is the only writer of the catalog; a query sees one
//! [`server::view::View`] from its first step to its last (R-9).

#![forbid(unsafe_code)]

pub mod cli;
mod hardware;
pub mod node;
pub mod options;
mod ports;
mod preflight;
mod reexports;
mod roles;
pub mod runtimes;

pub use reexports::*;
