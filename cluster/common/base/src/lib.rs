//! Process infrastructure that every role uses: the data directory, TCP listeners, metrics and crash injection.

#![forbid(unsafe_code)]

pub mod crash_point;
pub mod data_dir;
pub mod gauges;
pub mod metrics;
pub mod net;
mod ownership;
pub mod rpc;
pub mod secret_file;
pub mod vitals;
