//! PostgreSQL's templates (`YYYY-MM-DD HH24:MI:SS`), as its `to_char` writes times. Texts of months and days are English.

use super::calendar::{Civil, day_of, day_of_week, day_of_year, iso_week, iso_year_start};
use super::pattern::{DAYS, MONTHS};
use super::zone::{Zone, offset_text};
use crate::error::{Error, Result};
use std::fmt::Write;

/// How letters are written: as the template writes its own.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Case {
    Upper,
    Title,
    Lower,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Field {
    /// A number of so many digits.
    Number(Number, usize),
    /// The last digits of a year.
    YearEnd(Number, usize),
    /// `2,024`
    YearWithComma,
    MonthName(Case),
    MonthShort(Case),
    MonthRoman(Case),
    DayName(Case),
    DayShort(Case),
    /// With points or without.
    HalfDay(Case, bool),
    Era(Case, bool),
    ZoneName(Case),
    ZoneHours,
    ZoneMinutes,
    Offset,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Number {
    Hour12,
    Hour24,
    Minute,
    Second,
    Millisecond,
    /// Digits of a second's fraction.
    Fraction(usize),
    SecondOfDay,
    Year,
    IsoYear,
    Month,
    DayOfYear,
    IsoDayOfYear,
    Day,
    /// Sunday is 1.
    DayOfWeek,
    IsoDayOfWeek,
    WeekOfMonth,
    WeekOfYear,
    IsoWeek,
    Century,
    Julian,
    Quarter,
}

#[derive(Debug, Clone, PartialEq)]
enum Item {
    Text(String),
    Field {
        field: Field,
        /// `FM`: neither zeros nor blanks before or behind.
        bare: bool,
        /// `TH` or `th` behind it.
        ordinal: Option<Case>,
    },
}

/// A compiled template.
#[derive(Debug, Clone)]
pub struct Template {
    items: Vec<Item>,
}

/// Longest first where one begins another. Those of [`WORDS`] have a form for each case, these are the same in small letters.
const FIELDS: &[(&str, Field)] = &[
    ("SSSSS", Field::Number(Number::SecondOfDay, 1)),
    ("SSSS", Field::Number(Number::SecondOfDay, 1)),
    ("HH24", Field::Number(Number::Hour24, 2)),
    ("HH12", Field::Number(Number::Hour12, 2)),
    ("IYYY", Field::Number(Number::IsoYear, 4)),
    ("YYYY", Field::Number(Number::Year, 4)),
    ("Y,YYY", Field::YearWithComma),
    ("IDDD", Field::Number(Number::IsoDayOfYear, 3)),
    ("IYY", Field::YearEnd(Number::IsoYear, 3)),
    ("YYY", Field::YearEnd(Number::Year, 3)),
    ("DDD", Field::Number(Number::DayOfYear, 3)),
    ("TZH", Field::ZoneHours),
    ("TZM", Field::ZoneMinutes),
    ("FF1", Field::Number(Number::Fraction(1), 1)),
    ("FF2", Field::Number(Number::Fraction(2), 2)),
    ("FF3", Field::Number(Number::Fraction(3), 3)),
    ("FF4", Field::Number(Number::Fraction(4), 4)),
    ("FF5", Field::Number(Number::Fraction(5), 5)),
    ("FF6", Field::Number(Number::Fraction(6), 6)),
    ("HH", Field::Number(Number::Hour12, 2)),
    ("MI", Field::Number(Number::Minute, 2)),
    ("SS", Field::Number(Number::Second, 2)),
    ("MS", Field::Number(Number::Millisecond, 3)),
    ("US", Field::Number(Number::Fraction(6), 6)),
    ("IY", Field::YearEnd(Number::IsoYear, 2)),
    ("YY", Field::YearEnd(Number::Year, 2)),
    ("MM", Field::Number(Number::Month, 2)),
    ("ID", Field::Number(Number::IsoDayOfWeek, 1)),
    ("DD", Field::Number(Number::Day, 2)),
    ("IW", Field::Number(Number::IsoWeek, 2)),
    ("WW", Field::Number(Number::WeekOfYear, 2)),
    ("CC", Field::Number(Number::Century, 2)),
    ("OF", Field::Offset),
    ("I", Field::YearEnd(Number::IsoYear, 1)),
    ("Y", Field::YearEnd(Number::Year, 1)),
    ("D", Field::Number(Number::DayOfWeek, 1)),
    ("W", Field::Number(Number::WeekOfMonth, 1)),
    ("J", Field::Number(Number::Julian, 1)),
    ("Q", Field::Number(Number::Quarter, 1)),
];

type OfCase = fn(Case) -> Field;

const WORDS: &[(&str, OfCase)] = &[
    ("MONTH", Field::MonthName),
    ("A.M.", |case| Field::HalfDay(case, true)),
    ("P.M.", |case| Field::HalfDay(case, true)),
    ("B.C.", |case| Field::Era(case, true)),
    ("A.D.", |case| Field::Era(case, true)),
    ("MON", Field::MonthShort),
    ("DAY", Field::DayName),
    ("DY", Field::DayShort),
    ("AM", |case| Field::HalfDay(case, false)),
    ("PM", |case| Field::HalfDay(case, false)),
    ("BC", |case| Field::Era(case, false)),
    ("AD", |case| Field::Era(case, false)),
    ("RM", Field::MonthRoman),
];

const ROMAN: [&str; 12] = ["I", "II", "III", "IV", "V", "VI", "VII", "VIII", "IX", "X", "XI", "XII"];

impl Case {
    fn of(text: &str) -> Case {
        let mut letters = text.chars();
        match (letters.next().is_some_and(char::is_lowercase), letters.next().is_some_and(char::is_lowercase)) {
            (true, _) => Case::Lower,
            (_, true) => Case::Title,
            _ => Case::Upper,
        }
    }

    /// `text` begins with a capital, the rest of it is as it is.
    fn write(self, text: &str) -> String {
        match self {
            Case::Upper => text.to_ascii_uppercase(),
            Case::Title => text.to_owned(),
            Case::Lower => text.to_ascii_lowercase(),
        }
    }
}

/// In large or in small letters, not mixed.
fn starts_with(text: &str, what: &str) -> bool {
    text.get(..what.len()).is_some_and(|start| start == what || start == what.to_ascii_lowercase())
}

/// `Month`, `Mon`, `Day`, `Dy`.
fn starts_with_title(text: &str, word: &str) -> bool {
    ["MONTH", "MON", "DAY", "DY"].contains(&word)
        && text
            .get(..word.len())
            .and_then(|start| start.strip_prefix(&word[..1]))
            .is_some_and(|rest| rest == word[1..].to_ascii_lowercase())
}

/// The field that a template begins with, and its length. Zones stand behind `TZH` and `TZM`.
fn field(text: &str) -> Option<(Field, usize)> {
    let word = WORDS.iter().find(|(name, _)| starts_with(text, name) || starts_with_title(text, name));
    if let Some((name, of)) = word {
        return Some((of(Case::of(text)), name.len()));
    }
    if let Some((name, field)) = FIELDS.iter().find(|(name, _)| starts_with(text, name)) {
        return Some((*field, name.len()));
    }
    starts_with(text, "TZ").then(|| (Field::ZoneName(Case::of(text)), 2))
}

impl Template {
    /// The milliseconds of the smallest unit that is shown, at most a day.
    pub(crate) fn smallest_unit(&self) -> i64 {
        use super::calendar::{DAY, HOUR, MINUTE, SECOND};
        let unit = |item: &Item| match item {
            Item::Field { field: Field::Number(number, _), .. } => match number {
                Number::Millisecond | Number::Fraction(_) => 1,
                Number::Second | Number::SecondOfDay => SECOND,
                Number::Minute => MINUTE,
                Number::Hour12 | Number::Hour24 => HOUR,
                _ => DAY,
            },
            // An abbreviation can change while the offset stays.
            Item::Field { field: Field::ZoneName(_), .. } => 1,
            Item::Field { field: Field::HalfDay(..), .. } => HOUR,
            _ => DAY,
        };
        self.items.iter().map(unit).min().unwrap_or(DAY)
    }

    /// # Errors
    /// Where the template has what PostgreSQL refuses or what is not written here.
    pub fn new(template: &str) -> Result<Template> {
        crate::limits::reserve(template.len() * 64)?;
        let mut items: Vec<Item> = Vec::new();
        let literal = |items: &mut Vec<Item>, c: char| match items.last_mut() {
            Some(Item::Text(text)) => text.push(c),
            _ => items.push(Item::Text(c.to_string())),
        };
        let mut rest = template;
        while let Some(first) = rest.chars().next() {
            if first == '"' {
                let mut chars = rest[1..].char_indices();
                let mut end = rest.len();
                while let Some((at, c)) = chars.next() {
                    match c {
                        '"' => {
                            end = at + 2;
                            break;
                        }
                        '\\' => chars.next().into_iter().for_each(|(_, c)| literal(&mut items, c)),
                        c => literal(&mut items, c),
                    }
                }
                rest = &rest[end..];
                continue;
            }
            if let Some(after) = rest.strip_prefix("\\\"") {
                literal(&mut items, '"');
                rest = after;
                continue;
            }
            // Only reading texts makes a difference of it.
            if starts_with(rest, "FX") {
                rest = &rest[2..];
                continue;
            }
            let bare = starts_with(rest, "FM");
            let from = if bare { &rest[2..] } else { rest };
            if starts_with(from, "TM") {
                return Err(Error::Signature(format!("tochar writes English only, not the TM of '{template}'")));
            }
            let Some((field, length)) = field(from) else {
                if bare {
                    rest = from;
                } else {
                    literal(&mut items, first);
                    rest = &rest[first.len_utf8()..];
                }
                continue;
            };
            rest = &from[length..];
            let ordinal =
                starts_with(rest, "TH").then(|| if rest.starts_with("TH") { Case::Upper } else { Case::Lower });
            rest = if ordinal.is_some() { &rest[2..] } else { rest };
            items.push(Item::Field { field, bare, ordinal });
        }
        Ok(Template { items })
    }

    /// The time of UTC milliseconds in a zone.
    pub fn format(&self, ms: i64, zone: &Zone) -> String {
        let time = Time::new(ms, zone);
        let mut out = String::new();
        for item in &self.items {
            match item {
                Item::Text(text) => out.push_str(text),
                Item::Field { field, bare, ordinal } => {
                    let text = time.field(*field, *bare);
                    out.push_str(&text);
                    let is_number = matches!(field, Field::Number(..) | Field::YearEnd(..) | Field::YearWithComma);
                    if let Some(case) = ordinal.filter(|_| is_number) {
                        out.push_str(&case.write(ordinal_end(&text)));
                    }
                }
            }
        }
        out
    }
}

fn ordinal_end(number: &str) -> &'static str {
    let digits = number.as_bytes();
    match (digits.iter().rev().nth(1), digits.last()) {
        (Some(b'1'), _) => "th",
        (_, Some(b'1')) => "st",
        (_, Some(b'2')) => "nd",
        (_, Some(b'3')) => "rd",
        _ => "th",
    }
}

