//! Pinot's conversions, for stream values that the strict rules refuse. A load can fail and be repeated; a stream would lose the event.

use arrow_array::cast::AsArray;
use arrow_array::types::{Decimal256Type, Int64Type};
use arrow_array::{Array, ArrayRef};
use arrow_schema::{DataType as Arrow, TimeUnit};
use bigdecimal::BigDecimal;
use bigdecimal::num_bigint::BigInt;
use cluster_types::{Dialect, TableConfig};
use segfmt::DataType;
use uuid::Uuid;

use super::suspect::is_numeric;
use super::{Misfit, Misfits, Target, arrow, arrow_json, binary, coerce, scalar};
use crate::batch::{CellKind, RawColumn};
use crate::column::{Column, Data, append};
use crate::table_settings::has_inferred_schema;
use crate::{json, timestamp};

/// Bounds the work of converting a serialized decimal.
const DECIMAL_BYTES_MAX: usize = 4098;

/// Nobody chose the types of an inferred schema, so a value that contradicts them stays an error.
pub(crate) fn applies_to_stream(config: &TableConfig) -> bool {
    config.dialect() != Some(Dialect::Gamay) && !has_inferred_schema(config)
}

/// Converts the rows in `misfits` again, and leaves in it those that Pinot refuses too.
pub(crate) fn retry(column: Column, raw: &RawColumn, target: &Target, misfits: &mut Misfits) -> Column {
    if !target.lenient || misfits.is_empty() {
        return column;
    }
    let mut rows: Vec<usize> = misfits.drain(..).map(|misfit| misfit.row).collect();
    rows.sort_unstable();
    rows.dedup();

    let mut converted = Column::empty(target.data_type, target.multi_value);
    let mut copied = 0;
    for row in rows {
        match convert_row(raw, row, target) {
            Ok(value) => {
                append(&mut converted, &column, copied, row);
                append(&mut converted, &value, 0, 1);
                copied = row + 1;
            }
            Err(reason) => misfits.push(Misfit { row, reason }),
        }
    }
    append(&mut converted, &column, copied, column.rows());
    converted
}

/// One value of a message, or a part of one.
enum Value {
    Cell(CellKind, Vec<u8>),
    /// An array of one row that is not a union.
    Arrow(ArrayRef),
}

impl Value {
    fn at(array: &ArrayRef, row: usize) -> Value {
        match array.as_union_opt() {
            Some(union) => Value::at(union.child(union.type_id(row)), union.value_offset(row)),
            None if array.slice(row, 1).logical_null_count() > 0 => Value::Cell(CellKind::Null, Vec::new()),
            None => Value::Arrow(array.slice(row, 1)),
        }
    }

    /// The elements of a list, or the values of an object. `None` for a scalar.
    fn elements(&self) -> Result<Option<Vec<Value>>, String> {
        let rows = |array: &ArrayRef| (0..array.len()).map(|row| Value::at(array, row)).collect();
        Ok(match self {
            Value::Cell(CellKind::List | CellKind::Json, text) => {
                Some(json::members(text)?.into_iter().map(|(_, (kind, bytes))| Value::Cell(kind, bytes)).collect())
            }
            Value::Cell(..) => None,
            Value::Arrow(array) => match array.data_type() {
                Arrow::List(_) => Some(rows(&array.as_list::<i32>().value(0))),
                Arrow::Map(..) => Some(rows(array.as_map().value(0).column(1))),
                Arrow::Struct(_) => Some(array.as_struct().columns().iter().map(|field| Value::at(field, 0)).collect()),
                _ => None,
            },
        })
    }

    /// Drops nulls and empty containers, and unwraps containers of one value. Only one level may have several values.
    fn flatten(self, multi_value: bool) -> Result<Vec<Value>, String> {
        let Some(elements) = self.elements()? else {
            return Ok(if matches!(self, Value::Cell(CellKind::Null, _)) { Vec::new() } else { vec![self] });
        };
        let inner_multi_value = multi_value && elements.len() == 1;
        let mut values = Vec::new();
        for element in elements {
            values.extend(element.flatten(inner_multi_value)?);
        }
        if values.len() > 1 && !multi_value {
            return Err(format!(
                "a list or object has {} values where one is expected; declare the column multi-value or JSON",
                values.len()
            ));
        }
        Ok(values)
    }

    fn push(&self, target: &Target, data: &mut Data) -> Result<(), String> {
        match self {
            Value::Cell(kind, bytes) => scalar::push(*kind, bytes, target.data_type, data, &mut Vec::new())
                .or_else(|reason| target.coerce(*kind, bytes, data, reason))
                .or_else(|reason| push(*kind, bytes, target.data_type, data).ok_or(reason)),
            Value::Arrow(array) => {
                let mut misfits = Misfits::new();
                let (strict, _) = arrow::values(array, target, &mut misfits);
                let Some(misfit) = misfits.pop() else {
                    data.extend_range(&strict, 0, 1);
                    return Ok(());
                };
                push_typed(array, target.data_type, data).ok_or(misfit.reason)
            }
        }
    }
}

