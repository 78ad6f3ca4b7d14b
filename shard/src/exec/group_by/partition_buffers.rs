//! Radix partitioning of Arrow columns: rows are appended to one buffer per partition and leave in batches.

use crate::error::Result;
use crate::exec::column::decode::arrow;
use crate::exec::column::decode::bytes_array;
use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef, BooleanArray, ListArray, make_array, new_empty_array};
use arrow_buffer::{ArrowNativeType, Buffer, NullBuffer, OffsetBuffer};
use arrow_schema::DataType;
use shard_plan::Error as PlanError;
use shard_plan::group::byte_array;
use shard_plan::limits;
use shard_plan::memory::column_bytes;

/// Columns and their number of rows.
pub(crate) type Batch = (Vec<ArrayRef>, usize);

/// A partition of wide rows becomes a batch once it has about this many bytes per row of a full batch.
const ROW_BYTES_MAX: usize = 256;
/// Strings up to this long are copied as one block of fixed size, which needs no call.
const BLOCK: usize = 16;

#[derive(Debug)]
pub(crate) struct PartitionBuffers {
    /// Empty until the first rows give their types.
    columns: Vec<Column>,
    /// Rows and estimated bytes of each partition.
    sizes: Vec<(usize, usize)>,
    batch_rows: usize,
}

impl PartitionBuffers {
    pub fn new(partitions: usize, batch_rows: usize) -> PartitionBuffers {
        PartitionBuffers { columns: Vec::new(), sizes: vec![(0, 0); partitions], batch_rows }
    }

    pub fn bytes(&self) -> usize {
        self.sizes.iter().map(|(_, bytes)| bytes).sum()
    }

    /// Appends row `i` to partition `targets[i]`. Returns the batches that became full, with their partitions.
    pub fn push(&mut self, columns: &[ArrayRef], targets: &[u16]) -> Result<Vec<(usize, Batch)>> {
        let (partitions, bytes) = (self.sizes.len(), column_bytes(columns));
        limits::reserve(bytes)?;
        if self.columns.is_empty() {
            self.columns = columns.iter().map(|c| Column::new(c.data_type(), partitions)).collect::<Result<_>>()?;
        }
        for (buffers, column) in self.columns.iter_mut().zip(columns) {
            buffers.push(column.as_ref(), targets)?;
        }
        let row_bytes = bytes.div_ceil(targets.len().max(1));
        for target in targets {
            let (rows, bytes) = &mut self.sizes[usize::from(*target)];
            (*rows, *bytes) = (*rows + 1, *bytes + row_bytes);
        }
        let mut full = Vec::new();
        for partition in 0..partitions {
            let (rows, bytes) = self.sizes[partition];
            if rows >= self.batch_rows || bytes >= self.batch_rows * ROW_BYTES_MAX {
                full.push((partition, self.take_batch(partition, true)?));
            }
        }
        Ok(full)
    }

    /// The rows that a partition holds, if any.
    pub fn flush(&mut self, partition: usize) -> Result<Option<Batch>> {
        let batch = (!self.columns.is_empty()).then(|| self.take_batch(partition, false)).transpose()?;
        Ok(batch.filter(|(_, rows)| *rows > 0))
    }

    fn take_batch(&mut self, partition: usize, refill: bool) -> Result<Batch> {
        let (rows, _) = std::mem::take(&mut self.sizes[partition]);
        let columns = self.columns.iter_mut().map(|column| column.take(partition, refill));
        Ok((columns.collect::<Result<_>>()?, rows))
    }
}

/// One column. Each outer vector has an entry per partition.
#[derive(Debug)]
struct Column {
    ty: DataType,
    values: Values,
    /// May end early: the remaining rows are not null.
    valid: Vec<Vec<bool>>,
}

#[derive(Debug)]
enum Values {
    Booleans(Vec<Vec<bool>>),
    Bits32(Vec<Vec<u32>>),
    Bits64(Vec<Vec<u64>>),
    Bits128(Vec<Vec<i128>>),
    Strings { lengths: Vec<Vec<usize>>, bytes: Vec<Vec<u8>> },
    Lists { lengths: Vec<Vec<usize>>, elements: Box<Column> },
}

