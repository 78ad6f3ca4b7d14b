//! Keeps transforms from reading the hexadecimal digits of bytes as a decimal number.
//!
//! Functions see bytes in a string or a JSON document as hexadecimal text. Where that text is on its way to a number, they
//! read a copy of the input in which bytes have the label of [`crate::convert::binary`].

use std::collections::HashSet;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef, ListArray, StringArray};
use segfmt::DataType;
use shard_plan::Expr;

use super::{RowFunction, operands_mut};
use crate::batch::RawColumn;
use crate::convert::arrow_json;
use crate::convert::binary::{LABEL, contains_bytes, has_tag, keeps_hex, replace_tags};

/// Makes a function's conversions to numbers read labeled copies, which follow its original inputs.
/// `to_number`: the function's result is itself converted to a number.
pub(super) fn rewrite(function: &RowFunction, to_number: bool) -> RowFunction {
    let mut function = function.clone();
    visit(&mut function.expr, &mut function.inputs, to_number);
    function
}

fn visit(expr: &mut Expr, inputs: &mut Vec<String>, to_number: bool) {
    let to_number = to_number && matches!(expr.ty().data, DataType::String | DataType::Json);
    match expr {
        Expr::Column { index, .. } if to_number => {
            let name = inputs[*index as usize].clone();
            if inputs.iter().filter(|input| **input == name).count() == 1 {
                inputs.push(name.clone());
            }
            *index = inputs.iter().rposition(|input| *input == name).expect("the copy is an input") as u32;
        }
        Expr::Cast { expr, to, .. } => visit(expr, inputs, to_number || !keeps_hex(to.data)),
        Expr::Case { branches, otherwise, .. } => {
            for (when, then) in branches {
                visit(when, inputs, false);
                visit(then, inputs, to_number);
            }
            if let Some(otherwise) = otherwise {
                visit(otherwise, inputs, to_number);
            }
        }
        Expr::Call { function, args, ty, .. } => {
            let is_json = function.contains("json");
            let is_predicate = ty.data == DataType::Boolean && !function.contains("extract");
            let extracts_number = is_json && !keeps_hex(ty.data) && !is_predicate;
            let to_number = to_number || extracts_number;
            for (position, argument) in args.iter_mut().enumerate() {
                visit(argument, inputs, to_number && (is_json || returns_argument(function, position)));
            }
        }
        other => operands_mut(other).into_iter().for_each(|operand| visit(operand, inputs, false)),
    }
}

/// Whether the function selects values from this argument, rather than computing with their characters.
fn returns_argument(function: &str, position: usize) -> bool {
    match function {
        "coalesce" | "ifnull" | "least" | "greatest" | "array" => true,
        "nullif" | "mapitem" | "item" => position == 0,
        "mapvalue" => position == 2,
        _ => function.starts_with("array"),
    }
}

/// Labels the bytes in `plain`, the strings or lists of strings that were converted from `rows` of `raw`.
pub(super) fn copy(plain: &ArrayRef, raw: &RawColumn, rows: Option<&[usize]>) -> ArrayRef {
    let source = |row: usize| labeled_cell(raw, rows.map_or(row, |rows| rows[row]));
    let has_bytes = match raw {
        RawColumn::Missing => false,
        RawColumn::Text(text) => text.from_json && has_tag(&text.data),
        RawColumn::Arrow(array) => contains_bytes(array.data_type()),
    };
    if !has_bytes {
        return plain.clone();
    }
    if let Some(lists) = plain.as_list_opt::<i32>() {
        let (field, offsets, values, nulls) = lists.clone().into_parts();
        let values = values.as_string::<i32>();
        let mut labeled = Vec::with_capacity(values.len());
        for (row, bounds) in offsets.windows(2).enumerate() {
            let source = source(row).unwrap_or_default();
            let strings: HashSet<&str> = source.split('"').collect();
            labeled.extend((bounds[0]..bounds[1]).map(|at| label_scalar(values.value(at as usize), &strings)));
        }
        return Arc::new(ListArray::new(field, offsets, Arc::new(StringArray::from(labeled)), nulls));
    }
    let label = |(row, value): (usize, Option<&str>)| {
        let value = value?;
        Some(match source(row) {
            Some(document) if document.starts_with(['{', '[']) => document,
            Some(scalar) => label_scalar(value, &scalar.split('"').collect()),
            None => value.to_owned(),
        })
    };
    Arc::new(plain.as_string::<i32>().iter().enumerate().map(label).collect::<StringArray>())
}

/// `None` if the cell has no bytes.
fn labeled_cell(raw: &RawColumn, row: usize) -> Option<String> {
    let mut json = Vec::new();
    let tagged = match raw {
        RawColumn::Missing => return None,
        RawColumn::Text(text) => text.cell(row).1,
        RawColumn::Arrow(array) => {
            arrow_json::write_tagged(array, row, &mut json).ok()?;
            &json
        }
    };
    has_tag(tagged).then(|| String::from_utf8_lossy(&replace_tags(tagged, LABEL)).into_owned())
}

/// Avro bytes that were read as UTF-8 are text, and differ from their digits among the cell's labeled `strings`.
fn label_scalar(value: &str, strings: &HashSet<&str>) -> String {
    let labeled = format!("{}{LABEL}", value.trim_matches('"'));
    if strings.contains(labeled.as_str()) { labeled } else { value.to_owned() }
}
