//! The parts of a bound segment that GROUP BY keeps between blocks.

use crate::exec::aggregate::aggregate_segment::AggregateSegment;
use crate::exec::column::bound_column::BoundColumn;
use crate::exec::filter::conditions::Condition;
use crate::exec::group_by::keys::{KeyPlan, TableKeys};
use crate::source::RowSource;
use std::sync::Arc;

/// A segment as seen by GROUP BY.
#[derive(Debug)]
pub(crate) struct GroupSegment {
    /// Position in the table snapshot.
    pub index: usize,
    pub source: Arc<dyn RowSource>,
    pub columns: Arc<[BoundColumn]>,
    /// The FILTER or CASE condition of each aggregate.
    pub conditions: Vec<Option<Condition>>,
    /// Whether a filter may reject rows.
    pub filtered: bool,
    /// Number of blocks left after pruning.
    pub blocks: usize,
    /// How the group keys map to ids, if all of them do.
    pub keys: Option<Arc<[KeyPlan]>>,
    /// Set when those ids are valid for the whole table.
    pub table: Option<Arc<TableKeys>>,
}

impl GroupSegment {
    pub fn condition(&self, aggregate: usize) -> Option<&Condition> {
        self.conditions.get(aggregate)?.as_ref()
    }

    pub fn for_aggregates(&self) -> AggregateSegment<'_> {
        let arguments = self.table.as_ref().map_or(&[][..], |table| &table.arguments);
        AggregateSegment { index: self.index, columns: &self.columns, conditions: &self.conditions, arguments }
    }
}
