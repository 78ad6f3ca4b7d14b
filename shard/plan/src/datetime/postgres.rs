//! Times and time zones as PostgreSQL reads and writes them. Input that it would read by guessing is refused.

use super::calendar::{Civil, DAY, HOUR, MINUTE, SECOND, days_from_civil, days_in_month};
use super::pattern::MONTHS;
use super::text::number;
use super::zone::{Zone, parse_offset};
use crate::cast::shown;
use crate::error::{Error, Result};

/// Abbreviations stand for a fixed offset, in minutes, even where a zone has the same name.
const ABBREVIATIONS: &[(&str, i64)] = &[
    ("EST", -300),
    ("EDT", -240),
    ("CST", -360),
    ("CDT", -300),
    ("MST", -420),
    ("MDT", -360),
    ("PST", -480),
    ("PDT", -420),
    ("CET", 60),
    ("CEST", 120),
    ("JST", 540),
];

/// The zone database has no daylight saving rules from 2100 on.
const END_OF_RULES: i64 = 4_102_444_800_000;

impl Zone {
    /// A zone as AT TIME ZONE reads it. By the POSIX convention, `UTC+3` and `+03:00` are west of Greenwich.
    ///
    /// # Errors
    /// If the name is unknown, or an abbreviation other than the common ones.
    pub fn parse_postgres(name: &str) -> Result<Zone> {
        match ABBREVIATIONS.iter().find(|(short, _)| short.eq_ignore_ascii_case(name)) {
            Some((_, minutes)) => Ok(Zone::Fixed(minutes * MINUTE)),
            None => named_or_posix(name),
        }
    }

    /// A zone as SET TIME ZONE reads it: a plain number is hours east of Greenwich.
    ///
    /// # Errors
    /// If the name is unknown.
    pub fn parse_postgres_setting(name: &str) -> Result<Zone> {
        match name.parse::<f64>() {
            Ok(0.0) => Ok(Zone::Utc),
            Ok(hours) if hours.abs() <= 15.0 && (hours * 60.0).fract() == 0.0 => {
                Ok(Zone::Fixed((hours * 60.0) as i64 * MINUTE))
            }
            _ if ["EST", "MST", "HST", "CET", "EET", "MET", "WET"].iter().any(|own| own.eq_ignore_ascii_case(name)) => {
                Zone::parse(name)
            }
            _ => named_or_posix(name),
        }
    }

    fn check_rules(&self, time: i64) -> Result<()> {
        // Without daylight saving time in its last year, a zone has none later.
        let changes = || self.offset(END_OF_RULES - DAY) != self.offset(END_OF_RULES - 183 * DAY);
        if time >= END_OF_RULES && changes() {
            return Err(Error::evaluation(format!("the rules of time zone {} are known until 2099", self.name())));
        }
        Ok(())
    }

    /// [`Zone::to_local`], if the zone's rules are known at that time.
    ///
    /// # Errors
    /// Otherwise.
    pub fn checked_local(&self, utc: i64) -> Result<i64> {
        self.check_rules(utc).map(|()| self.to_local(utc))
    }

    /// The instant of a local time. One that occurs twice is the later, as in PostgreSQL.
    pub(crate) fn checked_utc(&self, local: i64) -> Result<i64> {
        self.check_rules(local).map(|()| self.to_utc(local, Some(self.offset(local.saturating_add(DAY)))))
    }
}

fn named_or_posix(name: &str) -> Result<Zone> {
    let offset = name.trim_start_matches(|c: char| c.is_ascii_alphabetic());
    let is_posix = offset.len() <= 3 || offset.contains(':');
    match (parse_offset(offset).filter(|_| is_posix), Zone::parse(name)) {
        (Some(0), _) | (_, Ok(Zone::Utc)) => Ok(Zone::Utc),
        (Some(west), _) => Ok(Zone::Fixed(-west)),
        (_, Ok(zone @ Zone::Named(_))) if name.len() > 4 => Ok(zone),
        _ => Err(Error::Signature(format!(
            "time zone \"{}\" not recognized; use a name such as 'America/New_York'",
            shown(name)
        ))),
    }
}

/// A date with an optional time of day and zone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct TimeLiteral {
    /// Milliseconds on the wall clock.
    pub local: i64,
    pub has_sub_millisecond: bool,
    pub zone: Option<Zone>,
}

