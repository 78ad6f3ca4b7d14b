//! One push: files in, segment files out.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;

use cluster_types::{Role, Schema, TableConfig};
use segfmt::{DataType, Identity};

use crate::batch::ReadOptions;
use crate::build::{
    Building, BuiltSegment, Limits, OnSegment, RowStore, SegmentNames, SegmentPlan, SortOrder, SpillDir, build_all,
    rows_per_segment,
};
use crate::error::{Error, Result, did_you_mean};
use crate::parse_options::{ParseOptions, Parsing};
use crate::progress::{Cancel, OnProgress, Phase, Progress};
use crate::reject::{self, OnError, Rejects};
use crate::source::Source;
use crate::star_tree::check_star_trees;
use crate::table_settings::BuildSettings;
use crate::transform::{Transforms, VALID_TIMES};

/// How a job runs. What the segments hold depends on `sort`, `rows_per_segment`, `names`, `identity` and `read` only.
#[derive(Debug, Clone)]
pub struct IngestOptions {
    /// Segment files are made here.
    pub out_dir: PathBuf,
    /// The spill folder is made (and removed) here.
    pub work_dir: PathBuf,
    /// Columns to sort the whole input by. Empty: the table config's `sortedColumn`.
    pub sort: Vec<String>,
    /// `None`: as few segments of equal size as 4,194,304 rows, 256 MiB of values and 256 MiB of any one column allow. A number
    /// given here is kept to, and then the largest column of a segment must fit memory about three times.
    pub rows_per_segment: Option<u64>,
    /// Threads that build segments, beside the one that reads.
    pub threads: usize,
    /// Memory for rows, in bytes. Batches on their way take about 32 MiB beside it, and the segment writer may need more for a
    /// column that alone is larger than half of it.
    pub memory_bytes: u64,
    /// Size that the spill folder may reach, in bytes.
    pub spill_bytes_max: u64,
    pub on_error: OnError,
    /// Files that were loaded before, by the digest of what they hold, and where. One that has rows and comes again is an error,
    /// as is one that comes twice in the job. `None`: the same rows may come again.
    pub loaded: Option<HashMap<u64, String>>,
    /// Columns of the files that the schema does not have are left out; otherwise they are an error.
    pub ignore_unknown: bool,
    pub read: ReadOptions,
    /// The functions of the table config's `ingestionConfig`, planned.
    pub transforms: Transforms,
    pub names: SegmentNames,
    /// What each segment says of itself; the ordinal is that of the first.
    pub identity: Identity,
}

impl IngestOptions {
    /// Defaults: strict, one builder thread, 768 MiB of memory, 1 TiB of spill.
    pub fn new(table: &str, out_dir: impl Into<PathBuf>, work_dir: impl Into<PathBuf>) -> Self {
        Self {
            out_dir: out_dir.into(),
            work_dir: work_dir.into(),
            sort: Vec::new(),
            rows_per_segment: None,
            threads: 1,
            memory_bytes: 768 << 20,
            spill_bytes_max: 1 << 40,
            on_error: OnError::Fail,
            loaded: None,
            ignore_unknown: false,
            read: ReadOptions::default(),
            transforms: Transforms::default(),
            names: SegmentNames::of_table(table),
            identity: Identity::default(),
        }
    }
}

/// What a job made.
#[derive(Debug)]
pub struct IngestReport {
    /// In order; none where the input has no rows.
    pub segments: Vec<BuiltSegment>,
    pub rows: u64,
    pub rows_rejected: u64,
    /// Where the rejected rows are.
    pub reject_files: Vec<PathBuf>,
    /// Digests of what the files with rows hold, for [`IngestOptions::loaded`].
    pub contents: Vec<u64>,
    /// Bytes of the input files.
    pub input_bytes: u64,
}

/// Files, a schema that says what their columns become, and a table config that says how they are stored.
#[derive(Debug)]
pub struct IngestJob {
    pub sources: Vec<Source>,
    pub schema: Schema,
    pub table_config: TableConfig,
    pub options: IngestOptions,
}

impl IngestJob {
    /// Runs the job. It makes all segments or none: on an error or a cancel no file of it is left (a reject file stays).
    pub fn run(&self, on_progress: &OnProgress<'_>, cancel: &Cancel) -> Result<IngestReport> {
        self.run_giving(&|_| Ok(()), on_progress, cancel)
    }

