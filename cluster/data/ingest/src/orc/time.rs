//! ORC's timestamps.
//!
//! One without a zone is a wall clock: what was written as 12:00 is 12:00 for every reader, and here it counts as UTC. The
//! zone of its stripe says only how the numbers were stored.
//!
//! Seconds and nanoseconds are decoded here. The crate takes nanoseconds for positive, and those that pyarrow writes before
//! 1970 are not; it refuses fractions that its target unit cannot hold; and the tables of zones that it asks end with the year
//! 2099. Its arrays say only which values are null.

use std::collections::HashMap;
use std::io::Read;
use std::sync::Arc;

use arrow_array::{
    Array, ArrayRef, ListArray, MapArray, StructArray, TimestampMicrosecondArray, UnionArray, cast::AsArray,
};
use arrow_schema::{DataType as Arrow, Field, FieldRef};
use chrono::{DateTime, Datelike, NaiveDate, NaiveDateTime, Offset, TimeZone};
use chrono_tz::Tz;
use orc_rust::proto::column_encoding::Kind as Encoding;
use orc_rust::proto::stream::Kind;
use orc_rust::schema::DataType;
use orc_rust::stripe::Stripe;

use super::numbers::Numbers;

/// The type with decimals in place of its timestamps, the one form in which the crate refuses none.
pub(super) fn as_decimals(data_type: &Arrow) -> Arrow {
    let inner = |field: &FieldRef| -> FieldRef {
        Arc::new(Field::new(field.name(), as_decimals(field.data_type()), field.is_nullable()))
    };
    match data_type {
        Arrow::Timestamp(..) => Arrow::Decimal128(38, 9),
        Arrow::List(item) => Arrow::List(inner(item)),
        Arrow::Struct(fields) => Arrow::Struct(fields.iter().map(inner).collect()),
        Arrow::Map(entries, sorted) => Arrow::Map(inner(entries), *sorted),
        Arrow::Union(fields, mode) => Arrow::Union(fields.iter().map(|(id, f)| (id, inner(f))).collect(), *mode),
        other => other.clone(),
    }
}

/// The timestamps of a stripe, by their columns, as far as they have not been taken.
pub(super) struct Stamps(HashMap<usize, Column>);

struct Column {
    seconds: Numbers,
    nanoseconds: Numbers,
    /// In which the wall clocks were stored; none where the values are instants.
    zone: Option<Tz>,
    /// 2015 began then.
    epoch: i64,
}

impl Stamps {
    pub(super) fn of(stripe: &Stripe) -> Result<Self, String> {
        let mut found = HashMap::new();
        let mut open = stripe.columns().to_vec();
        while let Some(column) = open.pop() {
            open.extend(column.children());
            let zone = match column.data_type() {
                DataType::Timestamp { .. } => stripe.writer_tz().filter(|zone| *zone != Tz::UTC),
                DataType::TimestampWithLocalTimezone { .. } => None,
                _ => continue,
            };
            let second_version = matches!(column.encoding().kind(), Encoding::DirectV2 | Encoding::DictionaryV2);
            let numbers = |kind: Kind, signed: bool| -> Result<Numbers, String> {
                let mut bytes = Vec::new();
                if let Some(mut stream) = stripe.stream_map().get_opt(&column, kind) {
                    stream.read_to_end(&mut bytes).map_err(|e| e.to_string())?;
                }
                Ok(Numbers::new(bytes, signed, second_version))
            };
            let first = NaiveDate::from_ymd_opt(2015, 1, 1).and_then(|day| day.and_hms_opt(0, 0, 0)).expect("a day");
            let epoch = zone.and_then(|zone| zone.from_local_datetime(&first).earliest().map(|t| t.timestamp()));
            found.insert(
                column.column_id() as usize,
                Column {
                    seconds: numbers(Kind::Data, true)?,
                    nanoseconds: numbers(Kind::Secondary, false)?,
                    zone,
                    epoch: epoch.unwrap_or(first.and_utc().timestamp()),
                },
            );
        }
        Ok(Self(found))
    }

