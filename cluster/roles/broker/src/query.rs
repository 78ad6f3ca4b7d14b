//! The way of one query through the broker.

use super::Broker;
use super::answer::{Answer, AnswerRows};
use super::budget::QueryBudget;
use super::leaf_runner::QueryLeaves;
use super::request::QueryRequest;
use super::slots::Slot;
use super::statistics;
use crate::cancel::{Listing, QueryCancel};
use crate::database;
use crate::flagged_times::{FlaggedTimes, awaits_survey};
use crate::query_log::Record;
use crate::view::View;
use crate::{access, distributed, replan};
use cluster_auth::Share;
use cluster_base::metrics::QueryOutcome;
use cluster_sql::Description;
use cluster_sql::explain::explain;
use cluster_sql::operators;
use cluster_sql::{
    Begun, ExecuteContext, Explain, Plan, Planned, PlannerOptions, Profile, QueryResult, ResultColumn, SqlError,
    SqlRequest, TableCatalog, Unplanned,
};
use cluster_types::{BrokerResponse, Dialect, ErrorCode, QueryException};
use shard::memory::MemoryPool;
use shard_plan::memory::MemoryBudget;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// The longest time that a query may ask for: a day.
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);

/// How long after its deadline a query may take to say that it is over.
const ANSWER_GRACE: Duration = Duration::from_millis(500);

/// How often and how long a query waits for new segments to load.
pub(crate) const LOADING_POLL: Duration = Duration::from_millis(10);
pub(crate) const LOADING_WAIT_MAX: Duration = Duration::from_secs(10);

/// Unavailable segments that one response names.
const NAMED_SEGMENTS_MAX: usize = 1000;

/// The plan cache's part of the node's memory.
const PLAN_CACHE_FRACTION: u64 = 32;

/// At normal priority a few slow statements would starve the shards.
const SLOW_PLANNING_CPU: Duration = Duration::from_millis(100);

/// Memory for tokens, for each byte of a statement.
const TOKEN_BYTES: u64 = 32;

/// What is learnt of a query before it ends, also if it then fails.
#[derive(Default)]
pub(crate) struct Progress {
    client_id: Option<String>,
    pub plan: Option<Arc<Plan>>,
    is_warming_up: bool,
}

/// Logs a query when it is dropped, so also one whose client has gone.
pub(crate) struct LogEntry<'a> {
    broker: &'a Broker,
    pub record: Record,
    sql: Arc<str>,
    started: Instant,
    pub progress: Progress,
}

impl<'a> LogEntry<'a> {
    pub fn new(broker: &'a Broker, sql: Arc<str>) -> LogEntry<'a> {
        let record = broker.cancelled_record(broker.running().next_id());
        LogEntry { broker, record, sql, started: Instant::now(), progress: Progress::default() }
    }
}

impl Drop for LogEntry<'_> {
    fn drop(&mut self) {
        let mut record = std::mem::take(&mut self.record);
        record.time_ms = cluster_types::clock::now_ms();
        record.duration_us = self.started.elapsed().as_micros() as u64;
        self.broker.running().log.add(record, &self.sql, self.progress.plan.as_deref());
    }
}

impl Broker {
    /// Answers a query. Dropping the future, as when the client goes away, cancels it.
    pub async fn answer(
        &self,
        query: QueryRequest,
        door: Profile,
        database: Option<String>,
        correlation: Option<String>,
    ) -> Answer {
        self.answer_and_describe(query, door, database, correlation, None).await
    }

    /// [`Broker::answer`] in multi-stage mode, with the SQL types of the columns.
    pub async fn described_answer(&self, query: QueryRequest) -> (Answer, Arc<Description>) {
        let mut description = None;
        let answer = self.answer_and_describe(query, Profile::Mse, None, None, Some(&mut description)).await;
        (answer, description.unwrap_or_default())
    }

