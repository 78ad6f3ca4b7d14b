//! Frequent-items sketches of LONG or STRING values.
//!
//! State: the sketch.

use super::{MAX_LG_SIZE, base64, invalid, reserve_declared, without_padding};
use crate::aggregate::boxed::{Boxed, Call, Plan, State};
use crate::aggregate::rows::integer_param;
use crate::error::{Error, Result};
use crate::limits;
use crate::row::{Row, bytes};
use crate::scalar::Scalar;
use crate::types::Type;
use datasketches::codec::Value;
use datasketches::frequencies::FrequentItemsSketch;
use std::hash::Hash;

pub(super) fn aggregates() -> Vec<Boxed> {
    vec![
        Boxed::new("frequentlongssketch", |call| plan(call, Type::LONG, |row| row.long(0))),
        Boxed::new("frequentstringssketch", |call| plan(call, Type::STRING, |row| row.text(0).to_owned())),
    ]
}

fn plan<T: Value + Eq + Hash + Clone + Send + 'static>(call: &Call, ty: Type, item: fn(&Row) -> T) -> Result<Plan> {
    let size =
        call.params.first().map_or(Ok(256), |size| integer_param(call.name, size, 8..=1 << MAX_LG_SIZE))? as usize;
    let arg = if call.args[0] == Type::BYTES { Type::BYTES } else { ty };
    let is_long = call.args[0].is_integer() || call.args[0] == Type::TIMESTAMP;
    if call.params.len() > 1 || !size.is_power_of_two() || (arg == Type::LONG && !is_long) {
        return Err(call.usage(&format!("{ty}[, a power of 2 as map size]")));
    }
    Ok(Plan::new(
        vec![arg],
        Type::STRING,
        Box::new(move || {
            Ok(Box::new(Frequent { sketch: FrequentItemsSketch::new(size).map_err(invalid)?, item, width: 0 }))
        }),
    ))
}

struct Frequent<T> {
    sketch: FrequentItemsSketch<T>,
    item: fn(&Row) -> T,
    /// An estimate of the bytes that one item owns, which the library does not count.
    width: usize,
}

impl<T: Value + Eq + Hash + Clone + Send> State for Frequent<T> {
    fn add(&mut self, row: &Row) -> Result<()> {
        match row.types[0] {
            Type::BYTES => return self.merge(row),
            Type::STRING => self.width = self.width.max(row.text(0).len()),
            _ => {}
        }
        limits::reserve(self.width)?;
        self.sketch.update((self.item)(row));
        Ok(())
    }

    fn merge(&mut self, state: &Row) -> Result<()> {
        let serialized = state.bytes(0);
        if !serialized.is_empty() {
            reserve_declared(serialized, 4, size_of::<(T, u64, u16)>())?;
            let other = without_padding(FrequentItemsSketch::<T>::deserialize_frame(serialized))?;
            if self.sketch.total_weight().checked_add(other.total_weight()).is_none() {
                return Err(Error::evaluation("invalid sketch: its count overflows"));
            }
            self.width = self.width.max(serialized.len() / other.num_retained().max(1));
            self.sketch.merge(&other);
        }
        Ok(())
    }

    fn save(&mut self, _column: usize) -> Result<Scalar> {
        Ok(bytes(&self.sketch.serialize()))
    }

    fn finish(&mut self) -> Result<Scalar> {
        base64(&self.sketch.serialize())
    }

    fn size(&self) -> usize {
        self.sketch.estimated_size() + self.width * self.sketch.num_retained()
    }
}
