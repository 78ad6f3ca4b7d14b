//! One load: build the segments and push them, or say what would be pushed.

use super::IngestArgs;
use super::advice::{Advice, sort_candidates};
use super::bar::Bar;
use super::outcome::rejected;
use super::plan::TablePlan;
use crate::cli::client::{Client, encode};
use crate::controller::push;
use crate::file_push;
use anyhow::{Context, Result, anyhow, bail};
use cluster_ingest::{
    BuiltSegment, Cancel, IngestJob, IngestOptions, IngestReport, OnError, OnSegment, SegmentNames, Source, Transforms,
};
use hwprofiles::Facts;
use segfmt::Identity;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const SEGMENTS: &str = "segments";
const SPILL: &str = "spill";

/// One run, from the plan to the answer.
pub struct Load<'a> {
    pub args: &'a IngestArgs,
    pub controller: &'a Client,
    pub table: &'a TablePlan,
    pub functions: Transforms,
    /// For all that is set down meanwhile.
    pub folder: &'a Path,
    pub sources: Vec<Source>,
    pub fingerprint: String,
    pub on_error: Option<PathBuf>,
    /// Files that must not come again.
    pub loaded: Option<HashMap<u64, String>>,
    pub bar: &'a Bar,
    pub cancel: &'a Cancel,
}

