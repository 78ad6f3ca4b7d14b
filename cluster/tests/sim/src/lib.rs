//! A deterministic simulation of a cluster under network, disk and clock faults. It consists only of tests.
//!
//! `cluster` runs the shipped consensus core of every node in virtual time. On top of it, `controller`, `server` and
//! `broker` stand in for the async drivers around the shipped supervisor, placement, publish rule, reconciler and
//! router. `history` and `invariants` judge the results from the true state of all disks.

#![cfg(test)]

mod broker;
mod cluster;
mod commit;
mod controller;
mod disk;
mod faults;
mod history;
mod invariants;
mod migration;
mod network;
mod node;
mod rebalance;
mod scenario;
mod seeds;
mod server;
mod timing;
mod trace;
mod world;
