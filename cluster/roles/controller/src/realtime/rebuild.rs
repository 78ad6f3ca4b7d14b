//! Rewrites a segment of a table with primary keys on the controller.

use crate::push::SegmentFile;
use crate::replace::Replacement;
use crate::{Controller, Result};
use cluster_catalog::deletion::Deletion;
use cluster_catalog::jobs::Transaction;
use cluster_catalog::{Body, Segment, Table};
use cluster_ingest::rewrite::{SegmentBuilder, StoredSegment};
use cluster_ingest::{Cancel, Transforms};
use std::sync::Arc;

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
        let state = self.state();
        let schema = self.schema_of(table)?;
        let deleted = state.deleted_rows(table.incarnation, segment.ordinal, segment.generation);
        // A DELETE waits for the folders of reloads that began before it.
        let folder = self.scratch_folder("reload")?;
        let mut outputs = Vec::new();
        for Part { name, mut rows } in parts {
            rows.retain(|row| !deleted.contains(*row));
            if rows.is_empty() {
                continue;
            }
            let builder = SegmentBuilder {
                name: &name,
                schema: &schema,
                config: table.config()?,
                identity: self.reserve_identity(table, &name)?,
                cancel: &Cancel::new(),
                feature_level: state.feature_level(),
            };
            let path = folder.path().join(outputs.len().to_string());
            builder.rewrite_with_watermarks(input, Some(&rows), watermarks, &Transforms::default(), &path)?;
            outputs.push(SegmentFile { name, path, checked: false });
        }

        let mut changes = Transaction::default();
        let segments = vec![state.read_segment(table.incarnation, segment)];
        changes.command(Body::Deletion(Deletion::ExpectUnchanged { table: table.incarnation, segments }));
        let inputs = std::slice::from_ref(segment);
        self.replace_segments(Replacement { source: table, inputs, target: table, outputs, changes }).map(drop)
    }
}
