//! The readers of schemas and table configs.

use super::{UnusedSetting, find};
use crate::retention::retention_ms;
use cluster_ingest::table_settings::{BuildSettings, PushSettings};
use cluster_types::table_config::FieldConfig;
use cluster_types::{Schema, TableConfig};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt::Debug;

const DOCUMENT: &str = "table config";
const INDEXES: &str = "fieldConfigList[].indexes.";

type Reader = Box<dyn Fn(&TableConfig, &Schema) -> String + Send + Sync>;

/// The functions that turn a table config into behaviour. The default has those of ingestion and the controller.
pub struct TableReaders(Vec<Reader>);

impl Default for TableReaders {
    fn default() -> TableReaders {
        TableReaders(Vec::new())
            .with(|config, _| (config.name(), config.schema_name()))
            .with(TableConfig::column_specs)
            .with(|config, schema| {
                schema.columns().iter().filter_map(|c| config.partitioner(&c.name)).collect::<Vec<_>>()
            })
            .with(|config, _| {
                (config.table_type == cluster_types::TableType::Realtime)
                    .then(|| cluster_types::StreamConfig::all(config))
            })
            .with(TableConfig::star_trees)
            .with(TableConfig::side_indexes)
            .with(TableConfig::upsert)
            .with(TableConfig::dedup)
            .with(|config, _| (config.dialect(), config.is_dim_table))
            .with(|config, _| {
                // An invalid value has no effect, so its error must not pass for one.
                let policy = cluster_placement::Policy::of(config);
                (
                    policy.pool_settings(),
                    policy.replication,
                    policy.server_tag,
                    policy.broker_tag,
                    policy.strategy,
                    policy.tiers,
                    policy.choices,
                )
            })
            .with(|config, _| crate::quota::storage_bytes(config).ok().flatten())
            .with(|config, schema| format!("{:?}", BuildSettings::of(config, schema)))
            .with(|config, _| PushSettings::of(config))
            .with(|config, _| (!PushSettings::of(config).is_refresh()).then(|| retention_ms(config)))
            .with(|config, _| config.segments_config.deleted_segments_retention_period.clone())
    }
}

impl TableReaders {
    /// Adds a reader. Its result must be deterministic and hold only what is acted on.
    pub fn with<T: Debug>(
        mut self,
        reader: impl Fn(&TableConfig, &Schema) -> T + Send + Sync + 'static,
    ) -> TableReaders {
        self.0.push(Box::new(move |config, schema| format!("{:?}", reader(config, schema))));
        self
    }

    /// The keys of a valid `config` that no reader acts on.
    pub fn unused(&self, config: &TableConfig, schema: &Schema) -> Vec<UnusedSetting> {
        let document = json!(config);
        let mut found = find(DOCUMENT, &document, |document| match TableConfig::deserialize(document) {
            Ok(config) => self.read(config, schema),
            Err(error) => error.to_string(),
        });
        if let Ok(name) = config.name() {
            let minimal = TableConfig::new(&name, config.table_type);
            // Gamay writes these values into the configs that it generates.
            let defaults = json!(minimal);
            found.retain(|setting| {
                let pointer = format!("/{}", setting.key.replace('.', "/"));
                defaults.pointer(&pointer).is_none_or(|default| document.pointer(&pointer) != Some(default))
            });
            found.retain(|setting| setting.key.strip_prefix(INDEXES).is_none_or(|rest| rest.contains('.')));
            found.extend(self.unbuilt_indexes(config, &minimal, schema));
        }
        if document["isMaterializedView"] == true
            && let Some(setting) = found.iter_mut().find(|setting| setting.key == "isMaterializedView")
        {
            setting.message.push_str(": materialized views are not supported, so nothing fills the table");
        }
        let mut plain_text = super::placeholders::read_as_plain_text(DOCUMENT, config, &document);
        plain_text.retain(|setting| found.iter().all(|unused| !setting.key.starts_with(&unused.key)));
        found.extend(plain_text);
        let problems = config.side_index_problems(schema);
        found.retain(|setting| problems.iter().all(|(key, _)| *key != setting.key));
        for (key, reason) in problems {
            found.push(UnusedSetting {
                message: format!("has no effect: {reason}"),
                ..UnusedSetting::new(DOCUMENT, key)
            });
        }
        for (path, hint) in config.unrecognized_properties() {
            let Some(hint) = hint else { continue };
            let prefix = format!("{}.", path[1..].replace('/', "."));
            for setting in found.iter_mut().filter(|setting| format!("{}.", setting.key).starts_with(&prefix)) {
                setting.message.push_str(&format!("; did you mean `{hint}`?"));
            }
        }
        found
    }

