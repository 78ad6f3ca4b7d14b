//! Looks for new stream partitions while this node is the Raft leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster_base::tasks::report_join;
use cluster_routing::partitions::{PartitionStatus, fetch_statuses};
use cluster_types::{NodeId, TableIncarnation, TableType, error_chain};
use tokio::task::JoinHandle;

use super::Coordinator;
use crate::settings::Settings;

const STEP_INTERVAL: Duration = Duration::from_millis(250);
/// Lookups that run at once. One that waits for an unreachable stream delays no other table.
const LOOKUPS_MAX: usize = 16;

impl Coordinator {
    /// What the live consumers of one table, or of all, say now.
    pub async fn partition_statuses(&self, table: Option<TableIncarnation>) -> Vec<(NodeId, PartitionStatus)> {
        fetch_statuses(&self.link, &self.observed(), table).await
    }

    pub(super) async fn watch_streams(self: &Arc<Self>) {
        let mut last_lookups: BTreeMap<TableIncarnation, Instant> = BTreeMap::new();
        let mut running: BTreeMap<TableIncarnation, JoinHandle<()>> = BTreeMap::new();
        loop {
            tokio::time::sleep(STEP_INTERVAL).await;
            if !self.catalog.is_leader() {
                continue;
            }
            let state = self.state();
            let period = Duration::from_millis(Settings::of(state.configs()).partition_discovery_ms);
            for (_, lookup) in running.extract_if(.., |_, lookup| lookup.is_finished()).collect::<Vec<_>>() {
                report_join("partition-discovery", lookup.await);
            }
            last_lookups.retain(|table, _| state.table(*table).is_some());
            let mut due: Vec<_> = state
                .tables()
                .filter(|table| table.table_type() == TableType::Realtime && table.stream().pause().is_none())
                .map(|table| (*last_lookups.entry(table.incarnation).or_insert_with(Instant::now), table.clone()))
                .filter(|(last, table)| last.elapsed() >= period && !running.contains_key(&table.incarnation))
                .collect();
            due.sort_by_key(|(last, _)| *last);
            for (_, table) in due.into_iter().take(LOOKUPS_MAX - running.len()) {
                let (this, id) = (self.clone(), table.incarnation);
                let lookup = move || {
                    if let Err(error) = this.controller.discover_partitions(&table) {
                        tracing::warn!(table = %table.name, error = %error_chain(&error), "cannot look for new partitions");
                    }
                };
                last_lookups.insert(id, Instant::now());
                running.insert(id, tokio::task::spawn_blocking(lookup));
            }
        }
    }
}
