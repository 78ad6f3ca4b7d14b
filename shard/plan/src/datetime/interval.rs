//! INTERVAL values, with PostgreSQL's three fields, input syntax and arithmetic.

use super::calendar::{Civil, DAY, days_in_month};
use super::zone::Zone;
use crate::cast::shown;
use crate::error::{Error, Result};
use std::fmt;

const SECOND_US: i64 = 1_000_000;
const MINUTE_US: i64 = 60 * SECOND_US;
const HOUR_US: i64 = 60 * MINUTE_US;
const DAY_US: i64 = 24 * HOUR_US;
/// The length of a month wherever no date decides it.
const MONTH_DAYS: i64 = 30;

/// Months and days have no fixed length, so they are kept apart from the time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Interval {
    pub months: i32,
    pub days: i32,
    pub micros: i64,
}

#[derive(Clone, Copy)]
enum Length {
    Micros(i64),
    Days(i64),
    Months(i64),
}

/// Each unit's name, other spellings and length.
const UNITS: &[(&str, &[&str], Length)] = &[
    ("microsecond", &["us", "usec", "usecs", "usecond", "useconds"], Length::Micros(1)),
    ("millisecond", &["ms", "msec", "msecs", "msecond", "mseconds", "milli", "millis"], Length::Micros(1_000)),
    ("second", &["s", "sec", "secs"], Length::Micros(SECOND_US)),
    ("minute", &["m", "min", "mins"], Length::Micros(MINUTE_US)),
    ("hour", &["h", "hr", "hrs"], Length::Micros(HOUR_US)),
    ("day", &["d"], Length::Days(1)),
    ("week", &["w"], Length::Days(7)),
    ("month", &["mon", "mons"], Length::Months(1)),
    ("quarter", &["qtr"], Length::Months(3)),
    ("year", &["y", "yr", "yrs"], Length::Months(12)),
    ("decade", &["dec", "decs"], Length::Months(120)),
    ("century", &["c", "cent", "centuries"], Length::Months(1_200)),
    ("millennium", &["mil", "mils", "millennia"], Length::Months(12_000)),
];

fn find_unit(word: &str) -> Option<(&'static str, Length)> {
    let word = word.to_ascii_lowercase();
    let singular = word.strip_suffix('s').unwrap_or(&word);
    let found = UNITS.iter().find(|(name, others, _)| *name == singular || others.contains(&word.as_str()));
    found.map(|(name, _, length)| (*name, *length))
}

/// The singular name of a unit of time in any of its spellings.
pub fn unit_name(word: &str) -> Option<&'static str> {
    find_unit(word).map(|(name, _)| name)
}

fn out_of_range() -> Error {
    Error::evaluation("interval out of range")
}

impl Interval {
    /// # Errors
    /// If a field is out of range.
    pub fn new(months: i64, days: i64, micros: i64) -> Result<Interval> {
        let narrow = |field: i64| i32::try_from(field).map_err(|_| out_of_range());
        Ok(Interval { months: narrow(months)?, days: narrow(days)?, micros })
    }

    /// Reads `1 day 02:30`, `3m`, `2 years ago` or `P1DT2H`.
    ///
    /// # Errors
    /// On any other syntax.
    pub fn parse(text: &str) -> Result<Interval> {
        let trimmed = text.trim();
        let parsed = trimmed.strip_prefix('P').map_or_else(|| parse_words(trimmed), parse_iso);
        parsed.ok_or_else(|| {
            Error::evaluation(format!(
                "'{}' is not an interval; write it like '1 day 02:30:00' or '90 min'",
                shown(text)
            ))
        })
    }

    /// Whole days and the remaining time.
    ///
    /// # Errors
    /// If the days are out of range.
    pub fn of_millis(millis: i64) -> Result<Interval> {
        Interval::new(0, millis / DAY, millis % DAY * 1_000)
    }

