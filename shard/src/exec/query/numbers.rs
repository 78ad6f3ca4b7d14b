//! The id space of a column: a segment dictionary, the global dictionary, or fixed-width integer buckets.

use crate::error::Result;
use crate::exec::column::bound_column::BoundColumn;
use crate::exec::column::steps::Steps;
use crate::exec::query::global_dictionary::Order;
use crate::exec::query::table_ids::TableIds;
use crate::kernels::Simd;
use crate::kernels::lookup::lookup;
use arrow_array::ArrayRef;
use arrow_buffer::NullBuffer;
use std::sync::Arc;

/// What the ids of a dictionary column are numbers of.
#[derive(Debug, Clone)]
pub(crate) enum Numbers {
    /// Entries of one segment's dictionary: this many.
    Segment(u32),
    /// The table's distinct values.
    Table(Arc<TableIds>),
    /// Steps between the table's least and greatest value, of a column of integers.
    Steps(Steps),
}

impl Numbers {
    pub fn len(&self) -> u32 {
        match self {
            Numbers::Segment(entries) => *entries,
            Numbers::Table(ids) => ids.len(),
            Numbers::Steps(steps) => steps.len(),
        }
    }

    /// `None` if ids compare like their values.
    pub fn order(&self) -> Option<Order<'_>> {
        self.table()?.order()
    }

    pub fn table(&self) -> Option<&Arc<TableIds>> {
        match self {
            Numbers::Table(table) => Some(table),
            _ => None,
        }
    }

    /// Turns ids of a segment into these numbers.
    #[inline]
    pub fn apply(&self, segment: usize, ids: &mut [u32]) {
        if let Numbers::Table(table) = self
            && let Some(map) = table.map(segment)
        {
            lookup(Simd::get(), map, 0, ids);
        }
    }

    /// The values behind numbers. `column` is the one that the numbers are of.
    pub fn values(&self, column: &BoundColumn, ids: &[u32], nulls: Option<NullBuffer>) -> Result<ArrayRef> {
        match self {
            Numbers::Segment(_) => column.dict()?.values_sorted(ids, nulls),
            Numbers::Table(table) => table.values(ids, nulls),
            Numbers::Steps(steps) => steps.values(ids, nulls),
        }
    }
}
