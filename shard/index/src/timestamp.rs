//! The timestamp index: row numbers, grouped by their truncated time.

use crate::matches::RowCollector;
use crate::{Matches, PartBuilder, failed, read_section, write_section};
use arrow_array::ArrayRef;
use bytemuck::{Pod, Zeroable};
use shard_plan::datetime::TruncUnit;
use shard_plan::eval::value::Millis;
use shard_plan::{Datum, Result};
use std::ops::RangeInclusive;

/// The least and greatest time of a bucket, and its range in the list of rows.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct Bucket {
    min: i64,
    max: i64,
    start: u32,
    end: u32,
}

pub(crate) struct Builder {
    unit: TruncUnit,
    times: Vec<(i64, u32)>,
}

impl Builder {
    pub fn new(granularity: &str) -> Result<Builder> {
        Ok(Builder { unit: TruncUnit::parse(granularity)?, times: Vec::new() })
    }
}

impl PartBuilder for Builder {
    fn add(&mut self, first_row: u32, values: &ArrayRef) -> Result<()> {
        self.times.extend(Millis::of(&Datum::Array(values.clone()))?.array().values().iter().copied().zip(first_row..));
        Ok(())
    }

    /// Each row may have a bucket of its own.
    fn memory(&self) -> usize {
        2 * self.times.len() * (size_of::<(i64, u32)>() + size_of::<Bucket>())
    }

    fn finish(mut self: Box<Self>) -> Result<Vec<u8>> {
        self.times.sort_unstable();
        let (mut buckets, mut rows, mut out) = (Vec::new(), Vec::<u32>::new(), Vec::new());
        for times in self.times.chunk_by(|a, b| self.unit.floor_local(a.0) == self.unit.floor_local(b.0)) {
            let (start, min, max) = (rows.len(), times[0].0, times[times.len() - 1].0);
            rows.extend(times.iter().map(|(_, row)| row));
            rows[start..].sort_unstable();
            buckets.push(Bucket { min, max, start: start as u32, end: rows.len() as u32 });
        }
        write_section(&mut out, &buckets);
        write_section(&mut out, &rows);
        Ok(out)
    }
}

/// The rows of the buckets that overlap a range.
pub(crate) struct Selection<'a> {
    rows: &'a [u32],
    is_exact: bool,
}

pub(crate) fn select<'a>(mut part: &'a [u8], range: &RangeInclusive<i64>) -> Result<Selection<'a>> {
    let (buckets, rows) = (read_section::<Bucket>(&mut part)?, read_section::<u32>(&mut part)?);
    let buckets = &buckets[buckets.partition_point(|bucket| bucket.max < *range.start())..];
    let buckets = &buckets[..buckets.partition_point(|bucket| bucket.min <= *range.end())];
    let Some((first, last)) = buckets.first().zip(buckets.last()) else {
        return Ok(Selection { rows: &[], is_exact: true });
    };
    let rows = rows.get(first.start as usize..last.end as usize).ok_or_else(|| failed("a bucket is out of range"))?;
    Ok(Selection { rows, is_exact: range.contains(&first.min) && range.contains(&last.max) })
}

impl Selection<'_> {
    pub fn rows(&self) -> usize {
        self.rows.len()
    }

    pub fn matches(&self) -> Matches {
        let mut rows = RowCollector::default();
        rows.add(self.rows);
        if self.is_exact { Matches::exactly(rows.finish()) } else { Matches::at_most(rows.finish()) }
    }
}
