//! Takes one snapshot of exactly the rows that a scan names. An error says what this server lacks.

use super::tickets::Splits;
use crate::distributed::table::{RoutedTable, subset};
use cluster_catalog::realtime::{OpenSegment, partition_ordinal};
use cluster_catalog::{State, Table};
use cluster_leaf::protocol::{MinOffsets, PartitionOffsets, PartitionRead};
use cluster_routing::observed::SegmentSet;
use shard::SegmentHandle;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A consuming segment has one handle for each chunk.
pub(super) type Handles = Vec<Arc<SegmentHandle>>;

pub(super) fn by_ticket(
    state: &State,
    routed: &RoutedTable,
    Splits { ticket, units }: &Splits,
    skip_upsert: bool,
) -> Result<Handles, String> {
    let table = &routed.table;
    let segments = subset(&ticket.segments, |ordinal, _| units.contains(&ordinal));
    let tails: Vec<_> =
        ticket.tails.iter().filter(|(read, _)| units.contains(&partition_ordinal(read.partition))).collect();
    if ticket.table != table.incarnation || segments.len() as usize + tails.len() != units.len() {
        return Err("the route has no such segment of this table".to_owned());
    }
    if state.last_delete(ticket.table) < ticket.last_delete {
        return Err("this server has not applied the latest DELETE".to_owned());
    }
    let is_current = |(ordinal, at)| table.segment_by_ordinal(ordinal).is_some_and(|of| of.generation == at);
    let exists = |name: &String| table.segment(name).is_some() || open_segment(table, name).is_some();
    if !segments.iter().all(is_current) || !tails.iter().flat_map(|(_, names)| names).all(exists) {
        return Err("a segment was replaced, moved or deleted".to_owned());
    }
    let reads: Vec<_> = tails.iter().map(|(read, _)| *read).collect();
    Ok(pin(routed, &segments, &reads, skip_upsert, ticket.min_offsets.clone())?.0)
}

pub(super) fn by_name(routed: &RoutedTable, names: &[String], skip_upsert: bool) -> Result<Handles, String> {
    let table = &routed.table;
    let (mut files, mut wanted, mut with_rows) = (SegmentSet::default(), BTreeSet::new(), BTreeSet::new());
    // By partition, the sequence that its consumer must have reached. Before that, a sealed segment may have other rows.
    let mut sequences = BTreeMap::<u32, u64>::new();
    for name in names {
        let missing = || format!("segment `{name}` is not on this server");
        let (ordinal, rows, in_tail) = match table.segment(name) {
            Some(of) if routed.tails.as_ref().is_none_or(|tails| tails.units.contains(of.ordinal, of.generation)) => {
                files.insert(of.ordinal, of.generation);
                (of.ordinal, of.rows, None)
            }
            Some(of) => {
                let offsets = table.stream().offsets(of.ordinal).ok_or_else(missing)?;
                (of.ordinal, of.rows, Some((offsets.partition, offsets.sequence + 1)))
            }
            None => {
                let (partition, open) = open_segment(table, name).ok_or_else(missing)?;
                let rows = open.sealed.as_ref().map(|sealed| sealed.rows);
                (open.ordinal, rows.unwrap_or(0), Some((partition, open.sequence + u64::from(rows.is_some()))))
            }
        };
        wanted.insert(ordinal.0);
        with_rows.extend((rows > 0).then_some(ordinal.0));
        if let Some((partition, sequence)) = in_tail {
            let needed = sequences.entry(partition).or_default();
            *needed = sequence.max(*needed);
        }
    }
    let read = |partition: &u32| {
        Some(PartitionRead {
            partition: *partition,
            from_sequence: *routed.tails.as_ref()?.from_sequence.get(partition)?,
        })
    };
    let reads: Vec<_> = sequences.keys().map(read).collect::<Option<_>>().ok_or("a partition has no consumer")?;
    let (mut handles, offsets) = pin(routed, &files, &reads, skip_upsert, routed.history.offsets.of(&reads))?;
    handles.retain(|handle| wanted.contains(&handle.key().ordinal));
    let found: BTreeSet<u32> = handles.iter().map(|handle| handle.key().ordinal).collect();
    if !with_rows.is_subset(&found) || offsets.iter().any(|(partition, at)| at.sequence < sequences[partition]) {
        return Err("this replica lacks rows of a segment".to_owned());
    }
    Ok(handles)
}

fn pin(
    routed: &RoutedTable,
    files: &SegmentSet,
    reads: &[PartitionRead],
    skip_upsert: bool,
    min_offsets: PartitionOffsets,
) -> Result<(Handles, PartitionOffsets), String> {
    let source = routed.cluster.stream_source.get().ok_or("this node is not a server")?;
    let pinned =
        source.pin_parts(&routed.table, files, reads, skip_upsert, false, &MinOffsets::new(min_offsets, false));
    let (parts, _, offsets) = pinned.ok_or("a segment is not on this server, or its replica is behind")?;
    Ok((parts.iter().flat_map(|part| &part.segments).cloned().collect(), offsets))
}

/// With its partition.
fn open_segment<'a>(table: &'a Table, name: &str) -> Option<(u32, &'a OpenSegment)> {
    let mut partitions = table.stream().partitions();
    partitions.find_map(|partition| Some((partition.id, partition.open_segments().find(|open| open.name == name)?)))
}
