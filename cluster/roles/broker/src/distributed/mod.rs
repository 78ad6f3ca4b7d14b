//! Queries over many servers.
//!
//! ```text
//!   catalog + reports ─▶ view (service) ─▶ prune ─▶ route (table) ─▶ scatter with failover ─▶ merge (gather, top_n)
//! ```

mod batcher;
mod buffer;
mod call;
mod changes;
mod cluster;
mod connectors;
mod dead_letters;
mod gather;
mod inspect;
mod joins;
mod key_filters;
mod key_pruning;
mod metadata;
mod peers;
mod prune;
mod realtime;
mod remote_plan;
mod runner;
mod scatter;
#[cfg(test)]
mod scatter_tests;
mod seen_offsets;
mod segment_scan;
mod service;
mod table;
mod table_reports;
mod threshold;
mod top_n;
#[cfg(test)]
mod view_tests;

pub use connectors::{CONNECTOR_ROUTING, NULLS_AS_DEFAULTS, ScanBatch, has_connector_routing};
pub(crate) use connectors::{MissingBoundaries, Tickets};
pub use inspect::{ServerRoutingStats, TableRoute};
pub(crate) use joins::{execute, sessions_max as join_sessions_max};
pub(crate) use metadata::RemoteRows;
pub use peers::QueryId;
pub(crate) use runner::runner;
pub use segment_scan::RowFilter;
pub use service::ClusterLeaves;
pub(crate) use table::ClusterView;
pub use table::RoutingSettings;
