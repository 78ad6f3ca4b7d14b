//! Turns stream messages into rows, with the transforms and filter of a batch load and Pinot's conversions.
//!
//! A message's outcome does not depend on which messages share its batch, so replicas agree.

#[cfg(test)]
mod conversion_tests;
mod numeric_times;
mod output;
mod plans;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::sync::Arc;

use arrow_array::{BinaryArray, Int32Array, UInt32Array};
use arrow_schema::{Field, SchemaRef};
use cluster_types::{DateTimeFormat, Role, Schema, TableConfig};
use segfmt::{DataType, Value};
use shard_plan::Type;

pub use crate::convert::binary::BYTES_TAG;
pub use output::{Output, Rows};
pub use plans::reads_clock;

use crate::avro::Times;
use crate::avro::message::Projection;
use crate::batch::{BadRow, Batch, CellKind, OnBadRow, RawColumn, ReadOptions, RowReader, TextColumn, Wanted};
use crate::column::Data;
use crate::complex::{ComplexReader, Shape};
use crate::convert::suspect::is_numeric;
use crate::convert::{Target, convert, lenient};
use crate::json::flat::FlatReader;
use crate::table_settings::BuildSettings;
use crate::time_format::{TimeConversion, convert_times};
use crate::transform::Running;
use crate::{Error, TransformPlanner, Transforms};
use plans::{Kind, Plans};

#[derive(Debug, Clone, Copy)]
pub enum Encoding<'a> {
    Json,
    Csv,
    /// With the writer's schema.
    Avro(&'a serde_json::Value),
}

/// The value of `__key`, `__header$...` or `__metadata$...` for a message id.
pub type Metadata<'a> = dyn Fn(&str, u32) -> Option<String> + 'a;

/// Like [`Metadata`], with the key's or header's own bytes.
pub type BinaryMetadata<'a> = dyn Fn(&str, u32) -> Option<Vec<u8>> + 'a;

fn is_metadata(name: &str) -> bool {
    name == "__key" || name.starts_with("__header$") || name.starts_with("__metadata$")
}

pub struct MessageReader {
    schema: SchemaRef,
    targets: Vec<Target>,
    /// The schema's columns, the copies for `numeric_times`, then the other fields that transforms read.
    wanted: Selection,
    time_overrides: Vec<TimeOverride>,
    csv: ReadOptions,
    shape: Option<Shape>,
    checked_time: Option<(usize, DateTimeFormat)>,
    times: Vec<Option<TimeConversion>>,
    continue_on_error: bool,
    lenient: bool,
    plans: Plans,
    flat: Option<FlatReader>,
    /// See [`MessageReader::ignore_inputs`].
    ignored: Vec<usize>,
    /// Like `ignored`, but expressions first read the message's value.
    overwritten: Vec<usize>,
}

struct Selection {
    columns: Wanted,
    /// The fields of a message that the columns come from.
    roots: Wanted,
}

impl Selection {
    fn new(names: Vec<String>, shape: Option<&Shape>) -> Selection {
        let columns = Wanted::new(names, true);
        Selection { roots: shape.map_or_else(|| columns.clone(), |shape| shape.roots(&columns)), columns }
    }
}

/// Columns for which Avro messages are read again, with the times inside nested values as numbers.
struct TimeOverride {
    times: Times,
    fields: Selection,
    /// The position in the batch that each field goes to.
    positions: Vec<usize>,
}

