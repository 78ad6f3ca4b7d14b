//! Keeps a query over the catalog within its memory and time.
//!
//! Values share their parts, so a small one can stand for a huge string. Sizes here count every part as a copy, which
//! bounds what printing, comparing or casting a value costs.

use crate::error::{Error, Result};
use crate::plan::Node;
use crate::value::Value;
use regex::Regex;
use shard_plan::limits;
use shard_plan::regex_size::RegexSize;
use std::cell::{Cell, RefCell};

/// The largest row or argument list.
const VALUE_BYTES_MAX: usize = 64 << 20;
/// The most nodes in an expression that the binder repeats, such as the operand of BETWEEN.
const COPIED_NODES_MAX: usize = 100_000;
const COLUMNS_MAX: usize = 100_000;
/// A search in a shorter string is not worth an estimate.
const SHORT_BYTES: usize = 256;

/// A value in a row or an array. No integer has more digits.
pub(crate) const SLOT_BYTES: usize = size_of::<Value>();
/// A short string with its own allocation, while it is collected into an array.
pub(crate) const ELEMENT_BYTES: usize = 4 * SLOT_BYTES;

const STACK_STEP: usize = 256 << 10;

// Each statement has a thread of its own.
thread_local! {
    /// The stack is counted down to this address.
    static STACK_END: Cell<Option<usize>> = const { Cell::new(None) };
    /// Never written. It makes the allocator count the stack, which a deep expression can grow by many megabytes.
    static STACK_BALLAST: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
    static REFUSAL: Cell<Option<Error>> = const { Cell::new(None) };
}

/// Fails unless the query may allocate `bytes` more, and keep the stack that it has reached.
pub(crate) fn reserve(bytes: usize) -> Result<()> {
    let here = std::ptr::from_ref(&bytes).addr();
    match STACK_END.get() {
        None => STACK_END.set(Some(here.saturating_sub(STACK_STEP))),
        Some(end) if here < end => {
            let grown = (end - here).next_multiple_of(STACK_STEP);
            limits::reserve(grown)?;
            STACK_BALLAST.with_borrow_mut(|ballast| ballast.push(Vec::with_capacity(grown)));
            STACK_END.set(Some(end.saturating_sub(grown)));
        }
        Some(_) => {}
    }
    Ok(limits::reserve(bytes)?)
}

/// [`reserve`] for the parser's callbacks, which cannot return our error. [`take_refusal`] has it afterwards.
pub(crate) fn admits(bytes: usize) -> bool {
    reserve(bytes).map_err(|error| REFUSAL.set(Some(error))).is_ok()
}

pub(crate) fn take_refusal() -> Option<Error> {
    REFUSAL.take()
}

pub(crate) fn check_value(bytes: usize) -> Result<()> {
    if bytes > VALUE_BYTES_MAX {
        let message =
            format!("a row or value of a query over the catalog exceeds the limit of {VALUE_BYTES_MAX} bytes");
        return Err(Error::new("54000", message));
    }
    Ok(())
}

/// Call before building a value that can be far larger than its arguments.
pub(crate) fn reserve_value(bytes: usize) -> Result<()> {
    check_value(bytes)?;
    // It is built as a `String` or `Vec` and then copied.
    reserve(3 * bytes)
}

pub(crate) fn reserve_values(values: &[Value]) -> Result<()> {
    reserve_value(row_bytes(values))
}

/// Call before copying or sorting rows.
pub(crate) fn reserve_rows<'a>(rows: impl IntoIterator<Item = &'a Vec<Value>>) -> Result<()> {
    let mut total = 0;
    for row in rows {
        let bytes = row_bytes(row) + size_of_val(row);
        limits::tick(bytes)?;
        total += bytes;
    }
    reserve(total)
}

/// At least the memory of a row's values, and at least the length of their text form. Stops counting past the limit.
pub fn row_bytes(values: &[Value]) -> usize {
    bytes_within(values, false, VALUE_BYTES_MAX)
}

fn bytes_within(values: &[Value], in_array: bool, most: usize) -> usize {
    let mut total = 0;
    for value in values {
        let content = match value {
            Value::Text(text) => text.len(),
            Value::Float(_) => f64::MAX_10_EXP as usize + SLOT_BYTES,
            Value::Array(inner) => bytes_within(inner, true, most - total),
            Value::Record(inner) => bytes_within(inner, false, most - total),
            Value::Null | Value::Bool(_) | Value::Int(_) => 0,
        };
        // An array may escape every character of an element.
        let is_escaped = in_array && matches!(value, Value::Text(_) | Value::Record(_));
        total += SLOT_BYTES + if is_escaped { 2 * content } else { content };
        if total > most {
            break;
        }
    }
    total
}

/// Joins values by a separator that may be long.
pub(crate) fn join<'a>(values: impl Iterator<Item = &'a Value> + Clone, separator: &str) -> Result<Value> {
    let mut total = 0;
    for value in values.clone() {
        total += row_bytes(std::slice::from_ref(value)) + separator.len();
        if total > VALUE_BYTES_MAX {
            break;
        }
    }
    reserve_value(total)?;
    Ok(values.map(Value::text).collect::<Vec<_>>().join(separator).into())
}

/// Call before a search, which cannot be interrupted.
pub(crate) fn admit_search(regex: &Regex, text: &str) -> Result<()> {
    if text.len() > SHORT_BYTES {
        limits::tick_pairs(text.len(), RegexSize::of(regex.as_str()).length)?;
    }
    Ok(())
}

/// Call when the binder has copied the columns of a relation.
pub(crate) fn admit_columns<T>(columns: &[(String, T)]) -> Result<()> {
    check_width(columns.len())?;
    // The binder makes a few more copies.
    reserve(4 * columns.iter().map(|column| size_of_val(column) + column.0.len()).sum::<usize>())
}

pub(crate) fn check_width(columns: usize) -> Result<()> {
    if columns > COLUMNS_MAX {
        return Err(Error::new("54011", format!("a query over the catalog has at most {COLUMNS_MAX} columns")));
    }
    Ok(())
}

/// Clones an expression. Nested copies would double it at each level.
pub(crate) fn copy(node: &Node) -> Result<Node> {
    let count = node.count();
    if count > COPIED_NODES_MAX {
        let message = format!(
            "an operand that is used twice has more than {COPIED_NODES_MAX} parts when written out; simplify the statement"
        );
        return Err(Error::new("54001", message));
    }
    reserve(count * size_of::<Node>())?;
    Ok(node.clone())
}
