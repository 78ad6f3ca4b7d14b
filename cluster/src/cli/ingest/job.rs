//! `gamay ingest --job`: Pinot's batch job spec. Every input file becomes segments of its own, called as the spec says.

use super::IngestArgs;
use super::bar::Bar;
use super::outcome::Outcome;
use super::overwrite;
use crate::cli::client::{Client, encode};
use crate::cli::unused_settings::of_documents;
use crate::cli::work_folder::WorkFolder;
use crate::controller::push;
use crate::{file_push, segment_value, transforms};
use anyhow::{Context, Result, anyhow, bail};
use cluster_controller::unused_settings::{self, UnusedSetting};
use cluster_ingest::job_spec::{JobSpec, SegmentFacts};
use cluster_ingest::locate::{self, Access, Place, S3Access};
use cluster_ingest::table_settings::PushSettings;
use cluster_ingest::{BuiltSegment, Cancel, IngestJob, IngestOptions, rename_segment};
use cluster_types::{Role, Schema, TableConfig, TableName, TableType};
use segfmt::RowSet;
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

/// Ending of a segment's file.
const ENDING: &str = "segment";

struct Job<'a> {
    args: &'a IngestArgs,
    spec: JobSpec,
    /// Keys of the spec that have no effect.
    unused: Vec<UnusedSetting>,
    access: Access,
    schema: Schema,
    config: TableConfig,
    bar: &'a Bar,
    cancel: &'a Cancel,
}

/// Segment files by their names, and what they were made of.
#[derive(Default)]
struct Made {
    files: BTreeMap<String, PathBuf>,
    inputs: Vec<u64>,
    rows: u64,
    bytes: u64,
    rows_rejected: u64,
}

pub fn parse_value(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("it is not NAME=VALUE")?;
    Ok((name.trim().to_owned(), value.to_owned()))
}

