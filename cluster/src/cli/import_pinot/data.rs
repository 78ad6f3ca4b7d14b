//! `--data`: makes a table's segments equal to Pinot's, and then starts its consumers.
//!
//! Each push records which Pinot segment it came from, so the catalog is the only state and any host can resume.

use super::args::ImportArgs;
use super::offsets::Handover;
use super::present::{Present, check_started};
use super::removed_rows;
use super::report::{Copied, Entry};
use super::segments::{self, SourceSegment};
use super::transfer::Transfer;
use crate::cli::client::{Client, encode};
use crate::cli::sql::grouped;
use crate::cli::work_folder::WorkFolder;
use anyhow::{Context, Result, bail, ensure};
use cluster_api::source_cluster::SourceCluster;
use cluster_catalog::command::ROWS_MAX;
use cluster_controller::realtime::Checkpoint;
use cluster_ingest::pinot::{check_field_configs, check_table_config};
use cluster_ingest::{Cancel, parallel};
use cluster_types::sync::lock;
use cluster_types::{Schema, TableConfig, TableType, feature_level};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Pinot may replace or delete a listed segment before it is downloaded.
const RETRY_DELAYS_MS: [u64; 3] = [0, 100, 1000];
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct DataImport<'a> {
    pub args: &'a ImportArgs,
    pub pinot: &'a SourceCluster,
    pub gamay: &'a Client,
    pub cancel: &'a Cancel,
}

/// An OFFLINE or a REALTIME table.
struct Table {
    name: String,
    schema: Schema,
    config: TableConfig,
    pinot_config: Value,
}

