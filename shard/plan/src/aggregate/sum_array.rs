//! SUMARRAYLONG and SUMARRAYDOUBLE: the sum at each position of arrays.
//!
//! State: 16 bytes for each position, either a 128-bit integer or a sum and its rounding error.

use super::boxed::{Call, Plan, State};
use super::reader::Reader;
use super::totals::Compensated;
use crate::error::{Error, Result};
use crate::limits;
use crate::row::{NULL, Row, array, bytes};
use crate::scalar::Scalar;
use crate::types::Type;
use arrow_array::cast::AsArray;
use arrow_array::types::{Float64Type, Int64Type};
use segfmt::DataType;

pub(super) fn plan(call: &Call, data: DataType) -> Result<Plan> {
    if !call.args[0].multi || !call.args[0].element().is_numeric() || !call.params.is_empty() {
        return Err(call.usage("an array of numbers"));
    }
    let ty = Type::multi(data);
    Ok(Plan::new(vec![ty], ty, Box::new(move || Ok(Box::new(Sums { data, positions: None })))))
}

struct Sums {
    data: DataType,
    /// `data` says which of the two sums is in use. `None` before the first row.
    positions: Option<Vec<(i128, Compensated)>>,
}

impl Sums {
    fn first(&mut self, count: usize) -> Result<&mut [(i128, Compensated)]> {
        let positions = self.positions.get_or_insert_default();
        if count > positions.len() {
            limits::reserve(count * size_of::<(i128, Compensated)>())?;
            positions.resize(count, Default::default());
        }
        Ok(&mut positions[..count])
    }
}

impl State for Sums {
    fn add(&mut self, row: &Row) -> Result<()> {
        let values = row.array(0);
        let sums = self.first(values.len())?.iter_mut();
        match values.as_primitive_opt::<Int64Type>() {
            Some(longs) => sums.zip(longs).for_each(|(sum, value)| sum.0 += i128::from(value.unwrap_or(0))),
            None => {
                sums.zip(values.as_primitive::<Float64Type>()).for_each(|(sum, value)| sum.1.add(value.unwrap_or(0.0)))
            }
        }
        Ok(())
    }

    fn merge(&mut self, state: &Row) -> Result<()> {
        let (mut reader, data) = (Reader(state.bytes(0)), self.data);
        for (long, double) in self.first(reader.0.len() / 16)? {
            match data {
                DataType::Long => *long = long.saturating_add(i128::from_be_bytes(reader.take()?)),
                _ => double.merge(Compensated { sum: reader.f64()?, error: reader.f64()? }),
            }
        }
        Ok(())
    }

    fn save(&mut self, _column: usize) -> Result<Scalar> {
        let mut out = Vec::new();
        for (long, double) in self.positions.iter().flatten() {
            match self.data {
                DataType::Long => out.extend(long.to_be_bytes()),
                _ => out.extend([double.sum, double.error].map(f64::to_be_bytes).as_flattened()),
            }
        }
        Ok(bytes(&out))
    }

    fn finish(&mut self) -> Result<Scalar> {
        let Some(sums) = &self.positions else { return Ok(NULL) };
        if let Some((sum, _)) = sums.iter().find(|(sum, _)| i64::try_from(*sum).is_err()) {
            return Err(Error::evaluation(format!("the sum {sum} overflows LONG")));
        }
        let value = |(long, double): &(i128, Compensated)| match self.data {
            DataType::Long => Scalar::Long(*long as i64),
            _ => Scalar::Double(double.value()),
        };
        array(self.data, &mut sums.iter().map(value))
    }

    fn size(&self) -> usize {
        self.positions.as_deref().map_or(0, size_of_val)
    }
}
