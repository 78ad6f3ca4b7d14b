//! `SegmentGenerationAndPushTask`: loads each new file of a folder once.

use super::Planning;
use crate::attempt::Attempt;
use crate::config::{NODE_CREDENTIALS, Settings, TaskConfig};
use crate::counted;
use crate::metadata::Metadata;
use crate::subtask::Work;
use anyhow::{Context, Error, Result, anyhow, ensure};
use cluster_catalog::State;
use cluster_controller::allowed_sources::{ALLOWED_SOURCES, AllowedSources};
use cluster_controller::ingest::{ALLOW_LOCAL_FILES, allows_local_files};
use cluster_controller::push::SegmentFile;
use cluster_ingest::job_spec::FilePattern;
use cluster_ingest::locate::{self, Access, Place};
use cluster_ingest::{Cancel, Format, IngestJob, IngestOptions, ParseOptions, ReadOptions, file_push};
use cluster_types::TableConfig;
use std::collections::BTreeSet;
use xxhash_rust::xxh3::xxh3_128;

#[derive(Debug)]
pub(crate) struct Ingest(Vec<Folder>);

#[derive(Debug)]
struct Folder {
    uri: String,
    written_uri: String,
    include: Option<FilePattern>,
    exclude: Option<FilePattern>,
    format: Option<Format>,
    read: ReadOptions,
    parse: ParseOptions,
    access: Access,
}

impl Folder {
    fn new(config: &TaskConfig) -> Result<Folder> {
        let uri = config.get("inputDirURI").context("set inputDirURI")?;
        let is_known = locate::is_object_uri(uri) || uri.starts_with("file:/");
        ensure!(
            is_known || (uri.starts_with('/') && !uri.contains("://")),
            "inputDirURI must be an absolute path, file://, s3://, gs://, az:// or abfss://"
        );
        let pattern = |key| config.get(key).map(FilePattern::new).transpose().map_err(Error::msg);
        let format = |name| Format::from_name(name).with_context(|| format!("inputFormat `{name}` is not supported"));
        let (reader, store) = (config.under("recordReader.prop.").0, config.under("input.fs.prop."));
        let access = Access::for_uri(uri, |key| store.get(key).map(str::to_owned));
        let access = access.map_err(|reason| anyhow!("input.fs.prop: {reason}"))?;
        Ok(Folder {
            uri: access.resolve(uri).map_err(|reason| anyhow!("inputDirURI: {reason}"))?,
            written_uri: uri.to_owned(),
            include: pattern("includeFileNamePattern")?,
            exclude: pattern("excludeFileNamePattern")?,
            format: config.get("inputFormat").map(format).transpose()?,
            read: ReadOptions::from_properties(&reader).map_err(Error::msg)?,
            parse: ParseOptions::from_properties(&reader).map_err(Error::msg)?,
            access,
        })
    }

    /// Whoever may edit a table config would otherwise read with the rights of the node.
    fn check_allowed(&self, state: &State, uri: &str) -> Result<()> {
        check_readable(state, &self.uri, uri)?;
        if let Some(file) = self.access.key_file() {
            ensure!(file.starts_with('/'), "input.fs.prop.gcpKey must be an absolute path");
            check_readable(state, file, file).map_err(|error| anyhow!("input.fs.prop.gcpKey: {error}"))?;
        }
        ensure!(
            !locate::is_object_uri(uri)
                || self.access.has_credentials()
                || Settings::of(state.configs()).node_credentials,
            "set input.fs.prop.accessKey and secretKey (Azure: accessKey or sasToken; Google: jsonKey), or the cluster \
             config {NODE_CREDENTIALS}=true"
        );
        Ok(())
    }

    fn selects(&self, file: &str) -> bool {
        self.include.iter().all(|pattern| pattern.fits(file)) && !self.exclude.iter().any(|pattern| pattern.fits(file))
    }
}

/// Checks `uri`, which is the place that the config names or a file below it.
fn check_readable(state: &State, configured: &str, uri: &str) -> Result<()> {
    let sources = AllowedSources::of(state);
    let is_listed = sources.lists(configured);
    // Whoever writes to a listed folder can put links there.
    ensure!(!is_listed || sources.allows_path(uri), "{uri} leads out of {ALLOWED_SOURCES}; remove the link");
    ensure!(
        !sources.is_internal_path(uri) || sources.is_internal_path(configured),
        "{uri} leads into a data directory or the deep store; remove the link"
    );
    ensure!(
        locate::is_object_uri(uri) || is_listed || allows_local_files(state.configs()),
        "to read local files, list their folder in the cluster config {ALLOWED_SOURCES}, or set {ALLOW_LOCAL_FILES}=true"
    );
    Ok(())
}

