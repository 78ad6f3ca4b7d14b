//! Pinot's segment replacement protocol. Each replacement is one catalog record.
//!
//! A push of segments that an open replacement lists stops before its last step: servers load them, but queries do not
//! see them until the replacement ends.

mod operations;

use crate::{Error, Result};
use cluster_catalog::command::{AbortPush, PutRecord, RESERVATION_MS};
use cluster_catalog::jobs::Transaction;
use cluster_catalog::{Body, NewSegment, PushMode, State, Table};
use cluster_types::{Generation, OperationId, SegmentOrdinal};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const NAMESPACE: &str = "lineage";
/// How long a replacement may stay open, and how long after its end it can be reverted.
const WINDOW_MS: i64 = RESERVATION_MS;
/// How long an entry is listed after its last change.
const HISTORY_MS: i64 = 7 * WINDOW_MS;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum EntryState {
    InProgress,
    Completed,
    Reverted,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    pub segments_from: BTreeSet<String>,
    pub segments_to: BTreeSet<String>,
    pub state: EntryState,
    /// The log time of the last change.
    #[serde(skip)]
    pub timestamp: i64,
    pub custom_map: BTreeMap<String, String>,
    /// The generations that its end replaced.
    replaced: Vec<(SegmentOrdinal, Generation)>,
}

/// The entries of one table at one catalog version.
pub struct Lineage<'a> {
    state: &'a State,
    table: &'a Table,
    /// By id.
    pub entries: BTreeMap<&'a str, Entry>,
}

impl<'a> Lineage<'a> {
    /// An entry that was left open for too long counts as reverted.
    pub fn of(state: &'a State, table: &'a Table) -> Lineage<'a> {
        let (prefix, now) = (format!("{}/", table.incarnation), state.log_time_ms());
        let entries = state.records(NAMESPACE).filter_map(|(key, record)| {
            let id = key.strip_prefix(&prefix).filter(|_| now - record.updated_ms < HISTORY_MS)?;
            let mut entry = Entry { timestamp: record.updated_ms, ..serde_json::from_str(&record.value).ok()? };
            if entry.state == EntryState::InProgress && now - entry.timestamp >= WINDOW_MS {
                (entry.state, entry.timestamp) = (EntryState::Reverted, entry.timestamp + WINDOW_MS);
            }
            Some((id, entry))
        });
        Lineage { state, table: state.table(table.incarnation).map_or(table, |now| &**now), entries: entries.collect() }
    }

    fn open(&self) -> impl Iterator<Item = (&'a str, &Entry)> {
        self.entries.iter().filter(|(_, entry)| entry.state == EntryState::InProgress).map(|(id, entry)| (*id, entry))
    }

    fn require(&self, id: &str) -> Result<Entry> {
        self.entries.get(id).cloned().ok_or_else(|| Error::not_found("lineage entry", id, None))
    }

    /// Whether a push must stay hidden until a replacement ends.
    pub(crate) fn holds_back(&self, segments: &[NewSegment], mode: PushMode) -> Result<bool> {
        let listed = |entry: &Entry| segments.iter().filter(|new| entry.segments_to.contains(&new.name)).count();
        if let Some((id, entry)) = self.open().find(|(_, entry)| listed(entry) > 0) {
            if listed(entry) < segments.len() || mode == PushMode::ReplaceAll {
                return Err(Error::Refused(format!("a push for replacement `{id}` may only add its segmentsTo")));
            }
            return Ok(true);
        }
        // A late upload of an abandoned replacement would double the rows.
        let recent = self.entries.iter().filter(|(_, entry)| self.state.log_time_ms() - entry.timestamp < WINDOW_MS);
        for (id, entry) in recent.filter(|(_, entry)| entry.state == EntryState::Reverted) {
            if segments.iter().any(|s| entry.segments_to.contains(&s.name) && self.table.segment(&s.name).is_none()) {
                return Err(Error::Refused(format!(
                    "the segment is part of the reverted replacement `{id}`; start a new one, or use another name"
                )));
            }
        }
        Ok(false)
    }

    /// Refuses to move the rows of a segment that is about to be replaced, because they would then stay.
    pub(crate) fn check_removable(&self, name: &str) -> Result<()> {
        match self.open().find(|(_, entry)| entry.segments_from.contains(name)) {
            Some((id, _)) => Err(Error::Busy(format!("segment `{name}` is part of the open replacement `{id}`"))),
            None => Ok(()),
        }
    }

    /// A transaction that conflicts with every other change of the table's lineage.
    fn transaction(&self) -> Transaction {
        let (mut changes, key) = (Transaction::default(), self.table.incarnation.to_string());
        let version = self.state.record(NAMESPACE, &key).map_or(0, |record| record.version);
        let expired = self
            .state
            .records(NAMESPACE)
            .filter(|(other, record)| *other != key && self.state.log_time_ms() - record.updated_ms >= HISTORY_MS);
        for (old, record) in expired.take(cluster_catalog::command::ROWS_MAX) {
            changes.command(put(old.to_owned(), None, Some(record.version)));
        }
        changes.command(put(key, Some(String::new()), Some(version)));
        changes
    }

    fn save(&self, changes: &mut Transaction, id: &str, entry: &Entry) {
        let value = serde_json::json!(entry).to_string();
        changes.command(put(format!("{}/{id}", self.table.incarnation), Some(value), None));
    }

    /// Aborts the uploads of an entry, except `kept`.
    fn abort_uploads(&self, changes: &mut Transaction, entry: &Entry, kept: &[OperationId]) {
        for (push, staged) in self.table.staged().filter(|(push, _)| !kept.contains(push)) {
            if staged.segments().any(|segment| entry.segments_to.contains(&segment.name)) {
                let abort = AbortPush { table: self.table.incarnation, push: *push, window_ms: 0 };
                changes.command(Body::AbortPush(abort));
            }
        }
    }
}

fn put(key: String, value: Option<String>, if_version: Option<u64>) -> Body {
    Body::PutRecord(PutRecord { namespace: NAMESPACE.to_owned(), key, value, if_version })
}
