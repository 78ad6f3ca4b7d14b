//! What the embedded streams lose with a set of nodes.

use cluster_catalog::{State, Table};
use cluster_types::NodeId;

/// The names of the tables whose log has no in-sync copy on another member. Their uncommitted rows would be lost.
pub fn logs_lost_with(state: &State, is_removed: &dyn Fn(NodeId) -> bool) -> Vec<String> {
    let is_lost = |table: &Table| {
        let Some(log) = table.stream().log() else { return false };
        let mut copies = state.log_followers(table.incarnation).nodes;
        copies.push(log.host);
        copies.retain(|id| state.topology().node(*id).is_some());
        !copies.is_empty() && copies.into_iter().all(is_removed)
    };
    state.tables().filter(|table| is_lost(table)).map(|table| table.name.to_string()).collect()
}
