//! Adds the kind of sketch to HyperLogLog states that lack it, as those in the star-trees of earlier releases do.

use super::hll::{HyperLogLog, KIND_HLL, KIND_PLUS, PLUS_VERSION, SP_OFFSET};
use super::rows::column;
use crate::error::Result;
use crate::limits;
use arrow_array::{ArrayRef, BinaryArray};
use std::sync::Arc;

/// Every stored HyperLogLog++ sorts at or after these bytes, and every HyperLogLog before them.
pub const PLUS_PREFIX: [u8; 4] = PLUS_VERSION;

/// The states of an aggregate that merges stored HyperLogLog sketches.
#[derive(Debug, Clone, Copy)]
pub struct HllStates {
    /// What precedes the sketch in a state that has one.
    tag: &'static [u8],
}

impl HllStates {
    /// `family` is a [`crate::StateKind::family`].
    pub fn of(family: &str) -> Option<HllStates> {
        match family {
            "distinctcounthll" => Some(HllStates { tag: &[] }),
            "distinctcountrawhllplus" => Some(HllStates { tag: &[1] }),
            _ => None,
        }
    }

    /// Whether a state with these first bytes records a kind. Such a state sorts after all of its size that do not.
    pub fn has_kind(self, prefix: [u8; 8]) -> bool {
        prefix.strip_prefix(self.tag).is_some_and(|sketch| sketch.starts_with(&PLUS_VERSION) && sketch[SP_OFFSET] != 0)
    }

    /// Marks each state as made of HyperLogLog++ sketches, or of plain ones.
    pub fn with_kind(self, states: &[ArrayRef], is_plus: bool) -> Result<ArrayRef> {
        let states = column::<BinaryArray>(states, 0)?;
        limits::reserve(states.value_data().len() * 2)?;
        let kind = if is_plus { KIND_PLUS } else { KIND_HLL };
        let convert = |state: &[u8]| match state.strip_prefix(self.tag) {
            Some(sketch) => Ok([self.tag, &HyperLogLog::from_bytes(sketch)?.to_plus_bytes(kind)].concat()),
            None => Ok(state.to_vec()),
        };
        Ok(Arc::new(states.iter().map(|state| state.map(convert).transpose()).collect::<Result<BinaryArray>>()?))
    }
}
