//! Tests of the whole node: the real binary, real ports, real files.

mod aggregates;
mod answers;
mod bad_input;
mod cancel;
mod cli;
mod console;
mod contract;
mod controller;
mod crash;
mod cursors;
mod data_safety;
mod docs;
mod harness;
mod ingest;
mod ingestion_config;
mod lifecycle;
mod rest;
mod slt;
mod sources;
mod spill;
mod system_tables;
