//! Safeguards around deletion: undelete within the recovery window, and retention runs held for approval.
//!
//! Below feature level 5 only the commands of this module fill its state, and empty state adds nothing to a snapshot.
//! An older log therefore replays to the digest it always had.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_types::feature_level;
use cluster_types::{TableIncarnation, TableVersion};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::apply::insert;
use crate::check::{check_count, check_ordinals, check_segment, invalid};
use crate::command::{DropTable, NewSegment, Outcome, PutSchema, ROWS_MAX, Rejection};
use crate::deleted_rows::{HideRows, ReadSegment};
use crate::state::{State, Subject, Tombstone, TombstoneReason};

/// The body of [`crate::Body::Deletion`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub enum Deletion {
    /// Drops a table and saves its schema for as long as the tombstone exists.
    DropTable(DropTable),
    /// Restores a dropped table, and its schema in the same step.
    UndeleteTable {
        tombstone: u64,
        schema: PutSchema,
    },
    /// Restores segments by tombstone id. Tombstones hold no statistics, so the proposer reads them from the files.
    UndeleteSegments {
        table: TableIncarnation,
        segments: Vec<(u64, NewSegment)>,
        /// How long servers keep their copies under the old ordinals, for queries still running.
        window_ms: u64,
    },
    RecordRetentionRun(RetentionRun),
    HideRows(HideRows),
    /// A conflict if rows of the table were deleted after this log index.
    ExpectNoDelete {
        table: TableIncarnation,
        since: u64,
    },
    /// A conflict if one of the segments was replaced, or has lost rows, since it was read.
    ExpectUnchanged {
        table: TableIncarnation,
        segments: Vec<ReadSegment>,
    },
    /// Ends the recovery window of these tombstones now.
    EndRecovery {
        tombstones: Vec<u64>,
    },
    /// Gives segments from a backup their original push times, by name.
    RestorePushTimes {
        table: TableIncarnation,
        segments: Vec<(String, i64)>,
    },
}

/// The latest retention run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RetentionRun {
    pub time_ms: i64,
    /// Number of expired segments waiting for approval, by table incarnation.
    pub held: BTreeMap<u64, u64>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct DeletionState {
    /// Schema documents of dropped tables, by tombstone id.
    pub(crate) schemas: OrdMap<u64, Arc<str>>,
    /// Push times of deleted segments with future times, by tombstone id.
    pub(crate) push_times: OrdMap<u64, i64>,
    last_run: Option<Arc<RetentionRun>>,
}

/// One snapshot chunk.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) enum DeletionChunk {
    Schema(u64, String),
    RetentionRun(RetentionRun),
    PushTime(u64, i64),
}

impl DeletionState {
    pub(crate) fn chunks(&self) -> impl Iterator<Item = DeletionChunk> + '_ {
        let schemas = self.schemas.iter().map(|(id, document)| DeletionChunk::Schema(*id, document.to_string()));
        let push_times = self.push_times.iter().map(|(id, time)| DeletionChunk::PushTime(*id, *time));
        schemas.chain(push_times).chain(self.last_run.as_deref().cloned().map(DeletionChunk::RetentionRun))
    }

    pub(crate) fn load(&mut self, chunk: DeletionChunk) {
        match chunk {
            DeletionChunk::Schema(id, document) => drop(self.schemas.insert(id, document.into())),
            DeletionChunk::PushTime(id, time) => _ = self.push_times.insert(id, time),
            DeletionChunk::RetentionRun(run) => self.last_run = Some(Arc::new(run)),
        }
    }
}

impl Tombstone {
    /// Whether undelete is possible at this log time. Never true once [`State::deletable`] returns the tombstone.
    pub fn is_recoverable(&self, log_time_ms: i64) -> bool {
        self.reason != TombstoneReason::Abandoned && log_time_ms < self.delete_after_ms
    }
}

impl State {
    /// The schema document of a dropped table. [`crate::Body::DropTable`] saves none.
    pub fn saved_schema(&self, tombstone: u64) -> Option<&str> {
        self.deletion.schemas.get(&tombstone).map(|document| &**document)
    }

    pub fn last_retention_run_ms(&self) -> Option<i64> {
        self.deletion.last_run.as_ref().map(|run| run.time_ms)
    }

    /// How many expired segments of a table are waiting for approval.
    pub fn retention_held(&self, table: TableIncarnation) -> u64 {
        self.deletion.last_run.as_ref().and_then(|run| run.held.get(&table.0).copied()).unwrap_or(0)
    }