    /// `later - earlier` in calendar months, days and time.
    pub(crate) fn age(later: i64, earlier: i64) -> Result<Interval> {
        if later < earlier {
            return Interval::age(earlier, later)?.negated();
        }
        let (to, from) = (Civil::from_millis(later), Civil::from_millis(earlier));
        let time = to.millis - from.millis;
        let days = i64::from(to.day) - i64::from(from.day) - i64::from(time < 0);
        let months = (to.year - from.year) * 12 + i64::from(to.month) - i64::from(from.month) - i64::from(days < 0);
        let borrowed = if days < 0 { days_in_month(from.year, from.month) } else { 0 };
        Interval::new(months, days + i64::from(borrowed), time.rem_euclid(DAY) * 1_000)
    }

    /// The length by which intervals are compared, in bytes that sort like it.
    pub(crate) fn span(self) -> [u8; 16] {
        let days = i64::from(self.months) * MONTH_DAYS + i64::from(self.days);
        ((i128::from(days) * i128::from(DAY_US) + i128::from(self.micros)) ^ i128::MIN).to_be_bytes()
    }

    /// The BYTES value that stands for the interval in a plan: its span, months and days.
    pub fn to_bytes(self) -> Vec<u8> {
        [&self.span()[..], &self.months.to_be_bytes(), &self.days.to_be_bytes()].concat()
    }

    /// # Errors
    /// If [`Interval::to_bytes`] did not write them.
    pub fn from_bytes(bytes: &[u8]) -> Result<Interval> {
        let read = || {
            let (span, rest) = bytes.split_first_chunk::<16>()?;
            let (months, days) = rest.split_first_chunk::<4>()?;
            let (months, days) = (i32::from_be_bytes(*months), i32::from_be_bytes(days.try_into().ok()?));
            let whole = i128::from(i64::from(months) * MONTH_DAYS + i64::from(days)) * i128::from(DAY_US);
            let micros = (i128::from_be_bytes(*span) ^ i128::MIN).checked_sub(whole)?.try_into().ok()?;
            Some(Interval { months, days, micros })
        };
        read().ok_or_else(|| Error::evaluation("these bytes are not an interval"))
    }

    /// # Errors
    /// If a field overflows.
    pub fn plus(self, other: Interval) -> Result<Interval> {
        let sum = |a: i32, b: i32| i64::from(a) + i64::from(b);
        let micros = self.micros.checked_add(other.micros).ok_or_else(out_of_range)?;
        Interval::new(sum(self.months, other.months), sum(self.days, other.days), micros)
    }

    /// # Errors
    /// If a field has its least value.
    pub fn negated(self) -> Result<Interval> {
        let micros = self.micros.checked_neg().ok_or_else(out_of_range)?;
        Interval::new(-i64::from(self.months), -i64::from(self.days), micros)
    }

    /// Multiplies or divides each field. Fractions of months become days, and fractions of days become time.
    pub(crate) fn scaled(self, scale: impl Fn(f64) -> f64) -> Result<Interval> {
        let six_digits = |value: f64| (value * 1e6).round_ties_even() / 1e6;
        let (months, days) = (scale(self.months.into()), scale(self.days.into()));
        let extra_days = six_digits(months.fract() * MONTH_DAYS as f64);
        let seconds = six_digits((days.fract() + extra_days - extra_days.trunc()) * 86_400.0);
        let carried_days = (seconds / 86_400.0).trunc();
        let micros = scale(self.micros as f64) + (seconds - carried_days * 86_400.0) * 1e6;
        let whole = |value: f64| if value.abs() < 9.2e18 { Ok(value as i64) } else { Err(out_of_range()) };
        let days = days.trunc() + extra_days.trunc() + carried_days;
        Interval::new(whole(months)?, whole(days)?, whole(micros.round_ties_even())?)
    }

    /// The time part in milliseconds.
    ///
    /// # Errors
    /// If it has digits below the millisecond.
    pub fn exact_millis(self) -> Result<i64> {
        if self.micros % 1_000 != 0 {
            return Err(Error::evaluation(format!("cannot add '{self}' to a timestamp, which has whole milliseconds")));
        }
        Ok(self.micros / 1_000)
    }

