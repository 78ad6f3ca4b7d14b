//! The broker's side: routes that cover every row, because a connector cannot tell that a segment was left out.

use super::halves::{divides, exact_boundary};
use super::tickets::{Ticket, split_name};
use super::time_predicate::TimePredicate;
use super::{CALL_TIMEOUT, CONNECTOR_ROUTING, TICKET, has_connector_routing};
use crate::distributed::prune::prune;
use crate::distributed::table::{ClusterView, Reads, RoutedTable};
use crate::flagged_times::awaits_survey;
use crate::query::{LOADING_POLL, LOADING_WAIT_MAX};
use crate::request::QueryRequest;
use crate::time_boundary::TimeBoundary;
use crate::view::View;
use crate::{Broker, TableRoute, access};
use cluster_auth::Delegation;
use cluster_catalog::Table;
use cluster_catalog::realtime::partition_ordinal;
use cluster_leaf::protocol::PartitionRead;
use cluster_routing::hybrid::Hybrid;
use cluster_routing::observed::SegmentSet;
use cluster_sql::{Profile, SqlError, TableCatalog};
use cluster_types::{ErrorCode, NodeRole, TableType};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Instant;

/// How often a table is routed around servers that do not take a ticket.
const ATTEMPTS_MAX: usize = 3;

impl Broker {
    /// By table name with type. Empty if there is no such table.
    pub async fn connector_routes(&self, name: &str) -> Result<BTreeMap<String, TableRoute>, SqlError> {
        self.health.iter().for_each(|health| health.note_query());
        let mut routes = BTreeMap::new();
        let view = self.view();
        if !has_connector_routing(view.state().configs()) {
            for table in view.state().resolve(name) {
                let route = self.route_by_name(&view, table)?;
                // Without segments there is no scan that could fail.
                if !table.enabled && route.values().all(Vec::is_empty) {
                    return Err(disabled(table));
                }
                routes.insert(table.name.clone(), route);
            }
            return Ok(routes);
        }
        self.admit_rate()?;
        let view = self.surveyed_view(name).await?;
        let cluster = cluster_of(&view)?;
        let mut tables = view.state().resolve(name);
        // Without splits there is no scan that could fail.
        if let Some(table) = tables.iter().find(|table| !table.enabled) {
            return Err(disabled(table));
        }
        let (mut boundary, is_hybrid) = (None, tables.len() == 2);
        if let [offline, realtime] = tables[..] {
            boundary = self.unless_flagged(&view, offline, cluster.boundary(view.state(), offline, realtime)).await?;
            if boundary.is_none() {
                routes.insert(tables.remove(0).name.clone(), TableRoute::new());
            }
        }
        for table in tables {
            let routed = &cluster.tables[&table.incarnation];
            let route = self.route_by_ticket(&view, routed, routed.units(), boundary.as_ref(), is_hybrid).await?;
            routes.insert(table.name.clone(), route);
        }
        Ok(routes)
    }

    /// The splits that a query of one table, or of one half of a hybrid table, needs.
    pub async fn connector_query_route(
        &self,
        query: QueryRequest,
        database: Option<String>,
    ) -> Result<TableRoute, SqlError> {
        self.health.iter().for_each(|health| health.note_query());
        self.admit_rate()?;
        let view = self.current_view().await?;
        let plan = |sql: Arc<str>| {
            let query = QueryRequest { sql, options: query.options.clone(), trace: query.trace };
            Box::pin(self.plan(query, Profile::Mse, database.clone(), &view, Instant::now()))
        };
        // Without the comparison, so that it prunes no late rows. The plan also checks the user's permissions.
        let predicate = TimePredicate::trailing(&query.sql);
        let mut planned = plan(predicate.as_ref().map_or_else(|| query.sql.clone(), |of| of.removed().into())).await?;
        let (routed, mut boundary) = (only_table(&view, &planned.plan)?, None);
        let name = routed.table.raw_name();
        let dividing = predicate.as_ref().filter(|predicate| divides(&view, &name, predicate));
        if let Some(predicate) = dividing {
            if has_new_push(&view, &name) && !has_new_push(&*self.surveyed_view(&name).await?, &name) {
                return Box::pin(self.connector_query_route(query.clone(), database.clone())).await;
            }
            boundary = self.unless_flagged(&view, &routed.table, exact_boundary(&view, &name, predicate)?).await?;
            if boundary.is_none() && predicate.half == TableType::Offline {
                return Ok(TableRoute::new());
            }
        } else {
            self.check_undivided(&view, &name, &query.sql)?;
            if predicate.is_some() {
                planned = plan(query.sql.clone()).await?;
            }
        }
        // Pruning would tell where the rows are that a row filter hides.
        let may_prune = planned.plan.first.is_empty() && !access::is_filtered(&view, &planned.plan);
        let leaves = planned.plan.leaves();
        let units = match leaves[..] {
            [leaf] if may_prune => prune(routed, leaf, &planned.params).await,
            _ => None,
        };
        self.route_by_ticket(
            &view,
            routed,
            units.unwrap_or_else(|| routed.units()),
            boundary.as_ref(),
            dividing.is_some(),
        )
        .await
    }

