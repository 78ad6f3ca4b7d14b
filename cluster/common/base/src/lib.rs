//! Process infrastructure that every role uses: the data directory, TCP listeners, metrics, task supervision and crash
//! injection.

#![forbid(unsafe_code)]

pub mod blocking;
pub mod crash_point;
pub mod data_dir;
pub mod durable;
pub mod gauges;
pub mod invariants;
pub mod metrics;
pub mod net;
mod ownership;
pub mod rpc;
pub mod secret_file;
pub mod tasks;
pub mod vitals;