impl Column {
    fn new(ty: &DataType, partitions: usize) -> Result<Column> {
        fn empty<T: Clone>(partitions: usize) -> Vec<Vec<T>> {
            vec![Vec::new(); partitions]
        }
        let values = match (ty, ty.primitive_width()) {
            (DataType::Boolean, _) => Values::Booleans(empty(partitions)),
            (_, Some(4)) => Values::Bits32(empty(partitions)),
            (_, Some(8)) => Values::Bits64(empty(partitions)),
            (_, Some(16)) => Values::Bits128(empty(partitions)),
            (DataType::Utf8 | DataType::Binary | DataType::LargeBinary, _) => {
                Values::Strings { lengths: empty(partitions), bytes: empty(partitions) }
            }
            (DataType::List(field), _) => {
                let elements = Box::new(Column::new(field.data_type(), partitions)?);
                Values::Lists { lengths: empty(partitions), elements }
            }
            _ => return Err(PlanError::Plan(format!("a column of type {ty} cannot be partitioned")).into()),
        };
        Ok(Column { ty: ty.clone(), values, valid: empty(partitions) })
    }

    fn len(&self, partition: usize) -> usize {
        match &self.values {
            Values::Booleans(values) => values[partition].len(),
            Values::Bits32(values) => values[partition].len(),
            Values::Bits64(values) => values[partition].len(),
            Values::Bits128(values) => values[partition].len(),
            Values::Strings { lengths, .. } | Values::Lists { lengths, .. } => lengths[partition].len(),
        }
    }

    fn push(&mut self, array: &dyn Array, targets: &[u16]) -> Result<()> {
        let ty = array.data_type();
        if *ty != self.ty && !matches!((ty, &self.ty), (DataType::List(_), DataType::List(_))) {
            return Err(PlanError::Plan(format!("a partitioned column changed from {} to {ty}", self.ty)).into());
        }
        if let Some(nulls) = array.nulls().filter(|nulls| nulls.null_count() > 0) {
            for partition in 0..self.valid.len() {
                let rows = self.len(partition);
                self.valid[partition].resize(rows, true);
            }
            scatter(nulls.iter(), targets, &mut self.valid);
        }
        match &mut self.values {
            Values::Booleans(buffers) => scatter(array.as_boolean().values().iter(), targets, buffers),
            Values::Bits32(buffers) => scatter_primitives(array, targets, buffers),
            Values::Bits64(buffers) => scatter_primitives(array, targets, buffers),
            Values::Bits128(buffers) => scatter_primitives(array, targets, buffers),
            Values::Strings { lengths, bytes } => {
                let data = array.to_data();
                let source = data.buffers()[1].as_slice();
                match ty {
                    DataType::LargeBinary => scatter_strings(data.buffer::<i64>(0), source, targets, lengths, bytes),
                    _ => scatter_strings(data.buffer::<i32>(0), source, targets, lengths, bytes),
                }
            }
            Values::Lists { lengths, elements } => {
                let lists = array.as_list::<i32>();
                let offsets = lists.offsets();
                scatter(offsets.lengths(), targets, lengths);
                let repeated = offsets.lengths().zip(targets).flat_map(|(n, target)| std::iter::repeat_n(*target, n));
                let targets: Vec<u16> = repeated.collect();
                elements.push(lists.values().slice(offsets[0] as usize, targets.len()).as_ref(), &targets)?;
            }
        }
        Ok(())
    }

    fn take(&mut self, partition: usize, refill: bool) -> Result<ArrayRef> {
        let (rows, ty) = (self.len(partition), &self.ty);
        let mut valid = std::mem::take(&mut self.valid[partition]);
        let nulls = valid.contains(&false).then(|| {
            valid.resize(rows, true);
            NullBuffer::from(valid)
        });
        let values = match &mut self.values {
            Values::Bits32(buffers) => Buffer::from_vec(detach(&mut buffers[partition], refill)),
            Values::Bits64(buffers) => Buffer::from_vec(detach(&mut buffers[partition], refill)),
            Values::Bits128(buffers) => Buffer::from_vec(detach(&mut buffers[partition], refill)),
            Values::Booleans(buffers) => {
                let values = detach(&mut buffers[partition], refill);
                return Ok(std::sync::Arc::new(BooleanArray::new(values.into(), nulls)));
            }
            Values::Strings { lengths, bytes } => {
                let (bytes, lengths) = (detach(&mut bytes[partition], refill), detach(&mut lengths[partition], refill));
                return match ty {
                    DataType::Utf8 => bytes_array(segfmt::DataType::String, bytes, lengths, nulls),
                    _ => Ok(byte_array(bytes, lengths, ty, nulls)?),
                };
            }
            Values::Lists { lengths, elements } => {
                let DataType::List(field) = ty else { unreachable!("the values follow from the type") };
                let offsets = OffsetBuffer::from_lengths(detach(&mut lengths[partition], refill));
                let lists = ListArray::try_new(field.clone(), offsets, elements.take(partition, refill)?, nulls);
                return Ok(std::sync::Arc::new(lists.map_err(arrow)?));
            }
        };
        let data = new_empty_array(ty).to_data().into_builder().len(rows).buffers(vec![values]).nulls(nulls);
        Ok(make_array(data.build().map_err(arrow)?))
    }
}

