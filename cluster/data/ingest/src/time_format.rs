//! Converts the times of an input to the unit or pattern of their column.

use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use arrow_array::{Array, ArrayRef, Int64Array, StringArray};
use arrow_schema::{DataType as Arrow, TimeUnit};
use bigdecimal::{BigDecimal, RoundingMode, ToPrimitive};
use cluster_types::{DateTimeFormat, FieldSpec, Role, Schema};
use segfmt::DataType;
use shard_plan::datetime::{Pattern, Zone, format_timestamp};
use std::sync::Arc;

use crate::batch::{CellKind, RawColumn, TextColumn};
use crate::error::{Error, Result};
use crate::transform::VALID_TIMES;
use crate::{ParseOptions, number, timestamp};

/// The key of a date-time field that gives the format of its input, if the column stores another.
pub(crate) const INPUT_FORMAT: &str = "inputFormat";

const NANOS_PER_MILLI: i128 = 1_000_000;

/// The columns of a schema that have an `inputFormat`, with that format.
pub fn input_time_formats(schema: &Schema) -> Vec<(&str, &str)> {
    let fields = schema.json().date_time_field_specs.iter();
    fields.filter_map(|field| Some((field.name.as_str(), field.other.get(INPUT_FORMAT)?.as_str()?))).collect()
}

/// The epoch unit in which `value` is between 1971 and 2071.
pub(crate) fn likely_unit(value: i64) -> Option<&'static str> {
    let millis = [value.saturating_mul(1000), value, value / 1000, value / 1_000_000];
    let unit = millis.iter().position(|millis| VALID_TIMES.contains(millis))?;
    Some(["SECONDS", "MILLISECONDS", "MICROSECONDS", "NANOSECONDS"][unit])
}

/// The pattern in which the digits of `value` are a date between 1900 and 2100.
pub(crate) fn compact_date_pattern(value: i64) -> Option<&'static str> {
    let digits = value.to_string();
    let pattern = "yyyyMMddHHmmss".get(..digits.len()).filter(|pattern| matches!(pattern.len(), 8 | 10 | 12 | 14))?;
    chrono::NaiveDateTime::parse_from_str(&format!("{digits:0<14}"), "%Y%m%d%H%M%S").ok()?;
    ("1900"..="2100").contains(&&digits[..4]).then_some(pattern)
}

/// The format in which a column stores times, if it does.
pub(crate) fn stored_format(field: &FieldSpec) -> Option<DateTimeFormat> {
    match &field.role {
        _ if field.multi_value => None,
        _ if field.data_type == DataType::Timestamp => Some(DateTimeFormat::Timestamp),
        Role::DateTime { format, .. } => Some(format.clone()),
        _ => None,
    }
}

/// The length of one unit of an epoch format.
pub(crate) fn unit_nanos(format: &DateTimeFormat) -> Option<i128> {
    format.epoch_to_millis(1_000_000).map(i128::from)
}

enum Codec {
    Iso,
    /// Nanoseconds per unit.
    Epoch(i128),
    Pattern(Pattern, Zone),
}

impl Codec {
    fn new(format: &DateTimeFormat) -> shard_plan::Result<Codec> {
        Ok(match format {
            DateTimeFormat::SimpleDate { pattern: Some(pattern), zone } => {
                Codec::Pattern(Pattern::new(pattern)?, Zone::parse(zone.as_deref().unwrap_or("UTC"))?)
            }
            format => unit_nanos(format).map_or(Codec::Iso, Codec::Epoch),
        })
    }

    /// Nanoseconds since 1970.
    fn parse(&self, text: &str) -> Option<i128> {
        let millis = match self {
            Codec::Iso => timestamp::millis(text.as_bytes()),
            Codec::Pattern(pattern, zone) => pattern.parse(text, zone),
            Codec::Epoch(unit) => {
                // Bounds the exponent before exact arithmetic expands it.
                let value = number::double(text.as_bytes()).filter(|value| value.abs() < 1e19 && text.len() <= 64)?;
                if value == 0.0 {
                    return Some(0);
                }
                let nanos = text.parse::<BigDecimal>().ok()? * BigDecimal::from(*unit);
                return nanos.with_scale_round(0, RoundingMode::Floor).to_i128();
            }
        };
        millis.map(|millis| i128::from(millis) * NANOS_PER_MILLI)
    }

    fn format(&self, nanos: i128) -> String {
        let millis = i64::try_from(nanos.div_euclid(NANOS_PER_MILLI)).unwrap_or(i64::MAX);
        match self {
            Codec::Epoch(unit) => nanos.div_euclid(*unit).to_string(),
            Codec::Iso => format_timestamp(millis),
            Codec::Pattern(pattern, zone) => pattern.format(millis, zone),
        }
    }
}

/// The conversion for one time column.
pub(crate) struct TimeConversion {
    input: Option<Codec>,
    stored: Codec,
    data_type: DataType,
}

