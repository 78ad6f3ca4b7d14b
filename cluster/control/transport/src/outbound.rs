//! A pool with one connection to each node, opened on first use and shared by all calls.

use crate::authority::server_name;
use crate::endpoint::{PlaneEndpoint, endpoint_for};
use crate::wire::{CLOSED, connection_error};
use cluster_base::rpc::RpcError;
use cluster_types::NodeId;
use cluster_types::sync::lock;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared, select_ok};
use quinn::{Connection, Endpoint, TransportConfig};
use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// Several short attempts find a restarted peer sooner than one with exponential backoff.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
const ATTEMPTS: u32 = 3;
/// As long as the other side waits for a handshake.
const LONG_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the registered address is tried alone.
const HEAD_START: Duration = Duration::from_millis(200);
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Spreads the handshakes of a rotation.
const RECONNECT_ROUNDS: usize = 16;

type Attempt = Shared<BoxFuture<'static, Result<Connection, RpcError>>>;

pub(crate) struct Outbound(Mutex<Pool>);

struct Pool {
    /// `None` once closed.
    plane: Option<PlaneEndpoint>,
    addresses: BTreeMap<NodeId, SocketAddr>,
    introduced: HashMap<NodeId, SocketAddr>,
    alternatives: BTreeMap<NodeId, Vec<SocketAddr>>,
    connections: HashMap<NodeId, Attempt>,
    usage: HashMap<NodeId, Usage>,
    /// Replaces the default for new connections.
    transport: Option<Arc<TransportConfig>>,
    attempt_timeout: Duration,
}

#[derive(Default)]
struct Usage {
    /// Each call in progress holds a clone.
    calls: Arc<()>,
    /// Whether a call has started since the last sweep.
    is_recent: bool,
}

impl Outbound {
    pub(crate) fn new(plane: PlaneEndpoint) -> Outbound {
        let (addresses, introduced, alternatives, connections, usage, transport) = Default::default();
        Outbound(Mutex::new(Pool {
            plane: Some(plane),
            addresses,
            introduced,
            alternatives,
            connections,
            usage,
            transport,
            attempt_timeout: ATTEMPT_TIMEOUT,
        }))
    }

    pub(crate) fn runtime(&self) -> Option<tokio::runtime::Handle> {
        self.pool().plane.as_ref().map(|plane| plane.runtime.clone())
    }

    pub(crate) fn set_addresses(&self, addresses: BTreeMap<NodeId, SocketAddr>) {
        let pool = &mut *self.pool();
        pool.connections.retain(|node, _| addresses.get(node) == pool.addresses.get(node));
        pool.addresses = addresses;
    }

    /// For a node that is not in the address book.
    pub(crate) fn introduce(&self, node: NodeId, address: SocketAddr) {
        let mut pool = self.pool();
        if pool.introduced.insert(node, address).is_some_and(|old| old != address)
            && !pool.addresses.contains_key(&node)
        {
            pool.connections.remove(&node);
        }
    }

    pub(crate) fn set_alternatives(&self, alternatives: BTreeMap<NodeId, Vec<SocketAddr>>) {
        self.pool().alternatives = alternatives;
    }

    /// The addresses of the open connections.
    pub(crate) fn connected(&self) -> Vec<(NodeId, SocketAddr)> {
        let address = |attempt: &Attempt| Some(attempt.peek()?.as_ref().ok()?.remote_address());
        let pool = self.pool();
        let open = pool.connections.iter().filter(|(_, attempt)| is_usable(attempt));
        open.filter_map(|(node, attempt)| Some((*node, address(attempt)?))).collect()
    }

    /// A connection outside the pool.
    pub(crate) async fn connect_at(&self, node: NodeId, address: SocketAddr) -> Result<Connection, RpcError> {
        let endpoint = endpoint_for(&self.pool().plane.as_ref().ok_or_else(stopping)?.endpoints, address);
        connect(endpoint, node, address, ATTEMPT_TIMEOUT).await
    }

