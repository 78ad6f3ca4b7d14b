//! Finds a schema for files that come without one, by looking at all of every file.
//!
//! A type is chosen so that nothing is lost: every value of the column must come back as it was written (numbers by value).
//! So one code with a leading zero makes its column STRING, and one integer past 64 bits makes it BIG_DECIMAL. In JSON the
//! quotes are the type: "5" is text. [`temporal`] has the rules for dates and timestamps.

mod cells;
mod csv;
mod profile;
mod schema;
mod seen;
mod temporal;
mod time;
mod values;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arrow_array::ArrayRef;
use arrow_array::cast::AsArray;
use arrow_array::types::{Float64Type, Int64Type};
use arrow_cast::cast;
use arrow_schema::DataType as Arrow;
use cluster_types::{ComplexTypeConfig, Schema};
use segfmt::DataType;

pub(crate) use profile::Profile;
pub(crate) use seen::Seen;

use crate::avro::Defaults;
use crate::batch::{BadRow, OnBadRow, ReadOptions, Wanted};
use crate::complex::Shape;
use crate::error::{Error, Result, did_you_mean};
use crate::parse_options::{ParseOptions, Parsing};
use crate::progress::{Cancel, OnProgress, Phase, Progress};
use crate::read::Opening;
use crate::source::{Format, Source, names};
use crate::{avro, complex, json, orc, parquet, partition};

/// A column as found in the files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Inferred {
    pub(crate) name: String,
    pub(crate) data_type: DataType,
    pub(crate) multi_value: bool,
    /// Every value is NULL: any type would do.
    pub(crate) empty: bool,
    /// Every value is NULL or an object without keys: where other files have keys in it, those are the columns.
    pub(crate) hollow: bool,
    /// Some values are objects, or lists that no multi-value column can keep.
    pub(crate) whole: bool,
    /// Some values are neither lists nor objects.
    pub(crate) scalar: bool,
    /// The kinds of its values, where they were looked at.
    pub(crate) seen: Option<Seen>,
    /// All values are timestamps or dates, whatever type was chosen.
    pub(crate) time_like: bool,
    /// A file has them as timestamps of a type of its own, not as texts.
    pub(crate) typed_time: bool,
    /// All values are dates without a time.
    pub(crate) dates_only: bool,
    /// A file has them as timestamps of a type that is finer than a millisecond.
    pub(crate) typed_fine_time: bool,
    /// A file has them as floats or doubles of a type of its own.
    pub(crate) typed_double: bool,
    /// A file has them as unsigned numbers of 64 bits.
    pub(crate) unsigned: bool,
}

impl Inferred {
    pub(crate) fn one(name: &str, data_type: DataType) -> Self {
        Self {
            name: name.to_owned(),
            data_type,
            multi_value: false,
            empty: false,
            hollow: false,
            whole: data_type == DataType::Json,
            scalar: data_type != DataType::Json,
            seen: None,
            time_like: data_type == DataType::Timestamp,
            typed_time: data_type == DataType::Timestamp,
            dates_only: false,
            typed_fine_time: false,
            typed_double: matches!(data_type, DataType::Float | DataType::Double),
            unsigned: false,
        }
    }

    pub(crate) fn seen(name: &str, seen: &Seen, multi_value: bool) -> Self {
        Self {
            name: name.to_owned(),
            data_type: seen.data_type(),
            multi_value,
            empty: seen.is_empty() && !multi_value,
            hollow: false,
            whole: false,
            scalar: !multi_value,
            seen: Some(*seen),
            time_like: seen.time_like(),
            typed_time: false,
            dates_only: *seen == Seen::DATES,
            typed_fine_time: false,
            typed_double: false,
            unsigned: false,
        }
    }

    /// The column that holds what both hold; it keeps its name.
    pub(crate) fn join(&mut self, other: Inferred) {
        let (name, hollow) = (std::mem::take(&mut self.name), self.hollow && other.hollow);
        if self.empty {
            *self = other;
        } else if !other.empty {
            self.widen(&other);
        }
        (self.name, self.hollow) = (name, hollow);
    }

    fn widen(&mut self, other: &Inferred) {
        self.multi_value |= other.multi_value;
        self.time_like &= other.time_like;
        self.typed_time |= other.typed_time;
        self.dates_only &= other.dates_only;
        self.typed_fine_time |= other.typed_fine_time;
        self.typed_double |= other.typed_double;
        self.unsigned |= other.unsigned;
        self.whole |= other.whole;
        self.scalar |= other.scalar;
        // As if one file had the values of both.
        let seen = self.kinds().and(other.kinds());
        if self.whole {
            self.keep_whole();
        } else if self.data_type != other.data_type {
            self.data_type = seen.data_type();
        }
        self.seen = Some(seen);
    }

    /// Objects and lists are kept as JSON; beside scalars, the text of each value is.
    fn keep_whole(&mut self) {
        (self.whole, self.multi_value) = (true, false);
        self.data_type = if self.scalar { DataType::String } else { DataType::Json };
    }

    fn kinds(&self) -> Seen {
        self.seen.unwrap_or_else(|| Seen::of_type(self.data_type))
    }
}

