//! Runs this node's part of the joins of any broker.

use super::calls::{self, Calls, OPEN, OpenRequest};
use super::scans::ShareRunner;
use crate::budget::QueryBudget;
use crate::distributed::cluster::Cluster;
use crate::{Broker, BrokerOptions};
use cluster_base::rpc::{Frames, Request, RpcError, from_json};
use cluster_leaf::user_memory;
use cluster_sql::distributed::{Call, Sessions};
use cluster_sql::{ExecuteContext, SqlError};
use cluster_types::ErrorCode;
use futures_util::{StreamExt, stream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Sessions at once. Each has a thread, and its stalled streams take up the window of its connections.
const SESSIONS_MAX: usize = 16;

/// The other threads stay free for this node's own queries.
pub(crate) fn sessions_max(options: &BrokerOptions) -> usize {
    (options.queries_max / 2).clamp(1, SESSIONS_MAX)
}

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
        let OpenRequest { setup, share, remaining_micros, user, servers } = from_json(body)?;
        for (node, address) in servers {
            cluster.link.introduce(node, address);
        }
        let Some(session_share) = self.users.join_sessions.try_take(user.as_ref(), 1) else {
            let message = "a server already runs the user's share of its distributed joins; retry later";
            return Ok(Sessions::refuse(SqlError::new(ErrorCode::ServerOutOfCapacity, message)).map(Ok).boxed());
        };
        let leaves = cluster.local_leaves.get().cloned();
        let leaves = leaves.ok_or_else(|| RpcError::Refused("the node is not a running server".to_owned()))?;
        let (deadline, cancel) =
            (Instant::now() + Duration::from_micros(remaining_micros), Arc::<AtomicBool>::default());
        let limit = self.options.query_memory_bytes.min(user.as_ref().map_or(u64::MAX, |user| user.memory_bytes));
        let budget = QueryBudget::new(limit, &self.options.spill);
        if let Some(user) = &user {
            budget.shared().join(&user_memory::group_of(user));
        }
        let budget = Arc::new(budget.until(deadline, cancel.clone()).scheduled(&self.users.scheduler, user.as_ref()));
        let calls = Arc::new(Calls { cluster: cluster.clone(), deadline });
        let share = from_json(share.as_bytes())?;
        let scans = ShareRunner {
            share,
            user,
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
        let frames = cluster.join_sessions.open(&setup, Arc::new(scans), calls, context, sessions_max(&self.options));
        let guard = (CancelOnDrop(cancel), session_share);
        let forward = move |frame| {
            let _held = &guard;
            Ok(frame)
        };
        Ok(frames.map(forward).boxed())
    }
}
