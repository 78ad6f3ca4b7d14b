//! GAPFILL as a query with a window and an UNNEST, which reads its input once.
//!
//! Each row is repeated for the buckets up to the next row of its series, and the first row of a series also for the
//! buckets before it. The copies then get their fill values.

use super::calls::{called, expressions};
use super::expr::string_literal;
use super::query::OutputName;
use super::set_all::{derived, parsed};
use super::{Rewriter, quote};
use crate::error::{Result, SqlError};
use crate::functions::internal::Internal;
use crate::syntax::names::output_name;
use crate::syntax::scope::Scope;
use datafusion::sql::sqlparser::ast::{
    Expr, Ident, OrderBy, OrderByExpr, OrderByKind, Query, Select, SelectItem, SetExpr, TableFactor, Value,
};
use shard_plan::datetime::{Granularity, TimeFormat, parse_timestamp};

pub(super) const USAGE: &str = "GAPFILL must be one whole column of a SELECT: GAPFILL(time, 'format', 'start', 'end', \
    'bucket' [, 'output bucket'] [, FILL(column, 'FILL_PREVIOUS_VALUE' or 'FILL_DEFAULT_VALUE') ...] [, TIMESERIESON(column, ...)])";
const MAX_BUCKETS: i64 = 1_000_000;

/// A parsed call. Columns are identified by their output names, and times are in milliseconds.
struct Gapfill {
    time: String,
    format: String,
    start: i64,
    end: i64,
    step: i64,
    output_step: i64,
    series: Vec<String>,
    /// Whether each column is filled with its previous value.
    fills: Vec<(String, bool)>,
}

fn usage() -> SqlError {
    SqlError::validation(USAGE)
}

fn expr_of(item: &SelectItem) -> Option<&Expr> {
    match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Some(expr),
        _ => None,
    }
}

/// The index of the GAPFILL column.
pub(super) fn position(select: &Select) -> Option<usize> {
    select.projection.iter().position(|item| expr_of(item).is_some_and(|expr| called(expr, "gapfill").is_some()))
}

/// The output name of the column that `expr` selects or names.
fn column_name(items: &[SelectItem], expr: &Expr) -> String {
    match items.iter().find(|item| expr_of(item) == Some(expr)) {
        Some(SelectItem::ExprWithAlias { alias, .. }) => alias.value.clone(),
        _ => output_name(expr),
    }
}

/// The output name of the GAPFILL column, and the arguments of the call.
fn time_column(select: &Select) -> Option<(String, Vec<Expr>)> {
    let item = &select.projection[position(select)?];
    let args = expressions(called(expr_of(item)?, "gapfill")?).ok()?;
    match item {
        SelectItem::ExprWithAlias { alias, .. } => Some((alias.value.clone(), args)),
        _ => Some((output_name(args.first()?), args)),
    }
}

/// As in Pinot, a query that selects the time column of a GAPFILL subquery returns its rows in time order.
pub(super) fn implied_order(query: &Query) -> Option<OrderBy> {
    let outer = query.body.as_select()?;
    let TableFactor::Derived { subquery, .. } = &outer.from.first()?.relation else { return None };
    let (time, _) = time_column(subquery.body.as_select()?)?;
    let expr = outer.projection.iter().find_map(|item| match item {
        SelectItem::Wildcard(_) => Some(Expr::Identifier(Ident::with_quote('"', &time))),
        _ => expr_of(item).filter(|expr| output_name(expr).eq_ignore_ascii_case(&time)).cloned(),
    })?;
    let key = OrderByExpr { expr, options: Default::default(), with_fill: None };
    Some(OrderBy { kind: OrderByKind::Expressions(vec![key]), interpolate: None })
}

impl Rewriter<'_> {
    /// Rewrites a SELECT that has a GAPFILL column, and returns the query that replaces it.
    pub(super) fn gapfill(&mut self, mut select: Box<Select>) -> Result<(SetExpr, Vec<OutputName>)> {
        let gapfill = Gapfill::take(&mut select)?;
        let outputs = self.select(&mut select, None, false)?;
        self.stack_relation(self.height + 4)?;
        let mut query = parsed(&gapfill.sql(&outputs)?)?;
        let broken = || SqlError::planning("GAPFILL could not be rewritten");
        let input = derived(&mut query).and_then(derived).and_then(derived).and_then(derived).ok_or_else(broken)?;
        *input.body = SetExpr::Select(select);
        let SetExpr::Select(filled) = query.body.as_mut() else { return Err(broken()) };
        self.unnest(&mut filled.from[1].relation, &Scope::of_column("gamay_buckets"))?;
        filled.from = super::unnest::attach(std::mem::take(&mut filled.from))?;
        Ok((SetExpr::Query(query), outputs))
    }
}

