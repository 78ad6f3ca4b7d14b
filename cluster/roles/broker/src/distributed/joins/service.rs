//! Runs this node's part of the joins of any broker.

use super::calls::{self, Calls, OPEN, OpenRequest};
use super::scans::ShareRunner;
use crate::Broker;
use crate::budget::QueryBudget;
use crate::distributed::cluster::Cluster;
use cluster_base::rpc::{Frames, Request, RpcError, from_json};
use cluster_sql::ExecuteContext;
use cluster_sql::distributed::Call;
use futures_util::{StreamExt, stream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Sessions at once. Each has a thread, and its stalled streams take up the window of its connections.
const SESSIONS_MAX: usize = 16;

struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Broker {
    pub(in crate::distributed) fn serve_joins(self: &Arc<Self>) {
        let Some(cluster) = self.view().cluster().map(|view| view.cluster.clone()) else { return };
        for call in [Call::Plan, Call::Rows, Call::Report] {
            let sessions = cluster.join_sessions.clone();
            let respond = move |request: Request| sessions.respond(call, request.body).map(Ok).boxed();
            cluster.link.serve(calls::method(call), Arc::new(respond));
        }
        // They own the link, which owns its handlers.
        let owners = (Arc::downgrade(self), Arc::downgrade(&cluster));
        let open = move |request: Request| {
            let owners = owners.0.upgrade().zip(owners.1.upgrade());
            let owners = owners.ok_or_else(|| RpcError::Failed("the node is stopping".to_owned()));
            let opened = owners.and_then(|(broker, cluster)| broker.open_session(cluster, &request.body));
            opened.unwrap_or_else(|error| stream::iter([Err(error)]).boxed())
        };
        cluster.link.serve(&OPEN, Arc::new(open));
    }

    fn open_session(&self, cluster: Arc<Cluster>, body: &[u8]) -> Result<Frames, RpcError> {
        let OpenRequest { setup, share, remaining_micros } = from_json(body)?;
        let leaves = cluster.local_leaves.get().cloned();
        let leaves = leaves.ok_or_else(|| RpcError::Refused("the node is not a running server".to_owned()))?;
        let (deadline, cancel) =
            (Instant::now() + Duration::from_micros(remaining_micros), Arc::<AtomicBool>::default());
        let budget = QueryBudget::new(self.options.query_memory_bytes, &self.options.spill);
        let budget = Arc::new(budget.until(deadline, cancel.clone()));
        let calls = Arc::new(Calls { cluster: cluster.clone(), deadline });
        let share = from_json(share.as_bytes())?;
        let scans = ShareRunner {
            share,
            leaves,
            calls: calls.clone(),
            budget: budget.clone(),
            realtime: Default::default(),
            cores: self.server.shards().count(),
        };
        let context = ExecuteContext {
            registry: self.registry.clone(),
            threads: self.threads.clone(),
            budget,
            cancel: cancel.clone(),
            deadline: Some(deadline),
            disk: self.options.sort_spill.clone(),
            measured: false,
        };
        cluster.joins.inc();
        // The other threads stay free for this node's own queries.
        let sessions_max = (self.options.queries_max / 2).clamp(1, SESSIONS_MAX);
        let frames = cluster.join_sessions.open(&setup, Arc::new(scans), calls, context, sessions_max);
        let guard = CancelOnDrop(cancel);
        let forward = move |frame| {
            let _held = &guard;
            Ok(frame)
        };
        Ok(frames.map(forward).boxed())
    }
}
