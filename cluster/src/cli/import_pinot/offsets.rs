//! Chooses the real-time segments to copy and the offsets that follow them, so that each message counts once.

use super::segments::{Origin, SourceSegment, State};
use anyhow::{Context, Result, ensure};
use cluster_catalog::realtime::{NewPartition, Position, SegmentOffsets};
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct Handover {
    /// The segments to copy, as a checkpoint lists them.
    pub segments: BTreeMap<String, Option<SegmentOffsets>>,
    pub partitions: BTreeMap<u32, NewPartition>,
}

impl Handover {
    pub fn plan(listed: &[SourceSegment], has_primary_keys: bool) -> Result<Handover> {
        let (mut handover, mut consumed) = (Handover::default(), BTreeMap::new());
        for segment in listed {
            if let Origin::Stream { partition, sequence, start, state } = segment.origin {
                let earlier = consumed.insert((partition, sequence, segment.created_ms), (segment, start, state));
                ensure!(earlier.is_none(), "Pinot lists the sequence of `{}` twice", segment.name);
            } else if segment.rows > 0 {
                handover.segments.insert(segment.name.clone(), None);
            }
        }

        let mut stopped_partition = None;
        for ((id, sequence, _), (segment, start, state)) in consumed {
            if stopped_partition == Some(id) {
                continue;
            }
            let (next_sequence, offset) = match state {
                // If a later segment exists, this one has failed and Pinot has consumed its messages again.
                State::Consuming => (sequence, start),
                State::Committing => {
                    stopped_partition = Some(id);
                    (sequence, start)
                }
                State::Committed { end } => {
                    if segment.rows > 0 {
                        let offsets = SegmentOffsets { partition: id, sequence, start, end };
                        handover.segments.insert(segment.name.clone(), Some(offsets));
                    }
                    (sequence.saturating_add(1), end)
                }
            };
            let start = Position { offset, ..Position::default() };
            handover.partitions.insert(id, NewPartition { id, sequence: next_sequence, start });
        }
        ensure!(!handover.partitions.is_empty(), "Pinot has no segment with offsets; resume its consumption first");
        if has_primary_keys {
            handover.make_history(listed)?;
        }
        Ok(handover)
    }

    /// Pinot's files do not say which rows came out of order, so the key index must treat them as loaded history.
    /// The later segment wins a tie: in Pinot by sequence, or by creation time if one was uploaded.
    fn make_history(&mut self, listed: &[SourceSegment]) -> Result<()> {
        let (mut consumed, mut ordered) = (BTreeMap::new(), Vec::new());
        for segment in listed.iter().filter(|segment| self.segments.contains_key(&segment.name)) {
            match segment.origin {
                Origin::Stream { partition, sequence, .. } => drop(consumed.insert((partition, sequence), segment)),
                Origin::Uploaded { partition } => {
                    ordered.push((partition, segment.created_ms, u64::MAX, &segment.name))
                }
            }
        }
        let mut latest = (0, i64::MIN);
        for ((partition, sequence), segment) in consumed {
            // A compaction or a clock can put creation times out of order.
            latest = latest.max((partition, segment.created_ms));
            ordered.push((Some(partition), latest.1, sequence, &segment.name));
        }
        ordered.sort_unstable();

        for segments in ordered.chunk_by(|a, b| a.0 == b.0) {
            let (id, .., name) = segments[0];
            let next = id.and_then(|id| self.partitions.get_mut(&id));
            let next =
                next.with_context(|| format!("segment `{name}` belongs to no single partition of the stream"))?;
            next.sequence = next.sequence.max(segments.len() as u64);
            for (sequence, (.., name)) in (0..).zip(segments) {
                let offset = next.start.offset;
                let offsets = SegmentOffsets { partition: next.id, sequence, start: offset, end: offset };
                self.segments.insert(name.to_string(), Some(offsets));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::TableType;
    use serde_json::json;

    fn segment(name: &str, status: &str, start: u64, end: Option<u64>, created_ms: u64) -> SourceSegment {
        let metadata = json!({
            "segment.realtime.status": status,
            "segment.realtime.startOffset": start.to_string(),
            "segment.realtime.endOffset": end,
            "segment.total.docs": end.map_or(1, |end| end - start),
            "segment.crc": "1",
            "segment.creation.time": created_ms,
        });
        SourceSegment::parse(name, TableType::Realtime, &metadata).unwrap()
    }

    #[test]
    fn the_copied_segments_end_exactly_where_the_stream_continues() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..500 {
            let mut listed = Vec::new();
            for partition in 0..3 {
                let mut offset = 0;
                for sequence in 0..random.u64(1..12) {
                    let status = ["DONE", "DONE", "DONE", "UPLOADED", "IN_PROGRESS", "COMMITTING"][random.usize(..6)];
                    let end = (status != "IN_PROGRESS").then(|| offset + random.u64(..4));
                    listed.push(segment(
                        &format!("t__{partition}__{sequence}__0Z"),
                        status,
                        offset,
                        end,
                        random.u64(..9),
                    ));
                    offset = end.unwrap_or(offset);
                }
            }
            random.shuffle(&mut listed);

            let handover = Handover::plan(&listed, random.bool()).unwrap();
            assert_eq!(handover.partitions.len(), 3);
            for next in handover.partitions.values() {
                let copied =
                    listed.iter().filter_map(|segment| Some(((*handover.segments.get(&segment.name)?)?, segment)));
                let copied: BTreeMap<_, _> = copied
                    .filter(|(at, _)| at.partition == next.id)
                    .map(|(at, segment)| (at.sequence, segment))
                    .collect();
                let messages = copied.values().flat_map(|segment| match segment.origin {
                    Origin::Stream { start, state: State::Committed { end }, .. } => start..end,
                    _ => panic!("{segment:?} has no file"),
                });
                assert!(messages.eq(0..next.start.offset), "{listed:?}");
                assert!(copied.keys().all(|sequence| *sequence < next.sequence));
            }
        }
    }

    #[test]
    fn uploads_to_an_upsert_table_are_ordered_by_creation_time() {
        let mut listed = vec![
            segment("t__2__0__0Z", "DONE", 0, Some(5), 10),
            segment("compacted__t__2__0Z__0", "UPLOADED", 0, None, 10),
            segment("t__2__1__0Z", "DONE", 5, Some(9), 20),
        ];
        let handover = Handover::plan(&listed, true).unwrap();
        assert!(listed.iter().map(|segment| handover.segments[&segment.name].unwrap().sequence).eq(0..3));
        assert_eq!((handover.partitions[&2].sequence, handover.partitions[&2].start.offset), (3, 9));

        listed.push(segment("backfill", "UPLOADED", 0, None, 30));
        assert!(Handover::plan(&listed, true).is_err());
        assert_eq!(Handover::plan(&listed, false).unwrap().segments["backfill"], None);
    }
}
