//! Routing decisions and measurements, for the debug endpoints.

use super::prune::prune;
use super::table::RoutedTable;
use crate::Broker;
use crate::request::QueryRequest;
use crate::view::View;
use cluster_catalog::Table;
use cluster_routing::observed::SegmentSet;
use cluster_sql::{Profile, SqlError};
use cluster_types::NodeRole;
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Instant;

/// Segment names by server instance name.
pub type TableRoute = BTreeMap<String, Vec<String>>;

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ServerRoutingStats {
    live: bool,
    num_in_flight_requests: u64,
    latency_ms: f64,
}

impl Broker {
    /// The route that an unfiltered query would take now, without unavailable segments.
    pub fn table_route(&self, view: &View, table: &Table) -> TableRoute {
        self.describe_route(view, table, None, None)
    }

    /// The routes that a query would take now, after pruning, by table name with type.
    pub async fn query_routes(
        &self,
        query: QueryRequest,
        database: Option<String>,
    ) -> Result<BTreeMap<String, TableRoute>, SqlError> {
        let view = self.view();
        let planned = self.plan(query, Profile::Mse, database, &view, Instant::now()).await?;
        if crate::access::is_filtered(&view, &planned.plan) {
            let message = "permission denied: a route tells where the rows are that a row filter hides";
            return Err(SqlError::new(cluster_types::ErrorCode::AccessDenied, message));
        }
        let (leaves, mut routes) = (planned.plan.leaves(), BTreeMap::new());
        for info in &planned.plan.tables {
            let scans: Vec<_> = leaves.iter().filter(|leaf| leaf.table == info.name).collect();
            for table in view.state().resolve(&info.name) {
                // The values of subqueries are not known before they run.
                let segments = match (remote(&view, table), &scans[..]) {
                    (Some(routed), [leaf]) if planned.plan.first.is_empty() => {
                        prune(routed, leaf, &planned.params).await
                    }
                    _ => None,
                };
                let fixed_replica = planned.options.boolean("useFixedReplica");
                routes.insert(table.name.clone(), self.describe_route(&view, table, segments.as_ref(), fixed_replica));
            }
        }
        Ok(routes)
    }

    /// By server instance name.
    pub fn server_routing_stats(&self) -> BTreeMap<String, ServerRoutingStats> {
        let view = self.view();
        let Some(cluster) = view.cluster().map(|view| &view.cluster) else { return BTreeMap::new() };
        let servers = view.state().topology().nodes_with(NodeRole::Server).filter(|node| view.state().is_peer(node.id));
        let servers = servers.map(|node| {
            let load = cluster.load(node.id);
            let stats = ServerRoutingStats {
                live: cluster.is_live(node.id),
                num_in_flight_requests: load.in_flight(),
                latency_ms: load.latency(cluster.started.elapsed()).as_secs_f64() * 1000.0,
            };
            (node.instance_name(NodeRole::Server), stats)
        });
        servers.collect()
    }

    fn describe_route(
        &self,
        view: &View,
        table: &Table,
        segments: Option<&SegmentSet>,
        fixed_replica: Option<bool>,
    ) -> TableRoute {
        let Some(routed) = remote(view, table) else {
            let served = view.table(table.incarnation);
            let open = table.segments().filter(|s| served.and_then(|of| of.handle(s.ordinal, s.generation)).is_some());
            return [(self.node.facts.name.clone(), open.map(|segment| segment.name.to_string()).collect())].into();
        };
        let route = routed.route(segments, routed.next_rotation(fixed_replica));
        let servers = route.servers.iter().map(|(node, segments)| {
            let online =
                segments.iter().filter(|(ordinal, generation)| !routed.offline.contains(*ordinal, *generation));
            let names = online.flat_map(|(ordinal, _)| routed.names(ordinal)).map(str::to_owned);
            (routed.cluster.server_name(*node), names.collect::<Vec<_>>())
        });
        servers.filter(|(_, names)| !names.is_empty()).collect()
    }
}

/// `None` if queries of the table run in this process.
fn remote<'a>(view: &'a View, table: &Table) -> Option<&'a RoutedTable> {
    let routed = view.cluster()?.tables.get(&table.incarnation)?;
    let is_local = routed.is_local && routed.cluster.source.is_some();
    (!is_local || routed.tails.is_some()).then_some(&**routed)
}