    /// Adds months and days to the wall clock of `zone`, and then the time.
    pub(crate) fn add_to(self, mut instant: i64, zone: &Zone) -> Result<i64> {
        let too_far = || Error::evaluation("timestamp out of range");
        if self.months != 0 {
            let moved = Civil::from_millis(zone.checked_local(instant)?).add_months(self.months.into());
            instant = zone.checked_utc(moved.ok_or_else(too_far)?.to_millis())?;
        }
        if self.days != 0 {
            let moved = zone.checked_local(instant)?.checked_add(i64::from(self.days) * DAY);
            instant = zone.checked_utc(moved.ok_or_else(too_far)?)?;
        }
        instant.checked_add(self.exact_millis()?).ok_or_else(too_far)
    }

    /// A field as EXTRACT gives it, in millionths.
    pub(crate) fn field(self, name: &str) -> Option<i128> {
        let (months, years) = (i64::from(self.months % 12), i64::from(self.months / 12));
        let within_minute = i128::from(self.micros % MINUTE_US);
        let whole = match name {
            "epoch" => {
                let days = i128::from(years) * 36_525 + i128::from(months * MONTH_DAYS + i64::from(self.days)) * 100;
                return Some(days * i128::from(DAY_US / 100) + i128::from(self.micros));
            }
            "second" => return Some(within_minute),
            "millisecond" => return Some(within_minute * 1_000),
            "microsecond" => return Some(within_minute * 1_000_000),
            "minute" => self.micros % HOUR_US / MINUTE_US,
            "hour" => self.micros / HOUR_US,
            "day" => self.days.into(),
            "month" => months,
            "quarter" => months / 3 + 1,
            "year" => years,
            "decade" => years / 10,
            "century" => years / 100,
            "millennium" => years / 1_000,
            _ => return None,
        };
        Some(i128::from(whole) * 1_000_000)
    }
}

/// `count` times a unit. A fraction moves to the next smaller field, except that years give whole months.
fn amount(count: &str, length: Length) -> Option<Interval> {
    let digits = count.trim_start_matches(['+', '-']);
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let is_number = count.len() - digits.len() <= 1 && whole.len() + fraction.len() > 0;
    if !is_number || !whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let whole: i64 = if whole.is_empty() { 0 } else { whole.parse().ok()? };
    let fraction: f64 = format!("0.{fraction}").parse().ok()?;
    // A tie rounds down.
    let micros = |value: f64| (value - 0.5).ceil() as i64;
    let with_days = |months: i64, days: i64, more: f64| {
        Interval::new(months, days.checked_add(more as i64)?, micros(more.fract() * DAY_US as f64)).ok()
    };
    let value = match length {
        Length::Micros(unit) => {
            Interval::new(0, 0, whole.checked_mul(unit)?.checked_add(micros(fraction * unit as f64))?).ok()
        }
        Length::Days(unit) => with_days(0, whole.checked_mul(unit)?, fraction * unit as f64),
        Length::Months(1) => with_days(whole, 0, fraction * MONTH_DAYS as f64),
        Length::Months(unit) => {
            with_days(whole.checked_mul(unit)?.checked_add((fraction * unit as f64).round_ties_even() as i64)?, 0, 0.0)
        }
    }?;
    if count.starts_with('-') { value.negated().ok() } else { Some(value) }
}

/// `[-]h:mm[:ss[.f]]`.
fn clock_time(text: &str) -> Option<Interval> {
    let parts: Vec<&str> = text.strip_prefix(['+', '-']).unwrap_or(text).split(':').collect();
    let is_valid = |(n, part): (usize, &&str)| {
        let is_unsigned = part.starts_with(|c: char| c.is_ascii_digit());
        is_unsigned && (n == 2 || !part.contains('.')) && (n == 0 || part.parse::<f64>().is_ok_and(|v| v < 60.0))
    };
    if parts.len() > 3 || !parts.iter().enumerate().all(is_valid) {
        return None;
    }
    let mut units = parts.iter().zip([HOUR_US, MINUTE_US, SECOND_US]);
    let sum = units.try_fold(Interval::default(), |sum, (n, unit)| sum.plus(amount(n, Length::Micros(unit))?).ok())?;
    if text.starts_with('-') { sum.negated().ok() } else { Some(sum) }
}

/// Splits off the leading characters that satisfy `test`, and the spaces after them.
fn take<'a>(rest: &mut &'a str, test: impl Fn(char) -> bool) -> &'a str {
    let (head, tail) = rest.split_at(rest.find(|c| !test(c)).unwrap_or(rest.len()));
    *rest = tail.trim_start();
    head
}

