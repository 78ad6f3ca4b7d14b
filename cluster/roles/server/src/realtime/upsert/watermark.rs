//! The point in a partition's own time that TTLs count back from.
//!
//! It is the greatest comparison value that two consecutive rows of different keys have both reached, so one wrong value
//! cannot move it. Every row is stored with the watermark that it met, because compaction and retention remove the rows
//! that it came from.

use super::rules::{EncodedKeys, KEY_BYTES_MAX, KeyRules};

/// From here on values look like times since 1970, in seconds or a smaller unit.
const EPOCH_TIME_MIN: f64 = 1e9;
/// A value this many times the current epoch time is in the wrong unit, however many rows have it.
const WRONG_UNIT_FACTOR: f64 = 100.0;

#[derive(Debug, Clone, Copy)]
pub(super) struct Watermark {
    value: f64,
    /// The key and the comparison value of the last accepted row.
    last: Option<([u8; KEY_BYTES_MAX], f64)>,
}

impl Watermark {
    pub const START: Watermark = Watermark { value: f64::MIN, last: None };

    pub fn value(&self) -> f64 {
        self.value
    }

    /// The watermark that a row meets. It takes effect only if the row is accepted.
    pub fn at(&self, rules: &KeyRules, rows: &EncodedKeys, row: usize) -> f64 {
        if !rules.stores_watermarks() {
            return self.value;
        }
        if let Some(stored) = rows.watermark(row) {
            return self.value.max(stored);
        }
        let Some((_, last_time)) = self.last.filter(|(key, _)| !key.starts_with(rows.key(row))) else {
            return self.value;
        };
        let time = rules.time(rows.version(row));
        let reached = time.min(last_time);
        let is_wrong_unit = self.value >= EPOCH_TIME_MIN && reached >= self.value * WRONG_UNIT_FACTOR;
        if time.is_finite() && last_time.is_finite() && !is_wrong_unit { self.value.max(reached) } else { self.value }
    }

    /// `met` is the result of [`Watermark::at`].
    pub fn accept(&mut self, rules: &KeyRules, rows: &EncodedKeys, row: usize, met: f64) {
        if !rules.keys_expire() {
            return;
        }
        let time = rules.time(rows.version(row));
        let mut key = [0; KEY_BYTES_MAX];
        key[..rules.key_bytes()].copy_from_slice(rows.key(row));
        self.value = if rules.legacy { met.max(time) } else { met };
        self.last = Some((key, time));
    }
}
