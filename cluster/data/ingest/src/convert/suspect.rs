//! Values that fit their column's type but would probably be stored wrongly: codes with leading zeros, and times in
//! another unit.

use std::ops::RangeInclusive;

use arrow_array::Array;
use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use arrow_schema::DataType as Arrow;
use cluster_types::{DateTimeFormat, FieldSpec};
use segfmt::DataType;

use super::{Misfit, Misfits};
use crate::ParseOptions;
use crate::batch::RawColumn;
use crate::error::Shown;
use crate::number::{Look, int, look, trim, whole};
use crate::time_format::{compact_date_pattern, likely_unit, stored_format, unit_nanos};
use crate::transform::VALID_TIMES;

#[derive(Debug, Clone)]
pub(crate) enum Check {
    LeadingZeros,
    Time { unit: String, valid: RangeInclusive<i64> },
}

pub(crate) fn is_numeric(data_type: DataType) -> bool {
    matches!(data_type, DataType::Int | DataType::Long | DataType::Float | DataType::Double | DataType::BigDecimal)
}

impl Check {
    pub(crate) fn of(field: &FieldSpec, options: &ParseOptions) -> Option<Check> {
        let Some(format) = stored_format(field) else {
            return (is_numeric(field.data_type) && !options.drop_leading_zeros).then_some(Check::LeadingZeros);
        };
        let nanos = unit_nanos(&format).filter(|_| !options.allow_any_time)?;
        let in_units = |millis: &i64| i64::try_from(i128::from(*millis) * 1_000_000 / nanos).ok();
        let unit = match format {
            DateTimeFormat::Epoch { size: 1, unit } => unit.name().to_lowercase(),
            DateTimeFormat::Epoch { size, unit } => format!("units of {size} {}", unit.name().to_lowercase()),
            _ => "milliseconds".to_owned(),
        };
        Some(Check::Time { unit, valid: in_units(VALID_TIMES.start())?..=in_units(VALID_TIMES.end())? })
    }

    /// The first `limit` suspect values.
    pub(crate) fn find(&self, column: &RawColumn, limit: usize) -> Misfits {
        fn first(reasons: impl Iterator<Item = Option<String>>, limit: usize) -> Misfits {
            reasons.enumerate().filter_map(|(row, reason)| Some(Misfit { row, reason: reason? })).take(limit).collect()
        }
        let array = match column {
            RawColumn::Missing => return Misfits::new(),
            RawColumn::Text(text) if matches!(self, Check::LeadingZeros) && !text.cells().any(may_be_code) => {
                return Misfits::new();
            }
            RawColumn::Text(text) => return first(text.cells().map(|cell| self.text(cell)), limit),
            RawColumn::Arrow(array) => array,
        };
        if matches!(array.data_type(), Arrow::Utf8 | Arrow::LargeUtf8 | Arrow::Dictionary(..))
            && let Ok(texts) = arrow_cast::cast(array, &Arrow::Utf8)
        {
            first(texts.as_string::<i32>().iter().map(|text| self.text(text?.as_bytes())), limit)
        } else if matches!(self, Check::Time { .. })
            && array.data_type().is_numeric()
            && let Ok(numbers) = arrow_cast::cast(array, &Arrow::Int64)
        {
            first(numbers.as_primitive::<Int64Type>().iter().map(|value| self.time(value?)), limit)
        } else {
            Misfits::new()
        }
    }

    #[inline]
    fn text(&self, cell: &[u8]) -> Option<String> {
        match self {
            Check::Time { .. } if cell.get(4) == Some(&b'-') => None,
            Check::Time { .. } => self.time(int(cell).or_else(|| whole(trim(cell)))?),
            Check::LeadingZeros => (trim(cell).starts_with(b"0") && look(cell) == Look::Code).then(|| {
                format!(
                    "{} loses its leading zeros in a numeric column; to keep it as text, load all files into a new table \
                     at once, or with a --schema that declares the column STRING; --drop-leading-zeros accepts the number",
                    Shown(cell)
                )
            }),
        }
    }

    #[inline]
    fn time(&self, value: i64) -> Option<String> {
        match self {
            // Zero often stands for an unknown time.
            Check::Time { unit, valid } if value != 0 && !valid.contains(&value) => Some(wrong_unit(value, unit)),
            _ => None,
        }
    }
}

#[inline]
fn may_be_code(cell: &[u8]) -> bool {
    // Without short-circuits: zeros and short cells are too common for branches to be predicted.
    let byte = |at: usize| cell.get(at).copied().unwrap_or(0);
    (byte(0) == b' ') | ((byte(0) == b'0') & byte(1).is_ascii_digit())
}

#[cold]
fn wrong_unit(value: i64, unit: &str) -> String {
    let date =
        compact_date_pattern(value).map(|pattern| (pattern.to_owned(), format!("1:DAYS:SIMPLE_DATE_FORMAT:{pattern}")));
    let likely = date.or_else(|| likely_unit(value).map(|unit| (unit.to_lowercase(), format!("1:{unit}:EPOCH"))));
    let hint = likely.map_or_else(String::new, |(name, format)| {
        format!("; it looks like {name}, which --time-column with --time-format {format} converts")
    });
    format!(
        "{value} is not between 1971 and 2071 in the column's unit, {unit}{hint}; --allow-any-time accepts it unchanged"
    )
}
