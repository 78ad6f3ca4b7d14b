//! Finds the tables that a job works on, because READ on them shows its status.

use cluster_auth::{Permission, Principal};
use cluster_catalog::State;
use cluster_catalog::jobs::Job;
use cluster_controller::realtime::force_commit_job;
use cluster_types::{TableIncarnation, TableName};
use serde::Deserialize;

/// The fields in which the kinds of jobs name their tables.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Target {
    #[serde(alias = "table_name")]
    table_name: Option<String>,
    #[serde(default)]
    tables: Vec<TableIncarnation>,
}

/// False for an unknown id too, so that a refusal does not tell which jobs exist.
pub(super) fn may_follow(user: &Principal, state: &State, id: &str) -> bool {
    let tables = match state.jobs().get(id) {
        Some(job) => tables_of(state, job),
        None => force_commit_job(state, id).map(|(table, _)| vec![table.raw_name()]),
    };
    user.may_on_all(Permission::Read)
        || tables.is_some_and(|tables| tables.iter().all(|table| user.may_read_all_rows(table)))
}

/// `None` for a job of the whole cluster.
pub(super) fn tables_of(state: &State, job: &Job) -> Option<Vec<String>> {
    let target: Target = job.params().ok()?;
    match target.table_name {
        Some(name) => Some(vec![TableName::parse(&name).ok()?.raw()]),
        None if job.kind == "delete" => target.tables.iter().map(|id| Some(state.table(*id)?.raw_name())).collect(),
        None => None,
    }
}
