//! Files that are sent to the controller: built into segments here and pushed.

use super::push::{Pushed, SegmentFile};
use super::unused_settings::{self, UnusedSetting};
use super::{Controller, Error, Result};
use cluster_catalog::Table;
use cluster_ingest::file_push;
use cluster_ingest::table_settings::BuildSettings;
use cluster_ingest::table_settings::PushSettings;
use cluster_ingest::{
    Cancel, Format, InferOptions, Inference, IngestJob, IngestOptions, ParseOptions, ReadOptions, SegmentNames, Source,
    infer_schema_with,
};
use cluster_types::Schema;
use segfmt::Identity;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// Pinot's `batchConfigMapStr`: how a file is to be read.
#[derive(Debug, Clone, Default)]
pub struct BatchConfig(BTreeMap<String, String>);

/// The segments of an uploaded file, which [`Controller::push_built`] makes visible.
pub struct BuiltFile<'a> {
    table: &'a Table,
    config: &'a BatchConfig,
    files: Vec<SegmentFile>,
    /// What their names start with.
    prefix: String,
    inputs: Vec<String>,
    notes: Vec<String>,
}

/// The keys that are understood. Others are Pinot's for its own readers and file systems; they are reported as unused.
const FORMAT: &str = "inputFormat";
const POSTFIX: &str = "segmentNameGenerator.configs.segment.name.postfix";
const GENERATOR: &str = "segmentNameGenerator.type";
const APPEND_UUID: &str = "segmentNameGenerator.configs.append.uuid.to.segment.name";
const EXCLUDE_TIME: &str = "segmentNameGenerator.configs.exclude.time.in.segment.name";
/// In front of what the format's reader is told.
const READER: &str = "recordReader.prop.";
const IGNORE_UNKNOWN: &str = "ignoreUnknownColumns";

impl BatchConfig {
    /// Reads a JSON object of strings.
    pub fn from_json(text: &str) -> Result<BatchConfig> {
        let value: serde_json::Value =
            serde_json::from_str(text).map_err(|e| Error::Invalid(format!("batchConfigMapStr is not JSON: {e}")))?;
        let serde_json::Value::Object(map) = value else {
            return Err(Error::Invalid("batchConfigMapStr is not a JSON object".to_owned()));
        };
        let plain = |value: serde_json::Value| match value {
            serde_json::Value::String(text) => text,
            other => other.to_string(),
        };
        Ok(BatchConfig(map.into_iter().map(|(key, value)| (key, plain(value))).collect()))
    }

    /// The keys that [`Controller::ingest_file`] does not act on.
    pub fn unused(&self) -> Vec<UnusedSetting> {
        unused_settings::find("batchConfigMapStr", &serde_json::json!(self.0), |document| {
            let config = BatchConfig::from_json(&document.to_string()).expect("an object stays an object");
            let naming =
                config.get(POSTFIX).map(|postfix| (postfix, config.flag(APPEND_UUID), config.flag(EXCLUDE_TIME)));
            let simple = config.get(GENERATOR) == Some("simple");
            format!(
                "{:?}",
                (
                    config.format(),
                    config.read_options(),
                    config.parse_options(),
                    config.ignores_unknown(),
                    naming,
                    simple
                )
            )
        })
    }

    /// Refuses a naming key without effect, for an upload in which it would decide what is replaced.
    fn check_naming_keys(&self) -> Result<()> {
        match self.unused().iter().find(|s| s.key.starts_with("segmentName") || s.key == "sequenceId") {
            None => Ok(()),
            Some(setting) => Err(Error::Invalid(format!(
                "{setting}, but would change which segment is replaced; remove it and name the upload with `{POSTFIX}`"
            ))),
        }
    }

    fn ignores_unknown(&self) -> Option<bool> {
        self.get(IGNORE_UNKNOWN)?.to_ascii_lowercase().parse().ok()
    }

