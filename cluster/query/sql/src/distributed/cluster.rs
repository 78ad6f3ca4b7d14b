//! What a distributed query needs from the node that it runs on.

use crate::error::Result;
use crate::execution::execute::LeafRunner;
use bytes::Bytes;
use cluster_types::NodeId;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use shard_plan::LeafPlan;
use std::collections::HashMap;
use std::sync::Arc;

/// The response of a call. Dropping it cancels the call. A node that cannot be reached is `ServerNotResponding`.
pub type Frames = BoxStream<'static, Result<Bytes>>;

/// A call to an open session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Call {
    /// The broker sends the plan of a stage.
    Plan,
    /// A task reads one output partition of another.
    Rows,
    /// The broker collects statistics at the end.
    Report,
}

/// Delivers the calls of one query to [`super::Sessions::respond`] on other nodes.
pub trait Network: Send + Sync {
    fn local(&self) -> NodeId;

    fn call(&self, node: NodeId, call: Call, body: Bytes) -> Frames;
}

/// The cluster as one query on a broker sees it.
pub trait Cluster: Send + Sync {
    fn network(&self) -> Arc<dyn Network>;

    /// Gives each row of the leaves' tables to exactly one server, or fails. Avoids servers that this query has lost.
    fn assign<'a>(&'a self, leaves: &'a [&'a LeafPlan]) -> BoxFuture<'a, Result<Assignment>>;

    /// Like [`Cluster::assign`], but if `may_replicate`, gives all servers the dimension tables that they all have.
    /// Returns those too. They are not among [`Assignment::tables`].
    fn assign_or_replicate<'a>(
        &'a self,
        leaves: &'a [&'a LeafPlan],
        _may_replicate: bool,
    ) -> BoxFuture<'a, Result<(Assignment, Vec<String>)>> {
        Box::pin(async move { Ok((self.assign(leaves).await?, Vec::new())) })
    }

    /// Calls [`super::Sessions::open`] on the server. The frames end with an error as soon as the server is lost.
    fn open(&self, server: &Server, setup: Vec<u8>) -> Frames;

    /// Receives each server's [`ServerScans::summary`] when the query has succeeded.
    fn add_summary(&self, summary: &[u8]);
}

/// Runs leaves over the segments that were assigned to this server. Aggregates are returned as states, in memory.
pub trait ServerScans: LeafRunner {
    /// Statistics that [`crate::LeafStats`] has no place for.
    fn summary(&self) -> Vec<u8>;
}

#[derive(Debug, Default)]
pub struct Assignment {
    pub servers: Vec<Server>,
    /// The tables that the servers scan. Others, such as system tables, are read by the broker.
    pub tables: HashMap<String, Option<PartitionColumn>>,
}

#[derive(Debug)]
pub struct Server {
    pub node: NodeId,
    pub name: String,
    /// Its share of the tables, in the encoding of the [`Cluster`].
    pub scans: String,
}

/// A column whose value decides which server scans a row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionColumn {
    pub name: String,
    /// Tables of one group have equal values on the same server.
    pub group: usize,
}
