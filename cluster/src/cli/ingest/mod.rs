//! `gamay ingest`: files become segments here, in this process, and go to the node in one push.

pub mod advice;
mod backfill;
pub mod bar;
pub mod find;
pub(super) mod follow;
pub mod job;
pub mod load;
pub mod outcome;
mod overwrite;
pub mod plan;

use self::bar::Bar;
use self::load::Load;
use self::outcome::Outcome;
use self::plan::TablePlan;
use crate::cli::client::{self, Client, encode};
use crate::cli::reading::ReadArgs;
use crate::cli::signals::cancel_on_signal;
use crate::cli::work_folder::WorkFolder;
use crate::{file_push, transforms};
use anyhow::{Context, Result, bail};
use clap::builder::ArgPredicate;
use cluster_catalog::command::INPUTS_MAX;
use cluster_ingest::locate::{self, S3Access};
use cluster_ingest::{Cancel, Compression, Format, ParseOptions, Progress, Source};
use serde_json::Value;
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::time::Instant;

/// Load CSV, JSON, Parquet, Avro or ORC files or Pinot segments into a table; text formats may be compressed with gzip or zstd
///
/// Without --schema, column types are inferred from all input. The table is created if missing. By default a bad row
/// fails the whole load, and no rows become visible.
#[derive(Debug, Clone, clap::Args)]
pub struct IngestArgs {
    /// Files to load atomically: paths, directories, glob patterns, http(s)://, s3://, gs:// or abfs:// URLs, or - for standard input
    #[arg(required_unless_present = "job", value_name = "FILE")]
    files: Vec<String>,
    /// Pinot batch job spec (YAML) that specifies the input files, table and segment names
    #[arg(long, value_name = "FILE", conflicts_with_all = ["files", "table", "schema", "table_config", "append", "replace"])]
    job: Option<PathBuf>,
    /// Value for ${NAME} in the job spec; other variables come from the environment
    #[arg(long = "value", value_name = "NAME=VALUE", requires = "job", value_parser = job::parse_value)]
    values: Vec<(String, String)>,
    /// Atomically replace the segments of a time range by the job's: UTC dates or RFC 3339 times, the end exclusive
    #[arg(long, value_name = "START..END", requires = "job", conflicts_with = "files", value_parser = backfill::Backfill::parse)]
    backfill: Option<backfill::Backfill>,
    /// Input format (default: from the file extension)
    #[arg(long, value_name = "csv|tsv|json|jsonl|parquet|avro|orc|pinot", value_parser = parse_format)]
    format: Option<Format>,
    /// Send JSON lines from standard input to a real-time table as they arrive; a missing table is created
    #[arg(long, conflicts_with_all = ["job", "replication", "sort", "rows_per_segment", "append", "replace", "on_error", "ReadArgs"])]
    follow: bool,
    /// The table
    #[arg(
        long,
        short = 't',
        required = false,
        required_unless_present = "job",
        default_value_if("job", ArgPredicate::IsPresent, "")
    )]
    pub table: String,
    /// Pinot schema in JSON (default: inferred from the input)
    #[arg(long, value_name = "FILE")]
    pub schema: Option<PathBuf>,
    /// Pinot table config in JSON
    #[arg(long, value_name = "FILE")]
    pub table_config: Option<PathBuf>,
    /// Number of servers that hold each segment of a new table (default: 1)
    #[arg(long, value_name = "N", conflicts_with_all = ["job", "table_config"], value_parser = clap::value_parser!(u32).range(1..=100))]
    replication: Option<u32>,
    /// Columns to sort the rows by; an existing table keeps its own order for later loads
    #[arg(long, value_delimiter = ',', value_name = "COLUMN,...")]
    pub sort: Vec<String>,
    /// The table's time column
    #[arg(long, value_name = "COLUMN")]
    pub time_column: Option<String>,
    /// Format of the time column in Pinot's syntax, such as 1:SECONDS:EPOCH or 1:DAYS:SIMPLE_DATE_FORMAT:yyyyMMdd
    /// (default: inferred)
    #[arg(long, value_name = "FORMAT", requires = "time_column", conflicts_with = "schema")]
    pub time_format: Option<String>,
    #[command(flatten)]
    pub reading: ReadArgs,
    /// Rows per segment (default: chosen to keep the number of segments low)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..4_294_967_295))]
    pub rows_per_segment: Option<u64>,
    /// Add the rows even if the same files have been loaded before
    #[arg(long, conflicts_with = "replace")]
    pub append: bool,
    /// Replace all rows of the table
    #[arg(long)]
    pub replace: bool,
    /// Load only the files whose rows are not in the table yet
    #[arg(long, conflicts_with_all = ["append", "replace", "job"])]
    skip_loaded: bool,
    /// Accept numeric times that are outside 1971 to 2071 in their column's unit
    #[arg(long, conflicts_with = "job")]
    allow_any_time: bool,
    /// Accept values such as 007 in a numeric column
    #[arg(long, conflicts_with = "job")]
    drop_leading_zeros: bool,
    #[arg(skip)]
    pub(super) keep_column_order: bool,
    /// On a bad row, `fail` the load or `reject` the row to a file (reject=FILE) that can be repaired and loaded;
    /// FILE.reasons lists the errors
    #[arg(long, default_value = "fail", value_name = "fail|reject[=FILE]")]
    on_error: String,
    /// Ignore input columns that are not in the schema, instead of failing
    #[arg(long)]
    pub ignore_unknown_columns: bool,
    /// Address of the controller; GAMAY_CONTROLLER sets the default
    #[arg(long, default_value_t = client::controller_address())]
    pub controller: String,
    /// Build the segments and report what would be pushed, without changing the node
    #[arg(long)]
    pub dry_run: bool,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

