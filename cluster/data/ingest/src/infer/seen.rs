//! What kinds of values a column was seen to hold, and the type that keeps them all.

use segfmt::DataType;

use crate::batch::CellKind;
use crate::number::{Look, look, trim};
use crate::timestamp;

/// A set of kinds. Joining is a union, so the order of rows does not matter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Seen(u16);

const INT: u16 = 1;
const LONG: u16 = 1 << 1;
const WIDE_LONG: u16 = 1 << 2;
const BIG_INTEGER: u16 = 1 << 3;
const FRACTION: u16 = 1 << 4;
const LONG_FRACTION: u16 = 1 << 5;
const BARE_EXPONENT: u16 = 1 << 6;
const SPECIAL: u16 = 1 << 7;
const BOOLEAN: u16 = 1 << 8;
const TIMESTAMP: u16 = 1 << 9;
const FINE_TIMESTAMP: u16 = 1 << 10;
const DATE: u16 = 1 << 11;
const TEXT: u16 = 1 << 12;
/// Of a type of its own; nobody has looked at the values.
const ANY_LONG: u16 = 1 << 13;
/// With `TEXT`: the first string of a JSON column is a date such as 25.03.2024.
const REGIONAL_DATE: u16 = 1 << 14;

const INTEGERS: u16 = INT | LONG | WIDE_LONG | BIG_INTEGER | ANY_LONG;
const FRACTIONS: u16 = FRACTION | LONG_FRACTION | BARE_EXPONENT | SPECIAL;
const TIMESTAMPS: u16 = TIMESTAMP | FINE_TIMESTAMP;

impl Seen {
    /// What a column of a type of its own may hold.
    pub(super) fn of_type(data_type: DataType) -> Self {
        Self(match data_type {
            DataType::Int => INT,
            DataType::Long => ANY_LONG,
            DataType::Float | DataType::Double => FRACTION,
            DataType::BigDecimal => LONG_FRACTION,
            DataType::Boolean => BOOLEAN,
            DataType::Timestamp => TIMESTAMP,
            DataType::String | DataType::Json | DataType::Bytes => TEXT,
        })
    }

    /// The type for these numbers beside NaN or an infinity. Whole ones that a double would round are told when they are read.
    pub(super) fn with_special(self) -> DataType {
        let is_exact = self.0 & (BIG_INTEGER | LONG_FRACTION) == 0;
        if is_exact { DataType::Double } else { DataType::String }
    }

    /// The type where the values of LONG columns are all as small as a double's whole numbers.
    pub(super) fn with_small_longs(self) -> DataType {
        Self(self.0 & !ANY_LONG | LONG).data_type()
    }

    pub(super) fn and(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }

    fn number(look: Look) -> u16 {
        match look {
            Look::Int => INT,
            Look::Long => LONG,
            Look::WideLong => WIDE_LONG,
            Look::BigInteger => BIG_INTEGER,
            Look::Fraction => FRACTION,
            Look::LongFraction => LONG_FRACTION,
            Look::BareExponent => BARE_EXPONENT,
            Look::Special => SPECIAL,
            Look::Code | Look::Other => TEXT,
        }
    }

    fn time(bytes: &[u8]) -> u16 {
        match timestamp::timestamp(bytes) {
            Some(t) if t.finer => FINE_TIMESTAMP,
            Some(_) => TIMESTAMP,
            None if timestamp::date(bytes).is_some() => DATE,
            None => TEXT,
        }
    }

    /// Adds one cell of CSV; says whether it is text and nothing else. A quoted empty cell fits every type: where the column
    /// is no text, it is NULL.
    pub(crate) fn csv_cell(&mut self, kind: CellKind, bytes: &[u8]) -> bool {
        if kind == CellKind::Null || bytes.is_empty() {
            return false;
        }
        let cell = match Self::number(look(bytes)) {
            TEXT => {
                let b = trim(bytes);
                if b.eq_ignore_ascii_case(b"true") || b.eq_ignore_ascii_case(b"false") {
                    BOOLEAN
                } else {
                    Self::time(b)
                }
            }
            number => number,
        };
        self.0 |= cell;
        cell == TEXT
    }

