//! Theta sketches: distinct counts that support union, intersection and difference.
//!
//! The planner passes `(value[, settings[, condition..., set expression]])`. State: one compact sketch of all rows and
//! one for each condition. Each is trimmed to its nominal size, which makes it independent of the order of rows.

use super::{Item, base64, invalid, is_flagged_empty, lg_entries, lg_nominal_entries, rounded, without_padding};
use crate::aggregate::boxed::{Boxed, Call, Plan, State};
use crate::aggregate::rows::text_param;
use crate::error::{Error, Result};
use crate::function::{StateKind, canonical_name};
use crate::limits;
use crate::row::{Row, bytes};
use crate::scalar::Scalar;
use crate::settings::Settings;
use crate::types::Type;
use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use datasketches::common::ResizeFactor;
use datasketches::theta::{
    CompactThetaSketch, ThetaANotB, ThetaIntersection, ThetaSketch, ThetaSketchBuilder, ThetaUnion, ThetaUnionBuilder,
};
use std::sync::Arc;

const NAME: &str = "distinctcountthetasketch";
pub(crate) const DEFAULT_LG_K: u8 = 12;
const MAX_CONDITIONS: usize = 64;
const MAX_DEPTH: usize = 32;

pub(super) fn aggregates() -> Vec<Boxed> {
    let aggregate = |name, plan| Boxed {
        arguments: 1..=MAX_CONDITIONS + 1,
        is_parameter: |at, literals| at == 1 || (at > 1 && at + 1 == literals.len()),
        kind: Some(|params| {
            let (lg_k, sampling) = size_and_sampling(params)?;
            Ok(StateKind { family: NAME, parameters: vec![lg_k.into(), sampling.to_bits().into()] })
        }),
        ..Boxed::new(name, plan)
    };
    vec![
        aggregate(NAME, |call| plan(call, Type::LONG)),
        aggregate("distinctcountrawthetasketch", |call| plan(call, Type::STRING)),
    ]
}

fn size_and_sampling(params: &[Scalar]) -> Result<(u8, f32)> {
    match params.first() {
        None => Ok((DEFAULT_LG_K, 1.0)),
        Some(Scalar::String(text)) => {
            let settings =
                Settings::parse(NAME, text, &["nominalEntries", "samplingProbability", "accumulatorThreshold"])?;
            let sampling = settings.probability("samplingProbability", 1.0)?;
            Ok((lg_nominal_entries(NAME, &settings, DEFAULT_LG_K)?, sampling as f32))
        }
        Some(entries) => Ok((lg_entries(NAME, entries)?, 1.0)),
    }
}

fn plan(call: &Call, result: Type) -> Result<Plan> {
    let ((lg_k, sampling), count) = (size_and_sampling(call.params)?, call.args.len());
    if call.args[1..].iter().any(|condition| *condition != Type::BOOLEAN) {
        return Err(call.usage("value[, 'settings'[, 'condition'..., 'set expression']]"));
    }
    let text = call.params.get(1).map_or(Ok("$0"), |text| text_param(call.name, text))?;
    limits::reserve(text.len() * size_of::<SetExpression>())?;
    let text = canonical_name(text).replace(char::is_whitespace, "");
    let Some((expression, "")) = SetExpression::parse(&text, count, 0) else {
        return Err(Error::Signature(format!(
            "the last argument of {} must combine $0 to ${} with SET_UNION, SET_INTERSECT and SET_DIFF, at most \
             {MAX_DEPTH} levels deep",
            call.name,
            count - 1
        )));
    };
    let expression = Arc::new(expression);
    let plan = Plan::new(
        call.args.to_vec(),
        result,
        Box::new(move || {
            let parts = (0..count).map(|_| Theta::new(lg_k, sampling)).collect::<Result<_>>()?;
            Ok(Box::new(Sketches { parts, expression: expression.clone(), result }))
        }),
    );
    Ok(Plan { state: vec![Type::BYTES; count], ..plan })
}

pub(crate) fn read(bytes: &[u8]) -> Result<CompactThetaSketch> {
    const FAMILY: u8 = 3;
    if bytes.is_empty() || is_flagged_empty(bytes, FAMILY, [3, 4]) {
        return Theta::new(DEFAULT_LG_K, 1.0)?.compact();
    }
    // Version 4 is compressed, to as little as one bit for an entry.
    limits::reserve(bytes.len() * if bytes.get(1) == Some(&4) { 256 } else { 4 })?;
    without_padding(CompactThetaSketch::deserialize_frame(bytes))
}

/// The library has one type that takes values and another that takes sketches.
pub(crate) struct Theta {
    values: ThetaSketch,
    union: ThetaUnion,
}

impl Theta {
    pub fn new(lg_k: u8, sampling: f32) -> Result<Theta> {
        let values =
            ThetaSketchBuilder::default().lg_k(lg_k).resize_factor(ResizeFactor::X2).sampling_probability(sampling);
        let union =
            ThetaUnionBuilder::default().lg_k(lg_k).resize_factor(ResizeFactor::X2).sampling_probability(sampling);
        Ok(Theta { values: values.build().map_err(invalid)?, union: union.build().map_err(invalid)? })
    }