impl IngestArgs {
    fn parse_options(&self, is_first_load: bool) -> ParseOptions {
        let mut options = self.reading.parse_options();
        options.keep_column_order = self.keep_column_order;
        options.drop_leading_zeros = self.drop_leading_zeros;
        // Inference has just checked the times, or the user has given their format.
        options.allow_any_time = self.allow_any_time || is_first_load;
        options.time_format = self.time_column.clone().zip(self.time_format.clone());
        options
    }

    /// The file for rejected rows, if they are to be rejected.
    pub fn on_error(&self, sources: &[Source]) -> Result<Option<PathBuf>> {
        match self.on_error.split_once('=').map_or((self.on_error.as_str(), None), |(how, file)| (how, Some(file))) {
            ("fail", None) => Ok(None),
            ("reject", Some(file)) if !file.is_empty() => Ok(Some(PathBuf::from(file))),
            ("reject", None) => Ok(Some(rejected_name(&sources[0]))),
            _ => bail!("--on-error `{}` is none of fail, reject, reject=FILE", self.on_error),
        }
    }
}

/// `trips.csv.gz` has its rejected rows in `trips.rejected.csv`.
fn rejected_name(source: &Source) -> PathBuf {
    let ending = match source.format {
        Format::PINOT => "json",
        Format::Csv { delimiter: b'\t' } => "tsv",
        Format::Csv { .. } => "csv",
        Format::JsonLines => "jsonl",
        Format::Json | Format::Parquet | Format::Avro | Format::Orc => "json",
    };
    let name = Path::new(&source.name);
    let stem = stem(if source.compression == Compression::None { name } else { stem(name) }).display();
    PathBuf::from(format!("{stem}.rejected.{ending}"))
}

fn stem(name: &Path) -> &Path {
    name.file_stem().map_or(name, Path::new)
}

pub fn parse_format(text: &str) -> Result<Format, String> {
    Format::from_name(text).ok_or_else(|| "it is none of csv, tsv, json, jsonl, parquet, avro, orc, pinot".to_owned())
}

