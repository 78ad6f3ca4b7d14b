//! One version of a table's schema and config, parsed for the consumption of one partition.

use super::error::{Error, Result};
use super::upsert::KeyRules;
use cluster_catalog::{State, Table};
use cluster_ingest::table_settings::BuildSettings;
use cluster_types::stream_config::{StreamConfig, StreamSource};
use cluster_types::{Schema, TableConfig};
use segfmt::ColumnSpec;

const BATCH_MESSAGES: usize = 8192;
/// A partial update can be far smaller than the row that it becomes.
const PARTIAL_BATCH_MESSAGES: usize = 1024;

pub(super) struct Definition {
    pub schema_version: u64,
    pub config_version: u64,
    feature_level: u32,
    pub schema: Schema,
    pub config: TableConfig,
    pub stream: StreamConfig,
    pub columns: Vec<ColumnSpec>,
    pub keys: Option<KeyRules>,
    /// Replicas may then decode one message differently.
    pub reads_clock: bool,
}

impl Definition {
    pub fn of(state: &State, table: &Table, partition: u32) -> Result<Definition> {
        let stored = state.schema(&table.schema).ok_or(Error::Outdated("the schema was deleted"))?;
        let (schema, config) = (stored.schema().map_err(Clone::clone)?, table.config().map_err(Clone::clone)?);
        Ok(Definition {
            schema_version: stored.version,
            config_version: table.config_version,
            feature_level: state.feature_level(),
            stream: StreamConfig::of_partition(config, partition)?,
            columns: config.column_specs(schema)?,
            keys: KeyRules::of(config, schema, state.feature_level())?,
            reads_clock: cluster_ingest::messages::reads_clock(schema, config),
            schema: schema.clone(),
            config: config.clone(),
        })
    }

    /// Of the schema and of the table config.
    pub fn versions(&self) -> (u64, u64) {
        (self.schema_version, self.config_version)
    }

    /// The most messages that are consumed in one step.
    pub fn batch_messages(&self) -> usize {
        let upsert = self.keys.as_ref().and_then(|keys| keys.upsert.as_ref());
        if upsert.is_some_and(|upsert| upsert.partial) { PARTIAL_BATCH_MESSAGES } else { BATCH_MESSAGES }
    }

    pub fn is_current(&self, state: &State, table: &Table) -> bool {
        self.config_version == table.config_version
            && self.feature_level == state.feature_level()
            && state.schema(&table.schema).is_some_and(|schema| schema.version == self.schema_version)
    }

    /// Whether both turn the same messages into the same rows.
    pub fn gives_same_rows(&self, other: &Definition) -> bool {
        let (ours, theirs) = (&self.config, &other.config);
        let aggregations = |of: &TableConfig| of.ingestion_config.clone().unwrap_or_default().aggregation_configs;
        self.schema == other.schema
            && self.stream.format == other.stream.format
            && ours.transform_functions(&self.schema) == theirs.transform_functions(&self.schema)
            && self.conversion_settings() == other.conversion_settings()
            && aggregations(ours) == aggregations(theirs)
            && ours.filter_function() == theirs.filter_function()
            && ours.parsed_json_fields() == theirs.parsed_json_fields()
            && ours.complex_types() == theirs.complex_types()
            && self.keys.as_ref().map(KeyRules::merge_rules) == other.keys.as_ref().map(KeyRules::merge_rules)
    }

    /// What decides which values become null and which messages are bad.
    fn conversion_settings(&self) -> impl PartialEq + use<> {
        let build = BuildSettings::of(&self.config, &self.schema);
        let reads_headers = matches!(&self.stream.source, StreamSource::Kafka(kafka) if kafka.read_headers);
        let flags = [
            build.keeps_nulls,
            build.has_inferred_schema,
            build.checks_row_times,
            build.continues_on_error,
            reads_headers,
        ];
        let time_check = self.config.ingestion_config.as_ref().and_then(|of| of.segment_time_value_check);
        (flags, time_check, build.time_column.map(str::to_owned), self.config.dialect())
    }
}
