//! Converts pushed Pinot segments.

use crate::{Controller, Result};
use cluster_catalog::Table;
use cluster_ingest::Cancel;
use cluster_ingest::pinot::PinotSegment;
use cluster_ingest::rewrite::SegmentBuilder;
use std::path::Path;

impl Controller {
    /// Writes `segment` to `path` as a file that can be pushed to `table` under `name`. Blocks.
    pub fn convert_pinot_segment(
        &self,
        segment: PinotSegment,
        (table, name): (&Table, &str),
        memory_bytes: u64,
        path: &Path,
    ) -> Result<()> {
        self.check_takes_pushes(table)?;
        let builder = SegmentBuilder {
            name,
            schema: &self.schema_of(table)?,
            config: table.config()?,
            identity: self.reserve_identity(table, name)?,
            cancel: &Cancel::new(),
            feature_level: self.state().feature_level(),
        };
        Ok(segment.convert(&builder, &*self.transforms, memory_bytes, path)?)
    }
}