/// Arguments as the command line gives them, for loads that other commands begin.
pub fn arguments(line: &[&str]) -> Result<IngestArgs> {
    #[derive(clap::Parser)]
    struct Ingest {
        #[command(flatten)]
        args: IngestArgs,
    }
    let parsed = <Ingest as clap::Parser>::try_parse_from(std::iter::once(&"ingest").chain(line));
    Ok(parsed.context("the options of a load")?.args)
}

pub fn run(args: IngestArgs) -> Result<()> {
    if args.follow {
        return follow::run(&args);
    }
    let outcome = ingest(&args)?;
    if let Some(advice) = outcome.advice.as_ref().filter(|_| !args.json) {
        advice.print()?;
    }
    if args.json {
        println!("{}", serde_json::to_string_pretty(&outcome.to_json())?);
    } else {
        eprintln!("{}", outcome.summary(args.dry_run));
    }
    Ok(())
}

/// Loads the files and waits until they are visible.
pub fn ingest(args: &IngestArgs) -> Result<Outcome> {
    let started = Instant::now();
    let cancel = Cancel::new();
    cancel_on_signal(cancel.clone());
    let bar = Bar::new(args.json);
    if let Some(spec) = &args.job {
        let outcome = job::run(args, spec, &bar, &cancel);
        bar.finish();
        return outcome;
    }
    let controller = Client::controller(&args.controller)?;
    // What is not on this machine is copied to it, and stays until all is loaded.
    let folder = WorkFolder::create()?;
    let places = find::find(&args.files, args.format, &|text| bar.print(text), &cancel)?;
    if places.len() > INPUTS_MAX {
        bail!("{} files, and one push takes {INPUTS_MAX}; load them in parts", places.len());
    }
    let on_bytes = |progress: &Progress| bar.show(progress);
    let sources = locate::open(&places, args.format, folder.path(), &S3Access::default(), &on_bytes, &cancel)?;
    let on_error = args.on_error(&sources)?;
    let table = TablePlan::make(args, &controller, &sources, &|progress| bar.show(progress), &cancel)?;
    if !args.json && table.inferred {
        bar.print(&format!("columns of `{}`, found by reading the files:\n{}", table.raw_name, table.describe()));
    }
    table.notes.iter().for_each(|note| bar.note(note));
    let run = Run { args, controller: &controller, table: &table, folder: folder.path(), on_error, bar: &bar, cancel: &cancel, started };
    let outcome = if args.skip_loaded { run.load_new(sources) } else { run.load(sources) }?;
    bar.finish();
    Ok(outcome)
}

/// What the attempts of one command share.
struct Run<'a> {
    args: &'a IngestArgs,
    controller: &'a Client,
    table: &'a TablePlan,
    folder: &'a Path,
    on_error: Option<PathBuf>,
    bar: &'a Bar,
    cancel: &'a Cancel,
    started: Instant,
}