impl Gapfill {
    /// Replaces the call by its first argument.
    fn take(select: &mut Select) -> Result<Gapfill> {
        let ((time, args), index) = time_column(select).zip(position(select)).ok_or_else(usage)?;
        let [value, format, start, end, bucket, rest @ ..] = args.as_slice() else { return Err(usage()) };
        select.projection[index] = SelectItem::ExprWithAlias { expr: value.clone(), alias: Ident::new(&time) };
        for item in &mut select.projection {
            if let SelectItem::UnnamedExpr(expr) = item
                && !matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_))
            {
                *item = SelectItem::ExprWithAlias { alias: Ident::new(output_name(expr)), expr: expr.clone() };
            }
        }
        let format = string_literal(format).ok_or_else(usage)?.to_owned();
        let (start, end, step) = (millis(start, &format)?, millis(end, &format)?, bucket_millis(bucket)?);
        if end.checked_sub(start).is_none_or(|length| length < 0 || length / step > MAX_BUCKETS) {
            return Err(SqlError::validation(format!(
                "the end of GAPFILL must be 0 to {MAX_BUCKETS} buckets after its start; change the range or the bucket size"
            )));
        }
        let (mut output_step, mut series, mut fills) = (step, Vec::new(), Vec::new());
        for arg in rest {
            if let Some(on) = called(arg, "timeserieson") {
                series.extend(expressions(on)?.iter().map(|key| column_name(&select.projection, key)));
            } else if let Some(fill) = called(arg, "fill") {
                let [column, kind] = <[Expr; 2]>::try_from(expressions(fill)?).map_err(|_| usage())?;
                let previous = match string_literal(&kind) {
                    Some("FILL_PREVIOUS_VALUE") => true,
                    Some("FILL_DEFAULT_VALUE") => false,
                    _ => return Err(usage()),
                };
                fills.push((column_name(&select.projection, &column), previous));
            } else {
                output_step = bucket_millis(arg)?;
            }
        }
        Ok(Gapfill { time, format, start, end, step, output_step, series, fills })
    }

    /// The replacement, with `SELECT 1` in place of the input.
    fn sql(&self, outputs: &[OutputName]) -> Result<String> {
        let find = |name: &String| {
            let index = outputs.iter().position(|output| output.visible.eq_ignore_ascii_case(name));
            let missing = || SqlError::validation(format!("GAPFILL names {name}; add that column to its SELECT"));
            index.map(|index| format!("gamay_{index}")).ok_or_else(missing)
        };
        let (time, series) = (find(&self.time)?, self.series.iter().map(find).collect::<Result<Vec<_>>>()?);
        let fills = self.fills.iter().map(|(name, previous)| Ok((find(name)?, *previous)));
        let fills = fills.collect::<Result<Vec<_>>>()?;
        let Gapfill { start, end, step, output_step, .. } = self;
        let [bucket, buckets, zero] = [Internal::Bucket, Internal::Buckets, Internal::Zero].map(Internal::sql_name);
        let format = self.format.replace('\'', "''");

        let inputs: Vec<String> = (0..outputs.len()).map(|index| format!("gamay_{index}")).collect();
        let columns = inputs.iter().zip(outputs).map(|(column, output)| {
            let value = if *column == time {
                format!("datetimeconvert({bucket}(gamay_time, {start}, {output_step}), 'EPOCH', '{format}', '1:MILLISECONDS')")
            } else if series.contains(column) {
                column.clone()
            } else {
                let op = if fills.contains(&(column.clone(), true)) { ">=" } else { "=" };
                format!("CASE WHEN gamay_time {op} gamay_own THEN {column} ELSE {zero}({column}) END")
            };
            format!("{value} AS {}", quote(&output.internal))
        });
        let (columns, inputs) = (columns.collect::<Vec<_>>().join(", "), inputs.join(", "));
        let partition = if series.is_empty() { String::new() } else { format!("PARTITION BY {}", series.join(", ")) };
        let window = format!("OVER ({partition} ORDER BY gamay_millis)");
        let order = series.iter().fold("gamay_time".to_owned(), |keys, key| keys + ", " + key);
        Ok(format!(
            "SELECT {columns} FROM (
                SELECT {inputs}, gamay_own, {buckets}(
                    CASE WHEN lag(gamay_own) {window} IS NULL THEN {start} ELSE greatest(gamay_own, {start}) END,
                    greatest(coalesce(lead(gamay_own) {window}, {end}), gamay_own + 1),
                    {step}) AS gamay_buckets
                FROM (
                    SELECT {inputs}, gamay_millis, {bucket}(gamay_millis, {start}, {step}) AS gamay_own FROM (
                        SELECT {inputs}, datetimeconvert({time}, '{format}', 'EPOCH', '1:MILLISECONDS') AS gamay_millis
                        FROM (SELECT 1) AS gamay_input ({inputs}))
                    WHERE gamay_millis < {end})
            ), UNNEST(gamay_buckets) AS gamay_times (gamay_time) ORDER BY {order}"
        ))
    }
}

fn bucket_millis(bucket: &Expr) -> Result<i64> {
    let Granularity { size, unit } = Granularity::parse(string_literal(bucket).ok_or_else(usage)?)?;
    let too_small = || SqlError::validation("a bucket of GAPFILL must be at least one millisecond");
    Some(unit.to_millis(size)).filter(|millis| *millis > 0).ok_or_else(too_small)
}

fn millis(bound: &Expr, format: &str) -> Result<i64> {
    let Expr::Value(bound) = bound else { return Err(usage()) };
    let (Value::SingleQuotedString(text) | Value::Number(text, _)) = &bound.value else { return Err(usage()) };
    let millis = match TimeFormat::parse(format)? {
        TimeFormat::Epoch { size, unit } => text.parse::<i64>().ok().map(|n| unit.to_millis(n.saturating_mul(size))),
        TimeFormat::Text { pattern, zone } => pattern.parse(text, &zone),
        TimeFormat::Timestamp => parse_timestamp(text),
    };
    millis.ok_or_else(|| SqlError::validation(format!("the GAPFILL bound '{text}' is not in the format '{format}'")))
}
