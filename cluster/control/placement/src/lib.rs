//! Decides which servers hold which segments. Pure functions of the catalog state: no clock, I/O or randomness.
//!
//! In order of priority: replicas of a segment never share a host, they spread over as many zones as possible, and
//! servers get segments in proportion to their weights.

#![forbid(unsafe_code)]

pub mod explain;
pub mod health;
mod invariants;
mod mirrors;
mod picker;
mod plan;
mod policy;
pub mod pools;
pub mod rebalance;
mod replicas;
mod slots;
pub mod tenants;
pub mod tiers;

pub use invariants::Violation;
pub use plan::{Plan, Repair, plan_table};
pub use policy::{Policy, ReplicaGroups, Strategy};

use cluster_types::{Generation, NodeId, SegmentOrdinal, TableIncarnation};

/// Whether a live server has loaded a segment generation.
pub type IsLoaded<'a> = &'a dyn Fn(NodeId, TableIncarnation, SegmentOrdinal, Generation) -> bool;
