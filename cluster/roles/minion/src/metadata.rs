//! What tasks remember between runs, in catalog records.

use crate::config::TaskKind;
use cluster_catalog::command::{PutRecord, ROWS_MAX};
use cluster_catalog::jobs::Transaction;
use cluster_catalog::{Body, State};
use cluster_types::TableIncarnation;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub use crate::released::set_stopped;

/// Minions may write the namespaces that start with this.
const OF_TABLE: &str = "task.table.";
const STOPPED: &str = "task.stopped";
pub const LAST_RUN: &str = "lastRun";

/// The latest attempt to generate a task.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Run {
    pub time_ms: i64,
    pub error: Option<String>,
}

/// The records of one task type and table.
pub struct Metadata(String);

impl Metadata {
    pub fn of_kind(table: TableIncarnation, kind: TaskKind) -> Metadata {
        Metadata(format!("{OF_TABLE}{table}.{kind}"))
    }

    pub fn get<T: DeserializeOwned>(&self, state: &State, key: &str) -> Option<T> {
        serde_json::from_str(&state.record(&self.0, key)?.value).ok()
    }

    /// Keys and their JSON.
    pub fn all<'a>(&self, state: &'a State) -> impl Iterator<Item = (&'a str, &'a str)> + use<'a> {
        state.records(&self.0).map(|(key, record)| (key, record.value.as_str()))
    }

    pub(crate) fn put(&self, key: &str, value: &impl Serialize) -> Transaction {
        put(&self.0, key, serde_json::to_string(value).ok())
    }

    /// Deletes as many records as fit one transaction.
    pub fn delete_some(&self, state: &State) -> Transaction {
        Transaction { ops: self.all(state).take(ROWS_MAX).flat_map(|(key, _)| put(&self.0, key, None).ops).collect() }
    }
}

pub fn is_stopped(state: &State, kind: &str) -> bool {
    state.record(STOPPED, kind).is_some()
}

pub fn set_kind_stopped(kind: TaskKind, stopped: bool) -> Transaction {
    put(STOPPED, kind.name(), stopped.then(String::new))
}

/// The records of tables that can no longer be restored.
pub(crate) fn orphans(state: &State) -> impl Iterator<Item = Metadata> {
    state.record_namespaces().filter_map(|namespace| {
        let table = TableIncarnation(namespace.strip_prefix(OF_TABLE)?.split('.').next()?.parse().ok()?);
        let is_gone = state.table(table).is_none() && state.tombstones().all(|tombstone| tombstone.table != table);
        is_gone.then(|| Metadata(namespace.to_owned()))
    })
}

pub(crate) fn put(namespace: &str, key: &str, value: Option<String>) -> Transaction {
    let mut changes = Transaction::default();
    changes.command(Body::PutRecord(PutRecord {
        namespace: namespace.into(),
        key: key.into(),
        value,
        if_version: None,
    }));
    changes
}