impl MessageReader {
    /// The error is a message for the user.
    pub fn new(
        schema: &Schema,
        config: &TableConfig,
        csv: ReadOptions,
        planner: Arc<dyn TransformPlanner>,
    ) -> Result<MessageReader, String> {
        if schema.columns().is_empty() {
            return Err("the schema has no column that segments can hold".to_owned());
        }
        let settings = BuildSettings::of(config, schema);
        let lenient = lenient::applies_to_stream(config);
        let target = |field| Target {
            lenient,
            ..Target::new(field, csv.list_delimiter, !settings.keeps_nulls).in_table(schema, config)
        };
        let targets: Vec<Target> = schema.columns().iter().map(target).collect();
        let plans = Plans::new(schema, config, planner)?;
        let shape = settings.complex_types.as_ref().map(Shape::new);
        let copies = plans.numeric_documents.iter().map(|name| numeric_times::copy_name(name));
        let names = targets.iter().map(|t| t.name.clone()).chain(copies).chain(plans.fields.iter().cloned());
        let checked_time = checked_time(schema, config, &settings);
        Running::new(&Transforms::default(), &targets, checked_time.as_ref()).map_err(reason)?;
        let times = schema.columns().iter().map(|field| TimeConversion::of(field, schema, &Default::default()));
        let times = times.collect::<Result<Vec<_>, _>>().map_err(reason)?;
        let is_plain = !times.iter().flatten().any(TimeConversion::has_input_format)
            && !config.reshapes_rows(schema)
            && checked_time.is_none()
            && !targets.iter().any(|t| is_metadata(&t.name) || t.logical.is_some() || t.is_date);
        let field = |t: &Target| Field::new(&t.name, Type { data: t.data_type, multi: t.multi_value }.arrow(), true);
        Ok(MessageReader {
            schema: Arc::new(arrow_schema::Schema::new(targets.iter().map(field).collect::<Vec<_>>())),
            flat: FlatReader::new(&targets).filter(|_| is_plain),
            wanted: Selection::new(names.collect(), shape.as_ref()),
            time_overrides: time_overrides(&targets, &times, &plans, shape.as_ref()),
            continue_on_error: settings.continues_on_error,
            lenient,
            shape,
            targets,
            csv,
            checked_time,
            times,
            plans,
            ignored: Vec::new(),
            overwritten: Vec::new(),
        })
    }

    /// Makes these derived columns take the result of their transform even if a message has a value for them.
    pub fn ignore_inputs(&mut self, columns: &[&str]) {
        let positions = (0..self.targets.len()).filter(|at| columns.contains(&self.targets[*at].name.as_str()));
        (self.overwritten, self.ignored) = positions.partition(|at| self.plans.reads(&self.targets[*at].name));
        self.plans.always_derive(&self.overwritten);
    }

    /// Checks that messages of this encoding can be read at all.
    pub fn check(&self, encoding: Encoding<'_>) -> Result<(), String> {
        self.parse(encoding, false, &[]).map(drop)
    }

    pub fn output(&self) -> Output {
        Output { schema: self.schema.clone(), parts: Vec::new(), rejected: Default::default(), filtered: 0 }
    }

    /// `messages` are payloads with ascending ids.
    pub fn read(
        &mut self,
        encoding: Encoding<'_>,
        messages: &[(u32, &[u8])],
        metadata: &Metadata<'_>,
        out: &mut Output,
    ) {
        self.read_binary(encoding, messages, &|name, id| metadata(name, id).map(String::into_bytes), out);
    }

    /// Like [`MessageReader::read`], for keys and headers that need not be text.
    pub fn read_binary(
        &mut self,
        encoding: Encoding<'_>,
        messages: &[(u32, &[u8])],
        metadata: &BinaryMetadata<'_>,
        out: &mut Output,
    ) {
        self.read_messages(encoding, false, messages, metadata, out);
    }

    /// Reads messages that a decoder has rewritten as JSON, with [`BYTES_TAG`] after their bytes.
    pub fn read_tagged_json(&mut self, messages: &[(u32, &[u8])], metadata: &BinaryMetadata<'_>, out: &mut Output) {
        self.read_messages(Encoding::Json, true, messages, metadata, out);
    }

