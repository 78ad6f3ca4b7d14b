//! Aggregates and window functions, with PostgreSQL's argument and result types.

use super::calls::plain_fractions;
use super::{Operand, Rewriter, unsupported};
use crate::error::Result;
use crate::syntax::rewrite::expr::take;
use crate::syntax::rewrite::inference::{call_arguments, call_arguments_mut, call_name, constant_number};
use crate::syntax::rewrite::name_of;
use crate::syntax::rewrite::templates::cast_to;
use crate::syntax::scope::Aliases;
use crate::syntax::sql_type::{Base, Scale, SqlType};
use datafusion::sql::sqlparser::ast::{Expr, Ident};

pub(super) const NAMES: &[&str] = &[
    "array_agg",
    "avg",
    "bool_and",
    "bool_or",
    "corr",
    "count",
    "covar_pop",
    "covar_samp",
    "cume_dist",
    "dense_rank",
    "every",
    "first_value",
    "lag",
    "last_value",
    "lead",
    "max",
    "min",
    "mode",
    "nth_value",
    "ntile",
    "percent_rank",
    "percentile_cont",
    "percentile_disc",
    "rank",
    "row_number",
    "stddev",
    "stddev_pop",
    "stddev_samp",
    "string_agg",
    "sum",
    "var_pop",
    "var_samp",
    "variance",
];

const WHOLE: Base = Base::Decimal(Scale::Fixed(0));
const NUMERIC: Base = Base::Decimal(Scale::Varies);

