//! Slows background work while query p99 is above its idle value: multiplicative decrease, additive increase.

const SHARE_MIN: f64 = 1.0 / 16.0;
const SHARE_STEP: f64 = 1.0 / 8.0;
/// The weight of the latest window in the baseline.
const SMOOTHING: f64 = 0.2;
/// A window ends once it has this many queries, or after `TICKS_MAX`.
const QUERIES_WANTED: usize = 100;
const TICKS_MAX: u32 = 5;
/// Fewer say nothing about the tail.
const QUERIES_MIN: usize = 20;
const QUERIES_MAX: usize = 20_000;

/// Times are seconds.
#[derive(Debug)]
pub(super) struct Backoff {
    /// The part of the configured limits that applies.
    pub share: f64,
    pub p99: f64,
    baseline: Option<f64>,
    latencies: Vec<f64>,
    ticks: u32,
    busy: bool,
}

impl Backoff {
    pub fn new() -> Backoff {
        Backoff { share: 1.0, p99: 0.0, baseline: None, latencies: Vec::new(), ticks: 0, busy: false }
    }

    pub fn observe(&mut self, latency: f64) {
        if self.latencies.len() < QUERIES_MAX {
            self.latencies.push(latency);
        }
    }

    /// `busy` says whether background work ran since the last tick.
    pub fn tick(&mut self, busy: bool, ratio: f64) {
        (self.ticks, self.busy) = (self.ticks + 1, self.busy || busy);
        let count = self.latencies.len();
        if count < QUERIES_WANTED && self.ticks < TICKS_MAX {
            return;
        }
        if count < QUERIES_MIN || ratio == 0.0 {
            (self.share, self.p99) = (1.0, 0.0);
        } else {
            self.p99 = *self.latencies.select_nth_unstable_by((count - 1) * 99 / 100, f64::total_cmp).1;
            let baseline = self.baseline.get_or_insert(self.p99);
            let slow = self.busy && self.p99 > *baseline * ratio;
            // Latency that stays high at the smallest share has another cause, such as more segments to scan.
            if !self.busy || self.share <= SHARE_MIN || self.p99 < *baseline {
                *baseline += SMOOTHING * (self.p99 - *baseline);
            }
            self.share = if slow { self.share / 2.0 } else { self.share + SHARE_STEP }.clamp(SHARE_MIN, 1.0);
        }
        (self.ticks, self.busy) = (0, false);
        self.latencies.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the mean p99.
    fn run(backoff: &mut Backoff, ticks: u32, busy: bool, latency: fn(f64) -> f64) -> f64 {
        let tick = |_| {
            (0..QUERIES_WANTED).for_each(|_| backoff.observe(latency(backoff.share)));
            backoff.tick(busy, 1.2);
            backoff.p99
        };
        (0..ticks).map(tick).sum::<f64>() / f64::from(ticks)
    }

    #[test]
    fn work_yields_to_queries_but_not_to_a_slowdown_that_it_does_not_cause() {
        let mut backoff = Backoff::new();
        run(&mut backoff, 5, false, |_| 1.0);
        assert!(run(&mut backoff, 100, true, |share| 1.0 + share / 2.0) <= 1.2);
        run(&mut backoff, 4, true, |_| 3.0);
        assert_eq!(backoff.share, SHARE_MIN);
        run(&mut backoff, 30, true, |_| 3.0);
        assert_eq!(backoff.share, 1.0);
        run(&mut backoff, 4, true, |_| 9.0);
        (0..TICKS_MAX).for_each(|_| backoff.tick(true, 1.2));
        assert_eq!(backoff.share, 1.0, "without queries");
    }
}