    fn read_messages(
        &mut self,
        encoding: Encoding<'_>,
        is_tagged: bool,
        messages: &[(u32, &[u8])],
        metadata: &BinaryMetadata<'_>,
        out: &mut Output,
    ) {
        let (Encoding::Json, Some(flat)) = (encoding, &mut self.flat) else {
            return self.read_general(encoding, is_tagged, messages, metadata, out);
        };
        let (mut origins, mut declined) = (Vec::with_capacity(messages.len()), Vec::new());
        flat.start(messages.len());
        for &(id, payload) in messages {
            let is_read = if is_tagged { flat.push_tagged(payload) } else { flat.push(payload) };
            if is_read { origins.push((id, 0)) } else { declined.push((id, payload)) }
        }
        out.add(flat.finish(), &self.targets, origins);
        self.read_general(encoding, is_tagged, &declined, metadata, out);
    }

    fn read_general(
        &mut self,
        encoding: Encoding<'_>,
        is_tagged: bool,
        messages: &[(u32, &[u8])],
        metadata: &BinaryMetadata<'_>,
        out: &mut Output,
    ) {
        if messages.is_empty() {
            return;
        }
        let mut batch = match self.parse(encoding, is_tagged, messages) {
            Ok(batch) => batch,
            Err(reason) if messages.len() == 1 => return out.reject(messages[0].0, reason),
            // Bisection finds the malformed messages, so the readers need no way to undo half a row.
            Err(_) => {
                let halves = messages.chunks(messages.len().div_ceil(2));
                return halves.for_each(|half| self.read_general(encoding, is_tagged, half, metadata, out));
            }
        };
        for at in &self.ignored {
            batch.columns[*at] = RawColumn::Missing;
        }
        let named_columns = self.wanted.columns.names().iter().zip(&mut batch.columns);
        for (name, column) in named_columns.filter(|(name, _)| is_metadata(name)) {
            let mut cells = TextColumn { from_json: true, ..TextColumn::default() };
            for id in &batch.lines {
                let value = metadata(name, *id as u32);
                let kind = if name.starts_with("__metadata$") { CellKind::Number } else { CellKind::Text };
                let text = String::from_utf8_lossy(value.as_deref().unwrap_or_default());
                cells.push(if value.is_some() { kind } else { CellKind::Null }, text.as_bytes());
            }
            *column = RawColumn::Text(cells);
        }
        let has_copies = batch.columns[self.copies()].iter().any(|copy| !matches!(copy, RawColumn::Missing));
        // Groups are not in message order, so all rows of an output get the same time.
        if out.parts.is_empty() {
            self.plans.advance_clock();
        }
        for (kinds, rows) in self.plans.group(&batch) {
            let plan = self.plans.get(kinds.clone());
            let plan = plan.map(|plan| if has_copies { Arc::new(self.plans.reading_copies(&plan)) } else { plan });
            if let Err(reason) = plan.and_then(|plan| self.transform(&mut batch, &rows, &kinds, &plan, metadata, out)) {
                rows.iter().for_each(|row| out.reject(batch.lines[*row as usize] as u32, reason.clone()));
            }
        }
    }

    /// Where a batch has the copies for `numeric_times`.
    fn copies(&self) -> Range<usize> {
        self.targets.len()..self.targets.len() + self.plans.numeric_documents.len()
    }

    /// The batch's `lines` are message ids.
    fn parse(&self, encoding: Encoding<'_>, is_tagged: bool, messages: &[(u32, &[u8])]) -> Result<Batch, String> {
        let roots = &self.wanted.roots;
        let payloads = || messages.iter().map(|message| message.1);
        let columns = match encoding {
            Encoding::Json => crate::json::message::read(payloads(), roots, is_tagged),
            Encoding::Csv => crate::csv::message::read(payloads(), &self.csv, roots),
            Encoding::Avro(schema) => Projection::new(schema, roots, Times::Text)?.read(payloads()),
        }?;
        let mut batch = self.unnest(messages, columns, &self.wanted)?;
        batch.columns[self.copies()].fill_with(|| RawColumn::Missing);

        let Encoding::Avro(schema) = encoding else { return Ok(batch) };
        for TimeOverride { times, fields, positions } in &self.time_overrides {
            let projection = Projection::new(schema, &fields.roots, *times)?;
            if projection.has_json {
                let again = self.unnest(messages, projection.read(payloads())?, fields)?;
                for (position, column) in positions.iter().zip(again.columns) {
                    batch.columns[*position] = column;
                }
            }
        }
        Ok(batch)
    }

