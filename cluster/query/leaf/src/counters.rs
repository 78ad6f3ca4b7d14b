//! A group of counters that its owner creates before the metrics registry exists.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
pub use prometheus_client::metrics::counter::Counter;

/// Pass it to [`cluster_base::metrics::Metrics::collect`].
#[derive(Debug, Clone, Default)]
pub struct Counters(Vec<(&'static str, &'static str, Counter)>);

impl Counters {
    pub fn add(&mut self, name: &'static str, help: &'static str) -> Counter {
        let counter = Counter::default();
        self.0.push((name, help, counter.clone()));
        counter
    }
}

impl Collector for Counters {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        self.0.iter().try_for_each(|(name, help, counter)| {
            counter.encode(encoder.encode_descriptor(name, help, None, counter.metric_type())?)
        })
    }
}