    /// A connector has no way to flag events that may count twice, so its scans also skip those that arrive after the route.
    async fn unless_flagged(
        &self,
        view: &View,
        table: &Table,
        boundary: Option<TimeBoundary>,
    ) -> Result<Option<TimeBoundary>, SqlError> {
        let Some(exact) = boundary.as_ref().filter(|of| !of.flagged.is_empty()) else { return Ok(boundary) };
        if let Some(message) = self.confirm_flags(&exact.flagged, Instant::now() + self.options.timeout).await {
            return Err(unavailable(message));
        }
        Ok(Hybrid::of(view.state(), table).and_then(|hybrid| exact.without_empty_unit(&hybrid)).or(boundary))
    }

    /// Waits as a query does, so that a job can read what it has just pushed.
    async fn surveyed_view(&self, table: &str) -> Result<Arc<View>, SqlError> {
        let deadline = Instant::now() + LOADING_WAIT_MAX.min(self.options.timeout / 2);
        loop {
            let view = self.current_view().await?;
            if !has_new_push(&view, table) || Instant::now() > deadline {
                return Ok(view);
            }
            tokio::time::sleep(LOADING_POLL).await;
        }
    }

    /// A connector has no way to flag a result as stale.
    pub(super) async fn current_view(&self) -> Result<Arc<View>, SqlError> {
        if self.health.as_ref().is_some_and(|health| health.is_isolated_server()) {
            return Err(unavailable(
                "this server has lost contact with the controllers; see `gamay status`".to_owned(),
            ));
        }
        if let Some(health) = self.health.as_ref().filter(|health| !health.is_current()) {
            let caught_up = Box::pin(health.catch_up()).await;
            caught_up.map_err(|problem| unavailable(format!("this node may be out of date: {}", problem.message)))?;
        }
        Ok(self.view())
    }

    /// Lists an unavailable segment under a server that should have it, where its scan fails.
    fn route_by_name(&self, view: &View, table: &Table) -> Result<TableRoute, SqlError> {
        if !view.row_filters(&table.raw_name()).is_empty() {
            let message = format!("permission denied: a user with a row filter needs {CONNECTOR_ROUTING}=true");
            return Err(SqlError::new(ErrorCode::AccessDenied, message));
        }
        let mut route = self.table_route(view, table);
        let Some(routed) = view.cluster().and_then(|view| view.tables.get(&table.incarnation)) else {
            return Ok(route);
        };
        let listed: HashSet<String> = route.values().flatten().cloned().collect();
        let topology = view.state().topology();
        for (unit, _) in routed.units().iter() {
            for name in routed.names(unit).into_iter().filter(|name| !listed.contains(*name)) {
                let assigned = topology.replicas(table.incarnation, unit).first().copied();
                let server = assigned.or_else(|| Some(topology.nodes_with(NodeRole::Server).next()?.id));
                let server = server.ok_or_else(|| unavailable(format!("table `{}` has no server", table.name)))?;
                route.entry(routed.cluster.server_name(server)).or_default().push(name.to_owned());
            }
        }
        Ok(route)
    }

