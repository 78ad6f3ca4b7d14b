//! Star-trees as a table config asks for them: `starTreeIndexConfigs` and `enableDefaultStarTree`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::schema::Role;
use crate::table_name::abbreviate;
use crate::{Error, Result, Schema, TableConfig, lenient};

/// Pinot's default.
const MAX_LEAF_RECORDS: u32 = 10_000;
/// Dictionary entries that a dimension of the default star-tree has at most, as in Pinot.
const DEFAULT_CARDINALITY_MAX: u32 = 10_000;
const DIMENSIONS_MAX: usize = 64;

/// One entry of `starTreeIndexConfigs`.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StarTreeIndexConfig {
    #[serde(default, deserialize_with = "lenient::or_default")]
    pub dimensions_split_order: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skip_star_node_creation_for_dimensions: Option<Vec<String>>,
    #[serde(default, deserialize_with = "lenient::or_default", skip_serializing_if = "Vec::is_empty")]
    pub function_column_pairs: Vec<String>,
    #[serde(default, deserialize_with = "lenient::or_default", skip_serializing_if = "Vec::is_empty")]
    pub aggregation_configs: Vec<StarTreeAggregationConfig>,
    #[serde(default, deserialize_with = "lenient::optional_number", skip_serializing_if = "Option::is_none")]
    pub max_leaf_records: Option<u32>,
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

/// One entry of `aggregationConfigs`.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StarTreeAggregationConfig {
    #[serde(default, deserialize_with = "lenient::or_default")]
    pub column_name: String,
    #[serde(default, deserialize_with = "lenient::or_default")]
    pub aggregation_function: String,
    #[serde(default, deserialize_with = "lenient::or_default", skip_serializing_if = "Map::is_empty")]
    pub function_parameters: Map<String, Value>,
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

/// A star-tree that segments are to have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StarTreeSpec {
    /// Where the config asks for it.
    pub key: String,
    pub dimensions: Vec<String>,
    /// Dimensions that are not aggregated away.
    pub no_star: Vec<String>,
    pub aggregates: Vec<StarTreeAggregate>,
    /// Nodes with more records are split.
    pub max_leaf_records: u32,
    /// Of the default star-tree: only dimensions with a dictionary of at most this many entries are taken, the largest first.
    pub cardinality_max: Option<u32>,
}

/// What a star-tree aggregates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StarTreeAggregate {
    /// Where the config asks for it.
    pub key: String,
    pub function: String,
    /// `None`: rows.
    pub column: Option<String>,
    /// Size of a sketch: `log2m`, `p`, `lgK` or `nominalEntries`, whichever the function has.
    pub log2m: Option<i64>,
}

impl TableConfig {
    /// The star-trees that config and schema ask for.
    pub fn star_trees(&self, schema: &Schema) -> Result<Vec<StarTreeSpec>> {
        let (trees, problems) = specs(self, schema);
        Error::collect(problems)?;
        Ok(trees)
    }
}

/// The star-trees, and what is wrong with them.
pub(crate) fn specs(config: &TableConfig, schema: &Schema) -> (Vec<StarTreeSpec>, Vec<Error>) {
    let indexing = &config.table_index_config;
    let mut problems = Vec::new();
    let mut trees: Vec<StarTreeSpec> = indexing
        .star_tree_index_configs
        .iter()
        .enumerate()
        .map(|(n, tree)| listed(format!("tableIndexConfig.starTreeIndexConfigs[{n}]"), tree, schema, &mut problems))
        .collect();
    if indexing.enable_default_star_tree == Some(true) {
        trees.push(default_tree(schema));
    }
    (trees, problems)
}

