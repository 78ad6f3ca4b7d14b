//! Replaces a cached plan whose statistics no longer hold.
//!
//! The planner pushes a LONG sum below a join or grouping sets only if the statistics prove that no partial sum overflows.
//! A later push can break that proof. The overflow is always an error, never a wrong value.

use cluster_sql::{Body, Planned, SqlError, TableCatalog, TableInfo};
use cluster_types::ErrorCode;
use std::sync::Arc;

pub(crate) fn may_help(planned: &Planned, error: &SqlError) -> bool {
    let used_statistics = matches!(planned.plan.body, Body::Above { .. }) || planned.plan.joined.is_some();
    planned.cached && used_statistics && error.code == ErrorCode::QueryExecution && error.message.contains("overflow")
}

/// No cached plan over a table is current in this catalog, so a lookup in it forces a cache miss.
pub(crate) struct NoTables;

impl TableCatalog for NoTables {
    fn table(&self, _name: &str) -> Result<Option<Arc<TableInfo>>, SqlError> {
        Ok(None)
    }

    fn table_names(&self) -> Vec<String> {
        Vec::new()
    }
}