    /// The array with timestamps in place of decimals, as `to` has them.
    pub(super) fn restore(&mut self, array: &ArrayRef, orc: &DataType, to: &Arrow) -> Result<ArrayRef, String> {
        if array.data_type() == to {
            return Ok(ArrayRef::clone(array));
        }
        let failed = |e: arrow_schema::ArrowError| e.to_string();
        Ok(match (to, orc) {
            (Arrow::Timestamp(_, zone), _) => {
                let column = self.0.get_mut(&orc.column_index()).ok_or("a timestamp column has no streams")?;
                let each = (0..array.len()).map(|row| array.is_valid(row).then(|| column.next()).transpose());
                let stamps = each.collect::<Result<TimestampMicrosecondArray, String>>()?;
                Arc::new(stamps.with_timezone_opt(zone.clone()))
            }
            (Arrow::List(item), DataType::List { child, .. }) => {
                let list = array.as_list::<i32>();
                let items = self.restore(list.values(), child, item.data_type())?;
                let (offsets, nulls) = (list.offsets().clone(), list.nulls().cloned());
                Arc::new(ListArray::try_new(Arc::clone(item), offsets, items, nulls).map_err(failed)?)
            }
            (Arrow::Struct(fields), DataType::Struct { children, .. }) => {
                let all = array.as_struct();
                let each = all.columns().iter().zip(children).zip(fields);
                let each = each.map(|((array, orc), field)| self.restore(array, orc.data_type(), field.data_type()));
                let columns = each.collect::<Result<_, _>>()?;
                let nulls = all.nulls().cloned();
                Arc::new(StructArray::try_new_with_length(fields.clone(), columns, nulls, all.len()).map_err(failed)?)
            }
            (Arrow::Map(entries, sorted), DataType::Map { key, value, .. }) => {
                let map = array.as_map();
                let Arrow::Struct(fields) = entries.data_type() else { return Err("a map without entries".to_owned()) };
                let keys = self.restore(map.keys(), key, fields[0].data_type())?;
                let values = self.restore(map.values(), value, fields[1].data_type())?;
                let pairs = StructArray::try_new(fields.clone(), vec![keys, values], None).map_err(failed)?;
                let (offsets, nulls) = (map.offsets().clone(), map.nulls().cloned());
                Arc::new(MapArray::try_new(Arc::clone(entries), offsets, pairs, nulls, *sorted).map_err(failed)?)
            }
            (Arrow::Union(fields, _), DataType::Union { variants, .. }) => {
                let union = array.as_union();
                let each = fields.iter().zip(variants);
                let each = each.map(|((id, field), orc)| self.restore(union.child(id), orc, field.data_type()));
                let (arrays, ids) = (each.collect::<Result<_, _>>()?, union.type_ids().clone());
                let offsets = union.offsets().cloned();
                Arc::new(UnionArray::try_new(fields.clone(), ids, offsets, arrays).map_err(failed)?)
            }
            _ => return Err(format!("a column of type {orc} cannot be read")),
        })
    }
}

impl Column {
    /// The next value in microseconds.
    fn next(&mut self) -> Result<i64, String> {
        let seconds = self.seconds.next()?.saturating_add(self.epoch);
        let nanoseconds = self.nanoseconds.next()?;
        // The last three bits say how many zeros were cut off, less one.
        let nanoseconds = match nanoseconds & 7 {
            0 => nanoseconds >> 3,
            zeros => (nanoseconds >> 3).saturating_mul(10i64.pow(zeros as u32 + 1)),
        };
        if !(-999_999_999..=999_999_999).contains(&nanoseconds) {
            return Err(format!("a timestamp has {nanoseconds} nanoseconds in a second"));
        }
        // Java rounds seconds before 1970 up, unless the fraction is less than a millisecond.
        let seconds = if seconds < 0 && nanoseconds > 999_999 { seconds - 1 } else { seconds };
        let micros = seconds.checked_mul(1_000_000).and_then(|s| s.checked_add(nanoseconds.div_euclid(1_000)));
        let micros = micros.ok_or_else(|| format!("a timestamp of {seconds} seconds since 1970 is out of range"))?;
        match self.zone {
            None => Ok(micros),
            Some(zone) => {
                wall(micros, zone).ok_or_else(|| format!("{seconds} seconds since 1970 are no time in {zone}"))
            }
        }
    }
}

/// What the clocks of a zone show at an instant.
fn wall(instant: i64, zone: Tz) -> Option<i64> {
    let utc = DateTime::from_timestamp_micros(instant)?.naive_utc();
    // The tables of zones end here, and summer time goes on by the last years' rules.
    let utc = if utc.year() < 2100 { utc } else { like_in_tables(utc)? };
    Some(instant + i64::from(zone.offset_from_utc_datetime(&utc).fix().local_minus_utc()) * 1_000_000)
}

/// The same time in a year before 2100 that begins on the same day of the week and is as long.
fn like_in_tables(utc: NaiveDateTime) -> Option<NaiveDateTime> {
    let shape = |year: i32| NaiveDate::from_ymd_opt(year, 1, 1).map(|first| (first.weekday(), first.leap_year()));
    let year = (2060..2100).find(|year| shape(*year) == shape(utc.year()))?;
    utc.with_year(year)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summer_time_goes_on() {
        let micros = |text: &str| DateTime::parse_from_rfc3339(text).expect("a time").timestamp_micros();
        let sydney: Tz = "Australia/Sydney".parse().expect("a zone");
        for (zone, utc, want) in [
            (sydney, "9999-12-30T13:00:00Z", "9999-12-31T00:00:00Z"),
            (sydney, "2150-06-30T14:00:00Z", "2150-07-01T00:00:00Z"),
            (Tz::America__New_York, "2150-07-01T16:00:00Z", "2150-07-01T12:00:00Z"),
            (Tz::America__New_York, "2150-01-01T17:00:00Z", "2150-01-01T12:00:00Z"),
            (Tz::America__New_York, "2024-07-01T16:00:00Z", "2024-07-01T12:00:00Z"),
        ] {
            assert_eq!(wall(micros(utc), zone), Some(micros(want)), "{zone} {utc}");
        }
    }
}
