//! What clients that copy a PostgreSQL table add to their scans.

use super::expr::{string_literal, take};
use super::query::last_part;
use crate::error::{Result, SqlError};
use datafusion::sql::sqlparser::ast::{Expr, Value};

/// Strings are always compared by their code points.
const COLLATIONS: [&str; 4] = ["C", "POSIX", "ucs_basic", "default"];

/// Removes a collation that changes nothing or a range of `ctid`, and tells whether it did.
pub(super) fn simplify(expr: &mut Expr) -> Result<bool> {
    *expr = match expr {
        Expr::Collate { expr: value, collation } => {
            if !COLLATIONS.contains(&last_part(collation).as_str()) {
                return Err(SqlError::validation(format!("collation {collation} is not supported; use \"C\"")));
            }
            take(value)
        }
        Expr::Between { expr: value, negated: false, low, high }
            if matches!(&**value, Expr::Identifier(name) if name.value.eq_ignore_ascii_case("ctid"))
                && let Some(range) = row_address(low).zip(row_address(high)) =>
        {
            // All rows count as being in page 0, so ranges that cover a table return each row once.
            let (Some(first), Some(1..)) = (page_start(range.0), page_start(range.1)) else {
                return Err(SqlError::validation("rows have no ctid, so only whole pages can be selected"));
            };
            Expr::value(Value::Boolean(first == 0))
        }
        _ => return Ok(false),
    };
    Ok(true)
}

fn page_start(address: &str) -> Option<u32> {
    address.strip_prefix('(')?.strip_suffix(",0)")?.parse().ok()
}

fn row_address(expr: &Expr) -> Option<&str> {
    let Expr::Cast { expr, data_type, .. } = expr else { return None };
    string_literal(expr).filter(|_| data_type.to_string().eq_ignore_ascii_case("tid"))
}
