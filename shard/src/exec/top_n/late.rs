//! An ordered LIMIT over streamed segments takes two passes. The first reads the columns of its order and ends with the places of the
//! first rows; the second reads what else these rows have. In one pass most blocks would be read as a whole, since each may have a
//! better row than those before it.

use crate::error::Result;
use crate::exec::query::output::row_of;
use crate::exec::query::request::{LeafAnswer, LeafRequest};
use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use shard_plan::{LeafPlan, Output, SortKey};
use std::ops::Range;
use std::sync::Arc;

/// With fewer blocks for each row of the answer most of them have one, and are read as a whole anyway.
const BLOCKS_A_ROW: u64 = 2;

/// Which pass over the rows a job is.
#[derive(Debug, Clone, Default)]
pub(crate) enum Pass {
    /// The only one.
    #[default]
    Only,
    /// It answers with the places of the first rows.
    First,
    /// Over the rows that the first one chose.
    Second(Arc<Chosen>),
}

impl Pass {
    pub fn chosen(&self) -> Option<&Arc<Chosen>> {
        match self {
            Pass::Second(chosen) => Some(chosen),
            _ => None,
        }
    }
}

/// Rows by segment and number, ascending.
#[derive(Debug)]
pub(crate) struct Chosen(Vec<(usize, u32)>);

impl Chosen {
    /// The rows that a first pass has answered with.
    pub fn of(answer: &LeafAnswer) -> Chosen {
        let places = answer.batches.iter().flat_map(|batch| batch.column(0).as_primitive::<Int64Type>().values());
        let mut rows: Vec<(usize, u32)> = places.map(|place| row_of(*place)).collect();
        rows.sort_unstable();
        Chosen(rows)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn segments(&self) -> Vec<u32> {
        self.0.chunk_by(|a, b| a.0 == b.0).map(|rows| rows[0].0 as u32).collect()
    }

    /// Those of one segment.
    pub fn rows(&self, segment: usize) -> impl Iterator<Item = Range<u32>> {
        let from = self.0.partition_point(|row| row.0 < segment);
        self.0[from..].iter().take_while(move |row| row.0 == segment).map(|(_, row)| *row..*row + 1)
    }
}

/// The request of a first pass; `None` where one pass is enough.
pub(crate) fn first_pass(request: &LeafRequest) -> Option<LeafRequest> {
    let Output::Rows { exprs, order, limit: Some(limit) } = &request.plan.output else { return None };
    if order.is_empty() || limit.saturating_mul(BLOCKS_A_ROW) > request.snapshot.blocks() {
        return None;
    }
    let keys: Vec<_> = order.iter().map(|key| exprs[key.index as usize].clone()).collect();
    let read: Vec<u32> = keys.iter().flat_map(|key| key.columns()).collect();
    let other = exprs.iter().flat_map(|expr| expr.columns()).any(|column| !read.contains(&column));
    if !other || !request.snapshot.segments.iter().any(|segment| segment.source().is_streamed()) {
        return None;
    }
    let order = order.iter().zip(0..).map(|(key, index)| SortKey { index, ..*key }).collect();
    let output = Output::Rows { exprs: keys, order, limit: Some(*limit) };
    let plan = LeafPlan { output, ..LeafPlan::clone(&request.plan) };
    Some(LeafRequest { plan: Arc::new(plan), ..request.clone() })
}

/// The answer of both passes.
pub(crate) fn both(first: LeafAnswer, second: Result<LeafAnswer>) -> Result<LeafAnswer> {
    let second = second?;
    let mut stats = first.stats;
    // The second pass looks at rows and blocks that have been counted.
    let (docs, blocks) = (stats.num_docs_scanned, stats.num_blocks_scanned);
    stats.add(&second.stats);
    (stats.num_docs_scanned, stats.num_blocks_scanned) = (docs, blocks);
    Ok(LeafAnswer { stats, ..second })
}
