//! A replicated key-value store for small metadata such as users, join tokens and jobs.

use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::check::{check_count, check_text};
use crate::snapshot::{CHUNK_ROWS, batches_by};
use crate::{Outcome, Rejection, State};

pub const VALUE_BYTES_MAX: usize = 256 * 1024;
/// The most records in one namespace.
pub const RECORDS_MAX: usize = 100_000;

/// Writes a record, or deletes it if there is no value.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PutRecord {
    pub namespace: String,
    pub key: String,
    pub value: Option<String>,
    /// The version that the record must have, 0 if it must not exist. A mismatch is [`Rejection::Conflict`].
    pub if_version: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Record {
    pub value: String,
    /// The log index of the last write, so a deleted and recreated key never repeats a version.
    pub version: u64,
    /// The log time of the last write.
    pub updated_ms: i64,
}

pub(crate) type Records = OrdMap<String, OrdMap<String, Arc<Record>>>;
pub(crate) type Chunk = (String, Vec<(String, Record)>);

impl State {
    pub fn record_namespaces(&self) -> impl Iterator<Item = &str> {
        self.records.keys().map(String::as_str)
    }

    /// Ordered by key.
    pub fn records<'a>(&'a self, namespace: &str) -> impl DoubleEndedIterator<Item = (&'a str, &'a Record)> + use<'a> {
        self.records.get(namespace).into_iter().flatten().map(|(key, record)| (key.as_str(), &**record))
    }

    pub fn record(&self, namespace: &str, key: &str) -> Option<&Record> {
        self.records.get(namespace)?.get(key).map(|record| &**record)
    }

    pub(crate) fn put_record(&mut self, body: &PutRecord) -> Result<Outcome, Rejection> {
        check_text("namespace", &body.namespace)?;
        check_text("key", &body.key)?;
        let found = self.record(&body.namespace, &body.key).map_or(0, |record| record.version);
        if let Some(expected) = body.if_version.filter(|expected| *expected != found) {
            return Err(Rejection::Conflict { what: format!("`{}` in {}", body.key, body.namespace), expected, found });
        }
        let mut records = self.records.remove(&body.namespace).unwrap_or_default();
        if let Some(value) = &body.value {
            check_count("the length of the value", value.len(), VALUE_BYTES_MAX)?;
            let record = Record { value: value.clone(), version: self.applied_index, updated_ms: self.log_time_ms };
            records.insert(body.key.clone(), Arc::new(record));
            check_count("the number of records", records.len(), RECORDS_MAX)?;
        } else {
            records.remove(&body.key);
        }
        if !records.is_empty() {
            self.records.insert(body.namespace.clone(), records);
        }
        Ok(Outcome::Done)
    }

    pub(crate) fn record_chunks(&self) -> impl Iterator<Item = Chunk> + '_ {
        self.records.iter().flat_map(|(namespace, records)| {
            // JSON escapes make a value up to six times as long.
            batches_by(
                records.iter(),
                CHUNK_ROWS,
                |(_, record)| 1 + record.value.len() / 512,
                |(key, record)| (key.clone(), Record::clone(record)),
            )
            .map(move |rows| (namespace.clone(), rows))
        })
    }

    pub(crate) fn add_record_chunk(&mut self, (namespace, rows): Chunk) {
        let records = self.records.entry(namespace).or_default();
        for (key, record) in rows {
            records.insert(key, Arc::new(record));
        }
    }
}
