//! Operators for `row_number`, `rank` and `dense_rank`.

mod rank;
mod top_n;

pub use rank::StreamRanks;
pub use top_n::PushTopN;

use datafusion::physical_expr::window::StandardWindowExpr;
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowUDFExpr};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ranking {
    RowNumber,
    Rank,
    DenseRank,
}

/// The functions of a window operator, if all of them rank rows by the same partitioning and order.
fn rankings(window: &BoundedWindowAggExec) -> Option<Vec<Ranking>> {
    let first = window.window_expr().first()?;
    let rankings = window.window_expr().iter().map(|expr| {
        let function = expr.as_any().downcast_ref::<StandardWindowExpr>()?.get_standard_func_expr();
        let ranking = match function.as_any().downcast_ref::<WindowUDFExpr>()?.fun().name() {
            "row_number" => Ranking::RowNumber,
            "rank" => Ranking::Rank,
            "dense_rank" => Ranking::DenseRank,
            _ => return None,
        };
        (expr.partition_by() == first.partition_by() && expr.order_by() == first.order_by()).then_some(ranking)
    });
    rankings.collect()
}
