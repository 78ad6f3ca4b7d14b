//! The methods of distributed joins. They use the query plane, like leaves.

use crate::distributed::cluster::Cluster;
use bytes::Bytes;
use cluster_auth::Requester;
use cluster_base::rpc::{Method, RpcError};
use cluster_leaf::protocol::QUERY_ROLES;
use cluster_sql::SqlError;
use cluster_sql::distributed::{Call, Frames, Network};
use cluster_types::{ErrorCode, NodeAddress, NodeId, Plane, Roles};
use futures_util::{StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The session lasts as long as the call.
pub(super) static OPEN: Method = Method { name: "join.open", plane: Plane::Query, callers: QUERY_ROLES };
static PLAN: Method = Method { name: "join.plan", plane: Plane::Query, callers: QUERY_ROLES };
static REPORT: Method = Method { name: "join.report", plane: Plane::Query, callers: QUERY_ROLES };
/// Servers may call it too. They need the session's random id, which only the nodes of the query know.
static ROWS: Method = Method { name: "join.rows", plane: Plane::Query, callers: Roles::ALL };

/// Lets a session's own timeout error arrive first.
const TIMEOUT_SLACK: Duration = Duration::from_millis(100);

#[derive(Serialize, Deserialize)]
pub(super) struct OpenRequest {
    pub setup: Vec<u8>,
    /// An encoded [`super::scans::Share`].
    pub share: String,
    pub remaining_micros: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<Requester>,
    /// With subscriptions: the query's servers, which may be of several tenants and not know each other.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub servers: Vec<(NodeId, NodeAddress)>,
}

pub(super) fn method(call: Call) -> &'static Method {
    match call {
        Call::Plan => &PLAN,
        Call::Rows => &ROWS,
        Call::Report => &REPORT,
    }
}

/// The calls of one query.
pub(super) struct Calls {
    pub cluster: Arc<Cluster>,
    pub deadline: Instant,
}

impl Calls {
    pub fn remaining(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    pub fn send(&self, node: NodeId, method: &'static Method, body: Bytes) -> Frames {
        let (cluster, timeout) = (self.cluster.clone(), self.remaining() + TIMEOUT_SLACK);
        let failed = move |error| match error {
            RpcError::Timeout => {
                SqlError::new(ErrorCode::ExecutionTimeout, "the query ran past its timeout (timeoutMs)")
            }
            error => lost(&cluster, node, error),
        };
        self.cluster.link.call(node, method, body, Some(timeout)).map_err(failed).boxed()
    }
}

impl Network for Calls {
    fn local(&self) -> NodeId {
        self.cluster.link.local()
    }

    fn call(&self, node: NodeId, call: Call, body: Bytes) -> Frames {
        self.send(node, method(call), body)
    }
}

pub(super) fn lost(cluster: &Cluster, node: NodeId, reason: impl std::fmt::Display) -> SqlError {
    let message =
        format!("{} failed during a distributed join: {reason}; run the query again", cluster.server_name(node));
    SqlError::new(ErrorCode::ServerNotResponding, message)
}
