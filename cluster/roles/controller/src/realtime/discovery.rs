//! Finds the partitions of a table's streams and gives them servers.

use super::stream_rules::check_variables;
use crate::assign::{assign_table, is_stale};
use crate::tables::CheckedTable;
use crate::{Controller, Error, Result};
use cluster_catalog::command::CreateTable;
use cluster_catalog::realtime::{NewPartition, Position, RealtimeChange};
use cluster_catalog::{Body, Table};
use cluster_types::stream_config::{PARTITIONS_PER_STREAM, StartOffset, StreamConfig};
use cluster_types::{TableConfig, TableIncarnation, TableType};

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
        check_variables(&checked.config, None)?;
        let partitions = self.first_partitions(&checked.config, None)?;
        self.propose(Body::CreateTable(command))?;
        self.add_partitions(self.table_named(&checked.name.to_string(), None)?.incarnation, partitions)
    }

    /// Where a table without partitions starts: at `from`, or else where the config of each stream says. Blocks.
    pub(crate) fn first_partitions(
        &self,
        config: &TableConfig,
        from: Option<StartOffset>,
    ) -> Result<Vec<NewPartition>> {
        let mut partitions = Vec::new();
        for mut stream in StreamConfig::all(config)? {
            stream.start = from.unwrap_or(stream.start);
            partitions.extend(self.missing_partitions(None, &stream)?);
        }
        Ok(partitions)
    }

    /// Adds the partitions that the catalog lacks. A stream that cannot be read does not stop the others. Blocks.
    pub(crate) fn discover_partitions(&self, table: &Table) -> Result<()> {
        let mut outcome = Ok(());
        for stream in StreamConfig::all(table.config()?)? {
            let missing = self.missing_partitions(Some(table), &stream);
            outcome = outcome.and(missing.and_then(|missing| self.add_partitions(table.incarnation, missing)));
        }
        outcome
    }

    /// The partitions of one stream that `table` does not have yet, with their start offsets.
    fn missing_partitions(&self, table: Option<&Table>, config: &StreamConfig) -> Result<Vec<NewPartition>> {
        let known = table.iter().flat_map(|table| table.stream().partitions()).find(|known| config.reads(known.id));
        if config.is_embedded() {
            // Its log is created on a server of this partition, so it cannot be described yet.
            let only = NewPartition { id: 0, sequence: 0, start: Position::default() };
            return Ok(if known.is_none() { vec![only] } else { Vec::new() });
        }

        let stream = self.open_stream(table.map_or(TableIncarnation(0), |table| table.incarnation), config)?;
        let topic = stream.describe()?;
        let start = match known.map(|known| known.pending_reset.as_ref().unwrap_or(&known.consuming.start)) {
            // A recreated topic waits for the operator's offset reset.
            Some(position) if position.topic_id.as_ref() != Some(&topic.id) => return Ok(Vec::new()),
            Some(_) => StartOffset::Smallest,
            None => {
                check_partition_count(config, topic.partitions)?;
                config.start
            }
        };

        let is_known = |id: u32| table.is_some_and(|table| table.stream().partition(id).is_some());
        let ids = (0..topic.partitions).map(|own| config.first_partition.saturating_add(own));
        let new_partition = |id| {
            let offset = stream.offset(id, start)?;
            let start = Position { offset, topic_id: Some(topic.id.clone()), leader_epoch: None };
            Ok(NewPartition { id, sequence: 0, start })
        };
        let missing =
            ids.filter(|id| config.reads(*id) && !is_known(*id)).map(new_partition).collect::<Result<Vec<_>>>()?;
        if missing.is_empty() {
            check_partition_count(config, topic.partitions)?;
        }
        Ok(missing)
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

/// Fails unless a topic of `count` partitions has all that the config asks for, and the table can number them.
fn check_partition_count(config: &StreamConfig, count: u32) -> Result<()> {
    let problem = match &config.partition_ids {
        Some(ids) if ids.last().is_some_and(|last| *last >= count) => {
            "stream.kafka.partition.ids names others".to_owned()
        }
        None if count > PARTITIONS_PER_STREAM => format!("a table reads at most {PARTITIONS_PER_STREAM} of a topic"),
        _ => return Ok(()),
    };
    Err(Error::Invalid(format!("the topic has {count} partitions, numbered from 0, but {problem}")))
}
