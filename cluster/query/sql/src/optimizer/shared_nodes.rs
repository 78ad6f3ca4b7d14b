//! The logical nodes of shared subplans: a table for each, and a root whose inputs are their definitions and then the query.

use crate::error::{SqlError, external};
use crate::optimizer::estimate::{Estimate, UNKNOWN_ROWS};
use datafusion::arrow::datatypes::{Schema, SchemaRef};
use datafusion::common::{DFSchema, DFSchemaRef, Result as DfResult};
use datafusion::datasource::DefaultTableSource;
use datafusion::logical_expr::{Expr, Extension, LogicalPlan, TableScan, UserDefinedLogicalNodeCore};
use std::collections::HashSet;
use std::fmt;
use std::sync::{Arc, OnceLock};

#[derive(Debug)]
pub struct SharedTable {
    id: usize,
    pub schema: SchemaRef,
    /// The columns that any reader needs. Known once all readers are optimized.
    stored_columns: OnceLock<Vec<usize>>,
    /// Of the stored columns.
    estimate: OnceLock<Estimate>,
}

pub fn table_name(id: usize) -> String {
    format!("shared_{id}")
}

impl SharedTable {
    pub fn new(id: usize, columns: &DFSchema) -> SharedTable {
        let (mut names, mut fields) = (HashSet::new(), Vec::new());
        for (position, field) in columns.fields().iter().enumerate() {
            let mut name = field.name().clone();
            while !names.insert(name.clone()) {
                name = format!("{name}:{position}");
            }
            fields.push(field.as_ref().clone().with_name(name).with_nullable(true));
        }
        SharedTable {
            id,
            schema: Arc::new(Schema::new(fields)),
            stored_columns: OnceLock::new(),
            estimate: OnceLock::new(),
        }
    }

    /// `None` if the scan is of another kind of table.
    pub fn read<T>(scan: &TableScan, read: impl FnOnce(&SharedTable) -> T) -> Option<T> {
        scan.source.downcast_ref::<DefaultTableSource>()?.table_provider.downcast_ref::<SharedTable>().map(read)
    }

    pub fn id(&self) -> usize {
        self.id
    }

    pub fn name(&self) -> String {
        table_name(self.id)
    }

    pub fn set_stored_columns(&self, columns: Vec<usize>) {
        self.stored_columns.get_or_init(|| columns);
    }

    pub fn set_estimate(&self, estimate: Estimate) {
        self.estimate.get_or_init(|| estimate);
    }

    pub fn estimate(&self, projection: Option<&Vec<usize>>) -> Estimate {
        let positions = self.stored_positions(projection);
        match self.estimate.get() {
            Some(estimate) => estimate.projected(positions),
            None => Estimate::unknown(UNKNOWN_ROWS, positions.len()),
        }
    }

    pub fn stored_positions(&self, projection: Option<&Vec<usize>>) -> Vec<Option<usize>> {
        let columns = projection.cloned().unwrap_or_else(|| (0..self.schema.fields().len()).collect());
        columns.iter().map(|column| self.stored_columns.get()?.binary_search(column).ok()).collect()
    }
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Hash)]
pub struct WithShared {
    pub definitions: Vec<(usize, LogicalPlan)>,
    query: LogicalPlan,
}

impl WithShared {
    pub fn plan(definitions: Vec<(usize, LogicalPlan)>, query: LogicalPlan) -> LogicalPlan {
        if definitions.is_empty() {
            return query;
        }
        LogicalPlan::Extension(Extension { node: Arc::new(WithShared { definitions, query }) })
    }
}

/// Splits inputs into the definitions with these numbers, and the query.
pub fn split<T>(ids: impl Iterator<Item = usize>, mut inputs: Vec<T>) -> DfResult<(Vec<(usize, T)>, T)> {
    let query = inputs.pop().ok_or_else(|| external(SqlError::planning("shared subplans have no query")))?;
    Ok((ids.zip(inputs).collect(), query))
}

pub fn names<T>(definitions: &[(usize, T)]) -> String {
    definitions.iter().map(|(id, _)| table_name(*id)).collect::<Vec<_>>().join(", ")
}

impl UserDefinedLogicalNodeCore for WithShared {
    fn name(&self) -> &str {
        "WithShared"
    }

    fn inputs(&self) -> Vec<&LogicalPlan> {
        self.definitions.iter().map(|(_, plan)| plan).chain([&self.query]).collect()
    }

    fn schema(&self) -> &DFSchemaRef {
        self.query.schema()
    }

    fn expressions(&self) -> Vec<Expr> {
        Vec::new()
    }

    fn fmt_for_explain(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "WithShared: {}", names(&self.definitions))
    }

    fn with_exprs_and_inputs(&self, _exprs: Vec<Expr>, inputs: Vec<LogicalPlan>) -> DfResult<Self> {
        let (definitions, query) = split(self.definitions.iter().map(|(id, _)| *id), inputs)?;
        Ok(WithShared { definitions, query })
    }
}
