//! sqlparser's expression visitors behind dynamic dispatch.
//!
//! sqlparser compiles its traversal of several hundred node types once for each closure type. These functions erase that
//! type, so the crate holds one copy of each traversal.

use datafusion::sql::sqlparser::ast::{self, Expr, TableFactor, Visit, VisitMut};
use std::ops::ControlFlow;

/// Calls `visitor` on every expression under `node`, parents first, until it breaks.
pub(crate) fn visit_expressions(
    node: &impl Visit,
    mut visitor: impl FnMut(&Expr) -> ControlFlow<()>,
) -> ControlFlow<()> {
    ast::visit_expressions(node, &mut visitor as &mut dyn FnMut(&Expr) -> ControlFlow<()>)
}

/// Calls `visitor` on every expression under `node`, children first, until it breaks.
pub(crate) fn visit_expressions_mut(
    node: &mut impl VisitMut,
    mut visitor: impl FnMut(&mut Expr) -> ControlFlow<()>,
) -> ControlFlow<()> {
    ast::visit_expressions_mut(node, &mut visitor as &mut dyn FnMut(&mut Expr) -> ControlFlow<()>)
}

/// Whether an expression under `node` matches, apart from those of nested queries.
pub(crate) fn has_outside_subqueries(node: &impl Visit, matches: &dyn Fn(&Expr) -> bool) -> bool {
    struct Search<'a> {
        depth: usize,
        matches: &'a dyn Fn(&Expr) -> bool,
    }

    impl ast::Visitor for Search<'_> {
        type Break = ();

        fn pre_visit_query(&mut self, _query: &ast::Query) -> ControlFlow<()> {
            self.depth += 1;
            ControlFlow::Continue(())
        }

        fn post_visit_query(&mut self, _query: &ast::Query) -> ControlFlow<()> {
            self.depth -= 1;
            ControlFlow::Continue(())
        }

        fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
            if self.depth == 0 && (self.matches)(expr) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        }
    }

    node.visit(&mut Search { depth: 0, matches }).is_break()
}

/// The names that qualify the columns of all tables and derived tables under `node`.
pub(crate) fn relation_names(node: &impl Visit) -> Vec<String> {
    struct Names(Vec<String>);

    impl ast::Visitor for Names {
        type Break = ();

        fn pre_visit_table_factor(&mut self, relation: &TableFactor) -> ControlFlow<()> {
            let name = match relation {
                TableFactor::Table { alias: Some(alias), .. } | TableFactor::Derived { alias: Some(alias), .. } => {
                    Some(&alias.name)
                }
                TableFactor::Table { name, .. } => name.0.last().and_then(ast::ObjectNamePart::as_ident),
                _ => None,
            };
            self.0.extend(name.map(|name| name.value.clone()));
            ControlFlow::Continue(())
        }
    }

    let mut names = Names(Vec::new());
    let _ = node.visit(&mut names);
    names.0
}
