//! The server's side: plans a selection with the user's permissions, and sends its rows as fast as they are read.

use super::pin::{self, Handles};
use super::route::{is_upsert, only_table};
use super::slices::{self, Slice, SliceRows};
use super::tickets::Splits;
use super::time_predicate::TimePredicate;
use super::{CONNECTOR_ROUTING, NULLS_AS_DEFAULTS};
use crate::Broker;
use crate::cancel::{Listing, QueryCancel};
use crate::query::LogEntry;
use crate::request::QueryRequest;
use crate::time_boundary::{NO_BOUNDARY, TimeBoundary};
use crate::view::View;
use arrow_array::RecordBatch;
use cluster_auth::Principal;
use cluster_sql::{Body, Planned, Profile, QueryResult, ResultColumn, SqlError};
use cluster_types::{ErrorCode, TableIncarnation};
use shard::TableSnapshot;
use shard_plan::gather::array_bytes;
use shard_plan::{Expr, LeafPlan, Output, Scalar};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a scan waits for this server to catch up with the broker that made its route.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
const CATCH_UP_POLL: Duration = Duration::from_millis(20);

/// Rows of a scan.
#[non_exhaustive]
pub struct ScanBatch {
    pub columns: Vec<ResultColumn>,
    /// The default null value of each column that is not computed.
    pub defaults: Vec<Option<Scalar>>,
    pub rows: RecordBatch,
}

/// A scan that is ready to run.
struct Scan {
    view: Arc<View>,
    planned: Planned,
    leaf: LeafPlan,
    defaults: Vec<Option<Scalar>>,
    limit: u64,
    handles: Handles,
}

impl Broker {
    /// The user who got these splits from a broker. `None` if they carry no login.
    pub async fn scan_user(&self, segments: &[String]) -> Result<Option<Principal>, SqlError> {
        let splits = self.tickets.redeem(segments, Instant::now())?;
        let Some(login) = splits.and_then(|splits| splits.ticket.login.clone()) else { return Ok(None) };
        let changed = "the user or token has changed since the route was made; run the query again";
        let user = retry(|| login.principal(self.view().state()).ok_or(changed)).await;
        user.map(Some).map_err(|message| SqlError::new(ErrorCode::AccessDenied, message))
    }

    /// Runs a selection on segments of this server, and returns the number of rows. Dropping the future cancels it.
    pub async fn scan<F: Future<Output = Result<(), SqlError>>>(
        &self,
        sql: Arc<str>,
        segments: &[String],
        send: impl Fn(ScanBatch) -> F,
    ) -> Result<u64, SqlError> {
        let mut entry = LogEntry::new(self, sql.clone());
        let mut listing = Listing::with_id(entry.record.id);
        let result = match Box::pin(self.prepare_scan(&mut listing, &mut entry, sql, segments)).await {
            Ok(Some(scan)) => self.send_slices(&mut listing, &mut entry, scan, send).await,
            other => other.map(drop),
        };
        let code = result.as_ref().err().map(|error| error.code);
        entry.record.error_code = code.map(|code| code.code() as u64);
        self.metrics.docs_scanned.inc_by(entry.record.rows_scanned);
        result.map(|()| entry.record.rows_returned)
    }

