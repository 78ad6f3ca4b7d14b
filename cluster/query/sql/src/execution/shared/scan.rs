//! Reads the result of a shared subplan.

use crate::analyzer::outer_references::has_subquery;
use crate::error::{SqlError, external};
use crate::execution::join::input::unordered;
use crate::execution::leaves::LeafContext;
use crate::functions::watch;
use crate::optimizer::estimate::Estimate;
use crate::optimizer::shared_nodes::{SharedTable, table_name};
use async_trait::async_trait;
use datafusion::arrow::array::{RecordBatch, RecordBatchOptions};
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::Result as DfResult;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::datasource::TableType;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use futures::StreamExt;
use std::fmt;
use std::sync::Arc;

#[async_trait]
impl TableProvider for SharedTable {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    fn table_type(&self) -> TableType {
        TableType::Temporary
    }

    /// The definition keeps the rows that pass any reader's filters, so each reader applies its own again.
    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> DfResult<Vec<TableProviderFilterPushDown>> {
        let support = |filter: &&Expr| match filter.is_volatile() || has_subquery(filter)? {
            true => Ok(TableProviderFilterPushDown::Unsupported),
            false => Ok(TableProviderFilterPushDown::Inexact),
        };
        filters.iter().map(support).collect()
    }

    async fn scan(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        _filters: &[Expr],
        _limit: Option<usize>,
    ) -> DfResult<Arc<dyn ExecutionPlan>> {
        let schema = datafusion::common::project_schema(&self.schema, projection)?;
        let columns: Option<Vec<usize>> = self.stored_positions(projection).into_iter().collect();
        let columns = columns.ok_or_else(|| external(SqlError::planning("a shared subplan lacks a column")))?;
        let properties = unordered(schema, state.config().target_partitions());
        Ok(Arc::new(SharedScanExec { id: self.id(), columns, estimate: self.estimate(projection), properties }))
    }
}

#[derive(Debug)]
pub struct SharedScanExec {
    id: usize,
    columns: Vec<usize>,
    estimate: Estimate,
    properties: Arc<PlanProperties>,
}

impl SharedScanExec {
    pub fn estimated_rows(&self) -> f64 {
        self.estimate.rows
    }

    /// With the exact number of rows once they are computed.
    pub fn estimate(&self, leaves: &LeafContext) -> Estimate {
        let rows = leaves.shared.get(self.id).map_or(self.estimate.rows, |rows| rows.count as f64);
        Estimate { rows, ..self.estimate.clone() }
    }
}

impl DisplayAs for SharedScanExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SharedScanExec: {}", table_name(self.id))
    }
}

impl ExecutionPlan for SharedScanExec {
    fn name(&self) -> &str {
        "SharedScanExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        Vec::new()
    }

    fn apply_expressions(
        &self,
        _visit: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> DfResult<TreeNodeRecursion>,
    ) -> DfResult<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(self: Arc<Self>, _children: Vec<Arc<dyn ExecutionPlan>>) -> DfResult<Arc<dyn ExecutionPlan>> {
        Ok(self)
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> DfResult<SendableRecordBatchStream> {
        let rows = LeafContext::of(&context)?.shared.get(self.id)?;
        let (schema, columns) = (self.schema(), self.columns.clone());
        let batches =
            rows.read(partition, self.properties.output_partitioning().partition_count())?.map(move |batch| {
                let batch = batch?;
                let columns = columns.iter().map(|column| batch.column(*column).clone()).collect();
                let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
                Ok(RecordBatch::try_new_with_options(schema.clone(), columns, &options)?)
            });
        Ok(watch::stream(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches))))
    }
}
