//! Per-table query quotas: `quota.maxQueriesPerSecond`, divided evenly among the table's brokers.

use crate::view::View;
use cluster_catalog::State;
use cluster_catalog::topology::DEFAULT_TENANT;
use cluster_routing::RateLimiter;
use cluster_sql::{Plan, SqlError};
use cluster_types::sync::lock;
use cluster_types::{ErrorCode, NodeRole, TableConfig, TableIncarnation};
use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Instant;

/// The namespace of the records, by node id, of the brokers that enforce no quotas.
pub const EXEMPT_BROKERS: &str = "broker.quotaExempt";

/// The quota of the whole cluster, if the config has a valid one.
pub fn queries_per_second(config: &TableConfig) -> Option<f64> {
    let rate: f64 = config.quota.as_ref()?.max_queries_per_second.as_ref()?.trim().parse().ok()?;
    (rate.is_finite() && rate > 0.0).then_some(rate)
}

/// One broker's part of the quota.
pub fn broker_share(state: &State, config: &TableConfig) -> Option<f64> {
    let rate = queries_per_second(config)?;
    let tenant = config.tenants.get("broker").and_then(|name| name.as_str()).unwrap_or(DEFAULT_TENANT);
    let tag = format!("{tenant}_BROKER");
    let brokers = state.topology().nodes_with(NodeRole::Broker);
    Some(rate / brokers.filter(|node| node.up && node.enabled && node.tags.contains(&tag)).count().max(1) as f64)
}

pub(crate) struct Quotas {
    started: Instant,
    tables: Mutex<HashMap<TableIncarnation, RateLimiter>>,
}

impl Quotas {
    pub fn new() -> Quotas {
        Quotas { started: Instant::now(), tables: Mutex::default() }
    }

    /// Counts a query once against each of its tables.
    pub fn admit(&self, view: &View, plan: &Plan) -> Result<(), SqlError> {
        let mut counted = Vec::new();
        for table in plan.tables.iter().flat_map(|info| view.halves(&info.name)).map(|served| served.table()) {
            let share = table.config().ok().and_then(|config| broker_share(view.state(), config));
            let Some(share) = share.filter(|_| !counted.contains(&table.incarnation)) else { continue };
            counted.push(table.incarnation);
            let mut tables = lock(&self.tables);
            if !tables.contains_key(&table.incarnation) {
                tables.retain(|known, _| view.state().table(*known).is_some());
            }
            if !tables.entry(table.incarnation).or_default().try_acquire(share, self.started.elapsed())
                && !is_exempt(view)
            {
                let message = format!(
                    "table {} exceeded its quota of {share} queries per second on this broker; retry later or raise \
                     quota.maxQueriesPerSecond",
                    table.name
                );
                return Err(SqlError::new(ErrorCode::TooManyRequests, message));
            }
        }
        Ok(())
    }
}

fn is_exempt(view: &View) -> bool {
    view.cluster().is_some_and(|of| view.state().record(EXEMPT_BROKERS, &of.cluster.link.local().to_string()).is_some())
}
