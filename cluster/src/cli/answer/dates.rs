//! Restores the DATE columns of a result. Pinot's format has no such type, so the broker marks their names on request.

use super::{Columns, Sink};
use anyhow::Result;
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

pub const OPTION: &str = "markDateColumns=true";
const MARK: &str = " [DATE]";

pub fn restore(sink: Box<dyn Sink>) -> Box<dyn Sink> {
    Box::new(Dates { sink, is_date: Vec::new() })
}

struct Dates {
    sink: Box<dyn Sink>,
    is_date: Vec<bool>,
}

impl Sink for Dates {
    fn columns(&mut self, columns: &Columns) -> Result<()> {
        let (mut column_names, mut column_data_types) =
            (columns.column_names.clone(), columns.column_data_types.clone());
        for (name, ty) in column_names.iter_mut().zip(&mut column_data_types) {
            let is_date = name.ends_with(MARK) && ty.starts_with("TIMESTAMP");
            if is_date {
                name.truncate(name.len() - MARK.len());
                *ty = ty.replace("TIMESTAMP", "DATE");
            }
            self.is_date.push(is_date);
        }
        self.sink.columns(&Columns { column_names, column_data_types })
    }

    fn row(&mut self, row: &RawValue) -> Result<()> {
        if !self.is_date.contains(&true) {
            return self.sink.row(row);
        }
        let mut cells: Vec<Box<RawValue>> = serde_json::from_str(row.get())?;
        for (cell, _) in cells.iter_mut().zip(&self.is_date).filter(|(_, is_date)| **is_date) {
            *cell = to_raw_value(&without_time(serde_json::from_str(cell.get())?))?;
        }
        self.sink.row(&to_raw_value(&cells)?)
    }

    fn field(&mut self, name: &str, value: &RawValue) -> Result<()> {
        self.sink.field(name, value)
    }

    fn end(&mut self) -> Result<()> {
        self.sink.end()
    }
}

fn without_time(value: Value) -> Value {
    match value {
        Value::String(time) => time.split(' ').next().into(),
        Value::Array(times) => times.into_iter().map(without_time).collect(),
        other => other,
    }
}
