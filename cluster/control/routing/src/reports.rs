//! Carries server reports to brokers and controllers. The stream's heartbeats double as the failure detector.

use crate::observed::{Observed, ServerReport};
use cluster_base::rpc::{self, Link, Method, RpcError};
use cluster_base::tasks::Task;
use cluster_catalog::State;
use cluster_types::retry::RetryPolicy;
use cluster_types::{NodeId, NodeRole, Plane, Roles};
use futures_util::stream::{self, StreamExt};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;

static WATCH: Method = Method {
    name: "server.watch",
    plane: Plane::Control,
    callers: Roles::BROKER.with(NodeRole::Controller).with(NodeRole::Minion),
};
/// Retries a server's failed loads now; returns when each has been tried.
pub static RELOAD: Method = Method { name: "server.reload", plane: Plane::Control, callers: Roles::CONTROLLER };

const HEARTBEAT: Duration = Duration::from_millis(200);
const RECONNECT: RetryPolicy = RetryPolicy::constant_millis(200);
/// After this long without a frame a server counts as silent.
const SILENCE: Duration = Duration::from_millis(800);
/// What was known of a server before it reconnected is outdated after this long.
const SETTLING: Duration = Duration::from_secs(2);

/// Whether this node should avoid a server whose reports still arrive.
pub type IsAvoided = Arc<dyn Fn(NodeId) -> bool + Send + Sync>;

/// Streams this server's report on every change, and empty frames in between.
pub fn serve(link: &dyn Link, mut reports: watch::Receiver<Arc<ServerReport>>) {
    reports.mark_changed();
    let next = |mut reports: watch::Receiver<Arc<ServerReport>>| async move {
        let frame = match timeout(HEARTBEAT, reports.changed()).await {
            Ok(changed) => {
                changed.ok()?;
                let report = reports.borrow_and_update().clone();
                rpc::to_json(&*report)
            }
            Err(_) => Default::default(),
        };
        Some((Ok(frame), reports))
    };
    link.serve(&WATCH, Arc::new(move |_| stream::unfold(reports.clone(), next).boxed()));
}

/// Follows every other server in the catalog. A server in this process writes its own report to `observed`.
pub async fn watch_servers(
    link: Arc<dyn Link>,
    catalog: watch::Receiver<Arc<State>>,
    observed: watch::Sender<Arc<Observed>>,
) {
    watch_servers_avoiding(link, catalog, observed, Arc::new(|_| false)).await;
}

/// Like [`watch_servers`]. An avoided server is recorded as draining.
pub async fn watch_servers_avoiding(
    link: Arc<dyn Link>,
    mut catalog: watch::Receiver<Arc<State>>,
    observed: watch::Sender<Arc<Observed>>,
    is_avoided: IsAvoided,
) {
    let mut tasks = JoinSet::new();
    let mut watched: BTreeMap<NodeId, AbortHandle> = BTreeMap::new();
    loop {
        let state = catalog.borrow_and_update().clone();
        for (node, task) in watched.extract_if(.., |node, _| state.topology().node(*node).is_none()) {
            task.abort();
            observed.send_modify(|observed| {
                let observed = Arc::make_mut(observed);
                observed.servers.remove(&node);
                observed.silent.remove(&node);
            });
        }
        while tasks.try_join_next().is_some() {}
        for node in state.topology().nodes_with(NodeRole::Server).filter(|node| node.id != link.local()) {
            watched.entry(node.id).or_insert_with(|| {
                let (link, id, observed, is_avoided) = (link.clone(), node.id, observed.clone(), is_avoided.clone());
                let watch = move || watch_server(link.clone(), id, observed.clone(), is_avoided.clone());
                tasks.spawn(Task::new("server-watch").restart_on_failure(watch))
            });
        }
        if catalog.changed().await.is_err() {
            return;
        }
    }
}

async fn watch_server(
    link: Arc<dyn Link>,
    node: NodeId,
    observed: watch::Sender<Arc<Observed>>,
    is_avoided: IsAvoided,
) {
    let mut backoff = RECONNECT.backoff();
    loop {
        let error = read_reports(&*link, node, &observed, &is_avoided).await;
        observed.send_if_modified(|observed| {
            let Some(last) = observed.servers.get(&node).cloned() else { return false };
            tracing::info!(%node, %error, "a server went silent");
            let observed = Arc::make_mut(observed);
            observed.servers.remove(&node);
            observed.silent.insert(node, last);
            true
        });
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

async fn read_reports(
    link: &dyn Link,
    node: NodeId,
    observed: &watch::Sender<Arc<Observed>>,
    is_avoided: &IsAvoided,
) -> RpcError {
    let mut frames = link.call(node, &WATCH, Default::default(), None);
    // The first frame may need a handshake.
    let mut patience = SILENCE * 4;
    let (started, mut report, mut was_avoided) = (Instant::now(), Arc::<ServerReport>::default(), false);
    loop {
        let is_new = match timeout(patience, frames.next()).await {
            Err(_) => return RpcError::Timeout,
            Ok(None) => return RpcError::Unreachable("the server stopped".to_owned()),
            Ok(Some(Err(error))) => return error,
            Ok(Some(Ok(frame))) if frame.is_empty() => false,
            Ok(Some(Ok(frame))) => match rpc::from_json(&frame) {
                Ok(new) => {
                    report = Arc::new(new);
                    true
                }
                Err(error) => return error,
            },
        };
        let avoided = started.elapsed() > SETTLING && is_avoided(node);
        if is_new || avoided != was_avoided {
            let draining = || Arc::new(ServerReport { draining: true, ..ServerReport::clone(&report) });
            record(observed, node, if avoided { draining() } else { report.clone() });
        }
        was_avoided = avoided;
        patience = SILENCE;
    }
}

/// Stores the report of a live server.
pub fn record(observed: &watch::Sender<Arc<Observed>>, node: NodeId, report: Arc<ServerReport>) {
    observed.send_modify(|observed| {
        let observed = Arc::make_mut(observed);
        observed.silent.remove(&node);
        observed.servers.insert(node, report);
    });
}
