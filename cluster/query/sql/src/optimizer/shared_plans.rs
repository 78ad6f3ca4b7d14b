//! Subplans that are computed once and read several times: WITH queries, and the outer rows of correlated subqueries.
//!
//! Each reader is a scan of a [`SharedTable`]. Readers are optimized first, so that a definition computes only the columns and
//! rows that one of them needs.

use crate::analyzer::outer_references::{outer_columns, subquery_of};
use crate::checkpoint::checkpoint;
use crate::optimizer::cardinality::Estimator;
use crate::optimizer::eager::exact::may_fail;
use crate::optimizer::shared_nodes::{SharedTable, WithShared};
use crate::traverse::{Traverse, TraversePlan};
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{Column, Result as DfResult};
use datafusion::datasource::{TableProvider, provider_as_source};
use datafusion::logical_expr::utils::{conjunction, disjunction, split_conjunction};
use datafusion::logical_expr::{
    Case, Expr, Filter, LogicalPlan, LogicalPlanBuilder, Projection, SubqueryAlias, TableScan, TableScanBuilder, lit,
};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

/// A definition with more readers is computed without their filters.
const FILTERED_READERS_MAX: usize = 16;
const KEYS_SUFFIX: &str = "_keys";

#[derive(Default)]
pub struct SharedPlans {
    definitions: Vec<(Arc<SharedTable>, LogicalPlan)>,
}

impl SharedPlans {
    pub fn count(&self) -> usize {
        self.definitions.len()
    }

    pub fn definition_mut(&mut self, id: usize) -> &mut LogicalPlan {
        &mut self.definitions[id].1
    }

    /// Returns a reader with the columns of `plan`, which may be cloned. If it never is, the plan takes its place again.
    fn add(&mut self, plan: LogicalPlan) -> DfResult<LogicalPlan> {
        self.definitions.push((Arc::new(SharedTable::new(self.count(), plan.schema())), plan));
        self.last_reader("")
    }

    /// Returns the reader of the rows themselves, and one for their keys that needs only the rows which the first reads.
    pub fn add_outer_rows(&mut self, plan: LogicalPlan) -> DfResult<(LogicalPlan, LogicalPlan)> {
        Ok((self.add(plan)?, self.last_reader(KEYS_SUFFIX)?))
    }

    fn last_reader(&self, suffix: &str) -> DfResult<LogicalPlan> {
        let (table, plan) = &self.definitions[self.count() - 1];
        let scan = TableScanBuilder::new(table.name() + suffix, provider_as_source(table.clone())).build()?;
        let columns = scan.projected_schema.columns().into_iter().zip(plan.schema().columns());
        let columns = columns.map(|(stored, name)| Expr::Column(stored).alias_qualified(name.relation, name.name));
        Projection::try_new(columns.collect(), Arc::new(LogicalPlan::TableScan(scan))).map(LogicalPlan::Projection)
    }

    /// Shares the WITH queries with these names. DataFusion has copied each to wherever it is used.
    pub fn add_with_queries(&mut self, plan: LogicalPlan, names: &HashSet<String>) -> DfResult<LogicalPlan> {
        if names.is_empty() {
            return Ok(plan);
        }
        let mut readers: Vec<(SubqueryAlias, LogicalPlan)> = Vec::new();
        let rewritten = plan.rewrite_up(|node| {
            checkpoint();
            let LogicalPlan::SubqueryAlias(query) = &node else { return Ok(Transformed::no(node)) };
            if !is_shared(&node, names)? {
                return Ok(Transformed::no(node));
            }
            if let Some((_, reader)) = readers.iter().find(|(known, _)| known.alias == query.alias && known == query) {
                return Ok(Transformed::yes(reader.clone()));
            }
            let reader = self.add(node.clone())?;
            readers.push((query.clone(), reader.clone()));
            Ok(Transformed::yes(reader))
        })?;
        Ok(rewritten.data)
    }

    /// Applies `simplify` and then `finish` to the query and to each definition that has several readers.
    pub fn optimize(
        mut self,
        query: LogicalPlan,
        estimator: &Estimator<'_>,
        simplify: &dyn Fn(LogicalPlan) -> DfResult<LogicalPlan>,
        finish: &mut dyn FnMut(LogicalPlan) -> DfResult<LogicalPlan>,
    ) -> DfResult<LogicalPlan> {
        if self.definitions.is_empty() {
            return finish(simplify(query)?);
        }
        let (mut uses, mut order) = (vec![0; self.count()], Vec::new());
        self.count_uses(&query, &mut uses, &mut order)?;
        let query = simplify(self.inline_single_uses(query, &uses)?)?;
        let (mut readers, mut simplified) = (HashMap::<usize, Vec<TableScan>>::new(), Vec::new());
        for (id, scan) in scans(&query)? {
            readers.entry(id).or_default().push(scan);
        }
        for id in order.into_iter().rev() {
            let Some(own_readers) = readers.remove(&id) else { continue };
            let definition = std::mem::take(self.definition_mut(id));
            let definition = self.inline_single_uses(definition, &uses)?;
            let definition = simplify(narrow(definition, &self.definitions[id].0, &own_readers)?)?;
            for (id, scan) in scans(&definition)? {
                readers.entry(id).or_default().push(scan);
            }
            simplified.push((id, definition));
        }
        let mut definitions = Vec::new();
        for (id, definition) in simplified.into_iter().rev() {
            self.definitions[id].0.set_estimate(estimator.of(&definition));
            definitions.push((id, finish(definition)?));
        }
        WithShared::plan(definitions, finish(query)?).rewrite_up(ordered_filter).map(|plan| plan.data)
    }

