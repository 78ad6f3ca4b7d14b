//! Conversions and fields of dates and timestamps.

use super::Add;
use crate::cast::shown;
use crate::datetime::calendar::{DAY, civil_from_days, day_of, day_of_week, iso_week};
use crate::datetime::postgres::{TimeLiteral, apply_template, format_date, format_time};
use crate::datetime::{Interval, Zone};
use crate::error::{Error, Result};
use crate::function::Kernel;
use crate::row::{self, Row, string};
use crate::scalar::Scalar::{self, Timestamp};
use crate::scalar_functions::define::{Function, Site, row_kernel, stepped};
use crate::scalar_functions::shapes::millis_to_ints;
use crate::types::Type;
use std::sync::Arc;

/// PostgreSQL's range of timestamps, in seconds since 1970.
const SECONDS: std::ops::Range<f64> = -210_866_803_200.0..9_224_318_016_000.0;

pub(super) fn register(add: Add) {
    let zoned = |name, bind| Function::new(name, "TIMESTAMP, STRING", Type::TIMESTAMP, bind);
    add(zoned("pgtolocal", |s| in_zone(s, Type::TIMESTAMP, |r, zone| zone.checked_local(r.long(0)).map(Timestamp))));
    add(zoned("pgfromlocal", |s| in_zone(s, Type::TIMESTAMP, |r, zone| zone.checked_utc(r.long(0)).map(Timestamp))));
    add(Function::new("pgzoneoffset", "TIMESTAMP, STRING", Type::LONG, |s| {
        in_zone(s, Type::LONG, |r, zone| Ok(Scalar::Long((zone.checked_local(r.long(0))? - r.long(0)) / 1_000)))
    }));
    add(Function::per_row("pgparsedate", "STRING", Type::TIMESTAMP, |r| {
        Ok(Timestamp(day_of(TimeLiteral::parse(r.text(0))?.local) * DAY))
    }));
    add(Function::per_row("pgparsetimestamp", "STRING", Type::TIMESTAMP, |r| Ok(Timestamp(exact(r.text(0))?.local))));
    add(Function::new("pgparsetimestamptz", "STRING, STRING", Type::TIMESTAMP, |s| {
        in_zone(s, Type::TIMESTAMP, |r, zone| exact(r.text(0))?.instant(zone).map(Timestamp))
    }));
    add(Function::per_row("pgapplytemplate", "STRING, STRING", Type::STRING, |r| {
        apply_template(r.text(0), r.text(1)).map(|text| string(&text))
    }));
    add(Function::per_row("pgdatetext", "TIMESTAMP", Type::STRING, |r| Ok(string(&format_date(r.long(0))))));
    add(Function::per_row("pgtimestamptext", "TIMESTAMP", Type::STRING, |r| {
        Ok(string(&format_time(r.long(0), None)?))
    }));
    add(Function::new("pgtimestamptztext", "TIMESTAMP, STRING", Type::STRING, |s| {
        in_zone(s, Type::STRING, |r, zone| Ok(string(&format_time(r.long(0), Some(zone))?)))
    }));
    add(Function::per_row("pgfromepoch", "DOUBLE", Type::TIMESTAMP, from_epoch));
    add(Function::per_row("pgmakedate", "INT, INT, INT", Type::TIMESTAMP, |r| {
        Ok(Timestamp(TimeLiteral::parse(&format!("{:04}-{}-{}", r.long(0), r.long(1), r.long(2)))?.local))
    }));
    add(Function::per_row("pgmaketimestamp", "INT, INT, INT, INT, INT, DOUBLE", Type::TIMESTAMP, |r| {
        let ([year, month, day, hour, minute], second) = ([0, 1, 2, 3, 4].map(|at| r.long(at)), r.double(5));
        let time = TimeLiteral::parse(&format!("{year:04}-{month}-{day} {hour}:{minute}:{second:.6}"))?;
        match time.has_sub_millisecond {
            true => Err(Error::evaluation(format!("{second} seconds have digits below the millisecond"))),
            false => Ok(Timestamp(time.local)),
        }
    }));
    add(Function::per_row("pgdatebin", "BYTES, TIMESTAMP, TIMESTAMP", Type::TIMESTAMP, date_bin));
    add(Function::new("pgdatepart", "STRING, TIMESTAMP", Type::INT, date_part));
    let times = Type::multi(Type::TIMESTAMP.data);
    add(Function::new("pgtimeseries", "TIMESTAMP, TIMESTAMP, BYTES, STRING", times, |s| {
        in_zone(s, Type::multi(Type::TIMESTAMP.data), time_series)
    }));
}

