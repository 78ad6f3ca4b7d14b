//! Finds the maps of a table config that name a stream or a folder of files.

use cluster_ingest::locate::Access;
use cluster_types::source_keys::{CONNECTION, KeyClass, classify};
use serde_json::{Map, Value};

const STREAM: &str = "/tableIndexConfig/streamConfigs";
const STREAMS: &str = "/ingestionConfig/streamIngestionConfig/streamConfigMaps";
const FOLDERS: &str = "/ingestionConfig/batchIngestionConfig/batchConfigMaps";
const LOAD_TASK: &str = "/task/taskTypeConfigsMap/SegmentGenerationAndPushTask";

pub(in crate::auth) struct SourceMap<'a> {
    pub pointer: String,
    /// Maps of one group fill in each other's keys: the load task's settings apply to every folder.
    pub group: String,
    pub map: &'a Map<String, Value>,
}

impl<'a> SourceMap<'a> {
    /// The values as their readers see them.
    pub fn settings(&self) -> impl Iterator<Item = (&'a str, String)> + use<'a> {
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        self.map.iter().filter(|(_, value)| !value.is_null()).map(move |(key, value)| (key.as_str(), text(value)))
    }

    pub fn connection(&self) -> Option<&'a str> {
        self.map.get(CONNECTION)?.as_str()
    }

    /// The folder that the load task would read for `uri`, because properties can name another Azure container.
    /// With invalid properties it reads nothing.
    pub fn resolve_folder(&self, uri: String, maps: &[SourceMap<'_>]) -> String {
        let task = maps.iter().find(|map| map.pointer == LOAD_TASK);
        let get = |name: &str| task.and_then(|task| task.store_property(name)).or_else(|| self.store_property(name));
        Access::for_uri(&uri, get).and_then(|access| access.resolve(&uri)).unwrap_or(uri)
    }

    fn store_property(&self, name: &str) -> Option<String> {
        self.settings().find(|(key, _)| key.strip_prefix("input.fs.prop.") == Some(name)).map(|(_, value)| value)
    }

    /// Whether `key` decides where credentials go. Every stream has a type, and one without an address sends none.
    pub fn is_binding_key(key: &str) -> bool {
        key != "streamType" && classify(key).is_some_and(is_binding)
    }
}

pub(in crate::auth) fn source_maps(config: &Value) -> Vec<SourceMap<'_>> {
    let elements = |list: &'static str| {
        let count = config.pointer(list).and_then(Value::as_array).map_or(0, Vec::len);
        (0..count).map(move |at| format!("{list}/{at}"))
    };
    let streams = elements(STREAMS).chain([STREAM.to_owned()]).map(|pointer| (pointer.clone(), pointer));
    let folders = elements(FOLDERS).chain([LOAD_TASK.to_owned()]).map(|pointer| (pointer, FOLDERS.to_owned()));
    let found = |(pointer, group): (String, String)| {
        Some(SourceMap { map: config.pointer(&pointer)?.as_object()?, pointer, group })
    };
    streams.chain(folders).filter_map(found).collect()
}

pub(super) fn is_binding(class: KeyClass) -> bool {
    !matches!(class, KeyClass::Plain | KeyClass::Resource | KeyClass::Path)
}

/// The sorted settings of some classes in each map of a group. Maps without any are left out.
pub(super) fn group_settings(
    maps: &[SourceMap<'_>],
    group: &str,
    is_wanted: impl Fn(KeyClass) -> bool,
) -> Vec<(bool, Vec<(String, String)>)> {
    let of_map = |map: &SourceMap<'_>| {
        let wanted = map.settings().filter(|(key, _)| classify(key).is_some_and(&is_wanted));
        let mut settings: Vec<_> = wanted.map(|(key, value)| (key.to_owned(), value)).collect();
        settings.sort();
        (!settings.is_empty()).then(|| (map.pointer == LOAD_TASK, settings))
    };
    maps.iter().filter(|map| map.group == group).filter_map(of_map).collect()
}