/// A time in its zone.
struct Time<'z> {
    civil: Civil,
    /// Days since 1970.
    days: i64,
    utc: i64,
    offset: i64,
    zone: &'z Zone,
}

impl Time<'_> {
    fn new(ms: i64, zone: &Zone) -> Time<'_> {
        let offset = zone.offset(ms);
        let local = ms.saturating_add(offset);
        Time { civil: Civil::from_millis(local), days: day_of(local), utc: ms, offset, zone }
    }

    /// Years before Christ are counted back from 1.
    fn shown(year: i64) -> i64 {
        if year > 0 { year } else { 1 - year }
    }

    fn number(&self, number: Number) -> i64 {
        let c = &self.civil;
        let hour12 = (c.hour() + 11) % 12 + 1;
        let weekday = i64::from(day_of_week(self.days));
        let day_of_year = i64::from(day_of_year(self.days));
        let year = Self::shown(c.year);
        match number {
            Number::Hour12 => hour12.into(),
            Number::Hour24 => c.hour().into(),
            Number::Minute => c.minute().into(),
            Number::Second => c.second().into(),
            Number::Millisecond => c.millisecond().into(),
            Number::Fraction(digits) => {
                let micros = i64::from(c.millisecond()) * 1000;
                micros / 10_i64.pow(6 - digits.min(6) as u32)
            }
            Number::SecondOfDay => c.millis / 1000,
            Number::Year => year,
            Number::IsoYear => Self::shown(iso_week(self.days).0),
            Number::Month => c.month.into(),
            Number::DayOfYear => day_of_year,
            Number::IsoDayOfYear => self.days - iso_year_start(iso_week(self.days).0) + 1,
            Number::Day => c.day.into(),
            Number::DayOfWeek => weekday % 7 + 1,
            Number::IsoDayOfWeek => weekday,
            Number::WeekOfMonth => (i64::from(c.day) - 1) / 7 + 1,
            Number::WeekOfYear => (day_of_year - 1) / 7 + 1,
            Number::IsoWeek => iso_week(self.days).1.into(),
            Number::Century if c.year > 0 => (c.year - 1) / 100 + 1,
            Number::Century => c.year / 100 - 1,
            Number::Julian => self.days + 2_440_588,
            Number::Quarter => (i64::from(c.month) - 1) / 3 + 1,
        }
    }

    fn field(&self, field: Field, bare: bool) -> String {
        let padded = |text: String, width: usize| if bare { text } else { format!("{text:<width$}") };
        let points = |text: &str, with: bool| -> String {
            if with { text.chars().flat_map(|c| [c, '.']).collect() } else { text.to_owned() }
        };
        let month = (self.civil.month - 1) as usize;
        let weekday = (day_of_week(self.days) - 1) as usize;
        match field {
            // The digits of a fraction are no number: their zeros stay.
            Field::Number(number @ (Number::Fraction(_) | Number::Millisecond), digits) => {
                format!("{:0digits$}", self.number(number))
            }
            Field::Number(number, digits) => {
                let value = self.number(number);
                // A sign takes no place from the digits.
                let width = digits + usize::from(value < 0);
                if bare { value.to_string() } else { format!("{value:0width$}") }
            }
            Field::YearEnd(year, digits) => {
                let value = self.number(year) % 10_i64.pow(digits as u32);
                if bare { value.to_string() } else { format!("{value:0digits$}") }
            }
            Field::YearWithComma => {
                let year = self.number(Number::Year);
                format!("{},{:03}", year / 1000, year % 1000)
            }
            Field::MonthName(case) => padded(case.write(MONTHS[month]), 9),
            Field::MonthShort(case) => case.write(&MONTHS[month][..3]),
            Field::MonthRoman(case) => padded(case.write(ROMAN[month]), 4),
            Field::DayName(case) => padded(case.write(DAYS[weekday]), 9),
            Field::DayShort(case) => case.write(&DAYS[weekday][..3]),
            Field::HalfDay(case, with) => {
                let text = points(if self.civil.hour() < 12 { "AM" } else { "PM" }, with);
                if case == Case::Lower { text.to_ascii_lowercase() } else { text }
            }
            Field::Era(case, with) => {
                let text = points(if self.civil.year > 0 { "AD" } else { "BC" }, with);
                if case == Case::Lower { text.to_ascii_lowercase() } else { text }
            }
            Field::ZoneName(case) => {
                let name = self.zone.short_name(self.utc);
                if case == Case::Lower { name.to_lowercase() } else { name }
            }
            Field::ZoneHours => offset_text(self.offset, true)[..3].to_owned(),
            Field::ZoneMinutes => format!("{:02}", self.offset.abs() / 60_000 % 60),
            Field::Offset => {
                let minutes = self.offset.abs() / 60_000 % 60;
                let (sign, hours) = (if self.offset < 0 { '-' } else { '+' }, self.offset.abs() / 3_600_000);
                let mut text = if bare { format!("{sign}{hours}") } else { format!("{sign}{hours:02}") };
                if minutes > 0 {
                    let _ = write!(text, ":{minutes:02}");
                }
                text
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::datetime::parse_timestamp;

    fn written(time: &str, template: &str) -> String {
        Template::new(template).unwrap().format(parse_timestamp(time).unwrap(), &Zone::Utc)
    }

    /// Answers of PostgreSQL 15.
    #[test]
    fn as_postgres_writes_them() {
        let time = "2002-04-20 17:31:12.66";
        for (template, text) in [
            ("HH12:MI:SS", "05:31:12"),
            ("YYYY-MM-DD HH24:MI:SS", "2002-04-20 17:31:12"),
            ("yyyy-mm-dd\"T\"hh24:mi:ss.ms\"Z\"", "2002-04-20T17:31:12.660Z"),
            ("Day, DD  HH12:MI:SS", "Saturday , 20  05:31:12"),
            ("FMDay, FMDD  HH12:MI:SS", "Saturday, 20  05:31:12"),
            ("FMMonth FMDDth, YYYY", "April 20th, 2002"),
            ("MONTH|Month|month|Mon|DY", "APRIL    |April    |april    |Apr|SAT"),
            ("HH:MI AM, HH:MI p.m.", "05:31 PM, 05:31 p.m."),
            ("Q-WW-IW-W-DDD-ID-D-J", "2-16-16-3-110-6-7-2452385"),
            ("IYYY-\"W\"IW-ID", "2002-W16-6"),
            ("YYY YY Y Y,YYY CC", "002 02 2 2,002 21"),
            ("US FF1 FF3 SSSS", "660000 6 660 63072"),
            ("FMRM|RM|rm", "IV|IV  |iv  "),
            ("TZ tz TZH:TZM OF", "UTC utc +00:00 +00"),
            ("\\\"YYYY\\\"", "\"2002\""),
            ("Date: FMYYYY FM DD MITH", "7ate: 2002  20 31ST"),
            ("\"a\\\"b\"YY \\b FMOF", "a\"b02 \\b +0"),
            ("DAYth MonDD YYYYTH", "SATURDAY  Apr20 2002ND"),
        ] {
            assert_eq!(written(time, template), text, "{template}");
        }
        assert_eq!(written("2000-01-01 00:05:09", "HH12 FMHH12 FMMI FMSS FMMS"), "12 12 5 9 000");
        assert_eq!(written("2021-01-03", "IYYY IW IDDD DDth"), "2020 53 371 03rd");
        assert_eq!(written("-0043-03-15", "YYYY BC CC"), "0044 BC -01");
    }

    #[test]
    fn in_a_zone() {
        let kolkata = Zone::parse("Asia/Kolkata").unwrap();
        assert_eq!(Template::new("HH24:MI TZ OF").unwrap().format(0, &kolkata), "05:30 IST +05:30");
        let new_york = Zone::parse("America/New_York").unwrap();
        assert_eq!(Template::new("MM TZ OF").unwrap().format(1_720_000_000_000, &new_york), "07 EDT -04");
        assert!(Template::new("TMMonth").is_err());
    }
}
