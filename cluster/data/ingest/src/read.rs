//! From files to rows in the store: decoded on a thread of its own, typed, derived and filtered.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};

use crate::avro::{AvroReader, Defaults};
use crate::batch::{BadRow, Batch, OnBadRow, RawColumn, ReadOptions, RowReader, Wanted};
use crate::build::{RowStore, SegmentPlan};
use crate::complex::{ComplexReader, Shape};
use crate::contents::Contents;
use crate::convert::suspect::Check;
use crate::convert::{Target, bad_row, convert};
use crate::csv::CsvReader;
use crate::error::{Error, Result, Shown};
use crate::intern::Interner;
use crate::job::IngestJob;
use crate::json::JsonReader;
use crate::json::folder_values::FolderValues;
use crate::normalize::Normalizer;
use crate::orc::OrcReader;
use crate::parquet::ParquetReader;
use crate::parse_options::Parsing;
use crate::partition::PartitionReader;
use crate::pinot::PinotReader;
use crate::progress::{Cancel, OnProgress, Phase, Progress};
use crate::reject::{OnError, Rejects};
use crate::source::{Format, Source};
use crate::time_format::{TimeConversion, convert_times};
use crate::transform::Running;

impl IngestJob {
    /// Reads every file into `store`; gives the digests of those that have rows.
    #[expect(clippy::too_many_arguments, reason = "one call, and the parts have different owners")]
    pub(crate) fn read(
        &self,
        store: &mut RowStore,
        sorted_by: &[usize],
        plan: &SegmentPlan,
        rejects: &mut Rejects<'_>,
        input_bytes: u64,
        parsing: &Parsing,
        on_progress: &OnProgress<'_>,
        cancel: &Cancel,
    ) -> Result<Vec<u64>> {
        let transforms = &self.options.transforms;
        let fields = self.schema.columns().iter().chain(&transforms.fields);
        let settings = self.settings();
        let (has_nulls, checks_times) = (settings.keeps_nulls, settings.checks_row_times);
        let target = |field| {
            Target::new(field, self.options.read.list_delimiter, !has_nulls).in_table(&self.schema, &self.table_config)
        };
        let mut targets: Vec<Target> = fields.clone().map(target).collect();
        let times = fields.map(|field| TimeConversion::of(field, &self.schema, &parsing.options));
        let mut times = times.collect::<Result<Vec<_>>>()?;
        let mut warnings: Vec<_> =
            self.schema.columns().iter().map(|field| Check::of(field, &parsing.options)).collect();
        if parsing.pinot.converted.is_some() {
            // Stored values stay as they are.
            times.fill_with(|| None);
            warnings.fill_with(|| None);
            let is_derived = |name: &str| transforms.columns.iter().any(|(column, _)| column == name);
            for target in targets.iter_mut().filter(|target| !is_derived(&target.name)) {
                (target.max_length, target.coerces) = (None, false);
                // Pinot also stores JSON that is not valid, for example after cutting it to its maxLength.
                if target.data_type == segfmt::DataType::Json && target.logical.is_none() {
                    target.data_type = segfmt::DataType::String;
                }
            }
        }
        if settings.has_inferred_schema {
            targets.iter_mut().zip(&mut warnings).for_each(|(target, check)| target.check = check.take());
        }
        let running = Running::new(transforms, &targets, plan.time.as_ref().filter(|_| checks_times))?;
        let reshapes = self.table_config.reshapes_rows(&self.schema);
        let ignore_unknown = self.options.ignore_unknown || reshapes;
        let mut wanted =
            Wanted::new(targets.iter().map(|target| target.name.clone()).collect(), ignore_unknown).with(parsing);
        wanted.targets = targets.as_slice().into();
        let shape = settings.complex_types.as_ref().map(Shape::new);
        // A sort compares strings, functions read and make them.
        let is_numbered =
            |i: usize, target: &Target| target.is_strings() && !sorted_by.contains(&i) && running.is_idle();
        let numbered: Vec<bool> = targets.iter().enumerate().map(|(i, target)| is_numbered(i, target)).collect();
        let columns = numbered.iter().filter(|n| **n).count();
        let fits = parsing.options.fit_segments_to_memory;
        let dictionary_bytes = if fits { self.options.memory_bytes as usize / 4 / columns.max(1) } else { usize::MAX };
        let mut interners: Vec<Option<Interner>> =
            numbered.iter().map(|n| n.then(|| Interner::new(columns).within(dictionary_bytes))).collect();
        let consumed = Arc::new(AtomicU64::new(0));
        let threads = self.options.threads.max(1);
        let with_texts = self.options.on_error != OnError::Fail;
        let options = ReadOptions { with_texts, ..self.options.read.clone() };
        let defaults = Defaults::of(&self.sources)?;
        let mut contents = Contents::new(self.options.loaded.as_ref());
        for source in &self.sources {
            let is_own = |(column, name): (&RawColumn, &String)| {
                let is_folder = source.partition.iter().any(|(folder, _)| folder.eq_ignore_ascii_case(name));
                !is_folder && !matches!(column, RawColumn::Missing)
            };
            let (before, mut digest, mut known) = (store.rows(), None, false);
            let opening = Opening {
                source,
                options: &options,
                wanted: &wanted,
                defaults: &defaults,
                shape: shape.as_ref(),
                threads,
            };
            let mut normalizer = Normalizer::new(&opening, &targets, &times);
            let mut absent: Vec<usize> = (0..self.schema.columns().len()).collect();
            // Decoding runs ahead of conversion by a few batches, in order.
            let (give, take) = mpsc::sync_channel(BATCHES_AHEAD);
            std::thread::scope(|scope| {
                let (opening, consumed) = (&opening, &consumed);
                scope.spawn(move || {
                    if let Err(e) = opening.decode(consumed, &give) {
                        // Nobody takes it only where the job has failed already.
                        let _ = give.send(Decoded::Failed(e));
                    }
                });
                // The receiver goes with the loop, so that an error here ends the thread.
                for decoded in take {
                    cancel.check()?;
                    let mut batch = match decoded {
                        Decoded::Batch(batch) => batch,
                        Decoded::Bad(bad) => {
                            rejects.take(bad)?;
                            continue;
                        }
                        Decoded::End(of_file) => {
                            digest = Some(of_file);
                            continue;
                        }
                        Decoded::Failed(e) => return Err(e),
                    };
                    known = known || batch.columns.iter().zip(wanted.names()).any(is_own);
                    let mut on_bad_row = |bad: BadRow| rejects.take(bad);
                    let pass_over = self.table_config.continue_on_error();
                    absent.retain(|column| matches!(batch.columns[*column], RawColumn::Missing));
                    let bad_times = convert_times(&mut batch.columns, &times);
                    let mut typed = |batch: &Batch, pass_over, on_bad_row: &mut OnBadRow<'_>| {
                        convert(
                            batch,
                            &bad_times,
                            &targets,
                            pass_over,
                            &mut interners,
                            threads,
                            &source.name,
                            on_bad_row,
                        )
                    };
                    let plain =
                        normalizer.assumes_plain(&batch).then(|| typed(&batch, false, &mut |bad| Err(bad.error)));
                    let (mut chunk, rows) = match plain {
                        Some(Ok(converted)) => converted,
                        _ => {
                            normalizer.apply(&mut batch, cancel)?;
                            typed(&batch, pass_over, &mut on_bad_row)?
                        }
                    };
                    warn_once(&mut warnings, &batch, &targets, &source.name, parsing);
                    if !running.is_idle() {
                        let rows = rows.as_deref();
                        chunk = running.run(chunk, rows, &batch, &source.name, pass_over, &mut on_bad_row)?;
                    }
                    store.push(chunk)?;
                    on_progress(&Progress {
                        phase: Phase::Read,
                        bytes_read: consumed.load(Ordering::Relaxed),
                        bytes_total: input_bytes,
                        rows_read: store.rows(),
                        rows_built: 0,
                        rows_rejected: rejects.count,
                    });
                }
                Ok(())
            })?;
            if !known && self.options.ignore_unknown && !reshapes && store.rows() > before {
                let names: Vec<&str> = wanted.names().iter().take(NAMES_SHOWN).map(String::as_str).collect();
                let reason = format!(
                    "it has none of the schema's columns ({}), so all that it has would be left out",
                    names.join(", ")
                );
                return Err(Error::file(&source.name, reason));
            }
            absent.retain(|column| !transforms.columns.iter().any(|(derived, _)| *derived == targets[*column].name));
            if !absent.is_empty() && store.rows() > before {
                let names: Vec<_> =
                    absent.iter().map(|column| Shown(targets[*column].name.as_bytes()).to_string()).collect();
                parsing.notes.add(format!("{}: missing columns are NULL: {}", source.name, names.join(", ")));
            }
            // Files that give no rows are alike without doubling anything.
            if let Some(digest) = digest.filter(|_| store.rows() > before) {
                contents.add(&source.name, digest)?;
            }
        }
        cancel.check()?;
        Ok(contents.digests())
    }
}

