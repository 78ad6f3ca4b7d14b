//! EXTRACT, date_trunc, AT TIME ZONE, the clock, and literals of dates and times.

use super::overloads::choose;
use super::{Operand, Rewriter, replace_null, unless_null, unsupported};
use crate::error::{Result, SqlError};
use crate::syntax::rewrite::expr::text;
use crate::syntax::rewrite::inference::{call_arguments, call_name, constant_text, untyped};
use crate::syntax::rewrite::reading::Reading;
use crate::syntax::rewrite::templates::cast_to;
use crate::syntax::sql_type::{Base, Scale, SqlType};
use datafusion::sql::sqlparser::ast::Expr;
use datafusion::sql::sqlparser::tokenizer::Span;
use shard_plan::datetime::interval::unit_name;
use shard_plan::datetime::postgres::{TimeLiteral, apply_template};
use shard_plan::datetime::{Zone, format_timestamp};

/// Each field of a wall clock, and whether the other dialects give the same value.
const FIELDS: &[(&str, &str, bool)] = &[
    // 1 BC is the year -1 here, and 0 in the other dialects.
    ("year", "pgdatepart('year', $1)", false),
    ("isoyear", "pgdatepart('isoyear', $1)", false),
    ("decade", "pgdatepart('decade', $1)", false),
    ("century", "pgdatepart('century', $1)", false),
    ("millennium", "pgdatepart('millennium', $1)", false),
    ("dow", "pgdatepart('dow', $1)", false),
    ("isodow", "dayofweek($1)", true),
    ("doy", "dayofyear($1)", true),
    ("quarter", "quarter($1)", true),
    ("month", "month($1)", true),
    ("week", "week($1)", true),
    ("day", "day($1)", true),
    ("hour", "hour($1)", true),
    ("minute", "minute($1)", true),
    // In thousandths.
    ("second", "positivemodulo(long($1), 60000)", false),
    ("millisecond", "positivemodulo(long($1), 60000)", false),
    ("microsecond", "times(positivemodulo(long($1), 60000), 1000)", false),
];
const TIME_FIELDS: [&str; 5] = ["hour", "minute", "second", "millisecond", "microsecond"];

/// A literal with digits below the millisecond, in the form that the analyzer compares exactly.
pub(super) fn precise_bound(expr: &Expr) -> Result<Option<Expr>> {
    let expr = untyped(expr);
    let args: Vec<_> = call_arguments(expr).into_iter().map(constant_text).collect();
    let millis = match (call_name(expr), args.as_slice()) {
        ("pgparsetimestamp", [Some(literal)]) => TimeLiteral::parse(literal)?.local,
        ("pgparsetimestamptz", [Some(literal), Some(zone)]) => {
            TimeLiteral::parse(literal)?.instant(&Zone::parse(zone)?)?
        }
        _ => return Ok(None),
    };
    Ok(Some(cast_to(text(&format!("{:0<23}5", format_timestamp(millis))), "TIMESTAMP")))
}

fn literal<'e>(operand: &'e Operand, what: &str) -> Result<&'e str> {
    constant_text(&operand.expr).ok_or_else(|| unsupported(format_args!("{what} that is not a string literal")))
}