impl Run<'_> {
    fn load(&self, sources: Vec<Source>) -> Result<Outcome> {
        let Run { args, controller, table, folder, bar, cancel, .. } = *self;
        let fingerprint = file_push::fingerprint(&sources, cancel).context("read the files")?;
        let loaded = match (args.append, args.replace || !table.exists) {
            (true, _) => None,
            (false, true) => Some(HashMap::new()),
            (false, false) => Some(loaded(controller, table, Some(&fingerprint))?),
        };
        for setting in super::unused_settings::of_documents(&table.config, &table.schema) {
            bar.print(&format!("warning: {setting}"));
        }
        let (read, on_bytes) = (args.reading.options(), |progress: &Progress| bar.show(progress));
        let functions = transforms::plan(&table.schema, &table.config, &sources, &read, &on_bytes, cancel)?;
        if !functions.absent.is_empty() {
            let names = functions.absent.join("`, `");
            bar.print(&format!("ingestionConfig reads `{names}`, which no file was seen to have: NULL"));
        }
        let on_error = self.on_error.clone();
        let load = Load { args, functions, controller, table, folder, sources, fingerprint, on_error, loaded, bar, cancel };
        let (report, bytes, advice) = if args.dry_run {
            load.dry_run()?
        } else {
            let (report, bytes) = load.push()?;
            (report, bytes, None)
        };
        Ok(Outcome {
            segments: report.segments.len() as u64,
            rows: report.rows,
            bytes,
            rows_rejected: report.rows_rejected,
            reject_files: report.reject_files,
            advice,
            ..self.nothing_loaded()?
        })
    }

    /// Leaves out the files that the table has, and copies of earlier files in the list. If another load adds some of
    /// the rest meanwhile, this one starts again without them.
    fn load_new(&self, sources: Vec<Source>) -> Result<Outcome> {
        let Run { controller, table, bar, cancel, .. } = *self;
        let mut files = Vec::new();
        for source in sources {
            let columns = table.schema.columns().iter().map(|column| column.name.clone()).collect();
            files.push((file_push::content_digest(&source, columns, cancel)?, source));
        }
        let mut known = if table.exists { loaded(controller, table, None)? } else { HashMap::new() };
        loop {
            let is_known = |(digest, source): &mut (u64, Source)| known.insert(*digest, source.name.clone()).is_some();
            let skipped: Vec<_> = files.extract_if(.., is_known).map(|(_, source)| source.name).collect();
            find::left_out(&skipped, "rows are loaded already", &|text| bar.print(text));
            if files.is_empty() {
                // The load that added them may not have been acknowledged.
                if !self.args.dry_run {
                    controller.await_brokers(&table.raw_name)?;
                }
                return self.nothing_loaded();
            }
            let error = match self.load(files.iter().map(|(_, source)| source.clone()).collect()) {
                Err(error) if !cancel.is_cancelled() => error,
                outcome => return outcome,
            };
            match loaded(controller, table, None) {
                Ok(now) if files.iter().any(|(digest, _)| now.contains_key(digest)) => known = now,
                _ => return Err(error),
            }
            Load::remove_leftovers(self.folder).context("clear the temporary folder")?;
        }
    }

    fn nothing_loaded(&self) -> Result<Outcome> {
        Ok(Outcome {
            table: self.table.raw_name.clone(),
            schema: serde_json::from_str(&self.table.schema.to_json()).context("write the schema")?,
            segments: 0,
            rows: 0,
            bytes: 0,
            rows_rejected: 0,
            reject_files: Vec::new(),
            seconds: self.started.elapsed().as_secs_f64(),
            advice: None,
        })
    }
}

/// The files whose rows are in the table, by the digest of what they hold, and where. The very same files are refused at once:
/// the catalog would do it as well, when all is built.
fn loaded(controller: &Client, table: &TablePlan, fingerprint: Option<&str>) -> Result<HashMap<u64, String>> {
    let (raw_name, table_type) = (&table.raw_name, table.config.table_type.name());
    let prefix = fingerprint.map(|fingerprint| format!("{}_", file_push::name_prefix(raw_name, fingerprint)));
    let segments = controller.get_latest(&format!("/segments/{}/metadata?type={table_type}", encode(raw_name)))?.success()?;
    let mut loaded = HashMap::new();
    for (name, segment) in segments.as_object().context("the controller's list of segments is damaged")? {
        if prefix.as_ref().is_some_and(|prefix| name.starts_with(prefix)) {
            bail!(
                "the same data is in table `{raw_name}` already (segment {name}); --append adds it once more, --replace replaces all rows of the table"
            );
        }
        for digest in segment["inputDigests"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            let digest = u64::from_str_radix(digest, 16).context("the controller's list of files is damaged")?;
            loaded.insert(digest, format!("table `{raw_name}` (segment {name})"));
        }
    }
    Ok(loaded)
}
