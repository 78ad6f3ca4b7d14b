//! Reads a segment as ranges of row numbers, so that a scan holds only a few MiB of its result.

use crate::leaf_runner::QueryLeaves;
use crate::local_scan::LocalScan;
use crate::time_boundary::{column, compare, with_filter};
use cluster_sql::{LeafFuture, LeafRunner, Portion};
use shard::TableSnapshot;
use shard::source::DOC_ID;
use shard_plan::{ColumnRef, CompareOp, LeafPlan, Scalar, Type};
use std::ops::Range;
use std::sync::Arc;

const TARGET_BYTES: u64 = 2 << 20;
/// A larger result is dropped, and read again in smaller slices.
pub(super) const BYTES_MAX: u64 = 4 * TARGET_BYTES;
const ROWS_MAX: u64 = 1 << 20;
const GROWTH: u64 = 4;

/// The rows of the next slice, which follow the size of the last one's result.
pub(super) struct SliceRows(pub u64);

impl SliceRows {
    pub const FIRST: SliceRows = SliceRows(8192);

    pub fn after(rows: u64, bytes: u64) -> SliceRows {
        SliceRows((rows * TARGET_BYTES / bytes.max(1)).clamp(1, ROWS_MAX.min(rows * GROWTH)))
    }
}

pub(super) struct Slice {
    plan: Arc<LeafPlan>,
    segment: Arc<TableSnapshot>,
}

impl Slice {
    pub fn new(plan: &LeafPlan, segment: &Arc<TableSnapshot>, rows: Range<u64>) -> Slice {
        let mut plan = plan.clone();
        if rows != (0..segment.rows()) {
            let reference = ColumnRef { name: DOC_ID.to_owned(), ty: Type::INT, nulls: false, default: Scalar::Int(0) };
            let number = column(&mut plan, &reference);
            for (op, row) in [(CompareOp::GtEq, rows.start), (CompareOp::Lt, rows.end)] {
                plan = with_filter(plan, compare(&number, op, &Scalar::Int(row as i32)));
            }
        }
        Slice { plan: Arc::new(plan), segment: segment.clone() }
    }

    /// Reads this slice in place of a query's only leaf.
    pub fn runner(self, query: Arc<QueryLeaves>) -> Arc<dyn LeafRunner> {
        Arc::new(SliceRunner { slice: self, query })
    }
}

struct SliceRunner {
    slice: Slice,
    query: Arc<QueryLeaves>,
}

impl LeafRunner for SliceRunner {
    fn run<'a>(&'a self, _: Arc<LeafPlan>, params: Arc<[Scalar]>, portion: Portion) -> LeafFuture<'a> {
        Box::pin(LocalScan::new(self.slice.plan.clone(), self.slice.segment.clone(), portion).run(&self.query, params))
    }

    fn table_rows(&self, _: &LeafPlan) -> u64 {
        self.slice.segment.rows()
    }
}
