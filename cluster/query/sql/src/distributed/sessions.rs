//! The sessions of a node: starts them on threads of their own, and hands them the calls that arrive.

use super::cluster::{Call, Network, ServerScans};
use super::protocol::{self, Request, Setup};
use super::session::{Job, Role, Session, failed};
use crate::context::ExecuteContext;
use crate::error::{Result, SqlError};
use crate::execution::workers;
use crate::functions::{batch_memory, watch};
use bytes::Bytes;
use cluster_types::ErrorCode;
use cluster_types::sync::lock;
use datafusion::logical_expr::LogicalPlan;
use futures::future::{AbortHandle, FutureExt, abortable};
use futures::stream::{self, BoxStream, StreamExt};
use prost::Message;
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use tokio::sync::mpsc;
use uuid::Uuid;

/// Frames of one response that may wait for the network.
const QUEUED_FRAMES: usize = 2;

#[derive(Default)]
pub struct Sessions {
    open: Mutex<HashMap<Uuid, mpsc::UnboundedSender<Job>>>,
}

/// Makes a session reachable until it is dropped.
pub(super) struct Registration {
    sessions: Arc<Sessions>,
    id: Uuid,
}

impl Drop for Registration {
    fn drop(&mut self) {
        lock(&self.sessions.open).remove(&self.id);
    }
}

impl Sessions {
    /// Starts a server's session, unless the node has `sessions_max` already. It ends when the frames are dropped.
    pub fn open(
        self: &Arc<Self>,
        setup: &[u8],
        scans: Arc<dyn ServerScans>,
        network: Arc<dyn Network>,
        context: ExecuteContext,
        sessions_max: usize,
    ) -> BoxStream<'static, Bytes> {
        let start = || -> Result<_> {
            let (setup, engine): (Setup, _) = (protocol::from_json(setup)?, protocol::engine()?);
            if setup.engine != engine {
                let message = format!("the broker runs {} and a server {engine}; finish the upgrade", setup.engine);
                return Err(SqlError::new(ErrorCode::ServerNotResponding, message));
            }
            let (registration, jobs) = self.register(setup.server_session, sessions_max)?;
            let context = ExecuteContext { measured: setup.measured, ..context };
            Ok(on_own_thread(context.clone(), async move {
                let _registration = registration;
                batch_memory::start(&LogicalPlan::default(), context.budget.limit()).map_err(failed)?;
                batch_memory::limit_rows(setup.batch_rows);
                let cores = scans.cores();
                let session = Session::start(setup, Role::Server(scans), network, context)?;
                let (partitions, serving) = (session.0.partitions, session.0.clone().serve(jobs));
                if partitions == 1 {
                    return Ok(serving.await);
                }
                let ended = workers::run(partitions, cores.max(partitions), serving.map(Ok)).await?;
                Ok(ended.unwrap_or_else(|| SqlError::execution(batch_memory::TOO_WIDE)))
            }))
        };
        match start() {
            Ok(running) => {
                let ended = async { protocol::failure_frame(running.await.unwrap_or_else(|error| error), None) };
                stream::iter([protocol::data_frame(Bytes::new())]).chain(stream::once(ended)).boxed()
            }
            Err(error) => Sessions::refuse(error),
        }
    }

    /// The frames of a session that is not opened.
    pub fn refuse(error: SqlError) -> BoxStream<'static, Bytes> {
        stream::iter([protocol::failure_frame(error, None)]).boxed()
    }

    /// Does not block. Dropping the frames cancels the call.
    pub fn respond(&self, call: Call, body: Bytes) -> BoxStream<'static, Bytes> {
        let (reply, mut frames) = mpsc::channel(QUEUED_FRAMES);
        let delivered = Request::decode(body).map_err(protocol::malformed).and_then(|request| {
            let session = lock(&self.open).get(&request.session_id()?).cloned().ok_or_else(protocol::session_ended)?;
            session.send(Job { call, request, reply }).map_err(|_| protocol::session_ended())
        });
        match delivered {
            Ok(()) => stream::poll_fn(move |context| frames.poll_recv(context)).boxed(),
            Err(error) => stream::iter([protocol::failure_frame(error, None)]).boxed(),
        }
    }

    pub(super) fn register(
        self: &Arc<Self>,
        id: u128,
        sessions_max: usize,
    ) -> Result<(Registration, mpsc::UnboundedReceiver<Job>)> {
        let (id, mut open) = (Uuid::from_u128(id), lock(&self.open));
        if open.len() >= sessions_max {
            let message = format!("a server already runs {sessions_max} distributed joins; retry later");
            return Err(SqlError::new(ErrorCode::ServerOutOfCapacity, message));
        }
        let (sender, jobs) = mpsc::unbounded_channel();
        open.insert(id, sender);
        Ok((Registration { sessions: self.clone(), id }, jobs))
    }
}

struct AbortOnDrop(AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Starts `work` at once, under the query's limits. Dropping the future ends it and all tasks that it has spawned.
pub(super) fn on_own_thread<T, F>(
    context: ExecuteContext,
    work: F,
) -> impl Future<Output = Result<T>> + Send + use<T, F>
where
    T: Send + 'static,
    F: Future<Output = Result<T>> + Send + 'static,
{
    let (work, handle) = abortable(work);
    let guard = AbortOnDrop(handle.clone());
    let task = context.threads.clone().spawn_blocking(move || watch::run(context, handle, work));
    async move {
        let _guard = guard;
        task.await.map_err(|error| SqlError::new(ErrorCode::Internal, format!("the query's task ended: {error}")))?
    }
}
