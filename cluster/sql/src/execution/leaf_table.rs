//! A leaf as DataFusion sees it: a table, and the operator that reads it.

use crate::error::{SqlError, external};
use crate::execution::leaves::LeafContext;
use crate::plan::LeafQuery;
use crate::typing::conform;
use async_trait::async_trait;
use datafusion::arrow::array::{RecordBatch, RecordBatchOptions, new_null_array};
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::Result as DfResult;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::datasource::TableType;
use datafusion::error::DataFusionError;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::Expr;
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr};
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties};
use futures::{StreamExt, TryStreamExt, stream};
use shard_plan::memory::column_bytes;
use shard_plan::{Expr as Ir, LeafPlan, Output};
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

/// One leaf of a plan.
#[derive(Debug)]
pub struct LeafTable {
    pub query: Arc<LeafQuery>,
    schema: SchemaRef,
}

impl LeafTable {
    pub fn new(query: Arc<LeafQuery>, schema: SchemaRef) -> LeafTable {
        LeafTable { query, schema }
    }
}

#[async_trait]
impl TableProvider for LeafTable {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    async fn scan(
        &self,
        _state: &dyn Session,
        projection: Option<&Vec<usize>>,
        _filters: &[Expr],
        _limit: Option<usize>,
    ) -> DfResult<Arc<dyn ExecutionPlan>> {
        Ok(Arc::new(LeafExec::try_new(self.query.clone(), &self.schema, projection.cloned())?))
    }
}

/// Runs a leaf and its reduce, and yields the rows as they come.
#[derive(Debug)]
pub struct LeafExec {
    query: Arc<LeafQuery>,
    projection: Option<Vec<usize>>,
    full: SchemaRef,
    properties: Arc<PlanProperties>,
    /// Conditions that were found after planning.
    narrowed: Mutex<Vec<Ir>>,
}

impl LeafExec {
    fn try_new(query: Arc<LeafQuery>, full: &SchemaRef, projection: Option<Vec<usize>>) -> DfResult<LeafExec> {
        let schema = match &projection {
            Some(projection) => Arc::new(full.project(projection)?),
            None => full.clone(),
        };
        let properties = PlanProperties::new(
            EquivalenceProperties::new(schema),
            Partitioning::UnknownPartitioning(1),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        Ok(LeafExec {
            query,
            projection,
            full: full.clone(),
            properties: Arc::new(properties),
            narrowed: Mutex::default(),
        })
    }

    pub fn query(&self) -> &LeafQuery {
        &self.query
    }

    /// The table's column that is column `index` of the rows, so that a condition on it may as well be the leaf's.
    pub fn column(&self, index: usize) -> Option<Ir> {
        let (leaf, reduce) = (&self.query.leaf, &self.query.reduce);
        let index = self.projection.as_ref().map_or(Some(index), |kept| kept.get(index).copied())?;
        let Ir::Column { index, .. } = reduce.output.get(index)? else { return None };
        let column = match &leaf.output {
            Output::Rows { exprs, .. } => exprs.get(*index as usize)?,
            Output::Groups { keys, .. } => keys.get(*index as usize)?,
        };
        let whole = reduce.limit.is_none() && reduce.offset == 0;
        (whole && matches!(column, Ir::Column { ty, .. } if !ty.multi)).then(|| column.clone())
    }

    /// One more condition for a leaf that has not begun.
    pub fn narrow(&self, condition: Ir) {
        self.narrowed.lock().unwrap_or_else(PoisonError::into_inner).push(condition);
    }

    /// The leaf with all conditions.
    fn narrowed(&self) -> Arc<LeafQuery> {
        let mut conditions = std::mem::take(&mut *self.narrowed.lock().unwrap_or_else(PoisonError::into_inner));
        if conditions.is_empty() {
            return self.query.clone();
        }
        let LeafQuery { number, leaf, reduce, types } = self.query.as_ref();
        match leaf.filter.clone() {
            Some(Ir::And(parts)) => conditions.extend(parts),
            filter => conditions.extend(filter),
        }
        let leaf = LeafPlan { filter: Some(Ir::And(conditions)), ..leaf.as_ref().clone() };
        Arc::new(LeafQuery { number: *number, leaf: Arc::new(leaf), reduce: reduce.clone(), types: types.clone() })
    }
}

impl DisplayAs for LeafExec {
    fn fmt_as(&self, _t: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LeafExec: leaf_{} table={}", self.query.number, self.query.leaf.table)
    }
}

impl ExecutionPlan for LeafExec {
    fn name(&self) -> &str {
        "LeafExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        Vec::new()
    }

    fn apply_expressions(
        &self,
        _f: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> DfResult<TreeNodeRecursion>,
    ) -> DfResult<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(self: Arc<Self>, _children: Vec<Arc<dyn ExecutionPlan>>) -> DfResult<Arc<dyn ExecutionPlan>> {
        Ok(self)
    }

    fn reset_state(self: Arc<Self>) -> DfResult<Arc<dyn ExecutionPlan>> {
        Ok(Arc::new(LeafExec {
            query: self.query.clone(),
            projection: self.projection.clone(),
            full: self.full.clone(),
            properties: self.properties.clone(),
            narrowed: Mutex::default(),
        }))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> DfResult<SendableRecordBatchStream> {
        if partition != 0 {
            return Err(external(SqlError::execution(format!(
                "a leaf has one partition, not a partition {partition}"
            ))));
        }
        let leaves = LeafContext::of(&context)?;
        let (full, projection) = (self.full.clone(), self.projection.clone());
        let rows = context.session_config().batch_size().max(1);
        let (schema, types) = (self.schema(), self.query.clone());
        let parts = leaves.rows(self.narrowed()).map(move |part| {
            let (batch, mut memory) = part.map_err(external)?;
            let columns = batch.columns().iter().zip(&types.types).zip(full.fields()).map(|((column, ty), field)| {
                // A leaf returns an untyped NULL as a STRING.
                if field.data_type().is_null() {
                    Ok(new_null_array(field.data_type(), column.len()))
                } else {
                    conform(column, *ty)
                }
            });
            let columns = columns.collect::<Result<Vec<_>, _>>().map_err(external)?;
            let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
            let batch = RecordBatch::try_new_with_options(full.clone(), columns, &options)?;
            let batch = match &projection {
                Some(projection) => batch.project(projection)?,
                None => batch,
            };
            let slices = (0..batch.num_rows()).step_by(rows).map(move |start| {
                // Whoever takes it counts it from here on.
                let left = batch.slice(start, batch.num_rows() - start);
                let slice = left.slice(0, rows.min(left.num_rows()));
                memory
                    .resize(column_bytes(left.columns()).saturating_sub(column_bytes(slice.columns())))
                    .map_err(external)?;
                Ok(slice)
            });
            Ok::<_, DataFusionError>(stream::iter(slices))
        });
        let stream = parts.try_flatten().boxed();
        Ok(Box::pin(RecordBatchStreamAdapter::new(schema, stream)))
    }
}
