//! Builds expressions from short templates such as `plus(strpos($1, $2), 1)`.
//!
//! | In a template | Meaning |
//! |---|---|
//! | `name(...)`, `not(x)`, `'text'`, `12`, `$1` | A call of a registered function, NOT, literals, and the first operand |
//! | `int(x)`, `long(x)`, `decimal(x)`, `real(x)`, `double(x)`, `string(x)` | A cast of the representation |
//! | `zone` | The session's time zone |
//! | `local(x)`, `utc(x)` | The wall clock in that zone at an instant, and the reverse |
//! | `add(time, interval, zone)` | The sum |

use super::expr::{call, take, text};
use super::{CAST, Rewriter};
use crate::error::{Result, SqlError};
use datafusion::sql::sqlparser::ast::{Expr, Value};
use datafusion::sql::sqlparser::tokenizer::Span;
use shard_plan::datetime::Zone;

pub(super) fn cast_to(value: Expr, ty: &str) -> Expr {
    call(CAST, vec![value, text(ty)], Span::empty())
}

impl Rewriter<'_> {
    /// The operands are rewritten already.
    pub(super) fn expand(&mut self, mut template: &str, operands: impl Into<Vec<Expr>>) -> Result<Expr> {
        self.term(&mut template, &mut operands.into())
    }

    fn term(&mut self, rest: &mut &str, operands: &mut [Expr]) -> Result<Expr> {
        let (word, after) = rest.split_at(rest.find(['(', ',', ')']).unwrap_or(rest.len()));
        *rest = after;
        let word = word.trim_start();
        if let Some(arguments) = rest.strip_prefix('(') {
            *rest = arguments;
            let mut args = Vec::new();
            while !rest.is_empty() && !rest.starts_with(')') {
                args.push(self.term(rest, operands)?);
                *rest = rest.trim_start_matches(',');
            }
            *rest = rest.strip_prefix(')').unwrap_or(rest);
            return self.template_call(word, args);
        }
        if let Some(position) = word.strip_prefix('$') {
            let operand = position.parse::<usize>().ok().and_then(|position| operands.get_mut(position - 1));
            let operand = operand.ok_or_else(|| SqlError::planning(format!("a template has no operand {word}")))?;
            return if rest.contains(word) { self.repeat(operand) } else { Ok(take(operand)) };
        }
        Ok(match word {
            "zone" => self.zone_literal(),
            _ if word.starts_with('\'') => text(word.trim_matches('\'')),
            _ => Expr::value(Value::Number(word.to_owned(), false)),
        })
    }

    fn zone_literal(&mut self) -> Expr {
        if self.zone != Zone::Utc {
            self.note_difference("the session's time zone");
        }
        text(&self.zone.name())
    }

    fn template_call(&mut self, name: &str, mut args: Vec<Expr>) -> Result<Expr> {
        self.grow(1)?;
        Ok(match (name, args.as_mut_slice()) {
            ("int" | "long" | "double" | "string", [value]) => cast_to(take(value), &name.to_uppercase()),
            ("decimal", [value]) => cast_to(take(value), "BIG_DECIMAL"),
            ("real", [value]) => cast_to(take(value), "FLOAT"),
            ("local" | "utc", [value]) if self.zone == Zone::Utc => take(value),
            ("local" | "utc", [value]) => {
                let function = if name == "local" { "pgtolocal" } else { "pgfromlocal" };
                call(function, vec![take(value), self.zone_literal()], Span::empty())
            }
            ("not", [value]) => super::expr::negate(true, take(value)),
            ("add", [time, interval, zone]) => super::intervals::add(take(time), take(interval), take(zone))?,
            _ => call(name, args, Span::empty()),
        })
    }
}