/// The last argument is a zone.
fn in_zone(site: &Site, result: Type, f: fn(&Row, &Zone) -> Result<Scalar>) -> Result<Arc<dyn Kernel>> {
    let zone = Zone::parse(site.literal(site.args.len() - 1, "a time zone")?)?;
    row_kernel(site, result, true, Box::new(move |row| f(row, &zone)))
}

fn too_precise(value: &str) -> Error {
    Error::evaluation(format!("'{}' has digits below the millisecond, which a timestamp cannot hold", shown(value)))
}

fn exact(text: &str) -> Result<TimeLiteral> {
    let literal = TimeLiteral::parse(text)?;
    if literal.has_sub_millisecond { Err(too_precise(text)) } else { Ok(literal) }
}

fn from_epoch(row: &Row) -> Result<Scalar> {
    const SECONDS_TO_2000: f64 = 946_684_800.0;
    let seconds = row.double(0);
    if !SECONDS.contains(&seconds) {
        return Err(Error::evaluation(format!("timestamp out of range: {seconds:e}")));
    }
    let micros = ((seconds - SECONDS_TO_2000) * 1e6).round_ties_even() as i64;
    if micros % 1_000 != 0 {
        return Err(too_precise(&seconds.to_string()));
    }
    Ok(Timestamp(micros / 1_000 + SECONDS_TO_2000 as i64 * 1_000))
}

fn date_bin(row: &Row) -> Result<Scalar> {
    let stride = Interval::from_bytes(row.bytes(0))?;
    let width = i64::from(stride.days) * DAY + stride.exact_millis()?;
    if stride.months != 0 || width <= 0 {
        return Err(Error::evaluation("the stride of date_bin must be positive, and have no months or years"));
    }
    if width > i64::MAX / 1_000 {
        return Err(Error::evaluation("interval out of range: the stride of date_bin must be under 292,000 years"));
    }
    let past = (i128::from(row.long(1)) - i128::from(row.long(2))).rem_euclid(width.into()) as i64;
    Ok(Timestamp(row.long(1).saturating_sub(past)))
}

/// The fields that have no year 0, and the day of the week from Sunday 0.
fn date_part(site: &Site) -> Result<Arc<dyn Kernel>> {
    fn period(year: i64, length: i64) -> i64 {
        if year > 0 { (year + length - 1) / length } else { -((length - year) / length) }
    }
    let field: fn(i64) -> i64 = match site.literal(0, "a field")? {
        "dow" => |days| i64::from(day_of_week(days) % 7),
        "year" => |days| period(civil_from_days(days).0, 1),
        "isoyear" => |days| period(iso_week(days).0, 1),
        "decade" => |days| civil_from_days(days).0.div_euclid(10),
        "century" => |days| period(civil_from_days(days).0, 100),
        "millennium" => |days| period(civil_from_days(days).0, 1_000),
        other => return Err(Error::Signature(format!("there is no field {other:.32}"))),
    };
    stepped(Some(DAY), move |args, rows| millis_to_ints(&args[1], rows, |ms| field(day_of(ms)) as i32))
}

fn time_series(row: &Row, zone: &Zone) -> Result<Scalar> {
    let (last, step) = (row.long(1), Interval::from_bytes(row.bytes(2))?);
    let direction = step.span().cmp(&Interval::default().span());
    if direction.is_eq() {
        return Err(Error::evaluation("step size cannot equal zero"));
    }
    let mut failure = None;
    let next = |time: &i64| step.add_to(*time, zone).map_err(|error| failure = Some(error)).ok();
    let times = std::iter::successors(Some(row.long(0)), next).take_while(|time| time.cmp(&last) != direction);
    let series = row::array(Type::TIMESTAMP.data, &mut times.map(Timestamp));
    failure.map_or(series, Err)
}
