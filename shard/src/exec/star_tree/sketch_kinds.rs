//! Star-trees of earlier releases do not record whether they merged HyperLogLog or HyperLogLog++ sketches. The column's
//! statistics tell, so that such a tree stays in use and a mix of the two still fails.

use crate::error::Result;
use crate::exec::column::bound_column::BoundColumn;
use crate::source::{ColumnHandle, ColumnKind};
use segfmt::value::ordered_prefix;
use segfmt::{Column, DataType, RowSet, ScalarRef, Value};
use shard_plan::aggregate::hll_states::{HllStates, PLUS_PREFIX};

#[derive(Debug, Clone, Copy)]
pub(crate) enum SketchKind {
    /// The states are complete, or are not made of stored sketches.
    Recorded,
    /// They lack the kind, which all sketches of the column share.
    Inferred { states: HllStates, is_plus: bool },
    /// They lack the kind and may mix both, so the rows must be read.
    Unknown,
}

/// `state` is the tree's column of `family` states over `argument`.
pub(super) fn infer(family: &str, argument: &BoundColumn, state: impl FnOnce() -> ColumnHandle) -> Result<SketchKind> {
    let Some(states) = HllStates::of(family).filter(|_| argument.ty.data == DataType::Bytes) else {
        return Ok(SketchKind::Recorded);
    };
    let (ColumnKind::Stored(state), Some(stored)) = (state().kind, argument.stored()) else {
        return Ok(SketchKind::Unknown);
    };
    if prefix_range(state.column()).is_none_or(|(_, max)| states.has_kind(max.to_be_bytes())) {
        return Ok(SketchKind::Recorded);
    }
    let column = stored.column();
    let (has_plain, has_plus) = match &argument.dict {
        Some(dict) if dict.pages.is_none() => {
            let first_plus = dict.lower_bound(ScalarRef::Bytes(&PLUS_PREFIX))?;
            // An empty value is no sketch.
            (dict.upper_bound(ScalarRef::Bytes(&[]))? < first_plus, first_plus < dict.len())
        }
        _ if column.has_dictionary() => return Ok(SketchKind::Unknown),
        _ => {
            let default = match column.default_null().map_err(|error| argument.broken(error))? {
                Value::Bytes(bytes) if column.has_nulls() && !bytes.is_empty() => Some(ordered_prefix(&bytes)),
                _ => None,
            };
            let keys = prefix_range(column).into_iter().flat_map(<[u64; 2]>::from).chain(default);
            let first_plus = ordered_prefix(&PLUS_PREFIX);
            (keys.clone().any(|key| key < first_plus), keys.max() >= Some(first_plus))
        }
    };
    Ok(if has_plain && has_plus { SketchKind::Unknown } else { SketchKind::Inferred { states, is_plus: has_plus } })
}

/// The first eight bytes of the least and the greatest value of a raw column. `None` if all are null.
fn prefix_range(column: &Column) -> Option<(u64, u64)> {
    let zones = (0..column.blocks()).map(|block| column.zone(block, RowSet::NonNull)).filter(|zone| !zone.is_empty());
    zones.map(|zone| (zone.min, zone.max)).reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))
}
