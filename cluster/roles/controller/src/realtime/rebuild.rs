//! Rewrites a segment of a table with primary keys on the controller.

use crate::push::SegmentFile;
use crate::replace::Replacement;
use crate::{Controller, Result};
use cluster_catalog::deletion::Deletion;
use cluster_catalog::jobs::Transaction;
use cluster_catalog::{Body, Segment, State, Table};
use cluster_ingest::rewrite::{SegmentBuilder, StoredSegment};
use cluster_ingest::{Cancel, Transforms};
use std::sync::Arc;
use tempfile::TempDir;

/// A new segment, or with the old name its next generation.
pub(super) struct Part {
    pub name: String,
    /// Ascending positions in the old file.
    pub rows: Vec<u32>,
}

impl Controller {
    /// Replaces `segment`, whose file is `input`, by the parts. Leaves out the rows that a `DELETE` has hidden. Blocks.
    pub(super) fn rebuild(
        &self,
        table: &Table,
        segment: &Arc<Segment>,
        input: &StoredSegment,
        parts: Vec<Part>,
        watermarks: Option<&[f64]>,
    ) -> Result<()> {
        let mut rebuild = Rebuild::begin(self, table)?;
        rebuild.add(segment, input, parts, watermarks)?;
        rebuild.publish()
    }
}

/// Replaces several segments in one step.
pub(super) struct Rebuild<'a> {
    controller: &'a Controller,
    table: &'a Table,
    state: Arc<State>,
    folder: TempDir,
    inputs: Vec<Arc<Segment>>,
    outputs: Vec<SegmentFile>,
}

impl<'a> Rebuild<'a> {
    pub fn begin(controller: &'a Controller, table: &'a Table) -> Result<Rebuild<'a>> {
        let state = controller.state();
        // A DELETE waits for the folders of reloads that began before it.
        let folder = controller.scratch_folder("reload")?;
        Ok(Rebuild { controller, table, state, folder, inputs: Vec::new(), outputs: Vec::new() })
    }

    pub fn add(
        &mut self,
        segment: &Arc<Segment>,
        input: &StoredSegment,
        parts: Vec<Part>,
        watermarks: Option<&[f64]>,
    ) -> Result<()> {
        let (controller, table) = (self.controller, self.table);
        let schema = controller.schema_of(table)?;
        let deleted = self.state.deleted_rows(table.incarnation, segment.ordinal, segment.generation);
        for Part { name, mut rows } in parts {
            rows.retain(|row| !deleted.contains(*row));
            if rows.is_empty() {
                continue;
            }
            let builder = SegmentBuilder {
                name: &name,
                schema: &schema,
                config: table.config()?,
                identity: controller.reserve_identity(table, &name)?,
                cancel: &Cancel::new(),
                feature_level: self.state.feature_level(),
            };
            let path = self.folder.path().join(self.outputs.len().to_string());
            builder.rewrite_with_watermarks(input, Some(&rows), watermarks, &Transforms::default(), &path)?;
            self.outputs.push(SegmentFile { name, path, checked: false });
        }
        self.inputs.push(segment.clone());
        Ok(())
    }

    pub fn publish(self) -> Result<()> {
        let Rebuild { controller, table, state, folder: _in_use, inputs, outputs } = self;
        if inputs.is_empty() {
            return Ok(());
        }
        let mut changes = Transaction::default();
        let segments = inputs.iter().map(|input| state.read_segment(table.incarnation, input)).collect();
        changes.command(Body::Deletion(Deletion::ExpectUnchanged { table: table.incarnation, segments }));
        let replacement = Replacement { source: table, inputs: &inputs, target: table, outputs, changes };
        controller.replace_segments(replacement).map(drop)
    }
}
