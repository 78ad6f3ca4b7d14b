//! Resumable evaluation of a predicate over the entries of a dictionary.

use crate::exec::column::answers::Question;
use crate::exec::filter::filter::Node;
use crate::kernels::set::IdSet;
use shard_plan::BoundExpr;

/// A predicate over one dictionary column, evaluated entry by entry.
#[derive(Debug)]
pub(crate) struct DictEval {
    pub column: usize,
    pub expr: BoundExpr,
    /// What to scan with when few rows are left, or an entry fails that no passing row may hold.
    pub fallback: Node,
    /// What to keep the answer under.
    pub question: Option<Question>,
    pub next: u32,
    pub set: IdSet,
    pub null_true: bool,
    /// The fallback is used.
    pub by_row: bool,
}

impl DictEval {
    pub fn new(column: usize, cardinality: u32, expr: BoundExpr, fallback: Node) -> DictEval {
        DictEval {
            column,
            expr,
            fallback,
            question: None,
            next: 0,
            set: IdSet::new(cardinality),
            null_true: false,
            by_row: false,
        }
    }
}