/// What inference needs to know beside the files.
#[derive(Debug, Clone, Default)]
pub struct InferOptions {
    pub read: ReadOptions,
    /// This column becomes the schema's date-time column.
    pub time_column: Option<String>,
    /// What that column's values mean, as a Pinot schema says it: `1:SECONDS:EPOCH`. Left out, it is found where it is certain.
    pub time_format: Option<String>,
    /// The rows are those that this makes of the files' records.
    pub complex_types: Option<ComplexTypeConfig>,
    /// Rows that cannot be read are left out here and reported when the files are read for good.
    pub skip_bad_rows: bool,
}

/// A schema that was found.
#[derive(Debug)]
pub struct Inference {
    pub schema: Schema,
    /// What a person should know about the files: values that are likely slips.
    pub notes: Vec<String>,
}

/// A schema named `table` for all columns of all files, with [`ParseOptions::keep_text`]: transform functions
/// parse dates and formatted numbers themselves.
pub fn infer_schema(
    table: &str,
    sources: &[Source],
    options: &InferOptions,
    on_progress: &OnProgress<'_>,
    cancel: &Cancel,
) -> Result<Inference> {
    let parse = ParseOptions { keep_text: true, ..ParseOptions::default() };
    infer_schema_with(table, sources, options, &parse, on_progress, cancel)
}

/// A schema named `table` for all columns of all files.
pub fn infer_schema_with(
    table: &str,
    sources: &[Source],
    options: &InferOptions,
    parse: &ParseOptions,
    on_progress: &OnProgress<'_>,
    cancel: &Cancel,
) -> Result<Inference> {
    let parsing = Parsing { options: parse.clone(), ..Parsing::default() };
    let mut files: Vec<Vec<Inferred>> = Vec::new();
    let bytes_total = sources.iter().map(Source::file_bytes).sum::<Result<u64>>()?;
    let consumed = Arc::new(AtomicU64::new(0));
    let shape = options.complex_types.as_ref().map(Shape::new);
    let mut rows_read = 0;
    for source in sources {
        let mut tick = |rows: u64| {
            cancel.check()?;
            rows_read += rows;
            on_progress(&Progress {
                phase: Phase::Infer,
                bytes_read: consumed.load(Ordering::Relaxed),
                bytes_total,
                rows_read,
                rows_built: 0,
                rows_rejected: 0,
            });
            Ok(())
        };
        let mut on_bad_row = |bad: BadRow| if options.skip_bad_rows { Ok(()) } else { Err(bad.error) };
        let mut found = infer_source(source, options, &consumed, &mut tick, &mut on_bad_row, &parsing)?;
        if let Some(shape) = &shape {
            found = complex::infer(source, shape, &found, &options.read, &mut tick, &mut on_bad_row)?;
        }
        for column in &mut found {
            let is_time_column = options.time_column.as_ref() == Some(&column.name);
            temporal::decide(column, source, is_time_column, &parsing, cancel)?;
        }
        for column in
            found.iter().filter(|c| c.kinds().has_regional_date() && options.time_column.as_ref() != Some(&c.name))
        {
            let (file, name) = (&source.name, crate::error::Shown(column.name.as_bytes()));
            parsing.notes.add(format!(
                "{file}: column {name} is text because its dates are not ISO 8601; as the time column, it can have a format"
            ));
        }
        partition::add_columns(&source.partition, &mut found);
        files.push(found);
    }
    let mut columns = joined(files);
    // Whole numbers beside doubles are doubles unless one is too large for that, as pandas writes those of a column with gaps. And a
    // decimal has no NaN. Only the values of a file with types of its own say either.
    for column in columns.iter_mut().filter(|column| column.typed_double && column.data_type == DataType::BigDecimal) {
        if column.kinds().with_small_longs() == DataType::Double
            && !values::any(&column.name, sources, cancel, is_wide)?
        {
            column.data_type = DataType::Double;
        } else if values::any(&column.name, sources, cancel, is_special)? {
            column.data_type = column.kinds().with_special();
        }
    }
    if columns.is_empty() {
        return Err(Error::File { file: names(sources), reason: "there are no rows with a column".to_owned() });
    }
    let time = options.time_column.as_ref().map(|name| {
        let column = columns.iter().find(|column| column.name == *name).ok_or_else(|| {
            let hint = did_you_mean(name, columns.iter().map(|column| column.name.as_str()));
            Error::Schema(format!("the files have no time column '{name}'{hint}"))
        })?;
        time::field(column, options.time_format.as_deref(), parse.keep_text, || {
            time_range(name, sources, options, shape.as_ref(), &parsing, cancel)
        })
    });
    let schema = schema::build(table, columns, time.transpose()?, parse.keep_column_order)?;
    Ok(Inference { schema, notes: parsing.notes.take() })
}

