//! One server's consumer of the table's only partition.

use std::collections::BTreeSet;
use std::ops::Range;

use cluster_catalog::realtime::{Commit, OpenSegment, Partition, RealtimeChange, SEALED_MAX, Seal, file_key};
use cluster_catalog::{Body, State};
use cluster_routing::partitions::Freshness;
use cluster_server::replica::plan::ReplicaId;
use cluster_types::{Generation, NodeId, SegmentOrdinal, TableIncarnation};
use serde_json::json;

use super::Mistake;
use crate::world::World;

pub const TABLE: TableIncarnation = TableIncarnation(1);
pub const MESSAGES: u64 = 400;
const FLUSH_ROWS: u64 = 100;
const UPLOAD_TIMEOUT_MS: u64 = 3_000;

pub fn partition(state: &State) -> &Partition {
    state.table(TABLE).and_then(|table| table.stream().partition(0)).expect("every node has seen the table")
}

pub fn replica(ordinal: SegmentOrdinal) -> ReplicaId {
    (TABLE, ordinal, Generation(0))
}

/// What the consumers share besides the [`World`].
#[derive(Default)]
pub struct Environment {
    pub produced: u64,
    pub kafka_down_until: u64,
    pub deep_store_hangs: bool,
    pub full_disk: Option<NodeId>,
    /// As with a transform that reads the clock.
    pub builds_differ: bool,
    pub(super) mistake: Option<Mistake>,
    /// Durable builds by digest and holder. The deep store is `None`.
    pub builds: BTreeSet<(String, Option<NodeId>)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    Building,
    FileSynced,
    Renamed,
    Durable,
    Uploading,
    UploadEnded,
    Proposed,
}

pub struct Build {
    sequence: u64,
    pub stage: Stage,
    digest: String,
    uploaded: bool,
    started: u64,
    ticket: Option<u64>,
}

pub struct Consumer {
    id: NodeId,
    /// The offsets in memory.
    pub held: Range<u64>,
    pub seal_ticket: Option<u64>,
    pub build: Option<Build>,
}

impl Consumer {
    pub fn new(id: NodeId) -> Consumer {
        Consumer { id, held: 0..0, seal_ticket: None, build: None }
    }

    pub fn step(&mut self, world: &mut World, env: &mut Environment, state: &State) {
        let partition = partition(state);
        let committed = partition.first_open().start.offset;
        if self.held.end < committed {
            self.held = committed..committed;
        }
        for (ordinal, offsets) in state.table(TABLE).unwrap().stream().committed(0) {
            if offsets.start == self.held.start && world.open.contains(&(replica(ordinal), self.id)) {
                self.held.start = offsets.end;
            }
        }
        if env.kafka_down_until <= world.cluster.now {
            self.held.end = env.produced.min(self.held.end + world.cluster.rng.u64(1..40));
        }
        self.seal(world, partition);
        self.build.take_if(|build| build.sequence != partition.first_open().sequence);
        if let Some(segment) = partition.sealed.first().filter(|s| s.sealed.as_ref().unwrap().end <= self.held.end) {
            self.commit(world, env, state, segment);
        }
    }

    fn seal(&mut self, world: &mut World, partition: &Partition) {
        self.seal_ticket.take_if(|ticket| world.cluster.results.contains_key(ticket));
        let (sequence, start, end) = (partition.consuming.sequence, partition.consuming.start.offset, self.held.end);
        let rows = end.saturating_sub(start);
        let is_due = rows >= FLUSH_ROWS || rows > 0 && end == MESSAGES;
        if is_due && self.seal_ticket.is_none() && partition.sealed.len() < SEALED_MAX {
            let node = self.id;
            let seal = Seal {
                table: TABLE,
                partition: 0,
                sequence,
                node,
                start,
                end,
                leader_epoch: None,
                rows,
                skip_to: None,
            };
            self.seal_ticket = Some(world.cluster.submit(node, Some(Body::Realtime(RealtimeChange::Seal(seal)))));
        }
    }

