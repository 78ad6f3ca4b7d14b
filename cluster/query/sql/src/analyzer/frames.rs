//! Frames of windows as DataFusion can follow them.

use crate::traverse::Traverse;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result as DfResult};
use datafusion::logical_expr::{Expr, ExprSchemable, WindowFrame, WindowFrameBound, WindowFrameUnits, cast};

/// The windows of an expression. RANGE asks for keys that can be added to, even where a frame adds nothing: then it is GROUPS, which
/// knows equal keys too. What is added to an INT may not fit one.
pub fn followed(expr: Expr, schema: &DFSchema) -> DfResult<Transformed<Expr>> {
    expr.transform_down(|expr| {
        let Expr::WindowFunction(mut window) = expr else { return Ok(Transformed::no(expr)) };
        let params = &mut window.params;
        let (frame, Some(key)) = (&params.window_frame, params.order_by.first_mut()) else {
            return Ok(Transformed::no(Expr::WindowFunction(window)));
        };
        let key_type = key.expr.get_type(schema)?;
        let moves = |bound: &WindowFrameBound| match bound {
            WindowFrameBound::Preceding(by) | WindowFrameBound::Following(by) => !by.is_null(),
            WindowFrameBound::CurrentRow => false,
        };
        match (frame.units, moves(&frame.start_bound) || moves(&frame.end_bound)) {
            (WindowFrameUnits::Range, false) if matches!(key_type, DataType::Binary | DataType::LargeBinary) => {
                let (start, end) = (frame.start_bound.clone(), frame.end_bound.clone());
                params.window_frame = WindowFrame::new_bounds(WindowFrameUnits::Groups, start, end);
            }
            (WindowFrameUnits::Range, true) if key_type == DataType::Int32 => {
                key.expr = cast(key.expr.clone(), DataType::Int64);
            }
            _ => return Ok(Transformed::no(Expr::WindowFunction(window))),
        }
        Ok(Transformed::yes(Expr::WindowFunction(window)))
    })
}
