//! The parts of a bound segment that aggregate functions read.

use crate::exec::column::bound_column::BoundColumn;
use crate::exec::filter::conditions::Condition;
use crate::exec::query::numbers::Numbers;

/// A segment as seen by aggregate functions.
pub(crate) struct AggregateSegment<'a> {
    /// Position in the table snapshot.
    pub index: usize,
    pub columns: &'a [BoundColumn],
    /// The FILTER or CASE condition of each aggregate.
    pub conditions: &'a [Option<Condition>],
    /// The table-wide id space of each aggregate's argument; empty when ids are local to the segment.
    pub arguments: &'a [Option<Numbers>],
}

impl AggregateSegment<'_> {
    /// The table-wide id space of an aggregate's argument, if it has one.
    pub fn argument_numbers(&self, aggregate: usize) -> Option<&Numbers> {
        self.arguments.get(aggregate)?.as_ref()
    }
}
