//! Pinot's query quotas of databases and applications, divided evenly among the brokers.

use cluster_catalog::State;
use cluster_routing::RateLimiter;
use cluster_sql::{Planned, SqlError};
use cluster_types::sync::lock;
use cluster_types::table_name::DEFAULT_DATABASE;
use cluster_types::{ErrorCode, NodeRole};
use std::collections::HashMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Clients choose the names of applications.
const LIMITERS_MAX: usize = 10_000;
pub const NAME_BYTES_MAX: usize = 128;
/// By then a limiter has forgotten its queries, unless its rate is tiny.
const IDLE: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum QuotaKind {
    Database,
    Application,
}

impl QuotaKind {
    /// Of the catalog's records, which hold the rate by name.
    pub fn namespace(self) -> &'static str {
        match self {
            QuotaKind::Database => "quota.databases",
            QuotaKind::Application => "quota.applications",
        }
    }

    /// The cluster config for names without a record.
    pub fn default_config(self) -> &'static str {
        match self {
            QuotaKind::Database => "databaseMaxQueriesPerSecond",
            QuotaKind::Application => "applicationMaxQueriesPerSecond",
        }
    }

    pub fn default_rate<'a>(self, mut configs: impl Iterator<Item = (&'a str, &'a str)>) -> Option<f64> {
        parse_rate(configs.find(|(key, _)| *key == self.default_config())?.1)
    }

    /// Queries per second in the whole cluster. A negative rate is no limit.
    pub fn rate(self, state: &State, name: &str) -> Option<f64> {
        match state.record(self.namespace(), name) {
            Some(record) => parse_rate(&record.value),
            None => self.default_rate(state.configs()),
        }
    }
}

/// Zero is refused: Pinot has read it both as no queries and as no limit.
pub fn parse_rate(text: &str) -> Option<f64> {
    text.trim().parse().ok().filter(|rate: &f64| rate.is_finite() && *rate != 0.0)
}

type Key = (QuotaKind, String, String);

pub(crate) struct NamedQuotas {
    started: Instant,
    limiters: Mutex<HashMap<Key, (RateLimiter, Duration)>>,
}

impl NamedQuotas {
    pub fn new() -> NamedQuotas {
        NamedQuotas { started: Instant::now(), limiters: Mutex::default() }
    }

    /// Each user has an application's quota separately, or one could use up another's by sending its name.
    pub fn admit(&self, state: &State, planned: &Planned, user: &str) -> Result<(), SqlError> {
        if let Some(name) = planned.options.get("applicationName").filter(|name| !name.is_empty()) {
            self.count(state, QuotaKind::Application, &name[..name.floor_char_boundary(NAME_BYTES_MAX)], user)?;
        }
        let mut counted = Vec::new();
        for table in planned.plan.tables.iter().filter(|table| crate::system::find(&table.name).is_none()) {
            let database = table.name.split_once('.').map_or(DEFAULT_DATABASE, |(database, _)| database);
            if !counted.contains(&database) {
                self.count(state, QuotaKind::Database, database, "")?;
                counted.push(database);
            }
        }
        Ok(())
    }

    fn count(&self, state: &State, kind: QuotaKind, name: &str, user: &str) -> Result<(), SqlError> {
        let Some(rate) = kind.rate(state, name).filter(|rate| *rate > 0.0) else { return Ok(()) };
        let brokers = state.topology().nodes_with(NodeRole::Broker);
        let brokers = brokers.filter(|node| node.up && node.enabled && state.is_peer(node.id)).count();
        let (share, now) = (rate / brokers.max(1) as f64, self.started.elapsed());
        let mut limiters = lock(&self.limiters);
        if limiters.len() >= LIMITERS_MAX {
            limiters.retain(|(kind, ..), (_, used)| *kind == QuotaKind::Database || now.saturating_sub(*used) < IDLE);
            if limiters.len() >= LIMITERS_MAX / 2 {
                limiters.retain(|(kind, name, _), _| state.record(kind.namespace(), name).is_some());
            }
        }
        let (limiter, used) = limiters.entry((kind, name.to_owned(), user.to_owned())).or_default();
        *used = now;
        if limiter.try_acquire(share, now) {
            return Ok(());
        }
        let kind = if kind == QuotaKind::Database { "database" } else { "application" };
        let message =
            format!("{kind} {name} exceeded its quota of {share} queries per second on this broker; retry later");
        Err(SqlError::new(ErrorCode::TooManyRequests, message))
    }
}
