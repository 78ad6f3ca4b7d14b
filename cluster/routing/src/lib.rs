//! Which servers hold which segments, and which of them a query uses.

#![forbid(unsafe_code)]

pub mod observed;
