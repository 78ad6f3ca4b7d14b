//! Operators that only the stages of a distributed plan have.

use super::Node;
use crate::error::{Result, SqlError, external};
use crate::execution::execute::{LeafRunner, Portion};
use crate::execution::leaves::LeafContext;
use crate::functions::watch;
use crate::plan::LeafQuery;
use crate::stats::LeafStats;
use crate::typing::conform;
use cluster_types::sync::lock;
use datafusion::arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions, UInt32Array, new_null_array};
use datafusion::arrow::compute::take_record_batch;
use datafusion::arrow::datatypes::{Field, Schema, SchemaRef};
use datafusion::common::Result as DfResult;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::DataFusionError;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr};
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::metrics::{BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use shard_plan::memory::{Reservation, column_bytes};
use shard_plan::reduce::ReduceInput;
use shard_plan::reduce_exec::Reducer;
use shard_plan::{Registry, Type};
use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex};

type Batches = BoxStream<'static, DfResult<RecordBatch>>;

#[derive(Debug, Clone)]
pub(super) enum Operation {
    /// The keys and aggregate states of a grouped leaf, over this server's segments.
    ScanStates(Arc<LeafQuery>),
    /// Merges such states into the leaf's rows. The input must have all states of each of its groups.
    MergeStates(Arc<LeafQuery>),
    /// Prepares batches for a broadcast, which charges each slice for its whole buffer and takes a panic for the end.
    Copy,
}

/// What [`Operation::ScanStates`] finds in its session.
pub(super) struct StateScans {
    pub runner: Arc<dyn LeafRunner>,
    pub stats: Mutex<LeafStats>,
}

#[derive(Debug)]
pub(super) struct OperationExec {
    pub operation: Operation,
    inputs: Vec<Node>,
    properties: Arc<PlanProperties>,
    metrics: ExecutionPlanMetricsSet,
}

impl OperationExec {
    pub fn node(operation: Operation, inputs: Vec<Node>, schema: SchemaRef) -> Node {
        let (columns, one) = (EquivalenceProperties::new(schema), Partitioning::UnknownPartitioning(1));
        let properties = Arc::new(PlanProperties::new(columns, one, EmissionType::Incremental, Boundedness::Bounded));
        Arc::new(OperationExec { operation, inputs, properties, metrics: ExecutionPlanMetricsSet::new() })
    }

    fn input(&self, context: &Arc<TaskContext>) -> DfResult<SendableRecordBatchStream> {
        let input = self.inputs.first().ok_or_else(|| external(SqlError::planning("an operator has no input")))?;
        input.execute(0, context.clone())
    }
}

/// The schema of [`Operation::ScanStates`]: the keys, then the state columns of each aggregate.
pub(super) fn state_schema(query: &LeafQuery, registry: &Registry) -> Result<SchemaRef> {
    let ReduceInput::Groups { keys, aggregates } = &query.reduce.input else {
        return Err(SqlError::planning("a leaf without groups has no states"));
    };
    let mut fields: Vec<_> =
        keys.iter().enumerate().map(|(at, ty)| Field::new(format!("key_{at}"), ty.arrow(), true)).collect();
    for call in aggregates {
        let missing = || SqlError::planning(format!("function {} is missing", call.function));
        let args: Vec<Type> = call.args.iter().map(shard_plan::Expr::ty).collect();
        for state in registry.aggregate(&call.function).ok_or_else(missing)?.resolve(&args, &call.params)?.state {
            fields.push(Field::new(format!("state_{}", fields.len()), state.data_type().clone(), true));
        }
    }
    Ok(Arc::new(Schema::new(fields)))
}

fn scan_states(query: Arc<LeafQuery>, schema: SchemaRef, context: &TaskContext) -> DfResult<Batches> {
    let scans = context.session_config().get_extension::<StateScans>();
    let scans = scans.ok_or_else(|| external(SqlError::execution("a scan was run outside of a session")))?;
    let (leaves, rows) = (LeafContext::of(context)?, context.session_config().batch_size());
    let portions = scans.runner.portions(&query.leaf);
    let scan = move |at| {
        let (scans, leaves, query, schema) = (scans.clone(), leaves.clone(), query.clone(), schema.clone());
        async move {
            let answer =
                scans.runner.run(query.leaf.clone(), leaves.params.clone(), Portion { at, of: portions }).await;
            let answer = answer.map_err(external)?;
            lock(&scans.stats).merge(&answer.stats);
            let named = |batch: RecordBatch| RecordBatch::try_new(schema.clone(), batch.columns().to_vec());
            let batches = answer.batches.into_iter().filter(|batch| batch.num_rows() > 0).map(named);
            sliced(batches.collect::<Result<_, _>>()?, rows, &leaves)
        }
    };
    Ok(stream::iter(0..portions).then(scan).try_flatten().boxed())
}

