//! Estimates the output of a logical plan from the catalog's column statistics.

use crate::analyzer::provider::RawTable;
use crate::catalog::{ColumnSummary, TableCatalog, TableInfo};
use crate::checkpoint::{checkpoint, copy};
use crate::optimizer::estimate::{ColumnEstimate, DEFAULT_SELECTIVITY, DEPTH_MAX, Estimate, UNKNOWN_ROWS};
use crate::optimizer::optimize::prune_columns;
use crate::optimizer::selectivity::Selectivity;
use crate::optimizer::shared_nodes::SharedTable;
use crate::pushdown::convert::Converter;
use crate::pushdown::extract::LISTED;
use crate::traverse::Traverse;
use crate::typing::type_of;
use datafusion::arrow::datatypes::FieldRef;
use datafusion::common::DFSchema;
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{Expr, FetchType, LogicalPlan, TableScan};
use shard_plan::{Expr as Ir, Registry, Scalar, Type};
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// Statistics may come from other nodes. A statement is planned without those that take longer in all.
const FETCH_TIME_MAX: Duration = Duration::from_millis(250);
/// An IN list of up to so many values costs less than starting a join.
const SHORT_LIST: f64 = 32_768.0;
/// A longer one is joined if it has more values than this for each outer row.
const VALUES_PER_OUTER_ROW: f64 = 2.0;

pub struct Estimator<'a> {
    catalog: &'a dyn TableCatalog,
    registry: &'a Registry,
    params: &'a [Scalar],
    known: RefCell<HashMap<(String, String), Option<ColumnSummary>>>,
    fetch_time: Cell<Duration>,
}

