//! Carries server reports to brokers and controllers. The stream's heartbeats double as the failure detector.

use crate::frames::{Encoder, Subscription, decode};
use crate::observed::{Observed, ServerReport};
use crate::provenance::{Provenance, Verifier};
use crate::watch::{WATCH, Watch};
use cluster_base::invariants::Invariant;
use cluster_base::rpc::{self, Frames, Link, Method, Request, RpcError};
use cluster_base::tasks::Task;
use cluster_catalog::State;
use cluster_types::retry::RetryPolicy;
use cluster_types::{NodeId, NodeRole, Plane, Roles};
use futures_util::stream::{self, StreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;

/// Retries a server's failed loads now; returns when each has been tried.
pub static RELOAD: Method = Method { name: "server.reload", plane: Plane::Control, callers: Roles::CONTROLLER };

const HEARTBEAT: Duration = Duration::from_millis(200);
const RECONNECT: RetryPolicy = RetryPolicy::constant_millis(200);
/// What was known of a server before it reconnected is outdated after this long.
const SETTLING: Duration = Duration::from_secs(2);
/// How often an idle broker tries a server that is recorded as down.
const IDLE_RECONNECT: Duration = Duration::from_secs(30);

/// How the receiving node treats the reports that arrive.
pub trait Policy: Send + Sync {
    /// An avoided server is recorded as draining.
    fn avoids(&self, _server: NodeId) -> bool {
        false
    }

    /// Whether this node can publish or move segments now, and so must not believe what it cannot verify yet.
    fn can_change_catalog(&self) -> bool {
        false
    }

    /// Whether the reports of subscribed servers come by way of their controllers.
    fn has_relay(&self) -> bool {
        false
    }

    /// Whether the node has queries. With a partial catalog, it asks for heartbeats only then.
    fn watch_busy(&self) -> Option<watch::Receiver<bool>> {
        None
    }
}

struct Trusting;

impl Policy for Trusting {}

/// Streams this server's report on every change, and empty frames in between.
pub fn serve(link: &dyn Link, reports: watch::Receiver<Arc<ServerReport>>) {
    serve_frames(link, reports, None);
}

/// Like [`serve`]. Each report names the history of `catalog`, so that receivers can verify it.
pub fn serve_verifiable(
    link: &dyn Link,
    reports: watch::Receiver<Arc<ServerReport>>,
    catalog: watch::Receiver<Arc<State>>,
) {
    serve_frames(link, reports, Some(catalog));
}

fn serve_frames(
    link: &dyn Link,
    mut reports: watch::Receiver<Arc<ServerReport>>,
    catalog: Option<watch::Receiver<Arc<State>>>,
) {
    reports.mark_changed();
    let handler = move |request: Request| {
        let subscription =
            if request.body.is_empty() { Ok(Subscription::default()) } else { rpc::from_json(&request.body) };
        match subscription {
            Ok(Subscription { only_heartbeats: true, .. }) => heartbeat_stream(),
            Ok(subscription) => report_stream(reports.clone(), catalog.clone(), &subscription),
            Err(error) => stream::iter([Err(error)]).boxed(),
        }
    };
    link.serve(&WATCH, Arc::new(handler));
}

fn heartbeat_stream() -> Frames {
    let next = |pause| async move {
        tokio::time::sleep(pause).await;
        Some((Ok(Default::default()), HEARTBEAT))
    };
    stream::unfold(Duration::ZERO, next).boxed()
}

fn report_stream(
    reports: watch::Receiver<Arc<ServerReport>>,
    catalog: Option<watch::Receiver<Arc<State>>>,
    subscription: &Subscription,
) -> Frames {
    let (encoder, heartbeat) =
        (Encoder::new(subscription), if subscription.only_reports { Duration::MAX } else { HEARTBEAT });
    let frames = stream::unfold((reports, catalog, encoder), move |(mut reports, catalog, mut encoder)| async move {
        let frame = match timeout(heartbeat, reports.changed()).await {
            Ok(changed) => {
                changed.ok()?;
                let report = reports.borrow_and_update().clone();
                let state = catalog.as_ref().map(|catalog| catalog.borrow().clone());
                let position = state.map(|state| state.position_at(state.applied_index()));
                rpc::to_json(&encoder.encode(&report, position))
            }
            Err(_) => Default::default(),
        };
        Some((Ok(frame), (reports, catalog, encoder)))
    });
    frames.boxed()
}

/// Follows every other server in the catalog. A server in this process writes its own report to `observed`.
pub async fn watch_servers(
    link: Arc<dyn Link>,
    catalog: watch::Receiver<Arc<State>>,
    observed: watch::Sender<Arc<Observed>>,
) {
    watch_servers_with(link, catalog, observed, Arc::new(Trusting)).await;
}

/// Like [`watch_servers`], with a policy.
pub async fn watch_servers_with(
    link: Arc<dyn Link>,
    mut catalog: watch::Receiver<Arc<State>>,
    observed: watch::Sender<Arc<Observed>>,
    policy: Arc<dyn Policy>,
) {
    let mut tasks = JoinSet::new();
    let mut watched: BTreeMap<NodeId, AbortHandle> = BTreeMap::new();
    let mut was_partial = catalog.borrow().is_partial();
    loop {
        let state = catalog.borrow_and_update().clone();
        let wanted = servers_to_watch(&state, &*policy);
        // The streams of a partial catalog are of another kind.
        let restarts = std::mem::replace(&mut was_partial, state.is_partial()) != state.is_partial();
        for (node, task) in watched.extract_if(.., |node, _| restarts || !wanted.contains(node)) {
            task.abort();
            if state.topology().node(node).is_some() && state.is_peer(node) {
                continue;
            }
            observed.send_modify(|observed| {
                let observed = Arc::make_mut(observed);
                observed.servers.remove(&node);
                observed.silent.remove(&node);
            });
        }
        while tasks.try_join_next().is_some() {}
        for id in wanted.into_iter().filter(|id| *id != link.local()) {
            watched.entry(id).or_insert_with(|| {
                let (link, observed, policy) = (link.clone(), observed.clone(), policy.clone());
                let catalog = catalog.clone();
                let watch = move || watch_server(link.clone(), id, catalog.clone(), observed.clone(), policy.clone());
                tasks.spawn(Task::new("server-watch").restart_on_failure(watch))
            });
        }
        drop(state);
        if catalog.changed().await.is_err() {
            return;
        }
    }
}

fn servers_to_watch(state: &State, policy: &dyn Policy) -> BTreeSet<NodeId> {
    let topology = state.topology();
    if state.has_subscriptions() && policy.has_relay() {
        let others = topology.nodes_with(NodeRole::Controller).chain(topology.nodes_with(NodeRole::Minion));
        return others.filter(|node| node.roles.contains(NodeRole::Server)).map(|node| node.id).collect();
    }
    topology.nodes_with(NodeRole::Server).map(|node| node.id).filter(|id| state.is_peer(*id)).collect()
}

async fn watch_server(
    link: Arc<dyn Link>,
    node: NodeId,
    catalog: watch::Receiver<Arc<State>>,
    observed: watch::Sender<Arc<Observed>>,
    policy: Arc<dyn Policy>,
) {
    let mut backoff = RECONNECT.backoff();
    loop {
        let error = read_reports(&*link, node, &catalog, &observed, &*policy).await;
        observed.send_if_modified(|observed| {
            let Some(last) = observed.servers.get(&node).cloned() else { return false };
            tracing::info!(%node, %error, "a server went silent");
            let observed = Arc::make_mut(observed);
            observed.servers.remove(&node);
            observed.silent.insert(node, last);
            true
        });
        tokio::time::sleep(backoff.next_delay()).await;
        if let Some(mut busy) = policy.watch_busy().filter(|_| catalog.borrow().is_partial()) {
            let (mut catalog, is_up) =
                (catalog.clone(), |state: &Arc<State>| state.topology().node(node).is_none_or(|of| of.up));
            tokio::select! {
                _ = catalog.wait_for(is_up) => {}
                _ = busy.wait_for(|busy| *busy) => {}
                () = tokio::time::sleep(IDLE_RECONNECT) => {}
            }
        }
    }
}

async fn read_reports(
    link: &dyn Link,
    node: NodeId,
    catalog: &watch::Receiver<Arc<State>>,
    observed: &watch::Sender<Arc<Observed>>,
    policy: &dyn Policy,
) -> RpcError {
    let mut frames = Watch::open(link, node, policy.watch_busy().filter(|_| catalog.borrow().is_partial()));
    let (started, mut report, mut verifier) = (Instant::now(), Arc::<ServerReport>::default(), Verifier::default());
    let (mut was_avoided, mut last_provenance) = (false, None);
    loop {
        let (is_report, position) = match frames.next().await {
            Err(error) => return error,
            Ok(frame) if frame.is_empty() => (false, None),
            Ok(frame) => match decode(&frame, &report) {
                Ok((new, position)) => {
                    report = Arc::new(new);
                    (true, position)
                }
                Err(error) => return error,
            },
        };
        // The borrow must end first: the policy takes a lock under which others read the catalog.
        let state = catalog.borrow().clone();
        let avoided = started.elapsed() > SETTLING && policy.avoids(node);
        let provenance = match verifier.check(&state, position) {
            // A broker that is behind flags its answers anyway.
            Provenance::Unverified if !policy.can_change_catalog() => Provenance::SameHistory,
            provenance => provenance,
        };
        let has_changed = last_provenance.replace(provenance) != Some(provenance);
        if is_report || avoided != was_avoided || has_changed {
            let draining = || Arc::new(ServerReport { draining: true, ..ServerReport::clone(&report) });
            match provenance {
                Provenance::OtherHistory if has_changed => {
                    Invariant::History
                        .violated(format_args!("server {node} has another history; its reports are ignored"));
                    set_aside(observed, node, Arc::default());
                }
                Provenance::OtherHistory => {}
                Provenance::Unverified => set_aside(observed, node, report.clone()),
                Provenance::SameHistory => record(observed, node, if avoided { draining() } else { report.clone() }),
            }
        }
        was_avoided = avoided;
    }
}

/// Stores a report that only queries may use, and only as a last resort.
fn set_aside(observed: &watch::Sender<Arc<Observed>>, node: NodeId, report: Arc<ServerReport>) {
    observed.send_modify(|observed| {
        let observed = Arc::make_mut(observed);
        observed.servers.remove(&node);
        observed.silent.insert(node, report);
    });
}

/// Stores the report of a live server.
pub fn record(observed: &watch::Sender<Arc<Observed>>, node: NodeId, report: Arc<ServerReport>) {
    observed.send_modify(|observed| {
        let observed = Arc::make_mut(observed);
        observed.silent.remove(&node);
        observed.servers.insert(node, report);
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_base::rpc::LocalNetwork;
    use cluster_types::ClusterId;
    use std::sync::mpsc;

    /// Stands for a policy whose lock is held by a reader of the catalog, who is queued behind a writer.
    struct WaitsForWriter(watch::Sender<Arc<State>>, mpsc::Sender<()>);

    impl Policy for WaitsForWriter {
        fn avoids(&self, _: NodeId) -> bool {
            self.0.send_modify(|_| ());
            self.1.send(()).is_ok()
        }
    }

    #[test]
    fn the_catalog_can_change_while_the_policy_is_asked() {
        let (asked, answers) = mpsc::channel();
        let read = async move {
            let network = LocalNetwork::default();
            let (server, broker) = (network.attach(NodeId(1), Roles::SERVER), network.attach(NodeId(2), Roles::BROKER));
            let (reports, observed) = (watch::Sender::default(), watch::Sender::default());
            serve(&*server, reports.subscribe());
            let policy = WaitsForWriter(watch::Sender::new(Arc::new(State::new(ClusterId([1; 16])))), asked);
            loop {
                // A slow machine can make the server seem silent.
                read_reports(&*broker, NodeId(1), &policy.0.subscribe(), &observed, &policy).await;
            }
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        std::thread::spawn(move || runtime.block_on(read));
        answers.recv_timeout(Duration::from_secs(60)).expect("the reader of reports is deadlocked");
    }
}
