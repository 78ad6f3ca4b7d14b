//! Tests against clusters of real processes.

mod joining;
mod lead_controllers;
mod placement;
mod playground;
mod quic;
mod routing;
mod sql;
mod storage;
