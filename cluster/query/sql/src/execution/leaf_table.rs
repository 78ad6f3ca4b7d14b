//! A leaf as DataFusion sees it: a table, and the operator that reads it.

use crate::error::{SqlError, external};
use crate::execution::inline::{History, LEAF_ROWS_MAX};
use crate::execution::leaves::{LeafContext, only_reads};
use crate::execution::scan::Scan;
use crate::execution::shared_state::SharedState;
use crate::optimizer::estimate::{Estimate, UNKNOWN_ROWS};
use crate::plan::LeafQuery;
use crate::typing::conform;
use cluster_types::sync::lock;
use async_trait::async_trait;
use datafusion::arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions, new_null_array};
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
use futures::stream;
use shard_plan::eval::key_set::KeySet;
use shard_plan::memory::Reservation;
use shard_plan::top_per_key::TopPerKey;
use shard_plan::{Expr as Ir, LeafPlan, Output, Scalar, Type};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};

/// One leaf of a plan.
#[derive(Debug, Clone)]
pub struct LeafTable {
    pub query: Arc<LeafQuery>,
    schema: SchemaRef,
    estimate: Estimate,
    /// The size of the table that the estimate assumes.
    table_rows: f64,
    /// Only in the logical plan, because it holds operators.
    pub history: Option<Arc<History>>,
    /// The leaf as it has run, which keeps what the shards have prepared for it.
    variants: Arc<Mutex<Vec<(Variant, Arc<LeafQuery>)>>>,
}

/// Whether the run is inline, and the conditions of its runtime filters.
type Variant = (bool, Vec<Ir>);
const VARIANTS_MAX: usize = 8;

impl LeafTable {
    pub fn new(query: Arc<LeafQuery>, schema: SchemaRef) -> LeafTable {
        let estimate = Estimate::unknown(UNKNOWN_ROWS, schema.fields().len());
        LeafTable { query, schema, estimate, table_rows: UNKNOWN_ROWS, history: None, variants: Arc::default() }
    }

    pub fn estimated(self, estimate: Estimate, table_rows: f64) -> LeafTable {
        LeafTable { estimate, table_rows, ..self }
    }

    pub fn with_history(self, history: &Arc<History>) -> LeafTable {
        LeafTable { history: Some(history.clone()), ..self }
    }

    fn variant(&self, variant: Variant) -> Arc<LeafQuery> {
        if variant == (false, Vec::new()) {
            return self.query.clone();
        }
        let mut known = lock(&self.variants);
        if let Some((_, query)) = known.iter().find(|(known, _)| *known == variant) {
            return query.clone();
        }
        let LeafQuery { number, leaf, reduce, types } = &*self.query;
        let (mut leaf, (is_inline, mut conditions)) = (LeafPlan::clone(leaf), variant.clone());
        match leaf.filter.take() {
            Some(Ir::And(parts)) => conditions.extend(parts),
            filter => conditions.extend(filter),
        }
        leaf.filter = (!conditions.is_empty()).then_some(Ir::And(conditions));
        // One row more shows that they are too many.
        if let (Output::Rows { limit: limit @ None, .. }, true) = (&mut leaf.output, is_inline) {
            *limit = Some(LEAF_ROWS_MAX + 1);
        }
        let query = Arc::new(LeafQuery { number: *number, leaf: Arc::new(leaf), reduce: reduce.clone(), types: types.clone() });
        known.truncate(VARIANTS_MAX - 1);
        known.push((variant, query.clone()));
        query
    }

    /// The estimate for the table as large as it is now.
    pub fn estimate(&self, leaves: &LeafContext) -> Estimate {
        let (estimate, leaf) = (self.estimate.clone(), &self.query.leaf);
        match (leaves.table_rows(leaf), &leaf.output) {
            (rows @ 1.., Output::Rows { limit: None, .. }) => estimate.scaled(rows as f64 / self.table_rows),
            _ => estimate,
        }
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
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        _filters: &[Expr],
        _limit: Option<usize>,
    ) -> DfResult<Arc<dyn ExecutionPlan>> {
        // Several partitions would lose the order.
        let partitions = if self.query.reduce.order.is_empty() { state.config().target_partitions() } else { 1 };
        Ok(Arc::new(LeafExec::try_new(Arc::new(LeafTable { history: None, ..self.clone() }), projection.cloned(), partitions)?))
    }
}

