//! Values as spreadsheets format them, rewritten in the plain forms that `number` and `timestamp` parse.

mod date;
mod number;

pub(crate) use date::Date;
pub(crate) use number::{has_ambiguous_point, plain_number, suggest_grouping};

use crate::number::{Look, look, trim};
use crate::{DecimalMark, timestamp};

/// Whether the cell is a common marker for a missing value. It is NULL only in a column that is not text.
pub(crate) fn is_missing(cell: &[u8]) -> bool {
    const MARKERS: &[&str] = &[
        "", "NA", "N/A", "N.A.", "<NA>", "NaT", "NULL", "(null)", "None", "nil", "\\N", "-", "--", "–", "—", "?", ".",
        "#N/A", "#NV", "#DIV/0!", "#VALUE!", "#REF!", "#NUM!", "#NAME?", "#NULL!",
    ];
    let cell = trim(cell);
    MARKERS.iter().any(|marker| cell.eq_ignore_ascii_case(marker.as_bytes()))
}

/// Whether the cell is a number, a numeric code or a date, in any known format.
pub(crate) fn is_value(cell: &[u8]) -> bool {
    let is_number = |mark| plain_number(cell, mark, &mut Vec::new()).is_some();
    !matches!(look(cell), Look::Other | Look::Special)
        || is_number(DecimalMark::Point)
        || is_number(DecimalMark::Comma)
        || timestamp::millis(trim(cell)).is_some()
        || Date::parse(cell).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::DateOrder;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn formatted_numbers_keep_their_digits(plain in "-?[1-9][0-9]{0,2}(_[0-9]{3}){0,4}(\\.[0-9]{1,4})?") {
            for (mark, decimal, group) in
                [(DecimalMark::Point, ".", ","), (DecimalMark::Comma, ",", "."), (DecimalMark::Comma, ",", "\u{a0}")]
            {
                let (cell, mut out) = (plain.replace('.', decimal).replace('_', group), Vec::new());
                prop_assert!(plain_number(cell.as_bytes(), mark, &mut out).is_some());
                prop_assert_eq!(out, plain.replace('_', "").into_bytes());
            }
        }

        #[test]
        fn formatted_dates_keep_their_time(seconds in 0i64..3_000_000_000) {
            let time = chrono::DateTime::from_timestamp(seconds, 0).unwrap();
            for (format, order) in [
                ("%d.%m.%Y %H:%M:%S", DateOrder::DayFirst),
                ("%-m/%-d/%y %-I:%M:%S %p", DateOrder::MonthFirst),
                ("%B %-d, %Y, %H:%M:%S", DateOrder::DayFirst),
                ("%d-%b-%Y %H:%M:%S +00:00", DateOrder::MonthFirst),
                ("%Y/%m/%d %H:%M:%S", DateOrder::DayFirst),
            ] {
                let date = Date::parse(time.format(format).to_string().as_bytes());
                prop_assert_eq!(date.and_then(|date| date.millis(order)), Some(seconds * 1000), "{}", format);
            }
        }

        #[test]
        fn text_without_digits_is_no_value(cell in "[-−+(),./:€$ eEjanP]{0,12}") {
            let is_accounting_zero = cell.contains(['$', '€']) && cell.trim_matches([' ', '$', '€']) == "-";
            prop_assert!(is_accounting_zero || !is_value(cell.as_bytes()));
        }
    }
}
