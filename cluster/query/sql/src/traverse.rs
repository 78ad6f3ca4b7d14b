//! DataFusion's traversals of expressions and logical plans behind dynamic dispatch.
//!
//! DataFusion compiles a traversal once for each closure type, and one copy takes seconds to optimise. These methods erase
//! that type, so the crate holds one copy of each.

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::{Expr, LogicalPlan};

type Rewrite<'a, T> = &'a mut dyn FnMut(T) -> Result<Transformed<T>>;

/// The methods of [`TreeNode`] with the same names. Import it in place of that trait.
pub(crate) trait Traverse: TreeNode {
    fn transform_up(self, mut f: impl FnMut(Self) -> Result<Transformed<Self>>) -> Result<Transformed<Self>> {
        TreeNode::transform_up(self, &mut f as Rewrite<'_, Self>)
    }

    fn transform_down(self, mut f: impl FnMut(Self) -> Result<Transformed<Self>>) -> Result<Transformed<Self>> {
        TreeNode::transform_down(self, &mut f as Rewrite<'_, Self>)
    }

    fn map_children(self, mut f: impl FnMut(Self) -> Result<Transformed<Self>>) -> Result<Transformed<Self>> {
        TreeNode::map_children(self, &mut f as Rewrite<'_, Self>)
    }

    fn apply<'n>(&'n self, mut f: impl FnMut(&'n Self) -> Result<TreeNodeRecursion>) -> Result<TreeNodeRecursion> {
        TreeNode::apply(self, &mut f as &mut dyn FnMut(&'n Self) -> Result<TreeNodeRecursion>)
    }

    fn exists(&self, mut f: impl FnMut(&Self) -> Result<bool>) -> Result<bool> {
        TreeNode::exists(self, &mut f as &mut dyn FnMut(&Self) -> Result<bool>)
    }
}

impl Traverse for Expr {}
impl Traverse for LogicalPlan {}

/// The traversals that [`LogicalPlan`] has itself, under other names because its own methods take precedence.
pub(crate) trait TraversePlan: Sized {
    /// Rewrites every node, inputs first, including those of subqueries.
    fn rewrite_up(self, f: impl FnMut(Self) -> Result<Transformed<Self>>) -> Result<Transformed<Self>>;

    /// Rewrites every node, parents first, including those of subqueries.
    fn rewrite_down(self, f: impl FnMut(Self) -> Result<Transformed<Self>>) -> Result<Transformed<Self>>;

    /// Rewrites the root of each expression of this node.
    fn rewrite_expressions(self, f: impl FnMut(Expr) -> Result<Transformed<Expr>>) -> Result<Transformed<Self>>;

    /// Visits every node, parents first, including those of subqueries.
    fn visit_nodes(&self, f: impl FnMut(&Self) -> Result<TreeNodeRecursion>) -> Result<TreeNodeRecursion>;

    /// Whether any subexpression of any node matches, including those of subqueries.
    fn has_expression(&self, matches: impl Fn(&Expr) -> bool) -> Result<bool>;
}

impl TraversePlan for LogicalPlan {
    fn rewrite_up(self, mut f: impl FnMut(Self) -> Result<Transformed<Self>>) -> Result<Transformed<Self>> {
        self.transform_up_with_subqueries(&mut f as Rewrite<'_, Self>)
    }

    fn rewrite_down(self, mut f: impl FnMut(Self) -> Result<Transformed<Self>>) -> Result<Transformed<Self>> {
        self.transform_down_with_subqueries(&mut f as Rewrite<'_, Self>)
    }

    fn rewrite_expressions(self, mut f: impl FnMut(Expr) -> Result<Transformed<Expr>>) -> Result<Transformed<Self>> {
        self.map_expressions(&mut f as Rewrite<'_, Expr>)
    }

    fn visit_nodes(&self, mut f: impl FnMut(&Self) -> Result<TreeNodeRecursion>) -> Result<TreeNodeRecursion> {
        self.apply_with_subqueries(&mut f as &mut dyn FnMut(&Self) -> Result<TreeNodeRecursion>)
    }

    fn has_expression(&self, matches: impl Fn(&Expr) -> bool) -> Result<bool> {
        let stop_if = |found| if found { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue };
        let search = |root: &Expr| Traverse::exists(root, |e| Ok(matches(e))).map(stop_if);
        Ok(self.visit_nodes(|node| node.apply_expressions(search))? == TreeNodeRecursion::Stop)
    }
}
