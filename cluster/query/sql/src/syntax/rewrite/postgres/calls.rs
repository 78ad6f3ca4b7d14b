//! Calls by name. A name that PostgreSQL lacks keeps Gamay's meaning.

use super::overloads::has_signature;
use super::signatures::REFUSED;
use super::{Operand, Rewriter, aggregates, casts, replace_null, unless_null, unsupported};
use crate::error::{Result, SqlError};
use crate::syntax::rewrite::calls::{expressions, has_clauses};
use crate::syntax::rewrite::expr::{call, case, text};
use crate::syntax::rewrite::inference::{call_arguments_mut, call_name, constant_text};
use crate::syntax::rewrite::query::last_part;
use crate::syntax::rewrite::{PARAM, name_of};
use crate::syntax::scope::Aliases;
use crate::syntax::sql_type::Base;
use datafusion::sql::sqlparser::ast::{BinaryOperator, Expr, Ident};
use datafusion::sql::sqlparser::tokenizer::Span;
use shard_plan::datetime::Zone;

/// The scalar functions that are not in the table of signatures.
const SPECIAL: &[&str] = &[
    "age",
    "clock_timestamp",
    "coalesce",
    "concat",
    "concat_ws",
    "current_date",
    "current_timestamp",
    "date",
    "date_part",
    "date_trunc",
    "greatest",
    "json_extract_path",
    "json_extract_path_text",
    "jsonb_extract_path",
    "jsonb_extract_path_text",
    "least",
    "localtimestamp",
    "now",
    "nullif",
    "statement_timestamp",
    "timezone",
    "to_date",
    "transaction_timestamp",
];

