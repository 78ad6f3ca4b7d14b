//! Who changed what. An entry is replicated before its change starts, so no change goes unrecorded.

use crate::error::Error;
use crate::principal::Principal;
use crate::records::{Stored, now_ms};
use crate::secret;
use cluster_catalog::{CatalogClient, State};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Older entries remain only in the controllers' log output.
pub const ENTRIES_MAX: usize = 10_000;
const FIELD_BYTES_MAX: usize = 512;
const SETTINGS_BYTES_MAX: usize = 2048;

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
    /// The keys of a table config that the request changes. Their values may be secret.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    settings: Vec<String>,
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
            settings: Vec::new(),
            status: None,
        }
    }

    /// Where the keys are too many, it names their sections, so that padding a change cannot hide it.
    pub fn changing(mut self, keys: Vec<String>) -> Entry {
        let bytes = |keys: &[String]| keys.iter().map(|key| key.len() + 3).sum::<usize>();
        self.settings = keys;
        for depth in [3, 2, 1] {
            if bytes(&self.settings) > SETTINGS_BYTES_MAX {
                let section = |key: &String| key.split('.').take(depth).collect::<Vec<_>>().join(".");
                self.settings = self.settings.iter().map(section).collect();
                self.settings.dedup();
            }
        }
        if bytes(&self.settings) > SETTINGS_BYTES_MAX {
            self.settings = vec!["*".to_owned()];
        }
        self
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

    /// Adds or replaces the entry in the catalog, and drops others beyond the limit. Blocks.
    pub fn save(&self, catalog: &dyn CatalogClient) -> Result<(), Error> {
        self.put(catalog, &self.id, None)?;
        let state = catalog.snapshot();
        let records = || state.records(Entry::NAMESPACE).map(|(id, record)| (id, record.value.as_str()));
        let excess = records().count().saturating_sub(ENTRIES_MAX);
        if excess == 0 {
            return Ok(());
        }
        let others = records().filter(|(id, _)| *id != self.id);
        to_evict(others, excess).into_iter().try_for_each(|id| Entry::delete(catalog, id))
    }
}

/// Of the user who has the most entries, the failed requests go first and then the oldest. `entries` are the ids and
/// JSON, oldest first.
pub(crate) fn to_evict<'a>(entries: impl Iterator<Item = (&'a str, &'a str)>, count: usize) -> Vec<&'a str> {
    #[derive(Default, Deserialize)]
    struct Brief<'a> {
        #[serde(borrow)]
        user: Cow<'a, str>,
        status: Option<u16>,
    }

    let mut by_user: BTreeMap<Cow<str>, Vec<(bool, &str)>> = BTreeMap::new();
    for (id, json) in entries {
        let Brief { user, status } = serde_json::from_str(json).unwrap_or_default();
        by_user.entry(user).or_default().push((status.is_none_or(|status| status < 400), id));
    }
    let mut most = by_user.into_values().max_by_key(Vec::len).unwrap_or_default();
    most.sort_unstable();
    most.into_iter().take(count).map(|(_, id)| id).collect()
}

pub fn newest(state: &State, limit: usize) -> Vec<Entry> {
    Entry::all(state).rev().take(limit).map(|(_, entry)| entry).collect()
}

fn shorten(field: &str) -> String {
    field[..field.floor_char_boundary(FIELD_BYTES_MAX)].to_owned()
}
