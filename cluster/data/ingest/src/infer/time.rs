//! What the time column is stored as, and what its numbers count.
//!
//! Seconds, milliseconds, microseconds and nanoseconds since 1970 have no number in common for the years 1971 to 2071: there
//! the values of a column tell their unit. Where they do not, somebody has to say it: a wrong guess would be wrong for every row.

use cluster_types::{DateTimeFormat, FieldJson};
use segfmt::DataType;

use super::Inferred;
use crate::batch::{Batch, CellKind, RawColumn};
use crate::error::{Error, Result};
use crate::number;
use crate::time_format::{INPUT_FORMAT, compact_date_pattern, likely_unit};

/// The column's field of the schema. `said` is Pinot's `format`; `range` looks at the numbers of a column that has such.
pub(super) fn field(
    column: &Inferred,
    said: Option<&str>,
    keep_text: bool,
    range: impl FnOnce() -> Result<Range>,
) -> Result<FieldJson> {
    let refuse = |why: String| Err(Error::Schema(format!("column '{}' cannot be the time column: {why}", column.name)));
    if column.multi_value {
        return refuse("it has many values a row".to_owned());
    }
    let is_integer = matches!(column.data_type, DataType::Int | DataType::Long);
    let is_fraction = matches!(column.data_type, DataType::Double | DataType::BigDecimal);
    let (data_type, format) = match said {
        Some(said) => {
            let format = DateTimeFormat::parse("the time format", said).map_err(|e| Error::Schema(e.to_string()))?;
            let data_type = match format {
                DateTimeFormat::Epoch { .. } if is_integer => DataType::Long,
                DateTimeFormat::Epoch { .. } if is_fraction => return Ok(converted(column, said)),
                DateTimeFormat::Timestamp if is_integer || column.time_like => DataType::Timestamp,
                DateTimeFormat::SimpleDate { .. } if is_integer => DataType::Long,
                DateTimeFormat::SimpleDate { .. } if column.typed_time => {
                    return refuse(format!("the files have it as timestamps, which are not written as `{said}`"));
                }
                DateTimeFormat::SimpleDate { .. } if !keep_text => return Ok(converted(column, said)),
                DateTimeFormat::SimpleDate { .. } => DataType::String,
                _ => return refuse(format!("its values are {}, which is not `{said}`", column.data_type)),
            };
            (data_type, said.to_owned())
        }
        None if is_integer || is_fraction => {
            let range = range()?;
            if let (Some(unit), Some(pattern)) = (range.unit(), range.date_pattern().filter(|_| is_integer)) {
                return refuse(format!(
                    "its numbers fit two formats; use --time-format 1:HOURS:SIMPLE_DATE_FORMAT:{pattern} or --time-format 1:{unit}:EPOCH"
                ));
            }
            match range.unit() {
                Some(unit) if is_fraction => return Ok(converted(column, &format!("1:{unit}:EPOCH"))),
                Some(unit) => (DataType::Long, format!("1:{unit}:EPOCH")),
                None => return refuse(range.explain()),
            }
        }
        None if column.time_like => (DataType::Timestamp, "TIMESTAMP".to_owned()),
        None if column.data_type == DataType::String => {
            return refuse(
                "its values are texts that are not all timestamps or dates; say how they are written with --time-format, for \
                 example 1:DAYS:SIMPLE_DATE_FORMAT:dd.MM.yyyy"
                    .to_owned(),
            );
        }
        None => return refuse(format!("its values are {}, not timestamps, dates or whole numbers", column.data_type)),
    };
    let granularity = match DateTimeFormat::parse("format", &format) {
        Ok(DateTimeFormat::Epoch { size, unit }) => format!("{size}:{}", unit.name()),
        Ok(DateTimeFormat::SimpleDate { .. }) => "1:DAYS".to_owned(),
        _ => "1:MILLISECONDS".to_owned(),
    };
    let mut field = FieldJson::new(&column.name, data_type.pinot_name());
    (field.format, field.granularity) = (Some(format), Some(granularity));
    Ok(field)
}

/// A TIMESTAMP field that records the format of its input, for this load and later ones.
fn converted(column: &Inferred, input_format: &str) -> FieldJson {
    let mut field = FieldJson::new(&column.name, "TIMESTAMP");
    (field.format, field.granularity) = (Some("TIMESTAMP".to_owned()), Some("1:MILLISECONDS".to_owned()));
    field.other.insert(INPUT_FORMAT.to_owned(), input_format.into());
    field
}

/// The smallest and the greatest number of a column. Zero is left out: it is 1970 in every unit, and often stands for nothing.
#[derive(Debug, Default)]
pub(super) struct Range(Option<(i64, i64)>);

impl Range {
    /// Adds the numbers of a batch that has the one column.
    pub(super) fn add(&mut self, batch: &Batch) {
        let mut add = |value: i64| {
            let (min, max) = self.0.unwrap_or((value, value));
            self.0 = Some((min.min(value), max.max(value)));
        };
        match batch.columns.first() {
            Some(RawColumn::Text(text)) => {
                let cells = (0..text.len()).map(|row| text.cell(row));
                let numbers = cells
                    .filter(|(kind, _)| *kind != CellKind::Null)
                    .map(|(_, b)| number::trim(b))
                    .filter_map(|b| number::whole(b).or_else(|| number::double(b).map(|v| v as i64)));
                numbers.filter(|value| *value != 0).for_each(&mut add);
            }
            Some(RawColumn::Arrow(array)) => {
                let Ok(numbers) = arrow_cast::cast(array, &arrow_schema::DataType::Int64) else { return };
                let numbers = arrow_array::cast::AsArray::as_primitive::<arrow_array::types::Int64Type>(&numbers);
                numbers.iter().flatten().filter(|value| *value != 0).for_each(&mut add);
            }
            _ => {}
        }
    }

    /// The one unit in which all of them are likely times.
    fn unit(&self) -> Option<&'static str> {
        let (min, max) = self.0?;
        likely_unit(min).filter(|unit| likely_unit(max) == Some(unit))
    }

    fn date_pattern(&self) -> Option<&'static str> {
        let (min, max) = self.0?;
        compact_date_pattern(min).filter(|pattern| compact_date_pattern(max) == Some(pattern))
    }

    fn explain(&self) -> String {
        let found = match self.0 {
            None => "it has no number but 0".to_owned(),
            Some((min, max)) if min == max => format!("it holds {min}"),
            Some((min, max)) => format!("it holds numbers from {min} to {max}"),
        };
        format!(
            "{found}, which does not tell what they count; say it with --time-format, for example 1:SECONDS:EPOCH, 1:DAYS:EPOCH or \
             1:DAYS:SIMPLE_DATE_FORMAT:yyyyMMdd"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unit_is_told_by_numbers_that_no_other_unit_has() {
        let unit = |min, max| Range(Some((min, max))).unit();
        assert_eq!(unit(1_714_550_400, 1_714_557_600), Some("SECONDS"));
        assert_eq!(unit(1_714_550_400_000, 1_714_557_600_000), Some("MILLISECONDS"));
        assert_eq!(unit(31_536_000_000_000, 1_714_557_600_000_000), Some("MICROSECONDS"));
        assert_eq!(unit(1_714_550_400_000_000_000, 1_714_557_600_000_000_000), Some("NANOSECONDS"));
        for (min, max) in
            [(19_700, 19_844), (20_240_131, 20_240_201), (1_714_550_400, 1_714_550_400_000), (-5, 1_714_550_400)]
        {
            assert_eq!(unit(min, max), None, "{min} to {max}");
        }
        assert_eq!(Range(None).unit(), None);
    }
}
