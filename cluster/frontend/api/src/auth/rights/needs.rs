//! Derives from a table config what it would do with the rights of the node.

use super::sources::{SourceMap, group_settings, source_maps};
use crate::auth::connections;
use cluster_auth::Permission::{self, Create, Delete, Read};
use cluster_catalog::State;
use cluster_minion::config::{TaskConfig, TaskKind};
use cluster_types::TableConfig;
use cluster_types::config_variables::parse_placeholder;
use cluster_types::source_keys::{CONNECTION, KeyClass, classify};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// With a retention time, these decide which segments expire.
pub(super) const RETENTION: &[&str] = &[
    "/segmentsConfig/retentionTimeUnit",
    "/segmentsConfig/retentionTimeValue",
    "/segmentsConfig/timeColumnName",
    "/segmentsConfig/segmentPushType",
    "/ingestionConfig/batchIngestionConfig/segmentIngestionType",
];
const RECOVERY_WINDOW: &str = "/segmentsConfig/deletedSegmentsRetentionPeriod";
/// With it, a push into a REFRESH table drops all other segments.
const CONSISTENT_PUSH: &str = "/ingestionConfig/batchIngestionConfig/consistentDataPush";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Right {
    /// On the table itself.
    Permission(Permission),
    /// A local path or an object URI.
    Path(String),
    Addresses(String),
    Connection(String),
    /// An environment variable of the node.
    Variable(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Need {
    pub setting: String,
    pub right: Right,
    /// The settings that the right is used with. If they change, it is requested again.
    context: Arc<str>,
}

impl Need {
    fn new(setting: &str, right: Right, context: &Arc<str>) -> Need {
        Need { setting: setting.to_owned(), right, context: context.clone() }
    }
}

pub(super) fn needs(config: &TableConfig, state: &State) -> Vec<Need> {
    let document = json!(config);
    let mut needs = of_retention(&document);
    for kind in TaskKind::ALL {
        needs.extend(TaskConfig::of_kind(config, *kind).iter().flat_map(|task| of_task(*kind, task)));
    }
    let maps = source_maps(&document);
    let mut contexts: BTreeMap<&str, Arc<str>> = BTreeMap::new();
    for map in &maps {
        let context = contexts.entry(&map.group).or_insert_with(|| {
            let settings = group_settings(&maps, &map.group, |class| class != KeyClass::Plain);
            // A digest, because needs are compared in pairs and the settings may be long.
            cluster_auth::digest(&json!(settings).to_string()).into()
        });
        needs.extend(of_source(map, &maps, state, context));
    }
    needs
}

fn of_retention(document: &Value) -> Vec<Need> {
    let values = |pointers: &[&str]| -> Arc<str> {
        json!(pointers.iter().map(|pointer| document.pointer(pointer)).collect::<Vec<_>>()).to_string().into()
    };
    let need = |setting, pointers: &[&str]| Need::new(setting, Right::Permission(Delete), &values(pointers));
    // Removing the window can shorten it, so it is a need even when it is not set.
    let mut needs = vec![need("segmentsConfig.deletedSegmentsRetentionPeriod", &[RECOVERY_WINDOW])];
    if document.pointer(RETENTION[1]).is_some() {
        needs.push(need("segmentsConfig.retentionTimeValue", RETENTION));
    }
    if document.pointer(CONSISTENT_PUSH).is_some() {
        needs.push(need("batchIngestionConfig.consistentDataPush", &[CONSISTENT_PUSH, RETENTION[3], RETENTION[4]]));
    }
    needs
}

fn of_task(kind: TaskKind, task: &TaskConfig) -> Vec<Need> {
    let permissions: &[Permission] = match kind {
        TaskKind::Purge => &[Read, Delete],
        TaskKind::SegmentGenerationAndPush => &[Create],
        _ if task.discards_rows(kind) => &[Delete],
        _ => &[],
    };
    let context = json!(task).to_string().into();
    permissions.iter().map(|permission| Need::new(kind.name(), Right::Permission(*permission), &context)).collect()
}

fn of_source(map: &SourceMap<'_>, maps: &[SourceMap<'_>], state: &State, context: &Arc<str>) -> Vec<Need> {
    let mut needs = Vec::new();
    let connection = map.connection().and_then(|name| Some((name, connections::find(state, name)?)));
    if let Some((name, _)) = connection {
        needs.push(Need::new(CONNECTION, Right::Connection(name.to_owned()), context));
    }
    for (key, value) in map.settings() {
        let is_provided =
            connection.as_ref().is_some_and(|(_, connection)| connection.settings.get(key) == Some(&value));
        let Some(class) = classify(key).filter(|_| !is_provided && !value.trim().is_empty()) else { continue };
        let is_region = || value.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        let rights = match class {
            _ if parse_placeholder(&value).is_some() => vec![Right::Variable(value)],
            KeyClass::Plain | KeyClass::Resource | KeyClass::Protocol => Vec::new(),
            KeyClass::Region if is_region() => Vec::new(),
            KeyClass::Address => vec![Right::Addresses(value.trim().to_owned())],
            KeyClass::Secret if key.ends_with("sasl.jaas.config") => {
                cluster_stream::jaas_key_files(&value).into_iter().map(Right::Path).collect()
            }
            KeyClass::Secret => Vec::new(),
            KeyClass::Path if key == "inputDirURI" => vec![Right::Path(map.resolve_folder(value, maps))],
            KeyClass::Path | KeyClass::KeyFile => vec![Right::Path(value)],
            // Only an administrator may set what is not understood here.
            _ => vec![Right::Variable(value)],
        };
        needs.extend(rights.into_iter().map(|right| Need::new(key, right, context)));
    }
    needs
}
