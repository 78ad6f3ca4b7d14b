//! Who changed what. An entry is replicated before its change starts, so no change goes unrecorded.

use crate::error::Error;
use crate::principal::Principal;
use crate::records::{Stored, now_ms};
use crate::secret;
use cluster_catalog::{CatalogClient, State};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// Older entries remain only in the controllers' log output.
pub const ENTRIES_MAX: usize = 10_000;
const FIELD_BYTES_MAX: usize = 512;

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    id: String,
    time_ms: u64,
    user: String,
    token_id: Option<String>,
    client: Option<IpAddr>,
    request: String,
    /// The tables, user or settings concerned.
    subject: String,
    /// The HTTP status; `None` while the request runs, or if it was interrupted.
    status: Option<u16>,
}

impl Stored for Entry {
    const NAMESPACE: &'static str = "auth.audit";
}

impl Entry {
    /// `request` must already be redacted.
    pub fn new(principal: &Principal, client: Option<IpAddr>, request: &str, subject: &str) -> Entry {
        let time_ms = now_ms();
        Entry {
            id: format!("{time_ms:014}-{}", &secret::random()[..8]),
            time_ms,
            user: principal.username.clone(),
            token_id: principal.token_id().map(str::to_owned),
            client,
            request: shorten(request),
            subject: shorten(subject),
            status: None,
        }
    }

    pub fn finish(&mut self, status: u16, subject: Option<&str>) {
        self.status = Some(status);
        if let Some(subject) = subject {
            self.subject = shorten(subject);
        }
    }

    pub fn log(&self) {
        tracing::info!("{}", serde_json::to_string(self).expect("an entry has only string keys"));
    }

    /// Adds or replaces the entry in the catalog, and drops the oldest beyond the limit. Blocks.
    pub fn save(&self, catalog: &dyn CatalogClient) -> Result<(), Error> {
        self.put(catalog, &self.id, None)?;
        let state = catalog.snapshot();
        state.records(Entry::NAMESPACE).rev().skip(ENTRIES_MAX).try_for_each(|(id, _)| Entry::delete(catalog, id))
    }
}

pub fn newest(state: &State, limit: usize) -> Vec<Entry> {
    Entry::all(state).rev().take(limit).map(|(_, entry)| entry).collect()
}

fn shorten(field: &str) -> String {
    field[..field.floor_char_boundary(FIELD_BYTES_MAX)].to_owned()
}