    async fn answer_and_describe(
        &self,
        query: QueryRequest,
        door: Profile,
        database: Option<String>,
        correlation: Option<String>,
        description: Option<&mut Option<Arc<Description>>>,
    ) -> Answer {
        let mut entry = LogEntry::new(self, query.sql.clone());
        entry.progress.client_id = query.options.get("clientQueryId").map(str::to_owned);
        let (id, started) = (entry.record.id, entry.started);
        self.health.iter().for_each(|health| health.note_query());
        let stale = match &self.health {
            Some(health) if !health.is_current() => Box::pin(health.catch_up()).await.err(),
            _ => None,
        };
        let mut answer = match self.run((id, started), query, door, database, &mut entry.progress, description).await {
            Ok(answer) => answer,
            Err(error) => Answer::failed(self.name_scope(self.name_user_limit(error, started.elapsed()))),
        };
        if let Some(problem) = stale {
            flag_stale(&mut answer, &problem.message);
        }
        let response = &mut answer.response;
        response.request_id = id.to_string();
        response.broker_id.clone_from(&self.options.id);
        response.client_request_id = entry.progress.client_id.take();
        response.time_used_ms = millis(started.elapsed());
        if answer.error.is_none() {
            // A new broker's first runs of each query are slower, so they are compared only with other first runs.
            let kind = u128::from(entry.progress.is_warming_up) << 31;
            cluster_base::vitals::record_request(
                cluster_base::vitals::request_class(kind, response.total_docs, response.num_docs_scanned),
                started,
            );
        }
        self.metrics.docs_scanned.inc_by(response.num_docs_scanned);
        self.metrics.query_ended(outcome(answer.error.as_ref().map(|error| error.code)), started.elapsed());
        if let Some(error) = &answer.error {
            tracing::debug!(query = id, correlation, code = error.code.code(), "query failed");
        }
        entry.record.finish(&answer);
        answer
    }

    fn name_scope(&self, mut error: SqlError) -> SqlError {
        if error.code == ErrorCode::TableDoesNotExist && self.server.view().state().is_partial() {
            error.message.push_str("; this broker knows only the tables of its own tenants");
        }
        error
    }

    fn cancelled_record(&self, id: u64) -> Record {
        Record {
            id,
            user: self.user().map(|user| user.username.as_str().into()),
            account_id: self.user().map(|user| user.account_id().clone()),
            error_code: Some(ErrorCode::QueryCancellation.code() as u64),
            ..Record::default()
        }
    }

    /// Answers a query that the node itself asks, outside quotas and query metrics. Nulls read as default values, and a
    /// partial result is an error.
    pub async fn query_for_node(&self, sql: &str) -> Result<Vec<arrow_array::RecordBatch>, SqlError> {
        self.query_with_null_times(sql, None).await
    }

    /// [`Broker::query_for_node`] on one table, in which only the nulls of `time_column` are NULL.
    pub async fn query_with_null_times(
        &self,
        sql: &str,
        time_column: Option<&str>,
    ) -> Result<Vec<arrow_array::RecordBatch>, SqlError> {
        let (id, view, started) = (self.running().next_id(), self.server.view(), Instant::now());
        let mut options = cluster_sql::QueryOptions::default();
        options.set(Dialect::OPTION, Dialect::default().name());
        options.set("enableNullHandling", "false");
        let query = QueryRequest { sql: sql.into(), options, trace: false };
        let listing = &mut Listing::with_id(id);
        let mut planned = self.plan_as(listing, query, Profile::Mse, None, &view, started).await?;
        // A filter that no row can pass may leave nothing to scan.
        if let Some(name) = time_column.filter(|_| !planned.plan.leaves().is_empty()) {
            let plan = crate::time_boundary::with_null_times(&planned.plan, name);
            planned.plan = Arc::new(plan.ok_or_else(|| SqlError::validation("the query is not a single scan"))?);
        }
        let answer = self.run_plan(listing, (&sql.into(), false), None, &planned, &view, started).await?;
        match answer.response.exceptions.first() {
            Some(exception) => Err(SqlError::new(ErrorCode::BrokerSegmentUnavailable, &exception.message)),
            None => Ok(answer.rows.map(|rows| rows.batches).unwrap_or_default()),
        }
    }

