//! KLL sketches: percentiles in bounded memory. Beyond k values they are randomized, so no star-tree holds them.
//!
//! State: the sketch.

use super::{base64, invalid};
use crate::aggregate::boxed::{Boxed, Call, Plan, State};
use crate::aggregate::rows::{integer_param, number_param, number_type};
use crate::error::{Error, Result};
use crate::limits;
use crate::row::{NULL, Row, bytes, double};
use crate::scalar::Scalar;
use crate::types::Type;
use datasketches::common::{NonNanFloat, SearchCriteria};
use datasketches::kll::KllSketch;

pub(super) fn aggregates() -> Vec<Boxed> {
    vec![
        Boxed { aliases: &["percentilekllmv"], ..Boxed::new("percentilekll", |call| plan(call, Type::DOUBLE)) },
        Boxed { aliases: &["percentilerawkllmv"], ..Boxed::new("percentilerawkll", |call| plan(call, Type::STRING)) },
    ]
}

fn plan(call: &Call, result: Type) -> Result<Plan> {
    let usage = || call.usage("value, percentage from 0 to 100[, k]");
    let (percent, k) = match call.params {
        [percent] => (percent, 200),
        [percent, k] => (percent, integer_param(call.name, k, 8..=u16::MAX.into())? as u16),
        _ => return Err(usage()),
    };
    let rank =
        Some(number_param(call.name, percent)? / 100.0).filter(|rank| (0.0..=1.0).contains(rank)).ok_or_else(usage)?;
    let arg = if call.args[0] == Type::BYTES {
        Type::BYTES
    } else {
        number_type(call.name, call.args[0]).and(Ok(Type::DOUBLE))?
    };
    Ok(Plan::new(
        vec![arg],
        result,
        Box::new(move || Ok(Box::new(Kll { sketch: KllSketch::new(k).map_err(invalid)?, rank, result }))),
    ))
}

struct Kll {
    sketch: KllSketch<NonNanFloat<f64>>,
    rank: f64,
    result: Type,
}

impl State for Kll {
    fn add(&mut self, row: &Row) -> Result<()> {
        if row.types[0] == Type::BYTES {
            return self.merge(row);
        }
        // NaN has no rank.
        if let Ok(value) = NonNanFloat::<f64>::new(row.double(0)) {
            self.sketch.update(value);
        }
        Ok(())
    }

    fn merge(&mut self, state: &Row) -> Result<()> {
        if !state.bytes(0).is_empty() {
            limits::reserve(state.bytes(0).len() * 3 + self.size())?;
            let other = KllSketch::deserialize(state.bytes(0)).map_err(invalid)?;
            if self.sketch.total_weight().checked_add(other.total_weight()).is_none() {
                return Err(Error::evaluation("invalid sketch: its count overflows"));
            }
            self.sketch.merge(&other);
        }
        Ok(())
    }

    fn save(&mut self, _column: usize) -> Result<Scalar> {
        Ok(bytes(&self.sketch.serialize()))
    }

    fn finish(&mut self) -> Result<Scalar> {
        if self.result == Type::STRING {
            return base64(&self.sketch.serialize());
        }
        let value = self.sketch.quantile(self.rank, SearchCriteria::Inclusive).map_err(invalid)?;
        Ok(value.map_or(NULL, |value| double(*value)))
    }

    fn size(&self) -> usize {
        self.sketch.estimated_size()
    }
}
