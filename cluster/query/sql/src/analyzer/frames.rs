//! Frames of windows as DataFusion can follow them.

use crate::traverse::Traverse;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result as DfResult};
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, WindowFrame, WindowFrameBound, WindowFrameUnits, cast};

/// Whether an operator adds integers to its sort key. All of its calls share that key, so all must widen it.
pub fn has_integer_offsets(plan: &LogicalPlan) -> bool {
    let LogicalPlan::Window(window) = plan else { return false };
    let mut offsets = Vec::new();
    for mut expr in &window.window_expr {
        while let Expr::Alias(alias) = expr {
            expr = &alias.expr;
        }
        let Expr::WindowFunction(call) = expr else { continue };
        let frame = &call.params.window_frame;
        for bound in [&frame.start_bound, &frame.end_bound] {
            if let WindowFrameBound::Preceding(by) | WindowFrameBound::Following(by) = bound
                && frame.units == WindowFrameUnits::Range
                && !by.is_null()
            {
                offsets.push(by);
            }
        }
    }
    !offsets.is_empty() && offsets.iter().all(|by| by.cast_to(&DataType::Int64).is_ok())
}

/// The windows of an expression. RANGE asks for keys that can be added to, even where a frame adds nothing: then it is GROUPS, which
/// knows equal keys too. What is added to an INT may not fit one.
pub fn followed(expr: Expr, schema: &DFSchema, widens_key: bool) -> DfResult<Transformed<Expr>> {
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
            // A bound that overflows would extend the frame over the rows whose key is NULL.
            _ if widens_key && matches!(key_type, DataType::Int32 | DataType::Int64) => {
                key.expr = cast(key.expr.clone(), DataType::Decimal128(20, 0));
            }
            _ => return Ok(Transformed::no(Expr::WindowFunction(window))),
        }
        Ok(Transformed::yes(Expr::WindowFunction(window)))
    })
}