impl TimeLiteral {
    /// Reads `YYYY-MM-DD[ HH:MI[:SS[.US]]][zone]` or `epoch`.
    ///
    /// # Errors
    /// On any other syntax.
    pub fn parse(text: &str) -> Result<TimeLiteral> {
        read_literal(text.trim()).ok_or_else(|| {
            Error::evaluation(format!("'{}' is not a date or time; write it like '2024-01-31 18:30:00'", shown(text)))
        })
    }

    /// The instant, with `session` for a literal without a zone.
    ///
    /// # Errors
    /// If the zone's rules are not known at that time.
    pub fn instant(&self, session: &Zone) -> Result<i64> {
        self.zone.as_ref().unwrap_or(session).checked_utc(self.local)
    }
}

fn skip(rest: &mut &str, any_of: &[char]) -> bool {
    rest.strip_prefix(any_of).map(|after| *rest = after).is_some()
}

fn wall_clock([year, month, day, hour, minute, second]: [i64; 6]) -> Option<i64> {
    let month = u32::try_from(month).ok().filter(|month| (1..=12).contains(month))?;
    let is_date = year > 0 && (1..=days_in_month(year, month).into()).contains(&day);
    (is_date && hour < 24 && minute < 60 && second < 60)
        .then(|| days_from_civil(year, month, day) * DAY + hour * HOUR + minute * MINUTE + second * SECOND)
}

/// Up to `most` digits after a point, as microseconds.
fn fraction(rest: &mut &str, most: usize) -> Option<i64> {
    let before = rest.len();
    let value = number(rest, 1, most)?;
    Some(value * 10_i64.pow(6 - (before - rest.len()) as u32))
}

fn read_literal(mut rest: &str) -> Option<TimeLiteral> {
    if rest.eq_ignore_ascii_case("epoch") {
        return Some(TimeLiteral { local: 0, has_sub_millisecond: false, zone: Some(Zone::Utc) });
    }
    let rest = &mut rest;
    let mut fields = [number(rest, 4, 4)?, 0, 0, 0, 0, 0];
    let separator = rest.chars().next().filter(|c| matches!(c, '-' | '/'));
    for field in &mut fields[1..3] {
        *field = match separator {
            Some(separator) => skip(rest, &[separator]).then(|| number(rest, 1, 2))??,
            None => number(rest, 2, 2)?,
        };
    }
    let mut micros = 0;
    if rest.get(1..).is_some_and(|time| time.starts_with(|c: char| c.is_ascii_digit())) && skip(rest, &[' ', 'T', 't'])
    {
        fields[3] = number(rest, 1, 2)?;
        fields[4] = skip(rest, &[':']).then(|| number(rest, 1, 2))??;
        if skip(rest, &[':']) {
            fields[5] = number(rest, 1, 2)?;
            if skip(rest, &['.']) {
                micros = fraction(rest, 6)?;
                *rest = rest.trim_start_matches('0');
            }
        }
    } else if !rest.is_empty() && !rest.starts_with([' ', '+']) {
        return None;
    }
    let zone = match rest.trim_start() {
        "" => None,
        name if name.starts_with(['+', '-']) => {
            Some(Zone::Fixed(parse_offset(name).filter(|ms| ms.abs() < 16 * HOUR)?))
        }
        name => Some(Zone::parse_postgres(name).ok()?),
    };
    Some(TimeLiteral { local: wall_clock(fields)? + micros / 1_000, has_sub_millisecond: micros % 1_000 != 0, zone })
}

/// The input of `to_timestamp(text, template)`, in the form that [`TimeLiteral::parse`] reads.
///
/// # Errors
/// If the text does not match the template exactly, or the template has no year.
pub fn apply_template(text: &str, template: &str) -> Result<String> {
    let ([year, month, day, hour, minute, second], micros) = read_by_template(text, template).ok_or_else(|| {
        Error::evaluation(format!(
            "'{}' does not match the template '{}', which needs YYYY and may have MM, Mon, Month, DD, HH24, HH12, MI, SS, \
             MS, US and AM",
            shown(text),
            shown(template)
        ))
    })?;
    Ok(format!("{year:04}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02}.{micros:06}"))
}

