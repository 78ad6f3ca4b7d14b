//! Pinot's `upsertConfig` and `dedupConfig`, checked against a schema. Columns are positions in that schema.

use std::collections::BTreeMap;

use segfmt::DataType;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer};

use crate::{Error, FieldSpec, Result, Schema, TableConfig, TableType, lenient};

const UPSERT: &str = "upsertConfig";
const DEDUP: &str = "dedupConfig";
const COMPARISON_COLUMNS_MAX: usize = 16;

/// How a partial update combines a column's previous and new value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum MergeStrategy {
    Append,
    Ignore,
    Increment,
    Max,
    Min,
    Overwrite,
    /// Takes the new value even if it is null.
    ForceOverwrite,
    Union,
}

#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct UpsertConfig {
    pub key_columns: Vec<usize>,
    /// Empty if the table has no time column either: then the later offset wins.
    pub comparison_columns: Vec<usize>,
    pub partial: bool,
    /// One per column of the schema.
    pub strategies: Vec<MergeStrategy>,
    pub delete_column: Option<usize>,
    pub drop_out_of_order: bool,
    pub out_of_order_column: Option<usize>,
    /// In the unit of the comparison column, as is `deleted_keys_ttl`.
    pub metadata_ttl: Option<f64>,
    pub deleted_keys_ttl: Option<f64>,
    pub snapshots: bool,
}

impl UpsertConfig {
    /// Whether any key expires, be it only a deleted one.
    pub fn has_ttl(&self) -> bool {
        self.metadata_ttl.or(self.deleted_keys_ttl).is_some()
    }
}

#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct DedupConfig {
    pub key_columns: Vec<usize>,
    /// The time column, and how long a key is remembered in that column's unit.
    pub ttl: Option<(usize, f64)>,
}

#[derive(PartialEq, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum Mode {
    Full,
    Partial,
    None,
}

