//! Sets of times.

use serde::{Deserialize, Serialize};
use std::ops::Range;

/// Sorted ranges of epoch milliseconds that neither overlap nor touch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<Range<i64>>")]
pub struct TimeRanges(Vec<Range<i64>>);

impl From<Vec<Range<i64>>> for TimeRanges {
    fn from(mut ranges: Vec<Range<i64>>) -> TimeRanges {
        ranges.retain(|range| !range.is_empty());
        ranges.sort_by_key(|range| range.start);
        ranges.dedup_by(|next, kept| {
            let touches = next.start <= kept.end;
            if touches {
                kept.end = kept.end.max(next.end);
            }
            touches
        });
        TimeRanges(ranges)
    }
}

impl TimeRanges {
    pub fn ranges(&self) -> &[Range<i64>] {
        &self.0
    }

    /// Whether it has every time from `min` to `max`, both inclusive.
    pub fn covers(&self, min: i64, max: i64) -> bool {
        self.0.iter().any(|range| range.start <= min && max < range.end)
    }

    pub(super) fn with(&self, more: impl IntoIterator<Item = Range<i64>>) -> TimeRanges {
        self.0.iter().cloned().chain(more).collect::<Vec<_>>().into()
    }

    /// The first time from `time` on that it does not have.
    pub(super) fn first_gap(&self, time: i64) -> i64 {
        self.0.iter().find(|range| range.contains(&time)).map_or(time, |range| range.end)
    }
}
