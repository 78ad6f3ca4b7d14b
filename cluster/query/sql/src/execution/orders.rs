//! Operators that say nothing of orders.
//!
//! Where a filter equates `y` with `f(x)`, DataFusion takes the two for one: it sorts by `y` alone for a window ordered by `f(x), y`,
//! forgets later why that was enough, and never comes to an end of `y = f(y)`. Its own last check then refuses the plan. A sort by one
//! key more costs little, so it is not told.
//!
//! A constant key of GROUPING SETS is NULL in the rows of those sets that are without it, but DataFusion takes it for a constant still
//! and does not sort by it. So it is not told that either.

use crate::functions::watch;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::{FieldRef, Schema};
use datafusion::common::Result as DfResult;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::logical_expr::ColumnarValue;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::{AggregateExec, PhysicalGroupBy};
use datafusion::physical_plan::filter::{FilterExec, FilterExecBuilder};
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// Hides the conditions of filters and the keys of grouping sets from whoever looks for equalities; to be run before DataFusion looks
/// at orders.
#[derive(Debug)]
pub struct HideEqualities;

impl PhysicalOptimizerRule for HideEqualities {
    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, _config: &ConfigOptions) -> DfResult<Arc<dyn ExecutionPlan>> {
        plan.transform_up(|node| {
            let plain: Arc<dyn ExecutionPlan> = if let Some(filter) = node.downcast_ref::<FilterExec>() {
                let condition = watch::expression(filter.predicate());
                Arc::new(FilterExecBuilder::from(filter).with_predicate(condition).build()?)
            } else if let Some(groups) = node.downcast_ref::<AggregateExec>()
                && groups.group_expr().has_grouping_set()
            {
                Arc::new(with_plain_keys(groups)?)
            } else {
                return Ok(Transformed::no(node));
            };
            Ok(Transformed::yes(plain))
        })
        .map(|t| t.data)
    }

    fn name(&self) -> &str {
        "hide_equalities"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

fn with_plain_keys(groups: &AggregateExec) -> DfResult<AggregateExec> {
    let sets = groups.group_expr();
    let plain = |(key, name): &(Arc<dyn PhysicalExpr>, String)| {
        (Arc::new(PlainKey { key: key.clone() }) as Arc<dyn PhysicalExpr>, name.clone())
    };
    let keys = sets.expr().iter().map(plain).collect();
    let sets = PhysicalGroupBy::new(keys, sets.null_expr().to_vec(), sets.groups().to_vec(), true);
    let (aggregates, filters) = (groups.aggr_expr().to_vec(), groups.filter_expr().to_vec());
    let (input, schema) = (groups.input().clone(), groups.input_schema());
    let made = AggregateExec::try_new(*groups.mode(), sets, aggregates, filters, input, schema)?;
    Ok(made.with_limit_options(groups.limit_options()))
}

/// A key that nobody looks into, so that nobody finds it constant.
#[derive(Debug, Eq)]
struct PlainKey {
    key: Arc<dyn PhysicalExpr>,
}

impl PartialEq for PlainKey {
    fn eq(&self, other: &Self) -> bool {
        self.key.as_ref() == other.key.as_ref()
    }
}

impl Hash for PlainKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.key.hash(state);
    }
}

impl fmt::Display for PlainKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.key.fmt(f)
    }
}

impl PhysicalExpr for PlainKey {
    fn evaluate(&self, batch: &RecordBatch) -> DfResult<ColumnarValue> {
        self.key.evaluate(batch)
    }

    fn return_field(&self, schema: &Schema) -> DfResult<FieldRef> {
        self.key.return_field(schema)
    }

    fn children(&self) -> Vec<&Arc<dyn PhysicalExpr>> {
        Vec::new()
    }

    fn with_new_children(self: Arc<Self>, _children: Vec<Arc<dyn PhysicalExpr>>) -> DfResult<Arc<dyn PhysicalExpr>> {
        Ok(self)
    }

    fn fmt_sql(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.key.fmt_sql(f)
    }
}
