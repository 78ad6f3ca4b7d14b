//! The name of an unnamed output column shows its literals. A cached plan must show those of each statement.

use super::names::{output_name, shortened};
use super::visit::visit_expressions_mut;
use crate::checkpoint::copy;
use cluster_statement::{Shape, lexer};
use datafusion::sql::sqlparser::ast::{Expr, TypedString, Value};
use std::collections::HashMap;
use std::ops::ControlFlow;

/// Encloses `N` and the number of a literal. Where the name is in lower case, so is the `N`.
const MARKER: char = '\u{1}';

/// A name with markers in place of its literals.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct NameTemplate(String);

impl NameTemplate {
    /// `places` has the number of each literal by its line and column.
    pub fn of(expr: &Expr, places: &HashMap<(u64, u64), u32>) -> NameTemplate {
        let mut expr = copy(expr);
        let _ = visit_expressions_mut(&mut expr, |part| {
            if let Expr::Value(value) | Expr::TypedString(TypedString { value, .. }) = part
                && let Some(literal) = places.get(&(value.span.start.line, value.span.start.column))
            {
                value.value = Value::Placeholder(format!("{MARKER}N{literal}{MARKER}"));
            }
            // A list is one literal, which stands where its first value does.
            if let Expr::InList { list, .. } = part
                && let [first, _, ..] = &list[..]
                && let Expr::Value(value) = if let Expr::UnaryOp { expr, .. } = first { &**expr } else { first }
                && matches!(&value.value, Value::Placeholder(marker) if marker.starts_with(MARKER))
            {
                *list = vec![Expr::Value(value.clone())];
            }
            ControlFlow::Continue(())
        });
        NameTemplate(output_name(&expr))
    }

    pub fn has_literals(&self) -> bool {
        self.0.contains(MARKER)
    }

    /// `None` if the template was cut short.
    pub fn render(&self, shape: &Shape<'_>) -> Option<String> {
        let mut name = String::new();
        for (at, piece) in self.0.split(MARKER).enumerate() {
            if at.is_multiple_of(2) {
                name.push_str(piece);
                continue;
            }
            let literal = piece.get(1..)?.parse().ok().filter(|literal| *literal < shape.literals())?;
            let mut push = |written: &str| match written {
                "," => name.push_str(", "),
                "(" | ")" => {}
                _ if piece.starts_with('n') && !written.starts_with('\'') => name.push_str(&written.to_lowercase()),
                _ => name.push_str(written),
            };
            let written = shape.written(literal);
            match shape.one(literal) {
                Some(_) => push(written),
                None => lexer::tokens(written).ok()?.iter().for_each(|token| push(token.text(written))),
            }
        }
        Some(shortened(name))
    }
}

/// How the names of a plan's columns follow the literals.
#[derive(Debug, Default)]
pub(crate) struct ColumnNames {
    pub templates: Vec<(usize, NameTemplate)>,
    /// Literals that cannot be parameters, because a name without a template may show them.
    pub fixed: Vec<u32>,
}

impl ColumnNames {
    /// `unnamed` has the name and the template of each unnamed column in the statement, subqueries included.
    pub fn of(columns: &[&str], unnamed: &[(String, NameTemplate)], shape: &Shape<'_>, sql: &str) -> ColumnNames {
        // A column that is referred to by such a name is found by its literals.
        let is_quoted = |name: &str| {
            sql.contains(['"', '`'])
                && sql.to_lowercase().replace('`', "\"").contains(&format!("\"{}\"", name.to_lowercase()))
        };
        let mut frozen: Vec<&str> = unnamed.iter().map(|(name, _)| &**name).filter(|name| is_quoted(name)).collect();
        let mut templates = Vec::new();
        for (at, column) in columns.iter().enumerate() {
            let mut found = unnamed.iter().filter(|(name, _)| name == column).map(|(_, template)| template);
            match found.next() {
                Some(first) if found.all(|other| other == first) && first.render(shape).as_deref() == Some(column) => {
                    templates.extend(first.has_literals().then(|| (at, first.clone())));
                }
                _ if column.contains(['(', ' ']) => frozen.push(column),
                _ => {}
            }
        }
        let frozen = frozen.join(" ").to_lowercase();
        let is_shown = |literal: &usize| match shape.one(*literal) {
            // Quotes within a string are not always shown as they were written.
            Some(_) => shape.written(*literal).to_lowercase().split('\'').all(|piece| frozen.contains(piece)),
            None => frozen.contains("in ("),
        };
        let literals = 0..if frozen.is_empty() { 0 } else { shape.literals() };
        ColumnNames { templates, fixed: literals.filter(is_shown).map(|literal| literal as u32).collect() }
    }
}
