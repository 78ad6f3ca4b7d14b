//! Tests against clusters of real processes.

mod playground;
mod storage;
