//! Numeric aggregates of a DATE column, which compute with its milliseconds.

use super::Rewriter;
use super::expr::take;
use super::inference::{call_arguments, call_arguments_mut};
use crate::error::{Result, SqlError};
use crate::syntax::sql_type::Base;
use cluster_types::Dialect;
use datafusion::sql::sqlparser::ast::Expr;
use shard_plan::datetime::Zone;

pub(super) fn not_whole_days() -> SqlError {
    SqlError::validation(
        "a mean or median of dates can have a time of day; cast it to DATE to count days, or use an INTERVAL",
    )
}

impl Rewriter<'_> {
    /// Converts the result of such a call. Returns false for other calls.
    pub(super) fn date_statistic(&mut self, name: &str, call: &mut Expr) -> Result<bool> {
        if call_arguments(call).first().and_then(|value| self.declared_type(value)) != Some(Base::Date.into()) {
            return Ok(false);
        }
        let is_postgres = self.dialect == Dialect::Postgres;
        let ty = match name.trim_start_matches("pinot") {
            "percentile" | "percentiledisc" | "percentileest" | "percentiletdigest" | "percentilekll" => Base::Date,
            "avg" | "distinctavg" | "median" | "percentilecont" => {
                if is_postgres {
                    Base::Timestamp
                } else {
                    Base::BetweenDates
                }
            }
            "minmaxrange" => Base::Long,
            name @ ("sum" | "distinctsum" | "stddevpop" | "stddevsamp" | "varpop" | "varsamp") => {
                return Err(SqlError::validation(format!("{name} is not defined for a DATE; use toEpochDays(date)")));
            }
            _ => return Ok(false),
        };
        self.as_stored(call_arguments_mut(call))?;
        // Without null handling, the result over no rows is infinite.
        let millis = self.expand("gamay_try_cast($1, 'LONG')", [take(call)])?;
        let result =
            if ty == Base::Long { self.expand("toepochdays($1)", [millis])? } else { self.stored_date(millis)? };
        *call = self.typed(result, ty);
        Ok(true)
    }

    /// The reverse of [`Rewriter::as_stored`].
    pub(super) fn stored_date(&mut self, millis: Expr) -> Result<Expr> {
        let time = self.expand("gamay_cast($1, 'TIMESTAMP')", [millis])?;
        if self.zone == Zone::Utc || self.dialect == Dialect::Postgres {
            return Ok(time);
        }
        self.expand("fromlocaltimestamp($1, zone)", [time])
    }
}