    /// `None` if no row can match.
    async fn prepare_scan(
        &self,
        listing: &mut Listing,
        entry: &mut LogEntry<'_>,
        sql: Arc<str>,
        segments: &[String],
    ) -> Result<Option<Scan>, SqlError> {
        let started = Instant::now();
        let splits = self.tickets.redeem(segments, started)?;
        if splits.is_none() {
            // Otherwise the route has counted as one query.
            self.admit_rate()?;
        }
        let view = self.current_view().await?;
        let (sql, boundary) = take_boundary(&view, sql, splits.as_ref())?;
        let query = QueryRequest { sql, ..QueryRequest::default() };
        let planned = self.plan_as(listing, query, Profile::Mse, None, &view, started).await?;
        let plan = planned.plan.clone();
        entry.progress.plan = Some(plan.clone());
        let table = only_table(&view, &plan)?.table.clone();
        if plan.profile == Profile::Sse {
            return Err(SqlError::validation("a scan has no default LIMIT; leave out useMultistageEngine=false"));
        }
        let (leaf, reduce) = match &plan.body {
            _ if planned.explain.is_some() || !plan.first.is_empty() => return Err(not_a_selection()),
            Body::Leaf { leaf, reduce } if reduce.order.is_empty() && reduce.offset == 0 => (leaf, reduce),
            Body::Above { leaves, .. } if leaves.is_empty() => {
                let answer = self.run_plan(listing, (&planned.sql, false), None, &planned, &view, started).await?;
                return if answer.response.num_rows_result_set == 0 { Ok(None) } else { Err(not_a_selection()) };
            }
            _ => return Err(not_a_selection()),
        };
        let exprs = match &leaf.output {
            Output::Rows { exprs, order, limit }
                if order.is_empty() && limit.is_none_or(|_| *limit == reduce.limit) =>
            {
                exprs
            }
            _ => return Err(not_a_selection()),
        };
        let index = |expr: &Expr| if let Expr::Column { index, .. } = expr { Some(*index as usize) } else { None };
        let default = |output: &Expr| Some(leaf.columns[index(&exprs[index(output)?])?].default.clone());
        let defaults = reduce.output.iter().map(default).collect();
        let leaf = boundary.map_or_else(|| LeafPlan::clone(leaf), |of| of.restrict(leaf, table.table_type()));

        let skip_upsert = planned.options.boolean("skipUpsert").unwrap_or(false);
        if splits.is_none() && !skip_upsert && is_upsert(&view, &table) {
            return Err(needs_tickets("an upsert table"));
        }
        let pinned = retry(|| self.pin_scan(table.incarnation, segments, splits.as_ref(), skip_upsert)).await;
        let (view, handles) = pinned.map_err(|reason| {
            let message = format!("{} cannot scan `{}`: {reason}; run the query again", self.facts().name, table.name);
            SqlError::new(ErrorCode::ServerSegmentMissing, message)
        })?;
        Ok(Some(Scan { view, planned, leaf, defaults, limit: reduce.limit.unwrap_or(u64::MAX), handles }))
    }

    fn pin_scan(
        &self,
        table: TableIncarnation,
        segments: &[String],
        splits: Option<&Splits>,
        skip_upsert: bool,
    ) -> Result<(Arc<View>, Handles), String> {
        let view = self.view();
        let routed = view.cluster().and_then(|view| view.tables.get(&table)).ok_or("the table was dropped")?;
        let handles = match splits {
            Some(splits) => pin::by_ticket(view.state(), routed, splits, skip_upsert)?,
            None => pin::by_name(routed, segments, skip_upsert)?,
        };
        Ok((view, handles))
    }

    async fn send_slices<F: Future<Output = Result<(), SqlError>>>(
        &self,
        listing: &mut Listing,
        LogEntry { record, .. }: &mut LogEntry<'_>,
        scan: Scan,
        send: impl Fn(ScanBatch) -> F,
    ) -> Result<(), SqlError> {
        let Planned { sql, options, plan, .. } = &scan.planned;
        // In Pinot's protocol, only a client that sets the option expects null bitmaps.
        let takes_nulls = options.boolean("enableNullHandling").is_some()
            || scan.view.state().configs().any(|config| config == (NULLS_AS_DEFAULTS, "true"));
        let mut size = SliceRows::FIRST;
        for segment in by_segment(&scan.handles)? {
            let mut start = 0;
            while start < segment.rows() && record.rows_returned < scan.limit {
                let rows = size.0.min(segment.rows() - start);
                let cancel = listing.begin_phase(self, sql, options.get("clientQueryId"), Some(plan))?;
                let slice = Slice::new(&scan.leaf, &segment, start..start + rows);
                let (mut result, bytes) = match Box::pin(self.read_slice(&scan, slice, &cancel)).await {
                    Err(error) if error.code == ErrorCode::ServerResourceLimitExceeded && rows > 1 => {
                        size = SliceRows::after(rows, slices::BYTES_MAX);
                        continue;
                    }
                    read => read?,
                };
                size = SliceRows::after(rows, bytes);
                if bytes > slices::BYTES_MAX && rows > 1 {
                    continue;
                }
                start += rows;
                record.rows_scanned += result.stats.num_docs_scanned;
                record.scan_cpu_us += result.stats.thread_cpu_time_ns / 1000;
                let deadline = Instant::now() + self.timeout(&scan.planned)?;
                self.unsent.admit(&mut result.batches, self.options.query_memory_bytes, deadline).await?;
                for batch in result.batches {
                    let count = (scan.limit - record.rows_returned).min(batch.num_rows() as u64);
                    let rows = batch.slice(0, count as usize);
                    if !takes_nulls {
                        check_no_nulls(&rows, &plan.columns)?;
                    }
                    record.rows_returned += count;
                    let (columns, defaults) = (plan.columns.clone(), scan.defaults.clone());
                    tokio::select! {
                        sent = send(ScanBatch { columns, defaults, rows }) => sent?,
                        () = cancel.told.notified() => {
                            return Err(SqlError::new(ErrorCode::QueryCancellation, "the query was cancelled"));
                        }
                    }
                }
            }
        }
        Ok(())
    }

