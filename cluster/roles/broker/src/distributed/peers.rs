//! Calls between brokers: listing and cancelling queries, and the system tables that have rows from every node.

use super::cluster::Cluster;
use crate::Broker;
use crate::system::{self, Known};
use crate::view::View;
use arrow_array::RecordBatch;
use bytes::Bytes;
use cluster_base::rpc::{Method, Request, RpcError, from_json, to_json};
use cluster_leaf::protocol::QUERY_ROLES;
use cluster_types::{NodeRole, Plane, Roles};
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use shard_plan::wire;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

static LIST: Method = Method { name: "query.list", plane: Plane::Query, callers: QUERY_ROLES };
static CANCEL: Method = Method { name: "query.cancel", plane: Plane::Query, callers: QUERY_ROLES };
static ROWS: Method = Method { name: "system.rows", plane: Plane::Query, callers: QUERY_ROLES };
static USER_ROWS: Method = Method { name: "system.userRows", plane: Plane::Query, callers: QUERY_ROLES };

const PEER_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum QueryId {
    /// The response's `requestId`.
    Request(u64),
    /// The query option `clientQueryId`.
    Client(String),
}

/// SQL by request id.
type Queries = BTreeMap<u64, String>;

impl Broker {
    /// Lets the other nodes of the cluster list and cancel this broker's queries, and run parts of their joins here.
    pub fn serve_peers(self: &Arc<Self>) {
        self.serve_joins();
        self.serve(&LIST, |broker, _| Ok(to_json(&broker.own_queries())));
        self.serve(&CANCEL, |broker, body| {
            let (name, id): (Option<String>, QueryId) = from_json(body)?;
            Ok(to_json(&broker.cancel_own(name.as_deref(), &id)))
        });
        self.serve(&ROWS, |broker, body| broker.encoded_rows(&from_json::<String>(body)?, &broker.view()));
        self.serve(&USER_ROWS, |broker, body| {
            let (name, user): (String, String) = from_json(body)?;
            broker.encoded_rows(&name, &broker.view().restricted(Arc::new(|_| false), Some(&user.into())))
        });
    }

    fn encoded_rows(&self, name: &str, view: &View) -> Result<Bytes, RpcError> {
        let table = system::find(name).ok_or_else(|| RpcError::Refused(format!("no system table `{name}`")))?;
        let known = Known { view, shards: self.server.shards(), node: &self.node };
        let encoded = table.batch(&known).and_then(|batch| wire::encode_batches(&batch.schema(), &[batch]));
        encoded.map(Bytes::from).map_err(|error| RpcError::Failed(error.to_string()))
    }

    pub(super) fn serve(
        self: &Arc<Self>,
        method: &'static Method,
        respond: fn(&Broker, &[u8]) -> Result<Bytes, RpcError>,
    ) {
        // The broker owns the link, which owns its handlers.
        let broker = Arc::downgrade(self);
        let handler = move |request: Request| {
            let broker = broker.upgrade().ok_or_else(|| RpcError::Failed("the node is stopping".to_owned()));
            stream::iter([broker.and_then(|broker| respond(&broker, &request.body))]).boxed()
        };
        if let Some(view) = self.view().cluster() {
            view.cluster.link.serve(method, Arc::new(handler));
        }
    }

    /// The running queries of every broker and controller that responds, by broker id.
    pub async fn cluster_queries(&self) -> BTreeMap<String, Queries> {
        let mut all = BTreeMap::from([self.own_queries()]);
        if let Some(view) = self.view().cluster() {
            let decode = |frame: &[u8]| from_json::<(String, Queries)>(frame);
            for (broker, queries) in broadcast(&view.cluster, QUERY_ROLES, &LIST, Bytes::new(), decode).await {
                all.entry(broker).or_default().extend(queries);
            }
        }
        all
    }

    /// Cancels a query on the named broker, or on any. Returns whether it was running; `None` if no such broker responded.
    pub async fn cancel_in_cluster(&self, broker: Option<&str>, id: &QueryId) -> Option<bool> {
        let mut outcomes = vec![self.cancel_own(broker, id)];
        if let Some(view) = self.view().cluster() {
            let body = to_json(&(broker, id));
            outcomes.extend(broadcast(&view.cluster, QUERY_ROLES, &CANCEL, body, from_json::<Option<bool>>).await);
        }
        outcomes.into_iter().flatten().max()
    }

    fn own_queries(&self) -> (String, Queries) {
        (self.options.id.clone(), self.running().list().into_iter().map(|query| (query.id, query.sql)).collect())
    }

    fn cancel_own(&self, broker: Option<&str>, id: &QueryId) -> Option<bool> {
        broker.is_none_or(|name| name == self.options.id).then(|| match id {
            QueryId::Request(id) => self.running().cancel(*id),
            QueryId::Client(id) => self.running().cancel_client(id),
        })
    }
}

/// The other nodes' own rows of a system table.
pub(super) async fn rows(cluster: &Cluster, table: &str) -> Vec<RecordBatch> {
    let roles = if table == "system.nodes" { Roles::ANY } else { QUERY_ROLES };
    broadcast(cluster, roles, &ROWS, to_json(&table), decode_rows).await.concat()
}

/// The other nodes' rows about one user's queries.
pub(super) async fn rows_of_user(cluster: &Cluster, table: &str, user: &str) -> Vec<RecordBatch> {
    broadcast(cluster, QUERY_ROLES, &USER_ROWS, to_json(&(table, user)), decode_rows).await.concat()
}

fn decode_rows(frame: &[u8]) -> Result<Vec<RecordBatch>, RpcError> {
    wire::decode_batches(frame, frame.len()).map_err(|error| RpcError::Failed(error.to_string()))
}

/// Calls every other node that is up and has one of `roles`. Monitoring must work during an outage, so nodes that do not
/// respond are left out.
async fn broadcast<T>(
    cluster: &Cluster,
    roles: Roles,
    method: &'static Method,
    body: Bytes,
    decode: fn(&[u8]) -> Result<T, RpcError>,
) -> Vec<T> {
    let (state, _) = cluster.newest();
    let mut calls = Vec::new();
    for node in state.topology().nodes() {
        let is_related = state.is_peer(node.id) || node.roles.contains(NodeRole::Controller);
        if node.up && node.roles.intersects(roles) && is_related && node.id != cluster.link.local() {
            let (node, mut frames) = (node.id, cluster.link.call(node.id, method, body.clone(), Some(PEER_TIMEOUT)));
            calls.push(async move {
                let response = frames.next().await?.and_then(|frame| decode(&frame));
                response.inspect_err(|error| tracing::warn!(%node, method.name, %error, "a node did not respond")).ok()
            });
        }
    }
    join_all(calls).await.into_iter().flatten().collect()
}
