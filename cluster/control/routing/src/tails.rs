//! Divides a real-time table into segments that are routed one by one and the tail of each stream partition.
//!
//! A tail is "everything from this sequence on". One consumer answers it from one snapshot, so a query sees each row once
//! however many seals and commits the broker has not heard of.

use crate::observed::{Observed, SegmentSet};
use crate::partitions::Freshness;
use cluster_catalog::realtime::{Partition, SEALED_MAX, partition_ordinal, partition_slot};
use cluster_catalog::topology::Target;
use cluster_catalog::{State, Table};
use cluster_types::{Generation, SegmentOrdinal};
use std::collections::BTreeMap;

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Tails {
    /// The first sequence of each partition's tail.
    pub from_sequence: BTreeMap<u32, u64>,
    /// The ordinals of those partitions and of all segments outside the tails.
    pub units: SegmentSet,
}

impl Tails {
    pub fn of(state: &State, table: &Table, observed: &Observed) -> Tails {
        let (stream, mut tails) = (table.stream(), Tails::default());
        // Only the consumers know which rows an upsert has replaced.
        let whole = is_upsert(state, table);
        for partition in stream.partitions() {
            if state.consumers(table.incarnation, partition.id).is_empty() && partition.consuming.sequence == 0 {
                continue;
            }
            let first = if whole { 0 } else { first_unsettled(state, table, partition, observed) };
            tails.from_sequence.insert(partition.id, first);
            tails.units.insert(partition_ordinal(partition.id), Generation(0));
        }
        for segment in table.segments() {
            let in_tail = stream.offsets(segment.ordinal).is_some_and(|offsets| {
                tails.from_sequence.get(&offsets.partition).is_some_and(|first| offsets.sequence >= *first)
            });
            if !in_tail && !whole {
                tails.units.insert(segment.ordinal, segment.generation);
            }
        }
        tails
    }
}

fn is_upsert(state: &State, table: &Table) -> bool {
    let schema = state.schema(&table.schema).and_then(|row| row.schema().ok());
    table.config().ok().zip(schema).is_some_and(|(config, schema)| !matches!(config.upsert(schema), Ok(None)))
}

/// Consumers serve a committed segment from memory until they have loaded its file, so it stays in the tail until then.
fn first_unsettled(state: &State, table: &Table, partition: &Partition, observed: &Observed) -> u64 {
    let (id, slot) = (table.incarnation, Target::Slot(partition_slot(partition.id)));
    let in_slot = |ordinal| state.topology().assignment(id).and_then(|placed| placed.target(ordinal)) == Some(&slot);
    let is_in_memory = |ordinal: SegmentOrdinal| {
        let generation = table.segment_by_ordinal(ordinal).map_or(Generation(0), |segment| segment.generation);
        state.consumers(id, partition.id).iter().filter_map(|node| observed.servers.get(node)).any(|report| {
            report.freshness(id, partition.id).is_some_and(|freshness| freshness < Freshness::Loading)
                && !report.has(id, ordinal, generation)
        })
    };
    let recent = table.stream().committed(partition.id).rev().take(SEALED_MAX);
    let unsettled = recent.take_while(|(ordinal, _)| in_slot(*ordinal)).filter(|(ordinal, _)| is_in_memory(*ordinal));
    unsettled.map(|(_, offsets)| offsets.sequence).min().unwrap_or(partition.first_open().sequence)
}
