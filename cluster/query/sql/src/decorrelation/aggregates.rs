//! Correlated aggregations. One that has a row without any input needs an outer join to get that row for every outer row.

use super::build::{columns_of, if_else, join, named, project, renamed, unsupported};
use super::dependent_join::{Binding, Decorrelated, DependentJoin};
use datafusion::common::{Column, DFSchema, JoinType, Result as DfResult};
use datafusion::logical_expr::utils::{grouping_set_to_exprlist, powerset};
use datafusion::logical_expr::{Aggregate, Expr, GroupingSet, LogicalPlan, cast, lit};
use datafusion::scalar::ScalarValue;

/// The groups of an aggregation, for a left join.
pub struct Groups {
    pub plan: LogicalPlan,
    pub conditions: Vec<Expr>,
    /// The aggregation's columns after that join.
    pub values: Vec<Expr>,
}

impl DependentJoin<'_> {
    pub fn aggregate(&self, node: &Aggregate) -> DfResult<Decorrelated> {
        match grouping_sets(node)?.iter().filter(|set| set.is_empty()).count() {
            0 => self.grouped(node),
            1 => {
                let Groups { plan, conditions, values } = self.groups_or_empty(node)?;
                let on = conditions.into_iter().map(|c| self.over_domain(c)).collect::<DfResult<_>>()?;
                let plan = join(self.domain()?, plan, JoinType::Left, on)?;
                self.project(Decorrelated { plan, binding: Binding::Domain }, renamed(values, node.schema.columns()))
            }
            _ => Err(unsupported("more than one empty grouping set")),
        }
    }

    /// For an aggregation with one empty grouping set. An outer row without a partner gets that set's row for no input.
    pub fn groups_or_empty(&self, node: &Aggregate) -> DfResult<Groups> {
        let matched = self.names.next("matched");
        let (mut outputs, mut values) = (vec![named(lit(true), matched.clone())], Vec::new());
        for (column, empty) in node.schema.columns().into_iter().zip(row_for_no_input(node)?) {
            let name = self.names.next("value");
            outputs.push(named(Expr::Column(column), name.clone()));
            let (value, is_missing) = (Expr::Column(name), Expr::Column(matched.clone()).is_null());
            values.push(if empty.is_null() { value } else { if_else(is_missing, lit(empty), value) });
        }
        let (plan, conditions) = self.join_input(self.grouped(node)?, outputs)?;
        Ok(Groups { plan, conditions, values })
    }

    /// The aggregation of each partition that has rows.
    fn grouped(&self, node: &Aggregate) -> DfResult<Decorrelated> {
        if node.aggr_expr.iter().any(|call| call.contains_outer() && !call.any_column_refs()) {
            // In SQL such a call aggregates the rows of the outer query.
            return Err(unsupported("an aggregate function that reads only outer columns"));
        }
        let rows = self.prepare(self.push_down(&node.input)?, node.group_expr.iter().chain(&node.aggr_expr))?;
        let (rows, partition) = self.partition(rows, columns_of(&node.input))?;
        let mut sets = Vec::new();
        for set in grouping_sets(node)? {
            sets.push([partition.clone(), self.outputs_over_domain(&set)?].concat());
        }
        let calls = self.outputs_over_domain(&node.aggr_expr)?;
        if !has_grouping_sets(node) {
            let groups = Aggregate::try_new(rows.plan.into(), sets.concat(), calls)?;
            return Ok(Decorrelated { plan: LogicalPlan::Aggregate(groups), ..rows });
        }
        let keys = vec![Expr::GroupingSet(GroupingSet::GroupingSets(sets))];
        let groups = LogicalPlan::Aggregate(Aggregate::try_new(rows.plan.into(), keys, calls)?);
        Ok(Decorrelated { plan: with_original_grouping_id(groups, node)?, ..rows })
    }
}

fn has_grouping_sets(node: &Aggregate) -> bool {
    matches!(node.group_expr[..], [Expr::GroupingSet(_)])
}

/// The keys of each set. A plain GROUP BY is one set.
fn grouping_sets(node: &Aggregate) -> DfResult<Vec<Vec<Expr>>> {
    let [Expr::GroupingSet(sets)] = &node.group_expr[..] else { return Ok(vec![node.group_expr.clone()]) };
    Ok(match sets {
        GroupingSet::Rollup(keys) => (0..=keys.len()).rev().map(|count| keys[..count].to_vec()).collect(),
        GroupingSet::Cube(keys) => {
            // The set of all keys comes first, because the order in which keys first appear numbers the bits of GROUPING().
            let subsets = powerset(keys)?.into_iter().rev();
            subsets.map(|set| set.into_iter().cloned().collect()).collect()
        }
        GroupingSet::GroupingSets(sets) => sets.clone(),
    })
}

/// The bits of the grouping id that stand for the query's own keys.
fn key_bits(node: &Aggregate) -> DfResult<u64> {
    let keys = grouping_set_to_exprlist(&node.group_expr)?.len();
    Ok(u32::try_from(keys).ok().and_then(|keys| 1_u64.checked_shl(keys)).map_or(u64::MAX, |bit| bit - 1))
}

/// The partition's columns add high bits to the grouping id, and may widen its type.
fn with_original_grouping_id(groups: LogicalPlan, original: &Aggregate) -> DfResult<LogicalPlan> {
    let id = Column::from_name(Aggregate::INTERNAL_GROUPING_ID);
    let type_in =
        |schema: &DFSchema| schema.field_with_unqualified_name(&id.name).map(|field| field.data_type().clone());
    let mask = ScalarValue::from(key_bits(original)?).cast_to(&type_in(groups.schema())?)?;
    let narrowed = named(cast(Expr::Column(id.clone()) & lit(mask), type_in(&original.schema)?), id.clone());
    let columns = columns_of(&groups).into_iter();
    let columns = columns.map(|column| if column.try_as_col() == Some(&id) { narrowed.clone() } else { column });
    project(groups.clone(), columns.collect())
}

/// NULL keys, the grouping id of the empty set, and what each function returns for no rows.
fn row_for_no_input(node: &Aggregate) -> DfResult<Vec<ScalarValue>> {
    let fields = node.schema.fields();
    let (keys, results) = fields.split_at(fields.len() - node.aggr_expr.len());
    let mut row = vec![ScalarValue::Null; keys.len()];
    if let (Some(id), Some(field)) = (row.last_mut(), keys.last()) {
        *id = ScalarValue::from(key_bits(node)?).cast_to(field.data_type())?;
    }
    for (call, field) in node.aggr_expr.iter().zip(results) {
        let Expr::AggregateFunction(call) = call.clone().unalias_nested().data else {
            return Err(unsupported("this aggregate function"));
        };
        row.push(call.func.default_value(field.data_type())?);
    }
    Ok(row)
}
