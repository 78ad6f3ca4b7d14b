//! What a broker has measured of a server, for adaptive routing. Times are offsets from any fixed instant.

use std::time::Duration;

/// Weight of the newest sample in the moving average.
const SMOOTHING: f64 = 0.3;
/// An unused server's latency estimate decays, so that it is tried again after it has recovered.
const HALF_LIFE: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, Default)]
pub struct ServerLoad {
    in_flight: u64,
    latency: Duration,
    sampled_at: Duration,
}

impl ServerLoad {
    pub fn start(&mut self) {
        self.in_flight += 1;
    }

    pub fn finish(&mut self, elapsed: Duration, now: Duration) {
        self.in_flight = self.in_flight.saturating_sub(1);
        self.latency = self.latency(now).mul_f64(1.0 - SMOOTHING) + elapsed.mul_f64(SMOOTHING);
        self.sampled_at = now;
    }

    pub fn in_flight(&self) -> u64 {
        self.in_flight
    }

    pub fn latency(&self, now: Duration) -> Duration {
        self.latency.mul_f64(0.5_f64.powf(now.saturating_sub(self.sampled_at).div_duration_f64(HALF_LIFE)))
    }

    /// The expected wait of one more request, in microseconds.
    pub fn cost(&self, now: Duration) -> u64 {
        (self.latency(now).as_micros() as u64 + 1).saturating_mul(self.in_flight + 1)
    }
}
