//! Subplans that each server computes from its own copy of a dimension table, such as the input of `lookUp`.
//!
//! All servers must arrive at the same rows, so only deterministic operators qualify.

use super::Node;
use super::codec::Codec;
use super::placement::{row_by_row, with_inputs};
use crate::execution::leaf_table::LeafExec;
use crate::execution::window;
use crate::plan::LeafQuery;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::execution::TaskContext;
use datafusion::physical_expr_common::physical_expr::is_volatile;
use datafusion::physical_plan::sorts::sort::SortExec;
use shard_plan::{Expr, Output};

pub(super) struct ReplicatedInputs<'a> {
    pub tables: &'a [String],
    pub codec: &'a Codec,
    pub context: &'a TaskContext,
}

impl ReplicatedInputs<'_> {
    /// The form of `node` for a server. `None` if it must be computed in one place.
    pub fn plan(&self, node: &Node) -> Option<Node> {
        if let Some(leaf) = node.downcast_ref::<LeafExec>() {
            let query = leaf.query();
            let is_whole = query.types.len() == node.schema().fields().len();
            return (is_whole && self.qualifies(query) && self.codec.supports(node, self.context))
                .then(|| node.clone());
        }
        let [input] = node.children()[..] else { return None };
        let input = self.plan(input)?;
        if window::is_top_n(node) {
            return Some(input);
        }
        let portable = window::plain_rank(node).or_else(|| {
            Some(window::unpacked(node)).filter(|plain| plain.is::<SortExec>() || row_by_row(plain).is_some())
        })?;
        let search = node.apply_expressions(&mut |expr| {
            Ok(if is_volatile(expr) { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
        });
        let is_deterministic = node.fetch().is_none() && !matches!(search, Ok(TreeNodeRecursion::Stop) | Err(_));
        (is_deterministic && self.codec.supports(&portable, self.context))
            .then(|| with_inputs(&portable, vec![input]).ok())?
    }

    fn qualifies(&self, LeafQuery { leaf, reduce, .. }: &LeafQuery) -> bool {
        let Output::Rows { exprs, limit: None, .. } = &leaf.output else { return false };
        let mut is_deterministic = true;
        for expr in exprs.iter().chain(&leaf.filter).chain(&reduce.output).chain(&reduce.having) {
            expr.walk(&mut |part| {
                if let Expr::Call { function, .. } = part {
                    is_deterministic &= self.codec.registry.scalar(function).is_some_and(|of| of.flags().deterministic);
                }
            });
        }
        let is_plain = reduce.order.is_empty() && reduce.limit.is_none() && reduce.offset == 0;
        self.tables.contains(&leaf.table) && is_plain && is_deterministic
    }
}
