//! Finalizes aggregate states and finds the first groups of an order.

use arrow_array::{ArrayRef, BooleanArray, RecordBatch, RecordBatchOptions};
use arrow_schema::{ArrowError, Field, Schema};
use shard_plan::leaf::TopGroups;
use shard_plan::merge::GroupMerger;
use shard_plan::sort::{RowOrder, TopK};
use shard_plan::{Error, LeafPlan, Output, Registry, Result, SortKey};
use std::sync::Arc;

/// Turns batches of keys and aggregate states into keys and values, row by row.
#[derive(Debug)]
pub struct Finalizer(GroupMerger);

impl Finalizer {
    pub fn new(plan: &LeafPlan, registry: &Registry) -> Result<Finalizer> {
        let Output::Groups { keys, aggregates, .. } = &plan.output else {
            return Err(Error::Plan("only groups can be finalized".to_owned()));
        };
        let keys: Vec<_> = keys.iter().map(|key| key.ty().element()).collect();
        let mut merger = GroupMerger::new(&keys, aggregates, registry)?;
        merger.name_columns(&plan.columns.iter().map(|column| column.name.clone()).collect());
        Ok(Finalizer(merger))
    }

    pub fn finalize(&self, states: &RecordBatch) -> Result<RecordBatch> {
        batch_of(self.0.finish_whole(states.columns(), states.num_rows())?, states.num_rows())
    }
}

pub fn batch_of(columns: Vec<ArrayRef>, rows: usize) -> Result<RecordBatch> {
    let field = |(index, column): (usize, &ArrayRef)| Field::new(format!("c{index}"), column.data_type().clone(), true);
    let schema = Schema::new(columns.iter().enumerate().map(field).collect::<Vec<_>>());
    let options = RecordBatchOptions::new().with_row_count(Some(rows));
    RecordBatch::try_new_with_options(Arc::new(schema), columns, &options).map_err(arrow_error)
}

pub fn retain(batch: &RecordBatch, mask: &BooleanArray) -> Result<RecordBatch> {
    arrow_select::filter::filter_record_batch(batch, mask).map_err(arrow_error)
}

fn arrow_error(error: ArrowError) -> Error {
    Error::Plan(error.to_string())
}

/// The sort key of the last group within a limit. Its ties are kept, since the order may be a prefix of the query's.
#[derive(Debug)]
pub struct Cutoff {
    order: Vec<SortKey>,
    last: Vec<ArrayRef>,
}

impl Cutoff {
    /// `None` if there are fewer groups than the limit.
    pub fn find(top: &TopGroups, batches: impl Iterator<Item = Result<RecordBatch>>) -> Result<Option<Cutoff>> {
        let limit = usize::try_from(top.limit).unwrap_or(usize::MAX).max(1);
        let order: Vec<SortKey> = top.order.iter().zip(0..).map(|(key, index)| SortKey { index, ..*key }).collect();
        let mut first: Option<TopK> = None;
        for batch in batches {
            let columns = sort_columns(&top.order, &batch?);
            let types: Vec<_> = columns.iter().map(|column| column.data_type().clone()).collect();
            match &mut first {
                Some(first) => first.push(&columns)?,
                none => none.insert(TopK::new(&types, &order, limit)?).push(&columns)?,
            }
        }
        let first = first.map(TopK::finish).transpose()?.flatten().filter(|columns| columns[0].len() == limit);
        let last = first.map(|columns| columns.iter().map(|column| column.slice(limit - 1, 1)).collect());
        Ok(last.map(|last| Cutoff { order: top.order.clone(), last }))
    }

    /// Which rows sort at or before the cutoff.
    pub fn mask(&self, batch: &RecordBatch) -> Result<BooleanArray> {
        let fields = self.last.iter().zip(&self.order).map(|(column, key)| (column.data_type().clone(), (*key).into()));
        let encoder = RowOrder::new(&fields.collect::<Vec<_>>())?;
        let (last, rows) = (encoder.rows(&self.last)?, encoder.rows(&sort_columns(&self.order, batch))?);
        Ok(rows.iter().map(|row| Some(row <= last.row(0))).collect())
    }
}

fn sort_columns(order: &[SortKey], batch: &RecordBatch) -> Vec<ArrayRef> {
    order.iter().map(|key| batch.column(key.index as usize).clone()).collect()
}
