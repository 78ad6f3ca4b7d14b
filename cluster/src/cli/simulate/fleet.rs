//! A real catalog with simulated servers, which download at a fixed rate, in virtual time.

use anyhow::Result;
use cluster_catalog::jobs::{Op, Transaction};
use cluster_catalog::realtime::{ordinal_partition, partition_ordinal};
use cluster_catalog::topology::{Assign, NodeSpec, TopologyChange};
use cluster_catalog::{Body, Command, State, Table};
use cluster_controller::jobs::Context;
use cluster_routing::observed::Observed;
use cluster_routing::partitions::Freshness;
use cluster_types::{
    ClusterId, Generation, NodeAddress, NodeId, NodeRole, OperationId, Roles, SegmentOrdinal, TableIncarnation,
};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::Ipv4Addr;
use std::sync::Arc;

pub(super) struct Fleet {
    pub state: State,
    pub observed: Observed,
    pub now_ms: i64,
    /// Replicas that servers have downloaded.
    pub copies: u64,
    /// Changes that left a segment with fewer serving replicas than it had and than it is assigned.
    pub unsafe_releases: u64,
    /// With the bytes that are left.
    downloads: BTreeMap<NodeId, VecDeque<(TableIncarnation, SegmentOrdinal, u64)>>,
}

fn ordinals(table: &Table) -> impl Iterator<Item = SegmentOrdinal> {
    table.segments().map(|segment| segment.ordinal).chain(table.stream().partitions().map(|p| partition_ordinal(p.id)))
}

impl Fleet {
    pub fn new() -> Fleet {
        let (observed, downloads) = Default::default();
        Fleet { state: State::new(ClusterId([1; 16])), observed, now_ms: 0, copies: 0, unsafe_releases: 0, downloads }
    }

    pub fn context(&self) -> Context<'_> {
        Context::new(&self.state, &self.observed, self.now_ms)
    }

    pub fn apply(&mut self, body: Body) -> Result<()> {
        let index = self.state.applied_index() + 1;
        let command = Command::new(OperationId { session: 1, sequence: index }, body);
        // Enforces the size limit of a log entry.
        command.encode(self.now_ms)?;
        self.state.apply(index, self.now_ms, &command)?;
        Ok(())
    }

    pub fn change(&mut self, change: TopologyChange) -> Result<()> {
        self.apply(Body::Topology(change))
    }

    pub fn add_node(&mut self, roles: Roles, zone: &str, initial_tags: BTreeSet<String>) -> Result<NodeId> {
        let number = self.state.applied_index();
        // As long as the random ids of real nodes.
        let id = NodeId(1 << 63 | number);
        let address =
            NodeAddress { ip: Ipv4Addr::from(10 << 24 | number as u32).into(), query: 1, control: 2, bulk: 3 };
        self.change(TopologyChange::RegisterNode(NodeSpec {
            initial_tags,
            ..NodeSpec::new(id, roles, zone, address)
        }))?;
        Ok(id)
    }

    /// Lets every server that is up report all its segments as loaded.
    pub fn start_servers(&mut self) {
        let state = self.state.clone();
        let up = state.topology().nodes_with(NodeRole::Server).filter(|node| node.up);
        self.observed.servers = up.map(|node| (node.id, Arc::default())).collect();
        for (table, ordinal) in state.tables().flat_map(|t| ordinals(t).map(|ordinal| (t.incarnation, ordinal))) {
            state.topology().replicas(table, ordinal).iter().for_each(|id| self.set_loaded(*id, table, ordinal, true));
        }
    }

    /// Applies a job's changes, and lets the servers follow them.
    pub fn commit(&mut self, changes: Transaction) -> Result<()> {
        let (before, mut touched) = (self.state.clone(), BTreeSet::new());
        for op in &changes.ops {
            if let Op::Command(body) = op
                && let Body::Topology(TopologyChange::Assign(Assign { table, slots, segments, .. })) = &**body
            {
                let all = before.table(*table).filter(|_| !slots.is_empty()).into_iter().flat_map(|t| ordinals(t));
                touched.extend(all.chain(segments.iter().map(|row| row.0)).map(|ordinal| (*table, ordinal)));
            }
        }
        self.apply(Body::Transaction(changes))?;
        touched.into_iter().for_each(|(table, ordinal)| self.follow(&before, table, ordinal));
        Ok(())
    }

    fn follow(&mut self, before: &State, table: TableIncarnation, ordinal: SegmentOrdinal) {
        let (old, new) =
            (before.topology().replicas(table, ordinal), self.state.topology().replicas(table, ordinal).to_vec());
        let serving =
            |ids: &[NodeId]| ids.iter().filter(|id| self.observed.has(**id, table, ordinal, Generation(0))).count();
        self.unsafe_releases += u64::from(serving(&new) < serving(old).min(new.len()));
        let bytes = before.table(table).and_then(|t| t.segment_by_ordinal(ordinal)).map_or(0, |segment| segment.bytes);
        for id in new.iter().filter(|id| !old.contains(id)) {
            self.downloads.entry(*id).or_default().push_back((table, ordinal, bytes));
        }
        old.iter().filter(|id| !new.contains(id)).for_each(|id| self.set_loaded(*id, table, ordinal, false));
    }

    pub fn advance(&mut self, ms: u64, bytes_per_second: u64) {
        self.now_ms += ms as i64;
        let mut finished = Vec::new();
        for (id, queue) in self.downloads.iter_mut().filter(|(id, _)| self.observed.servers.contains_key(id)) {
            let mut budget = ms.saturating_mul(bytes_per_second) / 1000;
            while let Some((table, ordinal, left)) = queue.pop_front() {
                if left > budget {
                    queue.push_front((table, ordinal, left - budget));
                    break;
                }
                budget -= left;
                finished.push((*id, table, ordinal));
            }
        }
        self.copies += finished.len() as u64;
        finished.into_iter().for_each(|(id, table, ordinal)| self.set_loaded(id, table, ordinal, true));
    }

    /// The bytes that the least busy of the downloading servers has left.
    pub fn shortest_queue_bytes(&self) -> u64 {
        let queues = self.downloads.values().filter(|queue| !queue.is_empty());
        queues.map(|queue| queue.iter().map(|(.., left)| left).sum()).min().unwrap_or(0)
    }

    fn set_loaded(&mut self, id: NodeId, table: TableIncarnation, ordinal: SegmentOrdinal, loaded: bool) {
        let Some(report) = self.observed.servers.get_mut(&id) else { return };
        let report = Arc::make_mut(report).tables.entry(table).or_default();
        match (ordinal_partition(ordinal), loaded) {
            (Some(partition), true) => report.partitions.extend([(partition, Freshness::Fresh)]),
            (Some(partition), false) => report.partitions.retain(|other, _| *other != partition),
            (None, true) => report.loaded.insert(ordinal, Generation(0)),
            (None, false) => report.loaded.remove(ordinal, Generation(0)),
        }
    }
}
