//! Groups the rows of a segment by the partition of their key.

use std::collections::BTreeMap;

use segfmt::partitioner::Partitioner;
use segfmt::{ColumnSpec, Value};
use shard_plan::{Scalar, scalar_at};

use super::read::{StoredSegment, type_of};
use crate::{Error, Result};

impl StoredSegment {
    /// The ascending positions of each partition's rows. A null key counts as the column's default.
    pub fn rows_by_partition(&self, key: &ColumnSpec, partitioner: &Partitioner) -> Result<BTreeMap<u32, Vec<u32>>> {
        let segment = &self.footer().info().name;
        let (mut scan, mut position) = (self.scan(key)?, 0);
        let mut partitions = BTreeMap::<u32, Vec<u32>>::new();
        for block in 0..self.footer().blocks() {
            let keys = scan.block(block)?;
            for row in 0..keys.len() {
                let scalar = scalar_at(&*keys, type_of(key), row).map_err(Error::rewrite(segment, &key.name))?;
                let value = value_of(scalar).unwrap_or_else(|| key.default_null.clone());
                let partition = partitioner.partition(&value).ok_or_else(|| {
                    let reason = format!("the partition function cannot read the key of row {position}");
                    Error::rewrite(segment, &key.name)(reason)
                })?;
                partitions.entry(partition).or_default().push(position);
                position += 1;
            }
        }
        Ok(partitions)
    }
}

fn value_of(scalar: Scalar) -> Option<Value> {
    Some(match scalar {
        Scalar::Int(value) => Value::Int(value),
        Scalar::Long(value) => Value::Long(value),
        Scalar::Float(value) => Value::Float(value),
        Scalar::Double(value) => Value::Double(value),
        Scalar::BigDecimal(bytes) => Value::BigDecimal(bytes.to_vec()),
        Scalar::Boolean(value) => Value::Boolean(value),
        Scalar::Timestamp(value) => Value::Timestamp(value),
        Scalar::String(text) => Value::String(text.to_string()),
        Scalar::Json(text) => Value::Json(text.to_string()),
        Scalar::Bytes(bytes) => Value::Bytes(bytes.to_vec()),
        Scalar::Null(_) | Scalar::List(..) => return None,
    })
}
