//! `DELETE FROM t WHERE ...`. A controller commits the table's streams, searches its files and hides the rows that it
//! finds. A job then erases them. The condition exists only in memory, for as long as the statement runs.

mod deadline;
pub(crate) mod erase;
pub(crate) mod job;
mod search;
mod streams;

use crate::attempt::Claim;
use crate::{Minion, is_conflict};
use anyhow::{Context, Result, ensure};
use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use cluster_auth::Requester;
use cluster_auth::audit::Entry;
use cluster_base::blocking::block_on;
use cluster_base::crash_point;
use cluster_base::rpc::{Method, RpcError};
use cluster_broker::request::QueryRequest;
use cluster_broker::{Broker, RowFilter};
use cluster_catalog::State;
use cluster_sql::{Profile, QueryOptions, SqlError};
use cluster_statement::delete::Delete;
use cluster_types::clock::now_ms;
use cluster_types::feature_level;
use cluster_types::{ErrorCode, NodeRole, Plane, Roles, TableIncarnation, error_chain};
use deadline::{Deadline, RETRY};
use search::Search;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

static RUN: Method =
    Method { name: "delete.run", plane: Plane::Bulk, callers: Roles::BROKER.with(NodeRole::Controller) };

pub(crate) const STATEMENTS_MAX: usize = 16;
const ONLY_WHERE: &str = "DELETE ends with its condition and takes no LIMIT, ORDER BY or RETURNING: ";
const TIMEOUT_MS: u64 = 60_000;
const TIMEOUT_MS_MAX: u64 = 24 * 3600 * 1000;
/// Lets the controller's own error arrive first, which says whether rows were deleted.
const CALL_SLACK: Duration = Duration::from_secs(30);

#[derive(Serialize, Deserialize)]
pub struct DeleteRequest {
    count_query: String,
    options: Vec<(String, String)>,
    multi_stage: bool,
    database: Option<String>,
    /// The tables that the caller's permission was checked for.
    pub tables: Option<Vec<TableIncarnation>>,
    pub audit: Option<Entry>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    user: Option<Requester>,
    /// The user's longest timeout.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    timeout_ms_max: Option<u64>,
    /// On the controller. Its sender is dropped when the broker stops waiting.
    #[serde(skip)]
    caller: Option<watch::Receiver<()>>,
}

#[derive(Serialize, Deserialize)]
pub struct Deleted {
    pub rows: u64,
    /// Deleted and replaced segments whose recovery window ends.
    pub recoverable_segments: u64,
    /// `None` for a dry run.
    pub job: Option<String>,
}

impl DeleteRequest {
    pub fn new(delete: &Delete, profile: Profile, database: Option<String>) -> DeleteRequest {
        DeleteRequest {
            count_query: delete.count_query.clone(),
            options: delete.options.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            multi_stage: profile == Profile::Mse,
            database,
            tables: None,
            audit: None,
            user: None,
            timeout_ms_max: None,
            caller: None,
        }
    }

    /// Fixes the dialect unless the statement names one. The node that deletes may have another default.
    pub fn with_default_dialect(mut self, dialect: cluster_types::Dialect) -> DeleteRequest {
        self.options.insert(0, (cluster_types::Dialect::OPTION.to_owned(), dialect.name().to_owned()));
        self
    }

    fn query(&self) -> (QueryRequest, Profile) {
        let mut options = QueryOptions::default();
        self.options.iter().for_each(|(name, value)| options.set(name, value));
        let profile = if self.multi_stage { Profile::Mse } else { Profile::Sse };
        (QueryRequest { sql: self.count_query.as_str().into(), options, trace: false }, profile)
    }

    fn timeout(&self) -> Result<Duration, SqlError> {
        let most = self.timeout_ms_max.unwrap_or(u64::MAX).min(TIMEOUT_MS_MAX);
        Ok(Duration::from_millis(self.query().0.options.timeout_ms()?.unwrap_or(TIMEOUT_MS).min(most)))
    }

    /// Ends when a user's statement is cancelled.
    async fn cancelled(&self) {
        match self.caller.clone().filter(|_| self.user.is_some()) {
            Some(mut caller) => _ = caller.changed().await,
            None => std::future::pending().await,
        }
    }

    pub async fn plan(&self, broker: &Broker) -> Result<RowFilter, SqlError> {
        let (query, profile) = self.query();
        // A position would be one in the count query.
        broker.plan_filter(query, profile, self.database.clone()).await.map_err(|error| {
            let hint = if error.message.to_lowercase().contains("expected: )") { ONLY_WHERE } else { "" };
            SqlError::new(error.code, format!("{hint}{}", error.message))
        })
    }

    pub(crate) async fn count(&self, broker: &Broker, skip_upsert: bool) -> Result<u64, SqlError> {
        let (mut query, profile) = self.query();
        query.options.set("skipUpsert", &skip_upsert.to_string());
        let answer = broker.answer(query, profile, self.database.clone(), None).await;
        if let Some(exception) = answer.response.exceptions.first() {
            return Err(answer
                .error
                .unwrap_or_else(|| SqlError::new(ErrorCode::BrokerSegmentUnavailable, &exception.message)));
        }
        let batches = answer.rows.iter().flat_map(|rows| &rows.batches);
        Ok(batches.flat_map(|batch| batch.column(0).as_primitive::<Int64Type>().values()).sum::<i64>() as u64)
    }

    pub async fn dry_run(&self, broker: &Broker, filter: &RowFilter) -> Result<Deleted, SqlError> {
        let recoverable_segments = recoverable(broker.view().state(), filter);
        Ok(Deleted { rows: self.count(broker, false).await?, recoverable_segments, job: None })
    }
}