    /// Adds a scalar of JSON.
    pub(crate) fn json(&mut self, kind: CellKind, bytes: &[u8]) {
        self.0 |= match kind {
            CellKind::Null => 0,
            CellKind::True | CellKind::False => BOOLEAN,
            // A JSON number is no code, however its exponent is written.
            CellKind::Number => match Self::number(look(bytes)) {
                BARE_EXPONENT => FRACTION,
                number => number,
            },
            CellKind::Text if self.0 & TEXT == 0 => match Self::time(bytes) {
                TEXT if crate::locale::Date::parse(bytes).is_some() => TEXT | REGIONAL_DATE,
                kind => kind,
            },
            CellKind::Text | CellKind::Json | CellKind::List => TEXT,
        };
    }

    pub(super) fn has_regional_date(self) -> bool {
        self.0 & REGIONAL_DATE != 0
    }

    pub(super) fn has_fractions(self) -> bool {
        self.0 & (FRACTION | LONG_FRACTION) != 0
    }

    /// The kinds if every fraction is an integer with a point between its thousands.
    pub(super) fn with_grouping_points(self) -> Self {
        if self.0 & FRACTION == 0 { self } else { Self(self.0 & !FRACTION | INT) }
    }

    pub(crate) const DATES: Seen = Seen(DATE);

    pub(super) fn has_sub_millisecond(self) -> bool {
        self.0 & FINE_TIMESTAMP != 0
    }

    /// Only values such as `12E4` or `NaN`, which are numbers only by accident if they are quoted.
    pub(super) fn may_be_codes(self) -> bool {
        self.0 & !INTEGERS == BARE_EXPONENT || self.0 & !BARE_EXPONENT == SPECIAL
    }

    /// Timestamps and dates only.
    pub(crate) fn time_like(self) -> bool {
        self.0 != 0 && self.0 & !(TIMESTAMPS | DATE) == 0
    }

    pub(crate) fn data_type(self) -> DataType {
        let s = self.0;
        let only = |set: u16| s != 0 && s & !set == 0;
        if only(BOOLEAN) {
            return DataType::Boolean;
        }
        if only(TIMESTAMP) {
            return DataType::Timestamp;
        }
        if only(INTEGERS) {
            return match s {
                _ if s & BIG_INTEGER != 0 => DataType::BigDecimal,
                INT => DataType::Int,
                _ => DataType::Long,
            };
        }
        if !only(INTEGERS | FRACTIONS) {
            return DataType::String;
        }
        // `12E4` among plain integers is a code as likely as a number.
        if s & FRACTIONS == BARE_EXPONENT && s & INTEGERS != 0 {
            return DataType::String;
        }
        if s & (WIDE_LONG | ANY_LONG | BIG_INTEGER | LONG_FRACTION) == 0 {
            return DataType::Double;
        }
        // A double would drop digits, and a decimal has no NaN.
        if s & SPECIAL == 0 { DataType::BigDecimal } else { DataType::String }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn csv(cells: &[&str]) -> DataType {
        let mut seen = Seen::default();
        for cell in cells {
            seen.csv_cell(CellKind::Text, cell.as_bytes());
        }
        seen.data_type()
    }

    #[test]
    fn types_that_lose_nothing() {
        use DataType::{BigDecimal, Boolean, Double, Int, Long, String, Timestamp};
        for (cells, want) in [
            (&["1", "", "-5"][..], Int),
            (&["1", "3000000000"], Long),
            (&["1", "9223372036854775808"], BigDecimal),
            (&["1", "00391"], String),
            (&["0.5", "NaN", "inf", "-Infinity"], Double),
            (&["0.5", "7"], Double),
            (&["0.5", "9007199254740993"], BigDecimal),
            (&["NaN", "9007199254740993"], String),
            (&["0.12345678901234567890"], BigDecimal),
            (&["true", "FALSE"], Boolean),
            (&["true", "1"], String),
            (&["12E4", "13"], String),
            (&["1e5", "0.5"], Double),
            (&["1e5"], Double),
            (&["2024-01-01 00:00:00", "2024-01-01T00:00:00.25Z"], Timestamp),
            (&["2024-01-01 00:00:00", "2024-01-01 00:00:00.123456"], String),
            (&["2024-01-01"], String),
            (&["2024-01-01", "2024-01-01 00:00:00"], String),
            (&["", ""], String),
            (&["+49", "1"], String),
            (&["a", "1"], String),
        ] {
            assert_eq!(csv(cells), want, "{cells:?}");
        }
    }
}
