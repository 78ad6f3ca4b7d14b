//! Joins consecutive segments of an upsert partition. Every row keeps the sequence and number that it arrived with.

use std::path::Path;

use segfmt::{ColumnSpec, Segment, Value};

use super::{SegmentBuilder, StoredSegment, keep_stored_default};
use crate::stream_segment::Hidden;
use crate::{Error, Result, Transforms};

pub struct MergeInput<'a> {
    file: &'a StoredSegment,
    rows: &'a [u32],
    sequence: u64,
}

impl<'a> MergeInput<'a> {
    /// `rows` are ascending positions, and none of them came out of order.
    pub fn new(file: &'a StoredSegment, rows: &'a [u32], sequence: u64) -> MergeInput<'a> {
        MergeInput { file, rows, sequence }
    }
}

impl StoredSegment {
    /// What queries without null handling see in the null rows of each column.
    pub fn null_defaults(&self, columns: &[ColumnSpec]) -> Result<Vec<Value>> {
        let stored_default = |spec: &ColumnSpec| {
            let mut spec = spec.clone();
            keep_stored_default(self.footer(), &mut spec)
                .map_err(Error::rewrite(&self.footer().info().name, &spec.name))?;
            Ok(spec.default_null)
        };
        columns.iter().map(stored_default).collect()
    }
}

impl SegmentBuilder<'_> {
    /// Writes the next generation of the last input. The inputs are in stream order and have the same null defaults.
    pub fn merge(&self, inputs: &[MergeInput<'_>], path: &Path) -> Result<Segment> {
        let (mut arrivals, mut sequences, mut watermarks) = (Vec::new(), Vec::new(), Vec::new());
        for MergeInput { file, rows, sequence } in inputs {
            let hidden = file.hidden_columns(rows)?;
            arrivals.extend(hidden.arrivals.unwrap_or_else(|| rows.iter().map(|row| *row as i32).collect()));
            sequences.extend(hidden.sequences.unwrap_or_else(|| vec![sequence.cast_signed(); rows.len()]));
            watermarks.extend(hidden.watermarks.into_iter().flatten());
        }
        // Only some inputs have watermarks if the table has lost its TTL.
        let watermarks = Some(watermarks).filter(|values| values.len() == arrivals.len());
        let hidden = Hidden { arrivals: Some(arrivals), sequences: Some(sequences), watermarks };
        let parts: Vec<_> = inputs.iter().map(|input| (input.file, input.rows)).collect();
        self.copy_rows(&parts, hidden, &[], &Transforms::default(), path)
    }
}
