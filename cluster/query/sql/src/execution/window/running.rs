//! Running totals: COUNT and SUM from the start of a window partition.

use crate::error::{SqlError, external};
use crate::functions::aggregates::BoundAggregate;
use datafusion::arrow::array::{Array, ArrayRef, AsArray, Float64Array, Int64Array};
use datafusion::arrow::buffer::NullBuffer;
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Float64Type, Int64Type};
use datafusion::common::Result as DfResult;
use shard_plan::Type;
use shard_plan::aggregate::totals::Compensated;
use std::sync::Arc;

#[derive(Debug, Clone, Copy)]
pub enum Running {
    Count,
    IntegerSum,
    DoubleSum,
}

/// Of the current partition so far.
#[derive(Debug, Clone, Copy, Default)]
pub struct Total {
    count: i64,
    integer: i128,
    double: Compensated,
}

impl Running {
    pub fn of(call: &BoundAggregate) -> Option<Running> {
        match (call.aggregate.name(), &call.args[..], call.result) {
            ("count", [] | [Type { multi: false, .. }], Type::LONG) => Some(Running::Count),
            ("sum", [Type::INT | Type::LONG], Type::LONG) => Some(Running::IntegerSum),
            ("sum", [Type::DOUBLE], Type::DOUBLE) => Some(Running::DoubleSum),
            _ => None,
        }
    }

    /// The total for each row, whose frame ends with the row `frame_ends` names, or with itself.
    pub fn evaluate(
        self,
        total: &mut Total,
        values: &ArrayRef,
        in_partition: &[u64],
        frame_ends: Option<&[u32]>,
    ) -> DfResult<ArrayRef> {
        let nulls = values.logical_nulls();
        let mut totals = |add: &dyn Fn(&mut Total, usize)| {
            let after = |(row, position): (usize, &u64)| {
                if *position == 0 {
                    *total = Total::default();
                }
                if nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row)) {
                    total.count += 1;
                    add(total, row);
                }
                *total
            };
            let totals: Vec<Total> = in_partition.iter().enumerate().map(after).collect();
            match frame_ends {
                Some(ends) => ends.iter().map(|end| totals[*end as usize]).collect(),
                None => totals,
            }
        };
        let seen = |totals: &[Total]| Some(totals.iter().map(|total| total.count > 0).collect::<NullBuffer>());
        Ok(match self {
            Running::Count => {
                Arc::new(Int64Array::from_iter_values(totals(&|_, _| {}).iter().map(|total| total.count)))
            }
            Running::IntegerSum => {
                let values = cast(values, &DataType::Int64)?;
                let values = values.as_primitive::<Int64Type>().values();
                let totals = totals(&|total, row| total.integer += i128::from(values[row]));
                let sums = totals.iter().map(|total| i64::try_from(total.integer).map_err(|_| overflow(total.integer)));
                Arc::new(Int64Array::new(sums.collect::<Result<Vec<_>, _>>().map_err(external)?.into(), seen(&totals)))
            }
            Running::DoubleSum => {
                let values = cast(values, &DataType::Float64)?;
                let values = values.as_primitive::<Float64Type>().values();
                let totals = totals(&|total, row| total.double.add(values[row]));
                Arc::new(Float64Array::new(totals.iter().map(|total| total.double.value()).collect(), seen(&totals)))
            }
        })
    }
}

fn overflow(sum: i128) -> SqlError {
    SqlError::execution(format!("the sum {sum} overflows LONG (cast its argument to DOUBLE or BIG_DECIMAL)"))
}
