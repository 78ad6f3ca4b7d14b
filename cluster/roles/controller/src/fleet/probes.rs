//! Lets pure code question nodes: a step asks, the driver makes the call, and a later step finds the answer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::Poll;

use cluster_base::vitals::Vitals;
use cluster_routing::partitions::PartitionStatus;
use cluster_types::NodeId;

const ANSWER_LIFETIME_MS: i64 = 60_000;

#[derive(Debug, Clone, Copy)]
pub struct Probe {
    pub node: NodeId,
    /// Whether measurements and stream offsets are wanted.
    pub detailed: bool,
    asked_ms: i64,
}

#[derive(Debug, Clone, Default)]
pub struct Reading {
    pub vitals: Vitals,
    pub partitions: Vec<PartitionStatus>,
}

type Key = (NodeId, bool);

#[derive(Default)]
pub struct Probes {
    /// The voters of the Raft group.
    pub voters: Vec<NodeId>,
    wanted: BTreeSet<Key>,
    in_flight: BTreeSet<Key>,
    /// With the time of the question.
    answers: BTreeMap<Key, (i64, Option<Arc<Reading>>)>,
}

impl Probes {
    /// The calls to make. Each needs an [`answer`](Probes::answer).
    pub fn take(&mut self, now_ms: i64) -> Vec<Probe> {
        self.answers.retain(|_, (asked_ms, _)| now_ms - *asked_ms < ANSWER_LIFETIME_MS);
        let new = std::mem::take(&mut self.wanted).into_iter().filter(|key| self.in_flight.insert(*key));
        new.map(|(node, detailed)| Probe { node, detailed, asked_ms: now_ms }).collect()
    }

    /// `None` if the node did not respond.
    pub fn answer(&mut self, probe: Probe, reading: Option<Reading>) {
        self.in_flight.remove(&(probe.node, probe.detailed));
        self.answers.insert((probe.node, probe.detailed), (probe.asked_ms, reading.map(Arc::new)));
    }

    /// Whether the node has shown this since `since_ms`. If not, it is asked again.
    pub(super) fn confirm(&mut self, node: NodeId, since_ms: i64, shows: impl Fn(&Vitals) -> bool) -> bool {
        let answer = self.answers.get(&(node, false));
        let confirmed =
            matches!(answer, Some((asked_ms, Some(reading))) if *asked_ms >= since_ms && shows(&reading.vitals));
        if !confirmed {
            self.wanted.insert((node, false));
        }
        confirmed
    }

    /// When the node's process started, by an answer since `since_ms`. Without one, it is asked.
    pub(super) fn start_time(&mut self, node: NodeId, since_ms: i64) -> Option<i64> {
        self.confirm(node, since_ms, |_| true).then_some(())?;
        Some(self.answers.get(&(node, false))?.1.as_ref()?.vitals.started_ms)
    }

    /// Detailed readings taken since `since_ms`, without the nodes that did not respond.
    pub(super) fn measure(
        &mut self,
        nodes: impl Iterator<Item = NodeId>,
        since_ms: i64,
    ) -> Poll<BTreeMap<NodeId, Arc<Reading>>> {
        let (mut readings, mut complete) = (BTreeMap::new(), true);
        for node in nodes {
            match self.answers.get(&(node, true)).filter(|(asked_ms, _)| *asked_ms >= since_ms) {
                Some((_, reading)) => readings.extend(reading.clone().map(|reading| (node, reading))),
                None => {
                    self.wanted.insert((node, true));
                    complete = false;
                }
            }
        }
        if complete { Poll::Ready(readings) } else { Poll::Pending }
    }
}