    fn flag(&self, key: &str) -> bool {
        self.get(key).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str).filter(|value| !value.is_empty())
    }

    fn format(&self) -> Result<Option<Format>> {
        let Some(name) = self.get(FORMAT) else { return Ok(None) };
        Format::from_name(name).map(Some).ok_or_else(|| {
            Error::Unsupported(format!("inputFormat `{name}` is none of csv, tsv, json, jsonl, parquet, avro, orc, pinot"))
        })
    }

    fn read_options(&self) -> Result<ReadOptions> {
        self.reader_properties(ReadOptions::from_properties)
    }

    fn parse_options(&self) -> Result<ParseOptions> {
        self.reader_properties(ParseOptions::from_properties)
    }

    fn reader_properties<T>(
        &self,
        read: impl Fn(&BTreeMap<String, String>) -> std::result::Result<T, String>,
    ) -> Result<T> {
        let of_reader = |(key, value): (&String, &String)| Some((key.strip_prefix(READER)?.to_owned(), value.clone()));
        let properties = self.0.iter().filter_map(of_reader).collect();
        read(&properties).map_err(|e| Error::Invalid(format!("{READER}{e}")))
    }
}

/// Pinot's cluster config that lets `/ingestFromURI` read files of the controller's host; false where nothing is set, because
/// whoever reaches the controller would read with its rights.
pub const ALLOW_LOCAL_FILES: &str = "controller.ingestFromURI.allowLocalFileSystem";

/// Reads [`ALLOW_LOCAL_FILES`] from the cluster configs.
pub fn allows_local_files<'a>(mut configs: impl Iterator<Item = (&'a str, &'a str)>) -> bool {
    configs.any(|(key, value)| key == ALLOW_LOCAL_FILES && value == "true")
}

impl Controller {
    /// The file that `/ingestFromURI` may read: a regular one of this host, of `limit` bytes at most.
    pub fn local_source(&self, uri: &str, limit: u64) -> Result<PathBuf> {
        let (scheme, rest) = uri.split_once("://").unwrap_or(("", uri));
        if !scheme.eq_ignore_ascii_case("file") {
            return Err(Error::Unsupported(format!(
                "sourceURIStr `{uri}` does not begin with file://, the one scheme that is read"
            )));
        }
        let allowed = allows_local_files(self.state().configs());
        if !allowed {
            return Err(Error::Forbidden(format!(
                "files of the controller's host are not read, because the cluster config `{ALLOW_LOCAL_FILES}` is not true; set it \
                 with POST /cluster/configs, or send the file to /ingestFromFile"
            )));
        }
        // file:///x and file://localhost/x are the same file; any other host is not this one.
        let path = rest.strip_prefix("localhost").unwrap_or(rest);
        if !path.starts_with('/') {
            return Err(Error::Invalid(format!("sourceURIStr `{uri}` is not file:///PATH")));
        }
        let path = PathBuf::from(path);
        let metadata = fs::metadata(&path).map_err(|e| Error::Invalid(format!("read {}: {e}", path.display())))?;
        if !metadata.is_file() {
            return Err(Error::Invalid(format!("{} is not a regular file", path.display())));
        }
        if metadata.len() > limit {
            return Err(Error::TooLarge { what: path.display().to_string(), limit });
        }
        Ok(path)
    }

    /// The schema that a table called `table` would need for a file, which is read as `config` says.
    pub fn infer_schema(
        &self,
        table: &str,
        file: &Path,
        name: Option<&str>,
        config: &BatchConfig,
        options: InferOptions,
        cancel: &Cancel,
    ) -> Result<Schema> {
        Ok(self.infer_schema_with_notes(table, file, name, config, options, cancel)?.schema)
    }

    /// As [`Controller::infer_schema`], with notes on how the file was interpreted.
    pub fn infer_schema_with_notes(
        &self,
        table: &str,
        file: &Path,
        name: Option<&str>,
        config: &BatchConfig,
        options: InferOptions,
        cancel: &Cancel,
    ) -> Result<Inference> {
        let source = Source::named(file, name.unwrap_or("the request's body"), config.format()?)?;
        let options = InferOptions { read: config.read_options()?, ..options };
        Ok(infer_schema_with(table, &[source], &options, &config.parse_options()?, &|_| {}, cancel)?)
    }

