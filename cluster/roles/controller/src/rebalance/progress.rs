//! How far a rebalance is, when it will end, and what it waits for.

use std::collections::VecDeque;

use cluster_catalog::jobs::Job;
use serde::{Deserialize, Serialize};

pub(super) const PROGRESS_KEY: &str = "progress";
const SAMPLES_MAX: usize = 600;
/// The recent past is cut into this many windows, whose rates give the bounds of the estimate.
const WINDOWS: usize = 4;

/// Replicas to add and to remove, and the bytes of those to add.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    pub additions: u64,
    pub removals: u64,
    pub bytes: u64,
}

impl Counts {
    pub(super) fn combine(self, other: Counts, op: fn(u64, u64) -> u64) -> Counts {
        let (additions, removals) = (op(self.additions, other.additions), op(self.removals, other.removals));
        Counts { additions, removals, bytes: op(self.bytes, other.bytes) }
    }

    pub(super) fn replicas(self) -> u64 {
        self.additions + self.removals
    }
}

/// The most serious first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Cause {
    LoadFailed,
    ServerDown,
    DiskFull,
    SameHost,
    Maintenance,
    Loading,
    CatchingUp,
    Committing,
    Unloading,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wait {
    pub cause: Cause,
    pub server: String,
    pub message: String,
}

impl Wait {
    pub(super) fn new(cause: Cause, server: String, subject: &str) -> Wait {
        let message = match cause {
            Cause::LoadFailed => format!("{server} cannot load {subject}"),
            Cause::ServerDown => format!(
                "{server} does not respond; start it, or disable it to plan without it. If the job still waits, \
                 remove the server or wait for `controller.repair.delay`"
            ),
            Cause::DiskFull => {
                format!("the disk of {server} is too full; free space, or disable it to plan without it")
            }
            Cause::SameHost => format!("{server} shares its host with a replica that must keep serving; add a host"),
            Cause::Maintenance => format!("{server} is claimed for maintenance"),
            Cause::Loading => format!("{server} is loading {subject}"),
            Cause::CatchingUp => format!("{server} is catching up with {subject}"),
            Cause::Committing => format!("{server} has not committed {subject}"),
            Cause::Unloading => format!("{server} still holds {subject}"),
        };
        Wait { cause, server, message }
    }
}

/// Seconds until all replicas are copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Eta {
    pub low: u64,
    pub expected: u64,
    pub high: u64,
}

/// Stored with the job, so that every controller can report it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Progress {
    pub total: Counts,
    pub remaining: Counts,
    /// Replicas whose server has not followed the assignment yet.
    pub converging: u64,
    pub total_moves: usize,
    pub remaining_moves: usize,
    pub eta_seconds: Option<Eta>,
    pub waiting_for: Option<Wait>,
    pub stuck: bool,
    /// Attempts that ended for lack of progress.
    pub timeouts: u32,
    pub plan_id: String,
    pub force_committed: usize,
    pub(super) retry_at_ms: i64,
}

impl Progress {
    pub fn of(job: &Job) -> serde_json::Result<Progress> {
        Ok(job.step(PROGRESS_KEY)?.unwrap_or_default())
    }
}

/// Follows the backlog of the busiest server, which decides when the job ends.
#[derive(Default)]
pub(super) struct Estimator {
    /// Milliseconds and bytes, at each decrease.
    samples: VecDeque<(u64, u64)>,
}

impl Estimator {
    /// `None` until there is a rate to go by.
    pub fn update(&mut self, now_ms: u64, backlog: u64) -> Option<Eta> {
        if self.samples.back().is_none_or(|last| backlog < last.1) {
            self.samples.push_back((now_ms, backlog));
            self.samples.drain(..self.samples.len().saturating_sub(SAMPLES_MAX));
        }
        let seconds_at = |from: (u64, u64), to: (u64, u64)| {
            (from.1 > to.1).then(|| backlog as f64 * (to.0 - from.0) as f64 / (from.1 - to.1) as f64 / 1000.0)
        };
        let expected = seconds_at(self.samples[0], (now_ms, backlog))?;
        let edge = |window: usize| self.samples[window * (self.samples.len() - 1) / WINDOWS];
        let windows = || (0..WINDOWS).filter_map(|window| seconds_at(edge(window), edge(window + 1)));
        // Few samples say little about the rate.
        let margin = 1.2 + 2.0 / self.samples.len() as f64;
        Some(Eta {
            low: windows().fold(expected / margin, f64::min) as u64,
            expected: expected.round() as u64,
            high: windows().fold(expected * margin, f64::max).ceil() as u64,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bounds_hold_for_nine_in_ten_estimates_of_uneven_downloads() {
        let (mut inside, mut estimates) = (0, 0);
        for job in 0..200u64 {
            let duration =
                |segment: u64| 500 + xxhash_rust::xxh3::xxh3_64_with_seed(&segment.to_le_bytes(), job) % 4000;
            let (mut estimator, segments) = (Estimator::default(), 10 + job);
            for done in 0..segments {
                let Some(eta) = estimator.update((0..done).map(duration).sum(), segments - done) else { continue };
                let actual = (done..segments).map(duration).sum::<u64>() / 1000;
                inside += u32::from((eta.low..=eta.high).contains(&actual));
                estimates += 1;
                assert!(done < 40 || eta.high <= 3 * (eta.low + 1), "{eta:?}");
            }
        }
        assert!(estimates > 0 && inside * 10 >= estimates * 9, "{inside} of {estimates}");
    }
}
