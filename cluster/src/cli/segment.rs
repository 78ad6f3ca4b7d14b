//! `gamay segment`: segment files without a node.

use super::answer::table::{self, Rows};
use super::client::{self, Client};
use super::ingest::bar::Bar;
use super::ingest::find::{find, left_out};
use super::look::{ask, literal};
use super::reading::ReadArgs;
use super::sql::grouped;
use super::unused_settings;
use super::work_folder::WorkFolder;
use crate::controller::push;
use crate::{segment_value, transforms};
use anyhow::{Context, Result, bail};
use cluster_ingest::locate::{self, Place, S3Access};
use cluster_ingest::{Cancel, Format, InferOptions, IngestJob, IngestOptions, infer_schema_with};
use cluster_types::{Schema, TableConfig, TableName, TableType, hex};
use segfmt::{RegionKind, RowSet};
use serde_json::{Value, json};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

/// Build, inspect and verify segments
#[derive(Debug, clap::Args)]
pub struct SegmentArgs {
    #[command(subcommand)]
    command: SegmentCommand,
}

#[derive(Debug, clap::Subcommand)]
enum SegmentCommand {
    /// Build segment files from data files
    Build(BuildArgs),
    /// List the segments of a node
    List(ListArgs),
    /// Show how the columns of a node's segment are stored
    Show(ShowArgs),
    /// Describe the contents of a segment file
    Inspect(InspectArgs),
    /// Verify every byte of segment files; exit code 1 if any is corrupt
    Verify(VerifyArgs),
    #[command(flatten)]
    Recovery(super::undelete::SegmentRecovery),
}

