//! `Link` over QUIC.

use crate::authority::random;
use crate::credentials::Credentials;
use crate::endpoint::{Limits, PlaneEndpoint, quic_configs};
use crate::error::Error;
use crate::inbound::{Handlers, Inbound, removal_message};
use crate::join::{Admission, JoinRequest};
use crate::outbound::Outbound;
use crate::tls::{ClientVerifier, client_verifier};
use crate::wire;
use bytes::Bytes;
use cluster_base::rpc::{Frames, Handler, Link, LocalNetwork, Method, RpcError, from_json, to_json, with_deadline};
use cluster_base::tasks::Task;
use cluster_types::sync::lock;
use cluster_types::{NodeAddress, NodeId, Plane, Roles};
use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockWriteGuard};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::sync::watch;

static BOOT_ID: Method = Method { name: "node.bootId", plane: Plane::Control, callers: Roles::ANY };

const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
const DUPLICATE_TIMEOUT: Duration = Duration::from_secs(2);

pub struct QuicLink {
    address: NodeAddress,
    /// Tells this process from another with the same identity.
    boot_id: Bytes,
    control_inbound: Arc<Inbound>,
    /// A plane has as many connection pools as sockets, because one task encrypts everything on a connection.
    planes: BTreeMap<Plane, Arc<[Arc<Outbound>]>>,
    handlers: Arc<RwLock<Handlers>>,
    removed: watch::Sender<BTreeSet<NodeId>>,
    verifier: watch::Sender<ClientVerifier>,
    in_process: LocalNetwork,
    to_self: Arc<dyn Link>,
}

impl QuicLink {
    /// Opens the three planes; port 0 picks a free port. Each has its own threads, unless `query_runtime` is given.
    pub fn bind(
        credentials: &Credentials,
        listen: NodeAddress,
        query_runtime: Option<Handle>,
    ) -> Result<Arc<QuicLink>, Error> {
        QuicLink::bind_on(credentials, listen, |plane| query_runtime.clone().filter(|_| plane == Plane::Query))
    }

    /// A link on free ports that only makes calls, for a command that uses a node's identity. If it accepted
    /// connections, peers would take it for that node at a new address, and wait for it after it has exited.
    pub fn bind_client(credentials: &Credentials, ip: IpAddr) -> Result<Arc<QuicLink>, Error> {
        let link = QuicLink::bind(credentials, NodeAddress { ip, query: 0, control: 0, bulk: 0 }, None)?;
        link.pools().for_each(|(_, outbound)| outbound.stop_accepting());
        Ok(link)
    }

    /// Like [`QuicLink::bind`], with a choice of runtime for each plane.
    pub fn bind_on(
        credentials: &Credentials,
        listen: NodeAddress,
        runtime: impl Fn(Plane) -> Option<Handle>,
    ) -> Result<Arc<QuicLink>, Error> {
        QuicLink::bind_sharded(credentials, listen, runtime, 1)
    }

    /// Like [`QuicLink::bind_on`], with several sockets on the query port and as many connections to each node.
    pub fn bind_sharded(
        credentials: &Credentials,
        listen: NodeAddress,
        runtime: impl Fn(Plane) -> Option<Handle>,
        query_sockets: usize,
    ) -> Result<Arc<QuicLink>, Error> {
        let bind = |plane: Plane| {
            let sockets = if plane == Plane::Query { query_sockets } else { 1 };
            PlaneEndpoint::bind(plane, listen.socket(plane), credentials, runtime(plane), sockets)
        };
        let (query, control, bulk) = (bind(Plane::Query)?, bind(Plane::Control)?, bind(Plane::Bulk)?);
        let address = NodeAddress { ip: listen.ip, query: query.port, control: control.port, bulk: bulk.port };
        let handlers = Arc::new(RwLock::new(Handlers::default()));
        let removed = watch::Sender::new(BTreeSet::new());
        let verifier = watch::Sender::new(client_verifier(credentials, false)?);
        let new_inbound = |plane| Inbound::new(plane, handlers.clone(), removed.subscribe(), verifier.subscribe());
        let control_inbound = new_inbound(Plane::Control);
        let planes = [(Plane::Query, query), (Plane::Control, control), (Plane::Bulk, bulk)].map(|(plane, bound)| {
            let inbound = if plane == Plane::Control { control_inbound.clone() } else { new_inbound(plane) };
            let pools: Arc<[_]> = bound.endpoints.iter().map(|_| Arc::new(Outbound::new(bound.clone()))).collect();
            for endpoint in bound.endpoints {
                // The first pool is closed first, and closes every endpoint.
                let weak = Arc::downgrade(&pools[0]);
                let is_closed = move || weak.upgrade().is_none_or(|outbound| outbound.runtime().is_none());
                // An endpoint that has stopped accepting cannot be reopened.
                let task = Task::new("cluster-listener").until(is_closed);
                bound.runtime.spawn(task.exit_on_failure(inbound.clone().accept(endpoint)));
            }
            (plane, pools)
        });
        let identity = credentials.identity();
        let in_process = LocalNetwork::default();
        let to_self = in_process.attach(identity.node, identity.roles);
        let (boot_id, planes) = (Bytes::copy_from_slice(&random::<16>()), planes.into());
        let link =
            QuicLink { address, boot_id, control_inbound, planes, handlers, removed, verifier, in_process, to_self };
        let boot_id = link.boot_id.clone();
        link.serve(&BOOT_ID, Arc::new(move |_| stream::iter([Ok(boot_id.clone())]).boxed()));
        Ok(Arc::new(link))
    }