impl Load<'_> {
    /// Deletes what a failed load has left in its folder.
    pub(super) fn remove_leftovers(folder: &Path) -> std::io::Result<()> {
        let left = [SEGMENTS, SPILL].map(|name| folder.join(name));
        left.iter().filter(|path| path.exists()).try_for_each(std::fs::remove_dir_all)
    }

    fn names(&self, push: &str) -> SegmentNames {
        let prefix = file_push::name_prefix(&self.table.raw_name, &self.fingerprint);
        SegmentNames { prefix, first: 0, postfix: self.args.append.then(|| push.to_owned()) }
    }

    fn build(
        &self,
        folder: &Path,
        sort: &[String],
        names: SegmentNames,
        identity: Identity,
        level: u32,
        on_segment: &OnSegment<'_>,
    ) -> Result<IngestReport> {
        let mut options = IngestOptions::new(&self.table.raw_name, folder.join(SEGMENTS), folder.join(SPILL));
        options.sort = sort.to_vec();
        options.rows_per_segment = self.args.rows_per_segment;
        options.threads = std::thread::available_parallelism().map_or(1, usize::from);
        // The node has most of the machine, where it is the same one.
        options.memory_bytes = options.memory_bytes.max(Facts::detect().usable_memory_bytes() / 8);
        options.on_error = self.on_error.clone().map_or(OnError::Fail, |file| OnError::Reject { file });
        options.loaded = self.loaded.clone();
        options.ignore_unknown = self.args.ignore_unknown_columns;
        options.read = self.args.reading.options();
        options.transforms = self.functions.clone();
        options.names = names;
        options.identity = identity;
        let job = IngestJob {
            sources: self.sources.clone(),
            schema: self.table.schema.clone(),
            table_config: self.table.config.clone(),
            options,
        };
        let parse = self.args.parse_options(self.table.inferred);
        let built = job.run_at_level(level, &parse, on_segment, &|progress| self.bar.show(progress), self.cancel);
        let (report, notes) = built.map_err(|error| {
            let repeated = matches!(error, cluster_ingest::Error::Repeated { .. });
            let error = anyhow::Error::new(error);
            match (repeated, self.args.replace) {
                (false, _) => error,
                (true, true) => anyhow!("{error}; leave the file out"),
                (true, false) => {
                    anyhow!("{error}; leave the file out with --skip-loaded, or load the rows once more with --append")
                }
            }
        })?;
        notes.iter().for_each(|note| self.bar.note(note));
        if report.segments.is_empty() {
            let names: Vec<&str> = self.sources.iter().map(|source| source.name.as_str()).collect();
            let rejected = match report.reject_files.as_slice() {
                [] => String::new(),
                files => format!(": {}", rejected(report.rows_rejected, files)),
            };
            bail!("{}: there are no rows to load{rejected}", names.join(", "));
        }
        Ok(report)
    }

    pub fn dry_run(&self) -> Result<(IngestReport, u64, Option<Advice>)> {
        let started = Instant::now();
        let build = |sort: &[String], to: &str| {
            let level = cluster_catalog::state::LEVEL_MAX;
            self.build(&self.folder.join(to), sort, self.names("dry-run"), Identity::default(), level, &|_| Ok(()))
        };
        let bytes = |report: &IngestReport| report.segments.iter().map(|segment| segment.bytes).sum::<u64>();
        let report = build(&self.args.sort, "as-asked")?;
        let mut advice = Advice::of(&report.segments)?;
        let sorted = !self.args.sort.is_empty() || !self.table.config.table_index_config.sorted_column.is_empty();
        // A build for each candidate: only where that is soon done, and where a reject file is not written anew.
        const SOON: Duration = Duration::from_secs(20);
        if !sorted && self.on_error.is_none() && started.elapsed() < SOON {
            let (first, _) = push::open(&report.segments[0].path, &report.segments[0].name)?;
            let mut tried = Vec::new();
            for column in sort_candidates(&first) {
                let other = build(std::slice::from_ref(&column), &format!("by-{}", tried.len()))?;
                tried.push((bytes(&other), column));
            }
            let before = bytes(&report);
            // Smaller by less than a twentieth is not worth a word.
            if let Some((after, column)) = tried.into_iter().min().filter(|(after, _)| after * 20 < before * 19) {
                let less = 100 - after * 100 / before.max(1);
                let why = format!(
                    "segments are {less} % smaller, and filters on `{column}` read only the rows that they need"
                );
                advice.sort.push((column, why));
            }
        }
        let total = bytes(&report);
        Ok((report, total, Some(advice)))
    }

    pub fn push(&self) -> Result<(IngestReport, u64)> {
        self.table.apply(self.controller)?;
        let pushed = self.push_into_table();
        if pushed.is_err()
            && let Err(error) = self.table.take_back(self.controller)
        {
            tracing::warn!(error = %format!("{error:#}"), table = %self.table.raw_name, "the table that was made for the push stays, empty");
        }
        pushed
    }

    fn push_into_table(&self) -> Result<(IngestReport, u64)> {
        let mode = if self.args.replace { "replaceAll" } else { "append" };
        let table = encode(&format!("{}_{}", self.table.raw_name, self.table.config.table_type.name()));
        let begun = self.controller.post(&format!("/pushes?tableName={table}&mode={mode}"), &Value::Null)?.success()?;
        let id = begun["pushId"].as_str().context("the controller's answer has no pushId")?.to_owned();
        let sent = self.controller.renewing_push(&id, || self.build_and_send(&begun, &id));
        match sent {
            Ok(report) => {
                let mut said = json!({"inputs": file_push::input_names(&report.contents)});
                // Another load may have added the same files since this one looked.
                if !self.args.append && !self.args.replace && begun["supportsOnlyNewInputs"] == true {
                    said["onlyNewInputs"] = true.into();
                }
                let pushed = self.controller.post(&format!("/pushes/{id}/commit"), &said)?.success()?;
                Ok((report, pushed["bytes"].as_u64().unwrap_or(0)))
            }
            Err(error) => {
                if let Err(error) = self.controller.delete(&format!("/pushes/{id}")).and_then(|answer| answer.success())
                {
                    tracing::debug!(error = %format!("{error:#}"), "cancel the push");
                }
                Err(error)
            }
        }
    }

    fn build_and_send(&self, begun: &Value, id: &str) -> Result<IngestReport> {
        let names = self.names(id);
        let wanted = file_push::names(&names, file_push::segments_at_most(&self.sources, self.args.rows_per_segment));
        let (identity, level) = reserve(self.controller, begun, id, &wanted)?;
        // Each segment goes as soon as it is built: the node verifies and stores it while the next ones are made.
        let report =
            self.build(self.folder, &self.args.sort, names, identity, level, &|segment| Ok(self.send(id, segment)?))?;
        self.bar.message("commit");
        Ok(report)
    }

    fn send(&self, id: &str, segment: &BuiltSegment) -> Result<()> {
        if self.cancel.is_cancelled() {
            bail!("cancelled");
        }
        let path = format!("/pushes/{id}/segments/{}", encode(&segment.name));
        self.controller
            .put_file(&path, &segment.path)?
            .success()
            .with_context(|| format!("send segment {}", segment.name))?;
        Ok(())
    }
}

/// Reserves names in an open push. Returns the identity of the first segment, and the cluster's feature level.
pub(in crate::cli) fn reserve(controller: &Client, begun: &Value, id: &str, wanted: &[String]) -> Result<(Identity, u32)> {
    let reserved = controller.post(&format!("/pushes/{id}/reserve"), &json!(wanted))?.success()?;
    let number = |value: &Value| {
        value.as_u64().and_then(|n| u32::try_from(n).ok()).context("a number of the controller is damaged")
    };
    let cluster_id: cluster_types::ClusterId =
        begun["clusterId"].as_str().unwrap_or_default().parse().context("read the cluster id")?;
    let identity = Identity {
        cluster_id: cluster_id.0,
        table_incarnation: begun["tableIncarnation"].as_u64().context("read the table's incarnation")?,
        ordinal: number(&reserved["slots"][0]["ordinal"])?,
        generation: number(&reserved["slots"][0]["generation"])?,
        schema_version: number(&begun["schemaVersion"])?,
        index_version: number(&begun["indexVersion"])?,
        ..Identity::default()
    };
    // An older controller does not report its level.
    let level = number(&begun["featureLevel"]).unwrap_or(cluster_types::feature_level::INITIAL);
    Ok((identity, level))
}
