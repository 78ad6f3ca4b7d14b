//! Accepts connections, authenticates the peer and runs handlers.

use crate::authority::Identity;
use crate::endpoint::Limits;
use crate::join::{JOIN_BYTES_MAX, JOIN_METHOD, JOIN_TIMEOUT};
use crate::tls::ClientVerifier;
use crate::wire::{self, CLOSED, DATA, END, ERROR, REFUSED};
use bytes::Bytes;
use cluster_base::rpc::{Frames, Handler, Method, Request, RpcError, to_json, with_deadline};
use cluster_types::sync::lock;
use cluster_types::{NodeId, Plane};
use futures_util::{FutureExt, StreamExt};
use quinn::{Connection, Endpoint, Incoming, RecvStream, SendStream};
use rustls::pki_types::{CertificateDer, UnixTime};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::timeout;

// Connections and handshakes are counted per socket, and the rest per plane.
/// In both directions together. A controller has two with each of up to 20,000 nodes, and four while certificates
/// are replaced.
const CONNECTIONS_MAX: usize = 131_072;
const HANDSHAKES_MAX: usize = 512;
const JOINERS_MAX: usize = 64;
/// Bytes of partly received requests.
const RECEIVING_BYTES_MAX: usize = 512 << 20;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct Handlers {
    pub methods: HashMap<&'static str, (&'static Method, Handler)>,
    pub join: Option<Arc<dyn Fn(Bytes) -> Frames + Send + Sync>>,
}

pub(crate) struct Inbound {
    plane: Plane,
    handlers: Arc<RwLock<Handlers>>,
    removed: watch::Receiver<BTreeSet<NodeId>>,
    verifier: watch::Receiver<ClientVerifier>,
    receiving: Semaphore,
    joiners: Semaphore,
    /// Where each member last connected from. A node sends from the port on which it listens.
    pub(crate) callers: Mutex<BTreeMap<NodeId, SocketAddr>>,
}

impl Inbound {
    pub(crate) fn new(
        plane: Plane,
        handlers: Arc<RwLock<Handlers>>,
        removed: watch::Receiver<BTreeSet<NodeId>>,
        verifier: watch::Receiver<ClientVerifier>,
    ) -> Arc<Inbound> {
        let (receiving, joiners) = (Semaphore::new(RECEIVING_BYTES_MAX), Semaphore::new(JOINERS_MAX));
        Arc::new(Inbound { plane, handlers, removed, verifier, receiving, joiners, callers: Mutex::default() })
    }

    /// Runs until the endpoint is closed, which also ends every task started here.
    pub(crate) async fn accept(self: Arc<Self>, endpoint: Endpoint) {
        let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
        while let Some(incoming) = endpoint.accept().await {
            // Forged source addresses can occupy at most half of the handshakes.
            if handshakes.available_permits() < HANDSHAKES_MAX / 2 && !incoming.remote_address_validated() {
                let _ = incoming.retry();
                continue;
            }
            match handshakes.clone().try_acquire_owned() {
                Ok(permit) if endpoint.open_connections() < CONNECTIONS_MAX => {
                    tokio::spawn(self.clone().handshake(incoming, permit));
                }
                _ => incoming.refuse(),
            }
        }
    }

    async fn handshake(self: Arc<Self>, incoming: Incoming, permit: OwnedSemaphorePermit) {
        let peer = incoming.remote_address();
        let connection = match timeout(HANDSHAKE_TIMEOUT, incoming).await {
            Ok(Ok(connection)) => connection,
            Ok(Err(error)) => return tracing::debug!(%peer, %error, "QUIC handshake failed"),
            Err(_) => return tracing::debug!(%peer, "QUIC handshake timed out"),
        };
        drop(permit);
        let chain = connection.peer_identity().and_then(|chain| chain.downcast::<Vec<CertificateDer>>().ok());
        match chain.and_then(|chain| chain.first().cloned()).map(|leaf| (Identity::of(&leaf), leaf)) {
            Some((Ok(identity), leaf)) => self.serve_member(connection, Arc::new(identity), leaf).await,
            Some((Err(error), _)) => connection.close(REFUSED, error.to_string().as_bytes()),
            None => {
                let _ = timeout(JOIN_TIMEOUT, self.serve_joiner(&connection)).await;
            }
        }
    }