    async fn run(
        &self,
        (id, started): (u64, Instant),
        query: QueryRequest,
        door: Profile,
        database: Option<String>,
        progress: &mut Progress,
        description: Option<&mut Option<Arc<Description>>>,
    ) -> Result<Answer, SqlError> {
        self.admit_rate()?;
        let mut view = self.server.view();
        let (sql, trace) = (query.sql.clone(), query.trace);
        let again = view.cluster().is_some_and(|view| view.has_loading).then(|| (query.clone(), database.clone()));
        let listing = &mut Listing::with_id(id);
        let mut planned = self.plan_as(listing, query, door, database, &view, started).await?;
        if let Some((query, database)) = again
            && let Some(loaded) = Box::pin(self.await_loading(listing, &planned, &view, started)).await?
        {
            view = loaded;
            planned = Box::pin(self.plan_as(listing, query, door, database, &view, started)).await?;
        }
        let mut flagged = flagged_times(&view, &planned);
        if awaits_survey(&flagged)
            && let Some(surveyed) = Box::pin(self.await_loading(listing, &planned, &view, started)).await?
        {
            view = surveyed;
            let query = QueryRequest { sql: sql.clone(), options: planned.options.clone(), trace };
            planned = Box::pin(self.plan_as(listing, query, door, None, &view, started)).await?;
            flagged = flagged_times(&view, &planned);
        }
        if let Some(description) = description {
            *description = Some(self.planner.description(&planned.plan));
        }
        progress.plan = Some(planned.plan.clone());
        if progress.client_id.is_none() {
            progress.client_id = planned.options.get("clientQueryId").map(str::to_owned);
        }
        if planned.explain.is_some() && access::is_filtered(&view, &planned.plan) {
            let message = "permission denied: EXPLAIN shows statistics of rows that a row filter hides";
            return Err(SqlError::new(ErrorCode::AccessDenied, message));
        }
        if planned.explain == Some(Explain::Plan) {
            let plan = cluster_sql::explain::explain_with_indexes(&planned, &*view, self.planner.registry())?;
            return Ok(complete(&planned, plan, Vec::new(), false));
        }
        self.quotas.admit(&view, &planned.plan)?;
        self.named_quotas.admit(view.state(), &planned, self.user().map_or("", |user| &user.username))?;
        let client_id = progress.client_id.as_deref();
        let mut answer = match self.run_plan(listing, (&sql, trace), client_id, &planned, &view, started).await {
            Err(error) if replan::may_help(&planned, &error) => {
                let request = SqlRequest { sql: sql.clone(), options: planned.options.clone(), profile: door };
                let Begun::Unplanned(unplanned) = self.planner.begin(request, &replan::NoTables)? else {
                    return Err(error);
                };
                let planned =
                    Box::pin(self.plan_anew((listing, sql.clone()), unplanned, &view, &replan::NoTables, started))
                        .await?;
                Box::pin(self.run_plan(listing, (&sql, trace), client_id, &planned, &view, started)).await
            }
            result => result,
        }?;
        progress.is_warming_up = listing.is_warming_up;
        if !flagged.is_empty() {
            let deadline = started + self.timeout(&planned)?;
            if let Some(message) = Box::pin(self.confirm_flags(&flagged, deadline)).await {
                answer.response.add_exception(QueryException::new(ErrorCode::BrokerSegmentUnavailable, message));
            }
        }
        Ok(answer)
    }

