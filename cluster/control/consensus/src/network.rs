//! Carries the core's messages over a [`Link`].

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::Duration;

use bytes::Bytes;
use cluster_base::rpc::{self, Link, Method, RpcError};
use cluster_base::tasks::Task;
use cluster_types::{NodeId, Plane, Roles};
use futures_util::stream::{self, StreamExt};
use prost::Message as _;
use raft::eraftpb::Message;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use crate::protocol::{Input, Request, Response};

static RAFT: Method = Method { name: "catalog.raft", plane: Plane::Control, callers: Roles::CONTROLLER };
static REQUEST: Method = Method { name: "catalog.request", plane: Plane::Control, callers: Roles::ANY };
static SNAPSHOT: Method = Method { name: "catalog.snapshot", plane: Plane::Bulk, callers: Roles::ANY };

/// For each method, the bytes of received calls that may wait for the core. Further calls fail and are retried.
const INBOX_BYTES_MAX: usize = 64 << 20;
const CALL_OVERHEAD_BYTES: usize = 1024;
/// Raft messages that may wait for one peer, and that go into one call.
const OUTBOX_MAX: usize = 256;
const BATCH_MAX: usize = 16;
const SEND_TIMEOUT: Duration = Duration::from_secs(2);

/// What the network hands to the core's thread. A permit holds the call's share of the inbox.
pub enum Received {
    Input(Input),
    Raft(Vec<Message>, OwnedSemaphorePermit),
    Request(IncomingRequest, OwnedSemaphorePermit),
}

pub struct IncomingRequest {
    pub from: NodeId,
    pub roles: Roles,
    pub request: Request,
    pub reply: oneshot::Sender<Response>,
}

#[derive(prost::Message)]
struct Messages {
    #[prost(message, repeated, tag = "1")]
    messages: Vec<Message>,
}

pub struct Network<E> {
    link: Arc<dyn Link>,
    runtime: Handle,
    inbox: Sender<E>,
    outboxes: HashMap<NodeId, mpsc::Sender<Message>>,
}

impl<E: From<Received> + Send + 'static> Network<E> {
    pub fn new(link: Arc<dyn Link>, runtime: Handle, inbox: Sender<E>) -> Network<E> {
        Network { link, runtime, inbox, outboxes: HashMap::new() }
    }

    /// For a controller.
    pub fn serve_raft(&self) {
        self.serve_method(&RAFT, |call, permit, inbox| async move {
            let Messages { messages } =
                Messages::decode(call.body).map_err(|e| RpcError::Refused(format!("malformed frame: {e}")))?;
            if messages.iter().any(|message| message.from != call.caller.0) {
                return Err(RpcError::Refused("a node can only send its own Raft messages".to_owned()));
            }
            inbox.send(Received::Raft(messages, permit).into()).map_err(|_| stopped())?;
            Ok(Bytes::new())
        });
    }

    /// Every node offers its committed entries, so that others can catch up while no controller runs.
    pub fn serve_requests(&self) {
        for method in [&REQUEST, &SNAPSHOT] {
            self.serve_method(method, |call, permit, inbox| async move {
                let (request, (reply, response)) = (rpc::from_json(&call.body)?, oneshot::channel());
                let incoming = IncomingRequest { from: call.caller, roles: call.roles, request, reply };
                inbox.send(Received::Request(incoming, permit).into()).map_err(|_| stopped())?;
                Ok(response.await.map_err(|_| stopped())?.encode().into())
            });
        }
    }

    fn serve_method<F>(&self, method: &'static Method, handle: fn(rpc::Request, OwnedSemaphorePermit, Sender<E>) -> F)
    where
        F: Future<Output = Result<Bytes, RpcError>> + Send + 'static,
    {
        let (inbox, space) = (self.inbox.clone(), Arc::new(Semaphore::new(INBOX_BYTES_MAX)));
        let handler = move |call: rpc::Request| match space
            .clone()
            .try_acquire_many_owned((call.body.len() + CALL_OVERHEAD_BYTES) as u32)
        {
            Ok(permit) => stream::once(handle(call, permit, inbox.clone())).boxed(),
            Err(_) => stream::iter([Err(RpcError::Failed("the controller is overloaded".to_owned()))]).boxed(),
        };
        self.link.serve(method, Arc::new(handler));
    }

    pub fn send(&mut self, message: Message) {
        let to = NodeId(message.to);
        let outbox = self.outboxes.entry(to).or_insert_with(|| {
            let (outbox, queued) = mpsc::channel(OUTBOX_MAX);
            let (link, queued, inbox) = (self.link.clone(), Arc::new(Mutex::new(queued)), self.inbox.clone());
            let send = move || send_in_order(link.clone(), to, queued.clone(), inbox.clone());
            self.runtime.spawn(Task::new("raft-sender").may_finish().restart_on_failure(send));
            outbox
        });
        // Raft resends what a full outbox drops.
        outbox.try_send(message).ok();
    }

    pub fn call(&self, call: u64, to: NodeId, request: Request) {
        let (link, inbox) = (self.link.clone(), self.inbox.clone());
        self.runtime.spawn(async move {
            let response = call_core(&*link, to, &request).await;
            inbox.send(Received::Input(Input::Response { call, response }).into()).ok();
        });
    }
}

/// `None` if the call fails or times out.
pub async fn call_core(link: &dyn Link, to: NodeId, request: &Request) -> Option<Response> {
    let method = if matches!(request, Request::Snapshot(_)) { &SNAPSHOT } else { &REQUEST };
    Response::decode(&call_once(link, to, method, rpc::to_json(request), request.timeout()).await?)
}

async fn send_in_order<E: From<Received>>(
    link: Arc<dyn Link>,
    to: NodeId,
    queued: Arc<Mutex<mpsc::Receiver<Message>>>,
    inbox: Sender<E>,
) {
    let mut queued = queued.lock().await;
    let mut batch = Messages::default();
    while queued.recv_many(&mut batch.messages, BATCH_MAX).await > 0 {
        let body = std::mem::take(&mut batch).encode_to_vec();
        if call_once(&*link, to, &RAFT, body.into(), SEND_TIMEOUT).await.is_none() {
            // What has queued up meanwhile is stale.
            while queued.try_recv().is_ok() {}
            inbox.send(Received::Input(Input::Unreachable(to)).into()).ok();
        }
    }
}

async fn call_once(
    link: &dyn Link,
    to: NodeId,
    method: &'static Method,
    body: Bytes,
    timeout: Duration,
) -> Option<Bytes> {
    let frame = link.call(to, method, body, Some(timeout)).next().await?;
    frame.inspect_err(|error| tracing::debug!(%to, method = method.name, %error, "a call failed")).ok()
}

fn stopped() -> RpcError {
    RpcError::Unreachable("the controller has stopped".to_owned())
}
