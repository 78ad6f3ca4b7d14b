//! Comparisons of row values, as in `(a, b) > (1, 2)` and `ROW(a, b) = ROW(c, d)`.

use super::calls::{called, expressions};
use super::expr::is_comparison;
use super::quantified::binary;
use crate::checkpoint::copy;
use crate::error::{Result, SqlError};
use datafusion::sql::sqlparser::ast::BinaryOperator::{And, Eq, Gt, Lt, LtEq, NotEq, Or};
use datafusion::sql::sqlparser::ast::Expr;

const MAX_FIELDS: usize = 64;

pub(crate) fn is_row(expr: &Expr) -> bool {
    matches!(expr, Expr::Tuple(_)) || called(expr, "row").is_some()
}

fn fields(row: &Expr) -> Result<Vec<Expr>> {
    match row {
        Expr::Tuple(fields) => Ok(copy(fields)),
        _ => called(row, "row").map_or(Ok(Vec::new()), expressions),
    }
}

/// Replaces a comparison of rows by comparisons of their fields.
pub(super) fn expand_comparison(expr: &mut Expr) -> Result<()> {
    let Expr::BinaryOp { left, op, right } = &*expr else { return Ok(()) };
    if !is_comparison(op) || !is_row(left) {
        return Ok(());
    }
    let (left, right) = (fields(left)?, fields(right)?);
    let is_valid = left.len() == right.len() && left.len() <= MAX_FIELDS;
    let mut pairs = left.into_iter().zip(right).rev();
    let Some((a, b)) = pairs.next().filter(|_| is_valid) else {
        return Err(SqlError::validation(format!("compare a row with a row of the same 1 to {MAX_FIELDS} fields")));
    };
    *expr = pairs.fold(binary(a, op.clone(), b), |rest, (a, b)| match op {
        Eq => binary(binary(a, Eq, b), And, rest),
        NotEq => binary(binary(a, NotEq, b), Or, rest),
        _ => {
            let decided = binary(copy(&a), if matches!(op, Lt | LtEq) { Lt } else { Gt }, copy(&b));
            binary(decided, Or, binary(binary(a, Eq, b), And, rest))
        }
    });
    Ok(())
}
