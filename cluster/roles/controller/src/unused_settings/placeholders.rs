//! Finds the `${NAME}` values of a table config that are not resolved.

use super::UnusedSetting;
use cluster_types::config_variables::parse_placeholder;
use cluster_types::{StreamConfig, TableConfig};
use serde_json::Value;

/// `document` is `config` as JSON, and `name` what the report calls it.
pub(super) fn read_as_plain_text(name: &str, config: &TableConfig, document: &Value) -> Vec<UnusedSetting> {
    let streams = StreamConfig::all(config).unwrap_or_default();
    let variables: Vec<_> = streams.iter().flat_map(|stream| stream.variables.iter()).collect();
    let (mut found, mut pending) = (Vec::new(), vec![(String::new(), document)]);
    while let Some((path, value)) = pending.pop() {
        match value {
            Value::Object(fields) => pending.extend(fields.iter().map(|(key, field)| (format!("{path}.{key}"), field))),
            Value::Array(items) => pending.extend(items.iter().map(|item| (format!("{path}[]"), item))),
            Value::String(text) if parse_placeholder(text).is_some() => {
                let problem = match variables.iter().find(|(key, of)| path.ends_with(key) && of.placeholder == *text) {
                    Some((_, variable)) => variable.problem(),
                    None => Some("this setting takes no variables".to_owned()),
                };
                found.extend(problem.map(|problem| UnusedSetting {
                    message: format!("is read as plain text: {problem}"),
                    ..UnusedSetting::new(name, path[1..].to_owned())
                }));
            }
            _ => {}
        }
    }
    found
}
