//! Rebalancing the tables of a tenant.

use super::table::{refuse_conflict, with_conflict};
use super::{Cluster, find, metadata, transact, unreadable};
use crate::extract::{Parameters, Path};
use crate::parameters::{database, in_database};
use crate::{ApiError, receive};
use axum::Json;
use axum::extract::Request;
use axum::http::HeaderMap;
use cluster_catalog::Table;
use cluster_catalog::jobs::{JobSpec, Signal, Transaction};
use cluster_controller::jobs::Context;
use cluster_controller::rebalance::status::of_tenant_job;
use cluster_controller::rebalance::{GROUP_KIND, GroupParams, Options, Previewer, TABLE_KIND, tenant_tables};
use cluster_controller::{Error, Result};
use cluster_placement::rebalance::Goal;
use cluster_placement::tenants::parse_tag;
use cluster_routing::partitions::PartitionStatus;
use cluster_types::NodeId;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

const PARALLELISM_MAX: usize = 64;
const TENANT_OPTIONS: [&str; 6] =
    ["includeTables", "excludeTables", "parallelWhitelist", "parallelBlacklist", "degreeOfParallelism", "tenantName"];

#[derive(Default)]
struct TenantRequest {
    tenant: String,
    database: Option<String>,
    options: Options,
    parallelism: usize,
    include: Vec<String>,
    exclude: Vec<String>,
    in_parallel: Vec<String>,
    alone: Vec<String>,
    ignored: Vec<String>,
}

fn as_text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(as_text).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

fn is_named(table: &Table, name: &String) -> bool {
    *name == table.name || *name == table.raw_name()
}

impl TenantRequest {
    fn set(&mut self, key: &str, text: &str, headers: &HeaderMap) -> Result<(), ApiError> {
        let names = text.split(',').map(str::trim).filter(|name| !name.is_empty());
        let tables = || names.map(|name| in_database(name, headers)).collect::<Result<_, _>>();
        match key {
            "includeTables" => self.include = tables()?,
            "excludeTables" => self.exclude = tables()?,
            "parallelWhitelist" => self.in_parallel = tables()?,
            "parallelBlacklist" => self.alone = tables()?,
            "degreeOfParallelism" => {
                let count = text.parse().ok().filter(|count| (1..=PARALLELISM_MAX).contains(count));
                self.parallelism =
                    count.ok_or_else(|| ApiError::bad_request(format!("{key} must be from 1 to {PARALLELISM_MAX}")))?;
            }
            "tenantName" if text == self.tenant => {}
            "tenantName" => return Err(ApiError::bad_request("tenantName differs from the tenant in the path")),
            "planId" if !text.is_empty() => return Err(ApiError::bad_request("planId applies to a single table")),
            _ if Options::IGNORED.contains(&key) => self.ignored.push(key.to_owned()),
            _ => self.options.set_or_suggest(key, text, &TENANT_OPTIONS).map_err(ApiError::bad_request)?,
        }
        Ok(())
    }

    fn tables<'a>(&self, context: Context<'a>) -> Result<Vec<&'a Table>> {
        let mut tables = tenant_tables(context.state, &self.tenant);
        let mut tenants = context.state.topology().nodes().flat_map(|node| &node.tags).filter_map(|tag| parse_tag(tag));
        if tables.is_empty() && !tenants.any(|(tenant, _)| tenant == self.tenant) {
            return Err(Error::not_found("tenant", &self.tenant, None));
        }
        let mut named = [&self.include, &self.exclude, &self.in_parallel, &self.alone].into_iter().flatten();
        if let Some(name) = named.find(|name| !tables.iter().any(|table| is_named(table, name))) {
            return Err(Error::Invalid(format!("`{name}` is not a table of tenant `{}`", self.tenant)));
        }
        tables.retain(|table| {
            let database = table.name.split_once('.').map_or("default", |(database, _)| database);
            self.database.as_deref().is_none_or(|wanted| wanted == database)
                && selects(&self.include, &self.exclude, table)
        });
        Ok(tables)
    }

    fn run(
        &self,
        context: Context<'_>,
        offsets: &[(NodeId, PartitionStatus)],
        changes: &mut Transaction,
    ) -> Result<Value> {
        let (id, tables) = (context.state.new_id(TABLE_KIND), self.tables(context)?);
        let mut previewer = Previewer::new(context, Goal::Balance, &self.options).across(&tables, Some(&self.tenant));
        let (mut results, mut moving) = (Map::new(), Vec::new());
        for table in tables {
            if !self.options.dry_run {
                refuse_conflict(context.state, table)?;
            }
            let preview = previewer.preview(table).map_err(Error::Refused)?;
            let starts = !self.options.dry_run && !preview.moves().is_empty();
            let child = starts.then(|| GroupParams::child_id(&id, moving.len()));
            if starts {
                preview.check().map_err(Error::Refused)?;
                moving.push(table);
            }
            results.insert(
                table.name.clone(),
                with_conflict(preview.result(child.as_deref(), offsets), context.state, table),
            );
        }
        if !moving.is_empty() {
            *changes = self.job(&id, &moving);
        }
        let mut statuses = BTreeMap::<_, usize>::new();
        results.values().for_each(|result| *statuses.entry(as_text(&result["status"])).or_default() += 1);
        Ok(json!({
            "jobId": (!moving.is_empty()).then_some(id),
            "totalTables": results.len(),
            "statusSummary": statuses,
            "rebalanceTableResults": results,
            "ignoredOptions": self.ignored,
        }))
    }

    fn job(&self, id: &str, tables: &[&Table]) -> Transaction {
        let alone = tables.iter().filter(|table| !selects(&self.in_parallel, &self.alone, table));
        let params = GroupParams {
            tenant: Some(self.tenant.clone()),
            goal: Goal::Balance,
            options: self.options.clone(),
            parallelism: self.parallelism,
            alone: alone.map(|table| table.incarnation).collect(),
        };
        let title = format!("rebalance of tenant {}", self.tenant);
        let spec = JobSpec::new(id, GROUP_KIND, &title, &params).locking(title);
        GroupParams::start(spec, &tables.iter().map(|table| table.incarnation).collect::<Vec<_>>())
    }
}

