//! Tuple sketches: theta sketches with an INT for each key.
//!
//! State: the compact sketch.

use super::{
    SIZE_SETTINGS, base64, invalid, is_flagged_empty, lg_entries, lg_nominal_entries, rounded, without_padding,
};
use crate::aggregate::boxed::{Boxed, Call, Plan, State};
use crate::error::{Error, Result};
use crate::function::StateKind;
use crate::limits;
use crate::row::{NULL, Row, bytes};
use crate::scalar::Scalar;
use crate::settings::Settings;
use crate::types::Type;
use datasketches::codec::{BytesReader, BytesWriter, Value};
use datasketches::common::ResizeFactor;
use datasketches::error::Error as SketchError;
use datasketches::tuple::{CompactTupleSketch, TupleUnion, TupleUnionBuilder};

const NAME: &str = "distinctcounttuplesketch";
pub(crate) const DEFAULT_LG_K: u8 = 14;

/// The mode byte's other bits hold the carry: the signed multiple of 2^32 that a wrapped sum lacks. It occurs only in states,
/// so that distinct counts and star-tree builds still succeed, and later values can bring the sum back into range.
const MODE_BITS: u32 = 2;
/// Stands for a carry that has not fitted.
const CARRY_LOST: i8 = i8::MIN >> MODE_BITS;

pub(crate) type Sketch = CompactTupleSketch<Summary>;
type Combine = fn(&mut Summary, &Summary);
type Finish = fn(&Sketch) -> Result<Scalar>;

/// How the values of one key are combined, numbered as in Java.
#[derive(Clone, Copy)]
pub(crate) enum Mode {
    Sum = 0,
    Min = 1,
    Max = 2,
}

/// Java's IntegerSummary, which stores its mode after its value.
#[derive(Clone)]
pub(crate) struct Summary {
    value: i32,
    mode: u8,
}

impl Summary {
    fn carry(&self) -> i8 {
        self.mode as i8 >> MODE_BITS
    }
}

impl Value for Summary {
    fn encode(&self, writer: &mut BytesWriter) {
        writer.write_i32_le(self.value);
        writer.write_u8(self.mode);
    }

    fn decode(reader: &mut BytesReader<'_>) -> Result<Summary, SketchError> {
        Ok(Summary { value: reader.read_i32_le()?, mode: reader.read_u8()? })
    }
}

impl Mode {
    /// The summary of a key that has no value yet.
    pub(crate) fn create(self) -> Summary {
        Summary { value: [0, i32::MAX, i32::MIN][self as usize], mode: self as u8 }
    }

    pub(crate) fn update(self, summary: &mut Summary, value: i32) {
        self.combine(summary, &Summary { value, mode: self as u8 });
    }

    pub(crate) fn combiner(self) -> Combine {
        match self {
            Mode::Sum => |summary, other| Mode::Sum.combine(summary, other),
            Mode::Min => |summary, other| Mode::Min.combine(summary, other),
            Mode::Max => |summary, other| Mode::Max.combine(summary, other),
        }
    }

    fn combine(self, summary: &mut Summary, other: &Summary) {
        let (value, wraps) = match self {
            Mode::Sum => summary.value.overflowing_add(other.value),
            Mode::Min => (summary.value.min(other.value), false),
            Mode::Max => (summary.value.max(other.value), false),
        };
        let carry = summary.carry() + other.carry() + if wraps { other.value.signum() as i8 } else { 0 };
        let fits = [summary.carry(), other.carry(), carry].iter().all(|carry| carry.abs() < -CARRY_LOST);
        let carry = if fits { carry } else { CARRY_LOST };
        *summary = Summary { value, mode: self as u8 | (carry << MODE_BITS) as u8 };
    }
}

pub(crate) fn union(mode: Mode, lg_k: u8) -> Result<TupleUnion<Summary, Combine>> {
    TupleUnionBuilder::default().lg_k(lg_k).resize_factor(ResizeFactor::X2).build_with(mode.combiner()).map_err(invalid)
}

pub(crate) fn read(bytes: &[u8]) -> Result<Sketch> {
    const FAMILY: u8 = 9;
    if bytes.is_empty() || is_flagged_empty(bytes, FAMILY, [1, 3]) {
        return Ok(union(Mode::Sum, DEFAULT_LG_K)?.to_sketch(true));
    }
    limits::reserve(bytes.len() * 6)?;
    without_padding(Sketch::deserialize_frame(bytes))
}

/// Must be called before the sums of a sketch go into a result.
pub(crate) fn check_sums(sketch: &Sketch) -> Result<&Sketch> {
    if sketch.iter().any(|entry| entry.summary().carry() != 0) {
        return Err(Error::evaluation(
            "INT overflow in the sum of one key of a tuple sketch; store the values in a larger unit",
        ));
    }
    Ok(sketch)
}

pub(super) fn aggregates() -> Vec<Boxed> {
    let kind = |params: &[Scalar]| Ok(StateKind { family: NAME, parameters: vec![lg_k(params)?.into()] });
    let aggregate = |name, plan| Boxed { kind: Some(kind), ..Boxed::new(name, plan) };
    vec![
        aggregate(NAME, |call| plan(call, Type::LONG, |sketch| Ok(rounded(sketch.estimate())))),
        aggregate("distinctcountrawintegersumtuplesketch", |call| {
            plan(call, Type::STRING, |sketch| base64(&check_sums(sketch)?.serialize()))
        }),
        aggregate("sumvaluesintegersumtuplesketch", |call| {
            plan(call, Type::LONG, |sketch| Ok(rounded(total(sketch)? / sketch.theta())))
        }),
        aggregate("avgvalueintegersumtuplesketch", |call| {
            plan(call, Type::LONG, |sketch| match sketch.num_retained() {
                0 => Ok(NULL),
                keys => Ok(rounded(total(sketch)? / keys as f64)),
            })
        }),
    ]
}

fn total(sketch: &Sketch) -> Result<f64> {
    Ok(check_sums(sketch)?.iter().map(|entry| f64::from(entry.summary().value)).sum())
}

fn lg_k(params: &[Scalar]) -> Result<u8> {
    match params.first() {
        None => Ok(DEFAULT_LG_K),
        Some(Scalar::String(text)) => {
            lg_nominal_entries(NAME, &Settings::parse(NAME, text, SIZE_SETTINGS)?, DEFAULT_LG_K)
        }
        Some(entries) => lg_entries(NAME, entries),
    }
}

fn plan(call: &Call, result: Type, finish: Finish) -> Result<Plan> {
    if call.args != [Type::BYTES] || call.params.len() > 1 {
        return Err(call.usage("BYTES of a tuple sketch[, nominal entries or 'settings']"));
    }
    let lg_k = lg_k(call.params)?;
    Ok(Plan::new(
        vec![Type::BYTES],
        result,
        Box::new(move || Ok(Box::new(Tuples { union: union(Mode::Sum, lg_k)?, finish }))),
    ))
}

struct Tuples {
    union: TupleUnion<Summary, Combine>,
    finish: Finish,
}

impl State for Tuples {
    fn add(&mut self, row: &Row) -> Result<()> {
        self.union.update(&read(row.bytes(0))?).map_err(invalid)
    }

    fn merge(&mut self, state: &Row) -> Result<()> {
        self.add(state)
    }

    fn save(&mut self, _column: usize) -> Result<Scalar> {
        Ok(bytes(&self.union.to_sketch(true).serialize()))
    }

    fn finish(&mut self) -> Result<Scalar> {
        (self.finish)(&self.union.to_sketch(true))
    }

    fn size(&self) -> usize {
        self.union.estimated_size()
    }
}