    /// Applies `complexTypeConfig` to the root fields. The rows do not depend on which columns are `wanted`.
    fn unnest(&self, messages: &[(u32, &[u8])], columns: Vec<RawColumn>, wanted: &Selection) -> Result<Batch, String> {
        let lines = messages.iter().map(|message| message.0.into()).collect();
        let batch = Batch { rows: messages.len(), first_row: 0, lines, columns, texts: None };
        let Some(shape) = self.shape.clone() else { return Ok(batch) };
        let inner = Box::new(OneBatch(Some(batch)));
        let roots = wanted.roots.clone();
        let mut reader = ComplexReader { inner, shape, roots, wanted: wanted.columns.clone(), file: String::new() };
        Ok(reader.next_batch(&mut |bad| Err(bad.error)).map_err(reason)?.expect("one batch in, one batch out"))
    }

    fn transform(
        &self,
        batch: &mut Batch,
        rows: &[u32],
        kinds: &[Kind],
        plan: &Transforms,
        metadata: &BinaryMetadata<'_>,
        out: &mut Output,
    ) -> Result<(), String> {
        let mut targets = self.targets.clone();
        let target = |field| Target { lenient: self.lenient, ..Target::new(field, self.csv.list_delimiter, false) };
        targets.extend(plan.fields.iter().map(target));
        let positions = &self.wanted.columns.index;
        let first_field = self.copies().end;
        let is_read = |at: &&usize| at.checked_sub(first_field).is_none_or(|field| kinds[field] != Kind::Null);
        let column = |target: &Target| match positions.get(&target.name).filter(is_read).map(|i| &mut batch.columns[*i])
        {
            Some(_) if target.data_type == DataType::Bytes && is_metadata(&target.name) => {
                let values = rows.iter().map(|row| metadata(&target.name, batch.lines[*row as usize] as u32));
                RawColumn::Arrow(Arc::new(values.collect::<BinaryArray>()))
            }
            Some(column) if rows.len() == batch.rows => std::mem::replace(column, RawColumn::Missing),
            Some(column) => take(column, rows),
            None => RawColumn::Missing,
        };
        let mut columns: Vec<_> = targets.iter().map(column).collect();
        let bad_times = convert_times(&mut columns, &self.times);
        // A column of row numbers tells which rows survive.
        let numbers = Int32Array::from_iter_values(rows.iter().map(|row| row.cast_signed()));
        columns.insert(self.targets.len(), RawColumn::Arrow(Arc::new(numbers)));
        let (name, data_type, default_null) = (String::new(), DataType::Int, Value::Int(0));
        let number = Target { name, data_type, default_null, multi_value: false, ..targets[0].clone() };
        targets.insert(self.targets.len(), number);
        let lines = rows.iter().map(|row| batch.lines[*row as usize]).collect();
        let group = Batch { rows: rows.len(), first_row: 0, lines, columns, texts: None };

        let mut bad_rows = 0;
        let mut reject = |bad: BadRow| {
            let Error::Data { place, .. } = &bad.error else { return Err(bad.error) };
            out.reject(place.line.expect("every row has a message id") as u32, reason(bad.error));
            bad_rows += 1;
            Ok(())
        };
        let mut interners: Vec<_> = targets.iter().map(|_| None).collect();
        let (mut chunk, kept) =
            convert(&group, &bad_times, &targets, self.continue_on_error, &mut interners, 1, "", &mut reject)
                .map_err(reason)?;
        if chunk.rows > 0 && (!plan.columns.is_empty() || plan.filter.is_some() || self.checked_time.is_some()) {
            let mut running = Running::new(plan, &targets, self.checked_time.as_ref()).map_err(reason)?;
            running.overwritten = &self.overwritten;
            chunk =
                running.run(chunk, kept.as_deref(), &group, "", self.continue_on_error, &mut reject).map_err(reason)?;
        }
        out.filtered += (rows.len() - bad_rows - chunk.rows) as u64;
        let Data::I32(numbers) = &chunk.columns[self.targets.len()].data else { unreachable!("its type is INT") };
        let origins = numbers.iter().map(|row| (batch.lines[*row as usize] as u32, row.cast_unsigned())).collect();
        out.add(chunk.columns, &self.targets, origins);
        Ok(())
    }
}