impl TimeConversion {
    pub(crate) fn of(field: &FieldSpec, schema: &Schema, options: &ParseOptions) -> Result<Option<TimeConversion>> {
        let Some(format) = stored_format(field) else { return Ok(None) };
        let given = options.time_format.iter().map(|(column, format)| (column.as_str(), format.as_str()));
        let input = given.chain(input_time_formats(schema)).find(|(column, _)| *column == field.name);
        let invalid = |reason: String| Error::Schema(format!("column '{}': {reason}", field.name));
        let input = input.map(|(_, text)| DateTimeFormat::parse("the time format", text)).transpose();
        let input = input.map_err(|e| invalid(e.to_string()))?.filter(|input| *input != format);
        let input = input.as_ref().map(Codec::new).transpose().map_err(|e| invalid(e.to_string()))?;
        let stored = match (Codec::new(&format), &input) {
            // Dates stay text until they are typed, which exempts them from the check of numeric times.
            (_, Some(Codec::Pattern(..) | Codec::Iso)) if field.data_type == DataType::Timestamp => Codec::Iso,
            (Ok(stored), _) => stored,
            // A column may declare a pattern that only Java reads; its values are stored as they come.
            (Err(_), None) => return Ok(None),
            (Err(e), Some(_)) => return Err(invalid(e.to_string())),
        };
        Ok(Some(TimeConversion { input, stored, data_type: field.data_type }))
    }

    pub(crate) fn has_input_format(&self) -> bool {
        self.input.is_some()
    }

    /// Returns the converted column, or `None` if it needs no conversion. Unreadable values are left for typing to report.
    pub(crate) fn apply(&self, column: &RawColumn) -> Option<RawColumn> {
        match column {
            RawColumn::Missing => None,
            RawColumn::Arrow(array) if array.data_type().is_temporal() => self.typed(array).map(RawColumn::Arrow),
            RawColumn::Arrow(array) => {
                self.input.as_ref()?;
                let texts = arrow_cast::cast(array, &Arrow::Utf8).ok()?;
                let convert = |text: &str| self.text(text.as_bytes()).unwrap_or_else(|| text.to_owned());
                let converted: StringArray = texts.as_string::<i32>().iter().map(|text| text.map(convert)).collect();
                Some(RawColumn::Arrow(Arc::new(converted)))
            }
            RawColumn::Text(text) => {
                let is_epoch =
                    matches!((self.data_type, &self.stored), (DataType::Int | DataType::Long, Codec::Epoch(_)));
                if self.input.is_none() && !(is_epoch && text.data.contains(&b'-')) {
                    return None;
                }
                let mut converted = TextColumn { from_json: text.from_json, ..TextColumn::default() };
                for (kind, cell) in text.kinds.iter().zip(text.cells()) {
                    match self.text(cell) {
                        Some(time) => converted.push(CellKind::Text, time.as_bytes()),
                        None => converted.push(*kind, cell),
                    }
                }
                Some(RawColumn::Text(converted))
            }
        }
    }

    fn text(&self, cell: &[u8]) -> Option<String> {
        let text = std::str::from_utf8(cell).ok()?.trim();
        let iso = || Codec::Iso.parse(text).filter(|_| self.data_type != DataType::Timestamp);
        self.input.as_ref().and_then(|input| input.parse(text)).or_else(iso).map(|nanos| self.stored.format(nanos))
    }

    fn typed(&self, array: &ArrayRef) -> Option<ArrayRef> {
        let nanos: i128 = match array.data_type() {
            _ if self.data_type == DataType::Timestamp || matches!(self.stored, Codec::Iso) => return None,
            Arrow::Date32 => 86_400_000_000_000,
            Arrow::Timestamp(TimeUnit::Second, _) => 1_000_000_000,
            Arrow::Timestamp(TimeUnit::Millisecond, _) | Arrow::Date64 => NANOS_PER_MILLI,
            Arrow::Timestamp(TimeUnit::Microsecond, _) => 1_000,
            Arrow::Timestamp(TimeUnit::Nanosecond, _) => 1,
            _ => return None,
        };
        let numbers = arrow_cast::cast(array, &Arrow::Int64).ok()?;
        let numbers = numbers.as_primitive::<Int64Type>();
        if let Codec::Epoch(unit) = self.stored {
            let converted: Result<Int64Array, _> = match nanos == unit {
                true => Ok(numbers.clone()),
                false => numbers.try_unary(|value| i64::try_from((i128::from(value) * nanos).div_euclid(unit))),
            };
            // After an overflow, the values go through text, where typing names the row.
            if let Ok(converted) = converted {
                return Some(Arc::new(converted));
            }
        }
        let texts = numbers.iter().map(|value| value.map(|value| self.stored.format(i128::from(value) * nanos)));
        Some(Arc::new(texts.collect::<StringArray>()))
    }
}