/// A runtime filter: an output column must have one of these values.
#[derive(Debug, Clone)]
pub struct KeyFilter {
    pub column: usize,
    pub keys: Arc<[Scalar]>,
    /// Scans in this process find it by `keys`.
    pub _prepared: Option<Arc<KeySet>>,
    pub _memory: Arc<Reservation>,
}

/// Runs a leaf and its reduce, and yields the rows as they come, in whichever partition asks first.
#[derive(Debug)]
pub struct LeafExec {
    table: Arc<LeafTable>,
    projection: Option<Vec<usize>>,
    properties: Arc<PlanProperties>,
    filters: Mutex<Vec<KeyFilter>>,
    running: SharedState<Arc<(Scan, Vec<KeyFilter>)>>,
}

impl LeafExec {
    fn try_new(table: Arc<LeafTable>, projection: Option<Vec<usize>>, partitions: usize) -> DfResult<LeafExec> {
        let schema = match &projection {
            Some(projection) => Arc::new(table.schema.project(projection)?),
            None => table.schema.clone(),
        };
        let properties = PlanProperties::new(
            EquivalenceProperties::new(schema),
            Partitioning::UnknownPartitioning(partitions),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        let (filters, running) = Default::default();
        Ok(LeafExec { table, projection, properties: Arc::new(properties), filters, running })
    }

    pub fn query(&self) -> &LeafQuery {
        &self.table.query
    }

    fn filters(&self) -> MutexGuard<'_, Vec<KeyFilter>> {
        lock(&self.filters)
    }

    /// With the runtime filters so far.
    pub fn estimate(&self, leaves: &LeafContext) -> Estimate {
        let whole = self.table.estimate(leaves);
        let source = |index: usize| Some(self.projection.as_ref().map_or(index, |kept| kept[index]));
        let mut estimate = whole.projected((0..self.schema().fields().len()).map(source));
        for filter in self.filters().iter() {
            let column = &mut estimate.columns[filter.column];
            let keys = (filter.keys.len() as f64).max(1.0).min(column.distinct);
            estimate.rows *= keys / column.distinct;
            column.distinct = keys;
        }
        estimate
    }

    /// The table's column that is column `index` of the rows, so that a condition on it may as well be the leaf's.
    pub fn column(&self, index: usize) -> Option<Ir> {
        let (leaf, reduce) = (&self.query().leaf, &self.query().reduce);
        let index = self.projection.as_ref().map_or(Some(index), |kept| kept.get(index).copied())?;
        let Ir::Column { index, .. } = reduce.output.get(index)? else { return None };
        let column = match &leaf.output {
            Output::Rows { exprs, .. } => exprs.get(*index as usize)?,
            Output::Groups { keys, .. } => keys.get(*index as usize)?,
        };
        let whole = reduce.limit.is_none() && reduce.offset == 0;
        (whole && matches!(column, Ir::Column { ty, .. } if !ty.multi)).then(|| column.clone())
    }

    /// Which of the leaf's expressions is column `index`, if every row of the scan reaches this operator.
    pub fn output_position(&self, index: usize) -> Option<u32> {
        let reduce = &self.query().reduce;
        let index = self.projection.as_ref().map_or(Some(index), |kept| kept.get(index).copied())?;
        match reduce.output.get(index)? {
            Ir::Column { index, .. } if only_reads(reduce) => Some(*index),
            _ => None,
        }
    }

    pub fn in_partitions(&self, partitions: usize) -> DfResult<Arc<dyn ExecutionPlan>> {
        let partitions = if self.query().reduce.order.is_empty() { partitions } else { 1 };
        Ok(Arc::new(LeafExec::try_new(self.table.clone(), self.projection.clone(), partitions)?))
    }