/// Notes the first suspect value of each column and then stops checking that column.
fn warn_once(checks: &mut [Option<Check>], batch: &Batch, targets: &[Target], file: &str, parsing: &Parsing) {
    for (column, check) in checks.iter_mut().enumerate() {
        if let Some(found) = check.as_ref().and_then(|check| check.find(&batch.columns[column], 1).pop()) {
            parsing.notes.add(bad_row(batch, found.row, file, targets, Some(column), found.reason).error.to_string());
            *check = None;
        }
    }
}

/// Columns that a message names, at most.
const NAMES_SHOWN: usize = 5;

/// Batches that may wait to be converted.
const BATCHES_AHEAD: usize = 2;

/// What the decoding thread hands over.
enum Decoded {
    Batch(Batch),
    Bad(BadRow),
    /// The file's end, and the digest of what it holds.
    End(u64),
    Failed(Error),
}

/// What a file is opened with.
pub(crate) struct Opening<'a> {
    pub(crate) source: &'a Source,
    pub(crate) options: &'a ReadOptions,
    pub(crate) wanted: &'a Wanted,
    pub(crate) defaults: &'a Defaults,
    pub(crate) shape: Option<&'a Shape>,
    pub(crate) threads: usize,
}

impl Opening<'_> {
    fn decode(&self, consumed: &Arc<AtomicU64>, give: &mpsc::SyncSender<Decoded>) -> Result<()> {
        let send = |decoded| give.send(decoded).map_err(|_| Error::Cancelled);
        let mut reader = self.rows(consumed)?;
        while let Some(batch) = reader.next_batch(&mut |bad| send(Decoded::Bad(bad)))? {
            send(Decoded::Batch(batch))?;
        }
        send(Decoded::End(reader.digest()?))
    }

    /// The rows that the file's records become.
    pub(crate) fn rows(&self, consumed: &Arc<AtomicU64>) -> Result<Box<dyn RowReader>> {
        let inner = self.shaped(consumed)?;
        if self.source.partition.is_empty() || !matches!(self.source.format, Format::Json | Format::JsonLines) {
            return Ok(inner);
        }
        Ok(Box::new(FolderValues { inner, targets: Arc::clone(&self.wanted.targets) }))
    }

    fn shaped(&self, consumed: &Arc<AtomicU64>) -> Result<Box<dyn RowReader>> {
        let Some(shape) = self.shape else { return self.records(self.wanted, consumed) };
        let roots = shape.roots(self.wanted);
        let (inner, file) = (self.records(&roots, consumed)?, self.source.name.clone());
        Ok(Box::new(ComplexReader { inner, shape: shape.clone(), roots, wanted: self.wanted.clone(), file }))
    }

    /// The one place that knows all formats.
    fn records(&self, wanted: &Wanted, consumed: &Arc<AtomicU64>) -> Result<Box<dyn RowReader>> {
        let (source, options) = (self.source, self.options);
        let text = || source.open(consumed);
        let reader: Box<dyn RowReader> = match source.format {
            Format::PINOT => Box::new(PinotReader::open(source, wanted, consumed)?),
            Format::Csv { delimiter } => Box::new(CsvReader::open(text()?, delimiter, options, wanted)?),
            Format::Json | Format::JsonLines => {
                let reader = JsonReader::open(text()?, source.format == Format::JsonLines, options, wanted)?;
                Box::new(reader.in_partition(&source.partition, wanted))
            }
            Format::Parquet => Box::new(ParquetReader::open(source, wanted, consumed, self.threads)?),
            Format::Avro => Box::new(AvroReader::open(source, wanted, self.defaults, consumed)?),
            Format::Orc => Box::new(OrcReader::open(source, wanted, consumed)?),
        };
        Ok(PartitionReader::around(reader, &source.partition, wanted))
    }
}