    /// The bound ports.
    pub fn address(&self) -> NodeAddress {
        self.address
    }

    /// The control plane's thread, for tasks that must not wait behind queries. `None` once closed.
    pub fn control_runtime(&self) -> Option<Handle> {
        self.pool(Plane::Control).runtime()
    }

    /// Replaces the address book. Calls from a node need no entry.
    pub fn set_addresses(&self, nodes: impl IntoIterator<Item = (NodeId, NodeAddress)>) {
        let nodes: Vec<_> = nodes.into_iter().collect();
        for (plane, outbound) in self.pools() {
            outbound.set_addresses(nodes.iter().map(|(node, address)| (*node, address.socket(*plane))).collect());
        }
    }

    /// Replaces the further addresses that are tried when a node does not respond at the one in the address book.
    pub fn set_alternatives(&self, nodes: &BTreeMap<NodeId, Vec<NodeAddress>>) {
        for (plane, outbound) in self.pools() {
            let sockets = |addresses: &[NodeAddress]| addresses.iter().map(|address| address.socket(*plane)).collect();
            outbound.set_alternatives(nodes.iter().map(|(node, addresses)| (*node, sockets(addresses))).collect());
        }
    }

    /// Makes new connections send as few keep-alives as possible, and outlast at least `silence`. `None` undoes that.
    pub fn set_quiet(&self, silence: Option<Duration>) {
        for (plane, outbound) in self.pools() {
            outbound.set_transport(silence.map(|silence| Limits::of(*plane).quiet_transport(silence)));
            outbound.set_attempt_timeout(silence);
        }
    }

    /// Closes this node's connections that have had no call since the last time.
    pub fn close_unused(&self) {
        self.pools().for_each(|(_, outbound)| outbound.sweep());
    }

    /// The control-plane address at which each node was last authenticated.
    pub fn seen_addresses(&self) -> BTreeMap<NodeId, SocketAddr> {
        let mut seen = lock(&self.control_inbound.callers).clone();
        seen.extend(self.pool(Plane::Control).connected());
        seen.remove(&self.local());
        seen
    }

    /// Whether another process with this node's identity runs at a control-plane address.
    pub async fn has_duplicate_at(&self, address: SocketAddr) -> bool {
        let boot_id = async {
            let connection = self.pool(Plane::Control).connect_at(self.local(), address).await?;
            wire::read_response(&mut wire::send_request(&connection, BOOT_ID.name, Bytes::new(), None).await?).await
        };
        match tokio::time::timeout(DUPLICATE_TIMEOUT, boot_id).await {
            Ok(Ok(Some(boot_id))) => boot_id != self.boot_id,
            Ok(Err(error)) => error.is_unknown_method(),
            _ => false,
        }
    }

    /// Replaces the set of nodes that are refused despite a valid certificate, and closes their connections.
    pub fn set_removed(&self, nodes: impl IntoIterator<Item = NodeId>) {
        let nodes: BTreeSet<_> = nodes.into_iter().collect();
        if *self.removed.borrow() == nodes {
            return;
        }
        let before = self.removed.send_replace(nodes.clone());
        for node in nodes.difference(&before) {
            self.pools().for_each(|(_, outbound)| outbound.disconnect(*node));
        }
    }

    /// Changes what this node presents and trusts, without failing a call in progress.
    pub(crate) fn use_credentials(&self, credentials: &Credentials) -> Result<(), Error> {
        self.verifier.send_replace(client_verifier(credentials, false)?);
        for (plane, outbound) in self.pools() {
            outbound.reconfigure(quic_configs(*plane, credentials)?);
        }
        Ok(())
    }

