//! `ingestionConfig.aggregationConfigs`. A consumed row gets the aggregate of itself alone, and `cluster_ingest::Rollup`
//! merges such rows when their segment's file is built.

use cluster_types::TableConfig;
use cluster_types::ingestion_config::TransformConfig;

use crate::StreamError;

/// The config with a transform in place of each aggregation.
pub fn aggregations_as_transforms(config: &TableConfig) -> Result<TableConfig, StreamError> {
    let mut config = config.clone();
    let Some(ingestion) = &mut config.ingestion_config else { return Ok(config) };
    for aggregation in std::mem::take(&mut ingestion.aggregation_configs) {
        let column_name = aggregation.column_name;
        let call = aggregation.aggregation_function.trim().strip_suffix(')').and_then(|call| call.split_once('('));
        let (function, argument) = call.unwrap_or_default();
        let transform_function = match function.trim().to_ascii_uppercase().as_str() {
            "SUM" | "MIN" | "MAX" if argument.trim() == column_name => continue,
            "SUM" | "MIN" | "MAX" => argument.to_owned(),
            "COUNT" => "1".to_owned(),
            _ => {
                let advice = "use SUM, MIN, MAX or COUNT, or store the values and aggregate them in a star-tree";
                return Err(StreamError::Config(format!("aggregationConfigs of `{column_name}`: {advice}")));
            }
        };
        ingestion.transform_configs.push(TransformConfig { column_name, transform_function, ..Default::default() });
    }
    Ok(config)
}

/// The aggregated columns that are not a copy of the field of their name. That field must not replace the aggregate.
pub(crate) fn output_columns(config: &TableConfig) -> Vec<&str> {
    computed_columns(config).collect()
}

/// The aggregated columns that an expression reads. One name cannot hold both the message's field and the aggregate.
pub fn ambiguous_aggregates(config: &TableConfig) -> Vec<&str> {
    computed_columns(config).filter(|name| is_read(config, name)).collect()
}

/// Each aggregated column, and the expression that gives its value for one message.
fn inputs(config: &TableConfig) -> impl Iterator<Item = (&str, &str)> {
    config.ingestion_config.iter().flat_map(|ingestion| &ingestion.aggregation_configs).filter_map(|of| {
        let (function, argument) = of.aggregation_function.trim().strip_suffix(')')?.split_once('(')?;
        Some((
            of.column_name.as_str(),
            if function.trim().eq_ignore_ascii_case("COUNT") { "1" } else { argument.trim() },
        ))
    })
}

fn computed_columns(config: &TableConfig) -> impl Iterator<Item = &str> {
    inputs(config).filter(|(name, input)| input.trim_matches('"') != *name).map(|(name, _)| name)
}

fn is_read(config: &TableConfig, name: &str) -> bool {
    let mut transforms = config.ingestion_config.iter().flat_map(|ingestion| &ingestion.transform_configs);
    inputs(config).any(|(_, input)| has_identifier(input, name))
        || transforms.any(|of| has_identifier(&of.transform_function, name))
        || config.filter_function().is_some_and(|filter| has_identifier(filter, name))
}

/// Skips string literals and function names.
fn has_identifier(expression: &str, name: &str) -> bool {
    let in_name = |c: char| c.is_alphanumeric() || matches!(c, '_' | '.' | '$');
    expression.split('\'').step_by(2).any(|text| {
        text.match_indices(name).any(|(at, _)| {
            let rest = &text[at + name.len()..];
            !text[..at].ends_with(in_name) && !rest.starts_with(in_name) && !rest.trim_start().starts_with('(')
        })
    })
}