    /// As [`IngestJob::run`], giving each segment to `on_segment` while others are being built.
    pub fn run_giving(
        &self,
        on_segment: &OnSegment<'_>,
        on_progress: &OnProgress<'_>,
        cancel: &Cancel,
    ) -> Result<IngestReport> {
        Ok(self.run_with(&ParseOptions::default(), on_segment, on_progress, cancel)?.0)
    }

    /// As [`IngestJob::run_giving`]. Also returns notes on how the files were interpreted.
    pub fn run_with(
        &self,
        parse: &ParseOptions,
        on_segment: &OnSegment<'_>,
        on_progress: &OnProgress<'_>,
        cancel: &Cancel,
    ) -> Result<(IngestReport, Vec<String>)> {
        self.run_at_level(cluster_types::feature_level::INITIAL, parse, on_segment, on_progress, cancel)
    }

    /// As [`IngestJob::run_with`], with the encodings that a cluster at this feature level can read.
    pub fn run_at_level(
        &self,
        feature_level: u32,
        parse: &ParseOptions,
        on_segment: &OnSegment<'_>,
        on_progress: &OnProgress<'_>,
        cancel: &Cancel,
    ) -> Result<(IngestReport, Vec<String>)> {
        let transforms = &self.options.transforms;
        let functions = self.table_config.transform_functions(&self.schema);
        if functions.len() != transforms.columns.len()
            || self.table_config.filter_function().is_some() != transforms.filter.is_some()
        {
            // Without them the columns that they make would be NULL, and rows that they drop would be there.
            return Err(Error::Schema(
                "the functions of the table config's ingestionConfig were not prepared".to_owned(),
            ));
        }
        if self.sources.iter().any(|source| source.format == crate::Format::PINOT) {
            crate::pinot::check_table_config(&self.table_config)?;
        }
        let parsing = Parsing { options: parse.clone(), ..Parsing::default() };
        self.run_parsing(feature_level, parsing, on_segment, on_progress, cancel)
    }

    pub(crate) fn run_parsing(
        &self,
        feature_level: u32,
        mut parsing: Parsing,
        on_segment: &OnSegment<'_>,
        on_progress: &OnProgress<'_>,
        cancel: &Cancel,
    ) -> Result<(IngestReport, Vec<String>)> {
        parsing.pinot.scratch = self.options.work_dir.clone();
        parsing.pinot.memory_bytes = self.options.memory_bytes;
        let parse = &parsing.options;
        let plan = self.plan(feature_level)?;
        let types: Arc<[DataType]> = plan.types.clone().into();
        let threads = self.options.threads.max(1);
        let limits = Limits::new(self.options.memory_bytes, threads);
        let order = self.sort_order(&plan)?;
        let input_bytes = self.sources.iter().map(Source::file_bytes).sum::<Result<u64>>()?;
        let dir = SpillDir::create(&self.options.work_dir, self.options.spill_bytes_max)?;
        std::fs::create_dir_all(&self.options.out_dir)
            .map_err(Error::io("cannot make the output folder", &self.options.out_dir))?;
        let pass_over = self.table_config.continue_on_error();
        let mut rejects = Rejects::new(&self.options.on_error, pass_over, &self.sources);
        // Sort columns are compared by their strings all the time.
        let sorted_by = order.as_ref().map(|o| o.columns().to_vec()).unwrap_or_default();
        let mut store = RowStore::new(order, types, Arc::clone(&dir), limits.run, threads);
        let contents =
            self.read(&mut store, &sorted_by, &plan, &mut rejects, input_bytes, &parsing, on_progress, cancel)?;
        let (rows, rows_rejected) = (store.rows(), rejects.count);
        let mut rows_per_segment =
            rows_per_segment(rows, store.bytes(), store.largest_column_bytes(), self.options.rows_per_segment);
        if parse.fit_segments_to_memory && self.options.rows_per_segment.is_none() {
            // The writer holds a column about three times.
            let segments =
                (store.largest_column_bytes() * 3).max(store.bytes()).div_ceil(self.options.memory_bytes.max(1));
            rows_per_segment = rows_per_segment.min(rows.div_ceil(segments.max(1)).max(1));
        }
        // A conversion cannot cut its rows into smaller segments.
        let (needed, available) = (3 * store.largest_column_bytes().min(store.bytes()), 2 * self.options.memory_bytes);
        if parsing.pinot.converted.is_some() && needed > available {
            let reason = format!(
                "its largest column needs {} MiB of memory, and the conversion has {}; `gamay ingest` loads it as \
                 several segments",
                needed >> 20,
                available >> 20
            );
            return Err(Error::file(&self.sources[0].name, reason));
        }
        let reject_files = rejects.finish()?;
        let on_built = |rows_built: u64| {
            on_progress(&Progress {
                phase: Phase::Build,
                bytes_read: input_bytes,
                bytes_total: input_bytes,
                rows_read: rows,
                rows_built,
                rows_rejected,
            });
        };
        on_built(0);
        let checks = self.settings().checks_segment_times;
        let on_segment = |segment: &BuiltSegment| {
            if checks {
                check_times(segment)?
            }
            on_segment(segment)
        };
        let segments = build_all(
            store.finish()?,
            &Building {
                plan: &plan,
                rows_per_segment,
                threads,
                limits,
                dir: &dir,
                cancel,
                on_segment: &on_segment,
                on_built: &on_built,
            },
        )?;
        Ok((IngestReport { segments, rows, rows_rejected, reject_files, contents, input_bytes }, parsing.notes.take()))
    }

