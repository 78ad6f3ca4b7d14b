//! `gamay ingest - --follow`: sends lines to a table's embedded stream as they arrive.

use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use cluster_ingest::table_settings::INFERRED_SCHEMA;
use cluster_ingest::{Cancel, Format, InferOptions, Source, infer_schema};
use cluster_stream::APPEND_BYTES_MAX;
use cluster_types::retry::RetryPolicy;
use cluster_types::{Schema, StreamConfig, TableConfig};
use serde_json::{Value, json};

use super::IngestArgs;
use crate::cli::client::{Client, encode};
use crate::cli::signals::cancel_on_signal;
use crate::cli::work_folder::WorkFolder;

const BATCH_BYTES: usize = 1 << 20;
const LINE_BYTES_MAX: usize = APPEND_BYTES_MAX / 2;
/// How long a node may be unavailable. Backpressure is waited out without a limit.
const OUTAGE_MAX: Duration = Duration::from_secs(600);
const RETRY: RetryPolicy = RetryPolicy::constant_millis(250);

pub(super) fn run(args: &IngestArgs) -> Result<()> {
    ensure!(args.files == ["-"], "--follow reads standard input: tail -F FILE | gamay ingest - --table NAME --follow");
    ensure!(matches!(args.format, None | Some(Format::Json | Format::JsonLines)), "--follow reads only JSON lines");
    let cancel = Cancel::new();
    cancel_on_signal(cancel.clone());
    let controller = Client::controller(&args.controller)?;
    let name = args.table.strip_suffix("_REALTIME").unwrap_or(&args.table);
    let exists = table_exists(&controller, name)?;
    if exists && (args.schema.is_some() || args.table_config.is_some() || args.time_column.is_some()) {
        eprintln!("warning: table `{name}` exists, so its schema and config stay as they are");
    }
    let (sender, chunks) = mpsc::sync_channel(16);
    let reader = std::thread::spawn(move || read_lines(&sender));
    let (mut rows, mut created) = (0, None);
    while let Some(batch) = next_batch(&chunks, &cancel) {
        let is_object = |line: &[u8]| line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line).starts_with(b"{");
        ensure!(
            rows > 0 || batch.split(|byte| *byte == b'\n').any(is_object),
            "--follow reads one JSON object per line, and the input starts with something else; nothing was sent"
        );
        if rows == 0 && !args.dry_run {
            eprintln!("note: lines that do not fit the schema become no rows; see SELECT * FROM system.dead_letters");
        }
        if !exists && created.is_none() {
            let (schema, config) = plan_table(args, name, &batch, &cancel)?;
            if !args.dry_run {
                create_table(&controller, &schema, &config)?;
            }
            eprintln!("{} real-time table `{name}`: {schema}", if args.dry_run { "would create" } else { "created" });
            created = Some(schema);
        }
        if !args.dry_run {
            send(&controller, name, &batch, &cancel)
                .with_context(|| format!("stopped after {rows} acknowledged lines"))?;
        }
        rows += batch.iter().filter(|byte| **byte == b'\n').count();
    }
    if !cancel.is_cancelled() {
        reader.join().expect("the reader does not panic").with_context(|| format!("stopped after {rows} lines"))?;
    }
    if args.json {
        println!("{:#}", json!({"table": name, "rows": rows, "createdSchema": created, "dryRun": args.dry_run}));
    } else {
        eprintln!("{} {rows} lines to `{name}`", if args.dry_run { "would send" } else { "sent" });
    }
    Ok(())
}

/// Sends the complete lines that have arrived before it blocks for more. Blank lines are dropped.
fn read_lines(chunks: &SyncSender<Vec<u8>>) -> Result<()> {
    let mut input = BufReader::with_capacity(BATCH_BYTES, std::io::stdin());
    let (mut chunk, mut line) = (Vec::new(), Vec::new());
    while input.by_ref().take(LINE_BYTES_MAX as u64 + 1).read_until(b'\n', &mut line).context("read standard input")?
        > 0
    {
        ensure!(line.len() <= LINE_BYTES_MAX, "a line is longer than {LINE_BYTES_MAX} bytes");
        if !line.trim_ascii().is_empty() {
            chunk.extend_from_slice(line.trim_ascii());
            chunk.push(b'\n');
        }
        line.clear();
        if !chunk.is_empty() && !input.buffer().contains(&b'\n') {
            chunks.send(std::mem::take(&mut chunk))?;
        }
    }
    Ok(())
}

