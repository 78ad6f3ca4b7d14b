//! What a plan changes, in the shape of Pinot's `RebalanceSummaryResult`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::Table;
use cluster_catalog::realtime::ordinal_partition;
use cluster_placement::Policy;
use cluster_placement::rebalance::{Item, Move};
use cluster_routing::partitions::PartitionStatus;
use cluster_types::{NodeId, TableType};
use serde_json::{Value, json};

use super::contents::{Contents, all_parts, server_name};
use super::progress::Counts;
use crate::jobs::Context;

const TOP_CONSUMING_SEGMENTS: usize = 10;
/// Pinot's name for servers that have none of the table's tags.
const OUTDATED_TAG: &str = "OUTDATED_SERVERS";

/// The segments of one server.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Traffic {
    before: u64,
    pub added: u64,
    pub removed: u64,
    pub added_bytes: u64,
    removed_bytes: u64,
}

impl Traffic {
    pub fn growth(&self) -> i64 {
        self.added_bytes as i64 - self.removed_bytes as i64
    }

    fn after(&self) -> u64 {
        self.before + self.added - self.removed
    }

    fn status(&self) -> &'static str {
        match (self.before, self.after()) {
            (0, _) => "ADDED",
            (_, 0) => "REMOVED",
            _ => "UNCHANGED",
        }
    }
}

pub(super) struct Summary<'a> {
    context: Context<'a>,
    pub table: &'a Table,
    pub moves: Vec<Move>,
    pub traffic: BTreeMap<NodeId, Traffic>,
}

