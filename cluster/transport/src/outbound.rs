//! One plane's connections to other nodes: opened on first use and shared by all calls.

use crate::authority::server_name;
use crate::endpoint::PlaneEndpoint;
use crate::wire::{CLOSED, connection_error};
use cluster_base::rpc::RpcError;
use cluster_types::NodeId;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use quinn::{Connection, Endpoint};
use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::timeout;

/// Several short attempts find a restarted peer sooner than one with exponential backoff.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
const ATTEMPTS: usize = 3;

type Attempt = Shared<BoxFuture<'static, Result<Connection, RpcError>>>;

pub(crate) struct Outbound(Mutex<Pool>);

struct Pool {
    /// `None` once closed.
    plane: Option<PlaneEndpoint>,
    addresses: BTreeMap<NodeId, SocketAddr>,
    connections: HashMap<NodeId, Attempt>,
}

impl Outbound {
    pub(crate) fn new(plane: PlaneEndpoint) -> Outbound {
        Outbound(Mutex::new(Pool { plane: Some(plane), addresses: BTreeMap::new(), connections: HashMap::new() }))
    }

    pub(crate) fn runtime(&self) -> Option<tokio::runtime::Handle> {
        self.pool().plane.as_ref().map(|plane| plane.runtime.clone())
    }

    pub(crate) fn set_addresses(&self, addresses: BTreeMap<NodeId, SocketAddr>) {
        let pool = &mut *self.pool();
        pool.connections.retain(|node, _| addresses.get(node) == pool.addresses.get(node));
        pool.addresses = addresses;
    }

    /// Later calls open new connections. The old ones close when their last call ends.
    pub(crate) fn reconfigure(&self, (server, client): (quinn::ServerConfig, quinn::ClientConfig)) {
        let mut pool = self.pool();
        if let Some(plane) = &mut pool.plane {
            plane.endpoint.set_server_config(Some(server));
            plane.endpoint.set_default_client_config(client);
        }
        pool.connections.clear();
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
        plane.endpoint.close(CLOSED, b"the node is stopping");
        pool.connections.clear();
        Some(plane)
    }

    pub(crate) async fn connection(&self, node: NodeId) -> Result<Connection, RpcError> {
        for _ in 1..ATTEMPTS {
            match self.attempt(node)?.await {
                Err(RpcError::Unreachable(_)) => {}
                outcome => return outcome,
            }
        }
        self.attempt(node)?.await
    }

    fn attempt(&self, node: NodeId) -> Result<Attempt, RpcError> {
        let mut pool = self.pool();
        if let Some(attempt) = pool.connections.get(&node)
            && attempt.peek().is_none_or(|done| done.as_ref().is_ok_and(|open| open.close_reason().is_none()))
        {
            return Ok(attempt.clone());
        }
        let plane = pool.plane.as_ref().ok_or_else(stopping)?;
        let address = pool.addresses.get(&node).copied();
        let address = address.ok_or_else(|| RpcError::Unreachable(format!("node {node} has no known address")))?;
        // A task, so that the connection runs on the plane's threads and outlives a caller with a short deadline.
        let task = plane.runtime.spawn(connect(plane.endpoint.clone(), node, address, ATTEMPT_TIMEOUT));
        let attempt = task.map(|joined| joined.unwrap_or_else(|_| Err(stopping()))).boxed().shared();
        // Records the outcome for `peek` even if every caller has left.
        plane.runtime.spawn(attempt.clone());
        pool.connections.insert(node, attempt.clone());
        Ok(attempt)
    }

    fn pool(&self) -> MutexGuard<'_, Pool> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn stopping() -> RpcError {
    RpcError::Unreachable("this node is stopping".to_owned())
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
