//! `ingestionConfig` of a table config: what becomes of rows between their file and the table.

use std::collections::{BTreeMap, HashSet};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::schema::Schema;
use crate::table_config::TableConfig;
use crate::{Error, lenient};

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct IngestionConfig {
    #[serde(default, deserialize_with = "lenient::or_default", skip_serializing_if = "Vec::is_empty")]
    pub transform_configs: Vec<TransformConfig>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter_config: Option<FilterConfig>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub complex_type_config: Option<ComplexTypeConfig>,
    #[serde(default, deserialize_with = "lenient::or_default", skip_serializing_if = "Vec::is_empty")]
    pub aggregation_configs: Vec<AggregationConfig>,
    #[serde(default, deserialize_with = "lenient::optional_boolean", skip_serializing_if = "Option::is_none")]
    pub continue_on_error: Option<bool>,
    #[serde(default, deserialize_with = "lenient::optional_boolean", skip_serializing_if = "Option::is_none")]
    pub row_time_value_check: Option<bool>,
    #[serde(default, deserialize_with = "lenient::optional_boolean", skip_serializing_if = "Option::is_none")]
    pub segment_time_value_check: Option<bool>,
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

/// A column that a function derives.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TransformConfig {
    #[serde(default, deserialize_with = "lenient::or_default")]
    pub column_name: String,
    #[serde(default, deserialize_with = "lenient::or_default")]
    pub transform_function: String,
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

/// Rows for which the function is true are left out.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FilterConfig {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter_function: Option<String>,
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

/// How objects and lists become columns and rows.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ComplexTypeConfig {
    /// Lists of which each element becomes a row.
    #[serde(default, deserialize_with = "lenient::texts", skip_serializing_if = "Vec::is_empty")]
    pub fields_to_unnest: Vec<String>,
    /// Between the names of an object and of what is in it; a dot where nothing is said.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delimiter: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub collection_not_unnested_to_json: Option<CollectionNotUnnestedToJson>,
    #[serde(default, deserialize_with = "lenient::or_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub prefixes_to_rename: BTreeMap<String, String>,
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

/// Which lists that do not become rows become JSON text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum CollectionNotUnnestedToJson {
    None,
    /// Those of objects and lists.
    #[default]
    NonPrimitive,
    All,
}

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AggregationConfig {
    #[serde(default, deserialize_with = "lenient::or_default")]
    pub column_name: String,
    #[serde(default, deserialize_with = "lenient::or_default")]
    pub aggregation_function: String,
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

impl TableConfig {
    /// Columns that functions derive, with the functions: those of the config, and those that fields of the schema have.
    pub fn transform_functions<'a>(&'a self, schema: &'a Schema) -> Vec<(&'a str, &'a str)> {
        let transforms = self.ingestion_config.iter().flat_map(|ingestion| &ingestion.transform_configs);
        let mut functions: Vec<(&str, &str)> =
            transforms.map(|t| (t.column_name.as_str(), t.transform_function.as_str())).collect();
        for field in schema.columns() {
            if let Some(function) = &field.transform_function
                && !functions.iter().any(|(name, _)| *name == field.name)
            {
                functions.push((&field.name, function));
            }
        }
        functions
    }

    pub fn filter_function(&self) -> Option<&str> {
        let filter = self.ingestion_config.as_ref()?.filter_config.as_ref()?;
        filter.filter_function.as_deref().filter(|function| !function.trim().is_empty())
    }

    /// How records become rows, where they do not as they are.
    pub fn complex_types(&self) -> Option<&ComplexTypeConfig> {
        self.ingestion_config.as_ref()?.complex_type_config.as_ref()
    }

    /// Whether rows pass through functions or are taken apart. Such a table takes what it names from a file, as in Pinot.
    pub fn reshapes_rows(&self, schema: &Schema) -> bool {
        !self.transform_functions(schema).is_empty()
            || self.filter_function().is_some()
            || self.complex_types().is_some()
    }

    /// Whether a value that cannot be read becomes null instead of an error.
    pub fn continue_on_error(&self) -> bool {
        self.ingestion_config.as_ref().and_then(|ingestion| ingestion.continue_on_error).unwrap_or(false)
    }

    /// What is wrong with the ingestion config.
    pub(crate) fn ingestion_problems(&self, schema: &Schema) -> Vec<Error> {
        let mut problems = Vec::new();
        let mut seen = HashSet::new();
        for (name, function) in self.transform_functions(schema) {
            let key = format!("transformFunction of `{}`", crate::table_name::abbreviate(name));
            if let Err(error) = schema.require("ingestionConfig.transformConfigs", name) {
                problems.push(error);
            }
            if !seen.insert(name) {
                problems.push(Error::invalid(key.as_str(), "the column has another function already"));
            }
            problems.extend(check_function(&key, function));
        }
        if let Some(function) = self.filter_function() {
            problems.extend(check_function("ingestionConfig.filterConfig.filterFunction", function));
        }
        for aggregation in self.ingestion_config.iter().flat_map(|ingestion| &ingestion.aggregation_configs) {
            if let Err(error) = schema.require("ingestionConfig.aggregationConfigs", &aggregation.column_name) {
                problems.push(error);
            }
        }
        problems
    }

    /// What the ingestion config asks for that is kept and not acted on.
    pub(crate) fn ingestion_notes(&self) -> Vec<String> {
        let Some(ingestion) = &self.ingestion_config else { return Vec::new() };
        let mut notes = Vec::new();
        if !ingestion.aggregation_configs.is_empty() {
            notes.push(
                "ingestionConfig.aggregationConfigs is kept in the config: it is for streams, and files are loaded row by row"
                    .to_owned(),
            );
        }
        for key in ["enrichmentConfigs", "schemaConformingTransformerConfig", "schemaConformingTransformerV2Config"] {
            if key == "enrichmentConfigs" && self.parsed_json_fields().is_some() {
                continue;
            }
            if ingestion.other.get(key).is_some_and(|v| !v.is_null() && v.as_array().is_none_or(|v| !v.is_empty())) {
                notes.push(format!("ingestionConfig.{key} is kept in the config and not acted on"));
            }
        }
        notes
    }
}

fn check_function(key: &str, function: &str) -> Option<Error> {
    if function.trim().is_empty() {
        return Some(Error::invalid(key, "it is empty"));
    }
    let head: String = function.trim_start().chars().take(7).collect();
    head.eq_ignore_ascii_case("groovy(").then(|| {
        Error::invalid(
            key,
            "Groovy is not run here; write an expression of SQL over the row's fields instead, such as \
             `concat(first, ' ', last)`, `price * 100` or `CASE WHEN a > 0 THEN 'x' ELSE 'y' END`",
        )
    })
}