    fn read(&self, mut config: TableConfig, schema: &Schema) -> String {
        let mut rollup = None;
        if config.table_type == cluster_types::TableType::Realtime {
            rollup = cluster_ingest::Rollup::of(&config, schema);
            config = cluster_stream::aggregations_as_transforms(&config).unwrap_or(config);
        }
        // Only validated, and a validation error would pass for an effect.
        if let Some(ingestion) = &mut config.ingestion_config {
            ingestion.aggregation_configs.clear();
        }
        self.0.iter().map(|reader| reader(&config, schema)).chain([format!("{rollup:?}")]).collect()
    }

    /// Index types are values, not keys, so each is tried alone on a minimal config.
    fn unbuilt_indexes(&self, config: &TableConfig, minimal: &TableConfig, schema: &Schema) -> Vec<UnusedSetting> {
        let mut columns: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for field in &config.field_config_list {
            let named = field.indexes.iter().filter(|(_, options)| !options.is_null()).map(|(index, _)| index);
            for index in field.index_types.iter().chain(&field.index_type).chain(named) {
                columns.entry(index.to_ascii_lowercase()).or_default().push(&field.name);
            }
        }
        // The segment writer builds these without a request.
        columns.retain(|index, _| !matches!(index.as_str(), "forward" | "dictionary" | "null"));
        // These depend on their options, and `side_index_problems` reports them.
        columns.retain(|index, _| !segfmt::side_index::IndexKind::NAMES.contains(&index.as_str()));
        let requests = Value::Object(columns.keys().map(|index| (index.clone(), json!(false))).collect());
        let mut found = find(DOCUMENT, &requests, |requests| {
            let fields = columns.iter().filter(|(index, _)| requests[index] == true).map(|(index, names)| {
                FieldConfig { name: names[0].to_owned(), index_type: Some(index.clone()), ..FieldConfig::default() }
            });
            self.read(TableConfig { field_config_list: fields.collect(), ..minimal.clone() }, schema)
        });
        for setting in &mut found {
            let mut names = columns.remove(&setting.key).unwrap_or_default();
            names.dedup();
            setting.message.push_str(&format!(": no {} index is built on {}", setting.key, names.join(", ")));
            setting.key = format!("{INDEXES}{}", setting.key);
        }
        found
    }
}

/// The keys of a schema that do not change its columns.
pub fn of_schema(schema: &Schema) -> Vec<UnusedSetting> {
    let mut unused = find("schema", &json!(schema), |document| {
        let mut document = document.clone();
        // Only validated, and a validation error would pass for an effect.
        document["primaryKeyColumns"] = Value::Null;
        match Schema::deserialize(document) {
            Ok(s) => format!(
                "{:?}",
                (
                    s.name(),
                    s.columns(),
                    s.unsupported(),
                    s.columns().iter().map(|c| (s.logical_type(&c.name), s.is_date(&c.name))).collect::<Vec<_>>(),
                    s.column_based_null_handling(),
                    cluster_ingest::input_time_formats(&s)
                )
            ),
            Err(error) => error.to_string(),
        }
    });
    for setting in unused.iter_mut().filter(|setting| setting.key == "primaryKeyColumns") {
        setting.message.push_str(" except in a dimension table or a REALTIME table with upsertConfig or dedupConfig");
    }
    unused
}
