//! Gauges that are computed when `/metrics` is read, and the process's own resource usage.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use std::collections::BTreeMap;
use std::fmt;

type Series = (Vec<(&'static str, String)>, f64);

/// By name and help text.
#[derive(Debug, Clone, Default)]
pub struct Gauges(BTreeMap<(&'static str, &'static str), Vec<Series>>);

impl Gauges {
    pub fn set(&mut self, name: &'static str, help: &'static str, labels: &[(&'static str, &str)], value: f64) {
        // The encoder writes label values as they are.
        let escape = |text: &str| text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
        let labels = labels.iter().map(|(name, text)| (*name, escape(text))).collect();
        self.0.entry((name, help)).or_default().push((labels, value));
    }
}

/// Calls the function at every scrape.
pub struct OnScrape<F>(pub F);

impl<F> fmt::Debug for OnScrape<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OnScrape")
    }
}

impl<F: Fn() -> Gauges + Send + Sync + 'static> Collector for OnScrape<F> {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for ((name, help), series) in self.0().0 {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            match &series[..] {
                [(labels, value)] if labels.is_empty() => ConstGauge::new(*value).encode(family)?,
                _ => series
                    .iter()
                    .try_for_each(|(labels, value)| ConstGauge::new(*value).encode(family.encode_family(labels)?))?,
            }
        }
        Ok(())
    }
}

/// A size in `/proc/self/status`, such as `VmRSS`.
pub fn process_bytes(field: &str) -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'))?;
    Some(line.split_whitespace().next()?.parse::<u64>().ok()? << 10)
}

pub(crate) fn process_cpu_seconds() -> Option<f64> {
    const TICKS_PER_SECOND: f64 = 100.0;
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    // User and system time. The command name before them may contain spaces.
    let ticks = stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(2).map(|field| field.parse::<f64>().ok());
    Some(ticks.sum::<Option<f64>>()? / TICKS_PER_SECOND)
}

#[derive(Debug)]
pub struct ProcessUsage;

impl Collector for ProcessUsage {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        if let Some((seconds, bytes)) = process_cpu_seconds().zip(process_bytes("VmRSS")) {
            ConstCounter::new(seconds).encode(encoder.encode_descriptor(
                "process_cpu_seconds",
                "CPU time",
                None,
                MetricType::Counter,
            )?)?;
            let memory = encoder.encode_descriptor(
                "process_resident_memory_bytes",
                "Resident memory",
                None,
                MetricType::Gauge,
            )?;
            ConstGauge::new(bytes as f64).encode(memory)?;
        }
        Ok(())
    }
}