    pub fn add(&mut self, row: &Row) -> Result<()> {
        if let Some(item) = Item::counted(row, 0)? {
            self.values.update(item);
        }
        Ok(())
    }

    fn merge(&mut self, sketch: &CompactThetaSketch) -> Result<()> {
        self.union.update(sketch).map_err(invalid)
    }

    pub fn compact(&mut self) -> Result<CompactThetaSketch> {
        limits::reserve(self.size() * 2)?;
        self.union.update(&self.values).map_err(invalid)?;
        Ok(self.union.to_sketch(true))
    }

    fn size(&self) -> usize {
        self.values.estimated_size() + self.union.estimated_size()
    }
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum SetOperation {
    Union,
    Intersection,
    Difference,
}

impl SetOperation {
    /// A difference has two operands, the others at least one.
    pub fn apply(self, operands: &[CompactThetaSketch], lg_k: u8) -> Result<CompactThetaSketch> {
        match self {
            SetOperation::Union => {
                let mut union = Theta::new(lg_k, 1.0)?;
                operands.iter().try_for_each(|operand| union.merge(operand))?;
                union.compact()
            }
            SetOperation::Intersection => {
                let mut intersection = ThetaIntersection::default();
                operands.iter().try_for_each(|operand| intersection.update(operand)).map_err(invalid)?;
                intersection.to_sketch(true).ok_or_else(|| Error::Plan("an intersection without operands".into()))
            }
            SetOperation::Difference => {
                ThetaANotB::default().compute(&operands[0], &operands[1], true).map_err(invalid)
            }
        }
    }
}

enum SetExpression {
    Sketch(usize),
    Apply(SetOperation, Vec<SetExpression>),
}

impl SetExpression {
    /// The expression at the start of `text`, and the rest.
    fn parse(text: &str, sketches: usize, depth: usize) -> Option<(SetExpression, &str)> {
        if let Some(text) = text.strip_prefix('$') {
            let (digits, rest) = text.split_at(text.find([',', ')']).unwrap_or(text.len()));
            return Some((SetExpression::Sketch(digits.parse().ok().filter(|at| *at < sketches)?), rest));
        }
        let (name, mut rest) = text.split_once('(').filter(|_| depth < MAX_DEPTH)?;
        let mut operands = Vec::new();
        let rest = loop {
            let (operand, after) = SetExpression::parse(rest, sketches, depth + 1)?;
            operands.push(operand);
            match after.strip_prefix(',') {
                Some(more) => rest = more,
                None => break after.strip_prefix(')')?,
            }
        };
        let operation = match (name, operands.len()) {
            ("setunion", _) => SetOperation::Union,
            ("setintersect", _) => SetOperation::Intersection,
            ("setdiff", 2) => SetOperation::Difference,
            _ => return None,
        };
        Some((SetExpression::Apply(operation, operands), rest))
    }

    fn evaluate(&self, parts: &mut [Theta]) -> Result<CompactThetaSketch> {
        match self {
            SetExpression::Sketch(at) => parts[*at].compact(),
            SetExpression::Apply(operation, operands) => {
                let operands = operands.iter().map(|operand| operand.evaluate(parts)).collect::<Result<Vec<_>>>()?;
                operation.apply(&operands, parts[0].values.lg_k())
            }
        }
    }
}

struct Sketches {
    parts: Vec<Theta>,
    expression: Arc<SetExpression>,
    result: Type,
}

impl State for Sketches {
    fn add(&mut self, row: &Row) -> Result<()> {
        let sketch = (row.types[0] == Type::BYTES).then(|| read(row.bytes(0))).transpose()?;
        let mut matching = self.parts.iter_mut().enumerate().filter(|(at, _)| *at == 0 || row.is_true(*at));
        matching.try_for_each(|(_, part)| match &sketch {
            Some(sketch) => part.merge(sketch),
            None => part.add(row),
        })
    }

    fn add_rows(&mut self, row: &Row, rows: &[u32]) -> Result<()> {
        let ([part], Some(longs)) = (&mut self.parts[..], row.columns[0].as_primitive_opt::<Int64Type>()) else {
            return rows.iter().try_for_each(|index| self.add(&Row { index: *index as usize, ..*row }));
        };
        rows.iter().for_each(|index| part.values.update(Item::Long(longs.value(*index as usize))));
        Ok(())
    }

    fn merge(&mut self, state: &Row) -> Result<()> {
        self.parts.iter_mut().enumerate().try_for_each(|(at, part)| part.merge(&read(state.bytes(at))?))
    }

    fn save(&mut self, column: usize) -> Result<Scalar> {
        Ok(bytes(&self.parts[column].compact()?.serialize()))
    }

    fn finish(&mut self) -> Result<Scalar> {
        let sketch = self.expression.evaluate(&mut self.parts)?;
        if self.result == Type::STRING { base64(&sketch.serialize()) } else { Ok(rounded(sketch.estimate())) }
    }

    fn size(&self) -> usize {
        self.parts.iter().map(Theta::size).sum()
    }
}
