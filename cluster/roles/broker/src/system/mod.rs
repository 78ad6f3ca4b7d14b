//! Tables that the node makes of what it knows: `system.*` to look around, `information_schema.*` for tools that do so in
//! standard SQL.
//!
//! Their rows are made when a query reads them, from the view that the query has, and are scanned like those of any other
//! source (E-7): whatever SQL can do with a table it can do with these.

mod catalog;
mod dead_letters;
mod node;
mod query_log;
mod rows;
mod standard;
mod streams;

pub use node::{Node, NodeFacts};

use crate::view::View;
use arrow_array::RecordBatch;
use cluster_sql::{SqlError, TableInfo};
use rows::Rows;
use shard::{BatchSource, SegmentHandle, SegmentKey, Shards, TableSnapshot};
use shard_plan::Type;
use shard_plan::eval::value::nulls;
use std::sync::{Arc, LazyLock};

/// What rows are made of.
pub struct Known<'a> {
    pub view: &'a View,
    pub shards: &'a Shards,
    pub node: &'a Node,
}

/// A table of the node's own.
pub struct SystemTable {
    info: Arc<TableInfo>,
    fill: fn(&Known<'_>, &mut Rows),
}

/// Name, columns, and what fills them.
type Definition = (&'static str, &'static [(&'static str, Type)], fn(&Known<'_>, &mut Rows));

static TABLES: LazyLock<Vec<SystemTable>> = LazyLock::new(|| {
    let all = [catalog::TABLES, node::TABLES, dead_letters::TABLES, standard::TABLES, streams::TABLES, query_log::TABLES]
        .concat();
    let table =
        |(name, columns, fill): Definition| SystemTable { info: Arc::new(TableInfo::system(name, columns)), fill };
    all.into_iter().map(table).collect()
});

/// The table of that name, in any case.
pub fn find(name: &str) -> Option<&'static SystemTable> {
    // Nearly every name has no schema, and this is asked for each query.
    name.contains('.').then(|| TABLES.iter().find(|table| table.info.name.eq_ignore_ascii_case(name)))?
}

pub fn all() -> impl Iterator<Item = &'static SystemTable> {
    TABLES.iter()
}

impl SystemTable {
    pub fn info(&self) -> &Arc<TableInfo> {
        &self.info
    }

    /// This node's own rows, for another node.
    pub(crate) fn batch(&self, known: &Known<'_>) -> shard_plan::Result<RecordBatch> {
        let mut rows = Rows::new(&self.info.columns);
        (self.fill)(known, &mut rows);
        RecordBatch::try_from_iter(rows.finish().into_iter().map(|(name, _, values)| (name, values)))
            .map_err(|error| shard_plan::Error::Plan(error.to_string()))
    }

    /// The rows of this moment.
    pub fn snapshot(&self, known: &Known<'_>) -> Result<Arc<TableSnapshot>, SqlError> {
        const ROWS_PER_BLOCK: u32 = 64 << 10;
        let mut rows = Rows::new(&self.info.columns);
        (self.fill)(known, &mut rows);
        let mut columns = rows.finish();
        if let Some(remote) = known.view.remote_rows() {
            for (name, ty, values) in &mut columns {
                // A node of another version may lack a column.
                let of = |batch: &RecordBatch| {
                    vec![batch.column_by_name(name).cloned().unwrap_or_else(|| nulls(*ty, batch.num_rows()))]
                };
                let parts: Vec<_> = [vec![values.clone()]].into_iter().chain(remote.batches.iter().map(of)).collect();
                *values = shard_plan::sort::concat(&parts)?.remove(0);
            }
        }
        let source = BatchSource::new(&*self.info.name, ROWS_PER_BLOCK, columns)
            .map_err(|e| SqlError::execution(format!("{}: {e}", self.info.name)))?;
        let key = SegmentKey { table_incarnation: 0, ordinal: 0, generation: 0 };
        Ok(TableSnapshot::new(vec![SegmentHandle::over(source.shared(), key)]))
    }
}