    /// Applies to connections that are opened from now on.
    pub(crate) fn reconfigure(&self, (server, client): (quinn::ServerConfig, quinn::ClientConfig)) {
        let mut pool = self.pool();
        if let Some(plane) = &mut pool.plane {
            for endpoint in &plane.endpoints {
                endpoint.set_server_config(Some(server.clone()));
            }
            plane.client = client;
        }
        pool.apply_transport();
    }

    pub(crate) fn stop_accepting(&self) {
        for endpoint in self.pool().plane.iter().flat_map(|plane| &plane.endpoints) {
            endpoint.set_server_config(None);
        }
    }

    pub(crate) fn set_transport(&self, transport: Option<Arc<TransportConfig>>) {
        let mut pool = self.pool();
        pool.transport = transport;
        pool.apply_transport();
    }

    /// Makes one long attempt to connect if nodes may stay silent for longer than that. Thousands of nodes that connect at
    /// once queue for over a second, and if each then starts over, none ever gets through.
    pub(crate) fn set_attempt_timeout(&self, silence: Option<Duration>) {
        let is_long = silence > Some(LONG_ATTEMPT_TIMEOUT);
        self.pool().attempt_timeout = if is_long { LONG_ATTEMPT_TIMEOUT } else { ATTEMPT_TIMEOUT };
    }

    /// Keeps the connection to `node` from being swept while the result lives.
    pub(crate) fn start_call(&self, node: NodeId) -> Arc<()> {
        let mut pool = self.pool();
        let usage = pool.usage.entry(node).or_default();
        usage.is_recent = true;
        usage.calls.clone()
    }

    /// Closes the connections that have had no call since the last sweep.
    pub(crate) fn sweep(&self) {
        let Pool { connections, usage, .. } = &mut *self.pool();
        usage.retain(|_, usage| std::mem::take(&mut usage.is_recent) || Arc::strong_count(&usage.calls) > 1);
        connections.retain(|node, _| usage.contains_key(node));
    }

    /// Replaces every connection. Calls use the old one until the new one is open, so heartbeats never wait for a
    /// handshake. The old one closes when its last call ends.
    pub(crate) async fn reconnect(&self) {
        let nodes: Vec<NodeId> = self.pool().connections.keys().copied().collect();
        for batch in nodes.chunks(nodes.len().div_ceil(RECONNECT_ROUNDS).max(1)) {
            let replacing: Vec<_> = batch.iter().map(|node| self.replace(*node)).collect();
            futures_util::future::join_all(replacing).await;
        }
    }

    async fn replace(&self, node: NodeId) {
        let (address, dialled) = {
            let pool = self.pool();
            let is_open = pool.connections.get(&node).is_some_and(is_usable);
            (pool.addresses.get(&node).copied(), is_open.then(|| pool.dial(node, RECONNECT_TIMEOUT)))
        };
        let Some(Ok(attempt)) = dialled else { return };
        // After a failure the next call connects again.
        let _ = attempt.clone().await;
        let mut pool = self.pool();
        if pool.addresses.get(&node).copied() == address
            && let Some(old) = pool.connections.get_mut(&node)
        {
            *old = attempt;
        }
    }

    /// Makes the next call to `node` connect again, unless a handshake is under way. Calls in progress go on.
    pub(crate) fn forget(&self, node: NodeId) {
        let mut pool = self.pool();
        if pool.connections.get(&node).is_some_and(|attempt| attempt.peek().is_some()) {
            pool.connections.remove(&node);
        }
    }

    /// Fails the calls to `node` that are in progress.
    pub(crate) fn disconnect(&self, node: NodeId) {
        let attempt = self.pool().connections.remove(&node);
        if let Some(Ok(connection)) = attempt.as_ref().and_then(Shared::peek) {
            connection.close(CLOSED, b"");
        }
    }

    /// Closes all connections in both directions, and returns the endpoint the first time.
    pub(crate) fn close(&self) -> Option<PlaneEndpoint> {
        let mut pool = self.pool();
        let plane = pool.plane.take()?;
        for endpoint in &plane.endpoints {
            endpoint.close(CLOSED, b"the node is stopping");
        }
        pool.connections.clear();
        Some(plane)
    }

