//! What batch ingestion reads from a table config, besides column encodings and indexes.

use cluster_types::{ComplexTypeConfig, Schema, TableConfig};

/// The key of `metadata.customConfigs` that is "true" if the table's schema was inferred. Nobody chose such a table's
/// types, so a later value that contradicts them is an error instead of a note.
pub const INFERRED_SCHEMA: &str = "inferredSchema";

pub(crate) fn has_inferred_schema(config: &TableConfig) -> bool {
    config.metadata.get("customConfigs").is_some_and(|custom| custom[INFERRED_SCHEMA] == "true")
}

/// The key under which [`BuildSettings::complex_types`] carries [`TableConfig::parsed_json_fields`].
pub(crate) const PARSED_FIELDS: &str = "parsedJsonFields";

/// How rows become segments.
#[derive(Debug)]
#[non_exhaustive]
pub struct BuildSettings<'a> {
    pub keeps_nulls: bool,
    pub has_inferred_schema: bool,
    pub checks_row_times: bool,
    pub checks_segment_times: bool,
    pub continues_on_error: bool,
    pub time_column: Option<&'a str>,
    pub sort_columns: &'a [String],
    pub transforms: Vec<(&'a str, &'a str)>,
    pub filter: Option<&'a str>,
    pub complex_types: Option<ComplexTypeConfig>,
}

impl<'a> BuildSettings<'a> {
    pub fn of(config: &'a TableConfig, schema: &'a Schema) -> BuildSettings<'a> {
        let (ingestion, indexing) = (config.ingestion_config.as_ref(), &config.table_index_config);
        let known_keys = |complex: &ComplexTypeConfig| {
            let parsed =
                config.parsed_json_fields().map(|fields| (PARSED_FIELDS.to_owned(), fields.into_iter().collect()));
            ComplexTypeConfig { other: parsed.into_iter().collect(), ..complex.clone() }
        };
        BuildSettings {
            keeps_nulls: schema.column_based_null_handling() || indexing.null_handling_enabled != Some(false),
            has_inferred_schema: has_inferred_schema(config),
            checks_row_times: ingestion.and_then(|i| i.row_time_value_check) == Some(true),
            checks_segment_times: ingestion.and_then(|i| i.segment_time_value_check) == Some(true),
            continues_on_error: config.continue_on_error(),
            time_column: config.segments_config.time_column_name.as_deref(),
            sort_columns: &indexing.sorted_column,
            transforms: config.transform_functions(schema),
            filter: config.filter_function(),
            complex_types: config.complex_types().map(known_keys),
        }
    }
}

/// How a batch job names and replaces segments. `None` stands for a missing or unknown value.
#[derive(Debug, Clone, Copy)]
pub struct PushSettings {
    refresh: Option<bool>,
    hourly: Option<bool>,
    replaces_all: bool,
}

impl PushSettings {
    pub fn of(config: &TableConfig) -> PushSettings {
        let batch = config.ingestion_config.as_ref().and_then(|i| i.other.get("batchIngestionConfig"));
        let choice = |key: &str, deprecated: &str, yes: &str, no: &str| {
            let value = batch.and_then(|batch| batch[key].as_str());
            let value = value.or_else(|| config.segments_config.other.get(deprecated)?.as_str())?.to_ascii_uppercase();
            (value == yes || value == no).then_some(value == yes)
        };
        let refresh = choice("segmentIngestionType", "segmentPushType", "REFRESH", "APPEND");
        let consistent = batch.map(|batch| &batch["consistentDataPush"]).is_some_and(|value| {
            *value == true || value.as_str().is_some_and(|text| text.eq_ignore_ascii_case("true"))
        });
        PushSettings {
            refresh,
            hourly: choice("segmentIngestionFrequency", "segmentPushFrequency", "HOURLY", "DAILY"),
            replaces_all: consistent && refresh == Some(true),
        }
    }

    /// The default is APPEND, as in Pinot.
    pub fn is_refresh(self) -> bool {
        self.refresh == Some(true)
    }

    pub fn is_hourly(self) -> bool {
        self.hourly == Some(true)
    }

    /// With `consistentDataPush`, a job atomically replaces all segments of a REFRESH table.
    pub fn replaces_all(self) -> bool {
        self.replaces_all
    }
}
