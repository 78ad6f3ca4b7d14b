//! Calendar arithmetic on UTC milliseconds: the proleptic Gregorian calendar, time zones, units, patterns.
//!
//! Instants before 1970 round down, never towards zero. Where a result would leave the range of a LONG it stops at its
//! end, so that rows holding a default null value such as `Long.MIN_VALUE` do not fail a query.

pub mod calendar;
pub mod format;
pub mod interval;
pub mod pattern;
pub mod period;
pub mod postgres;
mod resolution;
pub mod template;
pub mod text;
pub mod unit;
pub mod zone;

pub use calendar::Civil;
pub use format::{Granularity, TimeFormat};
pub use interval::Interval;
pub use pattern::Pattern;
pub use period::parse_period;
pub(crate) use resolution::Resolution;
pub use template::Template;
pub use text::{format_timestamp, parse_timestamp, parse_timestamp_in};
pub use unit::{TimeUnit, TruncUnit};
pub use zone::{OffsetCache, Zone};