    fn commit(&mut self, world: &mut World, env: &mut Environment, state: &State, segment: &OpenSegment) {
        let (node, sequence, now) = (self.id, segment.sequence, world.cluster.now);
        let Some(build) = &mut self.build else {
            let digest = format!("{sequence:04x}{:04x}", if env.builds_differ { node.0 } else { 0 });
            self.build =
                Some(Build { sequence, stage: Stage::Building, digest, uploaded: false, started: now, ticket: None });
            return;
        };
        let (sealed, can_write) = (segment.sealed.as_ref().unwrap(), env.full_disk != Some(node));
        build.stage = match build.stage {
            Stage::Building | Stage::FileSynced | Stage::Renamed if !can_write => Stage::Building,
            // A loser first has to cut its rows at the winner's offset.
            Stage::Building if sealed.node != node && now < build.started + 300 => Stage::Building,
            Stage::Building => Stage::FileSynced,
            Stage::FileSynced => Stage::Renamed,
            Stage::Renamed => {
                env.builds.insert((build.digest.clone(), Some(node)));
                Stage::Durable
            }
            Stage::Durable => Stage::Uploading,
            Stage::Uploading if world.deep_store.is_some() && world.deep_store_is_up() => {
                env.builds.insert((build.digest.clone(), None));
                build.uploaded = true;
                Stage::UploadEnded
            }
            Stage::Uploading if env.deep_store_hangs && now < build.started + UPLOAD_TIMEOUT_MS => Stage::Uploading,
            Stage::Uploading => Stage::UploadEnded,
            Stage::UploadEnded | Stage::Proposed => Stage::Proposed,
        };
        if build.stage < Stage::Proposed
            || build.ticket.is_some_and(|ticket| !world.cluster.results.contains_key(&ticket))
        {
            return;
        }
        let first_offer = sealed.offers.iter().find(|(holder, _)| world.cluster.reaches(node, *holder));
        if let Some((_, offer)) = first_offer.filter(|_| can_write && !build.uploaded) {
            build.digest.clone_from(&offer.digest);
            env.builds.insert((offer.digest.clone(), Some(node)));
        }
        let file = json!({"name": segment.name, "ordinal": segment.ordinal, "generation": 0, "rows": sealed.rows, "bytes": 1,
            "key": file_key(state.cluster(), TABLE, segment.ordinal, &build.digest), "digest": build.digest,
            "schema_version": 1, "index_version": 1});
        let uploaded = build.uploaded || env.mistake == Some(Mistake::IgnoreFailedUpload);
        let commit = Commit {
            table: TABLE,
            partition: 0,
            sequence,
            node,
            file: serde_json::from_value(file).unwrap(),
            uploaded,
        };
        build.ticket = Some(world.cluster.submit(node, Some(Body::Realtime(RealtimeChange::Commit(Box::new(commit))))));
    }

    /// The offsets of the segments from `from_sequence` on; `None` if this server lacks some.
    pub fn read(&self, world: &World, env: &Environment, state: &State, from_sequence: u64) -> Option<Vec<Range<u64>>> {
        let (partition, mut ranges) = (partition(state), Vec::new());
        if partition.consuming.sequence < from_sequence || self.held.end < partition.consuming.start.offset {
            return None;
        }
        for (ordinal, of) in state.table(TABLE)?.stream().committed(0).filter(|(_, of)| of.sequence >= from_sequence) {
            let present = of.start >= self.held.start || world.open.contains(&(replica(ordinal), self.id));
            ranges.push(present.then_some(of.start..of.end)?);
        }
        for segment in partition.open_segments().filter(|segment| segment.sequence >= from_sequence) {
            let sealed = segment.sealed.as_ref().filter(|_| env.mistake != Some(Mistake::KeepRowsPastTheSeal));
            ranges.push(segment.start.offset..sealed.map_or(self.held.end, |sealed| sealed.end));
        }
        Some(ranges)
    }

    pub fn freshness(&self, world: &World, env: &Environment, state: &State) -> Freshness {
        match self.read(world, env, state, 0) {
            None => Freshness::Loading,
            Some(_) if self.held.end + FLUSH_ROWS < env.produced => Freshness::Lagging,
            Some(_) => Freshness::Fresh,
        }
    }
}