    /// Gives segments that have just become visible up to half of the query's time to load and be surveyed.
    /// `None` if it reads none.
    async fn await_loading(
        &self,
        listing: &mut Listing,
        planned: &Planned,
        view: &View,
        started: Instant,
    ) -> Result<Option<Arc<View>>, SqlError> {
        let is_loading = |view: &View| {
            planned.plan.tables.iter().any(|table| view.is_loading(&table.name))
                || awaits_survey(&flagged_times(view, planned))
        };
        if planned.explain == Some(Explain::Plan) || !is_loading(view) {
            return Ok(None);
        }
        let patience = LOADING_WAIT_MAX.min(self.timeout(planned)? / 2);
        let cancel =
            listing.begin_phase(self, &planned.sql, planned.options.get("clientQueryId"), Some(&planned.plan))?;
        loop {
            if tokio::time::timeout(LOADING_POLL, cancel.told.notified()).await.is_ok() {
                return Err(SqlError::new(ErrorCode::QueryCancellation, "the query was cancelled"));
            }
            let view = self.server.view();
            if !is_loading(&view) || started.elapsed() > patience {
                return Ok(Some(view));
            }
        }
    }

    pub(crate) async fn run_plan(
        &self,
        listing: &mut Listing,
        (sql, trace): (&Arc<str>, bool),
        client_id: Option<&str>,
        planned: &Planned,
        view: &Arc<View>,
        started: Instant,
    ) -> Result<Answer, SqlError> {
        let deadline = started + self.timeout(planned)?;
        let cancel = listing.begin_phase(self, sql, client_id, Some(&planned.plan))?;
        let _slot = self.admit(deadline, &cancel).await?;

        let analyze = planned.explain == Some(Explain::Analyze);
        let (leaves, context, budget) = self.execution(view, deadline, &cancel, analyze || trace);
        let (runner, stats) = distributed::runner(leaves.clone(), context.budget.clone(), planned, self.requester());
        let realtime = stats.as_ref().map(|stats| &stats.realtime);
        // What executes looks at the deadline itself; a part that does not answer at all must not hold its client.
        let running = distributed::execute(planned, runner, &leaves, realtime, self.requester(), &context);
        let running = tokio::time::timeout_at((deadline + ANSWER_GRACE).into(), running);
        // An operator above the leaves may look at the flag late; dropping the execution ends it at its next step.
        let waited = tokio::select! {
            // A small query ends at its first step, before anything waits for a cancel.
            biased;
            waited = running => waited,
            () = cancel.told.notified() => {
                return Err(SqlError::new(ErrorCode::QueryCancellation, "the query was cancelled"));
            }
        };
        let Ok(result) = waited else {
            let message = "the shards did not answer in the query's time (timeoutMs)";
            return Err(SqlError::new(ErrorCode::BrokerTimeout, message));
        };
        cancel.finish();
        let mut result = result?;
        self.unsent.admit(&mut result.batches, self.options.query_memory_bytes, deadline).await?;
        result.stats.thread_mem_allocated_bytes = result.stats.thread_mem_allocated_bytes.max(budget.most());
        let mut answer = complete(planned, result, leaves.take_unavailable(), trace);
        realtime.inspect(|stats| stats.fill(&mut answer.response));
        listing.is_warming_up = stats.is_some_and(|stats| stats.is_warming_up.load(Ordering::Relaxed));
        if access::is_filtered(view, &planned.plan) {
            access::hide_statistics(&mut answer.response);
        }
        Ok(answer)
    }

    /// What the leaves and the operators above them need for one phase of a query.
    pub(crate) fn execution(
        &self,
        view: &Arc<View>,
        deadline: Instant,
        cancel: &QueryCancel,
        measured: bool,
    ) -> (Arc<QueryLeaves>, ExecuteContext, Arc<QueryBudget>) {
        let budget = self.budget(deadline, cancel);
        cancel.budget.get_or_init(|| Arc::downgrade(&budget.shared()));
        let leaves = Arc::new(QueryLeaves {
            shards: self.server.shards().clone(),
            view: view.clone(),
            node: self.node.clone(),
            deadline,
            budget: budget.shared(),
            cancel: cancel.shards.clone(),
            profile: measured,
            loopback_codec: self.options.loopback_codec,
            unavailable: Default::default(),
        });
        let context = ExecuteContext {
            registry: self.registry.clone(),
            threads: self.threads.clone(),
            budget: budget.clone(),
            cancel: cancel.above.clone(),
            deadline: Some(deadline),
            disk: self.options.sort_spill.clone(),
            measured,
        };
        (leaves, context, budget)
    }

