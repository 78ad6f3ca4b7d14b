//! `ingestionConfig.enrichmentConfigs`. Only enrichers that parse JSON ahead of `complexTypeConfig` are supported.

use serde_json::Value;

use crate::TableConfig;

const PARSERS: [&str; 3] = ["jsonStringToArray", "jsonStringToMap", "jsonStringToListOrMap"];

impl TableConfig {
    /// Each generated field with the field whose JSON it is parsed from. `None` if an enricher does anything else.
    pub fn parsed_json_fields(&self) -> Option<Vec<(&str, &str)>> {
        self.complex_types()?;
        let mut fields = Vec::new();
        for enricher in self.ingestion_config.as_ref()?.other.get("enrichmentConfigs")?.as_array()? {
            if enricher["enricherType"] != "generateColumn" || enricher["preComplexTypeTransform"] != true {
                return None;
            }
            for (field, function) in enricher["properties"]["fieldToFunctionMap"].as_object()? {
                fields.push((field.as_str(), parsed_field(function)?));
            }
        }
        Some(fields)
    }
}

fn parsed_field(function: &Value) -> Option<&str> {
    let (name, argument) = function.as_str()?.trim().strip_suffix(')')?.split_once('(')?;
    let is_parser = PARSERS.iter().any(|parser| parser.eq_ignore_ascii_case(name.trim()));
    (is_parser && !argument.contains(['(', ',', '\''])).then(|| argument.trim().trim_matches('"'))
}
