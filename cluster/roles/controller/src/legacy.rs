//! Pushes to the one-node server of the first release ([`crate::Servers::Local`]). No node uses this; it stays because
//! it is public. New code uses [`crate::distribution`].

use crate::push::Verified;
use crate::tables::REPLACE_WINDOW_MS;
use crate::{Controller, Error, Result, SegmentHost};
use cluster_base::crash_point;
use cluster_catalog::command::{AbortPush, PushSegments, ROWS_MAX};
use cluster_catalog::state::SegmentState;
use cluster_catalog::{Body, NewSegment, Outcome, PushMode, State, Table};
use cluster_deepstore::PreparedSegment;
use cluster_types::{Generation, OperationId, SegmentOrdinal, TableIncarnation};
use shard_plan::scan_error;

/// A server in this process that holds every segment, and that the controller drives directly.
pub trait LocalHost: SegmentHost {
    /// Loads segments before they become visible. The error holds the index of the segment that failed.
    fn prepare(&self, segments: &[PreparedSegment<'_>]) -> Result<(), (usize, scan_error::Error)>;

    /// Unloads a prepared segment whose push failed.
    fn forget(&self, table: TableIncarnation, ordinal: SegmentOrdinal, generation: Generation);
}

impl Controller {
    pub(crate) fn store_and_commit(
        &self,
        host: &dyn LocalHost,
        table: &Table,
        segments: &[Verified],
        rows: Vec<NewSegment>,
        mode: PushMode,
        operation: OperationId,
    ) -> Result<Outcome> {
        let objects: Vec<_> = segments.iter().map(|segment| (&*segment.file.path, &*segment.key)).collect();
        self.deep_store().put(&objects)?;
        crash_point::reached(crash_point::PUSH_STORED);

        let prepared: Vec<_> = segments
            .iter()
            .map(|segment| PreparedSegment {
                table: table.incarnation,
                ordinal: segment.slot.0,
                generation: segment.slot.1,
                key: &segment.key,
            })
            .collect();
        host.prepare(&prepared).map_err(|(i, source)| Error::Open { name: segments[i].file.name.clone(), source })?;
        crash_point::reached(crash_point::PUSH_OPENED);

        self.commit(table, rows, mode, operation)
    }

    fn commit(&self, table: &Table, segments: Vec<NewSegment>, mode: PushMode, push: OperationId) -> Result<Outcome> {
        // A row of a segment is at most a few hundred bytes, so that a part fits an entry of the log.
        let parts: Vec<_> = segments.chunks(ROWS_MAX).map(<[_]>::to_vec).collect();
        let parts = if parts.is_empty() { vec![Vec::new()] } else { parts };
        let count = parts.len();
        let mut outcome = Outcome::Done;
        for (part, segments) in parts.into_iter().enumerate() {
            let body = PushSegments {
                table: table.incarnation,
                push,
                part: u32::try_from(part).expect("a push has at most a thousand parts"),
                last: part + 1 == count,
                mode,
                segments,
                window_ms: REPLACE_WINDOW_MS,
            };
            let operation = if part == 0 { push } else { self.next_operation() };
            outcome = self.propose_as(operation, Body::PushSegments(body))?;
        }
        Ok(outcome)
    }

    /// Aborts a failed push and deletes its objects. Returns false if some may be left.
    pub(crate) fn take_back_local(
        &self,
        host: &dyn LocalHost,
        table: &Table,
        segments: &[Verified],
        push: OperationId,
    ) -> bool {
        let staged = self.state().table(table.incarnation).is_some_and(|t| t.staged().any(|(id, _)| *id == push));
        if staged
            && let Err(error) =
                self.propose(Body::AbortPush(AbortPush { table: table.incarnation, push, window_ms: 0 }))
        {
            tracing::warn!(%error, "abort a push");
        }
        let mut settled = true;
        for segment in segments {
            host.forget(table.incarnation, segment.slot.0, segment.slot.1);
            if self.catalog.barrier().is_err() {
                settled = false;
            } else if !self.state().knows_key(&segment.key)
                && let Err(error) = self.deep_store().delete(&segment.key)
            {
                tracing::warn!(%error, "delete an object of a failed push");
                settled = false;
            }
        }
        settled
    }
}

/// Unloads a segment of an interrupted push, unless another push has published the same number since.
pub(crate) fn forget_unless_visible(
    host: &dyn LocalHost,
    state: &State,
    table: TableIncarnation,
    ordinal: SegmentOrdinal,
    generation: Generation,
) {
    if state.segment_state(table, ordinal, generation) != Some(SegmentState::Visible) {
        host.forget(table, ordinal, generation);
    }
}