    /// `order` gets each definition after those that it reads.
    fn count_uses(&self, plan: &LogicalPlan, uses: &mut [usize], order: &mut Vec<usize>) -> DfResult<()> {
        for (id, _) in scans(plan)? {
            uses[id] += 1;
            if uses[id] == 1 {
                self.count_uses(&self.definitions[id].1, uses, order)?;
                order.push(id);
            }
        }
        Ok(())
    }

    fn inline_single_uses(&mut self, plan: LogicalPlan, uses: &[usize]) -> DfResult<LogicalPlan> {
        let inlined = plan.rewrite_down(|mut node| {
            while let LogicalPlan::Projection(reader) = &node
                && let LogicalPlan::TableScan(scan) = reader.input.as_ref()
                && let Some(id) = SharedTable::read(scan, SharedTable::id).filter(|id| uses[*id] == 1)
            {
                node = std::mem::take(self.definition_mut(id));
            }
            Ok(Transformed::yes(node))
        })?;
        Ok(inlined.data)
    }
}

/// Whether the node is a WITH query that is computed once for several uses.
pub fn is_shared(node: &LogicalPlan, repeated: &HashSet<String>) -> DfResult<bool> {
    let is_repeated = matches!(node, LogicalPlan::SubqueryAlias(query) if repeated.contains(query.alias.table()));
    Ok(is_repeated && !is_plain_scan(node)? && outer_columns(node)?.is_empty())
}

/// Whether it only filters and projects tables. Scanning those again is cheaper than copying their rows to the broker.
fn is_plain_scan(plan: &LogicalPlan) -> DfResult<bool> {
    use LogicalPlan::{EmptyRelation, Filter, Projection, SubqueryAlias, TableScan, Union, Values};
    let is_plain = |node: &LogicalPlan| {
        matches!(
            node,
            TableScan(_) | Filter(_) | Projection(_) | SubqueryAlias(_) | Union(_) | Values(_) | EmptyRelation(_)
        )
    };
    Ok(!plan.exists(|node| Ok(!is_plain(node)))?
        && !plan.has_expression(|expr| expr.is_volatile_node() || subquery_of(expr).is_some())?)
}

fn scans(plan: &LogicalPlan) -> DfResult<Vec<(usize, TableScan)>> {
    let mut scans = Vec::new();
    plan.visit_nodes(|node| {
        checkpoint();
        if let LogicalPlan::TableScan(scan) = node {
            scans.extend(SharedTable::read(scan, |table| (table.id(), scan.clone())));
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(scans)
}

/// As in a scan of a table, a condition that can fail sees only the rows that pass the earlier ones.
fn ordered_filter(node: LogicalPlan) -> DfResult<Transformed<LogicalPlan>> {
    let LogicalPlan::Filter(Filter { predicate, input, .. }) = &node else { return Ok(Transformed::no(node)) };
    if !matches!(&**input, LogicalPlan::TableScan(scan) if SharedTable::read(scan, |_| ()).is_some()) {
        return Ok(Transformed::no(node));
    }
    let (fallible, safe): (Vec<_>, Vec<_>) = split_conjunction(predicate).into_iter().cloned().partition(may_fail);
    let Some((last, earlier)) = fallible.split_last() else { return Ok(Transformed::no(node)) };
    let rejects = conjunction(safe).into_iter().chain(earlier.iter().cloned());
    let rejects: Vec<_> = rejects.map(|condition| (condition.is_not_true().into(), lit(false).into())).collect();
    if rejects.is_empty() {
        return Ok(Transformed::no(node));
    }
    let predicate = Expr::Case(Case::new(None, rejects, Some(last.clone().into())));
    Filter::try_new(predicate, input.clone()).map(|filter| Transformed::yes(LogicalPlan::Filter(filter)))
}

/// Keeps the rows and columns that any reader needs.
fn narrow(mut definition: LogicalPlan, table: &SharedTable, readers: &[TableScan]) -> DfResult<LogicalPlan> {
    let (columns, stored) = (definition.schema().columns(), table.schema());
    let of_rows = || readers.iter().filter(|scan| !scan.table_name.table().ends_with(KEYS_SUFFIX));
    let limits: Option<Vec<usize>> = of_rows().map(|scan| scan.fetch.filter(|_| scan.filters.is_empty())).collect();
    if let Some(limit) = limits.and_then(|limits| limits.into_iter().max()) {
        definition = LogicalPlanBuilder::from(definition).limit(0, Some(limit))?.build()?;
    }
    let filters: Option<Vec<Expr>> = of_rows().map(|scan| conjunction(scan.filters.clone())).collect();
    if let Some(predicate) = filters.filter(|filters| filters.len() <= FILTERED_READERS_MAX).and_then(disjunction) {
        let predicate = predicate.transform_up(|expr| match expr {
            Expr::Column(Column { name, .. }) => Ok(Transformed::yes(columns[stored.index_of(&name)?].clone().into())),
            other => Ok(Transformed::no(other)),
        })?;
        definition = LogicalPlan::Filter(Filter::try_new(predicate.data, Arc::new(definition))?);
    }
    let read = |scan: &TableScan| scan.projection.clone().unwrap_or_else(|| (0..columns.len()).collect());
    let mut kept: BTreeSet<usize> = readers.iter().flat_map(read).collect();
    // A spill file cannot count rows without a column.
    if kept.is_empty() && !columns.is_empty() {
        kept.insert(0);
    }
    let exprs = kept.iter().map(|index| Expr::Column(columns[*index].clone())).collect();
    table.set_stored_columns(kept.into_iter().collect());
    Projection::try_new(exprs, Arc::new(definition)).map(LogicalPlan::Projection)
}
