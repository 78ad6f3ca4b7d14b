//! Turns journal entries, this replica's own or a peer's, back into batches of the table's current schema.

use super::definition::Definition;
use super::error::Result;
use super::fetcher::Batch;
use super::journal::{Entry, Header};
use super::segments::Segments;
use arrow_array::{ArrayRef, RecordBatch, UInt32Array, new_null_array};
use arrow_select::take::take_record_batch;
use cluster_stream::Decoded;
use segfmt::{ColumnSpec, DataType};
use shard_plan::Type;
use shard_plan::cast::cast_array;

/// The rest of a journal file.
pub(super) struct Replay {
    /// It is valid while this segment is open.
    sequence: u64,
    entry: Entry,
    /// The rows come from a peer, so this replica's journal lacks them.
    pub is_copy: bool,
    /// Another schema or config decoded the rows.
    pub is_outdated: bool,
}

impl Replay {
    /// `None` if a value does not fit the current type of its column.
    pub fn new(segments: &Segments, header: &Header, mut entry: Entry, is_copy: bool) -> Option<Replay> {
        let is_outdated = header.versions != segments.definition.versions();
        if let Some(rows) = entry.rows.as_mut().filter(|_| is_outdated) {
            *rows = conform(rows, &segments.definition)?;
        }
        Some(Replay { sequence: segments.open.sequence, entry, is_copy, is_outdated })
    }

    /// The next rows from the position of `segments`. `None` once it has none for that position.
    pub fn batch(&self, segments: &Segments) -> Result<Option<Batch>> {
        let (Entry { start, end, offsets, rows, .. }, offset) = (&self.entry, segments.position.offset);
        if self.sequence != segments.open.sequence || !(*start..*end).contains(&offset) {
            return Ok(None);
        }
        // A batch ends between two messages.
        let first = offsets.partition_point(|of_row| *of_row < offset);
        let last_row = offsets.get(first + segments.definition.batch_messages() - 1);
        let next_offset = last_row.map_or(*end, |last| last + 1);
        let count = offsets[first..].partition_point(|of_row| *of_row < next_offset);

        let mut decoded = None;
        if let Some(rows) = rows.as_ref().filter(|_| count > 0) {
            // A copy, because a slice would be charged for the memory of the whole file.
            let batch = take_record_batch(rows, &UInt32Array::from_iter_values(first as u32..(first + count) as u32))?;
            let offsets = offsets[first..first + count].to_vec();
            decoded = Some(Decoded { batch, offsets, rejected: Vec::new(), tombstones: 0, filtered: 0 });
        }
        let Entry { leader_epoch, last_message_ms, .. } = self.entry;
        Ok(Some(Batch { decoded, next_offset, leader_epoch, last_message_ms }))
    }
}

/// As for rows that are already in memory, an added column is null and a column of another type is cast.
fn conform(batch: &RecordBatch, definition: &Definition) -> Option<RecordBatch> {
    let column = |spec: &ColumnSpec| -> Option<ArrayRef> {
        let to = Type { data: spec.data_type, multi: spec.multi_value };
        let Some(array) = batch.column_by_name(&spec.name) else {
            return Some(new_null_array(&to.arrow(), batch.num_rows()));
        };
        let mut types =
            [to].into_iter().chain(DataType::ALL.into_iter().flat_map(|of| [Type::single(of), Type::multi(of)]));
        cast_array(array, types.find(|from| from.arrow() == *array.data_type())?, to, false).ok()
    };
    let columns = definition.columns.iter().map(|spec| Some((&spec.name, column(spec)?, true)));
    RecordBatch::try_from_iter_with_nullable(columns.collect::<Option<Vec<_>>>()?).ok()
}