    async fn serve_member(
        self: Arc<Self>,
        connection: Connection,
        caller: Arc<Identity>,
        leaf: CertificateDer<'static>,
    ) {
        lock(&self.callers).insert(caller.node, connection.remote_address());
        let limits = Limits::of(self.plane);
        connection.set_max_concurrent_bi_streams(limits.calls.into());
        connection.set_receive_window(limits.connection_window.into());
        let (mut verifier, connected) = (self.verifier.clone(), UnixTime::now());
        let calls = async {
            while let Ok((send, receive)) = connection.accept_bi().await {
                // A retired CA ends the trust in an open connection. Mere expiry does not.
                if verifier.has_changed().unwrap_or(false)
                    && verifier.borrow_and_update().verify_client_cert(&leaf, &[], connected).is_err()
                {
                    return connection.close(REFUSED, b"the CA of the caller's certificate was retired");
                }
                let (this, caller) = (self.clone(), caller.clone());
                tokio::spawn(async move { respond(send, this.start_call(&caller, receive)).await });
            }
        };
        let mut removed = self.removed.clone();
        tokio::select! {
            biased;
            true = removed.wait_for(|nodes| nodes.contains(&caller.node)).map(|found| found.is_ok()) => {
                connection.close(REFUSED, removal_message(caller.node).as_bytes());
            }
            () = calls => {}
        }
    }

    async fn start_call(&self, caller: &Identity, mut receive: RecvStream) -> Result<Frames, RpcError> {
        let head = wire::read_request_head(&mut receive).await?;
        let found = self.handlers.read().unwrap_or_else(PoisonError::into_inner).methods.get(&*head.method).cloned();
        let (method, handler) = found
            .filter(|(method, _)| method.plane == self.plane)
            .ok_or_else(|| RpcError::Refused(format!("unknown method `{}`", head.method)))?;
        if !method.callers.intersects(caller.roles) {
            return Err(RpcError::Refused(format!("`{}` needs one of the roles {}", method.name, method.callers)));
        }
        // Waiting here could deadlock: unread requests would fill the window that admitted ones need.
        let _reserved = self.receiving.try_acquire_many(head.body_bytes as u32).map_err(|_| {
            RpcError::Unreachable(format!("it is already receiving {RECEIVING_BYTES_MAX} bytes of requests"))
        })?;
        let body = wire::read_body(&mut receive, head.body_bytes).await?;
        let request = Request { caller: caller.node, roles: caller.roles, deadline: head.deadline, body };
        Ok(with_deadline(handler(request), head.deadline))
    }

    /// A peer without a certificate gets one small call.
    async fn serve_joiner(&self, connection: &Connection) {
        let Ok(_permit) = self.joiners.try_acquire() else {
            return connection.close(CLOSED, b"too many nodes are joining; try again");
        };
        let Ok((send, mut receive)) = connection.accept_bi().await else { return };
        let start = async move {
            let head = wire::read_request_head(&mut receive).await?;
            if head.method != JOIN_METHOD {
                return Err(RpcError::Refused("a node without a certificate may only join".to_owned()));
            }
            wire::check_size(head.body_bytes, JOIN_BYTES_MAX)?;
            let body = wire::read_body(&mut receive, head.body_bytes).await?;
            let join = self.handlers.read().unwrap_or_else(PoisonError::into_inner).join.clone();
            Ok(join.ok_or_else(|| RpcError::Failed("the controller is still starting".to_owned()))?(body))
        };
        respond(send, start).await;
        // Closing first would discard the unsent response.
        connection.closed().await;
    }
}

/// The reason with which a removed node's calls are refused.
pub fn removal_message(node: NodeId) -> String {
    format!("node {node} was removed from the cluster; it can join again with an empty data directory")
}

/// Sends the response of a call. Drops the handler as soon as the caller cancels or the connection ends.
async fn respond(mut send: SendStream, start: impl Future<Output = Result<Frames, RpcError>>) {
    let cancelled = send.stopped();
    let forward = async {
        let mut frames = timeout(REQUEST_TIMEOUT, start).await.map_err(|_| RpcError::Timeout)??;
        while let Some(frame) = frames.next().await {
            wire::write_frame(&mut send, DATA, frame?).await?;
            tokio::task::consume_budget().await;
        }
        Ok(())
    };
    let outcome = tokio::select! {
        biased;
        outcome = AssertUnwindSafe(forward).catch_unwind() => outcome,
        _ = cancelled => return,
    };
    let (kind, body) = match outcome.unwrap_or_else(|_| Err(RpcError::Failed("the handler panicked".to_owned()))) {
        Ok(()) => (END, Bytes::new()),
        Err(error) => (ERROR, to_json(&error)),
    };
    // Fails only if the caller is gone.
    let _ = wire::write_frame(&mut send, kind, body).await;
}