fn read_by_template(mut text: &str, mut template: &str) -> Option<([i64; 6], i64)> {
    const PARTS: [&str; 14] =
        ["YYYY", "MONTH", "MON", "MM", "DD", "HH24", "HH12", "HH", "MI", "SS", "MS", "US", "AM", "PM"];
    let starts = |text: &str, head: &str| text.get(..head.len()).is_some_and(|own| own.eq_ignore_ascii_case(head));
    let (rest, mut fields, mut micros) = (&mut text, [None; 6], None);
    let (mut is_twelve_hours, mut is_afternoon, mut is_quoted) = (false, None, false);
    while let Some(first) = template.chars().next() {
        let Some(part) = PARTS.into_iter().find(|part| !is_quoted && starts(template, part)) else {
            is_quoted ^= first == '"';
            let is_literal = is_quoted || !first.is_alphanumeric();
            (first == '"' || is_literal && skip(rest, &[first])).then_some(())?;
            template = &template[first.len_utf8()..];
            continue;
        };
        template = &template[part.len()..];
        // A field that no other follows at once takes all the digits that there are.
        let is_packed = PARTS.iter().any(|next| starts(template, next));
        let digits = |rest: &mut &str, width: usize| {
            let value = number(rest, if is_packed || width == 4 { width } else { 1 }, width)?;
            (is_packed || !rest.starts_with(|c: char| c.is_ascii_digit())).then_some(value)
        };
        let (slot, value) = match part {
            "YYYY" => (&mut fields[0], digits(rest, 4)?),
            "MM" => (&mut fields[1], digits(rest, 2)?),
            "MONTH" | "MON" => {
                let names = MONTHS.map(|name| if part == "MON" { &name[..3] } else { name });
                let index = names.iter().position(|name| starts(rest, name))?;
                *rest = &rest[names[index].len()..];
                (&mut fields[1], index as i64 + 1)
            }
            "DD" => (&mut fields[2], digits(rest, 2)?),
            "HH24" | "HH12" | "HH" => {
                is_twelve_hours = part != "HH24";
                (&mut fields[3], digits(rest, 2)?)
            }
            "MI" => (&mut fields[4], digits(rest, 2)?),
            "SS" => (&mut fields[5], digits(rest, 2)?),
            "MS" | "US" => (&mut micros, fraction(rest, if part == "MS" { 3 } else { 6 })?),
            _ => {
                let index = ["AM", "PM"].iter().position(|name| starts(rest, name))?;
                *rest = &rest[2..];
                (&mut is_afternoon, index as i64)
            }
        };
        slot.replace(value).is_none().then_some(())?;
    }
    if is_twelve_hours || is_afternoon.is_some() {
        fields[3] = Some(fields[3].filter(|hour| (1..=12).contains(hour))? % 12 + 12 * is_afternoon.unwrap_or(0));
    }
    let or = |index: usize, default: i64| fields[index].unwrap_or(default);
    let fields = [fields[0]?, or(1, 1), or(2, 1), or(3, 0), or(4, 0), or(5, 0)];
    wall_clock(fields).filter(|_| rest.is_empty()).map(|_| (fields, micros.unwrap_or(0)))
}

fn with_era(local: i64, time: &str) -> String {
    let Civil { year, month, day, .. } = Civil::from_millis(local);
    let (year, era) = if year > 0 { (year, "") } else { (1 - year, " BC") };
    format!("{year:04}-{month:02}-{day:02}{time}{era}")
}

/// The text of a `date`.
pub fn format_date(midnight: i64) -> String {
    with_era(midnight, "")
}

/// The text of a `timestamp` or, with a zone, of a `timestamptz`.
///
/// # Errors
/// If the zone's rules are not known at that time.
pub fn format_time(millis: i64, zone: Option<&Zone>) -> Result<String> {
    let local = zone.map_or(Ok(millis), |zone| zone.checked_local(millis))?;
    let civil = Civil::from_millis(local);
    let fraction = format!(".{:03}", civil.millisecond());
    let fraction = fraction.trim_end_matches('0').trim_end_matches('.');
    let mut time = format!(" {:02}:{:02}:{:02}{fraction}", civil.hour(), civil.minute(), civil.second());
    if let Some(offset) = zone.map(|zone| zone.offset(millis) / SECOND) {
        let (sign, seconds) = (if offset < 0 { '-' } else { '+' }, offset.abs());
        let full = format!("{sign}{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60);
        time.push_str(full.trim_end_matches(":00"));
    }
    Ok(with_era(local, &time))
}
