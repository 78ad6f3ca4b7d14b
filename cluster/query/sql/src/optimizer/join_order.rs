//! Orders inner joins by estimated cardinality.
//!
//! A tree of inner joins is taken apart into its inputs and conditions. The two parts whose join has the fewest rows are then
//! joined until one is left: L. Fegaras, "A New Heuristic for Optimizing Large Queries", DEXA 1998. Equal keys form equivalence
//! classes, so `a.k = b.k AND b.k = c.k` lets `a` join `c` first.

use crate::checkpoint::checkpoint;
use crate::optimizer::cardinality::{Estimator, source};
use crate::optimizer::eager::exact::{may_fail, may_fail_without_overflow};
use crate::optimizer::estimate::{ColumnEstimate, DEFAULT_SELECTIVITY, Estimate, key_selectivity};
use crate::optimizer::optimize::prune_columns;
use crate::traverse::TraversePlan;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{JoinConstraint, JoinType, NullEquality, Result as DfResult};
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{Expr, Join, LogicalPlan, Projection};
use std::collections::HashSet;
use std::sync::Arc;

/// A set of inputs, one bit each.
type Inputs = u64;
/// A larger tree keeps the order in which it was written.
const INPUTS_MAX: usize = Inputs::BITS as usize;

pub fn ordered(plan: LogicalPlan, estimator: &Estimator<'_>) -> DfResult<LogicalPlan> {
    let plan = order_trees(plan, estimator)?;
    if !plan.transformed {
        return Ok(plan.data);
    }
    // The new joins pass on all of their columns.
    prune_columns(plan.data)
}

fn order_trees(plan: LogicalPlan, estimator: &Estimator<'_>) -> DfResult<Transformed<LogicalPlan>> {
    plan.rewrite_down(|node| {
        let Some(mut graph) = Graph::of(&node) else { return Ok(Transformed::no(node)) };
        for input in &mut graph.inputs {
            *input = order_trees(input.clone(), estimator)?.data;
        }
        let columns = node.schema().columns().into_iter().map(Expr::Column).collect();
        let plan = Projection::try_new(columns, Arc::new(graph.join(estimator)?))?;
        Ok(Transformed::new(LogicalPlan::Projection(plan), true, TreeNodeRecursion::Jump))
    })
}

/// An expression over one input that is equal to the others of its class.
struct Key {
    input: usize,
    expr: Expr,
}

#[derive(Default)]
struct Graph {
    inputs: Vec<LogicalPlan>,
    classes: Vec<Vec<Key>>,
    /// Other conditions, with the inputs that they read.
    filters: Vec<(Inputs, Expr)>,
}

/// The join of some inputs.
struct Part {
    inputs: Inputs,
    plan: LogicalPlan,
    rows: f64,
}

fn as_inner(plan: &LogicalPlan) -> Option<&Join> {
    match plan {
        LogicalPlan::Join(join) => {
            let is_plain = join.join_type == JoinType::Inner && join.null_equality == NullEquality::NullEqualsNothing;
            is_plain.then_some(join)
        }
        LogicalPlan::Projection(projection) if projection.expr.iter().all(|e| matches!(e, Expr::Column(_))) => {
            as_inner(&projection.input)
        }
        _ => None,
    }
}

impl Graph {
    /// `None` unless the plan joins three or more inputs in an order that cannot show in its result.
    fn of(plan: &LogicalPlan) -> Option<Graph> {
        let root = as_inner(plan).filter(|_| matches!(plan, LogicalPlan::Join(_)))?;
        let (mut inputs, mut joins, mut next) = (Vec::new(), vec![root], 0);
        while let Some(&join) = joins.get(next).filter(|_| joins.len() < INPUTS_MAX) {
            for side in [&join.left, &join.right] {
                match as_inner(side) {
                    Some(join) => joins.push(join),
                    None => inputs.push(side.as_ref()),
                }
            }
            next += 1;
        }
        if next < joins.len() || inputs.len() < 3 || !has_distinct_columns(&inputs) {
            return None;
        }
        let mut graph = Graph { inputs: inputs.into_iter().cloned().collect(), ..Graph::default() };
        let has_lower_filters = joins[1..].iter().any(|join| join.filter.is_some());
        for (position, join) in joins.into_iter().enumerate() {
            for (left, right) in &join.on {
                graph.equate(graph.key(left, &join.left)?, graph.key(right, &join.right)?);
            }
            for filter in join.filter.iter().flat_map(split_conjunction) {
                let mut read = graph.read_by(filter)?;
                if may_fail(filter) {
                    if position > 0 || has_lower_filters {
                        return None;
                    }
                    // On the last join it meets no more rows than as written.
                    read = Inputs::MAX >> (INPUTS_MAX - graph.inputs.len());
                }
                graph.filters.push((read, filter.clone()));
            }
        }
        Some(graph)
    }

    /// `None` for a condition that must not meet other rows than it does now. Callers check for integer overflow.
    fn read_by(&self, expr: &Expr) -> Option<Inputs> {
        if may_fail_without_overflow(expr) || expr.is_volatile() || expr.contains_outer() {
            return None;
        }
        expr.column_refs().into_iter().try_fold(0, |inputs: Inputs, column| {
            Some(inputs | (1 << self.inputs.iter().position(|input| input.schema().has_column(column))?))
        })
    }

    /// `side` is the join input that it is computed from as written.
    fn key(&self, expr: &Expr, side: &LogicalPlan) -> Option<Key> {
        // A key such as `a.k + 1` may move only if no join has discarded any of its rows.
        if as_inner(side).is_some() && may_fail(expr) {
            return None;
        }
        let inputs = self.read_by(expr).filter(|inputs| inputs.is_power_of_two())?;
        Some(Key { input: inputs.trailing_zeros() as usize, expr: expr.clone() })
    }

