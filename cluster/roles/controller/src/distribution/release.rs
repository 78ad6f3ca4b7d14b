//! Gets the consumers of an upsert or dedup table ready for the deletion of segments.
//!
//! Uncommitted rows were compared and merged with the rows of those segments, and a restart would do that again without
//! them. So the consumers commit such rows first, and then consume nothing until the segments are gone. One whose
//! lease ends before that notices the deletion and applies its uncommitted messages again.

use super::Distribution;
use crate::realtime::rules::is_keyed;
use crate::{Controller, Error, Result};
use cluster_base::blocking::block_on;
use cluster_catalog::Table;
use cluster_catalog::command::ROWS_MAX;
use cluster_routing::key_index::{RELEASE, Release, ReleaseRequest};
use cluster_types::{NodeId, TableIncarnation, feature_level};
use futures_util::{StreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

const CALLS_MAX: usize = 64;
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
const LOAD_TIMEOUT: Duration = Duration::from_secs(5);
/// For the large commit, during which consumption goes on.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(60);
/// For the commit of the rows that arrived meanwhile, during which it stops.
const HOLD_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Controller {
    /// Returns the partitions that are not ready to lose the named segments. Blocks.
    ///
    /// With `ignore_loading`, a consumer that cannot say what it needs is no obstacle.
    pub(crate) fn release_segments(&self, table: &Table, names: &[String], ignore_loading: bool) -> BTreeSet<u32> {
        let is_supported = self.state().feature_level() >= feature_level::UPSERT_HISTORY;
        let Some(cluster) = self.distribution().filter(|_| is_supported) else {
            return BTreeSet::new();
        };
        let mut sequences = BTreeMap::new();
        for offsets in names.iter().filter_map(|name| table.stream().offsets(table.segment(name)?.ordinal)) {
            let last = sequences.entry(offsets.partition).or_insert(0);
            *last = offsets.sequence.max(*last);
        }
        Round { cluster, table: table.incarnation, sequences, ignore_loading }.run()
    }

    /// Prepares a deletion that an operator asked for. It may be the cure for a partition that cannot load.
    /// Takes and returns the names, or `None` for all segments.
    pub(crate) fn prepare_drop(&self, table: &Table, names: Option<Vec<String>>) -> Result<Option<Vec<String>>> {
        if !is_keyed(table) {
            return Ok(names);
        }
        // All segments means those of now, not the ones that are committed for the deletion's sake.
        let names = names.unwrap_or_else(|| table.segments().map(|segment| segment.name.to_string()).collect());
        match self.release_segments(table, &names, true).first() {
            None => Ok(Some(names).filter(|names| names.len() <= ROWS_MAX || names.len() != table.segment_count())),
            Some(partition) => Err(Error::Busy(format!(
                "partition {partition} of `{}` must first commit the rows that depend on these segments; see \
                 `gamay stream status`",
                table.name
            ))),
        }
    }
}

struct Round<'a> {
    cluster: &'a Distribution,
    table: TableIncarnation,
    /// The newest segment that goes, by partition.
    sequences: BTreeMap<u32, u64>,
    ignore_loading: bool,
}

impl Round<'_> {
    fn run(mut self) -> BTreeSet<u32> {
        let mut waiting = self.ask(false);
        let deadline = Instant::now() + COMMIT_TIMEOUT;
        loop {
            waiting.retain(|(partition, release)| !self.is_committed(*partition, *release));
            if waiting.iter().all(|(_, release)| *release == Release::Unknown) || Instant::now() >= deadline {
                break;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        let mut busy: BTreeSet<u32> = waiting.into_iter().map(|(partition, _)| partition).collect();
        self.sequences.retain(|partition, _| !busy.contains(partition));

        let deadline = Instant::now() + HOLD_TIMEOUT;
        loop {
            // Asking again also renews the leases.
            let waiting = self.ask(true);
            if waiting.is_empty() || Instant::now() >= deadline {
                busy.extend(waiting.into_iter().map(|(partition, _)| partition));
                return busy;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn is_committed(&self, partition: u32, release: Release) -> bool {
        let Release::AfterCommit(sequence) = release else { return false };
        let state = self.cluster.catalog.snapshot();
        let partition = state.table(self.table).and_then(|table| table.stream().partition(partition));
        partition.is_none_or(|partition| partition.first_open().sequence > sequence)
    }

    /// The answers of the live consumers that are not done, with their partitions.
    fn ask(&self, hold: bool) -> Vec<(u32, Release)> {
        let state = self.cluster.catalog.snapshot();
        let (mut calls, mut answers) = (Vec::new(), Vec::new());
        // The leases of the others run out while a consumer is asked again.
        let deadline = Instant::now() + if hold { Duration::ZERO } else { LOAD_TIMEOUT };
        for (&partition, &sequence) in &self.sequences {
            let consumers = state.consumers(self.table, partition);
            let is_up = |id: &NodeId| state.topology().node(*id).is_some_and(|node| node.up);
            // One that counts as down may only be cut off, and go on merging rows for the brokers that reach it.
            if consumers.is_empty() || !consumers.iter().all(is_up) {
                answers.push((partition, Release::Unknown));
            }
            let request = ReleaseRequest::new(self.table, partition, sequence, hold);
            calls.extend(consumers.iter().copied().filter(is_up).map(|node| self.call(node, request, deadline)));
        }
        answers.extend(block_on(stream::iter(calls).buffer_unordered(CALLS_MAX).collect::<Vec<_>>()));
        answers
            .retain(|(_, release)| *release != Release::Done && !(self.ignore_loading && *release == Release::Unknown));
        answers
    }

    async fn call(&self, node: NodeId, request: ReleaseRequest, deadline: Instant) -> (u32, Release) {
        loop {
            let answer = self.cluster.link.call_json(node, &RELEASE, &request, CALL_TIMEOUT).await;
            let release = answer.unwrap_or(Release::Unknown);
            if release != Release::Unknown || Instant::now() >= deadline {
                return (request.partition, release);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
