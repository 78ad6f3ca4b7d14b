//! Plans the row filters of the tables that a query reads.

use crate::catalog::{TableCatalog, TableInfo};
use crate::error::{Result, SqlError};
use crate::plan::{Body, Plan};
use crate::pushdown::row_filter::RowPredicate;
use cluster_statement::params::CLOCK;
use cluster_types::{ErrorCode, Schema};
use shard_plan::{BoundExpr, Output, Registry, Scalar};
use std::sync::Arc;

/// The plan of a statement with its parameters. `None` if it cannot be cached.
pub(crate) type Planning<'a> = dyn Fn(&str, &dyn TableCatalog) -> Result<Option<(Plan, Arc<[Scalar]>)>> + 'a;

/// Each filter is planned as a query of its own, so the options and the dialect of the user's query cannot affect it.
pub(crate) fn plan(
    tables: &[Arc<TableInfo>],
    catalog: &dyn TableCatalog,
    registry: &Registry,
    plan: &Planning<'_>,
) -> Result<Vec<RowPredicate>> {
    let mut predicates = Vec::new();
    for table in tables {
        for condition in catalog.row_filters(&table.name) {
            let invalid = |reason: &str| {
                let message =
                    format!("the row filter of table `{}` is invalid: {reason}; ask an administrator", table.name);
                SqlError::new(ErrorCode::AccessDenied, message)
            };
            let sql = format!("SELECT count(*) FROM filtered WHERE (\n{condition}\n)");
            let planned = plan(&sql, &OneTable { table, catalog }).map_err(|error| invalid(&error.message))?;
            let predicate = planned.and_then(|(plan, params)| predicate_of(&table.name, &plan, &params, registry));
            predicates.push(predicate.ok_or_else(|| invalid("it may use only the row's columns and constants"))?);
        }
    }
    Ok(predicates)
}

fn predicate_of(table: &str, plan: &Plan, params: &[Scalar], registry: &Registry) -> Option<RowPredicate> {
    if !plan.first.is_empty() || plan.params.iter().any(|param| param.literal >= CLOCK) {
        return None;
    }
    let Body::Leaf { leaf, reduce } = &plan.body else { return None };
    if let Some(filter) = &leaf.filter
        && !BoundExpr::bind(filter, registry, params).ok()?.is_deterministic()
    {
        return None;
    }
    let is_only_filter = matches!(&leaf.output, Output::Groups { keys, aggregates, .. }
        if keys.is_empty() && matches!(&aggregates[..], [count] if count.filter.is_none()));
    RowPredicate::new(table, leaf, params).filter(|_| is_only_filter && reduce.having.is_none())
}

/// One table, under the name `filtered` and without its filters.
struct OneTable<'a> {
    table: &'a Arc<TableInfo>,
    catalog: &'a dyn TableCatalog,
}

impl TableCatalog for OneTable<'_> {
    fn table(&self, name: &str) -> Result<Option<Arc<TableInfo>>> {
        Ok((name == "filtered" || name == self.table.name).then(|| self.table.clone()))
    }

    fn schema(&self, table: &str) -> Option<&Schema> {
        self.catalog.schema(table)
    }

    fn feature_level(&self) -> u32 {
        self.catalog.feature_level()
    }

    fn table_names(&self) -> Vec<String> {
        Vec::new()
    }

    fn side_indexes(&self, table: &str) -> Vec<segfmt::side_index::SideIndexSpec> {
        self.catalog.side_indexes(table)
    }
}