    /// Moves later calls to connections with the present credentials.
    pub(crate) async fn reconnect(&self) {
        for pools in self.planes.values() {
            let reconnecting: Vec<_> = pools.iter().map(|pool| pool.reconnect()).collect();
            join_all(reconnecting).await;
        }
    }

    /// Admits new nodes, on a controller. `admit` runs on the control thread and must not block. It returns
    /// [`RpcError::Refused`] for a bad token; after any other error the node tries the next controller.
    pub fn serve_join<Q, R, F>(&self, admit: impl Fn(JoinRequest<Q>) -> F + Send + Sync + 'static)
    where
        Q: DeserializeOwned,
        R: Serialize,
        F: Future<Output = Result<Admission<R>, RpcError>> + Send + 'static,
    {
        self.handlers().join = Some(Arc::new(move |body: Bytes| {
            let admitting = from_json(&body).map(&admit);
            stream::once(async move { Ok(to_json(&admitting?.await?)) }).boxed()
        }));
    }

    /// Drops the handlers, notifies peers and frees the ports. Drop response streams first: each holds its socket.
    pub async fn close(&self) {
        let planes: Vec<_> = self.pools().filter_map(|(_, outbound)| outbound.close()).collect();
        let handlers = std::mem::take(&mut *self.handlers());
        drop(handlers);
        self.in_process.detach(self.local());
        join_all(planes.into_iter().map(release)).await;
    }

    fn pools(&self) -> impl Iterator<Item = (&Plane, &Arc<Outbound>)> {
        self.planes.iter().flat_map(|(plane, pools)| pools.iter().map(move |pool| (plane, pool)))
    }

    /// A thread always gets the same pool, so that few threads share its locks.
    fn pool(&self, plane: Plane) -> &Arc<Outbound> {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        thread_local!(static THREAD: usize = THREADS.fetch_add(1, Ordering::Relaxed));
        match &*self.planes[&plane] {
            [only] => only,
            pools => &pools[THREAD.with(|number| number % pools.len())],
        }
    }

    fn handlers(&self) -> RwLockWriteGuard<'_, Handlers> {
        self.handlers.write().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn release(plane: PlaneEndpoint) {
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, join_all(plane.endpoints.iter().map(quinn::Endpoint::wait_idle))).await;
    let (sockets, port) = (plane.sockets.clone(), plane.port);
    drop(plane);
    let started = Instant::now();
    while sockets.iter().any(|socket| socket.strong_count() > 0) {
        if started.elapsed() > CLOSE_TIMEOUT {
            return tracing::warn!(port, "an unfinished call keeps a UDP port open");
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

impl Drop for QuicLink {
    fn drop(&mut self) {
        self.pools().for_each(|(_, outbound)| drop(outbound.close()));
    }
}

impl Link for QuicLink {
    fn local(&self) -> NodeId {
        self.to_self.local()
    }

    fn call(&self, to: NodeId, method: &'static Method, body: Bytes, timeout: Option<Duration>) -> Frames {
        if to == self.local() {
            return self.to_self.call(to, method, body, timeout);
        }
        if self.removed.borrow().contains(&to) {
            return stream::iter([Err(RpcError::Unreachable(removal_message(to)))]).boxed();
        }
        let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        let outbound = self.pool(method.plane).clone();
        let siblings = Some(&self.planes[&method.plane]).filter(|pools| pools.len() > 1).cloned();
        let start = async move {
            let (call, connection) = (outbound.start_call(to), outbound.connection(to).await?);
            let sent = wire::send_request(&connection, method.name, body, deadline).await;
            // A node that was killed has lost all connections. The caller's retry must not meet another dead one.
            let siblings = siblings.map(|pools| (pools, connection));
            let on_error = move |_: &RpcError| {
                if let Some((pools, connection)) = &siblings
                    && connection.close_reason().is_some()
                {
                    pools.iter().for_each(|pool| pool.forget(to));
                }
            };
            let response = sent.inspect_err(&on_error)?;
            let frames = stream::try_unfold((response, call), |(mut response, call)| async move {
                Ok::<_, RpcError>(wire::read_response(&mut response).await?.map(|frame| (frame, (response, call))))
            });
            Ok::<_, RpcError>(frames.map(move |frame| frame.inspect_err(&on_error)))
        };
        with_deadline(stream::once(start).try_flatten().boxed(), deadline)
    }

    fn introduce(&self, node: NodeId, address: NodeAddress) {
        self.pools().for_each(|(plane, outbound)| outbound.introduce(node, address.socket(*plane)));
    }

    fn serve(&self, method: &'static Method, handler: Handler) {
        self.to_self.serve(method, handler.clone());
        self.handlers().methods.insert(method.name, (method, handler));
    }
}
