//! A replicated push: log the intent, store the files, let the servers load them, then publish.
//!
//! A proposal that times out may still commit. So nothing is deleted because a push failed: only a committed abort, after
//! which the last part is rejected, turns the files into tombstones.

use super::Distribution;
use super::rule::{Readiness, readiness};
use super::visibility::Readers;
use crate::assign::assign_table;
use crate::push::{Precondition, Verified};
use crate::tables::REPLACE_WINDOW_MS;
use crate::{Error, Result};
use cluster_base::blocking::{block_on, block_on_until_shutdown};
use cluster_base::crash_point;
use cluster_catalog::command::{AbortPush, PushSegments, ROWS_MAX, UpdateTable};
use cluster_catalog::jobs::Transaction;
use cluster_catalog::{Body, Command, NewSegment, Outcome, PushMode, Rejection};
use cluster_types::{OperationId, TableIncarnation, TableVersion};
use std::time::{Duration, Instant};

/// A push fails once a segment has had too few working servers for this long.
const BLOCKED_MAX: Duration = Duration::from_secs(20);
/// A push fails once a single segment has been loading for this long.
const LOADING_MAX: Duration = Duration::from_secs(1800);
/// Each conflict means that another change of the table has succeeded.
const PUBLISH_ATTEMPTS_MAX: usize = 1_000;

fn stopping() -> Error {
    Error::Busy("the controller is stopping; nothing was changed, push again".to_owned())
}

impl Distribution {
    pub(crate) fn publish(
        &self,
        table: TableIncarnation,
        files: &[Verified],
        rows: &[NewSegment],
        mode: PushMode,
        push: OperationId,
        precondition: Option<Precondition<'_>>,
    ) -> Result<Outcome> {
        let (part, window_ms) = (self.stage(table, files, rows, mode, push)?, REPLACE_WINDOW_MS);
        let last = PushSegments { table, push, part, last: true, mode, segments: Vec::new(), window_ms };
        let outcome = match precondition {
            Some(precondition) => self.publish_if(last, rows, precondition)?,
            None => self.propose(Body::PushSegments(last))?,
        };
        self.await_visible(Readers::OfTables(&[table]))?;
        Ok(outcome)
    }

    /// Appends or replaces by name.
    fn publish_if(&self, last: PushSegments, rows: &[NewSegment], precondition: Precondition<'_>) -> Result<Outcome> {
        for _ in 0..PUBLISH_ATTEMPTS_MAX {
            let state = self.catalog.snapshot();
            let table = state
                .table(last.table)
                .ok_or(cluster_catalog::Error::Rejected(Rejection::NoTable { table: last.table }))?;
            precondition(table)?;
            // Changes nothing, but rejects the transaction if the table is no longer the one that was checked.
            let guard = UpdateTable {
                table: last.table,
                document: table.document().to_owned(),
                if_version: Some(table.version),
            };
            let mut changes = Transaction::default();
            changes.command(Body::UpdateTable(guard));
            changes.command(Body::PushSegments(last.clone()));
            match self.propose(Body::Transaction(changes)) {
                Err(cluster_catalog::Error::Rejected(Rejection::TableVersion { .. })) => {}
                Err(error) => return Err(error.into()),
                // A transaction has no outcome of its own, but it has applied to this version of the table.
                Ok(_) => {
                    let replaced = rows.iter().filter(|row| table.segment(&row.name).is_some()).count() as u64;
                    let version = TableVersion(table.version.0 + 1);
                    return Ok(Outcome::Pushed { version, segments: rows.len() as u64, replaced });
                }
            }
        }
        Err(Error::Busy("the table keeps changing; nothing was changed, push again".to_owned()))
    }