/// Whether there are whole numbers that a double would round.
fn is_wide(array: &ArrayRef) -> bool {
    let items = array.as_list_opt::<i32>().map_or(array, |list| list.values());
    if let Arrow::Union(variants, _) = items.data_type() {
        return variants.iter().any(|(variant, _)| is_wide(items.as_union().child(variant)));
    }
    let numbers = items.as_primitive_opt::<Int64Type>();
    numbers.is_some_and(|numbers| numbers.iter().flatten().any(|number| number.unsigned_abs() > 1 << 53))
}

/// Whether there is NaN or an infinity.
fn is_special(array: &ArrayRef) -> bool {
    let items = array.as_list_opt::<i32>().map_or(array, |list| list.values());
    let Ok(numbers) = cast(items, &Arrow::Float64) else { return false };
    items.data_type().is_floating() && numbers.as_primitive::<Float64Type>().iter().flatten().any(|v| !v.is_finite())
}

/// The columns of all files. One that a file writes `ID` and another `id` is the same, unless some file has both.
fn joined(files: Vec<Vec<Inferred>>) -> Vec<Inferred> {
    let mut apart = HashSet::new();
    for file in &files {
        let mut names = HashSet::new();
        apart.extend(file.iter().map(|column| column.name.to_lowercase()).filter(|name| !names.insert(name.clone())));
    }
    // What one file has beside an object's keys is a column of its own; what another has in the object's place is not.
    let objects = |file: &[Inferred]| {
        let all = file.iter().flat_map(|c| c.name.match_indices('.').map(|(dot, _)| c.name[..dot].to_owned()));
        all.collect::<HashSet<String>>()
    };
    let mut beside = HashSet::new();
    for file in &files {
        let objects = objects(file);
        beside.extend(file.iter().map(|column| &column.name).filter(|name| objects.contains(*name)).cloned());
    }
    let mut columns: Vec<Inferred> = Vec::new();
    let mut index: HashMap<String, usize> = HashMap::new();
    for column in files.into_iter().flatten() {
        let small = column.name.to_lowercase();
        // What is in an object stays under the object's name as it is written.
        let key = if small.contains('.') || apart.contains(&small) { column.name.clone() } else { small };
        match index.get(&key) {
            Some(&i) => columns[i].join(column),
            None => {
                index.insert(key, columns.len());
                columns.push(column);
            }
        }
    }
    // An object that one file has no keys for would take the place of the columns that others make of its keys.
    let objects = objects(&columns);
    columns.retain(|column| !(column.hollow && objects.contains(&column.name)));
    // One that another file has something else for stays whole.
    let mut whole = Vec::new();
    for column in columns.iter_mut().filter(|c| objects.contains(&c.name) && !c.empty && !beside.contains(&c.name)) {
        column.keep_whole();
        whole.push(format!("{}.", column.name));
    }
    columns.retain(|column| !whole.iter().any(|object| column.name.starts_with(object)));
    columns
}

/// The numbers of the time column.
fn time_range(
    name: &str,
    sources: &[Source],
    options: &InferOptions,
    shape: Option<&Shape>,
    parsing: &Parsing,
    cancel: &Cancel,
) -> Result<time::Range> {
    let (mut range, defaults) = (time::Range::default(), Defaults::default());
    let reads_list = !parsing.options.keep_text;
    let wanted = Wanted { reads_list, ..Wanted::new(vec![name.to_owned()], true).with(parsing) };
    for source in sources {
        let opening =
            Opening { source, options: &options.read, wanted: &wanted, defaults: &defaults, shape, threads: 1 };
        let mut rows = opening.rows(&Arc::default())?;
        while let Some(batch) =
            rows.next_batch(&mut |bad| if options.skip_bad_rows { Ok(()) } else { Err(bad.error) })?
        {
            cancel.check()?;
            range.add(&batch);
        }
    }
    Ok(range)
}

fn infer_source(
    source: &Source,
    options: &InferOptions,
    consumed: &Arc<AtomicU64>,
    tick: &mut dyn FnMut(u64) -> Result<()>,
    on_bad_row: &mut OnBadRow<'_>,
    parsing: &Parsing,
) -> Result<Vec<Inferred>> {
    match source.format {
        Format::PINOT => crate::pinot::infer(source, &parsing.pinot),
        Format::Parquet => values::check(source, parquet::infer(source)?, tick),
        Format::Avro => values::check(source, avro::infer(source)?, tick),
        Format::Orc => values::check(source, orc::infer(source)?, tick),
        Format::Json | Format::JsonLines => {
            let lines = source.format == Format::JsonLines;
            let mut rows = 0;
            let mut on_record = || {
                rows += 1;
                if rows % 4_096 == 0 { tick(4_096) } else { Ok(()) }
            };
            // Transforms and `complexTypeConfig` refer to the file as it is.
            let is_transformed = options.complex_types.is_some() || parsing.options.keep_text;
            let (input, parsing) = (source.open(consumed)?, Some(parsing).filter(|_| !is_transformed));
            let stats =
                json::infer_places(input, lines, &options.read, options.skip_bad_rows, parsing, &mut on_record, on_bad_row)?;
            Ok(json::columns(&stats))
        }
        Format::Csv { delimiter } => csv::infer(source, delimiter, options, consumed, tick, on_bad_row, parsing),
    }
}