    async fn route_by_ticket(
        &self,
        view: &View,
        routed: &RoutedTable,
        units: SegmentSet,
        boundary: Option<&TimeBoundary>,
        is_hybrid: bool,
    ) -> Result<TableRoute, SqlError> {
        let (cluster, rotation) = (&routed.cluster, routed.next_rotation(None));
        let mut failed = BTreeSet::new();
        let mut reason = "no live server has them".to_owned();
        for _ in 0..ATTEMPTS_MAX {
            let route = routed.reroute(&units, rotation, &|server, _| failed.contains(&server));
            if route.servers.values().map(|part| part.len()).sum::<u64>() < units.len() {
                break;
            }
            let mut calls = Vec::new();
            for (server, part) in &route.servers {
                let ticket = Ticket { is_hybrid, ..self.ticket(view, routed, part, boundary) };
                calls.push(cluster.link.call_json::<Ticket, String>(*server, &TICKET, &ticket, CALL_TIMEOUT));
            }
            let secrets = join_all(calls).await;
            let mut splits = TableRoute::new();
            for ((server, part), secret) in route.servers.iter().zip(secrets) {
                let name = cluster.server_name(*server);
                match secret {
                    Ok(secret) => {
                        splits.insert(name, part.iter().map(|(unit, _)| split_name(unit, &secret)).collect());
                    }
                    Err(error) => {
                        failed.insert(*server);
                        reason = format!("{name} serves no scans: {error}");
                    }
                }
            }
            if splits.len() == route.servers.len() {
                return Ok(splits);
            }
        }
        Err(unavailable(format!("segments of `{}` are unavailable: {reason}; see `gamay status`", routed.table.name)))
    }

    fn ticket(&self, view: &View, routed: &RoutedTable, units: &SegmentSet, boundary: Option<&TimeBoundary>) -> Ticket {
        let Reads { segments, partitions, .. } = routed.reads(units);
        let table = &routed.table;
        // An upsert partition is read whole, so it has all rows whichever segments hold them.
        let is_upsert = is_upsert(view, table);
        let tail = |read: &PartitionRead| {
            let names = if is_upsert { Vec::new() } else { routed.names(partition_ordinal(read.partition)) };
            (*read, names.into_iter().map(str::to_owned).collect::<Vec<_>>())
        };
        Ticket {
            owner: self.user().map(|user| user.key().to_string()).unwrap_or_default(),
            login: self.user().and_then(Delegation::of),
            table: table.incarnation,
            segments,
            tails: partitions.iter().map(tail).collect(),
            min_offsets: routed.history.offsets.of(&partitions),
            last_delete: view.state().last_delete(table.incarnation),
            boundary: boundary.map(TimeBoundary::encode),
            is_hybrid: false,
        }
    }
}

fn has_new_push(view: &View, table: &str) -> bool {
    let [offline, realtime] = view.state().resolve(table)[..] else { return false };
    let boundary = view.cluster().and_then(|cluster| cluster.boundary(view.state(), offline, realtime));
    boundary.is_some_and(|boundary| awaits_survey(&boundary.flagged))
}

pub(super) fn only_table<'a>(view: &'a View, plan: &cluster_sql::Plan) -> Result<&'a RoutedTable, SqlError> {
    let halves: Vec<_> = plan.tables.iter().flat_map(|table| view.halves(&table.name)).collect();
    match (&plan.tables[..], &halves[..]) {
        ([_], [served]) => Ok(&cluster_of(view)?.tables[&served.table().incarnation]),
        _ => {
            Err(SqlError::validation("a scan reads one table; add _OFFLINE or _REALTIME to the name of a hybrid table"))
        }
    }
}

pub(super) fn is_upsert(view: &View, table: &Table) -> bool {
    let config = table.config().ok().zip(view.schema_of(&table.name));
    config.is_some_and(|(config, schema)| matches!(config.upsert(schema), Ok(Some(_))))
}

pub(super) fn cluster_of(view: &View) -> Result<&Arc<ClusterView>, SqlError> {
    view.cluster().ok_or_else(|| SqlError::planning("the one-node engine serves no scans"))
}

fn disabled(table: &Table) -> SqlError {
    SqlError::new(ErrorCode::TableIsDisabled, format!("table `{}` is disabled", table.name))
}

pub(super) fn unavailable(message: String) -> SqlError {
    SqlError::new(ErrorCode::BrokerSegmentUnavailable, message)
}