#[derive(Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum Enablement {
    Enable,
    Disable,
    Default,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct UpsertJson {
    mode: Option<Mode>,
    #[serde(deserialize_with = "lenient::texts")]
    comparison_columns: Vec<String>,
    comparison_column: Option<String>,
    #[serde(deserialize_with = "lenient::or_default")]
    partial_upsert_strategies: BTreeMap<String, MergeStrategy>,
    default_partial_upsert_strategy: Option<MergeStrategy>,
    partial_upsert_merger_class: Option<String>,
    delete_record_column: Option<String>,
    #[serde(deserialize_with = "lenient::boolean")]
    drop_out_of_order_record: bool,
    out_of_order_record_column: Option<String>,
    #[serde(rename = "metadataTTL", deserialize_with = "ttl")]
    metadata_ttl: Option<f64>,
    #[serde(rename = "deletedKeysTTL", deserialize_with = "ttl")]
    deleted_keys_ttl: Option<f64>,
    snapshot: Option<Enablement>,
    #[serde(deserialize_with = "lenient::optional_boolean")]
    enable_snapshot: Option<bool>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct DedupJson {
    #[serde(deserialize_with = "lenient::optional_boolean")]
    dedup_enabled: Option<bool>,
    #[serde(rename = "metadataTTL", deserialize_with = "ttl")]
    metadata_ttl: Option<f64>,
    dedup_time_column: Option<String>,
}

impl TableConfig {
    /// Whether this is a REALTIME table with upsert or dedup.
    pub fn has_primary_key_index(&self) -> bool {
        matches!(self.upsert_json(), Ok(Some(_))) || matches!(self.dedup_json(), Ok(Some(_)))
    }

    pub fn upsert(&self, schema: &Schema) -> Result<Option<UpsertConfig>> {
        let Some(json) = self.upsert_json()? else { return Ok(None) };
        if self.dedup_json()?.is_some() {
            return Err(Error::invalid(UPSERT, "a table cannot have both upsert and dedup; remove one"));
        }
        let key = "upsertConfig.comparisonColumns";
        let mut names: Vec<&String> = json.comparison_columns.iter().collect();
        if names.is_empty() {
            names.extend(json.comparison_column.as_ref().or(self.segments_config.time_column_name.as_ref()));
        }
        if names.len() > COMPARISON_COLUMNS_MAX {
            return Err(Error::invalid(key, format!("name at most {COMPARISON_COLUMNS_MAX} columns")));
        }
        let delete_column = json.delete_record_column.as_ref().map(|name| {
            column(schema, "upsertConfig.deleteRecordColumn", name, "a single BOOLEAN, STRING or number", can_delete)
        });
        let out_of_order_column = json.out_of_order_record_column.as_ref().map(|name| {
            let is_flag = |field: &FieldSpec| !field.multi_value && field.data_type == DataType::Boolean;
            column(schema, "upsertConfig.outOfOrderRecordColumn", name, "a single BOOLEAN", is_flag)
        });
        let mut config = UpsertConfig {
            key_columns: key_columns(schema, UPSERT)?,
            comparison_columns: names.iter().map(|name| single_column(schema, key, name)).collect::<Result<_>>()?,
            partial: json.mode == Some(Mode::Partial),
            strategies: Vec::new(),
            delete_column: delete_column.transpose()?,
            drop_out_of_order: json.drop_out_of_order_record,
            out_of_order_column: out_of_order_column.transpose()?,
            metadata_ttl: json.metadata_ttl.filter(|ttl| *ttl > 0.0),
            deleted_keys_ttl: json.deleted_keys_ttl.filter(|ttl| *ttl > 0.0),
            snapshots: match json.snapshot {
                Some(Enablement::Enable) => true,
                Some(Enablement::Disable) => false,
                Some(Enablement::Default) | None => json.enable_snapshot != Some(false),
            },
        };
        config.strategies = strategies(&json, &config, schema)?;
        let can_expire = matches!(config.comparison_columns[..], [column] if is_number(&schema.columns()[column]));
        let problem = if config.metadata_ttl.or(config.deleted_keys_ttl).is_some() && !can_expire {
            "metadataTTL and deletedKeysTTL need exactly one comparison column, a number or a TIMESTAMP"
        } else if config.deleted_keys_ttl.is_some() && config.delete_column.is_none() {
            "deletedKeysTTL needs a deleteRecordColumn"
        } else if config.drop_out_of_order && config.out_of_order_column.is_some() {
            "set either dropOutOfOrderRecord or outOfOrderRecordColumn"
        } else if config.delete_column.is_some() && config.delete_column == config.out_of_order_column {
            "deleteRecordColumn and outOfOrderRecordColumn must be different columns"
        } else if json.partial_upsert_merger_class.is_some_and(|class| !class.is_empty()) {
            "partialUpsertMergerClass names Java code, which Gamay cannot run; use partialUpsertStrategies"
        } else if config.partial
            && !schema.column_based_null_handling()
            && self.table_index_config.null_handling_enabled == Some(false)
        {
            "a partial upsert must recognise missing values; set tableIndexConfig.nullHandlingEnabled to true"
        } else {
            return Ok(Some(config));
        };
        Err(Error::invalid(UPSERT, problem))
    }

    pub fn dedup(&self, schema: &Schema) -> Result<Option<DedupConfig>> {
        let Some(json) = self.dedup_json()? else { return Ok(None) };
        let with_column = |ttl| {
            let key = "dedupConfig.dedupTimeColumn";
            let name = json.dedup_time_column.as_ref().or(self.segments_config.time_column_name.as_ref());
            let name = name.ok_or_else(|| Error::invalid(key, "metadataTTL needs a time column; name one"))?;
            Ok((column(schema, key, name, "a number or a TIMESTAMP", is_number)?, ttl))
        };
        let ttl: Result<_> = json.metadata_ttl.filter(|ttl| *ttl > 0.0).map(with_column).transpose();
        Ok(Some(DedupConfig { key_columns: key_columns(schema, DEDUP)?, ttl: ttl? }))
    }

    fn upsert_json(&self) -> Result<Option<UpsertJson>> {
        Ok(self.realtime_section::<UpsertJson>(UPSERT)?.filter(|json| json.mode != Some(Mode::None)))
    }

    fn dedup_json(&self) -> Result<Option<DedupJson>> {
        Ok(self.realtime_section::<DedupJson>(DEDUP)?.filter(|json| json.dedup_enabled != Some(false)))
    }

    fn realtime_section<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>> {
        let Some(value) = self.other.get(key).filter(|_| self.table_type == TableType::Realtime) else {
            return Ok(None);
        };
        serde_path_to_error::deserialize(value).map_err(|error| Error::invalid(key, error.to_string()))
    }
}

fn ttl<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<f64>, D::Error> {
    let advice =
        "give a number in the unit of the column that it counts in, such as 86400000 for a day of milliseconds";
    lenient::optional_number(deserializer).map_err(|error| D::Error::custom(format!("{error}; {advice}")))
}

fn strategies(json: &UpsertJson, config: &UpsertConfig, schema: &Schema) -> Result<Vec<MergeStrategy>> {
    let key = "upsertConfig.partialUpsertStrategies";
    for name in json.partial_upsert_strategies.keys().filter(|_| config.partial) {
        if config.key_columns.contains(&column(schema, key, name, "a column", |_| true)?) {
            return Err(Error::invalid(key, format!("`{name}` is part of the primary key and cannot be merged")));
        }
    }
    let of_column = |(at, field): (usize, &FieldSpec)| {
        if config.comparison_columns.contains(&at) {
            // A row sets one of several comparison columns and inherits the others.
            let inherits = config.comparison_columns.len() > 1;
            return Ok(if inherits { MergeStrategy::Overwrite } else { MergeStrategy::ForceOverwrite });
        }
        let is_flag = [config.delete_column, config.out_of_order_column].contains(&Some(at));
        if !config.partial || is_flag || config.key_columns.contains(&at) {
            return Ok(MergeStrategy::ForceOverwrite);
        }
        let named = json.partial_upsert_strategies.get(&field.name).copied();
        let strategy = named.or(json.default_partial_upsert_strategy).unwrap_or(MergeStrategy::Overwrite);
        let is_decimal = field.data_type == DataType::BigDecimal && !field.multi_value;
        let need = match strategy {
            MergeStrategy::Increment if !is_number(field) && !is_decimal => "INCREMENT needs a number",
            MergeStrategy::Append | MergeStrategy::Union if !field.multi_value => {
                "APPEND and UNION need a multi-value column"
            }
            MergeStrategy::Max | MergeStrategy::Min if field.multi_value => "MAX and MIN need a single-value column",
            _ => return Ok(strategy),
        };
        Err(Error::invalid(key, format!("{need}; choose another strategy for `{}`", field.name)))
    };
    schema.columns().iter().enumerate().map(of_column).collect()
}

fn key_columns(schema: &Schema, section: &str) -> Result<Vec<usize>> {
    if schema.primary_key_columns().is_empty() {
        return Err(Error::invalid(section, format!("add primaryKeyColumns to schema `{}`", schema.name())));
    }
    schema.primary_key_columns().iter().map(|name| single_column(schema, "primaryKeyColumns", name)).collect()
}

fn single_column(schema: &Schema, key: &str, name: &str) -> Result<usize> {
    column(schema, key, name, "a single-value column", |field| !field.multi_value)
}

fn column(schema: &Schema, key: &str, name: &str, kind: &str, fits: impl Fn(&FieldSpec) -> bool) -> Result<usize> {
    let field = schema.require(key, name)?;
    schema.position(name).filter(|_| fits(field)).ok_or_else(|| Error::invalid(key, format!("`{name}` must be {kind}")))
}

fn can_delete(field: &FieldSpec) -> bool {
    use DataType::{BigDecimal, Boolean, Double, Float, Int, Long, String};
    !field.multi_value && matches!(field.data_type, Boolean | String | Int | Long | Float | Double | BigDecimal)
}

fn is_number(field: &FieldSpec) -> bool {
    use DataType::{Double, Float, Int, Long, Timestamp};
    !field.multi_value && matches!(field.data_type, Int | Long | Float | Double | Timestamp)
}
