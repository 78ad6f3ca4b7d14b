//! Collects rows that were decoded in groups, and puts them back in message order.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_array::{ArrayRef, RecordBatch, StringArray};
use arrow_buffer::{NullBuffer, OffsetBuffer};
use arrow_schema::SchemaRef;
use arrow_select::interleave::interleave_record_batch;
use segfmt::DataType;

use crate::column::{Column, Data};
use crate::convert::Target;

/// A message's id, and the row's position among the rows that the message unnests to.
pub(super) type Origin = (u32, u32);

pub struct Output {
    pub(super) schema: SchemaRef,
    pub(super) parts: Vec<(RecordBatch, Vec<Origin>)>,
    pub(super) rejected: BTreeMap<u32, String>,
    pub(super) filtered: u64,
}

#[derive(Debug, PartialEq)]
#[non_exhaustive]
pub struct Rows {
    pub batch: RecordBatch,
    /// The message of each row, ascending.
    pub messages: Vec<u32>,
    /// Messages that gave no row, with the reason.
    pub rejected: BTreeMap<u32, String>,
    /// Rows that the table's filter dropped.
    pub filtered: u64,
}

impl Output {
    pub fn reject(&mut self, message: u32, reason: String) {
        self.rejected.entry(message).or_insert(reason);
    }

    pub(super) fn add(&mut self, columns: Vec<Column>, targets: &[Target], origins: Vec<Origin>) {
        if !origins.is_empty() {
            let arrays = columns.into_iter().zip(targets).map(|(column, target)| into_array(column, target)).collect();
            let batch = RecordBatch::try_new(self.schema.clone(), arrays).expect("columns have the schema's types");
            self.parts.push((batch, origins));
        }
    }

    pub fn finish(self) -> Rows {
        let Output { schema, parts, rejected, filtered } = self;
        let (batch, messages) = match parts.as_slice() {
            [] => (RecordBatch::new_empty(schema), Vec::new()),
            [(batch, origins)] if rejected.is_empty() => (batch.clone(), origins.iter().map(|at| at.0).collect()),
            _ => {
                let mut order = Vec::new();
                for (part, (_, origins)) in parts.iter().enumerate() {
                    order.extend(origins.iter().enumerate().map(|(row, origin)| (*origin, (part, row))));
                }
                // One bad element of an unnested list rejects the whole message.
                order.retain(|(origin, _)| !rejected.contains_key(&origin.0));
                order.sort();
                let (messages, rows): (Vec<_>, Vec<_>) = order.into_iter().map(|(origin, row)| (origin.0, row)).unzip();
                let batches: Vec<_> = parts.iter().map(|part| &part.0).collect();
                (interleave_record_batch(&batches, &rows).expect("parts have one schema"), messages)
            }
        };
        Rows { batch, messages, rejected, filtered }
    }
}

fn into_array(column: Column, target: &Target) -> ArrayRef {
    match (column, target.data_type) {
        (Column { data: Data::Bytes { offsets, data }, nulls, lists: None }, DataType::String | DataType::Json) => {
            let valid = nulls.map(|nulls| (0..nulls.len()).map(|row| !nulls.get(row)).collect::<NullBuffer>());
            let offsets = OffsetBuffer::new(offsets.iter().map(|offset| *offset as i32).collect());
            Arc::new(StringArray::new(offsets, data.into(), valid))
        }
        (column, _) => crate::transform::arrow::array(&column, target),
    }
}