impl<'a> Summary<'a> {
    pub fn new(context: Context<'a>, table: &'a Table, moves: Vec<Move>) -> Summary<'a> {
        let (contents, mut traffic) = (Contents::new(context, table, &moves), BTreeMap::<_, Traffic>::new());
        for id in all_parts(table).flat_map(|part| context.state.topology().replicas(table.incarnation, part.ordinal)) {
            traffic.entry(*id).or_default().before += 1;
        }
        for (step, part) in moves.iter().flat_map(|step| contents.of(step.item).into_iter().map(move |p| (step, p))) {
            for id in step.added() {
                let server = traffic.entry(id).or_default();
                (server.added, server.added_bytes) = (server.added + 1, server.added_bytes + part.bytes);
            }
            for id in step.removed() {
                let server = traffic.entry(id).or_default();
                (server.removed, server.removed_bytes) = (server.removed + 1, server.removed_bytes + part.bytes);
            }
        }
        Summary { context, table, moves, traffic }
    }

    fn sum(&self, count: fn(&Traffic) -> u64) -> u64 {
        self.traffic.values().map(count).sum()
    }

    pub fn counts(&self) -> Counts {
        Counts {
            additions: self.sum(|t| t.added),
            removals: self.sum(|t| t.removed),
            bytes: self.sum(|t| t.added_bytes),
        }
    }

    pub fn to_json(&self, offsets: &[(NodeId, PartitionStatus)]) -> Value {
        let (counts, segments) = (self.counts(), all_parts(self.table).count() as u64);
        let (before, after) = (self.sum(|t| t.before), self.sum(Traffic::after));
        let mut segment_info = json!({
            "totalSegmentsToBeMoved": counts.additions,
            "totalSegmentsToBeDeleted": counts.removals,
            "maxSegmentsAddedToASingleServer": self.traffic.values().map(|t| t.added).max().unwrap_or(0),
            "estimatedAverageSegmentSizeInBytes": self.table.bytes() / self.table.segment_count().max(1) as u64,
            "totalEstimatedDataToBeMovedInBytes": counts.bytes,
            "replicationFactor": change(before / segments.max(1), after / segments.max(1)),
            "numSegmentsInSingleReplica": change(segments, segments),
            "numSegmentsAcrossAllReplicas": change(before, after),
        });
        if self.table.table_type() == TableType::Realtime {
            segment_info["consumingSegmentToBeMovedSummary"] = self.consuming(offsets);
        }
        json!({"serverInfo": self.servers(), "segmentInfo": segment_info, "tagsInfo": self.tags()})
    }

    fn servers(&self) -> Value {
        let names = |wanted: fn(&Traffic) -> bool| -> BTreeSet<String> {
            self.traffic.iter().filter(|(_, t)| wanted(t)).map(|(id, _)| server_name(self.context, *id)).collect()
        };
        let changes = self.traffic.iter().map(|(id, traffic)| {
            let node = self.context.state.topology().node(*id);
            let change = json!({
                "serverStatus": traffic.status(),
                "totalSegmentsBeforeRebalance": traffic.before,
                "totalSegmentsAfterRebalance": traffic.after(),
                "segmentsAdded": traffic.added,
                "segmentsDeleted": traffic.removed,
                "segmentsUnchanged": traffic.before - traffic.removed,
                "tagList": node.iter().flat_map(|node| &node.tags).collect::<Vec<_>>(),
                "zone": node.map(|node| &node.zone),
                "bytesAdded": traffic.added_bytes,
                "bytesDeleted": traffic.removed_bytes,
            });
            (server_name(self.context, *id), change)
        });
        json!({
            "numServersGettingNewSegments": self.sum(|t| t.added.min(1)),
            "numServers": change(self.sum(|t| t.before.min(1)), self.sum(|t| t.after().min(1))),
            "serversAdded": names(|t| t.status() == "ADDED"),
            "serversRemoved": names(|t| t.status() == "REMOVED"),
            "serversUnchanged": names(|t| t.status() == "UNCHANGED"),
            "serversGettingNewSegments": names(|t| t.added > 0),
            "serverSegmentChangeInfo": changes.collect::<BTreeMap<_, _>>(),
        })
    }

    fn tags(&self) -> Value {
        let policy = Policy::of_table(self.table);
        let mut tags: BTreeMap<&str, Vec<&Traffic>> = policy.server_tags().map(|tag| (tag, Vec::new())).collect();
        for (id, traffic) in self.traffic.iter().filter(|(_, traffic)| traffic.after() > 0) {
            let has = |tag: &&str| self.context.state.topology().node(*id).is_some_and(|node| node.tags.contains(*tag));
            let own: BTreeSet<_> = policy.server_tags().filter(has).collect();
            for tag in own.iter().copied().chain(own.is_empty().then_some(OUTDATED_TAG)) {
                tags.entry(tag).or_default().push(traffic);
            }
        }
        let describe = |(tag, servers): (&str, Vec<&Traffic>)| {
            json!({
                "tagName": tag,
                "numSegmentsUnchanged": servers.iter().map(|t| t.before - t.removed).sum::<u64>(),
                "numSegmentsToDownload": servers.iter().map(|t| t.added).sum::<u64>(),
                "numServerParticipants": servers.len(),
            })
        };
        tags.into_iter().map(describe).collect()
    }

    /// As in Pinot, -1 stands for offsets that are not known.
    fn consuming(&self, offsets: &[(NodeId, PartitionStatus)]) -> Value {
        let (mut behind, mut ages, mut servers) = (Vec::new(), Vec::new(), BTreeMap::<_, Vec<Option<u64>>>::new());
        for step in self.moves.iter().filter(|step| step.added().next().is_some()) {
            let Item::Partition(slot) = step.item else { continue };
            let Some(partition) = self.table.stream().partition(slot.partition) else { continue };
            let own = offsets.iter().filter(|(_, s)| (s.table, s.partition) == (self.table.incarnation, partition.id));
            let end = own.map(|(_, status)| status.end_offset.unwrap_or(0).max(status.offset)).max();
            let to_read = end.map(|end| end.saturating_sub(partition.first_open().start.offset));
            let segment = &partition.consuming;
            behind.extend(to_read.map(|count| (&*segment.name, count)));
            ages.push((&*segment.name, (self.context.now_ms - segment.created_ms).max(0) as u64 / 60_000));
            step.added().for_each(|id| servers.entry(server_name(self.context, id)).or_default().push(to_read));
        }
        let per_server = servers.iter().map(|(name, counts)| {
            let total = counts.iter().copied().sum::<Option<u64>>().map_or(-1, |total| total as i64);
            (name, json!({"numConsumingSegmentsToBeAdded": counts.len(), "totalOffsetsToCatchUpAcrossAllConsumingSegments": total}))
        });
        json!({
            "numConsumingSegmentsToBeMoved": servers.values().map(Vec::len).sum::<usize>(),
            "numServersGettingConsumingSegmentsAdded": servers.len(),
            "consumingSegmentsToBeMovedWithMostOffsetsToCatchUp": top(behind),
            "consumingSegmentsToBeMovedWithOldestAgeInMinutes": top(ages),
            "serverConsumingSegmentSummary": per_server.collect::<Value>(),
        })
    }

    /// The ideal state after the rebalance.
    pub fn target_assignment(&self) -> Value {
        let (contents, mut targets) = (Contents::new(self.context, self.table, &self.moves), BTreeMap::new());
        for step in &self.moves {
            targets.extend(contents.of(step.item).iter().map(|part| (part.ordinal, step.to.as_slice())));
        }
        let segments = all_parts(self.table).map(|part| {
            let current = self.context.state.topology().replicas(self.table.incarnation, part.ordinal);
            let state = if ordinal_partition(part.ordinal).is_some() { "CONSUMING" } else { "ONLINE" };
            let servers = targets.get(&part.ordinal).copied().unwrap_or(current);
            (part.name, servers.iter().map(|id| (server_name(self.context, *id), state)).collect::<Value>())
        });
        segments.collect()
    }
}

fn change(before: u64, after: u64) -> Value {
    json!({"valueBeforeRebalance": before, "expectedValueAfterRebalance": after})
}

fn top(mut values: Vec<(&str, u64)>) -> Value {
    values.sort_by_key(|(_, value)| Reverse(*value));
    values.into_iter().take(TOP_CONSUMING_SEGMENTS).collect()
}
