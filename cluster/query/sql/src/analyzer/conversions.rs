//! Parameters whose value is computed from their literal: a local time, a string beside a number, a cast.
//!
//! Planning records what it did to the literal, and binding repeats that. If a new value fails or would get another type,
//! the statement is planned again.

use super::session::Session;
use crate::error::Result;
use crate::functions::coerce::{Asks, Mark, with_literal};
use crate::syntax::rewrite::reading::Reading;
use cluster_statement::Shape;
use cluster_statement::params::{self, CLOCK, ParamSlot, SUBQUERY};
use cluster_statement::shape::Value;
use cluster_types::sync::lock;
use shard_plan::datetime::Zone;
use shard_plan::{Scalar, Type};
use std::sync::Arc;

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Step {
    /// Only as the first step.
    Read(Reading),
    Cast(Type),
    /// Follows an operand of type `with`, so that both are compared as `ty`.
    Compare {
        with: Type,
        asks: Asks,
        ty: Type,
    },
}

/// The steps of each conversion of a statement. [`Mark::conversion`] and [`ParamSlot::away`] count them from 1.
pub type Conversions = Vec<Vec<Step>>;

impl Session {
    /// The mark of the step's result. `None` if that cannot be a parameter.
    pub fn converted(&self, mark: Mark, step: Step) -> Option<Mark> {
        let mut all = lock(self.conversions.as_ref().filter(|_| mark.literal < CLOCK)?);
        let mut steps = mark.conversion.checked_sub(1).map_or_else(Vec::new, |at| all[at as usize].clone());
        steps.push(step);
        let at = all.iter().position(|known| *known == steps).unwrap_or_else(|| {
            all.push(steps);
            all.len() - 1
        });
        Some(Mark { conversion: at as u32 + 1, ..mark })
    }
}

/// Binds the parameters of one plan.
#[derive(Debug)]
pub struct Binder {
    /// With a NULL in the place of each converted one.
    plain: Vec<ParamSlot>,
    converted: Vec<(usize, ParamSlot, Vec<Step>)>,
    session: Session,
    /// The rewriter's.
    zone: Zone,
}

impl Binder {
    pub fn new(slots: &[ParamSlot], session: Session, zone: Zone) -> Binder {
        let (mut plain, mut converted) = (slots.to_vec(), Vec::new());
        for (index, slot) in plain.iter_mut().enumerate().filter(|(_, slot)| slot.literal < CLOCK && slot.away > 0) {
            let steps = session.conversions.as_ref().map(|all| lock(all)[slot.away as usize - 1].clone());
            converted.push((index, slot.clone(), steps.expect("a conversion was recorded")));
            slot.literal = SUBQUERY;
        }
        Binder { plain, converted, session, zone }
    }

    /// `None` if the plan does not fit these literals.
    pub fn bind(&self, shape: &Shape<'_>, clock: impl FnOnce() -> i64) -> Result<Option<Arc<[Scalar]>>> {
        let mut values = params::bind(&self.plain, shape, clock)?;
        for (index, slot, steps) in &self.converted {
            let Some(value) = self.value(slot, steps, shape) else { return Ok(None) };
            Arc::make_mut(&mut values)[*index] = value;
        }
        Ok(Some(values))
    }

    fn value(&self, slot: &ParamSlot, steps: &[Step], shape: &Shape<'_>) -> Option<Scalar> {
        let literal = slot.literal as usize;
        let convert = |value: Value<'_>| {
            let apply = |value: Scalar, step: &Step| match *step {
                Step::Read(reading) => reading.read(value, shape.written(literal), slot.negated, &self.zone),
                Step::Cast(to) => self.session.literal(&value, to).ok(),
                Step::Compare { with, ty, .. } if value.ty() == with => (ty == with).then_some(value),
                Step::Compare { with, asks, ty } => {
                    let chosen = with_literal(with, &value, asks).ok().filter(|chosen| chosen.ty == ty)?;
                    Some(chosen.literal.unwrap_or(value))
                }
            };
            self.session.literal(&steps.iter().try_fold(value.scalar(), apply)?, slot.ty).ok()
        };
        if slot.list {
            let values = shape.list(literal)?.iter().map(|value| convert(*value)).collect::<Option<_>>()?;
            return Some(Scalar::List(slot.ty.data, values));
        }
        let value = shape.one(literal)?;
        convert(if slot.negated { value.negated()? } else { value })
    }
}
