//! Keeps transforms from reading the hexadecimal digits of bytes as a decimal number.
//!
//! Functions see bytes in a string or a JSON document as hexadecimal text. Where that text is on its way to a number, they
//! read a copy of the input in which bytes have the label of [`crate::convert::binary`].

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef, ListArray, StringArray};
use segfmt::DataType;
use shard_plan::{Expr, Scalar};

use super::{RowFunction, operands_mut};
use crate::batch::RawColumn;
use crate::convert::arrow_json;
use crate::convert::binary::{LABEL, contains_bytes, has_tag, keeps_hex, replace_tags};

/// A function whose conversions to numbers read labeled copies. These follow its original inputs.
pub(super) struct Rewritten {
    pub(super) function: RowFunction,
    /// The strings that its JSON filters compare with. Bytes equal to one get no label, so that they still match.
    pub(super) filter_values: BTreeSet<String>,
}

impl Rewritten {
    /// `to_number`: the function's result is itself converted to a number.
    pub(super) fn new(function: &RowFunction, to_number: bool) -> Rewritten {
        let mut rewritten = Rewritten { function: function.clone(), filter_values: BTreeSet::new() };
        let mut expr = function.expr.clone();
        rewritten.visit(&mut expr, to_number);
        rewritten.function.expr = expr;
        rewritten
    }

    fn visit(&mut self, expr: &mut Expr, to_number: bool) {
        let to_number = to_number && matches!(expr.ty().data, DataType::String | DataType::Json);
        match expr {
            Expr::Column { index, .. } if to_number => {
                let inputs = &mut self.function.inputs;
                let name = inputs[*index as usize].clone();
                if inputs.iter().filter(|input| **input == name).count() == 1 {
                    inputs.push(name.clone());
                }
                *index = inputs.iter().rposition(|input| *input == name).expect("the copy is an input") as u32;
            }
            Expr::Cast { expr, to, .. } => self.visit(expr, to_number || !keeps_hex(to.data)),
            Expr::Case { branches, otherwise, .. } => {
                for (when, then) in branches {
                    self.visit(when, false);
                    self.visit(then, to_number);
                }
                if let Some(otherwise) = otherwise {
                    self.visit(otherwise, to_number);
                }
            }
            Expr::Call { function, args, ty, .. } => {
                let is_json = function.contains("json");
                let is_predicate = ty.data == DataType::Boolean && !function.contains("extract");
                let extracts_number = is_json && !keeps_hex(ty.data) && !is_predicate;
                let to_number = to_number || extracts_number;
                for (position, argument) in args.iter_mut().enumerate() {
                    if is_json && to_number {
                        self.add_filter_values(argument);
                    }
                    self.visit(argument, to_number && (is_json || returns_argument(function, position)));
                }
            }
            other => operands_mut(other).into_iter().for_each(|operand| self.visit(operand, false)),
        }
    }

    fn add_filter_values(&mut self, argument: &Expr) {
        let constant = match argument {
            Expr::Literal(value) => Some(value),
            Expr::Param { index, .. } => self.function.params.get(*index as usize),
            _ => None,
        };
        if let Some(Scalar::String(path)) = constant {
            let quoted = path.split(['\'', '"']).skip(1);
            let digits = quoted.filter(|text| cluster_types::hex::decode(text).is_some());
            self.filter_values.extend(digits.map(str::to_owned));
        }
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
pub(super) fn copy(
    plain: &ArrayRef,
    raw: &RawColumn,
    rows: Option<&[usize]>,
    filter_values: &BTreeSet<String>,
) -> ArrayRef {
    let source = |row: usize| labeled_cell(raw, rows.map_or(row, |rows| rows[row]), filter_values);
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
fn labeled_cell(raw: &RawColumn, row: usize, filter_values: &BTreeSet<String>) -> Option<String> {
    let mut json = Vec::new();
    let tagged = match raw {
        RawColumn::Missing => return None,
        RawColumn::Text(text) => text.cell(row).1,
        RawColumn::Arrow(array) => {
            arrow_json::write_tagged(array, row, &mut json).ok()?;
            &json
        }
    };
    if !has_tag(tagged) {
        return None;
    }
    let mut labeled = String::from_utf8_lossy(&replace_tags(tagged, LABEL)).into_owned();
    for value in filter_values {
        labeled = labeled.replace(&format!("\"{value}{LABEL}\""), &format!("\"{value}\""));
    }
    Some(labeled)
}

/// Avro bytes that were read as UTF-8 are text, and differ from their digits among the cell's labeled `strings`.
fn label_scalar(value: &str, strings: &HashSet<&str>) -> String {
    let labeled = format!("{}{LABEL}", value.trim_matches('"'));
    if strings.contains(labeled.as_str()) { labeled } else { value.to_owned() }
}
