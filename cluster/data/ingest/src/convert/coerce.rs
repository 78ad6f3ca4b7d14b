//! The lossy numeric conversions of the Pinot dialect, which follow Java's casts.

use segfmt::DataType;
use segfmt::value::{normalize_f32, normalize_f64};

use crate::batch::CellKind;
use crate::column::Data;
use crate::number;

/// Appends a value that the strict rules refused. `None` if it is not a number or boolean.
pub(super) fn push(kind: CellKind, bytes: &[u8], data_type: DataType, data: &mut Data) -> Option<()> {
    let text = match kind {
        CellKind::True => "1",
        CellKind::False => "0",
        CellKind::Number | CellKind::Text => std::str::from_utf8(number::trim(bytes)).ok()?,
        _ => return None,
    };
    let (integer, double) = (text.parse::<i64>(), text.parse::<f64>().ok()?);
    match data {
        Data::I32(values) => values.push(integer.map_or(double as i32, |integer| integer as i32)),
        Data::I64(values) => values.push(integer.unwrap_or(double as i64)),
        Data::F32(values) => values.push(normalize_f32(double as f32)),
        Data::F64(values) => values.push(normalize_f64(double)),
        Data::Bool(values) => values.push(u8::from(double != 0.0)),
        data if data_type == DataType::BigDecimal => data.push_bytes(&segfmt::decimal::parse(text).ok()?),
        _ => return None,
    }
    Some(())
}