/// Takes a buffer's values. With `refill` it gets room for about as many again.
fn detach<T>(buffer: &mut Vec<T>, refill: bool) -> Vec<T> {
    let len = buffer.len();
    let mut values = std::mem::replace(buffer, Vec::with_capacity(if refill { len + len / 16 } else { 0 }));
    if values.capacity() > len + len / 4 {
        values.shrink_to_fit();
    }
    values
}

#[inline]
fn scatter<T>(values: impl Iterator<Item = T>, targets: &[u16], buffers: &mut [Vec<T>]) {
    values.zip(targets).for_each(|(value, target)| buffers[usize::from(*target)].push(value));
}

fn scatter_primitives<T: ArrowNativeType>(array: &dyn Array, targets: &[u16], buffers: &mut [Vec<T>]) {
    scatter(array.to_data().buffer::<T>(0).iter().copied(), targets, buffers);
}

fn scatter_strings<O: ArrowNativeType>(
    offsets: &[O],
    source: &[u8],
    targets: &[u16],
    lengths: &mut [Vec<usize>],
    bytes: &mut [Vec<u8>],
) {
    for (ends, target) in offsets.windows(2).zip(targets) {
        let (start, end, target) = (ends[0].as_usize(), ends[1].as_usize(), usize::from(*target));
        lengths[target].push(end - start);
        let buffer = &mut bytes[target];
        match source[start..].first_chunk::<BLOCK>() {
            Some(block) if end - start <= BLOCK => {
                buffer.extend_from_slice(block);
                buffer.truncate(buffer.len() - BLOCK + (end - start));
            }
            _ => buffer.extend_from_slice(&source[start..end]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow_array::types::Int64Type;
    use arrow_array::{Decimal128Array, Float32Array, Int64Array, LargeBinaryArray, StringArray, UInt32Array};
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use shard_plan::sort::{concat, take};
    use std::sync::Arc;

    fn columns(values: &[Option<i64>]) -> Vec<ArrayRef> {
        let each = || values.iter().copied();
        let text = |value: i64| "é".repeat(value.rem_euclid(13) as usize);
        let list = |value: i64| (0..value.rem_euclid(4)).map(move |n| (n != 2).then_some(value ^ n));
        let totals: Decimal128Array = each().map(|v| v.map(|v| i128::from(v) << 40)).collect();
        vec![
            Arc::new(each().collect::<Int64Array>()),
            Arc::new(each().map(|v| v.map(|v| v as f32)).collect::<Float32Array>()),
            Arc::new(each().map(|v| v.map(|v| v < 0)).collect::<BooleanArray>()),
            Arc::new(totals.with_precision_and_scale(38, 0).unwrap()),
            Arc::new(each().map(|v| v.map(text)).collect::<StringArray>()),
            Arc::new(each().map(|v| v.map(i64::to_le_bytes)).collect::<LargeBinaryArray>()),
            Arc::new(ListArray::from_iter_primitive::<Int64Type, _, _>(each().map(|v| v.map(list)))),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, rng_seed: RngSeed::Fixed(38), ..ProptestConfig::default() })]

        #[test]
        fn each_partition_gets_its_rows_in_order(
            rows in prop::collection::vec((prop::option::weighted(0.95, any::<i64>()), 0u16..5), 1..400),
            vector in 1usize..90,
            batch_rows in 1usize..60,
        ) {
            let (values, targets): (Vec<_>, Vec<_>) = rows.into_iter().unzip();
            let all = columns(&values);
            let mut buffers = PartitionBuffers::new(6, batch_rows);
            let mut found = vec![Vec::new(); 6];
            for (number, targets) in targets.chunks(vector).enumerate() {
                let slice: Vec<_> = all.iter().map(|column| column.slice(number * vector, targets.len())).collect();
                for (partition, (columns, rows)) in buffers.push(&slice, targets).unwrap() {
                    prop_assert!(columns.iter().all(|column| column.len() == rows));
                    found[partition].push(columns);
                }
            }
            for (partition, found) in found.iter_mut().enumerate() {
                found.extend(buffers.flush(partition).unwrap().map(|(columns, _)| columns));
                let rows = (0..targets.len() as u32).filter(|row| usize::from(targets[*row as usize]) == partition);
                let rows = UInt32Array::from_iter_values(rows);
                let expected = if rows.is_empty() { Vec::new() } else { take(&all, &rows).unwrap() };
                prop_assert_eq!(concat(found).unwrap(), expected);
            }
            prop_assert_eq!(buffers.bytes(), 0);
        }
    }
}