async fn merge_states(
    query: Arc<LeafQuery>,
    mut states: SendableRecordBatchStream,
    schema: SchemaRef,
    context: Arc<TaskContext>,
) -> DfResult<Batches> {
    let leaves = LeafContext::of(&context)?;
    let reducer =
        Reducer::with_budget(&query.reduce, &leaves.context.registry, &leaves.params, leaves.budget().clone());
    let mut reducer = reducer.map_err(external)?;
    reducer.name_columns(&query.leaf.columns.iter().map(|column| column.name.clone()).collect());
    while let Some(batch) = states.try_next().await? {
        watch::check().map_err(external)?;
        reducer.push(batch).map_err(external)?;
    }
    let groups = reducer.finish().map_err(external)?;
    let typed = |((column, ty), field): ((&ArrayRef, &Type), &Arc<Field>)| match field.data_type().is_null() {
        true => Ok(new_null_array(field.data_type(), column.len())),
        false => conform(column, *ty).map_err(external),
    };
    let columns = groups.columns().iter().zip(&query.types).zip(schema.fields()).map(typed);
    let columns = columns.collect::<DfResult<Vec<_>>>()?;
    let options = RecordBatchOptions::new().with_row_count(Some(groups.num_rows()));
    let groups = RecordBatch::try_new_with_options(schema, columns, &options)?;
    sliced(vec![groups], context.session_config().batch_size(), &leaves)
}

/// Slices of at most `rows` rows. The batches are charged to the query until the last slice is taken.
fn sliced(batches: Vec<RecordBatch>, rows: usize, leaves: &LeafContext) -> DfResult<Batches> {
    let mut memory = Reservation::new(leaves.budget().clone());
    memory.resize(column_bytes(batches.iter().flat_map(RecordBatch::columns))).map_err(external)?;
    let slices = batches.into_iter().flat_map(move |batch| {
        let _charged = &memory;
        (0..batch.num_rows()).step_by(rows).map(move |start| Ok(batch.slice(start, rows.min(batch.num_rows() - start))))
    });
    Ok(stream::iter(slices).boxed())
}

fn copy(input: SendableRecordBatchStream) -> Batches {
    let panicked = |_| Err(external(SqlError::execution("the input of a broadcast panicked")));
    let copied = input.map(|batch| match batch? {
        batch if batch.num_columns() == 0 => Ok::<_, DataFusionError>(batch),
        batch => Ok(take_record_batch(&batch, &UInt32Array::from_iter_values(0..batch.num_rows() as u32))?),
    });
    AssertUnwindSafe(copied).catch_unwind().map(move |batch| batch.unwrap_or_else(panicked)).boxed()
}

impl DisplayAs for OperationExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.operation {
            Operation::ScanStates(query) | Operation::MergeStates(query) => {
                write!(f, "{}: leaf_{} table={}", self.name(), query.number, query.leaf.table)
            }
            Operation::Copy => f.write_str(self.name()),
        }
    }
}

impl ExecutionPlan for OperationExec {
    fn name(&self) -> &str {
        match self.operation {
            Operation::ScanStates(_) => "ScanStatesExec",
            Operation::MergeStates(_) => "MergeStatesExec",
            Operation::Copy => "CopyExec",
        }
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Node> {
        self.inputs.iter().collect()
    }

    fn apply_expressions(
        &self,
        _visit: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> DfResult<TreeNodeRecursion>,
    ) -> DfResult<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(self: Arc<Self>, inputs: Vec<Node>) -> DfResult<Node> {
        Ok(OperationExec::node(self.operation.clone(), inputs, self.schema()))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> DfResult<SendableRecordBatchStream> {
        let batches = match self.operation.clone() {
            Operation::ScanStates(query) => scan_states(query, self.schema(), &context)?,
            Operation::MergeStates(query) => {
                stream::once(merge_states(query, self.input(&context)?, self.schema(), context)).try_flatten().boxed()
            }
            Operation::Copy => copy(self.input(&context)?),
        };
        let metrics = BaselineMetrics::new(&self.metrics, partition);
        let counted = batches.inspect_ok(move |batch| metrics.record_output(batch.num_rows()));
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), counted)))
    }
}
