//! Inspects and repairs the segments of a table, through the servers that hold them.

use crate::push::time_range;
use crate::{Controller, Error, Result};
use cluster_base::rpc::Method;
use cluster_catalog::{Segment, Table};
use cluster_routing::rewrites::RESET;
use cluster_types::{NodeId, NodeRole, SegmentOrdinal};
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::sync::Arc;

/// More than a server builds at once by default, so that its own throttle sets the pace.
const CALLS_PER_SERVER: usize = 4;
const CALLS_MAX: usize = 32;

impl Controller {
    /// Calls a method of [`cluster_routing::rewrites`] on one replica of each segment. Follows a segment that is
    /// replaced meanwhile, and leaves out one that is removed. Blocks.
    pub fn query_segments<T: DeserializeOwned + Send + Sync>(
        &self,
        table: &Table,
        segments: &[&Arc<Segment>],
        method: &'static Method,
    ) -> Result<Vec<(Arc<Segment>, T)>> {
        let cluster = self.replacing_cluster()?;
        let current = |ordinal| self.state().table(table.incarnation)?.segment_by_ordinal(ordinal).cloned();
        let answers = self.in_parallel(segments, |listed| {
            loop {
                let segment = current(listed.ordinal)?;
                match cluster.query_any(table, &segment, method) {
                    Err(_) if self.catalog.barrier().is_ok() && current(segment.ordinal).as_ref() != Some(&segment) => {
                    }
                    answer => return Some(answer.map(|answer| (segment, answer))),
                }
            }
        });
        answers.into_iter().flatten().collect()
    }

    /// Verifies the copies on one server or on all, then downloads again whatever is damaged or failed to load.
    pub fn reset_segments(&self, table: &Table, segments: &[&Arc<Segment>], server: Option<NodeId>) -> Result<()> {
        let verified = self.in_parallel(segments, |segment| {
            let cluster = self.replacing_cluster()?;
            let (request, nodes) = (cluster.request(table, segment), cluster.loaded_replicas(table, segment));
            let mut nodes = nodes.into_iter().filter(|node| server.is_none_or(|only| only == *node));
            let verified = nodes.try_for_each(|node| cluster.query::<()>(node, &RESET, &request));
            verified.map_err(|error| Error::Busy(format!("cannot reset segment `{}`: {error}", segment.name)))
        });
        self.server().reload(&self.state());
        verified.into_iter().collect()
    }

    /// The segments whose time range in the catalog is not what the current time column and format give.
    pub fn outdated_time_ranges(&self, table: &Table) -> Result<BTreeSet<SegmentOrdinal>> {
        let (schema, mut outdated) = (self.schema_of(table)?, BTreeSet::new());
        let Some(column) = self.ranged_time_column(table, &schema)? else {
            return Err(Error::Invalid(format!("table `{}` has no time column that gives time ranges", table.name)));
        };
        for segment in table.segments() {
            let range = time_range(&self.footer(segment)?, &segment.name, &schema, Some(column))?;
            if range != (segment.min_time_ms, segment.max_time_ms) {
                outdated.insert(segment.ordinal);
            }
        }
        Ok(outdated)
    }

    /// The results are in the order of `items`.
    pub(crate) fn in_parallel<I: Sync, T: Send>(&self, items: &[I], call: impl Fn(&I) -> T + Sync) -> Vec<T> {
        let servers = self.state().topology().nodes_with(NodeRole::Server).count();
        cluster_ingest::parallel::map((servers * CALLS_PER_SERVER).min(CALLS_MAX), items.iter().collect(), call)
    }
}
