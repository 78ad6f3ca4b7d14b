//! Follows the consumers of real-time tables, and uploads the segments that they committed during a deep-store outage.

use super::{Distribution, FILES_TIMEOUT};
use cluster_base::blocking::block_on;
use cluster_catalog::realtime::RealtimeChange;
use cluster_catalog::{Body, Command, Segment};
use cluster_deepstore::{Expected, SharedStore};
use cluster_routing::observed::Observed;
use cluster_routing::partitions::Freshness;
use cluster_types::TableIncarnation;
use std::io;
use std::sync::Arc;
use std::time::Duration;

const UPLOAD_INTERVAL: Duration = Duration::from_secs(3);

impl Distribution {
    /// Waits until queries can read every partition that has a live server.
    pub(crate) fn await_consumers(&self, table: TableIncarnation) {
        let readable = |observed: &Arc<Observed>| {
            let state = self.catalog.snapshot();
            state.table(table).into_iter().flat_map(|table| table.stream().partitions()).all(|partition| {
                let live = state.consumers(table, partition.id).iter().filter_map(|node| observed.servers.get(node));
                let best = live.map(|report| report.freshness(table, partition.id).unwrap_or(Freshness::Loading)).min();
                best != Some(Freshness::Loading)
            })
        };
        let mut observed = self.observed.clone();
        let wait = async { tokio::time::timeout(FILES_TIMEOUT, observed.wait_for(readable)).await.is_ok() };
        if !block_on(wait) {
            tracing::warn!("stream partitions are still loading; results are flagged as partial until then");
        }
    }

    /// Runs on every server. Never returns.
    pub async fn upload_consumed(self: Arc<Self>) {
        loop {
            tokio::time::sleep(UPLOAD_INTERVAL).await;
            if let Err(error) = self.upload_pending().await {
                tracing::warn!(%error, "committed segments are not in the deep store yet; will retry");
            }
        }
    }

    async fn upload_pending(&self) -> io::Result<()> {
        let (state, node) = (self.catalog.snapshot(), self.link.local());
        if state.tables().all(|table| table.stream().local_only().next().is_none()) {
            return Ok(());
        }
        let Some(store) = self.objects.shared()? else { return Ok(()) };
        let mut pending = Vec::new();
        for table in state.tables() {
            let is_up = |id: &&_| state.topology().node(**id).is_some_and(|server| server.up);
            let is_first = |at: &_| state.topology().replicas(table.incarnation, *at).iter().find(is_up) == Some(&node);
            let own = table.stream().local_only().filter(is_first).filter_map(|at| table.segment_by_ordinal(at));
            pending.extend(own.map(|segment| (table.incarnation, segment.clone())));
        }
        for (table, segment) in pending {
            if self.upload_verified(&store, &segment).await? {
                let (catalog, ordinal) = (self.catalog.clone(), segment.ordinal);
                let body = Body::Realtime(RealtimeChange::Uploaded { table, ordinal, node });
                let propose = move || catalog.propose(Command::new(catalog.operation(), body));
                tokio::task::spawn_blocking(propose).await?.map_err(io::Error::other)?;
            }
        }
        Ok(())
    }

    /// Whether the store has the file afterwards.
    async fn upload_verified(&self, store: &SharedStore, segment: &Arc<Segment>) -> io::Result<bool> {
        if store.length(&segment.key).await? == Some(segment.bytes) {
            return Ok(true);
        }
        let path = self.objects.local().path(&segment.key).map_err(io::Error::other)?;
        let (file, row) = (path.clone(), segment.clone());
        let verify = move || Expected { digest: &row.digest, bytes: Some(row.bytes) }.verify(&file);
        if let Err(error) = tokio::task::spawn_blocking(verify).await? {
            tracing::warn!(segment = %segment.name, %error, "this server has no good copy to upload yet");
            return Ok(false);
        }
        store.upload(&path, &segment.key).await.map(|()| true)
    }
}