impl Minion {
    /// [`Minion::delete`] within the limits of the user of `broker`, where it is listed and can be cancelled.
    pub async fn delete_for(&self, broker: &Broker, mut request: DeleteRequest) -> Result<Deleted, SqlError> {
        let Some(user) = broker.user() else { return self.delete(&request).await };
        request.user = Some(user.as_ref().clone());
        request.timeout_ms_max = user.limits().max_timeout_ms.map(|most| most.get());
        let (count, profile) = request.query();
        broker.run_delete(count, profile, request.database.clone(), self.delete(&request)).await
    }

    /// Returns once no query sees the rows.
    pub async fn delete(&self, request: &DeleteRequest) -> Result<Deleted, SqlError> {
        self.state()
            .require_level(feature_level::DELETE, "DELETE")
            .map_err(|error| SqlError::validation(error.to_string()))?;
        let leader = self.coordinator.catalog().status().leader;
        let leader = leader
            .ok_or_else(|| SqlError::execution("DELETE needs a controller quorum; see `gamay cluster status`"))?;
        self.link.call_json(leader, &RUN, request, request.timeout()? + CALL_SLACK).await.map_err(|error| match error {
            RpcError::Failed(message) => SqlError::execution(message),
            other => {
                SqlError::execution(format!("{other}; the rows may have been deleted, so run the statement again"))
            }
        })
    }

    pub(crate) fn serve_deletes(self: &Arc<Self>) {
        self.serve(&erase::ERASE, |this, request, _| erase::erase_here(this, request));
        self.serve(&RUN, |this, mut request: DeleteRequest, caller| {
            request.caller = Some(caller);
            let share = this.delete_shares.try_take(request.user.as_ref(), 1);
            ensure!(share.is_some(), "the user's share of the DELETE statements is running; try again later");
            let permit = this.deletes.try_acquire().ok();
            ensure!(permit.is_some(), "{STATEMENTS_MAX} other DELETE statements are running; try again later");
            let (catalog, audit) = (&**this.coordinator.catalog(), request.audit.take());
            audit.iter().try_for_each(|entry| entry.save(catalog))?;
            let result = this.delete_here(&request, None);
            if let Some(mut entry) = audit {
                entry.finish(if result.is_ok() { 200 } else { 500 }, None);
                entry.log();
                entry
                    .save(catalog)
                    .unwrap_or_else(|error| tracing::warn!(%error, "cannot add the outcome to an audit entry"));
            }
            result
        });
    }

    fn serve<Q, R>(self: &Arc<Self>, method: &'static Method, handler: fn(&Minion, Q, watch::Receiver<()>) -> Result<R>)
    where
        Q: DeserializeOwned + Send + 'static,
        R: Serialize + Send + 'static,
    {
        let this = Arc::downgrade(self);
        self.link.serve_json(method, move |_, request| {
            let (waiting, caller) = watch::channel(());
            let running =
                this.upgrade().map(|this| this.runtime.clone().spawn_blocking(move || handler(&this, request, caller)));
            let result = async move {
                let _waiting = waiting;
                running.context("the node is stopping")?.await?
            };
            async { result.await.map_err(|error: anyhow::Error| RpcError::Failed(error_chain(&*error))) }
        });
    }

    /// On a controller. Blocks.
    pub(crate) fn delete_here(&self, request: &DeleteRequest, task: Option<&Claim>) -> Result<Deleted> {
        let caller = request.caller.clone().filter(|_| request.user.is_some());
        let deadline = &Deadline { at: Instant::now() + request.timeout()?, caller };
        self.latest_state()?;
        self.controller.check_majority()?;
        let filter = block_on(request.plan(&self.broker))?;
        let tables: Vec<_> = filter.tables.iter().map(|table| table.incarnation).collect();
        ensure!(
            request.tables.as_ref().is_none_or(|checked| *checked == tables),
            "the table has just changed; try again"
        );
        filter
            .tables
            .iter()
            .try_for_each(|table| streams::commit(self, table, deadline))
            .context("nothing was deleted")?;
        let mut search = Search::new(self, request, &filter, deadline);
        let mut backoff = RETRY.backoff();
        loop {
            let view = self.broker.view();
            let found = search.run(&view).context("nothing was deleted");
            deadline.check_cancelled()?;
            let is_unsearched = found.is_err();
            let hidden = found.and_then(|found| Ok((found.rows, job::start(self, &filter.tables, found, task)?)));
            let (before, after) = (view.state(), self.state());
            let version = |state: &State, table| state.table(table).map(|table| table.version);
            let has_changed = tables.iter().any(|table| version(before, *table) != version(&after, *table));
            let may_retry = Instant::now() < deadline.at && task.is_none_or(|claim| claim.is_held(&after));
            match hidden {
                Ok((rows, job)) => {
                    crash_point::reached("delete.hidden");
                    self.controller.await_visible()?;
                    return Ok(Deleted { rows, recoverable_segments: recoverable(before, &filter), job: Some(job) });
                }
                Err(error) if may_retry && (is_conflict(&error) || (is_unsearched && has_changed)) => {
                    std::thread::sleep(backoff.next_delay())
                }
                Err(error) if is_conflict(&error) => {
                    return Err(error.context("nothing was deleted, because the table kept changing; raise timeoutMs"));
                }
                Err(error) => return Err(error),
            }
        }
    }
}

fn recoverable(state: &State, filter: &RowFilter) -> u64 {
    let own = state.tombstones().filter(|of| filter.tables.iter().any(|table| table.incarnation == of.table));
    own.filter(|tombstone| tombstone.is_recoverable(now_ms())).count() as u64
}