    pub(crate) fn apply_deletion(&mut self, command: &Deletion) -> Result<Outcome, Rejection> {
        match command {
            Deletion::DropTable(body) => {
                if let Some(schema) = self.schema(&self.require_table(body.table)?.schema).cloned() {
                    self.deletion.schemas.insert(self.next_tombstone, schema.document().into());
                }
                self.drop_table(body)
            }
            Deletion::EndRecovery { tombstones } => {
                self.require_level(feature_level::TABLE_PURGE, "purge")?;
                check_count("the number of tombstones", tombstones.len(), ROWS_MAX)?;
                for id in tombstones {
                    let tombstone = self.tombstones.get_mut(id).ok_or(Rejection::NoTombstone { id: *id })?;
                    if tombstone.is_recoverable(self.log_time_ms) {
                        Arc::make_mut(tombstone).delete_after_ms = self.log_time_ms;
                    }
                }
                Ok(Outcome::Done)
            }
            Deletion::HideRows(body) => self.hide_rows(body),
            Deletion::ExpectNoDelete { table, since } => match self.last_delete(*table).filter(|last| last > since) {
                Some(found) => {
                    Err(Rejection::Conflict { what: "the list of deleted rows".into(), expected: *since, found })
                }
                None => Ok(Outcome::Done),
            },
            Deletion::ExpectUnchanged { table, segments } => {
                self.require_level(feature_level::MINIONS, "minion tasks")?;
                segments.iter().try_for_each(|read| self.expect_unchanged(*table, read)).map(|()| Outcome::Done)
            }
            Deletion::UndeleteTable { tombstone, schema } => self.undelete_table(*tombstone, schema),
            Deletion::UndeleteSegments { table, segments, window_ms } => {
                self.undelete_segments(*table, segments, *window_ms)
            }
            Deletion::RestorePushTimes { table, segments } => self.restore_push_times(*table, segments),
            Deletion::RecordRetentionRun(run) => {
                self.deletion.last_run = Some(Arc::new(run.clone()));
                Ok(Outcome::Done)
            }
        }
    }

    fn take_recoverable(&mut self, id: u64) -> Result<Arc<Tombstone>, Rejection> {
        self.deletion.schemas.remove(&id);
        let tombstone = self.tombstones.remove(&id);
        tombstone.filter(|found| found.is_recoverable(self.log_time_ms)).ok_or(Rejection::NotRecoverable { id })
    }

    fn undelete_table(&mut self, id: u64, schema: &PutSchema) -> Result<Outcome, Rejection> {
        let table = match &self.take_recoverable(id)?.subject {
            Subject::Table(table) if table.schema == schema.name => table.clone(),
            _ => return Err(invalid("id", format!("{id} is not a deleted table with schema `{}`", schema.name))),
        };
        let incarnation = table.incarnation;
        if self.table_names.insert(table.name.clone(), incarnation).is_some() {
            return Err(Rejection::TableExists { name: table.name.clone() });
        }
        self.put_schema(schema)?;
        self.tables.insert(incarnation, table);
        let (version, ()) = self.change(incarnation, |table| {
            // The drop used up one version.
            table.version.0 += 1;
            // Invalidates cached plans: a recreated schema counts its versions from 1 again.
            table.config_version += 1;
        });
        Ok(Outcome::Table { table: incarnation, version })
    }

    /// Each segment gets a new ordinal, because later generations may have used its old one.
    fn undelete_segments(
        &mut self,
        table: TableIncarnation,
        segments: &[(u64, NewSegment)],
        window_ms: u64,
    ) -> Result<Outcome, Rejection> {
        check_count("the number of segments", segments.len(), ROWS_MAX)?;
        check_ordinals(self.require_table(table)?, segments.len())?;
        let mut push_times = Vec::new();
        for (id, segment) in segments {
            check_segment(segment)?;
            let tombstone = self.take_recoverable(*id)?;
            if self.keeps_push_times(table) {
                // A tombstone from a lower feature level has no push time, but the push was before the deletion.
                push_times.push((&segment.name, self.deletion.push_times.remove(id).unwrap_or(tombstone.dropped_ms)));
            }
            let old_copies = match &tombstone.subject {
                Subject::Segment { name, slot, key: Some(key), .. }
                    if tombstone.table == table && *name == segment.name && **key == *segment.key =>
                {
                    Subject::Segment { name: name.clone(), slot: *slot, key: None, bytes: 0 }
                }
                _ => return Err(invalid("id", format!("{id} is not the deleted segment `{}`", segment.name))),
            };
            self.bury(table, tombstone.table_name.clone(), TombstoneReason::Abandoned, old_copies, window_ms);
        }
        let now = self.log_time_ms;
        let (version, inserted) = self.change(table, |table| {
            let visible_since = TableVersion(table.version.0 + 1);
            segments.iter().try_for_each(|(_, segment)| match insert(table, segment, now, visible_since)? {
                None => Ok(()),
                Some(_) => Err(Rejection::SegmentExists { table: table.name.clone(), name: segment.name.clone() }),
            })
        });
        for (name, pushed_ms) in push_times {
            self.change_unseen(table, |table| table.restore_push_time(name, pushed_ms));
        }
        inserted.map(|()| Outcome::Pushed { version, segments: segments.len() as u64, replaced: 0 })
    }
}
