//! Reads the `deleteRecordColumn` of an upsert table.

use arrow_array::cast::AsArray;
use arrow_array::types::{Float32Type, Float64Type, Int32Type, Int64Type};
use arrow_array::{Array, BooleanArray};
use arrow_buffer::BooleanBuffer;
use arrow_schema::DataType;
use segfmt::decimal;

/// The rows that delete their key. As in Pinot, those have `true` in any case, `1`, or a number whose integer part is 1.
pub fn delete_markers(column: &dyn Array) -> BooleanBuffer {
    let flags = match column.data_type() {
        DataType::Boolean => column.as_boolean().clone(),
        DataType::Int32 => BooleanArray::from_unary(column.as_primitive::<Int32Type>(), |value| value == 1),
        DataType::Int64 => BooleanArray::from_unary(column.as_primitive::<Int64Type>(), |value| value == 1),
        DataType::Float32 => BooleanArray::from_unary(column.as_primitive::<Float32Type>(), |value| value as i32 == 1),
        DataType::Float64 => BooleanArray::from_unary(column.as_primitive::<Float64Type>(), |value| value as i32 == 1),
        DataType::Utf8 => {
            BooleanArray::from_unary(column.as_string::<i32>(), |text| text == "1" || text.eq_ignore_ascii_case("true"))
        }
        DataType::LargeBinary => {
            // Encoded decimals sort as their values do.
            let [one, two] = ["1", "2"].map(|text| decimal::parse(text).expect("it is a number"));
            BooleanArray::from_unary(column.as_binary::<i64>(), |bytes| (&one[..]..&two[..]).contains(&bytes))
        }
        other => unreachable!("the table config refuses a delete column of type {other}"),
    };
    match flags.nulls() {
        Some(valid) => flags.values() & valid.inner(),
        None => flags.values().clone(),
    }
}