fn listed(key: String, tree: &StarTreeIndexConfig, schema: &Schema, problems: &mut Vec<Error>) -> StarTreeSpec {
    let mut seen = BTreeSet::new();
    let order = &tree.dimensions_split_order;
    if order.is_empty() || order.len() > DIMENSIONS_MAX {
        let reason = format!("{} columns; a star-tree has from 1 to {DIMENSIONS_MAX}", order.len());
        problems.push(Error::invalid(format!("{key}.dimensionsSplitOrder"), reason));
    }
    for (n, name) in order.iter().enumerate() {
        let place = format!("{key}.dimensionsSplitOrder[{n}]");
        match schema.require(place.as_str(), name) {
            Err(error) => problems.push(error),
            Ok(field) if field.multi_value => {
                let reason = format!("column `{name}` is multi-value and cannot be a dimension of a star-tree");
                problems.push(Error::invalid(place, reason));
            }
            Ok(_) if !seen.insert(name) => {
                problems.push(Error::invalid(place, format!("column `{name}` is there twice")));
            }
            Ok(_) => {}
        }
    }
    let no_star = tree.skip_star_node_creation_for_dimensions.clone().unwrap_or_default();
    for (n, name) in no_star.iter().enumerate().filter(|(_, name)| !order.contains(name)) {
        let place = format!("{key}.skipStarNodeCreationForDimensions[{n}]");
        problems.push(Error::invalid(place, format!("`{}` is not in dimensionsSplitOrder", abbreviate(name))));
    }
    let max_leaf_records = tree.max_leaf_records.unwrap_or(MAX_LEAF_RECORDS);
    if max_leaf_records == 0 {
        problems.push(Error::invalid(format!("{key}.maxLeafRecords"), "0 is not a number of records"));
    }
    let mut aggregates = Vec::new();
    for (n, pair) in tree.function_column_pairs.iter().enumerate() {
        let place = format!("{key}.functionColumnPairs[{n}]");
        match pair.split_once("__") {
            Some((function, column)) => add(&mut aggregates, place, function, column, None, schema, problems),
            None => problems.push(Error::invalid(
                place,
                format!("`{}` is not a function and a column, such as SUM__column or COUNT__*", abbreviate(pair)),
            )),
        }
    }
    for (n, aggregation) in tree.aggregation_configs.iter().enumerate() {
        let place = format!("{key}.aggregationConfigs[{n}]");
        let function = aggregation.aggregation_function.replace('_', "").to_ascii_lowercase();
        let sizes = [
            ("theta", "nominalEntries"),
            ("tuple", "nominalEntries"),
            ("cpc", "lgK"),
            ("ull", "p"),
            ("rawhllplus", "p"),
        ];
        let size = sizes.iter().find(|(sketch, _)| function.contains(sketch)).map_or("log2m", |(_, key)| key);
        let log2m = match aggregation.function_parameters.get(size) {
            Some(Value::String(text)) => text.trim().parse().ok(),
            other => other.and_then(Value::as_i64),
        };
        let (function, column) = (&aggregation.aggregation_function, &aggregation.column_name);
        add(&mut aggregates, place, function, column, log2m, schema, problems);
    }
    if aggregates.is_empty() && problems.is_empty() {
        let reason = "neither it nor aggregationConfigs names an aggregate, such as SUM__column or COUNT__*";
        problems.push(Error::invalid(format!("{key}.functionColumnPairs"), reason));
    }
    StarTreeSpec { key, dimensions: order.clone(), no_star, aggregates, max_leaf_records, cardinality_max: None }
}

fn add(
    aggregates: &mut Vec<StarTreeAggregate>,
    key: String,
    function: &str,
    column: &str,
    log2m: Option<i64>,
    schema: &Schema,
    problems: &mut Vec<Error>,
) {
    let column = match column {
        "*" => None,
        name => match schema.require(key.as_str(), name) {
            Ok(_) => Some(name.to_owned()),
            Err(error) => return problems.push(error),
        },
    };
    aggregates.push(StarTreeAggregate { key, function: function.to_owned(), column, log2m });
}

/// Pinot's default: dimensions and time columns with a small dictionary, COUNT(*), and SUM of each metric that is a number.
fn default_tree(schema: &Schema) -> StarTreeSpec {
    let key = "tableIndexConfig.enableDefaultStarTree".to_owned();
    let count = StarTreeAggregate { key: key.clone(), function: "COUNT".to_owned(), column: None, log2m: None };
    let fields = || schema.columns().iter().filter(|f| !f.multi_value);
    let sums =
        fields().filter(|f| f.role == Role::Metric && f.data_type.physical() != segfmt::Physical::Var).map(|f| {
            StarTreeAggregate {
                key: key.clone(),
                function: "SUM".to_owned(),
                column: Some(f.name.clone()),
                log2m: None,
            }
        });
    StarTreeSpec {
        aggregates: std::iter::once(count).chain(sums).collect(),
        dimensions: fields().filter(|f| f.role != Role::Metric).map(|f| f.name.clone()).collect(),
        key,
        no_star: Vec::new(),
        max_leaf_records: MAX_LEAF_RECORDS,
        cardinality_max: Some(DEFAULT_CARDINALITY_MAX),
    }
}