impl<'a> Estimator<'a> {
    pub fn new(catalog: &'a dyn TableCatalog, registry: &'a Registry, params: &'a [Scalar]) -> Estimator<'a> {
        Estimator { catalog, registry, params, known: RefCell::default(), fetch_time: Cell::default() }
    }

    pub fn of(&self, plan: &LogicalPlan) -> Estimate {
        self.at_depth(plan, 0)
    }

    /// Whether a subquery of the single-table `query` is better joined than run first as an IN list.
    ///
    /// A list that turns out too long has been computed for nothing. And a join filters a large subquery by the keys of few outer rows.
    pub fn prefers_join(&self, query: &LogicalPlan, subquery: &LogicalPlan) -> bool {
        // Statistics are fetched for each column of a scan.
        let pruned = |plan| prune_columns(copy(plan));
        let Ok(subquery) = pruned(subquery) else { return false };
        let values = self.of(&subquery).grouped([Some(0)], 1).rows;
        let has_few_rows =
            || pruned(query).is_ok_and(|query| self.before_subqueries(&query).rows * VALUES_PER_OUTER_ROW < values);
        values > 2.0 * LISTED as f64 || (values > SHORT_LIST && has_few_rows())
    }

    /// The rows that pass the lowest filter of a single-table plan, without its conditions on subqueries.
    fn before_subqueries(&self, mut plan: &LogicalPlan) -> Estimate {
        let mut lowest = None;
        while let [input] = plan.inputs()[..] {
            if let LogicalPlan::Filter(filter) = plan {
                lowest = Some(filter);
            }
            plan = input;
        }
        let Some(filter) = lowest else { return self.of(plan) };
        let input = self.of(&filter.input);
        let is_subquery = |e: &Expr| Ok(matches!(e, Expr::Exists(_) | Expr::InSubquery(_) | Expr::ScalarSubquery(_)));
        let plain =
            split_conjunction(&filter.predicate).into_iter().filter(|e| matches!(e.exists(is_subquery), Ok(false)));
        let share = conjunction(plain.cloned()).map_or(1.0, |e| self.selectivity(&e, filter.input.schema(), &input));
        input.scaled(share)
    }

    /// The rows that estimates assume for a table.
    pub fn table_rows(&self, table: &str) -> f64 {
        let known = self.known.borrow();
        let summary = known.iter().find_map(|((name, _), summary)| summary.filter(|_| name == table));
        summary.map_or(UNKNOWN_ROWS, |summary| summary.rows.max(1) as f64)
    }

    /// The share of `input`, whose columns are `schema`, that passes.
    pub fn selectivity(&self, predicate: &Expr, schema: &DFSchema, input: &Estimate) -> f64 {
        let column = |(index, field): (u32, &FieldRef)| {
            let ty = type_of(field).ok().flatten().unwrap_or(Type::STRING);
            Ir::Column { index, ty }
        };
        let outputs: Vec<Ir> = (0..).zip(schema.fields()).map(column).collect();
        let predicate = Converter { schema, outputs: &outputs, params: None }.convert(predicate);
        let share = predicate
            .map(|predicate| Selectivity { input, registry: self.registry, params: self.params }.of(&predicate));
        // Statistics are old, and the next parameters are others: nothing is taken to be empty.
        share.unwrap_or(DEFAULT_SELECTIVITY).max(input.rows.max(1.0).recip())
    }

    fn at_depth(&self, plan: &LogicalPlan, depth: usize) -> Estimate {
        checkpoint();
        let width = plan.schema().fields().len();
        if depth > DEPTH_MAX {
            return Estimate::unknown(UNKNOWN_ROWS, width);
        }
        let below = |input: &LogicalPlan| self.at_depth(input, depth + 1);
        match plan {
            LogicalPlan::TableScan(scan) => self.scan(scan),
            LogicalPlan::SubqueryAlias(alias) => below(&alias.input),
            LogicalPlan::Sort(sort) => below(&sort.input).limited(sort.fetch),
            LogicalPlan::Limit(limit) => match limit.get_fetch_type() {
                Ok(FetchType::Literal(fetch)) => below(&limit.input).limited(fetch),
                _ => below(&limit.input),
            },
            LogicalPlan::Filter(filter) => {
                let input = below(&filter.input);
                let share = self.selectivity(&filter.predicate, filter.input.schema(), &input);
                input.scaled(share)
            }
            LogicalPlan::Projection(projection) => {
                below(&projection.input).projected(projection.expr.iter().map(|e| source(e, projection.input.schema())))
            }
            LogicalPlan::Aggregate(aggregate) => {
                let keys = aggregate.group_expr.iter().map(|key| source(key, aggregate.input.schema()));
                let groups = below(&aggregate.input).grouped(keys, width);
                // A computed key usually puts several values in one bucket.
                let is_computed = aggregate.group_expr.iter().any(|key| !matches!(key, Expr::Column(_)));
                if is_computed { groups.scaled(DEFAULT_SELECTIVITY) } else { groups }
            }
            LogicalPlan::Window(window) => below(&window.input).projected((0..width).map(Some)),
            LogicalPlan::Join(join) => {
                let (left, right) = (below(&join.left), below(&join.right));
                let key = |(l, r): &(Expr, Expr)| {
                    [left.column(source(l, join.left.schema())), right.column(source(r, join.right.schema()))]
                };
                let keys: Vec<_> = join.on.iter().map(key).collect();
                let share = if join.filter.is_some() { DEFAULT_SELECTIVITY } else { 1.0 };
                left.joined(&right, join.join_type, &keys, share)
            }
            LogicalPlan::Values(values) => Estimate::unknown(values.values.len() as f64, width),
            _ => {
                Estimate::unknown(plan.inputs().into_iter().map(|input| below(input).rows).sum::<f64>().max(1.0), width)
            }
        }
    }

    fn scan(&self, scan: &TableScan) -> Estimate {
        let fields = scan.projected_schema.fields();
        let Some(RawTable { info, .. }) = scan.source.downcast_ref::<RawTable>() else {
            let shared = SharedTable::read(scan, |table| table.estimate(scan.projection.as_ref()));
            return shared.unwrap_or_else(|| Estimate::unknown(UNKNOWN_ROWS, fields.len()));
        };
        let summaries: Vec<_> = fields.iter().map(|field| self.summary(info, field.name())).collect();
        let any =
            summaries.iter().flatten().next().copied().or_else(|| self.summary(info, &info.columns.first()?.name));
        let rows = any.map_or(UNKNOWN_ROWS, |summary| summary.rows.max(1) as f64);
        let column = |summary: Option<ColumnSummary>| match summary {
            Some(ColumnSummary { distinct, range, .. }) => {
                let range = range.map(|(min, max)| (min as f64, max as f64));
                ColumnEstimate { distinct: distinct.max(1) as f64, table_rows: rows, range }
            }
            None => ColumnEstimate::unique(rows),
        };
        Estimate { rows, columns: summaries.into_iter().map(column).collect() }.limited(scan.fetch)
    }

    fn summary(&self, table: &TableInfo, column: &str) -> Option<ColumnSummary> {
        *self.known.borrow_mut().entry((table.name.clone(), column.to_owned())).or_insert_with(|| {
            if self.fetch_time.get() > FETCH_TIME_MAX {
                return None;
            }
            let start = Instant::now();
            let summary = self.catalog.column_summary(&table.name, column);
            self.fetch_time.set(self.fetch_time.get() + start.elapsed());
            summary
        })
    }
}

/// The only column that an expression reads. The expression has at most as many distinct values.
pub fn source(expr: &Expr, schema: &DFSchema) -> Option<usize> {
    let columns = expr.column_refs();
    let only = columns.iter().next().filter(|_| columns.len() == 1)?;
    schema.maybe_index_of_column(only)
}
