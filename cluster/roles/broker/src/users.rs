//! Keeps each user's queries within the user's own limits, and within a fair share of the node's.

use crate::running::Guard;
use crate::time_slices::Scheduler;
use crate::{Broker, BrokerOptions};
use cluster_auth::{FairShare, Limits, Permission, Principal, Requester, Share};
use cluster_catalog::State;
use cluster_leaf::user_memory;
use cluster_routing::RateLimiter;
use cluster_sql::{Plan, SqlError};
use cluster_types::sync::lock;
use cluster_types::{ErrorCode, TableName};
use shard::memory::MemoryGroup;
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// The part of the node's memory for the text and values of prepared statements.
const STATEMENTS_FRACTION: u64 = 32;
/// After this long without a query, a rate limiter is as good as a new one.
const IDLE_USER: Duration = Duration::from_secs(10);

/// With the time of the last handle.
type UsageByAccount = HashMap<Arc<str>, (Arc<Usage>, Instant)>;

/// What a broker knows of all users.
pub(crate) struct Users {
    started: Instant,
    usage: Mutex<UsageByAccount>,
    pub slots: Arc<FairShare>,
    pub planners: Arc<FairShare>,
    pub scheduler: Arc<Scheduler>,
    /// Of the distributed joins that this node runs as a server.
    pub join_sessions: Arc<FairShare>,
    statement_bytes: Arc<FairShare>,
}

struct Usage {
    memory: Arc<MemoryGroup>,
    rate: Mutex<RateLimiter>,
}

/// The user of a handle on a broker.
#[derive(Clone)]
pub(crate) struct Caller {
    pub principal: Principal,
    usage: Arc<Usage>,
}

impl Users {
    pub fn new(options: &BrokerOptions, planners: usize, cores: usize) -> Arc<Users> {
        Arc::new(Users {
            started: Instant::now(),
            usage: Mutex::default(),
            slots: FairShare::new(options.queries_max as u64),
            planners: FairShare::new(planners as u64),
            scheduler: Scheduler::new(cores),
            join_sessions: FairShare::new(crate::distributed::join_sessions_max(options) as u64),
            statement_bytes: FairShare::new(options.memory_bytes / STATEMENTS_FRACTION),
        })
    }

    pub fn caller(&self, principal: &Principal) -> Caller {
        let now = Instant::now();
        let new = || Usage { memory: user_memory::group_of(principal.as_ref()), rate: Mutex::default() };
        let mut all = lock(&self.usage);
        let (usage, used) = all.entry(principal.key().clone()).or_insert_with(|| (Arc::new(new()), now));
        *used = now;
        usage.memory.set_limit(principal.limits().memory_bytes());
        Caller { principal: principal.clone(), usage: usage.clone() }
    }
}

impl Broker {
    /// `None` without login.
    pub fn user(&self) -> Option<&Principal> {
        self.caller.as_ref().map(|caller| &caller.principal)
    }

    /// The user, as the servers learn it.
    pub(crate) fn requester(&self) -> Option<&Requester> {
        self.user().map(AsRef::as_ref)
    }

    pub(crate) fn limits(&self) -> Limits {
        self.user().map(|user| user.limits()).unwrap_or_default()
    }

    pub(crate) fn memory_group(&self) -> Option<&Arc<MemoryGroup>> {
        self.caller.as_ref().map(|caller| &caller.usage.memory)
    }

    /// Shortens a timeout to the user's longest.
    pub(crate) fn capped(&self, timeout: Duration) -> Duration {
        self.limits().max_timeout_ms.map_or(timeout, |most| timeout.min(Duration::from_millis(most.get())))
    }

    /// Names the user's own limit if it may be the cause, because the error advises raising the query's or the node's.
    pub(crate) fn name_user_limit(&self, mut error: SqlError, elapsed: Duration) -> SqlError {
        let Limits { max_memory_mib, max_timeout_ms, .. } = self.limits();
        let limit = match error.code {
            ErrorCode::ServerResourceLimitExceeded => max_memory_mib.map(|most| ("maxMemoryMib", most)),
            ErrorCode::ExecutionTimeout | ErrorCode::BrokerTimeout | ErrorCode::ServerOutOfCapacity => max_timeout_ms
                .filter(|most| elapsed.as_millis() >= most.get().into())
                .map(|most| ("maxTimeoutMs", most)),
            _ => None,
        };
        if let Some((name, most)) = limit {
            error.message.push_str(&format!("; an administrator has set this user's {name} to {most}"));
        }
        error
    }

    /// Counts a query against the user's rate.
    pub(crate) fn admit_rate(&self) -> Result<(), SqlError> {
        let Some((caller, rate)) = self.caller.as_ref().zip(self.limits().max_queries_per_second) else {
            return Ok(());
        };
        if lock(&caller.usage.rate).try_acquire(rate.get() as f64, self.users.started.elapsed()) {
            return Ok(());
        }
        let name = &caller.principal.username;
        let message = format!("user `{name}` exceeded {rate} queries per second on this broker; retry later");
        Err(SqlError::new(ErrorCode::TooManyRequests, message))
    }

    /// Accounts for a prepared statement or its values until the result is dropped.
    pub fn hold_statement(&self, bytes: usize) -> Result<Share, SqlError> {
        self.users.statement_bytes.try_take(self.user(), bytes as u64).ok_or_else(|| {
            let message = "the user's prepared statements hold their share of the node's memory; close some";
            SqlError::new(ErrorCode::ServerResourceLimitExceeded, message)
        })
    }

    /// Lists a query of this handle's user as running.
    pub(crate) fn register(
        &self,
        (id, sql): (u64, Arc<str>),
        client_id: Option<&str>,
        plan: Option<&Arc<Plan>>,
        cancel: Arc<dyn crate::running::Cancel>,
    ) -> Guard {
        let owner = self.user().map(|user| (user.clone(), plan.cloned()));
        self.running().register_for(id, sql, client_id, owner, cancel)
    }

    /// Cancels the queries whose user or token is gone, or whose user may no longer read or delete the same rows.
    pub fn cancel_revoked(&self, state: &State) {
        self.running().cancel_owned(|user, plan, _, is_delete| {
            // The state may be older than the user's login.
            if user.log_index() > state.applied_index() {
                return false;
            }
            let Some(now) = user.refreshed(state) else { return true };
            let is_withdrawn = |name: &str| {
                let name = TableName::parse(name).map(|name| name.raw());
                name.is_ok_and(|name| {
                    !now.may(Permission::Read, &name)
                        || (is_delete && !now.may(Permission::Delete, &name))
                        || now.row_filters(&name) != user.row_filters(&name)
                })
            };
            let mut tables = plan.iter().flat_map(|plan| &plan.tables).map(|table| table.name.as_str());
            tables.any(|name| crate::system::find(name).is_none() && is_withdrawn(name))
        });
        self.cursors.drop_orphans(state);
        lock(&self.users.usage).retain(|_, (usage, used)| Arc::strong_count(usage) > 1 || used.elapsed() < IDLE_USER);
    }

    /// Cancels this user's queries with the id that their client gave. False if none runs.
    pub fn cancel_own_query(&self, client_id: &str) -> bool {
        let is_own = |user: &Principal| self.user().is_some_and(|own| own.account_id() == user.account_id());
        self.running().cancel_owned(|user, _, id, _| is_own(user) && id == Some(client_id))
    }
}
