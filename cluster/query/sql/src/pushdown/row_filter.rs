//! Adds a user's row filters to finished leaf plans, where no rewrite can move or drop them.

use crate::error::{Result, SqlError};
use crate::pushdown::convert::{map_columns, map_leaves};
use cluster_types::ErrorCode;
use shard_plan::leaf::ColumnRef;
use shard_plan::search::for_each_predicate;
use shard_plan::{Expr as Ir, LeafPlan, Output, Scalar};

/// These describe all rows of a segment.
const SEGMENT_STATISTICS: [&str; 3] = ["$totalDocs", "$startTime", "$endTime"];
/// With constant arguments these fail for all rows or for none, and they need their index.
const INDEX_FUNCTIONS: [&str; 2] = ["textmatch", "jsonmatch"];

/// A condition on one table. It has its own columns, so the null handling of a query does not change it.
#[derive(Debug)]
pub struct RowPredicate {
    table: String,
    columns: Vec<ColumnRef>,
    condition: Ir,
}

impl RowPredicate {
    /// Takes the filter of a leaf.
    pub fn new(table: &str, leaf: &LeafPlan, params: &[Scalar]) -> Option<RowPredicate> {
        if selects_neighbours(leaf) {
            return None;
        }
        let mut bind = |part: &Ir| match part {
            Ir::Param { index, ty } => {
                let value = params.get(*index as usize)?;
                Some(Ir::Literal(if value.is_null() { Scalar::Null(*ty) } else { value.clone() }))
            }
            other => Some(other.clone()),
        };
        let condition = match &leaf.filter {
            Some(filter) => map_leaves(filter, &mut bind)?,
            None => Ir::Literal(Scalar::Boolean(true)),
        };
        Some(RowPredicate { table: table.to_owned(), columns: leaf.columns.clone(), condition })
    }

    fn bind_to(&self, leaf: &mut LeafPlan) -> Option<Ir> {
        map_columns(&self.condition, &mut |index, ty| {
            let column = self.columns.get(index as usize)?;
            let index = leaf.columns.iter().position(|other| other == column).unwrap_or_else(|| {
                leaf.columns.push(column.clone());
                leaf.columns.len() - 1
            });
            Some(Ir::Column { index: index as u32, ty })
        })
    }
}

/// Restricts a leaf to the rows that pass all predicates of its table.
///
/// The terms of a filter have no order, and an error shows the value that caused it. So each term that can fail is
/// guarded by the predicates. With `feeds_join` the outputs are too, because runtime filters are made of them.
pub fn restrict(leaf: &mut LeafPlan, predicates: &[RowPredicate], feeds_join: bool) -> Result<()> {
    let own: Vec<_> = predicates.iter().filter(|predicate| predicate.table == leaf.table).collect();
    if own.is_empty() {
        return Ok(());
    }
    if let Some(column) = leaf.columns.iter().find(|column| SEGMENT_STATISTICS.contains(&&*column.name)) {
        let message =
            format!("permission denied for `{}`, because table `{}` has a row filter", column.name, leaf.table);
        return Err(SqlError::new(ErrorCode::AccessDenied, message));
    }
    if selects_neighbours(leaf) {
        let message = format!(
            "permission denied for VECTOR_SIMILARITY, because table `{}` has a row filter and the nearest rows may be \
             hidden; use ORDER BY a distance such as cosineDistance(column, vector) with LIMIT, or VECTOR_SIMILARITY_RADIUS",
            leaf.table
        );
        return Err(SqlError::new(ErrorCode::AccessDenied, message));
    }
    let mut terms = Vec::new();
    for predicate in own {
        let bound = predicate.bind_to(leaf).ok_or_else(|| SqlError::planning("a row filter lacks a column"))?;
        split_terms(bound, &mut terms);
    }
    let visible = conjunction(terms.clone());
    let first_own = terms.len();
    if let Some(filter) = leaf.filter.take() {
        split_terms(filter, &mut terms);
    }
    for term in &mut terms[first_own..] {
        guard(term, &visible);
    }
    leaf.filter = Some(conjunction(terms));
    let (Output::Rows { exprs: outputs, .. } | Output::Groups { keys: outputs, .. }) = &mut leaf.output;
    for output in outputs.iter_mut().filter(|output| feeds_join && !output.ty().multi) {
        guard(output, &visible);
    }
    Ok(())
}

/// Servers choose the nearest among all rows of a segment, so whether a row matches depends on the others.
fn selects_neighbours(leaf: &LeafPlan) -> bool {
    let mut found = false;
    for_each_predicate(leaf, &mut |predicate| {
        predicate
            .walk(&mut |part| found |= matches!(part, Ir::Call { function, .. } if function == "vectorsimilarity"));
    });
    found
}

fn split_terms(condition: Ir, terms: &mut Vec<Ir>) {
    match condition {
        Ir::And(parts) => parts.into_iter().for_each(|part| split_terms(part, terms)),
        term => terms.push(term),
    }
}

fn conjunction(mut terms: Vec<Ir>) -> Ir {
    if terms.len() == 1 { terms.remove(0) } else { Ir::And(terms) }
}

fn guard(expr: &mut Ir, visible: &Ir) {
    if can_fail(expr) {
        *expr = Ir::Case { branches: vec![(visible.clone(), expr.clone())], otherwise: None, ty: expr.ty() };
    }
}

/// Whether the value of a column can make it fail.
fn can_fail(expr: &Ir) -> bool {
    let is_constant = |expr: &Ir| matches!(expr, Ir::Literal(_) | Ir::Param { .. });
    let mut can_fail = false;
    expr.walk(&mut |part| {
        can_fail |= match part {
            Ir::Call { function, args, .. } if INDEX_FUNCTIONS.contains(&&**function) => {
                !args.iter().skip(1).all(is_constant)
            }
            Ir::Call { args, .. } => !args.iter().all(is_constant),
            Ir::Cast { expr, to, lenient } => !(*lenient || is_constant(expr) || expr.ty().data.widens_to(to.data)),
            _ => false,
        };
    });
    can_fail
}