    /// Each slice has the query's timeout and a slot of its own, so a slow client holds neither. Also returns its bytes.
    async fn read_slice(
        &self,
        scan: &Scan,
        slice: Slice,
        cancel: &QueryCancel,
    ) -> Result<(QueryResult, u64), SqlError> {
        let deadline = Instant::now() + self.timeout(&scan.planned)?;
        let _slot = self.admit(deadline, cancel).await?;
        let (leaves, context, _) = self.execution(&scan.view, deadline, cancel, false);
        let result = cluster_sql::execute(&scan.planned, slice.runner(leaves), &context).await?;
        let arrays = result.batches.iter().flat_map(RecordBatch::columns);
        let bytes = arrays.map(|array| array_bytes(array.as_ref()) as u64).sum();
        Ok((result, bytes))
    }
}

fn check_no_nulls(rows: &RecordBatch, columns: &[ResultColumn]) -> Result<(), SqlError> {
    let Some(at) = rows.columns().iter().position(|array| array.null_count() > 0) else { return Ok(()) };
    Err(SqlError::validation(format!(
        "column `{}` has nulls, which this client may show as default values; set the query option \
         enableNullHandling=true (Spark), use the PostgreSQL connector (Trino), or accept that with the cluster config \
         {NULLS_AS_DEFAULTS}=true",
        columns[at].name
    )))
}

fn by_segment(handles: &Handles) -> Result<Vec<Arc<TableSnapshot>>, SqlError> {
    let snapshots = handles.chunk_by(|a, b| a.key() == b.key()).map(|chunks| TableSnapshot::new(chunks.to_vec()));
    let segments: Vec<_> = snapshots.collect();
    if segments.iter().any(|segment| i32::try_from(segment.rows()).is_err()) {
        return Err(SqlError::execution("a scan cannot read a segment of 2^31 rows or more; load smaller segments"));
    }
    Ok(segments)
}

/// The exact boundary, if the scan is a part of reading a whole hybrid table, and the statement without the client's.
fn take_boundary(
    view: &View,
    sql: Arc<str>,
    splits: Option<&Splits>,
) -> Result<(Arc<str>, Option<TimeBoundary>), SqlError> {
    let predicate = TimePredicate::find(&sql).filter(|of| of.is_on_time_column(view.state(), of.table));
    // A partial catalog may lack the other half.
    let may_be_hybrid = |of: &TimePredicate<'_>| view.state().is_partial() || view.state().resolve(of.table).len() == 2;
    let Some(Splits { ticket, .. }) = splits else {
        let divides = predicate.as_ref().is_some_and(may_be_hybrid);
        return if divides { Err(needs_tickets("a hybrid table")) } else { Ok((sql.clone(), None)) };
    };
    let boundary = ticket.boundary.as_deref().map(TimeBoundary::decode).transpose()?;
    // The table may have become hybrid since the route.
    match predicate.filter(|of| ticket.is_hybrid || may_be_hybrid(of)) {
        Some(predicate)
            if ticket.is_hybrid && predicate.value == boundary.as_ref().map_or(NO_BOUNDARY, TimeBoundary::text) =>
        {
            Ok((predicate.removed().into(), boundary))
        }
        Some(_) => {
            let message = "the time boundary has moved; run the query again, with your own conditions in parentheses";
            Err(SqlError::new(ErrorCode::ServerSegmentMissing, message))
        }
        None => Ok((sql.clone(), boundary)),
    }
}

/// Rows move between the segments of such a table, so scans by name could miss or repeat them.
fn needs_tickets(table: &str) -> SqlError {
    SqlError::validation(format!("to scan {table} consistently, set the cluster config {CONNECTOR_ROUTING}=true"))
}

async fn retry<T, E>(attempt: impl Fn() -> Result<T, E>) -> Result<T, E> {
    let started = Instant::now();
    loop {
        let result = attempt();
        if result.is_ok() || started.elapsed() >= CATCH_UP_TIMEOUT {
            return result;
        }
        tokio::time::sleep(CATCH_UP_POLL).await;
    }
}

fn not_a_selection() -> SqlError {
    SqlError::planning("a scan takes only SELECT ... FROM ... WHERE ... LIMIT; send other queries to a broker")
}
