//! The checks of one host.

use cluster_base::vitals::Sample;
use cluster_routing::partitions::PartitionStatus;
use cluster_types::NodeId;
use serde::{Deserialize, Serialize};

use super::statistics::{Estimate, SAMPLES_MIN, excess_stalls, slowdown};
use super::{Panel, Reading, Readings};

/// A difference counts from this many standard errors on.
const SIGNIFICANCE: f64 = 3.0;
const EXCESS_STALLS_MAX: f64 = 0.15;
/// An error counts at once, a warning when it repeats this often during the observation.
const WARNINGS_MIN: u64 = 5;
const BASELINE_LOG_KINDS_MAX: usize = 16;
const CPU_FACTOR: f64 = 1.5;
/// In cores. A controller gets more, because the leader works harder than its peers.
const CPU_SLACK: f64 = 0.15;
const CONTROLLER_CPU_SLACK: f64 = 0.75;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Outcome {
    Passed,
    Inconclusive,
    Failed,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Check {
    pub name: String,
    pub outcome: Outcome,
    pub detail: String,
    /// More samples could change the outcome.
    #[serde(skip)]
    pub(super) needs_time: bool,
}

impl Check {
    fn new(name: &str, outcome: Outcome, detail: impl Into<String>) -> Check {
        Check { name: name.to_owned(), outcome, detail: detail.into(), needs_time: false }
    }

    fn too_little_traffic(name: &str) -> Check {
        let detail =
            format!("too little traffic to judge: the host and its peers need {SAMPLES_MIN} comparable requests each");
        Check::new(name, Outcome::Inconclusive, detail)
    }

    fn of_estimate(name: &str, estimate: Estimate, limit: f64, detail: String) -> Check {
        let error = estimate.variance.sqrt();
        if estimate.value > limit.max(SIGNIFICANCE * error) {
            Check::new(name, Outcome::Failed, detail)
        } else if estimate.value + error > limit {
            let detail = format!("too little traffic to be sure: {detail}");
            Check { needs_time: true, ..Check::new(name, Outcome::Inconclusive, detail) }
        } else {
            Check::new(name, Outcome::Passed, detail)
        }
    }
}

/// How a host differed from its peers before the migration, which is not held against it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Baseline {
    slowdown: Option<Estimate>,
    stalls: Option<Estimate>,
    /// Hashes.
    log_kinds: Vec<u32>,
}

/// The samples of the last `length_ms`.
pub(super) struct Window<'a> {
    pub panel: &'a Panel,
    pub readings: &'a Readings,
    pub length_ms: i64,
}

impl Window<'_> {
    pub fn baseline(&self) -> Baseline {
        let kinds = self.readings.get(&self.panel.host).into_iter().flat_map(|reading| reading.vitals.logs.keys());
        let log_kinds =
            kinds.filter(|kind| !self.peers_logged(kind)).map(|kind| hash(kind)).take(BASELINE_LOG_KINDS_MAX).collect();
        Baseline { slowdown: self.slowdown(), stalls: self.stalls(), log_kinds }
    }

    fn of<'a>(&'a self, nodes: &'a [NodeId]) -> impl Iterator<Item = &'a Reading> {
        nodes.iter().filter_map(|node| self.readings.get(node)).map(|reading| &**reading)
    }

    fn recent<'a>(&self, samples: impl Iterator<Item = &'a Sample>) -> Vec<Sample> {
        samples.filter(|sample| i64::from(sample.age_ms) <= self.length_ms).copied().collect()
    }

    fn peers_logged(&self, kind: &str) -> bool {
        self.of(&self.panel.peers).any(|peer| peer.vitals.logs.contains_key(kind))
    }

    fn slowdown(&self) -> Option<Estimate> {
        let requests = |nodes: &[NodeId]| self.recent(self.of(nodes).flat_map(|reading| &reading.vitals.requests));
        slowdown(&requests(&[self.panel.host]), &requests(&self.panel.peers))
    }

    fn stalls(&self) -> Option<Estimate> {
        let calls = |servers: &[NodeId]| {
            let all = self.of(&self.panel.brokers).flat_map(|broker| &broker.vitals.calls);
            self.recent(all.filter(|(server, _)| servers.contains(server)).flat_map(|(_, samples)| samples))
        };
        excess_stalls(&calls(&[self.panel.host]), &calls(&self.panel.peers))
    }
}

pub(super) struct Evidence<'a> {
    pub window: Window<'a>,
    /// From the start of the window.
    pub first: &'a Readings,
    pub baseline: &'a Baseline,
}

