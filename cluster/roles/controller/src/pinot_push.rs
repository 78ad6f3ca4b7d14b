//! Converts pushed Pinot segments.

use crate::{Controller, Error, Result};
use cluster_catalog::Table;
use cluster_ingest::Cancel;
use cluster_ingest::pinot::PinotSegment;
use cluster_ingest::rewrite::SegmentBuilder;
use std::path::Path;

/// Of the file beside a converted segment that holds its input digest, which every push route thereby records.
const DIGEST_EXTENSION: &str = "input";

/// `None` unless the file was converted.
pub(crate) fn input_digest(path: &Path) -> Result<Option<String>> {
    let path = path.with_extension(DIGEST_EXTENSION);
    path.exists().then(|| std::fs::read_to_string(&path).map_err(Error::io("read", &path))).transpose()
}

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
        let digest_path = path.with_extension(DIGEST_EXTENSION);
        std::fs::write(&digest_path, segment.input_digest()).map_err(Error::io("write", &digest_path))?;
        Ok(segment.convert(&builder, &*self.transforms, memory_bytes, path)?)
    }
}