    /// Finds or makes the plan. The time that it takes is the query's: `started` is when that began.
    pub(crate) async fn plan(
        &self,
        query: QueryRequest,
        door: Profile,
        database: Option<String>,
        view: &Arc<View>,
        started: Instant,
    ) -> Result<Planned, SqlError> {
        self.plan_as(&mut Listing::default(), query, door, database, view, started).await
    }

    pub(crate) async fn plan_as(
        &self,
        listing: &mut Listing,
        query: QueryRequest,
        door: Profile,
        database: Option<String>,
        view: &Arc<View>,
        started: Instant,
    ) -> Result<Planned, SqlError> {
        admit_statement(query.sql.len())?;
        let mut options = query.options;
        let header = database.as_deref();
        database::check_option(header, &options)?;
        if let Some(database) = header {
            options.set("database", database);
        }
        let dialect = Dialect::of_cluster(view.state().configs()).unwrap_or(self.dialect);
        if dialect != Dialect::default() && options.get(Dialect::OPTION).is_none() {
            options.set(Dialect::OPTION, dialect.name());
        }
        let request = SqlRequest { sql: query.sql.clone(), options, profile: door };
        // Checked again because the statement can set the option too. Cached plans name their tables in full.
        let unplanned = match self.planner.begin(request, &**view)? {
            Begun::Planned(planned) => return database::check_option(header, &planned.options).map(|()| planned),
            Begun::Unplanned(unplanned) => unplanned,
        };
        database::check_option(header, unplanned.options())?;
        Box::pin(self.plan_anew((listing, query.sql), unplanned, view, &**view, started)).await
    }

    /// A plan that another query caches meanwhile is used if it is current in `lookup`.
    async fn plan_anew(
        &self,
        (listing, sql): (&mut Listing, Arc<str>),
        unplanned: Box<Unplanned>,
        view: &Arc<View>,
        lookup: &dyn TableCatalog,
        started: Instant,
    ) -> Result<Planned, SqlError> {
        let catalog = database::catalog(view, unplanned.options());
        let timeout = unplanned.options().timeout_ms()?.map_or(self.options.timeout, Duration::from_millis);
        let timeout = self.capped(timeout);
        let deadline = started + timeout.min(TIMEOUT_MAX);
        // Dropping it stops the planning thread.
        let cancel = listing.begin_phase(self, &sql, unplanned.options().get("clientQueryId"), None)?;
        let planning = async {
            // Before the turn, or other users' statements of this shape would wait in this user's queue.
            let share = self.users.planners.take_one(self.user(), self.concurrency_max()).await;
            let work = unplanned.likeness;
            let turn = self.turns.take(work).await;
            let mut unplanned = match turn {
                Some(_) => unplanned,
                None => match self.planner.look_again(*unplanned, lookup)? {
                    Begun::Planned(planned) => return Ok(planned),
                    Begun::Unplanned(unplanned) => unplanned,
                },
            };
            let Ok(permit) = self.planning.clone().acquire_owned().await else {
                return Err(SqlError::new(ErrorCode::ServerOutOfCapacity, "the node is stopping"));
            };
            unplanned.limit_by(self.budget(deadline + ANSWER_GRACE, &cancel), || {
                shard::rt::lower_priority_after(SLOW_PLANNING_CPU)
            });
            let cpus = self.cpus.clone();
            // Refused, it plans on the CPUs of the thread that asks.
            let settle = move || drop(shard::run_on(&cpus));
            let planned = self.planner.plan_aside(unplanned, catalog, (permit, turn, share), settle).await;
            self.trim_plan_cache();
            if !planned.as_ref().is_ok_and(|planned| planned.kept) {
                self.turns.left_nothing(work);
            }
            planned
        };
        let planned = tokio::select! {
            biased;
            () = cancel.told.notified() => Ok(Err(SqlError::new(ErrorCode::QueryCancellation, "the query was cancelled"))),
            planned = tokio::time::timeout_at(deadline.into(), planning) => planned,
        };
        planned.unwrap_or_else(|_| {
            let message = format!(
                "planning the query took longer than its time of {} ms (timeoutMs); put long lists into a table and join it",
                millis(timeout)
            );
            Err(SqlError::new(ErrorCode::BrokerTimeout, message))
        })
    }

