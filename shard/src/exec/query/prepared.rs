//! What a plan is to the shards before they look at data. It follows from the plan alone, unless a parameter is part of its output, and
//! stays with the plan: for a small query this would be much of the work.

use crate::error::Result;
use crate::exec::column::decimals::DecimalExpr;
use crate::exec::column::dictionary_pages;
use crate::exec::query::output::BoundOutput;
use crate::exec::query::request::LeafRequest;
use crate::memory;
use arrow_array::{ArrayRef, RecordBatch, RecordBatchOptions};
use arrow_schema::{Field, Schema};
use shard_plan::{ColumnRef, Error as PlanError, Expr, Output, Registry};
use std::sync::{Arc, OnceLock};

/// What a cached plan may keep of compiled patterns and constants, as a fraction of the node's memory.
const KEPT_FRACTION: u64 = 8192;

#[derive(Debug)]
pub(crate) struct Prepared {
    pub output: BoundOutput,
    /// For each value of an output of rows, its form on scaled integers; empty if none has one.
    pub decimals: Vec<Option<DecimalExpr>>,
    /// The plan's columns.
    pub references: Vec<Arc<ColumnRef>>,
    pub names: Vec<String>,
    /// Those that the output reads, ascending.
    pub columns: Arc<[usize]>,
    /// Of an order's first key; without an order as `columns`.
    pub first: Arc<[usize]>,
    /// See [`dictionary_pages::read_as_a_whole`].
    pub whole: Arc<[bool]>,
    /// Of answers with states and with finished values.
    schemas: [OnceLock<Arc<Schema>>; 2],
}

impl Prepared {
    pub fn of(request: &LeafRequest, registry: &Registry) -> Result<Arc<Prepared>> {
        let plan = &request.plan;
        if let Some(known) = plan.made.get() {
            return Ok(known);
        }
        // It may outlive the query, so it counts only while it is built.
        let budget = request.budget_part();
        let _charge = memory::charge(Some(budget.clone()));
        let made = Arc::new(Prepared::new(request, registry)?);
        if !has_parameters(&plan.output) && budget.own_bytes() <= memory::MemoryPool::global().limit() / KEPT_FRACTION {
            plan.made.keep(made.clone());
        }
        Ok(made)
    }

    fn new(request: &LeafRequest, registry: &Registry) -> Result<Prepared> {
        let plan = &request.plan;
        let output = BoundOutput::bind(plan, registry, &request.params)?;
        let columns: Arc<[usize]> = columns(expressions(&plan.output)).into();
        let first = match &plan.output {
            Output::Rows { exprs, order, .. } => order.first().map(|key| &exprs[key.index as usize]),
            Output::Groups { .. } => None,
        };
        let compile = |expr: &Expr| matches!(expr, Expr::Call { .. }).then(|| DecimalExpr::compile(expr, registry, &request.params))?;
        let decimals: Vec<_> =
            if let Output::Rows { exprs, .. } = &plan.output { exprs.iter().map(compile).collect() } else { Vec::new() };
        Ok(Prepared {
            output,
            decimals: if decimals.iter().any(Option::is_some) { decimals } else { Vec::new() },
            references: plan.columns.iter().cloned().map(Arc::new).collect(),
            names: plan.columns.iter().map(|column| column.name.clone()).collect(),
            first: first.map_or_else(|| columns.clone(), |key| self::columns([key]).into()),
            columns,
            whole: dictionary_pages::read_as_a_whole(plan).into(),
            schemas: Default::default(),
        })
    }

    /// Columns as a batch of the answer.
    pub fn batch(&self, columns: Vec<ArrayRef>, rows: usize) -> Result<RecordBatch> {
        self.batch_of(&self.schemas[0], |index| self.output.column_name(index), columns, rows)
    }

    /// Keys and finished values as a batch of the answer.
    pub fn finished_batch(&self, columns: Vec<ArrayRef>, rows: usize) -> Result<RecordBatch> {
        self.batch_of(&self.schemas[1], |index| format!("value{index}"), columns, rows)
    }

    fn batch_of(
        &self,
        known: &OnceLock<Arc<Schema>>,
        name: impl Fn(usize) -> String,
        columns: Vec<ArrayRef>,
        rows: usize,
    ) -> Result<RecordBatch> {
        let fits = |schema: &&Arc<Schema>| {
            let types = schema.fields().iter().map(|field| field.data_type());
            types.eq(columns.iter().map(|column| column.data_type()))
        };
        let schema = match known.get().filter(fits) {
            Some(schema) => schema.clone(),
            None => {
                let _uncharged = memory::charge(None);
                let field = |(i, column): (usize, &ArrayRef)| Field::new(name(i), column.data_type().clone(), true);
                let schema = Arc::new(Schema::new(columns.iter().enumerate().map(field).collect::<Vec<_>>()));
                let _ = known.set(schema.clone());
                schema
            }
        };
        RecordBatch::try_new_with_options(schema, columns, &RecordBatchOptions::new().with_row_count(Some(rows)))
            .map_err(|e| PlanError::Plan(format!("the answer's columns do not fit together: {e}")).into())
    }
}

pub(super) fn expressions(output: &Output) -> Vec<&Expr> {
    match output {
        Output::Rows { exprs, .. } => exprs.iter().collect(),
        Output::Groups { keys, aggregates, .. } => {
            keys.iter().chain(aggregates.iter().flat_map(|a| a.args.iter().chain(&a.filter))).collect()
        }
    }
}

fn columns<'e>(exprs: impl IntoIterator<Item = &'e Expr>) -> Vec<usize> {
    let mut found: Vec<usize> = exprs.into_iter().flat_map(|e| e.columns()).map(|column| column as usize).collect();
    found.sort_unstable();
    found.dedup();
    found
}

fn has_parameters(output: &Output) -> bool {
    let mut found = false;
    expressions(output).iter().for_each(|e| e.walk(&mut |e| found |= matches!(e, Expr::Param { .. })));
    found
}