    pub(crate) async fn connection(&self, node: NodeId) -> Result<Connection, RpcError> {
        let last_start = Instant::now() + ATTEMPT_TIMEOUT * ATTEMPTS;
        for _ in 1..ATTEMPTS {
            match self.attempt(node)?.await {
                Err(RpcError::Unreachable(_)) if Instant::now() < last_start => {}
                outcome => return outcome,
            }
        }
        self.attempt(node)?.await
    }

    fn attempt(&self, node: NodeId) -> Result<Attempt, RpcError> {
        let mut pool = self.pool();
        if let Some(attempt) = pool.connections.get(&node)
            && is_usable(attempt)
        {
            return Ok(attempt.clone());
        }
        let attempt = pool.dial(node, pool.attempt_timeout)?;
        pool.connections.insert(node, attempt.clone());
        Ok(attempt)
    }

    fn pool(&self) -> MutexGuard<'_, Pool> {
        lock(&self.0)
    }
}

impl Pool {
    fn apply_transport(&mut self) {
        if let Some(plane) = &mut self.plane {
            let mut client = plane.client.clone();
            self.transport.iter().for_each(|transport| _ = client.transport_config(transport.clone()));
            for endpoint in &mut plane.endpoints {
                endpoint.set_default_client_config(client.clone());
            }
        }
    }

    fn dial(&self, node: NodeId, limit: Duration) -> Result<Attempt, RpcError> {
        let plane = self.plane.as_ref().ok_or_else(stopping)?;
        let address = self.addresses.get(&node).or(self.introduced.get(&node)).copied();
        let address = address.ok_or_else(|| RpcError::Unreachable(format!("node {node} has no known address")))?;
        let mut alternatives = self.alternatives.get(&node).cloned().unwrap_or_default();
        alternatives.retain(|other| *other != address);
        // A task, so that the connection runs on the plane's threads and outlives a caller with a short deadline.
        let task = plane.runtime.spawn(connect_any(plane.endpoints.clone(), node, address, alternatives, limit));
        let attempt = task.map(|joined| joined.unwrap_or_else(|_| Err(stopping()))).boxed().shared();
        // Records the outcome for `peek` even if every caller has left.
        plane.runtime.spawn(attempt.clone());
        Ok(attempt)
    }
}

fn is_usable(attempt: &Attempt) -> bool {
    attempt.peek().is_none_or(|done| done.as_ref().is_ok_and(|open| open.close_reason().is_none()))
}

fn stopping() -> RpcError {
    RpcError::Unreachable("this node is stopping".to_owned())
}

/// The handshake proves the node's identity, so a wrong alternative does no harm. Fails with the error of `address`.
async fn connect_any(
    endpoints: Vec<Endpoint>,
    node: NodeId,
    address: SocketAddr,
    alternatives: Vec<SocketAddr>,
    limit: Duration,
) -> Result<Connection, RpcError> {
    let mut registered = pin!(connect(endpoint_for(&endpoints, address), node, address, limit));
    if alternatives.is_empty() {
        return registered.await;
    }
    let mut others = pin!(async {
        tokio::time::sleep(HEAD_START).await;
        let attempts: Vec<_> =
            alternatives.iter().map(|at| connect(endpoint_for(&endpoints, *at), node, *at, limit).boxed()).collect();
        select_ok(attempts).await.ok().map(|(connection, _)| connection)
    });
    tokio::select! {
        result = &mut registered => match result {
            Err(error) => others.await.ok_or(error),
            connected => connected,
        },
        found = &mut others => match found {
            Some(connection) => Ok(connection),
            None => registered.await,
        },
    }
}

pub(crate) async fn connect(
    endpoint: Endpoint,
    node: NodeId,
    address: SocketAddr,
    limit: Duration,
) -> Result<Connection, RpcError> {
    let connecting = endpoint.connect(address, &server_name(node));
    let connecting = connecting.map_err(|error| RpcError::Unreachable(error.to_string()))?;
    let connected = timeout(limit, connecting).await;
    connected.map_err(|_| RpcError::Unreachable(format!("no response from UDP {address}")))?.map_err(connection_error)
}
