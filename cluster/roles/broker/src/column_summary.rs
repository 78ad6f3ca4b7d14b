//! Combines the statistics of segments into an estimate for their table.

use cluster_leaf::metadata::ColumnStatistics;
use cluster_sql::ColumnSummary;

/// A segment with fewer rows per value than this is far from having seen all values of the table.
const SATURATED_ROWS_PER_VALUE: u64 = 16;

/// `segments` are the rows and statistics of those that are known, out of `rows` in all.
pub(crate) fn summarize(rows: u64, segments: impl Iterator<Item = (u64, ColumnStatistics)>) -> Option<ColumnSummary> {
    let (mut known_rows, mut shared, mut own, mut range) = (0, 0, 0, None::<(i64, i64)>);
    for (rows, column) in segments {
        known_rows += rows;
        if column.distinct.saturating_mul(SATURATED_ROWS_PER_VALUE) <= rows {
            shared = column.distinct.max(shared);
        } else {
            own += column.distinct;
        }
        if let Some((min, max)) = column.non_null_range {
            range = Some(range.map_or((min, max), |(low, high)| (low.min(min), high.max(max))));
        }
    }
    let span = range.map_or(u64::MAX, |(min, max)| max.abs_diff(min).saturating_add(1));
    (known_rows > 0).then(|| ColumnSummary { rows: rows.max(known_rows), distinct: shared.max(own).min(span), range })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_share_few_values_and_add_up_many_within_their_range() {
        let distinct = |segments: [(u64, Option<(i64, i64)>); 2]| {
            let column =
                |(distinct, range)| (1000, ColumnStatistics { distinct, stored_range: range, non_null_range: range });
            summarize(2000, segments.into_iter().map(column)).unwrap().distinct
        };
        assert_eq!(distinct([(7, None), (5, None)]), 7);
        assert_eq!(distinct([(250, Some((1, 999))), (250, Some((1000, 1999)))]), 500);
        assert_eq!(distinct([(290, Some((1, 300))), (285, Some((2, 300)))]), 300);
        assert_eq!(summarize(10, std::iter::empty()), None);
    }
}