impl Rewriter<'_> {
    /// The milliseconds of a literal. `None` for another type, or if there are digits below the millisecond.
    pub(super) fn time_literal(&mut self, written: &str, ty: Base) -> Result<Option<i64>> {
        let Some(reading) = Reading::of_time(ty) else { return Ok(None) };
        let (millis, is_exact) = reading.millis(written, &self.zone)?;
        // The other dialects read digits alone as milliseconds.
        if written.trim().parse::<i64>().is_ok()
            || shard_plan::datetime::parse_timestamp(written).is_some_and(|other| other != millis)
        {
            self.note_difference(&format!("this {} literal", SqlType::from(ty)));
        }
        Ok(is_exact.then_some(millis))
    }

    /// `None` for another name.
    pub(super) fn clock_call(&mut self, name: &str) -> Result<Option<Operand>> {
        let to = match name {
            "now" | "current_timestamp" | "clock_timestamp" | "statement_timestamp" | "transaction_timestamp" => {
                Base::TimestampTz
            }
            "localtimestamp" => Base::Timestamp,
            "current_date" => Base::Date,
            _ => return Ok(None),
        };
        let now = Operand { expr: self.now_timestamp(Span::empty()), ty: Base::TimestampTz.into() };
        self.convert(now, to.into()).map(Some)
    }

    /// Converts a value to the first of the types that PostgreSQL would choose for the argument of a function.
    fn one_of(&mut self, name: &str, value: Operand, types: &[Base]) -> Result<Operand> {
        let overloads: Vec<Vec<SqlType>> = types.iter().map(|base| vec![(*base).into()]).collect();
        let index = choose(name, &overloads, &[value.ty])?;
        self.convert(value, types[index].into())
    }

    /// EXTRACT gives a numeric, and `date_part` a float8.
    pub(super) fn extract_field(&mut self, field: &str, value: Operand, as_double: bool) -> Result<Operand> {
        let written = field.trim_matches('\'').to_lowercase();
        let field = unit_name(&written).unwrap_or(&written);
        let Operand { expr, ty } =
            self.one_of("extract", value, &[Base::Date, Base::Timestamp, Base::TimestampTz, Base::Interval])?;
        let unknown = || SqlError::validation(format!("unit \"{written:.32}\" is not supported for type {ty}"));
        let scale = match field {
            "epoch" if ty.base == Base::Date => 0,
            "epoch" | "second" => 6,
            "millisecond" => 3,
            _ => 0,
        };
        let known = FIELDS.iter().find(|(name, ..)| *name == field);
        let template = match (ty.base, field) {
            (Base::Interval, _) => "intervalextract($2, $1)".to_owned(),
            (Base::Date, _) if !as_double && TIME_FIELDS.contains(&field) => return Err(unknown()),
            (Base::Date, "epoch") => "toepochseconds($1)".to_owned(),
            (_, "epoch") => "long($1)".to_owned(),
            (Base::TimestampTz, "timezone") => "pgzoneoffset($1, zone)".to_owned(),
            (Base::TimestampTz, "timezone_hour") => "intdiv(pgzoneoffset($1, zone), 3600)".to_owned(),
            (Base::TimestampTz, "timezone_minute") => "mod(intdiv(pgzoneoffset($1, zone), 60), 60)".to_owned(),
            (Base::TimestampTz, _) => known.ok_or_else(unknown)?.1.replace("$1", "local($1)"),
            _ => known.ok_or_else(unknown)?.1.to_owned(),
        };
        if !known.is_some_and(|(.., is_same)| *is_same) {
            self.note_difference(&format!("the field {field}"));
        }
        let value = self.expand(&template, [expr, text(field)])?;
        let template = match (scale == 6 && ty.base != Base::Interval, as_double) {
            (true, true) => "divide($1, 1000)",
            (true, false) => "times(decimal($1), gamay_decimal('0.001'))",
            (false, true) => "double($1)",
            (false, false) => "decimal($1)",
        };
        let ty = if as_double { Base::Double } else { Base::Decimal(Scale::Fixed(scale)) };
        Ok(Operand { expr: self.expand(template, [value])?, ty: ty.into() })
    }

    pub(super) fn date_part(&mut self, field: &Operand, value: Operand) -> Result<Operand> {
        self.extract_field(literal(field, "a field")?, value, true)
    }

    pub(super) fn date_trunc(&mut self, unit: &Operand, value: Operand, zone: Option<&Operand>) -> Result<Operand> {
        let unit = match unit_name(literal(unit, "a unit")?) {
            Some("microsecond") => "millisecond",
            Some(unit) if !matches!(unit, "decade" | "century" | "millennium") => unit,
            _ => return Err(unsupported("this unit of date_trunc")),
        };
        let types = [Base::TimestampTz, Base::Timestamp, Base::Interval];
        let Operand { expr, ty } = self.one_of("date_trunc", value, &types[..if zone.is_some() { 1 } else { 3 }])?;
        let template = match ty.base {
            Base::Interval => return Err(unsupported("date_trunc of an interval")),
            Base::Timestamp => "datetrunc($2, $1)",
            // These keep the offset, even in an hour that occurs twice.
            _ if TIME_FIELDS.contains(&unit) => {
                "timestampadd('MILLISECOND', minus(long(datetrunc($2, local($1))), long(local($1))), $1)"
            }
            _ => "utc(datetrunc($2, local($1)))",
        };
        let zone =
            zone.map(|zone| Ok::<_, SqlError>(Zone::parse_postgres(literal(zone, "a time zone")?)?)).transpose()?;
        let zone = zone.unwrap_or(self.zone);
        let template = if zone == Zone::Utc { "datetrunc($2, $1)" } else { template };
        Ok(Operand { expr: self.in_zone(zone, |this| this.expand(template, [expr, text(unit)]))?, ty })
    }

    fn in_zone<T>(&mut self, zone: Zone, work: impl FnOnce(&mut Self) -> T) -> T {
        let session = std::mem::replace(&mut self.zone, zone);
        let result = work(self);
        self.zone = session;
        result
    }

    /// The operands are the zone and the time.
    pub(super) fn at_time_zone(&mut self, mut operands: Vec<Operand>) -> Result<Operand> {
        let (Some(value), [zone]) = (operands.pop(), operands.as_mut_slice()) else {
            return Err(unsupported("this form of timezone"));
        };
        let is_null = replace_null(zone, "UTC");
        let zone = Zone::parse_postgres(literal(zone, "a time zone")?)?;
        let value = self.one_of("timezone", value, &[Base::Timestamp, Base::TimestampTz])?;
        let to = if value.ty.base == Base::Timestamp { Base::TimestampTz } else { Base::Timestamp };
        self.note_difference("AT TIME ZONE");
        self.in_zone(zone, |this| Ok(unless_null(is_null, this.convert(value, to.into())?)))
    }

    /// `to_timestamp` or `to_date` with a template.
    pub(super) fn parse_by_template(&mut self, value: Operand, template: Operand, to: Base) -> Result<Operand> {
        let [value, template] =
            [value, template].map(|operand| self.coerce(operand, Base::String.into(), "a template"));
        let (value, template) = (value?.expr, template?.expr);
        let expr = match constant_text(&value).zip(constant_text(&template)) {
            Some((value, template)) => text(&apply_template(value, template)?),
            None => self.expand("pgapplytemplate($1, $2)", [value, template])?,
        };
        self.convert(Operand { expr, ty: Base::String.into() }, to.into())
    }
}
