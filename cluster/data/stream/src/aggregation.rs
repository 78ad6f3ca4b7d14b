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
