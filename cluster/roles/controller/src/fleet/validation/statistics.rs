//! Compares the latencies of a host with those of its peers, class by class.

use std::collections::{BTreeMap, BTreeSet};

use cluster_base::vitals::Sample;
use serde::{Deserialize, Serialize};

/// With fewer comparable requests there is no estimate.
pub(super) const SAMPLES_MIN: usize = 30;
/// If fewer of the host's requests fall into the period of the peers', all count, whatever their time.
const CONCURRENT_SAMPLES_MIN: usize = 100;
const CLASS_SAMPLES_MIN: usize = 5;
/// About this many consecutive requests of the peers show the load at one time.
const BLOCK_SAMPLES: usize = 32;
/// The interquartile mean. The slowest requests queued, and the share of very fast ones drifts on a healthy host.
const TRIM_FASTEST: f64 = 0.25;
const TRIM_SLOWEST: f64 = 0.25;
/// How much healthy hosts are assumed to differ, as a variance of the logarithm.
const HOST_VARIANCE: f64 = 0.15 * 0.15;
/// A round trip is a stall if it takes this many times the median, and this much longer.
const STALL_FACTOR: f64 = 3.0;
const STALL_MICROS: f64 = 5_000.0;

/// A difference between a host and its peers.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct Estimate {
    pub value: f64,
    pub variance: f64,
}

impl Estimate {
    /// The change since `before`. An uncertain baseline counts only in part.
    pub fn minus(self, before: Estimate) -> Estimate {
        let weight = HOST_VARIANCE / (HOST_VARIANCE + before.variance);
        Estimate { value: self.value - weight * before.value, variance: self.variance + weight * before.variance }
    }
}

/// The logarithm of how many times slower the host is: a difference of trimmed means, with Yuen's variance.
///
/// Each request is compared with the peers' requests of the same time. The load changes, and the nodes' samples
/// cover different periods: a restart discards them, and a busier node keeps them for less time.
pub(super) fn slowdown(host: &[Sample], peers: &[Sample]) -> Option<Estimate> {
    let host_classes: BTreeSet<u32> = host.iter().map(|sample| sample.class).collect();
    let mut medians = class_medians(peers);
    medians.retain(|class, _| host_classes.contains(class));
    let (host, peers) = (residuals(host, &medians), residuals(peers, &medians));
    let trend = Trend::of(&peers)?;
    let values = |residuals: &[Residual]| residuals.iter().map(|residual| residual.value).collect();
    let (own, others) = match trend.removed_from(&host) {
        concurrent if concurrent.len() >= CONCURRENT_SAMPLES_MIN => (concurrent, trend.removed_from(&peers)),
        _ => (values(&host), values(&peers)),
    };
    let (own, others) = (trimmed_mean(own)?, trimmed_mean(others)?);
    Some(Estimate { value: own.value - others.value, variance: own.variance + others.variance })
}

/// The logarithm of a request's time over the median of its class.
struct Residual {
    age_ms: u32,
    value: f64,
}

/// Newest first, without the requests whose class has no median.
fn residuals(samples: &[Sample], medians: &BTreeMap<u32, f64>) -> Vec<Residual> {
    let residual = |sample: &Sample| {
        let value = (f64::from(sample.micros.max(1)) / medians.get(&sample.class)?).ln();
        Some(Residual { age_ms: sample.age_ms, value })
    };
    let mut residuals: Vec<Residual> = samples.iter().filter_map(residual).collect();
    residuals.sort_by_key(|residual| residual.age_ms);
    residuals
}

/// How the peers' latency changed over time.
struct Trend {
    newest_ms: u32,
    /// The oldest age and the median of each block of consecutive requests, newest first.
    blocks: Vec<Residual>,
}

impl Trend {
    fn of(peers: &[Residual]) -> Option<Trend> {
        let newest_ms = peers.first()?.age_ms;
        let block_size = peers.len().div_ceil((peers.len() / BLOCK_SAMPLES).max(1));
        let median = |block: &[Residual]| {
            let mut values: Vec<f64> = block.iter().map(|residual| residual.value).collect();
            let value = *values.select_nth_unstable_by(block.len() / 2, f64::total_cmp).1;
            Residual { age_ms: block[block.len() - 1].age_ms, value }
        };
        Some(Trend { newest_ms, blocks: peers.chunks(block_size).map(median).collect() })
    }

    /// Leaves out the requests from before the peers' first and after their last.
    fn removed_from(&self, residuals: &[Residual]) -> Vec<f64> {
        let detrended = |residual: &Residual| {
            let block = self.blocks.get(self.blocks.partition_point(|block| block.age_ms < residual.age_ms))?;
            (residual.age_ms >= self.newest_ms).then_some(residual.value - block.value)
        };
        residuals.iter().filter_map(detrended).collect()
    }
}

/// The share of stalls among the host's round trips, minus the share among those of its peers.
pub(super) fn excess_stalls(host: &[Sample], peers: &[Sample]) -> Option<Estimate> {
    let medians = class_medians(peers);
    let share = |samples: &[Sample]| {
        let stalled = |sample: &Sample| {
            Some(f64::from(sample.micros) > medians.get(&sample.class)? * STALL_FACTOR + STALL_MICROS)
        };
        let all: Vec<bool> = samples.iter().filter_map(stalled).collect();
        let value = all.iter().filter(|stalled| **stalled).count() as f64 / all.len() as f64;
        (all.len() >= SAMPLES_MIN).then(|| Estimate { value, variance: value * (1.0 - value) / all.len() as f64 })
    };
    let (own, others) = (share(host)?, share(peers)?);
    Some(Estimate { value: own.value - others.value, variance: own.variance + others.variance })
}

fn class_medians(samples: &[Sample]) -> BTreeMap<u32, f64> {
    let mut classes: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
    samples.iter().for_each(|sample| classes.entry(sample.class).or_default().push(sample.micros.max(1)));
    let median = |(class, mut micros): (u32, Vec<u32>)| {
        let middle = micros.len() / 2;
        (micros.len() >= CLASS_SAMPLES_MIN).then(|| (class, f64::from(*micros.select_nth_unstable(middle).1)))
    };
    classes.into_iter().filter_map(median).collect()
}

fn trimmed_mean(mut values: Vec<f64>) -> Option<Estimate> {
    if values.len() < SAMPLES_MIN {
        return None;
    }
    values.sort_by(f64::total_cmp);
    let count = values.len() as f64;
    let kept = &values[(count * TRIM_FASTEST) as usize..(count * (1.0 - TRIM_SLOWEST)) as usize];
    let winsorized = || values.iter().map(|value| value.clamp(kept[0], kept[kept.len() - 1]));
    let (centre, size) = (winsorized().sum::<f64>() / count, kept.len() as f64);
    let squares: f64 = winsorized().map(|value| (value - centre).powi(2)).sum();
    Some(Estimate { value: kept.iter().sum::<f64>() / size, variance: squares / (size * (size - 1.0)) })
}
