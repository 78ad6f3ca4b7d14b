//! The queries that have ended: who sent them, what they cost and how they failed.
//!
//! A record has neither literals nor an error message, so it cannot keep a value that `DELETE` has erased.

mod file;
mod fingerprint;

pub use file::QueryLogFile;

use crate::answer::Answer;
use cluster_sql::Plan;
use cluster_types::sync::lock;
use serde::Serialize;
use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, OnceLock};

/// Records are spread over lists by id, so that queries seldom wait for each other.
const LISTS: usize = 8;
const RECORDS_PER_LIST: usize = 2048;
const TEXTS_PER_LIST: usize = 256;

#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Record {
    #[serde(serialize_with = "as_text")]
    pub id: u64,
    /// When it ended.
    pub time_ms: i64,
    #[serde(serialize_with = "as_optional_text")]
    pub user: Option<Arc<str>>,
    #[serde(skip)]
    pub account_id: Option<Arc<str>>,
    #[serde(serialize_with = "as_hex")]
    pub query_hash: u64,
    /// `None` for a statement that has no plan, because its names could be anything.
    #[serde(serialize_with = "as_optional_text")]
    pub fingerprint: Option<Arc<str>>,
    pub duration_us: u64,
    pub scan_cpu_us: u64,
    pub rows_scanned: u64,
    pub rows_returned: u64,
    pub error_code: Option<u64>,
}

impl Record {
    pub fn finish(&mut self, Answer { response, error, .. }: &Answer) {
        self.scan_cpu_us = (response.offline_thread_cpu_time_ns + response.realtime_thread_cpu_time_ns) / 1000;
        (self.rows_scanned, self.rows_returned) = (response.num_docs_scanned, response.num_rows_result_set);
        self.error_code = error.as_ref().map(|error| error.code.code() as u64);
    }
}

fn as_text<S: serde::Serializer>(id: &u64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(id)
}

fn as_optional_text<S: serde::Serializer>(text: &Option<Arc<str>>, serializer: S) -> Result<S::Ok, S::Error> {
    text.as_deref().serialize(serializer)
}

fn as_hex<S: serde::Serializer>(hash: &u64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&format_args!("{hash:016x}"))
}

#[derive(Default)]
pub(crate) struct QueryLog {
    lists: [Mutex<List>; LISTS],
    pub file: OnceLock<QueryLogFile>,
}

#[derive(Default)]
struct List {
    by_user: HashMap<Option<Arc<str>>, VecDeque<Record>>,
    records: usize,
    /// Fingerprints by their hash.
    texts: HashMap<u64, Arc<str>>,
}

impl QueryLog {
    /// Fills in the record's hash and fingerprint.
    pub fn add(&self, mut record: Record, sql: &str, plan: Option<&Plan>) {
        let list = &self.lists[(record.id % LISTS as u64) as usize];
        let tokens = fingerprint::tokens(sql);
        record.query_hash = fingerprint::hash(sql, &tokens);
        if let Some(plan) = plan {
            let known = lock(list).texts.get(&record.query_hash).cloned();
            record.fingerprint = Some(known.unwrap_or_else(|| {
                let text: Arc<str> = fingerprint::text(sql, &tokens, plan).into();
                lock(list).remember(record.query_hash, text.clone());
                text
            }));
        }
        if let Some(file) = self.file.get() {
            file.send(record.clone());
        }
        lock(list).push(record);
    }

    /// Of the account with this id, or of all.
    pub fn records(&self, user: Option<&str>) -> Vec<Record> {
        let mut all = Vec::new();
        for list in &self.lists {
            let list = lock(list);
            let wanted = list.by_user.iter().filter(|(of, _)| user.is_none() || of.as_deref() == user);
            all.extend(wanted.flat_map(|(_, records)| records).cloned());
        }
        all.sort_unstable_by_key(|record| record.id);
        all
    }
}

impl List {
    fn remember(&mut self, hash: u64, text: Arc<str>) {
        if self.texts.len() >= TEXTS_PER_LIST {
            self.texts.clear();
        }
        self.texts.insert(hash, text);
    }

    /// A full list drops the oldest sixteenth of the user who has the most.
    fn push(&mut self, record: Record) {
        if self.records >= RECORDS_PER_LIST
            && let Some(most) = self.by_user.values_mut().max_by_key(|records| records.len())
        {
            self.records -= most.drain(..most.len().div_ceil(16)).count();
            most.shrink_to(2 * most.len());
            self.by_user.retain(|_, records| !records.is_empty());
        }
        self.by_user.entry(record.account_id.clone()).or_default().push_back(record);
        self.records += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_user_displaces_only_their_own_records() {
        let log = QueryLog::default();
        let total = (4 * LISTS * RECORDS_PER_LIST) as u64;
        for id in 0..total {
            let account_id = Some(if id < 100 { "quiet" } else { "busy" }.into());
            log.add(Record { id, account_id, ..Record::default() }, "SELECT 1", None);
        }
        assert_eq!(log.records(Some("quiet")).len(), 100);
        assert!(log.records(None).len() <= LISTS * RECORDS_PER_LIST);
        assert_eq!(log.records(Some("busy")).last().unwrap().id, total - 1);
    }
}