/// Times inside Avro values are read as text at first, which time columns and STRING columns take. Pinot has numbers elsewhere.
fn time_overrides(
    targets: &[Target],
    times: &[Option<TimeConversion>],
    plans: &Plans,
    shape: Option<&Shape>,
) -> Vec<TimeOverride> {
    let columns = |is_chosen: &dyn Fn(&Target) -> bool| -> Vec<(usize, String)> {
        let chosen = targets.iter().enumerate().filter(|(at, target)| times[*at].is_none() && is_chosen(target));
        chosen.map(|(at, target)| (at, target.name.clone())).collect()
    };
    let copies: Vec<_> = (targets.len()..).zip(plans.numeric_documents.iter().cloned()).collect();
    let mut documents = columns(&|target| target.data_type == DataType::Json);
    documents.extend((targets.len() + copies.len()..).zip(plans.fields.iter().cloned()));
    // Only `complexTypeConfig` passes a nested time to a numeric column as text.
    let numbers = columns(&|target| shape.is_some() && is_numeric(target.data_type));

    let all = [(Times::NumericTimestamps, documents), (Times::Numeric, numbers), (Times::Numeric, copies)];
    let needed = all.into_iter().filter(|(_, fields)| !fields.is_empty());
    let time_override = |(times, fields): (Times, Vec<(usize, String)>)| {
        let (positions, names) = fields.into_iter().unzip();
        TimeOverride { times, fields: Selection::new(names, shape), positions }
    };
    needed.map(time_override).collect()
}

/// Times are checked on arrival, because a sealed segment's build must not fail.
fn checked_time(
    schema: &Schema,
    config: &TableConfig,
    settings: &BuildSettings<'_>,
) -> Option<(usize, DateTimeFormat)> {
    let column = schema.position(settings.time_column?)?;
    let Role::DateTime { format, .. } = &schema.columns()[column].role else { return None };
    let asked = config.ingestion_config.as_ref().and_then(|ingestion| ingestion.segment_time_value_check);
    let is_formatted = matches!(format, DateTimeFormat::SimpleDate { .. });
    (settings.checks_row_times || asked.unwrap_or(is_formatted)).then(|| (column, format.clone()))
}

fn reason(error: Error) -> String {
    match error {
        Error::Data { place, reason } => {
            place.column.map(|name| format!("column '{name}': ")).unwrap_or_default() + &reason
        }
        other => other.to_string(),
    }
}

fn take(column: &RawColumn, rows: &[u32]) -> RawColumn {
    match column {
        RawColumn::Missing => RawColumn::Missing,
        RawColumn::Text(text) => {
            let mut cells = TextColumn { from_json: text.from_json, ..TextColumn::default() };
            rows.iter().map(|row| text.cell(*row as usize)).for_each(|(kind, bytes)| cells.push(kind, bytes));
            RawColumn::Text(cells)
        }
        RawColumn::Arrow(array) => {
            let taken = arrow_select::take::take(array, &UInt32Array::from(rows.to_vec()), None);
            RawColumn::Arrow(taken.expect("the rows are in the array"))
        }
    }
}

struct OneBatch(Option<Batch>);

impl RowReader for OneBatch {
    fn next_batch(&mut self, _: &mut OnBadRow<'_>) -> crate::Result<Option<Batch>> {
        Ok(self.0.take())
    }

    fn digest(&self) -> crate::Result<u64> {
        Err(Error::file("stream", "messages have no file digest"))
    }
}