impl Ingest {
    pub fn new(config: &TaskConfig, table: &TableConfig) -> Result<Ingest> {
        ensure!(!table.has_primary_key_index(), "the rows of an upsert or dedup table must come through its stream");
        let batch = table.ingestion_config.as_ref().and_then(|ingestion| ingestion.other.get("batchIngestionConfig"));
        match batch
            .and_then(|batch| batch["batchConfigMaps"].as_array())
            .filter(|_| config.get("inputDirURI").is_none())
        {
            None => Ok(Ingest(vec![Folder::new(config)?])),
            Some(maps) => {
                let folders = maps.iter().map(|map| Folder::new(&TaskConfig::from_json(map).overridden_by(config)));
                folders.collect::<Result<_>>().map(Ingest)
            }
        }
    }

    pub fn plan(&self, planning: &Planning<'_>) -> Result<Vec<Work>> {
        let (mut work, mut seen) = (Vec::new(), BTreeSet::new());
        for (source, folder) in self.0.iter().enumerate() {
            folder.check_allowed(planning.state, &folder.uri)?;
            for place in locate::expand_with(&folder.uri, &folder.access, &Cancel::new())?.places {
                let (file, is_selected) = (place.name(), folder.selects(&place.name_under(&folder.written_uri)));
                let is_new = planning.metadata.get::<String>(planning.state, &file_id(&file)).is_none();
                if work.len() < planning.subtasks_max && is_new && is_selected && seen.insert(file_id(&file)) {
                    work.push(Work::Ingest { source, file });
                }
            }
        }
        Ok(work)
    }

    pub fn run(&self, attempt: &Attempt<'_>, metadata: &Metadata, source: usize, file: &str) -> Result<()> {
        let (table, id) = (&attempt.table, file_id(file));
        if metadata.get::<String>(&attempt.state, &id).is_some() {
            return attempt.complete("the file was already loaded");
        }
        let folder = self.0.get(source).context("its entry in batchConfigMaps was removed")?;
        folder.check_allowed(&attempt.state, file)?;
        let prefix = format!("{}_{id}", table.raw_name());
        let outputs = build(attempt, folder, file, &prefix)?;
        let mut changes = attempt.claim.completed(&format!("{file} became {}", counted(outputs.len(), "segment")));
        changes.ops.extend(metadata.put(&id, &file).ops);
        // They exist if the metadata was deleted to load the files again.
        let earlier: Vec<_> = table.segments().filter(|segment| segment.name.starts_with(&prefix)).cloned().collect();
        attempt.publish(&earlier, table, outputs, changes)
    }
}

fn file_id(file: &str) -> String {
    format!("{:032x}", xxh3_128(locate::canonical_uri(file).as_bytes()))
}

fn build(attempt: &Attempt<'_>, folder: &Folder, file: &str, prefix: &str) -> Result<Vec<SegmentFile>> {
    let (scratch, cancel, table) = (attempt.scratch.path(), &attempt.claim.cancel, &attempt.table);
    let place = Place::object(file).unwrap_or_else(|| Place::Local(file.into()));
    let sources = locate::open_with(&[place], folder.format, scratch, &folder.access, &|_| {}, cancel)?;
    let (schema, table_config, memory) = (attempt.schema.clone(), attempt.config.clone(), attempt.reserve_memory()?);
    let mut options = IngestOptions::new(&table.raw_name(), scratch.join("segments"), scratch.join("spill"));
    prefix.clone_into(&mut options.names.prefix);
    options.identity = attempt.minion.controller.reserve_identity(table, &file_push::names(&options.names, 1)[0])?;
    options.transforms =
        cluster_broker::transforms::plan(&schema, &table_config, &sources, &folder.read, &|_| {}, cancel)?;
    // The other half of the memory is for the reader and the segment writer.
    (options.read, options.ignore_unknown, options.memory_bytes) = (folder.read.clone(), true, memory.bytes() / 2);
    let (job, mut parse) = (IngestJob { sources, schema, table_config, options }, folder.parse.clone());
    parse.fit_segments_to_memory = true;
    let level = attempt.minion.controller.state().feature_level();
    let (report, _) = attempt.throttled(|| Ok(job.run_at_level(level, &parse, &|_| Ok(()), &|_| {}, cancel)?))?;
    Ok(report
        .segments
        .into_iter()
        .map(|built| SegmentFile { name: built.name, path: built.path, checked: false })
        .collect())
}
