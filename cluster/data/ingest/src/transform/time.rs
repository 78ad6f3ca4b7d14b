//! `rowTimeValueCheck`: a row's time lies between 1971 and 2071, or it is an error.

use std::ops::RangeInclusive;

use cluster_types::DateTimeFormat;
use shard_plan::datetime::{Pattern, Zone, parse_timestamp};

use crate::column::{Chunk, Data};
use crate::convert::{Misfit, Misfits};
use crate::error::{Error, Result, Shown};

/// 1971-01-01 and 2071-01-01, in milliseconds.
pub(crate) const VALID_TIMES: RangeInclusive<i64> = 31_536_000_000..=3_187_296_000_000;

pub(super) struct TimeCheck {
    pub(super) column: usize,
    format: DateTimeFormat,
    /// What a text or a number such as 20240131 is read by.
    pattern: Option<(Pattern, Zone)>,
}

impl TimeCheck {
    pub(super) fn new(column: usize, format: &DateTimeFormat) -> Result<Self> {
        let bad = |e: shard_plan::Error| Error::Schema(format!("ingestionConfig.rowTimeValueCheck: {e}"));
        let pattern = match format {
            DateTimeFormat::SimpleDate { pattern: Some(pattern), zone } => {
                let zone = Zone::parse(zone.as_deref().unwrap_or("UTC")).map_err(bad)?;
                Some((Pattern::new(pattern).map_err(bad)?, zone))
            }
            _ => None,
        };
        Ok(Self { column, format: format.clone(), pattern })
    }

    /// A misfit for each time that cannot be; nulls are none.
    pub(super) fn run(&self, chunk: &Chunk, misfits: &mut Misfits) {
        let column = &chunk.columns[self.column];
        let text = |text: &str| match &self.pattern {
            Some((pattern, zone)) => pattern.parse(text, zone),
            None => parse_timestamp(text),
        };
        let number = |value: i64| self.format.epoch_to_millis(value).or_else(|| text(&value.to_string()));
        for row in (0..chunk.rows).filter(|row| !column.is_null(*row)) {
            let (time, shown) = match &column.data {
                Data::I64(v) => (number(v[row]), v[row].to_string()),
                Data::I32(v) => (number(i64::from(v[row])), v[row].to_string()),
                Data::Bytes { offsets, data } => {
                    let bytes = &data[offsets[row] as usize..offsets[row + 1] as usize];
                    (std::str::from_utf8(bytes).ok().and_then(text), String::from_utf8_lossy(bytes).into_owned())
                }
                _ => continue,
            };
            if !time.is_some_and(|time| VALID_TIMES.contains(&time)) {
                let shown = Shown(shown.as_bytes());
                let reason = format!("{shown} is no time between 1971 and 2071 (ingestionConfig.rowTimeValueCheck)");
                misfits.push(Misfit { row, reason });
            }
        }
    }
}
