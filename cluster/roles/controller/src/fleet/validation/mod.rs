//! Validates migrated hosts against their peers.

mod checks;
mod statistics;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::Poll;

use cluster_catalog::topology::Node;
use cluster_types::{NodeId, NodeRole};

pub(super) use checks::{Baseline, Check, Outcome};
use checks::{Evidence, Window};

use super::{Gate, Probes, Reading};

const PEERS_MAX: usize = 4;
const BROKERS_MAX: usize = 2;
/// A failure has to persist into a second period, since a host may only be warming up.
const PERIODS_TO_FAIL: i64 = 2;
/// A host that looks slower, but not significantly, is observed for this many periods.
const PERIODS_MAX: i64 = 4;

type Readings = BTreeMap<NodeId, Arc<Reading>>;

/// A host and the nodes that it is compared with.
pub(super) struct Panel {
    host: NodeId,
    is_controller: bool,
    peers: Vec<NodeId>,
    /// They measure round trips to the host and its peers.
    brokers: Vec<NodeId>,
}

impl Panel {
    /// Prefers peers that hold the same data, are not migrated yet, and have the same hardware.
    pub fn choose(gate: &Gate<'_>, host: &Node, wave: &BTreeSet<NodeId>, migrated: &BTreeSet<NodeId>) -> Panel {
        let mut shared: BTreeMap<NodeId, usize> = BTreeMap::new();
        gate.sets.of(host.id).flat_map(|(_, set)| &set.servers).for_each(|id| *shared.entry(*id).or_default() += 1);
        let tenant = host.tags.iter().find_map(|tag| gate.tagged.get(tag.as_str())).unwrap_or(&gate.controllers);
        let usable = |id: &&NodeId| **id != host.id && gate.is_available(**id) && !wave.contains(id);
        let candidates: BTreeSet<&NodeId> = shared.keys().chain(tenant).filter(usable).collect();
        let mut peers: Vec<&Node> = candidates.into_iter().filter_map(|id| gate.topology.node(*id)).collect();
        peers.retain(|peer| peer.roles == host.roles);
        peers.sort_by_cached_key(|peer| {
            let sets = shared.get(&peer.id);
            (sets.is_none(), migrated.contains(&peer.id), peer.sku != host.sku, Reverse(sets.copied()))
        });
        let brokers = gate.sets.of(host.id).find_map(|(table, _)| gate.tagged.get(table.broker_tag.as_str()));
        Panel {
            host: host.id,
            is_controller: host.roles.contains(NodeRole::Controller),
            peers: peers.iter().take(PEERS_MAX).map(|peer| peer.id).collect(),
            brokers: brokers.into_iter().flatten().filter(usable).take(BROKERS_MAX).copied().collect(),
        }
    }

    /// How the host compared with its peers during the `length_ms` before `at_ms`.
    pub fn baseline(&self, probes: &mut Probes, at_ms: i64, length_ms: i64) -> Poll<Baseline> {
        probes
            .measure(self.nodes(), at_ms)
            .map(|readings| Window { panel: self, readings: &readings, length_ms }.baseline())
    }

    fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.peers.iter().chain(&self.brokers).copied().chain([self.host])
    }
}

/// The observation of one wave. A new leader starts it again.
pub(super) struct Observation {
    pub started_ms: i64,
    period_ms: i64,
    tolerance_percent: u32,
    periods: i64,
    undecided: Vec<(Panel, Baseline)>,
    first: Option<Readings>,
    pub results: BTreeMap<NodeId, Vec<Check>>,
}

impl Observation {
    pub fn new(
        undecided: Vec<(Panel, Baseline)>,
        started_ms: i64,
        period_ms: i64,
        tolerance_percent: u32,
    ) -> Observation {
        Observation {
            started_ms,
            period_ms,
            tolerance_percent,
            periods: 0,
            undecided,
            first: None,
            results: BTreeMap::new(),
        }
    }

    /// `sickness` says what is wrong with a host according to the catalog and the servers' reports.
    pub fn advance(&mut self, probes: &mut Probes, now_ms: i64, sickness: impl Fn(NodeId) -> Option<String>) {
        let due_ms = self.started_ms + self.periods * self.period_ms;
        if now_ms < due_ms {
            return;
        }
        let Poll::Ready(readings) = probes.measure(self.undecided.iter().flat_map(|(panel, _)| panel.nodes()), due_ms)
        else {
            return;
        };
        let periods = self.periods;
        self.periods += 1;
        let Some(first) = &self.first else {
            self.first = Some(readings);
            return;
        };
        self.undecided.retain(|(panel, baseline)| {
            let window = Window { panel, readings: &readings, length_ms: due_ms - self.started_ms };
            let checks = Evidence { window, first, baseline }.judge(sickness(panel.host), self.tolerance_percent);
            let needed = match checks.iter().map(|check| check.outcome).max() {
                Some(Outcome::Failed) => PERIODS_TO_FAIL,
                _ if checks.iter().any(|check| check.needs_time) => PERIODS_MAX,
                _ => 1,
            };
            if periods >= needed {
                self.results.insert(panel.host, checks);
            }
            periods < needed
        });
    }
}

/// Why a node is not fully in service, if it is not.
pub(super) fn sickness(gate: &Gate<'_>, id: NodeId) -> Option<String> {
    let reports = gate.context.observed.servers.get(&id).is_some_and(|report| !report.draining);
    if !gate.topology.node(id).is_some_and(|node| node.up && (reports || !node.roles.contains(NodeRole::Server))) {
        return Some("it is not running".to_owned());
    }
    gate.sets.missing_table(id).map(|table| format!("it has not loaded or caught up with table `{table}`"))
}