    fn budget(&self, deadline: Instant, cancel: &QueryCancel) -> Arc<QueryBudget> {
        let limit = self.options.query_memory_bytes.min(self.limits().memory_bytes());
        let budget = QueryBudget::new(limit, &self.options.spill).until(deadline, cancel.above.clone());
        if let Some(group) = self.memory_group() {
            budget.shared().join(group);
        }
        Arc::new(budget.scheduled(&self.users.scheduler, self.requester()))
    }

    fn concurrency_max(&self) -> u64 {
        self.limits().max_concurrent_queries.map_or(u64::MAX, u64::from)
    }

    /// Plans also grow after they are cached, by the patterns that they compile. So a full node drops them all.
    fn trim_plan_cache(&self) {
        let pool = MemoryPool::global();
        self.planner.trim_cache(if pool.is_full() { 0 } else { (pool.limit() / PLAN_CACHE_FRACTION) as usize });
    }

    /// The query's own time, else the shortest of its tables, else the node's.
    pub(crate) fn timeout(&self, planned: &Planned) -> Result<Duration, SqlError> {
        let asked = planned.options.timeout_ms()?;
        let of_tables = planned.plan.tables.iter().filter_map(|table| table.timeout_ms).min();
        let timeout = asked.or(of_tables).map_or(self.options.timeout, Duration::from_millis);
        Ok(self.capped(timeout).min(TIMEOUT_MAX))
    }

    /// [`Broker::wait_for_room`], unless the query is cancelled first.
    pub(crate) async fn admit(&self, deadline: Instant, cancel: &QueryCancel) -> Result<(Slot, Share), SqlError> {
        tokio::select! {
            biased;
            admitted = self.wait_for_room(deadline) => admitted,
            () = cancel.told.notified() => Err(SqlError::new(ErrorCode::QueryCancellation, "the query was cancelled")),
        }
    }