fn parse_words(text: &str) -> Option<Interval> {
    let mut rest = text.strip_prefix('@').unwrap_or(text).trim_start();
    let (mut sum, mut seen) = (Interval::default(), Vec::new());
    while !rest.is_empty() && !rest.eq_ignore_ascii_case("ago") {
        let sign = take(&mut rest, |c| "+-".contains(c));
        let count = &format!("{sign}{}", take(&mut rest, |c| c.is_ascii_digit() || "+-.:".contains(c)));
        let (value, units) = if count.contains(':') {
            (clock_time(count)?, vec!["hour", "minute", "second", "millisecond", "microsecond"])
        } else {
            let word = if rest.is_empty() && seen.is_empty() {
                "second"
            } else {
                take(&mut rest, |c| c.is_ascii_alphabetic())
            };
            let (name, length) = find_unit(word)?;
            (amount(count, length)?, vec![name])
        };
        if units.iter().any(|unit| seen.contains(unit)) {
            return None;
        }
        seen.extend(units);
        sum = sum.plus(value).ok()?;
    }
    let sum = (!seen.is_empty()).then_some(sum)?;
    if rest.is_empty() { Some(sum) } else { sum.negated().ok() }
}

/// An ISO 8601 duration after its `P`.
fn parse_iso(text: &str) -> Option<Interval> {
    let (date, time) = text.split_once('T').unwrap_or((text, ""));
    let mut sum = (!text.is_empty()).then_some(Interval::default())?;
    for (part, letters, meaning_of_m) in [(date, "YMWD", "month"), (time, "HMS", "minute")] {
        for item in part.split_inclusive(|c: char| c.is_ascii_alphabetic()) {
            let count = item.strip_suffix(|c| letters.contains(c)).filter(|count| !count.starts_with('+'))?;
            let letter = &item[count.len()..];
            sum = sum.plus(amount(count, find_unit(if letter == "M" { meaning_of_m } else { letter })?.1)?).ok()?;
        }
    }
    Some(sum)
}

/// PostgreSQL's default style: `1 year 2 mons -3 days +04:05:06.7`.
impl fmt::Display for Interval {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (mut parts, mut after_negative) = (Vec::new(), false);
        let fields = [(self.months / 12, "year"), (self.months % 12, "mon"), (self.days, "day")];
        for (count, unit) in fields.into_iter().filter(|(count, _)| *count != 0) {
            let sign = if after_negative && count > 0 { "+" } else { "" };
            parts.push(format!("{sign}{count} {unit}{}", if count == 1 { "" } else { "s" }));
            after_negative = count < 0;
        }
        if self.micros != 0 || parts.is_empty() {
            let sign = match self.micros {
                ..0 => "-",
                _ if after_negative => "+",
                _ => "",
            };
            let (seconds, fraction) = (self.micros.unsigned_abs() / 1_000_000, self.micros.unsigned_abs() % 1_000_000);
            let fraction = format!(".{fraction:06}");
            let fraction = fraction.trim_end_matches('0').trim_end_matches('.');
            parts.push(format!("{sign}{:02}:{:02}:{:02}{fraction}", seconds / 3600, seconds / 60 % 60, seconds % 60));
        }
        f.write_str(&parts.join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn intervals() -> impl Strategy<Value = Interval> {
        let fields = (-99_999..99_999, -99_999..99_999, -(1_i64 << 60)..1 << 60);
        fields.prop_map(|(months, days, micros)| Interval { months, days, micros })
    }

    proptest! {
        #[test]
        fn text_and_bytes_read_back(interval in intervals()) {
            prop_assert_eq!(Interval::parse(&interval.to_string()).unwrap(), interval);
            prop_assert_eq!(Interval::from_bytes(&interval.to_bytes()).unwrap(), interval);
        }

        #[test]
        fn bytes_sort_by_length(a in intervals(), b in intervals()) {
            let length = |i: Interval| i128::from(i.months * 30 + i.days) * 86_400_000_000 + i128::from(i.micros);
            prop_assert_eq!(a.span().cmp(&b.span()), length(a).cmp(&length(b)));
        }
    }
}
