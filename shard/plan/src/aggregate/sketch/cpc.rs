//! CPC sketches: the smallest serialized distinct counts.
//!
//! State: the sketch. It always passes through a union, whose estimate does not depend on the order of rows.

use super::{
    Item, MAX_LG_SIZE, SIZE_SETTINGS, base64, invalid, lg_nominal_entries, reserve_declared, rounded, without_padding,
};
use crate::aggregate::boxed::{Boxed, Call, Plan, State};
use crate::aggregate::rows::integer_param;
use crate::error::{Error, Result};
use crate::function::StateKind;
use crate::row::{Row, bytes};
use crate::scalar::Scalar;
use crate::settings::Settings;
use crate::types::Type;
use datasketches::cpc::{CpcSketch, CpcUnion};

const NAME: &str = "distinctcountcpcsketch";
pub(crate) const DEFAULT_LG_K: u8 = 12;

pub(super) fn aggregates() -> Vec<Boxed> {
    let kind = |params: &[Scalar]| Ok(StateKind { family: NAME, parameters: vec![lg_k(params)?.into()] });
    let aggregate = |name, plan| Boxed { kind: Some(kind), ..Boxed::new(name, plan) };
    vec![
        aggregate(NAME, |call| plan(call, Type::LONG)),
        aggregate("distinctcountrawcpcsketch", |call| plan(call, Type::STRING)),
    ]
}

pub(crate) fn read(bytes: &[u8]) -> Result<CpcSketch> {
    reserve_declared(bytes, 3, size_of::<u64>())?;
    if bytes.is_empty() {
        return CpcSketch::new(DEFAULT_LG_K).map_err(invalid);
    }
    without_padding(CpcSketch::deserialize_frame(bytes))
}

fn lg_k(params: &[Scalar]) -> Result<u8> {
    match params {
        [] => Ok(DEFAULT_LG_K),
        [Scalar::String(text)] => lg_nominal_entries(NAME, &Settings::parse(NAME, text, SIZE_SETTINGS)?, DEFAULT_LG_K),
        [lg_k] => Ok(integer_param(NAME, lg_k, 4..=MAX_LG_SIZE.into())? as u8),
        _ => Err(Error::Signature(format!("{NAME} takes (value[, lgK or 'settings'])"))),
    }
}

fn plan(call: &Call, result: Type) -> Result<Plan> {
    let lg_k = lg_k(call.params)?;
    Ok(Plan::new(
        call.args.to_vec(),
        result,
        Box::new(move || {
            let (values, union) = (CpcSketch::new(lg_k).map_err(invalid)?, CpcUnion::new(lg_k).map_err(invalid)?);
            Ok(Box::new(Cpc { values, union, result }))
        }),
    ))
}

struct Cpc {
    values: CpcSketch,
    union: CpcUnion,
    result: Type,
}

impl Cpc {
    fn merged(&mut self) -> Result<CpcSketch> {
        self.union.update(&self.values).map_err(invalid)?;
        Ok(self.union.to_sketch())
    }
}

impl State for Cpc {
    fn add(&mut self, row: &Row) -> Result<()> {
        match Item::counted(row, 0)? {
            Some(Item::Bytes(_)) => self.merge(row)?,
            Some(item) => self.values.update(item),
            None => {}
        }
        Ok(())
    }

    fn merge(&mut self, state: &Row) -> Result<()> {
        self.union.update(&read(state.bytes(0))?).map_err(invalid)
    }

    fn save(&mut self, _column: usize) -> Result<Scalar> {
        Ok(bytes(&self.merged()?.serialize()))
    }

    fn finish(&mut self) -> Result<Scalar> {
        let sketch = self.merged()?;
        if self.result == Type::STRING { base64(&sketch.serialize()) } else { Ok(rounded(sketch.estimate())) }
    }

    fn size(&self) -> usize {
        self.values.estimated_size() + self.union.estimated_size()
    }
}
