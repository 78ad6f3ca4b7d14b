//! Seeded mutation fuzzing of Gamay's own parsers. Each test is one target; `make fuzz` runs them for longer.

#![cfg(test)]

#[allow(dead_code, reason = "the fault injection is for other tests")]
#[path = "../../../control/catalog/tests/it/faulty_disk.rs"]
mod faulty_disk;
mod files;
mod mutate;
mod pinot;
mod raft_log;
mod runner;
mod sql;
mod star_tree;
#[allow(dead_code, reason = "only its frame header is parsed without a connection")]
#[path = "../../../control/transport/src/wire.rs"]
mod transport;
mod wire;
