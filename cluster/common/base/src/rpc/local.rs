//! In-process calls: a node without cluster ports, or several nodes in one test.

use super::{FRAME_BYTES_MAX, Frames, Handler, Link, Method, Request, RpcError, with_deadline};
use bytes::Bytes;
use cluster_types::sync::lock;
use cluster_types::{NodeId, Roles};
use futures_util::stream::{self, StreamExt, TryStreamExt};
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

type Nodes = HashMap<NodeId, HashMap<&'static str, Handler>>;

#[derive(Clone, Default)]
pub struct LocalNetwork(Arc<Mutex<Nodes>>);

impl LocalNetwork {
    /// Adds a node without handlers.
    pub fn attach(&self, node: NodeId, roles: Roles) -> Arc<dyn Link> {
        let _replaced = self.nodes().insert(node, HashMap::new());
        Arc::new(LocalLink { network: self.clone(), node, roles })
    }

    /// Drops a node's handlers; new calls from and to it fail.
    pub fn detach(&self, node: NodeId) {
        let _handlers = self.nodes().remove(&node);
    }

    fn nodes(&self) -> MutexGuard<'_, Nodes> {
        lock(&self.0)
    }

    fn dispatch(&self, to: NodeId, method: &Method, request: Request) -> Result<Frames, RpcError> {
        if request.body.len() > FRAME_BYTES_MAX {
            return Err(RpcError::Refused(format!("the request is larger than {FRAME_BYTES_MAX} bytes")));
        }
        if !method.callers.intersects(request.roles) {
            return Err(RpcError::Refused(format!("`{}` needs one of the roles {}", method.name, method.callers)));
        }
        let handler = {
            let nodes = self.nodes();
            let handlers = nodes.get(&to).filter(|_| nodes.contains_key(&request.caller));
            handlers.ok_or_else(|| RpcError::Unreachable(format!("no link to node {to}")))?.get(method.name).cloned()
        };
        let handler = handler.ok_or_else(|| RpcError::Refused(format!("unknown method `{}`", method.name)))?;
        Ok(handler(request))
    }
}

struct LocalLink {
    network: LocalNetwork,
    node: NodeId,
    roles: Roles,
}

impl Link for LocalLink {
    fn local(&self) -> NodeId {
        self.node
    }

    fn call(&self, to: NodeId, method: &'static Method, body: Bytes, timeout: Option<Duration>) -> Frames {
        let deadline = timeout.map(|timeout| Instant::now() + timeout);
        let request = Request { caller: self.node, roles: self.roles, deadline, body };
        let network = self.network.clone();
        let frames = stream::once(async move { network.dispatch(to, method, request) }).try_flatten();
        with_deadline(frames.boxed(), deadline)
    }

    fn serve(&self, method: &'static Method, handler: Handler) {
        if let Some(handlers) = self.network.nodes().get_mut(&self.node) {
            handlers.insert(method.name, handler);
        }
    }
}