    /// Builds segments of a file in `folder` and makes them visible. A segment of the same name (the same file under the
    /// same postfix) is replaced. `cancel` ends it until the segments are built.
    pub fn ingest_file(
        &self,
        table: &Table,
        file: &Path,
        name: Option<&str>,
        config: &BatchConfig,
        folder: &Path,
        cancel: &Cancel,
    ) -> Result<Pushed> {
        Ok(self.ingest_file_with_notes(table, (file, name), config, folder, cancel, None)?.0)
    }

    /// As [`Controller::ingest_file`], with notes on how the file was interpreted.
    pub fn ingest_file_with_notes(
        &self,
        table: &Table,
        (file, name): (&Path, Option<&str>),
        config: &BatchConfig,
        folder: &Path,
        cancel: &Cancel,
        memory_bytes: Option<u64>,
    ) -> Result<(Pushed, Vec<String>)> {
        self.push_built(self.build_file(table, (file, name), config, folder, cancel, memory_bytes)?)
    }

    /// The first step of [`Controller::ingest_file_with_notes`], and the only one that needs `memory_bytes`.
    pub fn build_file<'a>(
        &self,
        table: &'a Table,
        (file, name): (&Path, Option<&str>),
        config: &'a BatchConfig,
        folder: &Path,
        cancel: &Cancel,
        memory_bytes: Option<u64>,
    ) -> Result<BuiltFile<'a>> {
        let schema = self.schema_of(table)?;
        let format = config.format()?;
        if config.get(GENERATOR) == Some("fixed") {
            config.check_naming_keys()?;
        }
        let name = name.unwrap_or("the request's body");
        let source = Source::named(file, name, format)?;
        let sources = vec![source];
        let fingerprint = file_push::fingerprint(&sources, cancel).map_err(Error::io("read", file))?;
        let raw = table.raw_name();
        let mut names = SegmentNames::of_table(&raw);
        match config.get(POSTFIX) {
            Some(postfix) if config.flag(APPEND_UUID) => {
                names.postfix = Some(format!("{postfix}_{}", self.next_operation()))
            }
            Some(postfix) => names.postfix = Some(postfix.to_owned()),
            None => names.prefix = file_push::name_prefix(&raw, &fingerprint),
        }
        let reserved = self.reserve(table, file_push::names(&names, file_push::segments_at_most(&sources, None)))?;
        let (ordinal, generation) = reserved[0];
        let mut options = IngestOptions::new(&raw, folder.join("segments"), folder.join("spill"));
        options.read = config.read_options()?;
        // A declared schema chooses among a file's fields, as in jobs. An inferred one was meant to have them all.
        let is_declared = !BuildSettings::of(table.config()?, &schema).has_inferred_schema;
        options.ignore_unknown = config.ignores_unknown().unwrap_or(is_declared);
        let mut parse = config.parse_options()?;
        // The other half is for the reader and the segment writer.
        if let Some(half) = memory_bytes.map(|bytes| bytes / 2).filter(|half| *half < options.memory_bytes) {
            (options.memory_bytes, parse.fit_segments_to_memory) = (half, true);
        }
        options.rows_per_segment = earlier_cut(table, &names, parse.fit_segments_to_memory);
        options.names = names;
        options.identity = Identity {
            cluster_id: self.state().cluster().0,
            table_incarnation: table.incarnation.0,
            ordinal: ordinal.0,
            generation: generation.0,
            schema_version: u32::try_from(self.schema(&table.schema)?.version).unwrap_or(u32::MAX),
            index_version: u32::try_from(table.config_version).unwrap_or(u32::MAX),
            ..Identity::default()
        };
        let table_config = table.config()?.clone();
        if config.get(POSTFIX).is_none() {
            // The very same file replaces its segments; the same rows in another one would be there twice.
            let others = table.segments().filter(|segment| !segment.name.starts_with(&options.names.prefix));
            let loaded = others.flat_map(|segment| {
                let place = format!("table `{raw}` (segment {})", segment.name);
                segment
                    .inputs
                    .iter()
                    .filter_map(move |digest| Some((u64::from_str_radix(digest, 16).ok()?, place.clone())))
            });
            options.loaded = Some(loaded.collect());
        }
        options.transforms =
            self.transforms.plan(&schema, &table_config, &sources, &options.read, cancel).map_err(Error::Invalid)?;
        let job = IngestJob { sources, schema, table_config, options };
        let built = job.run_at_level(self.state().feature_level(), &parse, &|_| Ok(()), &|_| {}, cancel);
        let (report, notes) = built.map_err(|error| match error {
            cluster_ingest::Error::Repeated { .. } => {
                Error::Invalid(format!("{error}; with a `{POSTFIX}` in batchConfigMapStr they are added once more"))
            }
            other if other.to_string().contains("--ignore-unknown-columns") => {
                Error::Invalid(format!("{other}; in batchConfigMapStr the option is \"{IGNORE_UNKNOWN}\": true"))
            }
            other => other.into(),
        })?;
        let files =
            report.segments.into_iter().map(|built| SegmentFile { name: built.name, path: built.path, checked: false });
        let (prefix, inputs) = (job.options.names.prefix, file_push::input_names(&report.contents));
        Ok(BuiltFile { table, config, files: files.collect(), prefix, inputs, notes })
    }

    /// Makes the segments visible, which waits for the deep store and the servers. Also returns the notes of the build.
    pub fn push_built(&self, built: BuiltFile<'_>) -> Result<(Pushed, Vec<String>)> {
        let BuiltFile { table, config, files, prefix, inputs, notes } = built;
        let pushed = if files.is_empty() {
            Pushed { segments: 0, rows: 0, bytes: 0, replaced: 0 }
        } else if config.get(POSTFIX).is_some() {
            // A REFRESH table is meant to be overwritten.
            let by_time = !config.flag(EXCLUDE_TIME) && !PushSettings::of(table.config()?).is_refresh();
            self.push_with_postfix(table, files, inputs, by_time, || config.check_naming_keys())?
        } else {
            self.replace_if(table, files, inputs.clone(), &|latest| check_not_loaded(latest, &prefix, &inputs))?
        };
        Ok((pushed, notes))
    }
}

