//! Finds the partitions of a table's stream and gives them servers.

use crate::assign::{assign_table, is_stale};
use crate::tables::CheckedTable;
use crate::{Controller, Result};
use cluster_catalog::command::CreateTable;
use cluster_catalog::realtime::{NewPartition, Position, RealtimeChange};
use cluster_catalog::{Body, Table};
use cluster_stream::{Stream, Topic};
use cluster_types::stream_config::{StartOffset, StreamConfig};
use cluster_types::{TableIncarnation, TableType};

impl Controller {
    /// Like [`Controller::create_table`], but a real-time table does not contact its stream until it is resumed.
    pub fn create_paused(&self, table: &CheckedTable) -> Result<()> {
        if table.config.table_type == TableType::Offline {
            return self.create_table(table);
        }
        let (name, schema, document) = (table.name.to_string(), table.schema.clone(), table.config.to_json());
        self.change_stream(RealtimeChange::CreatePaused(CreateTable { name, schema, document }))
    }

    /// Reads the start offsets first, so that an unreadable stream creates no table and later messages are never missed.
    pub(crate) fn create_realtime(&self, checked: &CheckedTable, command: CreateTable) -> Result<()> {
        let config = StreamConfig::of(&checked.config)?;
        let partitions = first_partitions(&*self.open_stream(TableIncarnation(0), &config)?, &config)?;
        self.propose(Body::CreateTable(command))?;
        self.add_partitions(self.table_named(&checked.name.to_string(), None)?.incarnation, partitions)
    }

    /// Adds the partitions that the catalog lacks. Blocks.
    pub(crate) fn discover_partitions(&self, table: &Table, stream: &dyn Stream) -> Result<()> {
        let (config, known) = (StreamConfig::of(table.config()?)?, table.stream());
        let Some(first) = known.partitions().next() else {
            return self.add_partitions(table.incarnation, first_partitions(stream, &config)?);
        };
        if config.is_embedded() {
            return Ok(());
        }
        let topic = stream.describe()?;
        // A recreated topic waits for the operator's offset reset.
        if first.pending_reset.as_ref().unwrap_or(&first.consuming.start).topic_id.as_ref() != Some(&topic.id) {
            return Ok(());
        }
        let added = (0..topic.partitions).filter(|id| known.partition(*id).is_none());
        let added = added.map(|id| new_partition(stream, &topic, id, StartOffset::Smallest));
        self.add_partitions(table.incarnation, added.collect::<Result<_>>()?)
    }

    pub(crate) fn add_partitions(&self, table: TableIncarnation, partitions: Vec<NewPartition>) -> Result<()> {
        if partitions.is_empty() {
            return Ok(());
        }
        match self.change_stream(RealtimeChange::AddPartitions { table, partitions }) {
            // The periodic discovery was faster.
            Err(error) if is_stale(&error) => self.catalog.barrier()?,
            result => result?,
        }
        if let Err(error) = assign_table(&*self.catalog, table) {
            tracing::warn!(%error, "new stream partitions wait for a server");
        }
        if let Some(cluster) = self.distribution() {
            cluster.await_consumers(table);
        }
        self.server().follow(&self.state());
        Ok(())
    }
}

/// Where a table without partitions starts.
pub(crate) fn first_partitions(stream: &dyn Stream, config: &StreamConfig) -> Result<Vec<NewPartition>> {
    if config.is_embedded() {
        // Its log is created on a server of this partition, so it cannot be described yet.
        return Ok(vec![NewPartition { id: 0, sequence: 0, start: Position::default() }]);
    }
    let topic = stream.describe()?;
    (0..topic.partitions).map(|id| new_partition(stream, &topic, id, config.start)).collect()
}

fn new_partition(stream: &dyn Stream, topic: &Topic, id: u32, at: StartOffset) -> Result<NewPartition> {
    let start = Position { offset: stream.offset(id, at)?, topic_id: Some(topic.id.clone()), leader_epoch: None };
    Ok(NewPartition { id, sequence: 0, start })
}