fn convert_row(raw: &RawColumn, row: usize, target: &Target) -> Result<Column, String> {
    let mut is_csv = false;
    let value = match raw {
        RawColumn::Missing => Value::Cell(CellKind::Null, Vec::new()),
        RawColumn::Arrow(array) => Value::at(array, row),
        RawColumn::Text(text) => {
            is_csv = !text.from_json;
            let (kind, bytes) = text.cell(row);
            Value::Cell(kind, bytes.to_vec())
        }
    };
    let values = match value {
        Value::Cell(CellKind::Null, _) => Vec::new(),
        Value::Cell(CellKind::Text, cell) if is_csv && target.multi_value => split_csv(cell, target.list_delimiter)?,
        value if target.data_type == DataType::Json && !target.multi_value => vec![value],
        value => value.flatten(target.multi_value)?,
    };
    if values.is_empty() {
        return Ok(Column::all_null(target.data_type, target.multi_value, &target.default_null, 1));
    }
    let mut data = Data::with_capacity(target.data_type, values.len(), 0);
    for value in &values {
        value.push(target, &mut data)?;
    }
    let lists = target.multi_value.then(|| vec![0, values.len() as u32]);
    Ok(Column { data, nulls: None, lists })
}

fn split_csv(cell: Vec<u8>, delimiter: u8) -> Result<Vec<Value>, String> {
    if cell.starts_with(b"[") && json::check_document(&cell).is_ok() {
        return Value::Cell(CellKind::List, cell).flatten(true);
    }
    let parts = cell.split(|byte| *byte == delimiter).filter(|part| !part.is_empty());
    Ok(parts.map(|part| Value::Cell(CellKind::Text, part.to_vec())).collect())
}

/// Appends a scalar that the strict rules refused. `None` if Pinot refuses it too.
#[cold]
pub(crate) fn push(kind: CellKind, bytes: &[u8], data_type: DataType, data: &mut Data) -> Option<()> {
    let text = std::str::from_utf8(bytes).ok()?;
    match (kind, data_type) {
        (CellKind::Text | CellKind::Number, DataType::Json) => {
            let mut quoted = Vec::new();
            json::write_string(text, &mut quoted);
            data.push_bytes(&quoted);
            Some(())
        }
        (CellKind::Text, _) => push_string(text.trim_matches(|c| c <= ' '), data_type, data),
        (CellKind::True | CellKind::False, DataType::Timestamp) => None,
        (CellKind::Number, DataType::Int | DataType::Long | DataType::Timestamp) => {
            let wrapped = low_64_bits(text).map(|integer| integer.to_string());
            coerce::push(kind, wrapped.as_deref().unwrap_or(text).as_bytes(), data_type, data)
        }
        _ => coerce::push(kind, bytes, data_type, data),
    }
}

/// Java's `BigInteger.longValue`. `None` if the number has a point or an exponent.
fn low_64_bits(number: &str) -> Option<i64> {
    let digits = number.strip_prefix('-').unwrap_or(number);
    let step = |value: i64, digit: char| Some(value.wrapping_mul(10).wrapping_add(digit.to_digit(10)?.into()));
    let value = digits.chars().try_fold(0, step)?;
    Some(if digits.len() < number.len() { value.wrapping_neg() } else { value })
}

fn push_string(text: &str, data_type: DataType, data: &mut Data) -> Option<()> {
    if scalar::push(CellKind::Text, text.as_bytes(), data_type, data, &mut Vec::new()).is_ok() {
        return Some(());
    }
    match data_type {
        DataType::BigDecimal => {
            let bytes = binary::parse_labeled(text).filter(|bytes| bytes.len() <= DECIMAL_BYTES_MAX)?;
            data.push_bytes(&deserialize_decimal(&bytes)?);
        }
        DataType::Boolean if binary::parse_labeled(text).is_some() => return None,
        DataType::Boolean => data.push_value(&segfmt::Value::Boolean(false)),
        DataType::Timestamp => data.push_value(&segfmt::Value::Timestamp(java_timestamp(text)?)),
        DataType::Bytes => data.push_bytes(Uuid::try_parse(text).ok()?.as_bytes()),
        DataType::Float | DataType::Double => {
            // Java also reads the suffixes of its literals.
            let number = text.strip_suffix(['f', 'F', 'd', 'D']).unwrap_or(text);
            coerce::push(CellKind::Number, number.as_bytes(), data_type, data)?;
        }
        _ => return None,
    }
    Some(())
}

