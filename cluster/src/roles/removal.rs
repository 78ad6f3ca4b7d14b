//! Finds out that this node was removed. It gets no more catalog updates then, and must stop serving its stale copy.

use cluster_base::rpc::{Link, Method, RpcError};
use cluster_catalog::CatalogClient;
use cluster_consensus::ReplicatedCatalog;
use cluster_transport::removal_message;
use cluster_types::{NodeRole, Plane, Roles};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::sync::Arc;
use std::time::Duration;

static PING: Method = Method { name: "node.ping", plane: Plane::Control, callers: Roles::ANY };
const INTERVAL: Duration = Duration::from_secs(1);
pub(crate) const REMOVED: &str = "this node was removed from the cluster; join again with an empty --data-dir";

pub(super) fn serve(link: &Arc<dyn Link>) {
    link.serve_json(&PING, |_, (): ()| async { Ok(()) });
}

/// Believes the first controller that responds. False if none does, because queries need no controller.
pub(super) async fn is_removed(link: &Arc<dyn Link>, catalog: &ReplicatedCatalog) -> bool {
    let (state, own) = (catalog.snapshot(), link.local());
    if state.topology().is_removed(own) {
        return true;
    }
    let others = state.topology().nodes_with(NodeRole::Controller).filter(|node| node.id != own);
    let mut pings: FuturesUnordered<_> = others.map(|node| link.call_json(node.id, &PING, &(), INTERVAL)).collect();
    while let Some(response) = pings.next().await {
        match response {
            Ok(()) => break,
            Err(RpcError::Refused(reason)) if reason.contains(&removal_message(own)) => return true,
            Err(_) => {}
        }
    }
    false
}

/// Returns once the node is removed, or may shut down to be removed.
pub(crate) async fn await_removal(link: &Arc<dyn Link>, catalog: &ReplicatedCatalog) {
    while catalog.status().leader.is_some() || !is_removed(link, catalog).await {
        let state = catalog.snapshot();
        // Without a leader, the state may be an old one from the disk.
        if catalog.status().leader.is_some()
            && state.topology().is_retiring(link.local())
            && state.topology().is_stoppable(link.local())
        {
            return tracing::info!("this node is decommissioned and shuts down");
        }
        tokio::time::sleep(INTERVAL).await;
    }
    tracing::error!("{REMOVED}");
}