    /// Waits for a slot and for memory; what does not come before the deadline is Pinot's error 211.
    async fn wait_for_room(&self, deadline: Instant) -> Result<(Slot, Share), SqlError> {
        let full = |what: String| {
            SqlError::new(ErrorCode::ServerOutOfCapacity, format!("{what}; ask again later or raise timeoutMs"))
        };
        let share = self.users.slots.take_one(self.user(), self.concurrency_max());
        let Ok(share) = tokio::time::timeout_at(deadline.into(), share).await else {
            return Err(full("the user's share of the query slots is taken".to_owned()));
        };
        let Some(slot) = self.running().slot(deadline).await else {
            return Err(full(format!("{} queries run already, which is the most", self.running().limit())));
        };
        // Below the limit the pool refuses large queries as they grow, and small ones still run.
        let limit = self.options.memory_bytes;
        while shard::memory::process_bytes() > limit {
            if Instant::now() >= deadline {
                return Err(full(format!("the process uses more than {limit} bytes of memory")));
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Ok((slot, share))
    }

    /// Whether a text can be planned; a table that is missing counts as a fault of the text.
    pub async fn check_syntax(&self, query: QueryRequest) -> Result<(), SqlError> {
        let view = self.server.view();
        self.plan(query, Profile::Mse, None, &view, Instant::now()).await.map(drop)
    }

    /// The columns that a query's answer will have.
    pub async fn columns_of(&self, query: QueryRequest, profile: Profile) -> Result<Vec<ResultColumn>, SqlError> {
        self.described_columns(query, profile).await.map(|(columns, _)| columns)
    }

    /// [`Broker::columns_of`] with their SQL types.
    pub async fn described_columns(
        &self,
        query: QueryRequest,
        profile: Profile,
    ) -> Result<(Vec<ResultColumn>, Arc<Description>), SqlError> {
        let view = self.server.view();
        let planned = self.plan(query, profile, None, &view, Instant::now()).await?;
        let columns = match planned.explain {
            None => planned.plan.columns.clone(),
            // What EXPLAIN ANALYZE answers has the columns of EXPLAIN.
            Some(_) => explain(&planned)?.columns,
        };
        Ok((columns, self.planner.description(&planned.plan)))
    }

    /// Runs what is no plan of Gamay's and still a query to the one who asks: it is listed, waits for a slot, and is told to end
    /// when it is cancelled or its time is over. `work` has a thread of its own.
    pub async fn run_aside<T: Send + 'static>(
        &self,
        sql: Arc<str>,
        timeout: Option<Duration>,
        work: impl FnOnce(&(dyn Fn() -> Result<(), SqlError> + Sync)) -> T + Send + 'static,
    ) -> Result<T, SqlError> {
        self.run_within_budget(sql, timeout, |stop, _| work(stop)).await
    }

    /// [`Broker::run_aside`] for work that meters its threads against the query's memory budget.
    pub async fn run_within_budget<T: Send + 'static>(
        &self,
        sql: Arc<str>,
        timeout: Option<Duration>,
        work: impl FnOnce(&(dyn Fn() -> Result<(), SqlError> + Sync), &dyn MemoryBudget) -> T + Send + 'static,
    ) -> Result<T, SqlError> {
        let started = Instant::now();
        let deadline = started + self.capped(timeout.unwrap_or(self.options.timeout)).min(TIMEOUT_MAX);
        let cancel = Arc::new(QueryCancel::default());
        self.admit_rate()?;
        let guard = self.register((self.running().next_id(), sql), None, None, cancel.clone());
        let _slot = self.admit(deadline, &cancel).await?;
        let budget = self.budget(deadline, &cancel);
        let stop = move || {
            if cancel.above.load(Ordering::Relaxed) {
                return Err(SqlError::new(ErrorCode::QueryCancellation, "the query was cancelled"));
            }
            if Instant::now() >= deadline {
                return Err(SqlError::new(ErrorCode::ExecutionTimeout, "the query ran past its timeout (timeoutMs)"));
            }
            Ok(())
        };
        let done = self.threads.spawn_blocking(move || work(&stop, &*budget)).await;
        guard.finish();
        self.metrics.query_ended(outcome(None), started.elapsed());
        done.map_err(|error| SqlError::new(ErrorCode::Internal, format!("the query's task ended: {error}")))
    }

    /// Admits a statement that a protocol handler parses before it is a query, and returns the budget for that.
    pub fn parsing_budget(&self, sql: &str) -> Result<Arc<dyn MemoryBudget>, SqlError> {
        // Its tokens are held twice.
        admit_tokens(sql.len(), 2 * sql.len())?;
        Ok(self.budget(Instant::now() + self.options.timeout.min(TIMEOUT_MAX), &QueryCancel::default()))
    }

    /// The raw names of the tables of a query.
    pub async fn tables_of(&self, sql: &str) -> Result<Vec<String>, SqlError> {
        self.resolve_tables(QueryRequest { sql: sql.into(), ..QueryRequest::default() }, None).await
    }