/// The build has checked this too, but another load may have added the rows since.
fn check_not_loaded(table: &Table, prefix: &str, inputs: &[String]) -> Result<()> {
    let mut others = table.segments().filter(|segment| !segment.name.starts_with(prefix));
    match others.find(|segment| segment.inputs.iter().any(|input| inputs.contains(input))) {
        None => Ok(()),
        Some(segment) => Err(Error::Invalid(format!(
            "the rows of this file are already in table `{}` (segment {}); with a `{POSTFIX}` in batchConfigMapStr they \
             are added once more",
            table.raw_name(),
            segment.name
        ))),
    }
}

/// A file that is sent again must replace its segments one for one, even if the node's memory limit has changed.
fn earlier_cut(table: &Table, names: &SegmentNames, fits_to_memory: bool) -> Option<u64> {
    const BLOCK_ROWS: u64 = 65_536;
    let names = file_push::names(names, 2);
    let first = table.segment(&names[0])?;
    (table.segment(&names[1]).is_some() || (fits_to_memory && first.rows >= BLOCK_ROWS)).then_some(first.rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keys_of_pinot() {
        let config = BatchConfig::from_json(
            r#"{"inputFormat":"CSV","recordReader.prop.delimiter":"|","segmentNameGenerator.configs.segment.name.postfix":"7_0","x":3}"#,
        )
        .unwrap();
        assert_eq!(config.format().unwrap(), Some(Format::CSV));
        assert_eq!(config.read_options().unwrap().delimiter, Some(b'|'));
        assert_eq!(config.get(POSTFIX), Some("7_0"));
        assert!(BatchConfig::from_json("[]").is_err());
        let thrift = BatchConfig::from_json(r#"{"inputFormat":"thrift","recordReader.prop.delimiter":"||"}"#).unwrap();
        assert!(thrift.format().is_err() && thrift.read_options().is_err());
    }
}
