//! Dates other than ISO 8601: `31.01.2024`, `1/31/24 8:05 PM`, `2024/01/31`, `31 Jan 2024`, `January 31, 2024`.

use chrono::{Month, NaiveDate, NaiveTime};

use crate::{DateOrder, timestamp};

/// A cell that is a date in at least one order of day and month.
pub(crate) struct Date {
    day_first: Option<i64>,
    month_first: Option<i64>,
    /// Written with points, which by convention puts the day first.
    pub(crate) dotted: bool,
    /// Like `11/12/13`, where any part could be the year.
    pub(crate) short_year: bool,
    pub(crate) has_time: bool,
}

impl Date {
    pub(crate) fn parse(cell: &[u8]) -> Option<Date> {
        let (a, rest) = split(std::str::from_utf8(cell).ok()?.trim(), char::is_ascii_alphanumeric);
        let is_separator = |c: &char| matches!(c, '/' | '.' | '-' | ' ' | ',');
        let (separator, rest) = split(rest, is_separator);
        let (b, rest) = split(rest, char::is_ascii_alphanumeric);
        let (second_separator, rest) = split(rest, is_separator);
        let (c, rest) = split(rest, char::is_ascii_digit);
        let has_time = !rest.is_empty();
        let time = if rest.is_empty() { 0 } else { time_of_day(rest.strip_prefix([' ', ',', 'T'])?.trim())? };
        let at = |year: &str, month: Option<u32>, day: &str| {
            let date = NaiveDate::from_ymd_opt(full_year(year)?, month?, two_digits(day)?)?;
            Some(date.and_time(NaiveTime::MIN).and_utc().timestamp_millis() + time)
        };
        let certain =
            |millis| Date { day_first: millis, month_first: millis, dotted: false, short_year: false, has_time };
        let named = |name: &str| name.parse::<Month>().ok().map(|month| month.number_from_month());
        let dotted = separator == ".";
        // Unpadded, these are more likely versions: 1.2.10, 2024.1.2.
        let is_version = separator != "/" && c.len() != 4 && [a, b, c].iter().any(|part| part.len() == 1);
        let date = if named(a).is_some() {
            certain(at(c, named(a), b))
        } else if named(b).is_some() {
            certain(if a.len() == 4 { at(a, named(b), c) } else { at(c, named(b), a) })
        } else if separator != second_separator || !matches!(separator, "/" | "." | "-") {
            return None;
        } else if a.len() == 4 && !(dotted && is_version) {
            certain(at(a, two_digits(b), c))
        } else if is_version {
            return None;
        } else {
            let (day_first, month_first) = (at(c, two_digits(b), a), at(c, two_digits(a), b));
            Date { day_first, month_first, dotted, short_year: c.len() == 2, has_time }
        };
        date.day_first.or(date.month_first).map(|_| date)
    }

    pub(crate) fn millis(&self, order: DateOrder) -> Option<i64> {
        if order == DateOrder::DayFirst { self.day_first } else { self.month_first }
    }
}

fn split(text: &str, belongs: impl Fn(&char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !belongs(&c)).unwrap_or(text.len()))
}

fn two_digits(text: &str) -> Option<u32> {
    text.parse().ok().filter(|_| text.len() <= 2)
}

/// Two-digit years are 1969 to 2068, as in POSIX.
fn full_year(text: &str) -> Option<i32> {
    match (text.len(), text.parse().ok()?) {
        (4, year @ (1500..=2999 | 9999)) => Some(year),
        (2, year @ 69..) => Some(1900 + year),
        (2, year) => Some(2000 + year),
        _ => None,
    }
}

/// Milliseconds after midnight UTC.
fn time_of_day(text: &str) -> Option<i64> {
    let text = text.to_ascii_uppercase();
    let (hour, rest) = text.split_once(':')?;
    let hour = two_digits(hour)?;
    let (hour, rest) = match (rest.strip_suffix("AM"), rest.strip_suffix("PM")) {
        (Some(rest), _) if hour <= 12 => (hour % 12, rest),
        (_, Some(rest)) if hour <= 12 => (hour % 12 + 12, rest),
        _ => (hour, rest),
    };
    timestamp::millis(format!("1970-01-01 {hour:02}:{}", rest.trim_end()).as_bytes())
}