    /// Everything but the last step, so queries see no change. Returns the number of parts so far.
    pub(crate) fn stage(
        &self,
        table: TableIncarnation,
        files: &[Verified],
        rows: &[NewSegment],
        mode: PushMode,
        push: OperationId,
    ) -> Result<u32> {
        let mut part = 0;
        let mut send = |segments: &[NewSegment]| {
            let body = PushSegments {
                table,
                push,
                part,
                last: false,
                mode,
                segments: segments.to_vec(),
                window_ms: REPLACE_WINDOW_MS,
            };
            part += 1;
            self.propose(Body::PushSegments(body))
        };
        for rows in rows.chunks(ROWS_MAX) {
            send(rows)?;
        }
        self.store(files)?;
        crash_point::reached(crash_point::PUSH_STORED);
        // See `StagedPush::is_stored`.
        send(&[])?;
        self.await_staged(table, rows)?;
        crash_point::reached(crash_point::PUSH_OPENED);
        Ok(part)
    }

    /// Blocks until staged segments may become visible.
    pub(crate) fn await_staged(&self, table: TableIncarnation, segments: &[NewSegment]) -> Result<()> {
        assign_table(&*self.catalog, table)?;
        block_on_until_shutdown(&self.runtime, self.await_ready(table, segments)).unwrap_or_else(|| Err(stopping()))
    }

    /// Afterwards the push is either published or can never be.
    pub(crate) fn abort(&self, table: TableIncarnation, push: OperationId) -> Result<()> {
        match self.propose(Body::AbortPush(AbortPush { table, push, window_ms: 0 })) {
            Ok(_) | Err(cluster_catalog::Error::Rejected(Rejection::NoPush { .. } | Rejection::NoTable { .. })) => {
                Ok(())
            }
            Err(error) => Err(error.into()),
        }
    }

    fn propose(&self, body: Body) -> cluster_catalog::Result<Outcome> {
        Ok(self.catalog.propose(Command::new(self.catalog.operation(), body))?.outcome)
    }

    fn store(&self, files: &[Verified]) -> Result<()> {
        let failed = |error| {
            Error::Busy(format!("cannot write to the deep store: {error}; nothing was changed, push again later"))
        };
        let objects: Vec<_> = files.iter().map(|segment| (&*segment.file.path, &*segment.key)).collect();
        match self.objects.shared().map_err(failed)? {
            Some(shared) => block_on(shared.upload_all(&objects)).map_err(failed),
            None => Ok(self.objects.local().put(&objects)?),
        }
    }

    async fn await_ready(&self, table: TableIncarnation, segments: &[NewSegment]) -> Result<()> {
        let mut reports = self.observed.clone();
        let (mut waiting_for, mut since) = (None, Instant::now());
        loop {
            let (state, observed) = (self.catalog.snapshot(), reports.borrow_and_update().clone());
            if state.table(table).is_none() {
                return Err(cluster_catalog::Error::from(Rejection::NoTable { table }).into());
            }
            // Servers never load the segments of an aborted push.
            let mut staged = state.table(table).into_iter().flat_map(|table| table.staged());
            if let Some(first) = segments.first()
                && !staged.any(|(_, push)| push.segments().any(|segment| segment.key == first.key))
            {
                return Err(Error::Busy("the push was aborted; nothing was changed, push again".to_owned()));
            }
            let mut all = segments.iter().filter_map(|s| {
                Some((s, readiness(&state, &observed, self.link.local(), (table, s.ordinal?, s.generation?))))
            });
            let Some((segment, status)) = all.find(|(_, status)| *status != Readiness::Ready) else { return Ok(()) };
            let (limit, reason) = match &status {
                Readiness::Blocked(reason) => (BLOCKED_MAX, reason.as_str()),
                _ => (LOADING_MAX, "a server is still loading it after 30 minutes"),
            };
            if waiting_for != Some((segment.ordinal, limit)) {
                (waiting_for, since) = (Some((segment.ordinal, limit)), Instant::now());
            } else if since.elapsed() > limit {
                return Err(Error::Busy(format!(
                    "segment `{}` cannot be served: {reason}; nothing was changed, see `gamay cluster status` and push again",
                    segment.name
                )));
            }
            // The timeout picks up changes of the assignment.
            if let Ok(Err(_)) = tokio::time::timeout(Duration::from_millis(200), reports.changed()).await {
                return Err(stopping());
            }
        }
    }
}
