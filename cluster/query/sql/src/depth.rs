//! Depth limits for plans. Planning, execution and `Drop` all recurse, and a flat statement can have a deep plan: joins
//! and CTEs that read each other form chains, and merging projections nests their expressions.

use crate::checkpoint::checkpoint;
use crate::error::Result;
use crate::plan::{Body, Plan};
use cluster_statement::nesting::too_deep;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator};
use shard_plan::{LeafPlan, Output, ReducePlan};

/// Deepest syntax tree, before and after rewriting.
pub const MAX_SYNTAX_DEPTH: usize = 4096;
/// Longest chain of tables and queries that build on each other.
pub const MAX_RELATION_DEPTH: usize = 2048;
/// Deepest expression that is sent to a shard.
pub const MAX_LEAF_DEPTH: usize = shard_plan::wire::MAX_DEPTH;
/// Deepest logical plan, counting the operators and their expressions along a path.
const MAX_PLAN_DEPTH: usize = 8192;
/// Most ANDs along a path of a plan for DataFusion's optimizer, which rebuilds them as one left-deep tree.
const MAX_CONJUNCTS: usize = 16_384;

/// Checks a plan before it is analyzed.
pub fn check_logical(plan: &LogicalPlan) -> Result<()> {
    let weight = |node: &LogicalPlan| {
        let mut deepest = 1;
        each_expr(node, |_, depth| deepest = deepest.max(depth));
        deepest
    };
    if has_heavier_path(plan, MAX_PLAN_DEPTH, &weight) {
        return Err(too_deep("the operators and expressions of the plan are", MAX_PLAN_DEPTH));
    }
    Ok(())
}

/// Checks a plan before it is optimized.
pub fn check_conjuncts(plan: &LogicalPlan) -> Result<()> {
    let weight = |node: &LogicalPlan| {
        let mut count = 0;
        each_expr(node, |expr, _| {
            count += usize::from(matches!(expr, Expr::BinaryExpr(BinaryExpr { op: Operator::And, .. })))
        });
        count
    };
    if has_heavier_path(plan, MAX_CONJUNCTS, &weight) {
        return Err(too_deep("the AND conditions of a multi-stage query are", MAX_CONJUNCTS));
    }
    Ok(())
}

/// Whether the weights on a path through inputs and subqueries add up to more than `limit`.
fn has_heavier_path(node: &LogicalPlan, limit: usize, weight: &dyn Fn(&LogicalPlan) -> usize) -> bool {
    let Some(left) = limit.checked_sub(weight(node)) else { return true };
    let in_subquery = node.apply_subqueries(|subquery| {
        Ok(if has_heavier_path(subquery, left, weight) { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    });
    matches!(in_subquery, Ok(TreeNodeRecursion::Stop))
        || node.inputs().into_iter().any(|input| has_heavier_path(input, left, weight))
}

/// Visits every subexpression of one operator with its depth.
fn each_expr(node: &LogicalPlan, mut visit: impl FnMut(&Expr, usize)) {
    // The closures never fail.
    let _ = node.apply_expressions(|root| {
        let mut pending = vec![(root, 1)];
        while let Some((expr, depth)) = pending.pop() {
            checkpoint();
            visit(expr, depth);
            expr.apply_children(|child| {
                pending.push((child, depth + 1));
                Ok(TreeNodeRecursion::Continue)
            })?;
        }
        Ok(TreeNodeRecursion::Continue)
    });
}

/// Checks the leaf and reduce plans, which run on threads with small stacks.
pub fn check_leaves(plan: &Plan) -> Result<()> {
    match &plan.body {
        Body::Leaf { leaf, reduce } => check_leaf(leaf, reduce)?,
        Body::Above { leaves, .. } => leaves.iter().try_for_each(|query| check_leaf(&query.leaf, &query.reduce))?,
    }
    plan.first.iter().try_for_each(|first| check_leaf(&first.leaf, &first.reduce))?;
    plan.joined.as_deref().map_or(Ok(()), check_leaves)
}

fn check_leaf(leaf: &LeafPlan, reduce: &ReducePlan) -> Result<()> {
    let mut level: Vec<_> = leaf.filter.iter().chain(&reduce.having).chain(&reduce.output).collect();
    match &leaf.output {
        Output::Rows { exprs, .. } => level.extend(exprs),
        Output::Groups { keys, aggregates, .. } => {
            level.extend(keys);
            level.extend(aggregates.iter().flat_map(|call| call.args.iter().chain(&call.filter)));
        }
    }
    for _ in 0..MAX_LEAF_DEPTH {
        level = level.into_iter().flat_map(shard_plan::Expr::children).collect();
        if level.is_empty() {
            return Ok(());
        }
    }
    Err(too_deep("with its subqueries inlined, an expression is", MAX_LEAF_DEPTH))
}
