//! Rows under construction, column by column.

use arrow_array::ArrayRef;
use arrow_array::builder::{BooleanBuilder, Int64Builder, StringBuilder, TimestampMillisecondBuilder};
use cluster_sql::ColumnInfo;
use shard_plan::Type;
use std::sync::Arc;

/// A value of a row.
#[derive(Debug, Clone, Copy)]
pub enum Cell<'a> {
    Null,
    Text(&'a str),
    Long(i64),
    /// Milliseconds since 1970.
    Time(i64),
    Boolean(bool),
}

enum Column {
    Text(StringBuilder),
    Long(Int64Builder),
    Time(TimestampMillisecondBuilder),
    Boolean(BooleanBuilder),
}

pub struct Rows {
    columns: Vec<(String, Type, Column)>,
}

impl Rows {
    pub fn new(columns: &[ColumnInfo]) -> Rows {
        let empty = |column: &ColumnInfo| {
            let values = match column.ty {
                Type::STRING => Column::Text(StringBuilder::new()),
                Type::LONG => Column::Long(Int64Builder::new()),
                Type::TIMESTAMP => Column::Time(TimestampMillisecondBuilder::new()),
                Type::BOOLEAN => Column::Boolean(BooleanBuilder::new()),
                other => unreachable!("no system table has a column of type {other}"),
            };
            (column.name.clone(), column.ty, values)
        };
        Rows { columns: columns.iter().map(empty).collect() }
    }

    /// Adds a row: a cell for each column, of its type or null.
    pub fn push<const N: usize>(&mut self, cells: [Cell<'_>; N]) {
        assert_eq!(N, self.columns.len(), "cells of a row");
        for ((name, _, column), cell) in self.columns.iter_mut().zip(cells) {
            match (column, cell) {
                (Column::Text(values), Cell::Text(text)) => values.append_value(text),
                (Column::Text(values), Cell::Null) => values.append_null(),
                (Column::Long(values), Cell::Long(number)) => values.append_value(number),
                (Column::Long(values), Cell::Null) => values.append_null(),
                (Column::Time(values), Cell::Time(ms)) => values.append_value(ms),
                (Column::Time(values), Cell::Null) => values.append_null(),
                (Column::Boolean(values), Cell::Boolean(yes)) => values.append_value(yes),
                (Column::Boolean(values), Cell::Null) => values.append_null(),
                (_, cell) => unreachable!("{cell:?} in the column {name}"),
            }
        }
    }

    pub fn finish(self) -> Vec<(String, Type, ArrayRef)> {
        let array = |column: Column| -> ArrayRef {
            match column {
                Column::Text(mut values) => Arc::new(values.finish()),
                Column::Long(mut values) => Arc::new(values.finish()),
                Column::Time(mut values) => Arc::new(values.finish()),
                Column::Boolean(mut values) => Arc::new(values.finish()),
            }
        };
        self.columns.into_iter().map(|(name, ty, column)| (name, ty, array(column))).collect()
    }
}

impl<'a> From<&'a str> for Cell<'a> {
    fn from(text: &'a str) -> Cell<'a> {
        Cell::Text(text)
    }
}

impl From<bool> for Cell<'_> {
    fn from(yes: bool) -> Self {
        Cell::Boolean(yes)
    }
}

impl From<u64> for Cell<'_> {
    fn from(number: u64) -> Self {
        Cell::Long(i64::try_from(number).unwrap_or(i64::MAX))
    }
}

impl From<usize> for Cell<'_> {
    fn from(number: usize) -> Self {
        Cell::from(number as u64)
    }
}

impl From<u32> for Cell<'_> {
    fn from(number: u32) -> Self {
        Cell::Long(i64::from(number))
    }
}

impl<'a, T: Into<Cell<'a>>> From<Option<T>> for Cell<'a> {
    fn from(value: Option<T>) -> Cell<'a> {
        value.map_or(Cell::Null, Into::into)
    }
}

/// A moment, where it is known.
pub fn time(ms: Option<i64>) -> Cell<'static> {
    ms.map_or(Cell::Null, Cell::Time)
}