impl DataImport<'_> {
    pub fn copy_table(&self, entry: &mut Entry) -> Result<()> {
        let tables = self.tables(&entry.name)?;
        let mut reports: Vec<_> =
            tables.iter().map(|of| Copied { table: of.name.clone(), ..Copied::default() }).collect();
        let mut outcome =
            tables.iter().zip(&mut reports).try_for_each(|(table, report)| self.sync(table, report, entry));
        // Pinot may have moved rows to the OFFLINE half and expired them in the other, between the two listings.
        if outcome.is_ok() && !self.args.dry_run && reports.get(1).is_some_and(|realtime| !realtime.already_started) {
            outcome = self.sync(&tables[0], &mut reports[0], entry);
        }
        entry.data = reports;
        outcome
    }

    /// The OFFLINE half comes first.
    fn tables(&self, name: &str) -> Result<Vec<Table>> {
        let source = self.pinot.table(name)?;
        // The stored config has the dialect too.
        let path = format!("/tableConfigs/{}", encode(name));
        let stored = if self.args.dry_run { source.clone() } else { self.gamay.get_latest(&path)?.success()? };
        let table = |half: &str| {
            let config = TableConfig::from_json(&stored[half].to_string())?;
            check_table_config(&config)?;
            let upsert = &source[half]["upsertConfig"];
            ensure!(
                half == "realtime" || upsert.is_null() || upsert["mode"] == "NONE",
                "upsert on an OFFLINE table is not supported, and its segments hold replaced rows; export its rows instead"
            );
            let schema = Schema::from_json(&stored["schema"].to_string())?;
            // A table that the user has created may lack Pinot's settings, or some of its columns.
            let is_copied = |name: &str| schema.columns().iter().any(|column| column.name.eq_ignore_ascii_case(name));
            let fields = source[half]["fieldConfigList"].as_array().into_iter().flatten();
            check_field_configs(fields.filter(|field| field["name"].as_str().is_some_and(is_copied)))?;
            Ok(Table { name: config.name()?.to_string(), schema, config, pinot_config: source[half].clone() })
        };
        ["offline", "realtime"].into_iter().filter(|half| source[half].is_object()).map(table).collect()
    }

    fn sync(&self, table: &Table, report: &mut Copied, entry: &mut Entry) -> Result<()> {
        let mut outcome = self.sync_once(table, report, entry);
        for delay_ms in RETRY_DELAYS_MS {
            if outcome.is_err() && !self.args.dry_run && !self.cancel.is_cancelled() {
                std::thread::sleep(Duration::from_millis(delay_ms));
                outcome = self.sync_once(table, report, entry);
            }
        }
        outcome.with_context(|| table.name.clone())
    }

    fn sync_once(&self, table: &Table, report: &mut Copied, entry: &mut Entry) -> Result<()> {
        let listed = segments::list(self.pinot, &entry.name, table.config.table_type, self.cancel)?;
        let present = Present::read(self.gamay, &table.name)?;
        if table.config.table_type == TableType::Offline {
            return self.mirror(table, listed.iter().filter(|segment| segment.rows > 0).collect(), &present, report);
        }

        let path = format!("/tables/{}/checkpoint", encode(&table.name));
        let checkpoint: Option<Checkpoint> = serde_json::from_value(self.read(&path)?).context("read the offsets")?;
        if let Some(mut checkpoint) = checkpoint.filter(|checkpoint| !checkpoint.partitions.is_empty()) {
            // A controller that fails during the start leaves the partitions added and the table paused.
            if checkpoint.paused
                && self.read(&format!("/tables/{}/pauseStatus", encode(&table.name)))?["comment"] == "created paused"
            {
                checkpoint.paused = false;
                self.start(&path, &json!(checkpoint))?;
            }
            report.already_started = true;
            return check_started(&listed, &present, &checkpoint, entry);
        }
        if table.config.has_primary_key_index() {
            self.check_keyed(table, &listed, entry)?;
        }
        let Handover { segments, partitions } = Handover::plan(&listed, table.config.has_primary_key_index())?;
        self.mirror(table, listed.iter().filter(|of| segments.contains_key(&of.name)).collect(), &present, report)?;

        let positions: Vec<_> = partitions.values().collect();
        self.start(&path, &json!({"segments": segments, "partitions": positions, "paused": false}))?;
        report.start_offsets = partitions.values().map(|next| (next.id, next.start.offset)).collect();
        Ok(())
    }

    fn start(&self, path: &str, checkpoint: &Value) -> Result<()> {
        if self.args.dry_run {
            return Ok(());
        }
        match self.gamay.put(&format!("{path}?checkOffsets=true"), checkpoint)?.success() {
            Err(error) if error.to_string().contains("has offsets") => {
                bail!("Kafka lacks the messages after Pinot's segments: {error}; force a commit in Pinot, and repeat")
            }
            outcome => outcome.map(drop).context("start the consumers"),
        }
    }

    fn check_keyed(&self, table: &Table, listed: &[SourceSegment], entry: &mut Entry) -> Result<()> {
        let level = self.read("/cluster/versions")?["featureLevel"].as_u64();
        let needed = feature_level::UPSERT_HISTORY;
        ensure!(
            level >= Some(needed.into()),
            "upsert and dedup tables need feature level {needed}; finalize the upgrade"
        );
        let (upsert, dedup) = (table.config.upsert(&table.schema)?, table.config.dedup(&table.schema)?);
        if let Some(reason) = upsert.as_ref().and_then(|_| removed_rows::find(&table.pinot_config, listed)) {
            let finding = format!("{reason}, so deleted or expired keys could return");
            ensure!(
                self.args.allow_removed_keys,
                "{finding}; export its current rows and load them with `gamay ingest`, or add --allow-removed-keys and \
                 check the result with --verify"
            );
            entry.find("differs", finding);
        }
        let has_upsert_ttl = upsert.as_ref().is_some_and(|upsert| upsert.has_ttl());
        let differences = [
            (
                has_upsert_ttl || dedup.is_some_and(|dedup| dedup.ttl.is_some()),
                "the TTL applies only once the table consumes, so all imported keys must fit in memory, 50 bytes each",
            ),
            (has_upsert_ttl, "each key keeps its latest stored row, also if Pinot has forgotten the key"),
        ];
        for (_, finding) in differences.into_iter().filter(|(applies, _)| *applies) {
            entry.find("differs", finding.to_owned());
        }
        Ok(())
    }

    /// Deletes before it copies, so that an interrupted import lacks rows but never has one twice.
    fn mirror(&self, table: &Table, wanted: Vec<&SourceSegment>, present: &Present, report: &mut Copied) -> Result<()> {
        let names: BTreeSet<&String> = wanted.iter().map(|segment| &segment.name).collect();
        let stale: Vec<&String> = present.names.iter().filter(|name| !names.contains(name)).collect();
        if let Some(name) = stale.iter().find(|name| !present.is_imported(name)) {
            bail!(
                "segment `{name}` did not come from Pinot, so an import could double its rows; delete it, or leave the \
                 table out of --tables if it has been cut over"
            );
        }
        ensure!(
            stale.is_empty() || !wanted.is_empty(),
            "Pinot has no segments left; the imported ones were kept, so delete them if that is intended"
        );
        for names in stale.chunks(ROWS_MAX) {
            if !self.args.dry_run {
                self.gamay.post(&format!("/segments/{}/delete", encode(&table.name)), &json!(names))?.success()?;
            }
            report.deleted += names.len();
        }

        let (unchanged, missing): (Vec<_>, Vec<_>) = wanted.into_iter().partition(|segment| present.has(segment));
        report.unchanged = unchanged.len().saturating_sub(report.copied);
        if self.args.dry_run {
            (report.copied, report.rows) = (missing.len(), total_rows(&missing));
            return Ok(());
        }
        self.copy_segments(table, &missing, report)
    }

    fn copy_segments(&self, table: &Table, segments: &[&SourceSegment], report: &mut Copied) -> Result<()> {
        let (DataImport { pinot, gamay, cancel, .. }, Table { name, schema, config, .. }) = (self, table);
        let (folder, threads) = (WorkFolder::create()?, self.args.parallel);
        let memory_bytes = hwprofiles::Facts::detect().usable_memory_bytes() / 2 / u64::from(threads);
        let transfer = Transfer { pinot, gamay, schema, config, scratch: folder.path(), memory_bytes, cancel };

        let (count, rows) = (report.copied + segments.len(), grouped(report.rows.saturating_add(total_rows(segments))));
        let progress = Mutex::new((report, Instant::now()));
        let copy = |segment: &&SourceSegment| {
            transfer.copy(segment).with_context(|| format!("segment `{}`", segment.name))?;
            let (report, due) = &mut *lock(&progress);
            report.copied += 1;
            report.rows += segment.rows;
            if Instant::now() >= *due || report.copied == count {
                eprintln!("{name}: {} of {count} segments, {} of {rows} rows", report.copied, grouped(report.rows));
                *due = Instant::now() + PROGRESS_INTERVAL;
            }
            Ok(())
        };
        parallel::try_map(threads.into(), segments, copy).map(drop)
    }

    /// Null for a table that a dry run has not created.
    fn read(&self, path: &str) -> Result<Value> {
        let response = self.gamay.get_latest(path)?;
        if response.status == 404 && self.args.dry_run { Ok(Value::Null) } else { response.success() }
    }
}

fn total_rows(segments: &[&SourceSegment]) -> u64 {
    segments.iter().map(|segment| segment.rows).fold(0, u64::saturating_add)
}