impl Evidence<'_> {
    pub fn judge(&self, sickness: Option<String>, tolerance_percent: u32) -> Vec<Check> {
        let (first, last) = match (sickness, self.span(self.window.panel.host)) {
            (None, Some(span)) => span,
            (problem, _) => {
                let problem =
                    problem.unwrap_or_else(|| "it restarted or did not respond during the observation".to_owned());
                return vec![Check::new("health", Outcome::Failed, problem)];
            }
        };
        let health = Check::new("health", Outcome::Passed, "it is running and serves all its replicas");
        let mut checks = vec![health, self.logs(first, last)];
        checks.extend((!last.partitions.is_empty()).then(|| self.ingestion(first, last)));
        checks.extend([self.latency(tolerance_percent), self.cpu()]);
        checks.extend((!self.window.panel.brokers.is_empty()).then(|| self.stalls()));
        checks
    }

    /// The first and last reading of a node that ran throughout.
    fn span(&self, node: NodeId) -> Option<(&Reading, &Reading)> {
        let (first, last) = (&**self.first.get(&node)?, &**self.window.readings.get(&node)?);
        (first.vitals.started_ms == last.vitals.started_ms).then_some((first, last))
    }

    fn logs(&self, first: &Reading, last: &Reading) -> Check {
        let is_new = |(kind, count): &(&String, &u64)| {
            let repeats = count.saturating_sub(first.vitals.logs.get(*kind).copied().unwrap_or(0));
            (kind.starts_with("ERROR") || repeats >= WARNINGS_MIN)
                && !self.window.peers_logged(kind)
                && !self.baseline.log_kinds.contains(&hash(kind))
        };
        match last.vitals.logs.iter().find(is_new) {
            Some((kind, count)) => {
                Check::new("logs", Outcome::Failed, format!("a new kind of message ({count} so far): {kind}"))
            }
            None => Check::new("logs", Outcome::Passed, "no new kinds of errors"),
        }
    }

    fn ingestion(&self, first: &Reading, last: &Reading) -> Check {
        let mut consumed = 0;
        for now in &last.partitions {
            let same = |other: &&PartitionStatus| (other.table, other.partition) == (now.table, now.partition);
            let Some(then) = first.partitions.iter().find(same) else { continue };
            consumed += now.offset.saturating_sub(then.offset);
            let peers = || self.window.panel.peers.iter().filter_map(|peer| self.span(*peer));
            let ahead =
                peers().filter_map(|(first, _)| first.partitions.iter().find(same)).map(|peer| peer.offset).max();
            let peer_stalled =
                peers().filter_map(|(_, last)| last.partitions.iter().find(same)).any(|peer| peer.stalled.is_some());
            let problem = match (&now.stalled, ahead) {
                (Some(reason), _) if !peer_stalled => format!("is stalled: {reason:.200}"),
                (_, Some(ahead)) if ahead > now.offset => {
                    format!("is at offset {}, and a peer was at {ahead} when the observation began", now.offset)
                }
                _ => continue,
            };
            return Check::new("ingestion", Outcome::Failed, format!("partition {} {problem}", now.partition));
        }
        match consumed {
            0 => Check::new("ingestion", Outcome::Inconclusive, "too little traffic to judge: no message arrived"),
            _ => Check::new("ingestion", Outcome::Passed, format!("it consumed {consumed} messages")),
        }
    }

    fn latency(&self, tolerance_percent: u32) -> Check {
        let Some(now) = self.window.slowdown() else { return Check::too_little_traffic("latency") };
        let change = self.baseline.slowdown.map_or(now, |before| now.minus(before));
        let percent = |logarithm: f64| logarithm.exp_m1() * 100.0;
        let before = self
            .baseline
            .slowdown
            .map(|before| format!(" ({:+.0} % before)", percent(before.value)))
            .unwrap_or_default();
        let detail = format!(
            "{:+.0} % against its peers{before}, standard error {:.0} %, tolerance {tolerance_percent} %",
            percent(now.value),
            percent(change.variance.sqrt())
        );
        Check::of_estimate("latency", change, (f64::from(tolerance_percent) / 100.0).ln_1p(), detail)
    }

    /// Pauses and network faults do not show in the times that a server measures itself.
    fn stalls(&self) -> Check {
        let Some(now) = self.window.stalls() else { return Check::too_little_traffic("stalls") };
        let change = self.baseline.stalls.map_or(now, |before| now.minus(before));
        let detail =
            format!("{:+.0} slow round trips in 100 against its peers, as brokers measure them", change.value * 100.0);
        Check::of_estimate("stalls", change, EXCESS_STALLS_MAX, detail)
    }

    fn cpu(&self) -> Check {
        let Window { panel, length_ms, .. } = self.window;
        let usage = |node: &NodeId| {
            let (first, last) = self.span(*node).map(|(first, last)| (&first.vitals, &last.vitals))?;
            let cores = last.cpu_micros.saturating_sub(first.cpu_micros) as f64 / 1000.0 / length_ms.max(1) as f64;
            Some((cores, last.request_count.saturating_sub(first.request_count) as f64))
        };
        let (cores, requests) = usage(&panel.host).unwrap_or_default();
        let at_this_load = |(cores, served): (f64, f64)| cores * (requests / served.max(1.0)).max(1.0);
        let Some(expected) = panel.peers.iter().filter_map(usage).map(at_this_load).max_by(f64::total_cmp) else {
            return Check::new("cpu", Outcome::Inconclusive, "there is no peer to compare with");
        };
        let detail = format!("{cores:.2} cores, and its busiest peer needs {expected:.2} for this load");
        match expected * CPU_FACTOR + if panel.is_controller { CONTROLLER_CPU_SLACK } else { CPU_SLACK } {
            limit if cores > limit && length_ms > 0 => Check::new("cpu", Outcome::Failed, detail),
            _ if requests < SAMPLES_MIN as f64 => Check::too_little_traffic("cpu"),
            _ => Check::new("cpu", Outcome::Passed, detail),
        }
    }
}

fn hash(kind: &str) -> u32 {
    segfmt::partition::murmur2(kind.as_bytes())
}
