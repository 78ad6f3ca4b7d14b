//! Looks after the deep store: probes a shared one, and repairs the default one.
//!
//! Without a shared deep store, some controller keeps a copy of each loaded segment. When a controller leaves or is
//! lost, the others copy what it held from the servers.

use super::Distribution;
use crate::settings::Settings;
use crate::{Controller, Error, Result};
use cluster_base::blocking::block_on;
use cluster_base::rpc::{Link, Method, RpcError};
use cluster_catalog::{Segment, State};
use cluster_deepstore::{DeepStore, shared_store_url};
use cluster_types::{NodeId, NodeRole, Plane, Roles, TableIncarnation, feature_level};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

static MISSING: Method = Method { name: "object.missing", plane: Plane::Bulk, callers: Roles::CONTROLLER };

const KEYS_PER_CALL: usize = 1_000;
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
const PROBE_INTERVAL: Duration = Duration::from_secs(3);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// No object has this key. Only the response matters.
const PROBE_KEY: &str = "catalog/probe";

pub(super) fn serve(link: &Arc<dyn Link>, store: DeepStore) {
    link.serve_json(&MISSING, move |_, mut keys: Vec<String>| {
        let store = store.clone();
        let search = tokio::task::spawn_blocking(move || {
            keys.retain(|key| !has(&store, key));
            keys
        });
        async { search.await.map_err(|error| RpcError::Failed(error.to_string())) }
    });
}

fn has(store: &DeepStore, key: &str) -> bool {
    store.path(key).is_ok_and(|path| path.exists())
}

/// The controllers whose copies count. `None` if there is nothing to repair, or while one of them may still return.
pub(crate) fn holders(state: &State, now_ms: i64) -> Option<Vec<NodeId>> {
    let (topology, delay_ms) = (state.topology(), Settings::of(state.configs()).repair_delay_ms);
    let staying = topology.nodes_with(NodeRole::Controller).filter(|node| !topology.is_retiring(node.id));
    let (up, down): (Vec<_>, Vec<_>) = staying.partition(|node| node.up);
    let is_lost = |id, since_ms: i64| !topology.is_claimed(id) && (now_ms - since_ms).max(0) as u64 >= delay_ms;
    let applies = shared_store_url(state).is_none()
        && topology.nodes().len() > 1
        && state.feature_level() >= feature_level::SEGMENT_REPLACEMENT
        && down.iter().all(|node| is_lost(node.id, node.since_ms));
    applies.then(|| up.iter().map(|node| node.id).collect())
}

impl Distribution {
    /// On a controller: reports to its health whether the shared deep store responds. Never returns.
    pub async fn probe_deep_store(self: Arc<Self>) {
        loop {
            let probe = async {
                let Some(store) = self.objects.shared()? else { return Ok(()) };
                tokio::time::timeout(PROBE_TIMEOUT, store.length(PROBE_KEY)).await??;
                std::io::Result::Ok(())
            };
            let error = probe.await.err().map(|error| error.to_string());
            if let Some(health) = self.health.get() {
                health.set_deep_store_error(error);
            }
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
    }
}

impl Controller {
    /// Copies this controller's share of the segments that none of `holders` has. Returns their number. Blocks.
    pub(crate) fn repair_deep_store(&self, holders: &[NodeId]) -> Result<usize> {
        let (cluster, state) = (self.replacing_cluster()?, self.state());
        let local = cluster.link.local();
        let Some(share) = holders.iter().position(|node| *node == local) else { return Ok(0) };
        let mut absent = Vec::new();
        for table in state.tables() {
            let is_own = |segment: &Segment| {
                (table.incarnation.0 + u64::from(segment.ordinal.0)) as usize % holders.len() == share
            };
            // A segment of a stream never had a copy on a controller.
            let loaded = table.segments().filter(|segment| table.stream().offsets(segment.ordinal).is_none());
            let own = loaded.filter(|segment| is_own(segment) && !has(self.deep_store(), &segment.key));
            absent.extend(own.map(|segment| (table.incarnation, segment)));
        }
        let (mut copied, mut failure) = (0, None);
        for batch in absent.chunks(KEYS_PER_CALL) {
            let mut keys: BTreeSet<String> = batch.iter().map(|(_, segment)| segment.key.to_string()).collect();
            for other in holders.iter().filter(|node| **node != local) {
                keys = match block_on(cluster.link.call_json(*other, &MISSING, &keys, CALL_TIMEOUT)) {
                    Ok(missing) => missing,
                    // Repair waits until every controller is upgraded.
                    Err(error) if error.is_unknown_method() => return Ok(copied),
                    Err(error) => return Err(Error::Busy(format!("cannot list the copies of node {other}: {error}"))),
                };
            }
            for (table, segment) in batch.iter().filter(|(_, segment)| keys.contains(&*segment.key)) {
                match self.copy_to_deep_store(*table, segment, local) {
                    Ok(done) => copied += usize::from(done),
                    Err(error) => failure = Some(error),
                }
            }
        }
        failure.map_or(Ok(copied), Err)
    }

    fn copy_to_deep_store(&self, table: TableIncarnation, segment: &Segment, local: NodeId) -> Result<bool> {
        let is_visible = || {
            let state = self.state();
            state.table(table).and_then(|table| table.segment(&segment.name)).is_some_and(|now| now.key == segment.key)
        };
        // This node's server downloads the file itself.
        let is_replica = self.state().topology().replicas(table, segment.ordinal).contains(&local);
        if is_replica || !is_visible() || !self.restore_to_deep_store(segment, false)? {
            return Ok(false);
        }
        // A purge may have passed this node meanwhile.
        if !is_visible() {
            self.deep_store().delete(&segment.key)?;
        }
        Ok(true)
    }
}
