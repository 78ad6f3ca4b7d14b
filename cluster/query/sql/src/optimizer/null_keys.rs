//! DataFusion's rule that adds `key IS NOT NULL` to the inputs of a join, except for keys that can fail. Pushed below
//! another join, their test would run on rows that it discards.

use crate::optimizer::eager::exact::may_fail_for_some_rows;
use datafusion::common::Result as DfResult;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::{Join, LogicalPlan, lit};
use datafusion::optimizer::filter_null_join_keys::FilterNullJoinKeys;
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};

#[derive(Debug, Default)]
pub struct NullKeys(FilterNullJoinKeys);

impl OptimizerRule for NullKeys {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> DfResult<Transformed<LogicalPlan>> {
        let LogicalPlan::Join(mut join) = plan else { return Ok(Transformed::no(plan)) };
        let on = join.on.clone();
        for (left, right) in &mut join.on {
            for (key, input) in [(left, &join.left), (right, &join.right)] {
                if may_fail_for_some_rows(key) && has_join(input) {
                    // A key that cannot be NULL gets no test.
                    *key = lit(true);
                }
            }
        }

        Ok(self.0.rewrite(LogicalPlan::Join(join), config)?.update_data(|plan| match plan {
            LogicalPlan::Join(join) => LogicalPlan::Join(Join { on, ..join }),
            _ => unreachable!("the rule keeps the join"),
        }))
    }
}

fn has_join(plan: &LogicalPlan) -> bool {
    matches!(plan, LogicalPlan::Join(_)) || plan.inputs().into_iter().any(has_join)
}