/// A date with a zone, or what `java.sql.Timestamp.valueOf` reads: fields may have one digit, and carry over if too large.
pub(crate) fn java_timestamp(text: &str) -> Option<i64> {
    let Some((date, time)) = text.split_once(' ') else {
        let (date, zone) = text.split_at_checked(10)?;
        return timestamp::millis(format!("{date}T00:00{zone}").as_bytes());
    };
    let fields = |text: &str, separator: char| -> Option<[i64; 3]> {
        let numbers = text.split(separator).map(|field| field.parse::<u16>().ok().map(i64::from));
        numbers.collect::<Option<Vec<_>>>()?.try_into().ok()
    };
    let (time, fraction) = time.split_once('.').unwrap_or((time, "0"));
    let [year, month, day] = fields(date, '-')?;
    let [hour, minute, second] = fields(time, ':')?;
    let is_valid = date.find('-') == Some(4)
        && (1..=12).contains(&month)
        && (1..=31).contains(&day)
        && (1..=9).contains(&fraction.len())
        && fraction.bytes().all(|digit| digit.is_ascii_digit());
    if !is_valid {
        return None;
    }
    let millis: i64 = format!("{fraction:0<3}")[..3].parse().ok()?;
    let seconds = timestamp::days_from_civil(year, month, day) * 86_400 + hour * 3_600 + minute * 60 + second;
    Some(seconds * 1_000 + millis)
}

/// Appends the one value of `array`, which the strict rules refused.
fn push_typed(array: &ArrayRef, data_type: DataType, data: &mut Data) -> Option<()> {
    let source = array.data_type();
    let takes_time_as_number = match source {
        Arrow::Timestamp(..) => matches!(data_type, DataType::Double | DataType::BigDecimal | DataType::Json),
        _ => source.is_temporal() && is_numeric(data_type),
    };
    if takes_time_as_number {
        let raw = arrow_cast::cast(array, &Arrow::Int64).ok()?.as_primitive::<Int64Type>().value(0);
        let number = time_number(source, raw).to_string();
        if data_type == DataType::Json {
            data.push_bytes(number.as_bytes());
            return Some(());
        }
        return push(CellKind::Number, number.as_bytes(), data_type, data);
    }

    let mut text = Vec::new();
    arrow_json::write_exact(array, 0, &mut text).ok()?;
    let (kind, mut bytes) = json::value(&binary::replace_tags(&text, "")).ok()?;
    match (source, data_type) {
        (Arrow::Binary, DataType::String) => {
            data.push_bytes(&bytes);
            return Some(());
        }
        (Arrow::Binary, _) if data_type != DataType::Json => return None,
        (_, DataType::Boolean) if source.is_temporal() => return None,
        // Through a double, a long decimal would lose whole digits.
        (Arrow::Decimal256(..), DataType::Int | DataType::Long | DataType::Timestamp) => {
            bytes.truncate(bytes.iter().position(|byte| *byte == b'.').unwrap_or(bytes.len()));
        }
        _ => {}
    }
    push(if source.is_numeric() { CellKind::Number } else { kind }, &bytes, data_type, data)
}

/// The number that Pinot has for an Avro time: epoch milliseconds, epoch days, or milliseconds of the day.
/// It does not know local timestamps, so these keep their unit.
pub(crate) fn time_number(source: &Arrow, raw: i64) -> i64 {
    match source {
        Arrow::Timestamp(TimeUnit::Microsecond, Some(_)) | Arrow::Time64(TimeUnit::Microsecond) => {
            raw.div_euclid(1_000)
        }
        Arrow::Timestamp(TimeUnit::Nanosecond, Some(_)) => raw.div_euclid(1_000_000),
        _ => raw,
    }
}

fn deserialize_decimal(bytes: &[u8]) -> Option<Vec<u8>> {
    let (scale, unscaled) = bytes.split_first_chunk()?;
    let decimal = BigDecimal::new(BigInt::from_signed_bytes_be(unscaled), u16::from_be_bytes(*scale).into());
    segfmt::decimal::encode(&decimal).ok().filter(|_| !unscaled.is_empty())
}

/// Converts between bytes and decimals by Pinot's layout: a two-byte scale, then the unscaled value, both big-endian.
/// `None` for other pairs of types.
pub(super) fn serialized_decimals(array: &ArrayRef, target: &Target, misfits: &mut Misfits) -> Option<Data> {
    let convert: &dyn Fn(usize) -> Option<Vec<u8>> = match (array.data_type(), target.data_type) {
        (Arrow::Binary, DataType::BigDecimal) => &|row| deserialize_decimal(array.as_binary::<i32>().value(row)),
        (Arrow::Decimal256(..), DataType::Bytes) => &|row| {
            let decimals = array.as_primitive::<Decimal256Type>();
            let unscaled = BigInt::from_signed_bytes_be(&decimals.value(row).to_be_bytes());
            Some([i16::from(decimals.scale()).to_be_bytes().to_vec(), unscaled.to_signed_bytes_be()].concat())
        },
        _ => return None,
    };
    let mut data = Data::with_capacity(target.data_type, array.len(), 0);
    for row in 0..array.len() {
        match array.is_valid(row).then(|| convert(row)) {
            Some(Some(bytes)) => data.push_bytes(&bytes),
            Some(None) => {
                let reason = "the bytes are not a BIG_DECIMAL (a two-byte scale and the unscaled value)".to_owned();
                misfits.push(Misfit { row, reason });
                data.push_value(&target.default_null);
            }
            None => data.push_value(&target.default_null),
        }
    }
    Some(data)
}