#[derive(Debug, clap::Args)]
struct BuildArgs {
    /// Input files: paths, directories, glob patterns, or http(s), s3, gs, az or abfss URLs
    #[arg(required = true, value_name = "FILE")]
    files: Vec<String>,
    /// Target table
    #[arg(long, short = 't')]
    table: String,
    /// Output directory; created if missing
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Pinot schema in JSON (default: inferred from the input)
    #[arg(long, value_name = "FILE")]
    schema: Option<PathBuf>,
    /// Pinot table config in JSON
    #[arg(long, value_name = "FILE")]
    table_config: Option<PathBuf>,
    /// Columns to sort the rows by
    #[arg(long, value_delimiter = ',', value_name = "COLUMN,...")]
    sort: Vec<String>,
    #[command(flatten)]
    reading: ReadArgs,
    /// Rows per segment (default: chosen to keep the number of segments low)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..4_294_967_295))]
    rows_per_segment: Option<u64>,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
struct ListArgs {
    /// List only this table's segments
    table: Option<String>,
    /// Address of the broker; GAMAY_BROKER sets the default
    #[arg(long, default_value_t = client::broker_address())]
    broker: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
struct ShowArgs {
    table: String,
    segment: String,
    /// Address of the broker; GAMAY_BROKER sets the default
    #[arg(long, default_value_t = client::broker_address())]
    broker: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
struct InspectArgs {
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
struct VerifyArgs {
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub fn run(args: SegmentArgs) -> Result<()> {
    match args.command {
        SegmentCommand::Build(args) => build(args),
        SegmentCommand::List(args) => list(args),
        SegmentCommand::Show(args) => show(args),
        SegmentCommand::Inspect(args) => inspect(args),
        SegmentCommand::Verify(args) => verify(args),
        SegmentCommand::Recovery(command) => command.run(),
    }
}

fn list(args: ListArgs) -> Result<()> {
    let plain = |name: &str| name.chars().all(|c| c.is_alphanumeric() || matches!(c, '_' | '.'));
    let quoted = |name: String| if plain(&name) { name } else { format!("\"{}\"", name.replace('"', "\"\"")) };
    let of = args.table.map_or_else(String::new, |table| format!(" FROM {}", quoted(table)));
    ask(&Client::broker(&args.broker)?, &format!("SHOW SEGMENTS{of}"))?.print(args.json)
}

fn show(args: ShowArgs) -> Result<()> {
    let sql = format!(
        "SELECT name, type, encoding, bytes, index_bytes, distinct_values, null_rows, min_value, max_value, indexes \
         FROM system.columns WHERE table_name = {} AND segment_name = {} ORDER BY name",
        literal(&args.table),
        literal(&args.segment)
    );
    let columns = ask(&Client::broker(&args.broker)?, &sql)?;
    if columns.is_empty() {
        bail!("table `{0}` has no segment `{1}`; `gamay segment list {0}` lists them", args.table, args.segment);
    }
    columns.print(args.json)
}

/// Builds segments from the files of a folder, for the table of a config; with `format` from those of that format alone.
pub fn build_folder(data: &Path, format: Option<Format>, out: &Path, config: &Path, schema: &Path) -> Result<()> {
    let text = cluster_ingest::read_document(config).with_context(|| format!("read {}", config.display()))?;
    let table = TableConfig::from_json(&text).with_context(|| config.display().to_string())?.table_name;
    let say = |text: &str| eprintln!("{text}");
    let mut places = find(&[data.display().to_string()], None, &say, &Cancel::new())?;
    if let Some(format) = format {
        let (taken, other): (Vec<Place>, Vec<Place>) =
            places.into_iter().partition(|place| Format::of_file(&place.name()) == Some(format));
        left_out(&other.iter().map(Place::name).collect::<Vec<_>>(), "names tell another format", &say);
        places = taken;
        if places.is_empty() {
            bail!("{} has no files of the format that -format says", data.display());
        }
    }
    let args = BuildArgs {
        files: Vec::new(),
        table,
        out: out.to_owned(),
        schema: Some(schema.to_owned()),
        table_config: Some(config.to_owned()),
        sort: Vec::new(),
        reading: ReadArgs::default(),
        rows_per_segment: None,
        json: false,
    };
    build_places(args, &places)
}

fn build(args: BuildArgs) -> Result<()> {
    let places = find(&args.files, None, &|text| eprintln!("{text}"), &Cancel::new())?;
    build_places(args, &places)
}

fn build_places(args: BuildArgs, places: &[Place]) -> Result<()> {
    let name = TableName::parse(&args.table)?;
    let raw = name.raw();
    let folder = WorkFolder::create()?;
    let sources = locate::open(places, None, folder.path(), &S3Access::default(), &|_| {}, &Cancel::new())?;
    let read = args.reading.options();
    let (parse, bar) = (args.reading.parse_options(), Bar::new(true));
    let read_text =
        |path: &Path| cluster_ingest::read_document(path).with_context(|| format!("read {}", path.display()));
    let config = match &args.table_config {
        Some(path) => TableConfig::from_json(&read_text(path)?).with_context(|| path.display().to_string())?,
        None => TableConfig::new(&name, TableType::Offline),
    };
    let schema = match &args.schema {
        Some(path) => Schema::from_json(&read_text(path)?).with_context(|| path.display().to_string())?,
        None => {
            let complex_types = config.complex_types().cloned();
            let options = InferOptions { read: read.clone(), complex_types, ..InferOptions::default() };
            let found = infer_schema_with(&raw, &sources, &options, &parse, &|_| {}, &Cancel::new())?;
            found.notes.iter().for_each(|note| bar.note(note));
            found.schema
        }
    };
    config.validate(&schema)?;
    unused_settings::warn(&unused_settings::of_documents(&config, &schema));
    let mut options = IngestOptions::new(&raw, &args.out, folder.path().join("spill"));
    options.sort = args.sort;
    options.rows_per_segment = args.rows_per_segment;
    options.threads = std::thread::available_parallelism().map_or(1, usize::from);
    options.transforms = transforms::plan(&schema, &config, &sources, &read, &|_| {}, &Cancel::new())?;
    options.read = read;
    let job = IngestJob { sources, schema, table_config: config, options };
    let (report, notes) = job.run_with(&parse, &|_| Ok(()), &|_| {}, &Cancel::new())?;
    notes.iter().for_each(|note| bar.note(note));
    if report.segments.is_empty() {
        bail!("the files hold no rows");
    }
    if args.json {
        let segments = report.segments.iter().map(|segment| {
            json!({"name": segment.name, "path": segment.path, "rows": segment.rows, "bytes": segment.bytes, "digest": hex::encode(&segment.digest)})
        });
        println!("{}", serde_json::to_string_pretty(&segments.collect::<Vec<_>>())?);
    } else {
        for segment in &report.segments {
            println!("{}  {} rows  {} bytes", segment.path.display(), grouped(segment.rows), grouped(segment.bytes));
        }
    }
    Ok(())
}

fn inspect(args: InspectArgs) -> Result<()> {
    let name = args.file.display().to_string();
    let (segment, bytes) = push::open(&args.file, &name)?;
    let info = segment.info();
    let columns = segment.columns().iter().map(describe).collect::<segfmt::Result<Vec<_>>>()?;
    if args.json {
        let shown = json!({
            "name": info.name,
            "table": info.table,
            "rows": segment.rows(),
            "bytes": bytes,
            "blocks": segment.blocks(),
            "edition": segment.edition(),
            "digest": hex::encode(&segment.digest()),
            "sortColumns": info.sort_columns,
            "timeColumn": info.time_column,
            "identity": {
                "clusterId": hex::encode(&info.identity.cluster_id),
                "tableIncarnation": info.identity.table_incarnation,
                "ordinal": info.identity.ordinal,
                "generation": info.identity.generation,
                "schemaVersion": info.identity.schema_version,
                "indexVersion": info.identity.index_version,
            },
            "columns": columns.iter().map(|(row, indexes)| json!({
                "name": row[0], "type": row[1], "cardinality": row[2], "encodedBytes": row[3], "nullRows": row[4],
                "min": row[5], "max": row[6], "indexes": indexes,
            })).collect::<Vec<_>>(),
        });
        println!("{}", serde_json::to_string_pretty(&shown)?);
        return Ok(());
    }
    println!("segment {} of table {}", info.name, info.table);
    println!(
        "{} rows in {} blocks, {} bytes, edition {}",
        grouped(segment.rows()),
        segment.blocks(),
        grouped(bytes),
        segment.edition()
    );
    println!("digest {}", hex::encode(&segment.digest()));
    if !info.sort_columns.is_empty() {
        println!("sorted by {}", info.sort_columns.join(", "));
    }
    println!();
    let names = ["column", "type", "cardinality", "bytes", "nulls", "min", "max", "indexes"].map(str::to_owned);
    let types = ["STRING", "STRING", "LONG", "LONG", "LONG", "STRING", "STRING", "STRING"].map(str::to_owned);
    let rows: Vec<Vec<Value>> = columns
        .into_iter()
        .map(|(mut row, indexes)| {
            row.push(Value::String(indexes.join(" ")));
            row
        })
        .collect();
    table::table(Rows { names: &names, types: &types, rows: &rows }, &mut io::stdout().lock())?;
    Ok(())
}

/// Name, type, cardinality, bytes, nulls, min, max; and the kinds of its indexes.
fn describe(column: &segfmt::Column) -> segfmt::Result<(Vec<Value>, Vec<&'static str>)> {
    let array = if column.multi_value() { "_ARRAY" } else { "" };
    let bound = |value: Option<segfmt::Value>| {
        value.map_or(Value::Null, |value| Value::String(shorten(&segment_value::text(&value))))
    };
    let row = vec![
        Value::String(column.name().to_owned()),
        Value::String(format!("{}{array}", column.data_type().pinot_name())),
        column.cardinality().map_or(Value::Null, Value::from),
        Value::from(column.encoded_bytes()),
        Value::from(column.null_rows()),
        bound(column.min(RowSet::NonNull)?),
        bound(column.max(RowSet::NonNull)?),
    ];
    let kinds = [
        (column.has_dictionary(), "dictionary"),
        (column.is_sorted(), "sorted"),
        (column.region(RegionKind::Inverted).is_some(), "inverted"),
        (column.region(RegionKind::Range).is_some(), "range"),
        (column.region(RegionKind::Bloom).is_some(), "bloom"),
    ];
    Ok((row, kinds.into_iter().filter(|(there, _)| *there).map(|(_, kind)| kind).collect()))
}

fn shorten(text: &str) -> String {
    const SHOWN: usize = 24;
    match text.char_indices().nth(SHOWN) {
        Some((cut, _)) => format!("{}...", &text[..cut]),
        None => text.to_owned(),
    }
}

fn verify(args: VerifyArgs) -> Result<()> {
    let checked: Vec<(&PathBuf, Result<segfmt::verify::Report>)> =
        args.files.iter().map(|path| (path, verify_file(path))).collect();
    if args.json {
        let shown = checked.iter().map(|(path, report)| match report {
            Ok(report) => json!({"path": path, "intact": true, "rows": report.rows, "bytes": report.bytes, "digest": hex::encode(&report.digest)}),
            Err(error) => json!({"path": path, "intact": false, "error": format!("{error:#}")}),
        });
        println!("{}", serde_json::to_string_pretty(&shown.collect::<Vec<_>>())?);
    } else {
        for (path, report) in &checked {
            match report {
                Ok(report) => println!(
                    "{}: intact ({} rows, {} pages, {} bytes)",
                    path.display(),
                    grouped(report.rows),
                    grouped(report.pages),
                    grouped(report.bytes)
                ),
                Err(error) => println!("{}: damaged: {error:#}", path.display()),
            }
        }
    }
    let damaged = checked.iter().filter(|(_, report)| report.is_err()).count();
    if damaged == 0 { Ok(()) } else { bail!("{damaged} of {} segment files are damaged", checked.len()) }
}

fn verify_file(path: &Path) -> Result<segfmt::verify::Report> {
    let file = File::open(path).with_context(|| format!("open {}", path.display()))?;
    let bytes = file.metadata().with_context(|| format!("read the size of {}", path.display()))?.len();
    let read_at = |offset: u64, len: usize| push::read_exact_at(&file, offset, len);
    Ok(segfmt::verify::verify_segment(read_at, bytes)?)
}