impl Rewriter<'_> {
    /// `None` if the common rules rewrite the call.
    pub(super) fn postgres_call(&mut self, expr: &mut Expr, aliases: Aliases) -> Result<Option<Operand>> {
        let Expr::Function(function) = expr else { return Ok(None) };
        let name = last_part(&function.name).to_lowercase();
        if let [schema, _] = function.name.0.as_slice()
            && schema.as_ident().is_some_and(|schema| schema.value.eq_ignore_ascii_case("pg_catalog"))
        {
            function.name = name_of(Ident::new(&name));
        }
        if REFUSED.contains(&name.as_str()) {
            return Err(unsupported(format_args!("function {name}")));
        }
        if aggregates::NAMES.contains(&name.as_str()) {
            return self.postgres_aggregate(&name, expr, aliases).map(Some);
        }
        if !has_signature(&name) && !SPECIAL.contains(&name.as_str()) {
            return Ok(None);
        }
        if name == "generate_series" {
            return Err(unsupported("generate_series outside of FROM"));
        }
        if has_clauses(function) {
            return Err(unsupported(format_args!("this use of {name}")));
        }
        let operands = self.operands(&mut expressions(function)?, aliases)?;
        self.scalar_call(&name, operands).map(Some)
    }

    /// The array of the values of `generate_series`.
    pub(in super::super) fn series(&mut self, args: &mut [Expr]) -> Result<Expr> {
        let operands = self.operands(args, Aliases::None)?;
        let Operand { expr, ty } = self.overloaded("generate_series", operands)?;
        Ok(self.typed(expr, ty))
    }

    fn scalar_call(&mut self, name: &str, mut operands: Vec<Operand>) -> Result<Operand> {
        match (name, operands.len()) {
            (_, 0) if let Some(now) = self.clock_call(name)? => Ok(now),
            ("coalesce" | "greatest" | "least", 1..) => self.first_or_extreme(name, operands),
            ("nullif", 2) => self.null_if(operands.remove(0), operands.remove(0)),
            ("concat", 1..) => self.joined(text(""), operands),
            ("concat_ws", 2..) => {
                let separator = self.coerce(operands.remove(0), Base::String.into(), name)?;
                self.joined(separator.expr, operands)
            }
            ("date", 1) => self.convert(operands.remove(0), Base::Date.into()),
            ("date_part" | "date_trunc", 2..) if replace_null(&mut operands[0], "day") => {
                Ok(unless_null(true, self.scalar_call(name, operands)?))
            }
            ("date_part", 2) => self.date_part(&operands.remove(0), operands.remove(0)),
            ("date_trunc", 2 | 3) => self.date_trunc(&operands.remove(0), operands.remove(0), operands.first()),
            ("timezone", 2) => self.at_time_zone(operands),
            ("to_date" | "to_timestamp", 2) => {
                let to = if name == "to_date" { Base::Date } else { Base::TimestampTz };
                self.parse_by_template(operands.remove(0), operands.remove(0), to)
            }
            ("to_char", 2) if operands[0].ty.base == Base::Timestamp && has_zone_field(&operands[1].expr) => {
                Err(unsupported("TZ in the template of a timestamp without a time zone"))
            }
            ("to_char", 2) if matches!(self.zone, Zone::Fixed(_)) && has_zone_field(&operands[1].expr) => {
                Err(unsupported("TZ in a session whose time zone is an offset"))
            }
            ("to_char", 2) => {
                if constant_text(&operands[1].expr) == Some("") {
                    self.note_difference("an empty template");
                }
                self.overloaded(name, operands)
            }
            ("age", 1) => {
                let today = self.clock_call("current_date")?;
                self.overloaded(name, today.into_iter().chain(operands).collect())
            }
            (_, 2..) if name.contains("_extract_path") => {
                let document = if name.starts_with("jsonb") { Base::Jsonb } else { Base::Json };
                let document = self.coerce(operands.remove(0), document.into(), name)?;
                operands.insert(0, document);
                self.json_path(operands, name.ends_with("_text"))
            }
            _ => self.overloaded(name, operands),
        }
    }

    /// GREATEST and LEAST skip nulls.
    fn first_or_extreme(&mut self, name: &str, operands: Vec<Operand>) -> Result<Operand> {
        let mut values: Vec<Expr> = operands.into_iter().map(|operand| self.typed(operand.expr, operand.ty)).collect();
        let ty = self.unify_as_postgres(values.iter_mut().collect(), name)?;
        if name == "coalesce" && matches!(ty.single(), Some(Base::Json | Base::Jsonb)) {
            // The function would give a STRING for a literal.
            let mut branches = Vec::new();
            for value in values {
                branches.push((Expr::IsNotNull(Box::new(self.repeat(&value)?)), value));
            }
            return Ok(Operand { expr: case(branches, None), ty });
        }
        if name == "coalesce" {
            return Ok(Operand { expr: call(name, values, Span::empty()), ty });
        }
        if matches!(ty.single(), None | Some(Base::Json | Base::Jsonb)) {
            return Err(unsupported(format_args!("{name} of {ty}")));
        }
        self.note_difference(name);
        Ok(Operand { expr: call(&format!("pg{name}"), values, Span::empty()), ty })
    }

    fn null_if(&mut self, value: Operand, other: Operand) -> Result<Operand> {
        let common = super::coercion::common_type([value.ty, other.ty].into_iter(), "nullif")?;
        if value.ty.base == Base::Literal && common != Base::String.into() {
            self.note_difference(&format!("a string literal as {common} in nullif"));
        } else if value.ty.base == Base::Date && common != value.ty {
            self.note_difference("a date beside a timestamp in nullif");
        }
        // The result has the type that the first argument is compared in. Integers and times have mixed operators.
        let is_mixed = value.ty.base.is_integer() && common.base.is_integer() || !common.base.is_number();
        let to = match (value.ty.base, common.base) {
            (Base::Float, _) => value.ty,
            (own, _) if is_mixed && !own.is_untyped() => value.ty,
            (own, Base::Float) if !own.is_untyped() => Base::Double.into(),
            _ => common,
        };
        let value = self.convert(value, to)?;
        let (left, mut right) = (self.typed(value.expr, value.ty), self.typed(other.expr, other.ty));
        let mut compared = crate::checkpoint::copy(&left);
        self.unify_uuids(&mut compared, &mut right)?;
        let is_other = Expr::IsNotTrue(Box::new(self.comparison(&compared, BinaryOperator::Eq, right)?));
        Ok(Operand { expr: case(vec![(is_other, left)], None), ty: value.ty })
    }

    /// `concat` and `concat_ws` skip nulls, and write a boolean as `t` or `f`.
    fn joined(&mut self, separator: Expr, operands: Vec<Operand>) -> Result<Operand> {
        let mut args = vec![separator];
        for operand in operands {
            let template = if operand.ty == Base::Boolean.into() { "left($1, 1)" } else { "$1" };
            let value = self.convert(operand, Base::String.into())?.expr;
            args.push(self.expand(template, [value])?);
        }
        self.note_difference("concat");
        Ok(Operand { expr: call("concatws", args, Span::empty()), ty: Base::String.into() })
    }

    /// `||` takes any value beside a string.
    pub(super) fn concatenation(&mut self, operands: Vec<Operand>) -> Result<Operand> {
        let has = |test: fn(Option<Base>) -> bool| operands.iter().any(|operand| test(operand.ty.single()));
        let is_text = has(|base| base == Some(Base::String))
            || has(|base| base.is_some_and(Base::is_untyped))
                && !has(|base| matches!(base, Some(Base::Bytes | Base::Jsonb)));
        if !is_text || has(|base| base.is_none()) {
            return Err(unsupported(format_args!("operator {} || {}", operands[0].ty, operands[1].ty)));
        }
        let texts = operands.into_iter().map(|operand| Ok(self.convert(operand, Base::String.into())?.expr));
        let texts = texts.collect::<Result<Vec<_>>>()?;
        Ok(Operand { expr: call("concat", texts, Span::empty()), ty: Base::String.into() })
    }

    /// The operands are the document and the steps.
    pub(super) fn json_path(&mut self, mut operands: Vec<Operand>, as_text: bool) -> Result<Operand> {
        let Operand { mut expr, ty } = operands.remove(0);
        if !matches!(ty.single(), Some(Base::Json | Base::Jsonb)) || operands.len() > crate::depth::MAX_LEAF_DEPTH {
            return Err(SqlError::validation(format!("a JSON path takes json or jsonb and a few steps, not {ty}")));
        }
        for step in operands {
            let step = self.coerce(step, Base::String.into(), "a JSON path")?;
            expr = self.expand("pgjsonstep($1, $2)", [expr, step.expr])?;
        }
        self.note_difference("a JSON path");
        Ok(if as_text {
            Operand { expr: self.expand("pgjsontext($1)", [expr])?, ty: Base::String.into() }
        } else {
            Operand { expr, ty }
        })
    }

    /// A rewritten call of one of Gamay's own functions, or a subscript of a map.
    pub(super) fn foreign_call(&mut self, expr: &mut Expr) -> Result<()> {
        if call_name(expr) == PARAM {
            return Ok(());
        }
        if self.has_numeric_cast && call_arguments_mut(expr).iter().any(|arg| casts::short_decimal(arg).is_some()) {
            self.note_difference(&format!("a numeric literal in {}", call_name(expr)));
        }
        plain_fractions(expr);
        self.temporal(expr)
    }
}

/// Gamay's functions take a literal fraction as a DOUBLE.
pub(super) fn plain_fractions(call: &mut Expr) {
    for argument in call_arguments_mut(call) {
        if let Some(double) = casts::short_decimal(argument) {
            *argument = double;
        }
    }
}

fn has_zone_field(template: &Expr) -> bool {
    constant_text(template).is_some_and(|template| template.to_uppercase().contains("TZ"))
}