/// Joins what arrived during the previous request.
fn next_batch(chunks: &Receiver<Vec<u8>>, cancel: &Cancel) -> Option<Vec<u8>> {
    while !cancel.is_cancelled() {
        match chunks.recv_timeout(Duration::from_millis(100)) {
            Ok(mut batch) => {
                while batch.len() < BATCH_BYTES
                    && let Ok(chunk) = chunks.try_recv()
                {
                    batch.extend(chunk);
                }
                return Some(batch);
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => break,
        }
    }
    None
}

/// Retries under one idempotency key, so the lines are stored exactly once.
fn send(controller: &Client, table: &str, lines: &[u8], cancel: &Cancel) -> Result<()> {
    let (key, mut last_answer, mut warned) = (uuid::Uuid::new_v4().to_string(), Instant::now(), false);
    let mut backoff = RETRY.backoff();
    loop {
        let answer = controller.post_rows(table, Some(&key), lines);
        let status = answer.as_ref().map_or(503, |answer| answer.status);
        let Err(error) = answer.and_then(|answer| answer.success()) else { return Ok(()) };
        if status == 429 {
            last_answer = Instant::now();
        }
        if !matches!(status, 429 | 502..=504) || cancel.is_cancelled() || last_answer.elapsed() > OUTAGE_MAX {
            return Err(error);
        }
        if !std::mem::replace(&mut warned, true) {
            eprintln!("retrying: {error:#}");
        }
        std::thread::sleep(backoff.next_delay());
    }
}

/// Fails if a table of that name exists and has no embedded stream.
pub(in crate::cli) fn table_exists(controller: &Client, name: &str) -> Result<bool> {
    let answer = controller.get(&format!("/tables/{}", encode(name)))?;
    if answer.status == 404 || answer.body == json!({}) {
        return Ok(false);
    }
    ensure!(
        is_embedded(&answer.success()?["REALTIME"]),
        "`{name}` is not a REALTIME table with \"streamType\": \"http\""
    );
    Ok(true)
}

fn is_embedded(config: &Value) -> bool {
    TableConfig::from_json(&config.to_string()).is_ok_and(|config| StreamConfig::is_embedded_table(&config))
}

pub(in crate::cli) fn table_config(name: &str, time_column: Option<&str>) -> Value {
    let stream = json!({"streamType": "http", "realtime.segment.flush.threshold.time": "1h"});
    json!({
        "tableName": name,
        "tableType": "REALTIME",
        "segmentsConfig": {"replication": "1", "timeColumnName": time_column},
        "ingestionConfig": {"streamIngestionConfig": {"streamConfigMaps": [stream]}},
    })
}

/// A schema that is already stored under the table's name is kept.
pub(in crate::cli) fn create_table(controller: &Client, schema: &Value, config: &Value) -> Result<()> {
    let stored = controller.post("/schemas?override=false", schema)?;
    if stored.status == 409 {
        eprintln!("warning: schema {} exists, and the table uses it unchanged", schema["schemaName"]);
    } else {
        stored.success().context("create the schema")?;
    }
    controller.post("/tables", config)?.success().map(drop).context("create the table")
}

fn plan_table(args: &IngestArgs, name: &str, sample: &[u8], cancel: &Cancel) -> Result<(Value, Value)> {
    let read = |path: &Path| std::fs::read_to_string(path).with_context(|| format!("read {}", path.display()));
    let mut config = match &args.table_config {
        Some(path) => json!(TableConfig::from_json(&read(path)?)?),
        None => table_config(name, None),
    };
    ensure!(is_embedded(&config), "--follow needs a REALTIME table config with \"streamType\": \"http\"");
    let configured = config["segmentsConfig"]["timeColumnName"].as_str().map(str::to_owned);
    let time_column = args.time_column.clone().or(configured);
    let mut schema = match &args.schema {
        Some(path) => json!(Schema::from_json(&read(path)?)?),
        None => {
            let (time_column, time_format) = (time_column.clone(), args.time_format.clone());
            infer(
                name,
                sample,
                &InferOptions { time_column, time_format, skip_bad_rows: true, ..InferOptions::default() },
                cancel,
            )?
        }
    };
    config["segmentsConfig"]["timeColumnName"] =
        json!(time_column.as_deref().or(schema["dateTimeFieldSpecs"][0]["name"].as_str()));
    let custom = &config["metadata"]["customConfigs"];
    ensure!(custom.is_null() || custom.is_object(), "metadata.customConfigs of the table config must be an object");
    if args.schema.is_none() && custom[INFERRED_SCHEMA].is_null() {
        // A type that was guessed from the first lines must not truncate later values.
        config["metadata"]["customConfigs"][INFERRED_SCHEMA] = json!("true");
    }
    (schema["schemaName"], config["tableName"]) = (json!(name), json!(name));
    Ok((schema, config))
}

fn infer(name: &str, sample: &[u8], options: &InferOptions, cancel: &Cancel) -> Result<Value> {
    let folder = WorkFolder::create()?;
    let path = folder.path().join("stdin.jsonl");
    std::fs::write(&path, sample).with_context(|| format!("write {}", path.display()))?;
    let mut schema = json!(infer_schema(name, &[Source::from_path(path)?], options, &|_| {}, cancel)?.schema);
    // The first lines say little about the range of later values.
    let lists = schema.as_object_mut().into_iter().flat_map(|all| all.values_mut()).filter_map(Value::as_array_mut);
    lists.flatten().filter(|field| field["dataType"] == "INT").for_each(|field| field["dataType"] = json!("LONG"));
    Ok(schema)
}
