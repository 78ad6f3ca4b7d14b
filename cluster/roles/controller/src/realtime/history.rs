//! Turns the segments that were pushed into an upsert table before its first start into the oldest ones of its partitions.
//!
//! They get a sequence and an empty range of offsets. Consumers then index them like any committed segment, so every
//! replica lets the same rows win.

use super::Checkpoint;
use super::rebuild::Part;
use crate::{Controller, Error, Result};
use cluster_catalog::realtime::{NewPartition, SegmentOffsets};
use cluster_catalog::{Segment, Table};
use cluster_ingest::rewrite::StoredSegment;
use cluster_types::feature_level;
use segfmt::ColumnSpec;
use segfmt::partitioner::Partitioner;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Whether a table without partitions has segments that a user has loaded, rather than those of a restore.
pub(super) fn has_history(table: &Table) -> bool {
    let consumed = format!("{}__", table.raw_name());
    super::rules::is_keyed(table)
        && table.segment_count() > 0
        && table.segments().all(|segment| !segment.name.starts_with(&consumed))
}

impl Controller {
    /// Adds the first partitions of a table that [`has_history`]. Blocks while it splits segments, and can be repeated.
    pub(super) fn start_after_history(&self, table: &Table, mut partitions: Vec<NewPartition>) -> Result<()> {
        self.state()
            .require_level(feature_level::UPSERT_HISTORY, "loading history into an upsert table")
            .map_err(cluster_catalog::Error::from)?;
        let partitioning = self.key_partitioning(table, partitions.len())?;
        let mut placed = Vec::new();
        for segment in table.segments() {
            match &partitioning {
                Some((key, partitioner)) => placed.extend(self.split(table, segment, key, partitioner)?),
                None => placed.push((segment.name.to_string(), partitions[0].id)),
            }
        }

        let mut segments = BTreeMap::new();
        for (name, id) in placed {
            let partition = partitions.iter_mut().find(|partition| partition.id == id).ok_or_else(|| {
                Error::Invalid(format!("segment `{name}` has keys of partition {id}, which the table does not consume"))
            })?;
            let offset = partition.start.offset;
            let offsets = SegmentOffsets { partition: id, sequence: partition.sequence, start: offset, end: offset };
            segments.insert(name, Some(offsets));
            partition.sequence += 1;
        }
        let table = self.table_named(&table.name, None)?;
        if table.segment_count() != segments.len() || table.staged().any(|(_, push)| !push.is_rewrite()) {
            return Err(Error::Busy(format!("`{}` is still being loaded; resume it when that has ended", table.name)));
        }
        self.restore_checkpoint(&table, Checkpoint { segments, partitions, ..Checkpoint::of(&table) })
    }

    /// The key column and the function by which the producer chooses a partition. `None` if there is only one.
    fn key_partitioning(&self, table: &Table, count: usize) -> Result<Option<(ColumnSpec, Partitioner)>> {
        let (config, schema) = (table.config()?, self.schema_of(table)?);
        let Some(upsert) = config.upsert(&schema)?.filter(|upsert| upsert.comparison_columns.len() <= 1) else {
            return Err(Error::Invalid(format!(
                "`{}` has loaded segments, which need upsert with one comparison column; delete them",
                table.name
            )));
        };
        if count == 1 {
            return Ok(None);
        }
        let columns = config.column_specs(&schema)?;
        let mut keys = upsert.key_columns.iter().map(|at| &columns[*at]);
        let found = keys.find_map(|key| Some((key.clone(), config.partitioner(&key.name)?)));
        found.filter(|(_, partitioner)| partitioner.partitions() as usize == count).map(Some).ok_or_else(|| {
            Error::Invalid(format!(
                "the loaded rows of `{}` must go to the partitions of their keys; set \
                 tableIndexConfig.segmentPartitionConfig for a primary key column, with the producer's function and \
                 numPartitions {count}",
                table.name
            ))
        })
    }

    /// Replaces a segment by one for each of its partitions, unless it has only one. Returns the names and partitions.
    fn split(
        &self,
        table: &Table,
        segment: &Arc<Segment>,
        key: &ColumnSpec,
        partitioner: &Partitioner,
    ) -> Result<Vec<(String, u32)>> {
        let recorded = segment.partition.as_ref().filter(|of| {
            of.column == key.name && of.function == partitioner.id() && of.partitions == partitioner.partitions()
        });
        if let Some(&[id]) = recorded.map(|of| &of.ids[..]) {
            return Ok(vec![(segment.name.to_string(), id)]);
        }
        let copy = self.local_copy(&segment.name, &segment.key, segment.bytes)?;
        let input = StoredSegment::open(&copy.path)?;
        let (mut parts, mut placed) = (Vec::new(), Vec::new());
        for (id, rows) in input.rows_by_partition(key, partitioner)? {
            let name = format!("{}_p{id}", segment.name);
            placed.push((name.clone(), id));
            parts.push(Part { name, rows });
        }
        self.rebuild(table, segment, &input, parts, None)?;
        Ok(placed)
    }
}
