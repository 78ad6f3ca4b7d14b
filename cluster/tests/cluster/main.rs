//! Tests against clusters of real processes.

mod lead_controllers;
mod placement;
mod playground;
mod routing;
mod sql;
mod storage;