    fn plan(&self, feature_level: u32) -> Result<SegmentPlan> {
        if let Some((name, data_type)) = self.schema.unsupported().first() {
            return Err(Error::Schema(format!("column '{name}' has type {data_type}, which segments cannot hold yet")));
        }
        if let OnError::Reject { file } = &self.options.on_error {
            self.sources.iter().try_for_each(|source| reject::check_is_not(file, source))?;
        }
        if self.options.rows_per_segment.is_some_and(|n| n == 0 || n >= u64::from(u32::MAX)) {
            return Err(Error::Option {
                option: "rows-per-segment",
                reason: "must be from 1 to 4294967294".to_owned(),
            });
        }
        let columns = self.table_config.column_specs(&self.schema).map_err(|e| Error::Schema(e.to_string()))?;
        let star_trees = self.table_config.star_trees(&self.schema).map_err(|e| Error::Schema(e.to_string()))?;
        check_star_trees(&star_trees, &self.schema)?;
        let time_name = self.settings().time_column;
        let time = self.schema.columns().iter().enumerate().find_map(|(i, f)| match &f.role {
            Role::DateTime { format, .. } if time_name.is_none_or(|t| t == f.name) => Some((i, format.clone())),
            _ => None,
        });
        Ok(SegmentPlan {
            table: self.table_config.table_name.clone(),
            partitioners: columns.iter().map(|spec| self.table_config.partitioner(&spec.name)).collect(),
            types: columns.iter().map(|s| s.data_type).collect(),
            columns,
            sort_columns: self.sort_names().to_vec(),
            time,
            identity: self.options.identity.clone(),
            names: self.options.names.clone(),
            out_dir: self.options.out_dir.clone(),
            star_trees,
            feature_level,
        })
    }

    pub(crate) fn settings(&self) -> BuildSettings<'_> {
        BuildSettings::of(&self.table_config, &self.schema)
    }

    fn sort_names(&self) -> &[String] {
        if self.options.sort.is_empty() { self.settings().sort_columns } else { &self.options.sort }
    }

    fn sort_order(&self, plan: &SegmentPlan) -> Result<Option<SortOrder>> {
        let names = self.sort_names();
        if names.is_empty() {
            return Ok(None);
        }
        let columns = names
            .iter()
            .map(|name| {
                let found = self.schema.columns().iter().position(|f| &f.name == name).ok_or_else(|| {
                    let hint = did_you_mean(name, self.schema.columns().iter().map(|f| f.name.as_str()));
                    Error::Option { option: "sort", reason: format!("the schema has no column '{name}'{hint}") }
                })?;
                if self.schema.columns()[found].multi_value {
                    return Err(Error::Option {
                        option: "sort",
                        reason: format!("column '{name}' has many values a row and no order"),
                    });
                }
                Ok(found)
            })
            .collect::<Result<Vec<_>>>()?;
        Ok(Some(SortOrder::new(columns, &plan.types)))
    }
}

/// `segmentTimeValueCheck`: a segment's times lie between 1971 and 2071.
fn check_times(segment: &BuiltSegment) -> Result<(), String> {
    match [segment.min_time, segment.max_time].into_iter().flatten().find(|time| !VALID_TIMES.contains(time)) {
        None => Ok(()),
        Some(time) => {
            let shown = shard_plan::datetime::format_timestamp(time);
            Err(format!(
                "it has the time {shown}, which is not between 1971 and 2071 (ingestionConfig.segmentTimeValueCheck)"
            ))
        }
    }
}
