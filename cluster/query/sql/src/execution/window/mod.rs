//! Window operators that replace DataFusion's where those are slow.

mod functions;
mod streaming;
mod top_n;

pub use streaming::StreamWindows;
pub use top_n::PushTopN;

use datafusion::physical_expr::window::{StandardWindowExpr, WindowExpr};
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowUDFExpr};
use std::sync::Arc;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ranking {
    RowNumber,
    Rank,
    DenseRank,
}

impl Ranking {
    fn of(expr: &Arc<dyn WindowExpr>) -> Option<Ranking> {
        let function = expr.as_any().downcast_ref::<StandardWindowExpr>()?.get_standard_func_expr();
        match function.as_any().downcast_ref::<WindowUDFExpr>()?.fun().name() {
            "row_number" => Some(Ranking::RowNumber),
            "rank" => Some(Ranking::Rank),
            "dense_rank" => Some(Ranking::DenseRank),
            _ => None,
        }
    }
}

/// The functions of a window operator, if all of them rank rows by the same partitioning and order.
fn rankings(window: &BoundedWindowAggExec) -> Option<Vec<Ranking>> {
    let first = window.window_expr().first()?;
    let rankings = window.window_expr().iter().map(|expr| {
        Ranking::of(expr).filter(|_| expr.partition_by() == first.partition_by() && expr.order_by() == first.order_by())
    });
    rankings.collect()
}