    fn equate(&mut self, left: Key, right: Key) {
        let mut merged: Vec<Key> = Vec::new();
        for key in [left, right] {
            let has_key = |class: &Vec<Key>| class.iter().any(|known| known.expr == key.expr);
            match self.classes.iter().position(has_key) {
                Some(class) => merged.extend(self.classes.remove(class)),
                None if has_key(&merged) => {}
                None => merged.push(key),
            }
        }
        self.classes.push(merged);
    }

    fn join(&self, estimator: &Estimator<'_>) -> DfResult<LogicalPlan> {
        let estimates: Vec<Estimate> = self.inputs.iter().map(|input| estimator.of(input)).collect();
        let column = |key: &Key| estimates[key.input].column(source(&key.expr, self.inputs[key.input].schema()));
        let classes: Vec<Vec<_>> =
            self.classes.iter().map(|class| class.iter().map(|key| (key.input, column(key))).collect()).collect();
        let inputs = self.inputs.iter().zip(&estimates).enumerate();
        let mut parts: Vec<Part> = inputs
            .map(|(n, (plan, estimate))| Part { inputs: 1 << n, plan: plan.clone(), rows: estimate.rows })
            .collect();
        loop {
            checkpoint();
            let pairs = (0..parts.len()).flat_map(|second| (0..second).map(move |first| (first, second)));
            let costs =
                pairs.map(|(first, second)| (self.cost(&classes, &parts[first], &parts[second]), first, second));
            let best = costs.min_by(|(a, ..), (b, ..)| a.0.cmp(&b.0).then(a.1.total_cmp(&b.1)));
            let Some(((_, rows), first, second)) = best else { return Ok(parts.swap_remove(0).plan) };
            let (second, first) = (parts.remove(second), parts.remove(first));
            // DataFusion holds the left side in memory.
            let (left, right) = if first.rows <= second.rows { (first, second) } else { (second, first) };
            parts.push(self.joined(left, right, rows)?);
        }
    }

    /// Whether the join has no key, and its rows.
    fn cost(&self, classes: &[Vec<(usize, ColumnEstimate)>], left: &Part, right: &Part) -> (bool, f64) {
        let key = |class: &[(usize, ColumnEstimate)], part: &Part| {
            let columns = class.iter().filter(|(input, _)| part.has(*input)).map(|(_, column)| *column);
            columns.reduce(|a, b| ColumnEstimate {
                distinct: a.distinct.min(b.distinct),
                table_rows: a.table_rows.max(b.table_rows),
                range: None,
            })
        };
        let keys: Vec<_> = classes.iter().filter_map(|class| Some([key(class, left)?, key(class, right)?])).collect();
        let share: f64 = self.filters_between(left, right).map(|_| DEFAULT_SELECTIVITY).product();
        (keys.is_empty(), (left.rows * right.rows * key_selectivity(&keys) * share).max(1.0))
    }

    /// The conditions that can be evaluated on the join of two parts, and were not on either.
    fn filters_between(&self, left: &Part, right: &Part) -> impl Iterator<Item = &Expr> {
        let sides = [left.inputs, right.inputs];
        let is_done = move |read: Inputs| sides.iter().any(|side| read & !side == 0 && !side.is_power_of_two());
        let due = self.filters.iter().filter(move |(read, _)| read & !(sides[0] | sides[1]) == 0 && !is_done(*read));
        due.map(|(_, filter)| filter)
    }

    fn joined(&self, left: Part, right: Part, rows: f64) -> DfResult<Part> {
        let mut on = Vec::new();
        for class in &self.classes {
            let (ours, theirs) = (left.keys_to_compare(class), right.keys_to_compare(class));
            if let ([first, others @ ..], [partner, ..]) = (&ours[..], &theirs[..]) {
                on.extend(theirs.iter().map(|key| (first.expr.clone(), key.expr.clone())));
                on.extend(others.iter().map(|key| (key.expr.clone(), partner.expr.clone())));
            }
        }
        let filter = conjunction(self.filters_between(&left, &right).cloned());
        let (constraint, nulls) = (JoinConstraint::On, NullEquality::NullEqualsNothing);
        let (inputs, left, right) = (left.inputs | right.inputs, Arc::new(left.plan), Arc::new(right.plan));
        let join = Join::try_new(left, right, on, filter, JoinType::Inner, constraint, nulls, false)?;
        Ok(Part { inputs, plan: LogicalPlan::Join(join), rows })
    }
}

impl Part {
    fn has(&self, input: usize) -> bool {
        self.inputs & (1 << input) != 0
    }

    /// The part's keys of a class. Keys of several inputs have been joined and are equal, so one stands for all.
    fn keys_to_compare<'k>(&self, class: &'k [Key]) -> Vec<&'k Key> {
        let mut keys: Vec<&Key> = class.iter().filter(|key| self.has(key.input)).collect();
        if keys.iter().any(|key| key.input != keys[0].input) {
            // A runtime filter can reach a scan through a plain column.
            keys.sort_by_key(|key| !matches!(key.expr, Expr::Column(_)));
            keys.truncate(1);
        }
        keys
    }
}

/// A projection between two joins may have hidden a column whose name another input has.
fn has_distinct_columns(inputs: &[&LogicalPlan]) -> bool {
    let columns = || inputs.iter().flat_map(|input| input.schema().iter());
    let unqualified: HashSet<_> = columns().filter(|(table, _)| table.is_none()).map(|(_, f)| f.name()).collect();
    let mut seen = HashSet::new();
    columns().all(|(table, field)| {
        seen.insert((table, field.name())) && (table.is_none() || !unqualified.contains(field.name()))
    })
}