/// Puts values in the place of `${NAME}`: those given, else the environment's. What has none stays.
fn filled(text: &str, values: &[(String, String)]) -> String {
    let (mut filled, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once("${") {
        filled.push_str(before);
        let (name, end) = after.split_once('}').unwrap_or((after, ""));
        let given = values.iter().rev().find(|(known, _)| known == name).map(|(_, value)| value.clone());
        match given.or_else(|| std::env::var(name).ok()) {
            Some(value) => {
                filled.push_str(&value);
                rest = end;
            }
            None => {
                filled.push_str("${");
                rest = after;
            }
        }
    }
    filled + rest
}

pub fn run(args: &IngestArgs, path: &Path, bar: &Bar, cancel: &Cancel) -> Result<Outcome> {
    let started = Instant::now();
    let text = cluster_ingest::read_document(path).with_context(|| format!("read {}", path.display()))?;
    let text = filled(&text, &args.values);
    let spec = JobSpec::parse(&path.display().to_string(), &text)?;
    if args.backfill.is_some() && !(spec.job_type.creates() && spec.job_type.pushes()) {
        bail!("a backfill needs a jobType that creates and pushes segments, such as SegmentCreationAndTarPush");
    }
    if spec.job_type.creates() {
        // An invalid value would hide the effect of the keys next to it.
        spec.reading().and(spec.parse_options()).and_then(|_| spec.name_generator())?;
    }
    let unused = unused_settings::find("job spec", &JobSpec::document(&text)?, JobSpec::effect);
    let controllers = controllers(args, &spec)?;
    let access = spec.access()?;
    let (schema, config) = documents(&spec, &access, controllers.first(), cancel)?;
    config.validate(&schema)?;
    for setting in unused.iter().chain(&of_documents(&config, &schema)) {
        bar.print(&format!("warning: {setting}"));
    }
    let job = Job { args, spec, unused, access, schema, config, bar, cancel };
    let folder = WorkFolder::create()?;
    let output = job.output()?;
    let mut made =
        if job.spec.job_type.creates() { job.create(folder.path(), output.as_deref())? } else { Made::default() };
    if !job.spec.job_type.creates() {
        made.files = segments_in(output.as_deref().expect("a push alone has an output folder"))?;
    }
    if job.spec.job_type.pushes() {
        for (name, path) in std::mem::take(&mut made.files) {
            let parent = output.as_deref().filter(|_| job.spec.job_type.creates()).or(path.parent());
            let stem = std::path::absolute(parent.expect("a file has a folder").join(&name))?;
            if job.spec.pushes_file(&stem.to_string_lossy())? {
                made.files.insert(name, path);
            }
        }
    }
    let table = job.config.name()?.to_string();
    if let Some(backfill) = args.backfill.as_ref().filter(|_| args.dry_run) {
        for controller in &controllers {
            backfill.segments(controller, &table)?.iter().for_each(|name| bar.print(&format!("would replace {name}")));
        }
    }
    if job.spec.job_type.pushes() && !args.dry_run {
        for controller in &controllers {
            let Some(backfill) = &args.backfill else {
                job.push(controller, &mut made)?;
                continue;
            };
            let names: Vec<String> = made.files.keys().cloned().collect();
            let id = backfill.replace(controller, &table, &names, || job.push(controller, &mut made))?;
            bar.print(&format!("the backfill's segmentLineageEntryId is {id}"));
        }
        // Only the pushed segments: the folder may hold other files.
        for path in made.files.values().filter(|_| job.spec.clean_up_output_dir == Some(true)) {
            fs::remove_file(path).with_context(|| format!("cleanUpOutputDir: remove {}", path.display()))?;
        }
    }
    Ok(Outcome {
        table: job.config.name()?.raw(),
        schema: serde_json::from_str(&job.schema.to_json()).context("write the schema")?,
        segments: made.files.len() as u64,
        rows: made.rows,
        bytes: made.bytes,
        rows_rejected: made.rows_rejected,
        reject_files: Vec::new(),
        seconds: started.elapsed().as_secs_f64(),
        advice: None,
    })
}

/// Those of the spec; without any, the one that the command line or the environment names.
fn controllers(args: &IngestArgs, spec: &JobSpec) -> Result<Vec<Client>> {
    if let Some(token) = spec.auth_token.as_deref().filter(|token| !token.is_empty()) {
        crate::cli::connection::use_token(token);
    }
    if spec.pinot_cluster_specs.is_empty() {
        return Ok(vec![Client::controller(&args.controller)?]);
    }
    spec.pinot_cluster_specs.iter().map(|cluster| Client::controller(&cluster.controller_uri)).collect()
}

/// The table's schema and config: from where the spec says, else from the controller.
fn documents(
    spec: &JobSpec,
    access: &Access,
    controller: Option<&Client>,
    cancel: &Cancel,
) -> Result<(Schema, TableConfig)> {
    let name = TableName::parse(&spec.table_spec.table_name)?;
    let read = |uri: &Option<String>| uri.as_deref().map(|uri| locate::read_text_with(uri, access, cancel)).transpose();
    let (schema, config) = (read(&spec.table_spec.schema_uri)?, read(&spec.table_spec.table_config_uri)?);
    let known = match (&schema, &config, controller) {
        (Some(_), Some(_), _) | (_, _, None) => Value::Null,
        (_, _, Some(controller)) => {
            let raw = name.raw();
            let found = controller.get(&format!("/tableConfigs/{}", encode(&raw)))?;
            found
                .success()
                .with_context(|| format!("table `{raw}`; make it first, or say its schemaURI and tableConfigURI"))?
        }
    };
    let schema = schema.unwrap_or_else(|| known["schema"].to_string());
    let config = match config {
        None => known["offline"].to_string(),
        // A controller answers with the configs of both types.
        Some(text) => match serde_json::from_str::<Value>(&text) {
            Ok(document) if document["OFFLINE"].is_object() => document["OFFLINE"].to_string(),
            _ => text,
        },
    };
    Ok((Schema::from_json(&schema).context("schemaURI")?, TableConfig::from_json(&config).context("tableConfigURI")?))
}

impl Job<'_> {
    /// The folder for segment files.
    fn output(&self) -> Result<Option<PathBuf>> {
        let Some(uri) = &self.spec.output_dir_uri else { return Ok(None) };
        let path = match uri.split_once("://") {
            Some(("file", path)) => path,
            Some((scheme, _)) => {
                bail!("outputDirURI `{uri}`: segments are written to folders of this machine, not to {scheme}")
            }
            None => uri.strip_prefix("file:").unwrap_or(uri),
        };
        Ok(Some(PathBuf::from(path)))
    }

    fn create(&self, folder: &Path, output: Option<&Path>) -> Result<Made> {
        let (format, read) = self.spec.reading()?;
        let places = self.places()?;
        let on_progress = |progress: &cluster_ingest::Progress| self.bar.show(progress);
        let sources = locate::open_with(&places, format, folder, &self.access, &on_progress, self.cancel)?;
        let functions = transforms::plan(&self.schema, &self.config, &sources, &read, &on_progress, self.cancel)?;
        let by_folder = self.spec.name_generator()?.by_folder;
        let mut numbers: HashMap<String, usize> = HashMap::new();
        let mut made = Made::default();
        for (number, (place, source)) in places.iter().zip(sources).enumerate() {
            let name = place.name();
            let parent = if by_folder { name.rsplit_once('/').map_or("", |(parent, _)| parent) } else { "" };
            let sequence = numbers.entry(parent.to_owned()).or_default();
            let folder = folder.join(format!("file-{number}"));
            let mut options =
                IngestOptions::new(&self.config.name()?.raw(), folder.join("segments"), folder.join("spill"));
            options.threads = std::thread::available_parallelism().map_or(1, usize::from);
            options.read = read.clone();
            options.transforms = functions.clone();
            // Pinot's segments hold what the schema names and leave the rest of a file out.
            options.ignore_unknown = true;
            let (schema, table_config) = (self.schema.clone(), self.config.clone());
            let job = IngestJob { sources: vec![source], schema, table_config, options };
            self.create_one(&job, &name, *sequence, output, &mut made)?;
            *sequence += 1;
        }
        Ok(made)
    }

    /// The input files: those of the folder that the patterns take.
    fn places(&self) -> Result<Vec<Place>> {
        let uri = self.spec.input_dir_uri.as_deref().expect("a job that reads files has it");
        let resolved = self.access.resolve(uri).map_err(|reason| anyhow!("inputDirURI: {reason}"))?;
        let (written, uri, mut taken) = (uri, resolved.as_str(), Vec::new());
        for place in locate::expand_with(uri, &self.access, self.cancel)?.places {
            let name = place.name();
            let below = name.strip_prefix(uri.strip_prefix("file://").unwrap_or(uri)).unwrap_or(&name);
            let below = below.trim_start_matches('/');
            let deep = below.contains('/');
            if self.spec.takes(&place.name_under(written), below)? && (self.spec.search_recursively || !deep) {
                taken.push(place);
            }
        }
        if taken.is_empty() {
            let uri = locate::redacted(uri);
            bail!("inputDirURI `{uri}`: no file there fits includeFileNamePattern and excludeFileNamePattern");
        }
        Ok(taken)
    }

    /// Segments of one input file.
    fn create_one(
        &self,
        job: &IngestJob,
        input: &str,
        sequence: usize,
        output: Option<&Path>,
        made: &mut Made,
    ) -> Result<()> {
        let (report, notes) =
            job.run_with(&self.spec.parse_options()?, &|_| Ok(()), &|progress| self.bar.show(progress), self.cancel)?;
        notes.iter().for_each(|note| self.bar.note(note));
        if report.segments.is_empty() && self.spec.fail_on_empty_segment {
            bail!("{input}: it has no rows, and failOnEmptySegment is true");
        }
        made.inputs.extend(&report.contents);
        made.rows += report.rows;
        made.rows_rejected += report.rows_rejected;
        for (k, built) in report.segments.iter().enumerate() {
            let mut name = self.name(built, input, sequence)?;
            if k > 0 {
                // A file of more rows than one segment takes.
                name.push_str(&format!("_{k}"));
            }
            name.extend(self.args.backfill.as_ref().map(|backfill| backfill.suffix.as_str()));
            let bytes = rename_segment(&built.path, &name).with_context(|| format!("name segment {name}"))?;
            let mut path = built.path.clone();
            if let Some(output) = output.filter(|_| !self.args.dry_run) {
                path = output.join(format!("{name}.{ENDING}"));
                if path.exists() && !made.files.contains_key(&name) {
                    overwrite::check_output(&self.spec, &self.unused, &built.path, &path)?;
                }
                if path.exists() && !self.spec.overwrite_output {
                    self.bar.print(&format!(
                        "{} is there already and stays; overwriteOutput: true replaces it",
                        path.display()
                    ));
                } else {
                    fs::create_dir_all(output).with_context(|| format!("make {}", output.display()))?;
                    let copy = tempfile::Builder::new().prefix(".gamay-").tempfile_in(output).and_then(|copy| {
                        fs::copy(&built.path, copy.path())?;
                        Ok(copy.persist(&path)?)
                    });
                    copy.with_context(|| format!("write {}", path.display()))?;
                }
            }
            made.bytes += bytes;
            if made.files.insert(name.clone(), path).is_some() {
                bail!(
                    "{input}: another file gives a segment of the same name, `{name}`; segmentNameGeneratorSpec with configs: \
                     {{use.global.directory.sequence.id: true}} numbers all files"
                );
            }
        }
        Ok(())
    }

    fn name(&self, built: &BuiltSegment, input: &str, sequence: usize) -> Result<String> {
        let table = self.config.name()?.with_type(TableType::Offline).to_string();
        let (segment, _) = push::open(&built.path, &built.name)?;
        let time = self.config.segments_config.time_column_name.as_deref().and_then(|name| segment.column(name));
        let bounds =
            time.map(|column| Ok::<_, segfmt::Error>((column.min(RowSet::NonNull)?, column.max(RowSet::NonNull)?)));
        let times = match bounds.transpose()? {
            Some((Some(min), Some(max))) => Some((segment_value::text(&min), segment_value::text(&max))),
            _ => None,
        };
        let settings = PushSettings::of(&self.config);
        let millis = built.min_time.zip(built.max_time).or_else(|| self.parsed(times.as_ref()?));
        self.args.backfill.iter().try_for_each(|backfill| backfill.check_input(input, millis))?;
        let facts = SegmentFacts {
            table: &table,
            input,
            sequence,
            times,
            millis,
            appended: !settings.is_refresh(),
            hourly: settings.is_hourly(),
        };
        self.spec.name_generator()?.name(&facts).map_err(|e| anyhow!("segmentNameGeneratorSpec: {e}"))
    }

    /// Times of a column such as `yyyyMMdd` in milliseconds.
    fn parsed(&self, (min, max): &(String, String)) -> Option<(i64, i64)> {
        use shard_plan::datetime::{Pattern, Zone};
        let column = self.schema.column(self.config.segments_config.time_column_name.as_deref()?)?;
        let Role::DateTime { format: cluster_types::DateTimeFormat::SimpleDate { pattern, zone }, .. } = &column.role
        else {
            return None;
        };
        let (pattern, zone) =
            (Pattern::new(pattern.as_deref()?).ok()?, Zone::parse(zone.as_deref().unwrap_or("UTC")).ok()?);
        Some((pattern.parse(min, &zone)?, pattern.parse(max, &zone)?))
    }

    /// Sends the files in one push; a segment of the same name is replaced.
    fn push(&self, controller: &Client, made: &mut Made) -> Result<()> {
        if made.files.is_empty() {
            bail!("there are no segments to push");
        }
        let table = self.config.name()?.to_string();
        let mode = if PushSettings::of(&self.config).replaces_all() && self.args.backfill.is_none() {
            "replaceAll"
        } else {
            for name in overwrite::check_table(controller, &table, &self.unused, &made.files)? {
                self.bar.print(&format!(
                    "warning: replacing segment {name}, which holds other rows; append.uuid.to.segment.name: true keeps both"
                ));
            }
            "replaceByName"
        };
        let table = encode(&table);
        let begun = controller.post(&format!("/pushes?tableName={table}&mode={mode}"), &Value::Null)?.success()?;
        let id = begun["pushId"].as_str().context("the controller's answer has no pushId")?;
        let send = || -> Result<Value> {
            for (name, path) in &made.files {
                if self.cancel.is_cancelled() {
                    bail!("cancelled");
                }
                let sent = controller.put_file(&format!("/pushes/{id}/segments/{}", encode(name)), path)?;
                sent.success().with_context(|| format!("send {}", path.display()))?;
            }
            let said = json!({"inputs": file_push::input_names(&made.inputs)});
            controller.post(&format!("/pushes/{id}/commit"), &said)?.success()
        };
        match send() {
            Ok(pushed) => {
                let number = |key: &str| pushed[key].as_u64().unwrap_or(0);
                (made.rows, made.bytes) = (number("rows"), number("bytes"));
                Ok(())
            }
            Err(error) => {
                if let Err(error) = controller.delete(&format!("/pushes/{id}")) {
                    tracing::debug!(error = %format!("{error:#}"), "cancel the push");
                }
                Err(error)
            }
        }
    }
}

/// Segment files of a folder and below it, by their names.
pub fn segments_in(folder: &Path) -> Result<BTreeMap<String, PathBuf>> {
    let mut files = BTreeMap::new();
    for place in locate::expand(&folder.display().to_string(), &S3Access::default(), &Cancel::new())?.places {
        let Place::Local(path) = place else { continue };
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        // An archive of Pinot is sent as well, and the controller converts it.
        let stem = [ENDING, "tar.gz"].iter().find_map(|ending| name.strip_suffix(&format!(".{ending}")));
        if let Some(stem) = stem
            && let Some(other) = files.insert(stem.to_owned(), path.clone())
        {
            bail!(
                "{} and {} would replace each other as segment `{stem}`; rename one",
                other.display(),
                path.display()
            );
        }
    }
    if files.is_empty() { bail!("{}: no segments are there", folder.display()) } else { Ok(files) }
}
