//! How often a function of a time can change its value. A scan evaluates it once for each such step, not for each row.

use super::calendar::DAY;
use super::zone::{SPAN, Zone};

/// The longest range in which the changes of a zone's offset are looked for.
const RANGE_MAX: i64 = 20 * 366 * DAY;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Resolution {
    /// The value depends only on the zone's offset and on the local time rounded down to this.
    millis: i64,
    zone: Zone,
    /// The milliseconds in one unit of the argument; 0 if it has no such unit.
    unit: i64,
    /// Times before 1970 are rounded up instead.
    truncates: bool,
}

impl Resolution {
    pub fn new(millis: i64, zone: Zone) -> Resolution {
        Resolution { millis, zone, unit: 1, truncates: false }
    }

    pub fn counted_in(self, unit: i64) -> Resolution {
        Resolution { unit, ..self }
    }

    pub fn truncating(self) -> Resolution {
        Resolution { truncates: true, ..self }
    }

    /// Within `range`, the value is the same from one multiple of this argument to the next.
    pub fn step(self, range: Option<(i64, i64)>) -> Option<i64> {
        if self.unit == 0 || self.truncates && range.is_none_or(|(min, _)| min < 0) {
            return None;
        }
        let alignment = match self.zone {
            Zone::Named(_) => {
                let (min, max) = range?;
                self.alignment(min.checked_mul(self.unit)?, max.checked_mul(self.unit)?)?
            }
            fixed => fixed.offset(0),
        };
        let millis = gcd(self.millis, alignment);
        Some(millis / self.unit).filter(|step| *step > 1 && millis % self.unit == 0)
    }

    /// The greatest common divisor of the zone's offsets and of the instants at which they change.
    fn alignment(self, min: i64, max: i64) -> Option<i64> {
        // Steps begin before the range and end after it.
        let (mut start, end) = (min.checked_sub(DAY)?, max.checked_add(2 * DAY)?);
        if end.checked_sub(start)? > RANGE_MAX {
            return None;
        }
        let mut offset = self.zone.offset(start);
        let mut divisor = offset;
        while start + SPAN <= end - DAY / 2 {
            let (mut before, mut after) = (start, start + SPAN);
            let next = self.zone.offset(after);
            while next != offset && after - before > 1 {
                let middle = before.midpoint(after);
                *(if self.zone.offset(middle) == offset { &mut before } else { &mut after }) = middle;
            }
            if next != offset {
                divisor = gcd(gcd(divisor, after), next);
            }
            (start, offset) = (start + SPAN, next);
        }
        Some(divisor)
    }
}

pub(super) fn gcd(a: i64, b: i64) -> i64 {
    if b == 0 { a.abs() } else { gcd(b, a % b) }
}

#[cfg(test)]
mod tests {
    use super::super::calendar::{HOUR, MINUTE};
    use super::*;

    #[test]
    fn steps_follow_the_offsets_and_changes_within_the_range() {
        let year = |year: i64| Some(((year - 1970) * 365 * DAY, (year - 1969) * 365 * DAY));
        let step = |zone: &str, range| Resolution::new(DAY, Zone::parse(zone).unwrap()).step(range);
        assert_eq!(step("America/New_York", year(2025)), Some(HOUR));
        assert_eq!(step("Asia/Kathmandu", year(2025)), Some(15 * MINUTE));
        // Until 2011 its clocks changed one minute after midnight.
        assert_eq!(step("America/St_Johns", year(2005)), Some(MINUTE));
        assert_eq!(step("America/St_Johns", year(2025)), Some(30 * MINUTE));
        assert_eq!(step("+08:00", None), Some(8 * HOUR));
        assert_eq!(step("Europe/Berlin", None), None);
        assert_eq!(step("Europe/Berlin", Some((i64::MIN, i64::MAX))), None);
    }
}
