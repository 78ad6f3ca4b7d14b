//! Recognises the predicates of a plan that a side index can answer.

use super::json::JsonFilter;
use super::spatial::SpatialQuery;
use super::text::TextQuery;
use super::vector::NearestQuery;
use super::{Constants, column_of};
use crate::{CompareOp, Expr, LeafPlan, Output, Scalar};
use segfmt::side_index::IndexKind;

#[derive(Debug)]
pub enum IndexQuery {
    Json(JsonFilter),
    Text(TextQuery),
    Spatial(SpatialQuery),
    Nearest(NearestQuery),
}

impl IndexQuery {
    /// Whether an index with these options can answer the query.
    pub fn fits(&self, index: &IndexKind) -> bool {
        match (self, index) {
            (IndexQuery::Json(_), IndexKind::Json(_)) | (IndexQuery::Spatial(_), IndexKind::H3 { .. }) => true,
            (IndexQuery::Text(query), IndexKind::Text(index)) => *query.analyzer.options() == index.analyzer,
            (IndexQuery::Nearest(query), IndexKind::Vector(index)) => {
                query.metric == index.metric && query.vector.len() == index.dimension
            }
            _ => false,
        }
    }
}

#[derive(Debug)]
pub struct IndexPredicate {
    pub column: usize,
    pub query: IndexQuery,
}

impl IndexPredicate {
    pub fn of(predicate: &Expr, constants: Constants<'_>) -> Option<IndexPredicate> {
        if let Expr::Compare { op: CompareOp::Eq, left, right } = predicate
            && matches!(**right, Expr::Literal(Scalar::Boolean(true)))
        {
            return IndexPredicate::of(left, constants);
        }
        let Expr::Call { function, args, .. } = predicate else {
            let (column, query) = SpatialQuery::of(predicate, constants)?;
            return Some(IndexPredicate { column, query: IndexQuery::Spatial(query) });
        };
        let (column, args) = args.split_first()?;
        let column = column_of(column)?;
        let values = || args.iter().map(|arg| constants.value(arg)).collect::<Option<Vec<Scalar>>>();
        let query = match function.as_str() {
            "jsonmatch" => IndexQuery::Json(JsonFilter::parse(strings(&values()?)?.first()?).ok()?),
            "textmatch" => {
                let values = values()?;
                let strings = strings(&values)?;
                IndexQuery::Text(TextQuery::parse(strings.first()?, strings.get(1).unwrap_or(&"")).ok()?)
            }
            "vectorsimilarity" => IndexQuery::Nearest(NearestQuery::new(&values()?).ok()?),
            _ => return None,
        };
        Some(IndexPredicate { column, query })
    }
}

fn strings(values: &[Scalar]) -> Option<Vec<&str>> {
    values.iter().map(|value| if let Scalar::String(string) = value { Some(&**string) } else { None }).collect()
}

/// Visits the operands of AND, OR and NOT in the WHERE clause and in the FILTER clauses of aggregates.
pub fn for_each_predicate(plan: &LeafPlan, visit: &mut dyn FnMut(&Expr)) {
    fn descend(expr: &Expr, visit: &mut dyn FnMut(&Expr)) {
        match expr {
            Expr::And(parts) | Expr::Or(parts) => parts.iter().for_each(|part| descend(part, visit)),
            Expr::Not(inner) => descend(inner, visit),
            predicate => visit(predicate),
        }
    }
    plan.filter.iter().for_each(|filter| descend(filter, visit));
    if let Output::Groups { aggregates, .. } = &plan.output {
        aggregates.iter().filter_map(|call| call.filter.as_ref()).for_each(|filter| descend(filter, visit));
    }
}

/// Whether the option `skipIndexes` names this index.
pub fn is_skipped(skip: &[(String, String)], column: &str, kind: &str) -> bool {
    skip.iter().any(|skipped| skipped.0 == column && skipped.1.eq_ignore_ascii_case(kind))
}
