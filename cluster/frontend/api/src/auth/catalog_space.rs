//! Keeps a user within a fair share of what the catalog and the controller can hold.
//!
//! Nothing records who created what. A user holds all that belongs to the tables that the user may change.

use super::jobs;
use crate::ApiError;
use axum::http::StatusCode;
use cluster_auth::Permission::{Create, Delete, Update};
use cluster_auth::{FairShare, Principal, Share};
use cluster_catalog::jobs::JOBS_MAX;
use cluster_catalog::state::Subject;
use cluster_catalog::{State, Table};
use cluster_controller::reload_job;
use cluster_controller::uploads::{OPEN_MAX, Uploads};
use cluster_types::TableName;
use std::sync::Arc;

/// Every node keeps the whole catalog in memory. Users may fill this part of the controller's.
const MEMORY_FRACTION: u64 = 8;
/// A user who holds less than this part of the limit is never refused: streams and administrators can exceed the limit.
const GUARANTEED_FRACTION: u64 = 16;
/// Roughly what a segment takes, and what a table or schema takes beside its text.
const SEGMENT_BYTES: u64 = 256;
const ROW_BYTES: u64 = 4096;
/// A document is kept as text and parsed.
const DOCUMENT_COPIES: u64 = 2;

/// Shares count the requests in progress, whose effects the catalog does not show yet.
pub(super) struct CatalogSpace {
    bytes: Arc<FairShare>,
    guaranteed_bytes: u64,
    pushes: Arc<FairShare>,
    reloads: Arc<FairShare>,
    jobs: Arc<FairShare>,
}

pub(super) fn document_bytes(text: &str) -> u64 {
    ROW_BYTES + DOCUMENT_COPIES * text.len() as u64
}

fn table_bytes(table: &Table) -> u64 {
    document_bytes(table.document()) + SEGMENT_BYTES * table.segment_count() as u64
}

impl CatalogSpace {
    pub fn new(memory_bytes: u64) -> Arc<CatalogSpace> {
        Arc::new(CatalogSpace {
            bytes: FairShare::new(memory_bytes / MEMORY_FRACTION),
            guaranteed_bytes: memory_bytes / MEMORY_FRACTION / GUARANTEED_FRACTION,
            pushes: FairShare::new(OPEN_MAX as u64),
            reloads: FairShare::new(reload_job::UNFINISHED_MAX as u64),
            // The other half is for finished jobs.
            jobs: FairShare::new(JOBS_MAX as u64 / 2),
        })
    }

    pub fn admit_bytes(&self, user: &Principal, state: &State, bytes: u64) -> Result<Share, ApiError> {
        let stored = || {
            let schemas = state.schemas().map(|schema| (schema.name.as_str(), document_bytes(schema.document())));
            let tables = state.tables().map(|table| (table.name.as_str(), table_bytes(table)));
            let dropped = state.tombstones().map(|tombstone| match &tombstone.subject {
                Subject::Table(table) => (tombstone.table_name.as_str(), table_bytes(table)),
                Subject::Segment { .. } => (tombstone.table_name.as_str(), SEGMENT_BYTES),
            });
            schemas.chain(tables).chain(dropped)
        };
        let guaranteed = || {
            let own: u64 = stored().filter(|(name, _)| may_change(user, name)).map(|(_, bytes)| bytes).sum();
            self.bytes.try_take_within(user.as_ref(), bytes, self.guaranteed_bytes.saturating_sub(own))
        };
        take(&self.bytes, user, bytes, stored, |name| may_change(user, name)).or_else(guaranteed).ok_or_else(|| {
            let message = format!(
                "the tables of user `{}` hold their share of the catalog; delete tables, schemas or segments with \
                 retention=0d, or ask an administrator",
                user.username
            );
            ApiError::new(StatusCode::INSUFFICIENT_STORAGE, message)
        })
    }

    pub fn admit_load(&self, user: &Principal, state: &State, segments: usize) -> Result<Share, ApiError> {
        self.admit_bytes(user, state, SEGMENT_BYTES * segments as u64)
    }

    pub fn admit_push(&self, user: &Principal, state: &State, uploads: &Uploads) -> Result<Share, ApiError> {
        let open = uploads.list();
        let stored = || open.values().filter(|push| !push.has_lapsed()).map(|push| (push.table, 1));
        let is_own = |table| state.table(table).is_some_and(|table| may_change(user, &table.name));
        take(&self.pushes, user, 1, stored, is_own).ok_or_else(|| busy(user, "open pushes"))
    }

    pub fn admit_job(&self, user: &Principal, state: &State, is_reload: bool) -> Result<Share, ApiError> {
        let unfinished = || state.jobs().unfinished().filter(|job| !is_reload || job.kind == reload_job::KIND);
        let is_own = |job| jobs::tables_of(state, job).into_iter().flatten().any(|table| may_change(user, &table));
        let limit = if is_reload { &self.reloads } else { &self.jobs };
        take(limit, user, 1, || unfinished().map(|job| (job, 1)), is_own).ok_or_else(|| busy(user, "unfinished jobs"))
    }
}

/// `stored` lists things with their amounts. Administrators are not limited here.
fn take<T, I: Iterator<Item = (T, u64)>>(
    limit: &Arc<FairShare>,
    user: &Principal,
    amount: u64,
    stored: impl Fn() -> I,
    is_own: impl Fn(T) -> bool,
) -> Option<Share> {
    if amount == 0 || user.is_admin() {
        return Some(Share::default());
    }
    // Whose a thing is matters only when much is taken.
    let total: u64 = stored().map(|(_, amount)| amount).sum();
    limit.try_take_beside(user.as_ref(), amount, (total, 0)).or_else(|| {
        let own: u64 = stored().filter_map(|(thing, amount)| is_own(thing).then_some(amount)).sum();
        limit.try_take_beside(user.as_ref(), amount, (own, total.saturating_sub(own)))
    })
}

fn may_change(user: &Principal, table: &str) -> bool {
    let name = TableName::parse(table).map(|name| name.raw());
    name.is_ok_and(|name| [Create, Update, Delete].into_iter().any(|permission| user.may(permission, &name)))
}

fn busy(user: &Principal, what: &str) -> ApiError {
    let message = format!("the tables of user `{}` have their share of the {what}; retry later", user.username);
    ApiError::new(StatusCode::TOO_MANY_REQUESTS, message)
}