    /// Plans a query in a database and returns the qualified names of its tables.
    pub async fn resolve_tables(&self, query: QueryRequest, database: Option<String>) -> Result<Vec<String>, SqlError> {
        let view = self.server.view();
        let planned = self.plan(query, Profile::Mse, database, &view, Instant::now()).await?;
        let mut tables: Vec<String> = planned.plan.tables.iter().map(|table| table.name.clone()).collect();
        tables.sort();
        tables.dedup();
        Ok(tables)
    }
}

fn flagged_times(view: &View, planned: &Planned) -> Vec<Arc<FlaggedTimes>> {
    view.cluster().map(|cluster| cluster.flagged_times(view, planned)).unwrap_or_default()
}

/// The tokens of a long statement are held while it waits to be planned.
fn admit_statement(sql_bytes: usize) -> Result<(), SqlError> {
    // A statement past the length limit is refused before it is split.
    admit_tokens(sql_bytes, sql_bytes.min(PlannerOptions::default().max_sql_bytes))
}

fn admit_tokens(sql_bytes: usize, tokens: usize) -> Result<(), SqlError> {
    let bytes = tokens as u64 * TOKEN_BYTES;
    if MemoryPool::global().admits_query(bytes, bytes) {
        return Ok(());
    }
    let message =
        format!("the node has no memory free for a statement of {sql_bytes} bytes; retry later or raise --memory-mib");
    Err(SqlError::new(ErrorCode::ServerOutOfCapacity, message))
}

/// Rows and statistics; segments that were missing make the answer partial and are named (I-2).
fn complete(planned: &Planned, result: QueryResult, unavailable: Vec<String>, trace: bool) -> Answer {
    let mut response = BrokerResponse { num_rows_result_set: result.rows() as u64, ..BrokerResponse::default() };
    statistics::fill(&mut response, &result.stats, planned.plan.profile);
    response.broker_reduce_time_ms = result.reduce_nanos / 1_000_000;
    response.tables_queried = planned.plan.tables.iter().map(|table| table.name.clone()).collect();
    response.tables_queried.sort();
    response.tables_queried.dedup();
    if trace && planned.explain.is_none() {
        let steps: Vec<String> = result.stats.profile.iter().map(ToString::to_string).collect();
        response.trace_info = BTreeMap::from([("leaves".to_owned(), steps.join("\n"))]);
        response.stage_stats = operators::ran(planned, &result).as_ref().map(statistics::stage);
    }
    if !unavailable.is_empty() {
        let named = &unavailable[..unavailable.len().min(NAMED_SEGMENTS_MAX)];
        let message = format!("{} segments unavailable: {}", unavailable.len(), named.join("; "));
        response.add_exception(QueryException::new(ErrorCode::BrokerSegmentUnavailable, message));
    }
    let rows = AnswerRows { columns: result.columns, batches: result.batches };
    Answer { rows: Some(rows), response, error: None }
}

/// System tables describe this node, and an operator needs them most when it is sick.
fn flag_stale(answer: &mut Answer, reason: &str) {
    let message = format!("this broker may be out of date, so ask another one: {reason}");
    if let Some(error) = &mut answer.error {
        error.message = format!("{}; {message}", error.message);
    } else if answer.response.tables_queried.iter().all(|table| crate::system::find(table).is_some()) {
        return;
    }
    answer.response.add_exception(QueryException::new(ErrorCode::BrokerSegmentUnavailable, message));
}

fn outcome(error: Option<ErrorCode>) -> QueryOutcome {
    match error {
        None => QueryOutcome::ok,
        Some(ErrorCode::QueryCancellation) => QueryOutcome::cancelled,
        Some(ErrorCode::ExecutionTimeout | ErrorCode::BrokerTimeout) => QueryOutcome::timeout,
        Some(ErrorCode::ServerOutOfCapacity | ErrorCode::TooManyRequests) => QueryOutcome::rejected,
        Some(_) => QueryOutcome::error,
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
