//! Funnel analysis: how far users get through a sequence of steps.

mod count;
mod events;
mod matching;
mod options;

use super::boxed::Boxed;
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
