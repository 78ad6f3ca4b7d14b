//! JSON text of a value of an Arrow array: how lists of lists, maps and structs are stored.

use arrow_array::cast::AsArray;
use arrow_array::types::{Float32Type, Float64Type};
use arrow_array::{Array, ArrayRef};
use arrow_cast::display::{ArrayFormatter, FormatOptions};
use arrow_schema::DataType as Arrow;

use super::binary::{BYTES_TAG, contains_bytes};

/// Appends the JSON of `array[row]`. Binary is hexadecimal text, NaN and the infinities are strings, a map is an object.
pub(crate) fn write(array: &ArrayRef, row: usize, out: &mut Vec<u8>) -> Result<(), String> {
    value::<false, false>(array, row, out)
}

/// Like [`write()`], with [`BYTES_TAG`] after bytes.
pub(crate) fn write_tagged(array: &ArrayRef, row: usize, out: &mut Vec<u8>) -> Result<(), String> {
    value::<false, true>(array, row, out)
}

/// Like [`write_tagged`], with all digits of large floats, for text that may be read into an integer column.
pub(crate) fn write_exact(array: &ArrayRef, row: usize, out: &mut Vec<u8>) -> Result<(), String> {
    value::<true, true>(array, row, out)
}

fn value<const EXACT: bool, const TAGGED: bool>(array: &ArrayRef, row: usize, out: &mut Vec<u8>) -> Result<(), String> {
    if array.is_null(row) {
        out.extend_from_slice(b"null");
        return Ok(());
    }
    match array.data_type() {
        Arrow::Null => out.extend_from_slice(b"null"),
        Arrow::Union(..) => {
            let a = array.as_union();
            value::<EXACT, TAGGED>(a.child(a.type_id(row)), a.value_offset(row), out)?;
        }
        Arrow::Struct(fields) => {
            let a = array.as_struct();
            out.push(b'{');
            for (i, (field, column)) in fields.iter().zip(a.columns()).enumerate() {
                if i > 0 {
                    out.push(b',');
                }
                crate::json::write_string(field.name(), out);
                out.push(b':');
                value::<EXACT, TAGGED>(column, row, out)?;
            }
            out.push(b'}');
        }
        Arrow::List(_) => list::<EXACT, TAGGED>(&array.as_list::<i32>().value(row), out)?,
        Arrow::LargeList(_) => list::<EXACT, TAGGED>(&array.as_list::<i64>().value(row), out)?,
        Arrow::FixedSizeList(..) => list::<EXACT, TAGGED>(&array.as_fixed_size_list().value(row), out)?,
        Arrow::ListView(_) => list::<EXACT, TAGGED>(&array.as_list_view::<i32>().value(row), out)?,
        Arrow::LargeListView(_) => list::<EXACT, TAGGED>(&array.as_list_view::<i64>().value(row), out)?,
        Arrow::Map(..) => {
            let entries = array.as_map().value(row);
            out.push(b'{');
            for i in 0..entries.len() {
                if i > 0 {
                    out.push(b',');
                }
                crate::json::write_string(&text(entries.column(0), i)?, out);
                out.push(b':');
                value::<EXACT, TAGGED>(entries.column(1), i, out)?;
            }
            out.push(b'}');
        }
        Arrow::Boolean => out.extend_from_slice(if array.as_boolean().value(row) { b"true" } else { b"false" }),
        t if t.is_numeric() => {
            let exact = match t {
                Arrow::Float32 if EXACT => {
                    crate::number::exact_text_f32(array.as_primitive::<Float32Type>().value(row))
                }
                Arrow::Float64 if EXACT => crate::number::exact_text(array.as_primitive::<Float64Type>().value(row)),
                _ => None,
            };
            let shown = exact.map_or_else(|| text(array, row), Ok)?;
            // JSON has no NaN and no infinity.
            if crate::number::look(shown.as_bytes()) == crate::number::Look::Special {
                crate::json::write_string(&shown, out);
            } else {
                out.extend_from_slice(shown.as_bytes());
            }
        }
        t => {
            let shown = text(array, row)?;
            crate::json::write_string(&shown, out);
            if TAGGED && contains_bytes(t) && !shown.is_empty() {
                out.insert(out.len() - 1, BYTES_TAG);
            }
        }
    }
    Ok(())
}

fn list<const EXACT: bool, const TAGGED: bool>(items: &ArrayRef, out: &mut Vec<u8>) -> Result<(), String> {
    out.push(b'[');
    for i in 0..items.len() {
        if i > 0 {
            out.push(b',');
        }
        value::<EXACT, TAGGED>(items, i, out)?;
    }
    out.push(b']');
    Ok(())
}

fn text(array: &ArrayRef, row: usize) -> Result<String, String> {
    let options = FormatOptions::default();
    ArrayFormatter::try_new(array.as_ref(), &options)
        .and_then(|formatter| formatter.value(row).try_to_string())
        .map_err(|e| format!("the value cannot be shown as text: {e}"))
}