/// An empty `allowed` allows all.
fn selects(allowed: &[String], denied: &[String], table: &Table) -> bool {
    let lists = |names: &[String]| names.iter().any(|name| is_named(table, name));
    (allowed.is_empty() || lists(allowed)) && !lists(denied)
}

/// Rebalance the tables of a tenant; the body takes the options of a table's rebalance
#[utoipa::path(post, path = "/tenants/{tenantName}/rebalance", tag = "Tenant", operation_id = "rebalance_tenant", request_body = Value,
    params(("tenantName" = String, Path),
        ("degreeOfParallelism" = Option<u32>, Query, description = "Tables at a time; 1 by default"),
        ("includeTables" = Option<String>, Query, description = "Comma-separated; all by default"),
        ("excludeTables" = Option<String>, Query, description = "Comma-separated")),
    responses((status = 200, description = "`{\"jobId\", \"rebalanceTableResults\"}`"),
        (status = 404, description = "no such tenant or table"), (status = 409, description = "refused, with the cause and the remedy")))]
pub(super) async fn start(
    cluster: Cluster,
    Path(tenant): Path<String>,
    parameters: Parameters,
    headers: HeaderMap,
    request: Request,
) -> Result<Json<Value>, ApiError> {
    let body: Map<String, Value> = receive::json(request, cluster.app.limits.document).await?;
    let database = database(&headers).map(str::to_owned);
    let mut request = TenantRequest { tenant, database, parallelism: 1, ..TenantRequest::default() };
    let body = body.into_iter().filter(|(_, value)| !value.is_null()).map(|(key, value)| (key, as_text(&value)));
    body.chain(parameters.0).try_for_each(|(key, text)| request.set(&key, &text, &headers))?;
    let offsets = cluster.context.partition_statuses(None).await;
    transact(&cluster, move |context, changes| request.run(context, &offsets, changes)).await
}

/// The progress of a tenant's rebalance
#[utoipa::path(get, path = "/tenants/rebalanceStatus/{jobId}", tag = "Tenant", operation_id = "tenant_rebalance_status",
    params(("jobId" = String, Path)),
    responses((status = 200, description = "`{\"tenantRebalanceProgressStats\"}`"), (status = 404, description = "no such job")))]
pub(super) async fn status(cluster: Cluster, Path(id): Path<String>) -> Result<Json<Value>, ApiError> {
    transact(&cluster, move |context, _| {
        of_tenant_job(context.state, find(context, &id, &[GROUP_KIND])?, context.now_ms).map_err(unreadable)
    })
    .await
}

/// A tenant's rebalance jobs
#[utoipa::path(get, path = "/tenants/{tenantName}/rebalanceJobs", tag = "Tenant", operation_id = "tenant_rebalance_jobs",
    params(("tenantName" = String, Path)), responses((status = 200, description = "`{jobId: {\"REBALANCE_PROGRESS_STATS\"}}`")))]
pub(super) async fn jobs(cluster: Cluster, Path(tenant): Path<String>) -> Result<Json<Value>, ApiError> {
    transact(&cluster, move |context, _| {
        let mut found = Map::new();
        for job in context.state.jobs().all().filter(|job| job.kind == GROUP_KIND) {
            if job.params::<GroupParams>().map_err(unreadable)?.tenant.as_ref() == Some(&tenant) {
                let stats = &of_tenant_job(context.state, job, context.now_ms).map_err(unreadable)?["tenantRebalanceProgressStats"];
                found.insert(job.id.clone(), metadata(job, "TENANT_REBALANCE", ("tenantName", &tenant), stats));
            }
        }
        Ok(found.into())
    })
    .await
}

/// Cancel a tenant's rebalance; finished moves are kept
#[utoipa::path(delete, path = "/tenants/rebalance/{jobId}", tag = "Tenant", operation_id = "cancel_tenant_rebalance",
    params(("jobId" = String, Path)), responses((status = 200, description = "cancelled"), (status = 404, description = "no such job")))]
pub(super) async fn cancel(cluster: Cluster, Path(id): Path<String>) -> Result<Json<Value>, ApiError> {
    transact(&cluster, move |context, changes| {
        changes.signal(&find(context, &id, &[GROUP_KIND])?.id, Signal::Cancel);
        Ok(json!({"status": format!("Cancelled job {id}")}))
    })
    .await
}