impl Rewriter<'_> {
    pub(super) fn postgres_aggregate(&mut self, name: &str, expr: &mut Expr, aliases: Aliases) -> Result<Operand> {
        if let Expr::Function(function) = expr {
            let is_descending = function.within_group.iter().any(|key| key.options.asc == Some(false));
            if name == "array_agg" && function.over.is_some() || name == "mode" && is_descending {
                return Err(unsupported(format_args!("this use of {name}")));
            }
            function.name = name_of(Ident::new(match name {
                "stddev" => "stddev_samp",
                "variance" => "var_samp",
                other => other,
            }));
        }
        if matches!(name, "array_agg" | "string_agg") {
            self.inherit_order(name, expr)?;
        }
        if matches!(name, "row_number" | "ntile" | "lag" | "lead") {
            self.inherit_window_order(expr)?;
        }
        // The common rules would convert any type.
        if let ("string_agg", [value, _]) = (name, call_arguments_mut(expr).as_mut_slice()) {
            let mut rewritten = self.repeat(value)?;
            let ty = self.rewritten(&mut rewritten, aliases)?.ty.resolved();
            if ty != Base::String.into() {
                return Err(unsupported(format_args!("string_agg of {ty}")));
            }
        }
        self.function(expr, aliases)?;
        let mut call = take(expr);
        if name == "array_agg" {
            self.note_difference(name);
            self.temporal(&mut call)?;
            let array = self.operand(call)?;
            return if matches!(array.ty.base, Base::Json | Base::Jsonb) {
                Err(unsupported("an array of json"))
            } else {
                Ok(array)
            };
        }
        let first = call_arguments(&call).first().map(|first| self.type_of(first).ok_or_else(super::no_type));
        let argument = first.transpose()?.map(SqlType::resolved);
        let refused = || unsupported(format_args!("{name} of {}", argument.unwrap_or(Base::Null.into())));
        let (template, ty): (&str, SqlType) = match (name, argument.and_then(SqlType::single)) {
            ("count", Some(Base::Json)) if call_name(&call) != "count" => return Err(refused()),
            ("count", None) if argument.is_some() && call_name(&call) != "count" => return Err(refused()),
            ("count" | "row_number" | "rank" | "dense_rank", _) => ("long($1)", Base::Long.into()),
            ("ntile", _) => ("int($1)", Base::Int.into()),
            ("percent_rank" | "cume_dist", _) => ("$1", Base::Double.into()),
            ("lag" | "lead" | "first_value" | "last_value" | "nth_value", _) => return self.window_value(name, call),
            ("string_agg", _) => ("$1", Base::String.into()),
            ("bool_and" | "bool_or" | "every", Some(Base::Boolean)) => ("$1", Base::Boolean.into()),
            ("sum" | "avg", Some(Base::Interval)) if call_name(&call) == name => {
                return Ok(Operand { expr: self.interval_aggregate(&call)?, ty: Base::Interval.into() });
            }
            ("sum", Some(Base::Int)) => ("long($1)", Base::Long.into()),
            ("sum", Some(Base::Long)) => ("decimal($1)", WHOLE.into()),
            ("sum", Some(base @ Base::Decimal(Scale::Fixed(_)))) => ("decimal($1)", base.into()),
            ("sum", Some(Base::Decimal(_))) => ("decimal($1)", NUMERIC.into()),
            ("sum", Some(Base::Float)) => ("pgreal($1)", Base::Float.into()),
            ("sum", Some(Base::Double)) | ("avg", Some(Base::Float | Base::Double)) => {
                ("pgfloatsum($1)", Base::Double.into())
            }
            ("avg", Some(base)) if base.is_number() => return self.exact_average(&call, base),
            ("min" | "max" | "mode", Some(base))
                if !matches!(base, Base::Boolean | Base::Json | Base::Jsonb | Base::Bytes) =>
            {
                return self.selected(call, base);
            }
            ("percentile_disc", Some(base @ (Base::Int | Base::Long | Base::Float | Base::Double))) => {
                if base.is_integer() {
                    self.note_difference("percentile_disc of integers");
                }
                plain_fractions(&mut call);
                return self.selected(call, base);
            }
            ("percentile_disc", Some(base @ (Base::Date | Base::Timestamp | Base::TimestampTz))) => {
                plain_fractions(&mut call);
                self.note_difference("percentile_disc of times");
                ("gamay_cast(long($1), 'TIMESTAMP')", base.into())
            }
            ("percentile_cont", Some(base)) if base.is_number() => {
                plain_fractions(&mut call);
                ("$1", Base::Double.into())
            }
            ("covar_pop" | "covar_samp", Some(base)) if base.is_number() => ("pgfinite($1)", Base::Double.into()),
            ("corr", Some(base)) if base.is_number() => {
                let parts = [self.sibling(&call, "covarpop", "$1")?, call];
                return Ok(Operand {
                    expr: self.expand("pgcorrelation($2, pgfinite($1))", parts)?,
                    ty: Base::Double.into(),
                });
            }
            (_, Some(base)) if base.is_number() && (name.starts_with("std") || name.starts_with("var")) => match base {
                Base::Float | Base::Double => ("pgfinite($1)", Base::Double.into()),
                _ => ("pgnumeric($1, 15)", NUMERIC.into()),
            },
            _ => return Err(refused()),
        };
        Ok(Operand { expr: self.expand(template, [call])?, ty })
    }

    /// An aggregate that returns one of its values, possibly as a DOUBLE.
    fn selected(&mut self, mut call: Expr, base: Base) -> Result<Operand> {
        let ty = SqlType::from(base);
        match self.type_of(&call).map(SqlType::representation) {
            Some(own) if own == ty.representation() => return Ok(Operand { expr: call, ty }),
            Some(_) if base == Base::Long => call = self.expand("pgexactinteger($1)", [call])?,
            Some(_) if matches!(base, Base::Int | Base::Float) => {}
            _ => return Err(unsupported(format_args!("{} of {ty}", call_name(&call)))),
        }
        Ok(Operand { expr: cast_to(call, &ty.representation().to_string()), ty })
    }

    fn exact_average(&mut self, call: &Expr, base: Base) -> Result<Operand> {
        let (sum, count) = match (call_name(call), base) {
            ("distinctavg", _) => ("distinctsum", "distinctcount"),
            // The sum may not fit a LONG.
            (_, Base::Long) => ("sumprecision", "count"),
            _ => ("sum", "count"),
        };
        let parts = [self.sibling(call, sum, "$1")?, self.sibling(call, count, "$1")?];
        Ok(Operand { expr: self.expand("pgnumericdivide($1, nullif(long($2), 0))", parts)?, ty: NUMERIC.into() })
    }

    /// The value and the default of LAG and LEAD have a common type.
    fn window_value(&mut self, name: &str, mut call: Expr) -> Result<Operand> {
        let position = call_arguments(&call).get(1).and_then(|n| constant_number(n)?.parse::<i64>().ok());
        if name == "nth_value" && position.is_none_or(|position| position < 1) {
            return Err(unsupported("a position of nth_value that is not a positive integer"));
        }
        let values = call_arguments_mut(&mut call).into_iter().step_by(2).collect();
        let ty = self.unify_as_postgres(values, name)?;
        Ok(Operand { expr: call, ty })
    }
}
