//! Keeps uploads that share a name postfix but cover different times from replacing each other.
//!
//! Pinot puts the time range into every name. Here it is added only on a collision, so existing names stay valid.

use crate::push::{self, SegmentFile};
use crate::{Controller, Error, Result};
use cluster_catalog::Table;
use cluster_ingest::rename_segment;
use cluster_types::segment_value;
use segfmt::{RowSet, Segment};

impl Controller {
    pub(crate) fn separate_time_ranges(&self, table: &Table, file: &mut SegmentFile) -> Result<()> {
        let Some(column) = &table.config()?.segments_config.time_column_name else { return Ok(()) };
        let range = time_range(&push::open(&file.path, &file.name)?.0, column)?;
        let dated = format!("{}_{range}", file.name);
        let collides = match table.segment(&file.name) {
            Some(existing) => time_range(&self.footer(existing)?, column)? != range,
            None => false,
        };
        if collides || table.segment(&dated).is_some() {
            rename_segment(&file.path, &dated).map_err(|e| Error::Invalid(format!("name segment {dated}: {e}")))?;
            file.name = dated;
        }
        Ok(())
    }
}

fn time_range(segment: &Segment, column: &str) -> Result<String> {
    let mut parts = Vec::new();
    for bound in segment.column(column).into_iter().flat_map(|c| [c.min(RowSet::NonNull), c.max(RowSet::NonNull)]) {
        let bound = bound.map_err(|source| Error::Segment { name: segment.info().name.clone(), source })?;
        parts.extend(bound.map(|value| segment_value::text(&value).replace(|c: char| !c.is_ascii_alphanumeric(), "-")));
    }
    Ok(parts.join("_"))
}
