//! Operators on MAP and UUID columns, which later stages see as JSON and STRING.

use super::expr::{call, is_comparison, or_default, string_literal, take, text};
use super::{CAST, Rewriter};
use crate::catalog::{ColumnInfo, TableInfo, scalar_of};
use crate::error::{Result, SqlError};
use crate::syntax::scope::{Column, Logical};
use crate::syntax::sql_type::{Base, SqlType};
use cluster_types::Dialect;
use cluster_types::{LogicalType, default_null};
use datafusion::sql::sqlparser::ast::{Expr, Spanned};
use datafusion::sql::sqlparser::tokenizer::Span;
use shard_plan::datetime::Zone;

impl Rewriter<'_> {
    pub(super) fn table_columns(&self, table: &TableInfo) -> Vec<Column> {
        let (schema, standard_nulls) = (self.catalog.schema(&table.name), (self.standard_nulls)(table));
        let logical = |name: &str| Some(Logical { ty: schema?.logical_type(name)?, standard_nulls });
        let column = |column: &ColumnInfo| {
            let ty = Some(self.column_type(table, column));
            Column { logical: logical(&column.name), ty, ..Column::new(&column.name) }
        };
        table.columns.iter().map(column).collect()
    }

    pub(super) fn column_type(&self, table: &TableInfo, column: &ColumnInfo) -> SqlType {
        let is_date = self.catalog.schema(&table.name).is_some_and(|schema| schema.is_date(&column.name));
        // The dates of a list are not moved to the session's zone.
        let is_moved = !column.ty.multi || self.zone == Zone::Utc || self.dialect == Dialect::Postgres;
        if is_date && is_moved { SqlType { base: Base::Date, is_array: column.ty.multi } } else { column.ty.into() }
    }

    /// The declared type of a resolved column reference.
    pub(super) fn logical_type(&self, expr: &Expr) -> Option<Logical> {
        let Expr::CompoundIdentifier(parts) = expr else { return None };
        let [table, name] = parts.as_slice() else { return None };
        let mut relations = self.scopes.iter().rev().flat_map(|scope| &scope.relations);
        let columns = &relations.find(|relation| relation.name == table.value)?.columns;
        columns.iter().find(|column| column.logical.is_some() && column.name == name.value)?.logical
    }

    /// `value[index]` on a map, a JSON object or an array.
    pub(super) fn subscript(&mut self, value: Expr, index: Expr, span: Span) -> Result<Expr> {
        let Some(Logical { ty: LogicalType::Map(values), standard_nulls }) = self.logical_type(&value) else {
            if self.dialect == Dialect::Postgres {
                return self.array_element(value, index);
            }
            let is_key = string_literal(&index).is_some_and(|key| key.parse::<i64>().is_err());
            return Ok(call(if is_key { "mapitem" } else { "item" }, vec![value, index], span));
        };
        let item = call(CAST, vec![call("mapitem", vec![value, index], span), text(values.pinot_name())], span);
        Ok(if standard_nulls { item } else { or_default(item, &scalar_of(&default_null::standard(values, false))) })
    }

    /// Casts what a resolved comparison compares with a UUID column, so that the spelling does not matter.
    pub(super) fn compare_as_uuids(&self, comparison: &mut Expr) -> Result<()> {
        let is_uuid = |expr: &Expr| self.logical_type(expr).is_some_and(|logical| logical.ty == LogicalType::Uuid);
        let cast = |expr: &mut Expr| {
            let span = expr.span();
            *expr = call("casttouuid", vec![take(expr)], span);
        };
        match comparison {
            Expr::BinaryOp { left, op, right } if is_comparison(op) => match (is_uuid(left), is_uuid(right)) {
                (true, false) => cast(right),
                (false, true) => cast(left),
                _ => {}
            },
            Expr::Between { expr, low, high, .. } if is_uuid(expr) => {
                [&mut **low, &mut **high].into_iter().for_each(cast)
            }
            // The elements stay literals, so that the list is one set lookup. It is no parameter of the plan.
            Expr::InList { expr, list, .. } if is_uuid(expr) => {
                for element in list {
                    super::expr::unmark(element);
                    match string_literal(element) {
                        Some(written) => *element = text(&canonical_uuid(written)?),
                        None => cast(element),
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}

fn canonical_uuid(written: &str) -> Result<String> {
    let uuid = uuid::Uuid::try_parse(written);
    uuid.map(|uuid| uuid.to_string()).map_err(|_| SqlError::validation(format!("cannot cast '{written:.64}' to UUID")))
}
