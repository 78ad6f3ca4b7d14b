//! Funnel analysis: how far users get through a sequence of steps.

mod chains;
mod count;
mod events;
mod matching;
mod options;

use super::boxed::Boxed;
use super::rows::{column, kept};
use crate::error::Result;
use crate::group::byte_array;
use crate::limits;
use crate::types::Type;
use arrow_array::{ArrayRef, BooleanArray};
use options::Output;

const MAX_STEPS: usize = 64;

pub(super) fn aggregates() -> [Boxed; 6] {
    let windowed = |name, plan| Boxed {
        arguments: 2..=2 * MAX_STEPS + 1,
        is_parameter: |at, literals| options::is_parameter(at, literals, false),
        ..Boxed::new(name, plan)
    };
    [
        Boxed { arguments: 2..=MAX_STEPS + 1, is_parameter: |_, _| false, ..Boxed::new("funnelcount", count::plan) },
        windowed("funnelmaxstep", |call| events::plan(call, Output::MaxStep)),
        windowed("funnelmatchstep", |call| events::plan(call, Output::MatchStep)),
        windowed("funnelcompletecount", |call| events::plan(call, Output::CompleteCount)),
        windowed("funnelstepdurationstats", |call| events::plan(call, Output::Durations)),
        Boxed {
            is_parameter: |at, literals| options::is_parameter(at, literals, true),
            ..windowed("funneleventsfunctioneval", |call| events::plan(call, Output::Fields))
        },
    ]
}

/// For each row, a bit for each of its steps. The conditions are the arguments after the first.
fn step_masks(args: &[ArrayRef], steps: usize, rows: usize) -> Result<Vec<u64>> {
    let mut masks = vec![0; rows];
    for step in 0..steps {
        if let Some(matches) = kept(Some(column::<BooleanArray>(args, step + 1)?), &[]) {
            matches.set_indices().for_each(|row| masks[row] |= 1 << step);
        }
    }
    Ok(masks)
}

/// The state column of some groups. One for which `write` adds nothing is NULL.
fn states(groups: &[u32], write: impl Fn(u32, &mut Vec<u8>) -> Result<()>) -> Result<Vec<ArrayRef>> {
    let (mut bytes, mut lengths) = (Vec::new(), Vec::with_capacity(groups.len()));
    for group in groups {
        let before = bytes.len();
        write(*group, &mut bytes)?;
        lengths.push(bytes.len() - before);
    }
    limits::check_column(bytes.len())?;
    let nulls = lengths.iter().map(|length| *length > 0).collect();
    Ok(vec![byte_array(bytes, lengths, &Type::BYTES.arrow(), Some(nulls))?])
}
