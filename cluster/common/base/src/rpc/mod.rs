//! Calls between nodes, independent of the transport: one request frame, then a stream of response frames.

mod local;

pub use local::LocalNetwork;

use bytes::Bytes;
use cluster_types::{NodeAddress, NodeId, Plane, Roles};
use futures_util::stream::{self, BoxStream, StreamExt};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The largest request or response frame.
pub const FRAME_BYTES_MAX: usize = 32 << 20;

/// A kind of call.
#[derive(Debug)]
pub struct Method {
    /// The name on the wire, such as `segment.fetch`.
    pub name: &'static str,
    pub plane: Plane,
    /// The caller must have one of these roles.
    pub callers: Roles,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum RpcError {
    /// No connection, or it broke. The handler may have run.
    #[error("node is unreachable: {0}")]
    Unreachable(String),
    /// The handler may have run.
    #[error("the call timed out")]
    Timeout,
    /// Unknown method, missing role, or a malformed or oversized frame.
    #[error("the call was refused: {0}")]
    Refused(String),
    /// The handler's own error.
    #[error("{0}")]
    Failed(String),
}

impl RpcError {
    /// Whether the node was reached, but runs an older version or has not finished starting.
    pub fn is_unknown_method(&self) -> bool {
        matches!(self, RpcError::Refused(reason) if reason.starts_with("unknown method"))
    }
}

/// Response frames, produced only as fast as they are read. An error is the last item. Dropping the stream cancels the call.
pub type Frames = BoxStream<'static, Result<Bytes, RpcError>>;

/// A call as its handler sees it. The transport has authenticated `caller` and `roles`.
#[derive(Debug)]
pub struct Request {
    pub caller: NodeId,
    pub roles: Roles,
    pub deadline: Option<Instant>,
    pub body: Bytes,
}

/// Runs on the threads of the method's plane, so it must not block.
pub type Handler = Arc<dyn Fn(Request) -> Frames + Send + Sync>;

/// A node's connection to all nodes, itself included. Streams may be polled on any tokio runtime.
pub trait Link: Send + Sync {
    fn local(&self) -> NodeId;

    /// Starts a call when the stream is first polled. `timeout` covers the whole stream; subscriptions pass `None`.
    fn call(&self, to: NodeId, method: &'static Method, body: Bytes, timeout: Option<Duration>) -> Frames;

    /// Registers the handler of a method.
    fn serve(&self, method: &'static Method, handler: Handler);

    /// Makes a node callable that a partial catalog does not list.
    fn introduce(&self, _node: NodeId, _address: NodeAddress) {}
}

impl dyn Link {
    /// Calls a method that takes and returns one JSON value.
    pub fn call_json<Q: Serialize, R: DeserializeOwned>(
        &self,
        to: NodeId,
        method: &'static Method,
        request: &Q,
        timeout: Duration,
    ) -> impl Future<Output = Result<R, RpcError>> + Send + use<Q, R> {
        let mut frames = self.call(to, method, to_json(request), Some(timeout));
        async move {
            let frame = frames.next().await.ok_or_else(|| RpcError::Failed("the response is empty".to_owned()))??;
            from_json(&frame)
        }
    }

    /// Serves a method that takes and returns one JSON value.
    pub fn serve_json<Q, R, F>(&self, method: &'static Method, handler: impl Fn(NodeId, Q) -> F + Send + Sync + 'static)
    where
        Q: DeserializeOwned,
        R: Serialize,
        F: Future<Output = Result<R, RpcError>> + Send + 'static,
    {
        let handler = move |request: Request| {
            let running = from_json(&request.body).map(|body| handler(request.caller, body));
            stream::once(async move { Ok(to_json(&running?.await?)) }).boxed()
        };
        self.serve(method, Arc::new(handler));
    }
}

pub fn to_json(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("messages have only string and integer keys").into()
}

pub fn from_json<T: DeserializeOwned>(frame: &[u8]) -> Result<T, RpcError> {
    serde_json::from_slice(frame).map_err(|error| RpcError::Refused(format!("malformed frame: {error}")))
}

/// Ends `frames` after its first error, or with [`RpcError::Timeout`] at the deadline.
pub fn with_deadline(frames: Frames, deadline: Option<Instant>) -> Frames {
    let next = move |frames: Option<Frames>| async move {
        let mut frames = frames?;
        let frame = match deadline {
            Some(at) => tokio::time::timeout_at(at.into(), frames.next()).await.unwrap_or(Some(Err(RpcError::Timeout))),
            None => frames.next().await,
        }?;
        let rest = frame.is_ok().then_some(frames);
        Some((frame, rest))
    };
    stream::unfold(Some(frames), next).fuse().boxed()
}