    pub fn with_top_per_key(&self, top: TopPerKey) -> LeafExec {
        let LeafQuery { number, leaf, reduce, types } = self.query();
        let leaf = Arc::new(LeafPlan::clone(leaf).with_top_per_key(top));
        let query = Arc::new(LeafQuery { number: *number, leaf, reduce: reduce.clone(), types: types.clone() });
        let table = Arc::new(LeafTable { query, variants: Arc::default(), ..LeafTable::clone(&self.table) });
        let (filters, running) = Default::default();
        LeafExec { table, projection: self.projection.clone(), properties: self.properties.clone(), filters, running }
    }

    /// In all runtime filters so far.
    pub fn filter_keys(&self) -> usize {
        self.filters().iter().map(|filter| filter.keys.len()).sum()
    }

    /// For a leaf that has not begun, and a column that [`LeafExec::column`] knows.
    pub fn add_filter(&self, filter: KeyFilter) {
        self.filters().push(filter);
    }

    /// The scan with the runtime filters, whose keys are further parameters.
    fn start(&self, leaves: Arc<LeafContext>, partitions: usize) -> (Scan, Vec<KeyFilter>) {
        let filters = std::mem::take(&mut *self.filters());
        let (mut params, mut conditions) = (leaves.params.to_vec(), Vec::new());
        for (column, keys) in filters.iter().filter_map(|filter| Some((self.column(filter.column)?, &filter.keys))) {
            let list = Box::new(Ir::Param { index: params.len() as u32, ty: Type::multi(column.ty().data) });
            params.push(Scalar::List(column.ty().data, keys.clone()));
            conditions.push(Ir::In { expr: Box::new(column), list, negated: false });
        }
        let query = self.table.variant((leaves.is_inline, conditions));
        (Scan::new(leaves, query, params.into(), partitions), filters)
    }
}

/// The leaf's columns as a batch of its table.
fn batch_of(table: &LeafTable, columns: &[ArrayRef]) -> DfResult<RecordBatch> {
    let options = RecordBatchOptions::new().with_row_count(columns.first().map(|column| column.len()));
    let columns = columns.iter().zip(&table.query.types).zip(table.schema.fields()).map(|((column, ty), field)| {
        // A leaf returns an untyped NULL as a STRING.
        if field.data_type().is_null() { Ok(new_null_array(field.data_type(), column.len())) } else { conform(column, *ty) }
    });
    let columns = columns.collect::<Result<Vec<_>, _>>().map_err(external)?;
    Ok(RecordBatch::try_new_with_options(table.schema.clone(), columns, &options)?)
}

impl DisplayAs for LeafExec {
    fn fmt_as(&self, _t: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LeafExec: leaf_{} table={}", self.query().number, self.query().leaf.table)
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
            table: self.table.clone(),
            projection: self.projection.clone(),
            properties: self.properties.clone(),
            filters: Mutex::default(),
            running: SharedState::default(),
        }))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> DfResult<SendableRecordBatchStream> {
        let partitions = self.properties.output_partitioning().partition_count();
        if partition >= partitions {
            return Err(external(SqlError::execution(format!("a leaf has no partition {partition}"))));
        }
        let leaves = LeafContext::of(&context)?;
        let running = self.running.get(partition, partitions, || Arc::new(self.start(leaves, partitions)));
        let rows = context.session_config().batch_size().max(1);
        let state = (running, self.table.clone(), self.projection.clone());
        let batches = stream::try_unfold(state, move |(running, table, projection)| async move {
            let Some(columns) = running.0.next(rows).await.map_err(external)? else { return Ok::<_, DataFusionError>(None) };
            let batch = batch_of(&table, &columns)?;
            let batch = match &projection {
                Some(projection) => batch.project(projection)?,
                None => batch,
            };
            Ok(Some((batch, (running, table, projection))))
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches)))
    }
}
