//! Runs a filter on single segment files, as `DELETE` needs it: row numbers mean something only in one file.

use super::call::LeafCall;
use super::table::set_of;
use crate::Broker;
use crate::budget::QueryBudget;
use crate::leaf_runner::QueryLeaves;
use crate::request::QueryRequest;
use crate::running::Cancel;
use crate::view::View;
use arrow_array::RecordBatch;
use cluster_auth::Requester;
use cluster_catalog::{Segment, Table};
use cluster_leaf::protocol::encode_params;
use cluster_leaf::virtual_columns;
use cluster_sql::{Body, Profile, SqlError};
use cluster_types::{ErrorCode, TableIncarnation, feature_level};
use shard_plan::memory::MemoryBudget;
use shard_plan::{LeafPlan, Output, Scalar};
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::Notify;

/// The `WHERE` clause of a query on one table.
pub struct RowFilter {
    /// Both halves of a hybrid table, the offline one first.
    pub tables: Vec<Arc<Table>>,
    /// `None` if no row can match.
    pub leaf: Option<Arc<LeafPlan>>,
    pub params: Arc<[Scalar]>,
}

#[derive(Default)]
struct Cancelled(Notify);

impl Cancel for Cancelled {
    fn cancel(&self) {
        self.0.notify_one();
    }

    fn is_delete(&self) -> bool {
        true
    }
}

impl Broker {
    /// Lists `delete` as a running query of the table of `count`, and drops it if that is cancelled.
    pub async fn run_delete<T>(
        &self,
        count: QueryRequest,
        profile: Profile,
        database: Option<String>,
        delete: impl Future<Output = Result<T, SqlError>>,
    ) -> Result<T, SqlError> {
        self.admit_rate()?;
        let plan = self.plan(count, profile, database, &self.view(), Instant::now()).await?.plan;
        let sql = format!("DELETE FROM {}", plan.tables.first().map_or("", |table| &table.name));
        let cancelled = Arc::<Cancelled>::default();
        let _listed = self.register((self.running().next_id(), sql.into()), None, Some(&plan), cancelled.clone());
        tokio::select! {
            deleted = delete => deleted,
            () = cancelled.0.notified() => {
                let message = "the statement was cancelled; the rows may have been deleted";
                Err(SqlError::new(ErrorCode::QueryCancellation, message))
            }
        }
    }

    /// Plans `SELECT count(*) FROM t WHERE ...`.
    pub async fn plan_filter(
        &self,
        count: QueryRequest,
        profile: Profile,
        database: Option<String>,
    ) -> Result<RowFilter, SqlError> {
        let view = self.view();
        let planned = self.plan(count, profile, database, &view, Instant::now()).await?;
        let plan = &planned.plan;
        let refused =
            || SqlError::validation("DELETE needs a user table and a condition without subqueries or lookups");
        let [table] = &plan.tables[..] else { return Err(refused()) };
        let tables: Vec<_> = view.halves(&table.name).map(|served| served.table().clone()).collect();
        let leaf = match &plan.body {
            _ if tables.is_empty() || !plan.first.is_empty() => return Err(refused()),
            Body::Leaf { leaf, .. } if counts_all(&leaf.output) => Some(leaf.clone()),
            Body::Above { leaves, .. } if leaves.is_empty() => None,
            _ => return Err(refused()),
        };
        let mut columns = leaf.iter().flat_map(|leaf| &leaf.columns).map(|column| column.name.as_str());
        // Older servers read these as NULL or 0, which could match every row.
        if view.state().feature_level() < feature_level::SEGMENT_COLUMNS
            && let Some(name) = columns.find(|name| virtual_columns::is_attached(name))
        {
            let message = format!("older servers have no values for {name}; finalize the upgrade before this DELETE");
            return Err(SqlError::validation(message));
        }
        Ok(RowFilter { tables, leaf, params: planned.params.clone() })
    }

    /// Sees the rows that upserts have replaced, but not deleted ones. A missing segment is an error.
    pub async fn scan_segment(
        &self,
        view: &Arc<View>,
        file: (TableIncarnation, &Arc<Segment>),
        plan: &LeafPlan,
        params: &[Scalar],
        deadline: Instant,
    ) -> Result<Vec<RecordBatch>, SqlError> {
        self.scan_segment_for(None, view, file, plan, params, deadline).await
    }

    /// [`Broker::scan_segment`] within a user's share of the server.
    pub async fn scan_segment_for(
        &self,
        user: Option<&Requester>,
        view: &Arc<View>,
        (table, segment): (TableIncarnation, &Arc<Segment>),
        plan: &LeafPlan,
        params: &[Scalar],
        deadline: Instant,
    ) -> Result<Vec<RecordBatch>, SqlError> {
        let unavailable = |reason: &str| {
            SqlError::new(ErrorCode::BrokerSegmentUnavailable, format!("cannot search `{}`: {reason}", segment.name))
        };
        let routed = view.cluster().and_then(|cluster| cluster.tables.get(&table));
        let table = routed.ok_or_else(|| unavailable("its table was dropped"))?;
        let budget = QueryBudget::new(self.options.query_memory_bytes, &self.options.spill);
        let query = QueryLeaves {
            shards: self.server.shards().clone(),
            view: view.clone(),
            node: self.node.clone(),
            deadline,
            budget: budget.shared(),
            cancel: Default::default(),
            profile: false,
            loopback_codec: false,
            unavailable: Default::default(),
        };
        let (budget, rotation): (Arc<dyn MemoryBudget>, _) = (Arc::new(budget), table.next_rotation(None));
        let route = table.route(Some(&set_of([segment])), rotation);
        let call = LeafCall {
            user,
            query: &query,
            budget: &budget,
            table,
            route: &route,
            rotation,
            params: encode_params(params)?,
            cache_segments: false,
            skip_upsert: true,
        };
        // A plan keeps its encoding, and the caller may change this one between calls.
        let mut gathered = call.partial(&plan.clone(), None).await?;
        let reason = gathered.missing.first().map_or("no server has it", |(_, reason)| reason);
        Ok(gathered.responses.pop().ok_or_else(|| unavailable(reason))?.buffer.batches)
    }
}

/// Whether the whole condition is in the leaf's filter.
fn counts_all(output: &Output) -> bool {
    matches!(output, Output::Groups { keys, aggregates, .. }
        if keys.is_empty() && matches!(&aggregates[..], [count] if count.filter.is_none()))
}
