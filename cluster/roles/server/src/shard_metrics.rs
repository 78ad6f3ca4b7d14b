//! What the shards count, as series of `/metrics`: read when somebody asks (E-15, E-16).

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Unit;
use shard::Shards;
use shard::rt::metrics::ShardReading;
use std::fmt;

#[derive(Debug)]
pub struct ShardCollector(pub Shards);

/// One series, with a value for each shard.
fn series<M: EncodeMetric>(
    encoder: &mut DescriptorEncoder<'_>,
    (name, help, unit): (&str, &str, Option<&Unit>),
    readings: &[ShardReading],
    value: impl Fn(&ShardReading) -> M,
) -> fmt::Result {
    let Some(first) = readings.first() else { return Ok(()) };
    let mut family = encoder.encode_descriptor(name, help, unit, value(first).metric_type())?;
    for reading in readings {
        value(reading).encode(family.encode_family(&[("shard", reading.shard)])?)?;
    }
    Ok(())
}

fn total(encoder: &mut DescriptorEncoder<'_>, name: &str, help: &str, value: &impl EncodeMetric) -> fmt::Result {
    value.encode(encoder.encode_descriptor(name, help, None, value.metric_type())?)
}

impl Collector for ShardCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let readings = self.0.metrics();
        let seconds = |nanos: u64| nanos as f64 / 1e9;
        let unit = Some(&Unit::Seconds);
        let e = &mut encoder;
        let keys = self.0.key_index_stats();
        total(e, "key_index_bytes", "Memory of the key indexes", &ConstGauge::new(keys.bytes as i64))?;
        total(
            e,
            "key_index_lookups",
            "Scans whose rows or segments a key index found",
            &ConstCounter::new(keys.lookups),
        )?;
        let help = "Builds and merges of key indexes that were given up";
        total(e, "key_index_failures", help, &ConstCounter::new(keys.failures))?;
        let hidden = self.0.hidden_column_stats();
        total(e, "hidden_column_bytes", "Memory of the hidden columns of JSON paths", &ConstGauge::new(hidden.bytes as i64))?;
        let help = "Scans that read a hidden column instead of JSON documents";
        total(e, "hidden_column_scans", help, &ConstCounter::new(hidden.scans))?;
        let help = "Builds of hidden columns that were given up";
        total(e, "hidden_column_failures", help, &ConstCounter::new(hidden.failures))?;
        series(e, ("shard_slices", "Slices of work run", None), &readings, |r| ConstCounter::new(r.slices))?;
        series(e, ("shard_busy", "Time in slices", unit), &readings, |r| ConstCounter::new(seconds(r.busy_nanos)))?;
        series(e, ("shard_slice_overruns", "Slices of more than 500 µs", None), &readings, |r| {
            ConstCounter::new(r.overruns)
        })?;
        series(e, ("shard_longest_slice", "The longest slice since the start", unit), &readings, |r| {
            ConstGauge::new(seconds(r.longest_slice_nanos))
        })?;
        series(e, ("shard_wakeups", "Messages that arrived", None), &readings, |r| ConstCounter::new(r.wakeups))?;
        series(e, ("shard_wakeup_delay", "Time that messages lay in the inbox", unit), &readings, |r| {
            ConstCounter::new(seconds(r.wakeup_nanos))
        })?;
        series(e, ("shard_longest_wakeup_delay", "The longest such time since the start", unit), &readings, |r| {
            ConstGauge::new(seconds(r.longest_wakeup_nanos))
        })
    }
}
