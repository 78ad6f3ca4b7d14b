//! The series that `/metrics` shows, in Prometheus' text format. Base units; no query text in a label.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeLabelValue, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Registry, Unit};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, EncodeLabelValue)]
#[allow(non_camel_case_types, reason = "label values are lower case")]
pub enum QueryOutcome {
    ok,
    error,
    cancelled,
    timeout,
    rejected,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct QueryLabels {
    pub outcome: QueryOutcome,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, EncodeLabelValue)]
#[allow(non_camel_case_types, reason = "label values are lower case")]
pub enum PushOutcome {
    ok,
    error,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct PushLabels {
    pub outcome: PushOutcome,
}

/// Handles to all series; cheap to use from any thread.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    query_durations: Arc<QueryDurations>,
    pub queries_running: Gauge,
    pub docs_scanned: Counter,
    pub pushes: Family<PushLabels, Counter>,
    pub rows_pushed: Counter,
    pub tables: Gauge,
    pub retention_held_tables: Gauge,
    pub segments: Gauge,
    pub segment_bytes: Gauge,
    pub wakeup_delay: Histogram,
}

/// Upper ends of the latency histograms' buckets: 100 µs to 26 s, doubling.
const BUCKETS: usize = 19;

fn bucket_end(bucket: usize) -> f64 {
    0.0001 * f64::from(1u32 << bucket)
}

fn latency_histogram() -> Histogram {
    Histogram::new((0..BUCKETS).map(bucket_end))
}

/// From the first byte of a query to its answer, by outcome. Every query counts here, so there is no lock.
#[derive(Debug, Default)]
struct QueryDurations([Durations; OUTCOMES.len()]);

const OUTCOMES: [QueryOutcome; 5] =
    [QueryOutcome::ok, QueryOutcome::error, QueryOutcome::cancelled, QueryOutcome::timeout, QueryOutcome::rejected];

#[derive(Debug, Default)]
struct Durations {
    /// The last one has no end.
    buckets: [AtomicU64; BUCKETS + 1],
    nanos: AtomicU64,
}

impl Durations {
    fn observe(&self, took: Duration) {
        let bucket = (0..BUCKETS).find(|bucket| took.as_secs_f64() <= bucket_end(*bucket)).unwrap_or(BUCKETS);
        self.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        self.nanos.fetch_add(u64::try_from(took.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }
}

/// What the registry holds of them.
#[derive(Debug)]
struct QueryDurationCollector(Arc<QueryDurations>);

impl Collector for QueryDurationCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut family = encoder.encode_descriptor(
            "query_duration",
            "Time of queries by outcome",
            Some(&Unit::Seconds),
            MetricType::Histogram,
        )?;
        for (outcome, durations) in OUTCOMES.into_iter().zip(&self.0.0) {
            let ends = (0..BUCKETS).map(bucket_end).chain([f64::MAX]);
            let counts = durations.buckets.iter().map(|count| count.load(Ordering::Relaxed));
            let buckets: Vec<(f64, u64)> = ends.zip(counts).collect();
            let count = buckets.iter().map(|(_, count)| count).sum();
            let seconds = durations.nanos.load(Ordering::Relaxed) as f64 / 1e9;
            let labels = QueryLabels { outcome };
            let mut encoder = family.encode_family(&labels)?;
            encoder.encode_histogram::<NoLabelSet>(seconds, count, &buckets, None)?;
        }
        Ok(())
    }
}

impl Metrics {
    pub fn new() -> Metrics {
        let mut registry = Registry::with_prefix("gamay");
        let metrics = Metrics {
            query_durations: Arc::default(),
            queries_running: Gauge::default(),
            docs_scanned: Counter::default(),
            pushes: Family::default(),
            rows_pushed: Counter::default(),
            tables: Gauge::default(),
            retention_held_tables: Gauge::default(),
            segments: Gauge::default(),
            segment_bytes: Gauge::default(),
            wakeup_delay: latency_histogram(),
            registry: Registry::default(),
        };
        let m = &metrics;
        // `rate()` misses the first event of a series that did not start at zero.
        for outcome in [PushOutcome::ok, PushOutcome::error] {
            m.pushes.get_or_create(&PushLabels { outcome }).inc_by(0);
        }
        registry.register_collector(Box::new(QueryDurationCollector(m.query_durations.clone())));
        registry.register("queries_running", "Queries that run now", m.queries_running.clone());
        registry.register("docs_scanned", "Rows that passed the filters of queries", m.docs_scanned.clone());
        registry.register("pushes", "Pushes of segments by outcome", m.pushes.clone());
        registry.register("rows_pushed", "Rows made visible by pushes", m.rows_pushed.clone());
        registry.register(
            "retention_held_tables",
            "Tables whose retention needs approval",
            m.retention_held_tables.clone(),
        );
        registry.register("tables", "Tables", m.tables.clone());
        registry.register("segments", "Segments served", m.segments.clone());
        registry.register_with_unit("segment", "Size of the segments served", Unit::Bytes, m.segment_bytes.clone());
        registry.register_with_unit(
            "edge_wakeup_delay",
            "Delay of a timer on the edge runtime, measured each second",
            Unit::Seconds,
            m.wakeup_delay.clone(),
        );
        Metrics { registry, ..metrics }
    }

    /// Shows the series of something that keeps its own counters.
    pub fn collect(&mut self, collector: impl Collector) {
        self.registry.register_collector(Box::new(collector));
    }

    pub fn register(&mut self, name: &str, help: &str, metric: impl prometheus_client::registry::Metric) {
        self.registry.register(name, help, metric);
    }

    pub fn query_ended(&self, outcome: QueryOutcome, took: Duration) {
        self.query_durations.0[outcome as usize].observe(took);
    }

    /// The text of `/metrics`.
    pub fn encode(&self) -> String {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &self.registry).expect("writing to a string cannot fail");
        text
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Metrics::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_have_names_units_and_values() {
        let metrics = Metrics::new();
        metrics.query_ended(QueryOutcome::ok, Duration::from_millis(3));
        metrics.query_ended(QueryOutcome::timeout, Duration::from_secs(100));
        metrics.rows_pushed.inc_by(7);
        let text = metrics.encode();
        assert!(text.contains("gamay_query_duration_seconds_count{outcome=\"ok\"} 1"), "{text}");
        for (end, outcome, count) in [
            ("0.0016", "ok", 0),
            ("0.0032", "ok", 1),
            ("+Inf", "ok", 1),
            ("0.0032", "timeout", 0),
            ("+Inf", "timeout", 1),
        ] {
            let line = format!("gamay_query_duration_seconds_bucket{{le=\"{end}\",outcome=\"{outcome}\"}} {count}\n");
            assert!(text.contains(&line), "{line}{text}");
        }
        assert!(text.contains("gamay_query_duration_seconds_sum{outcome=\"timeout\"} 100.0"), "{text}");
        assert!(text.contains("gamay_rows_pushed_total 7"), "{text}");
        assert!(text.contains("# TYPE gamay_segments gauge"), "{text}");
    }
}
