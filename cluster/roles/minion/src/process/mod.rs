//! Turns segments into other segments within a memory budget.
//!
//! ```text
//!   read ─▶ split by time bucket and partition ─▶ spill ─▶ roll up or dedup ─▶ cut ─▶ build
//! ```

mod metric;
mod nulls;
mod reduce;
mod round;
mod spill;

pub(crate) use nulls::fill_nulls;
pub(crate) use reduce::encode_rows;

use crate::attempt::Attempt;
use crate::config::TaskConfig;
use crate::counted;
use anyhow::{Context, Result, ensure};
use arrow_array::{RecordBatch, UInt32Array, new_null_array};
use arrow_select::take::take_record_batch;
use cluster_catalog::{Segment, Table};
use cluster_controller::push::SegmentFile;
use cluster_ingest::TimeColumn;
use cluster_types::{FieldSpec, Role, Schema, TableConfig};
use nulls::{FormerDefaults, default_of, has_null_handling};
use reduce::Reducer;
use round::Rounder;
use segfmt::Value;
use shard_plan::eval::value::from_scalars;
use shard_plan::{Scalar, Type, scalar_at};
use spill::Spill;
use std::collections::BTreeMap;
use std::sync::Arc;

const OUTPUTS_MAX: usize = 10_000;

/// The rows that may share a segment: the end of their time bucket, their partition, and their [`FormerDefaults`].
type Group = (Option<i64>, Option<u32>, Vec<usize>);

/// Columns are positions in the schema.
#[derive(Debug)]
pub(crate) struct Processor {
    pub bucket_ms: i64,
    pub round_ms: Option<i64>,
    time_column: usize,
    default_time: Scalar,
    erased_columns: Vec<usize>,
    reducer: Option<Reducer>,
    segment_rows_max: usize,
}

/// Exclusive.
pub(crate) fn bucket_end(time_ms: i64, bucket_ms: i64) -> i64 {
    time_ms.saturating_add(bucket_ms - time_ms.rem_euclid(bucket_ms))
}

impl Processor {
    pub fn new(config: &TaskConfig, table: &TableConfig, schema: &Schema) -> Result<Processor> {
        let time_column = table.segments_config.time_column_name.as_ref().and_then(|name| schema.position(name));
        let time_column = time_column.filter(|at| TimeColumn::of(&schema.columns()[*at]).is_some());
        let time_column = time_column.context("segmentsConfig.timeColumnName must name a column that sorts by time")?;
        let dimension = |name: &str| {
            let at = schema
                .position(name.trim())
                .filter(|at| schema.columns()[*at].role == Role::Dimension && *at != time_column);
            at.with_context(|| format!("eraseDimensionValues: `{name}` is not a dimension"))
        };
        let erased = config.get("eraseDimensionValues").into_iter().flat_map(|list| list.split(','));
        Ok(Processor {
            bucket_ms: config.bucket_ms("bucketTimePeriod")?.unwrap_or(24 * 3600 * 1000),
            round_ms: config.bucket_ms("roundBucketTimePeriod")?,
            time_column,
            default_time: default_of(&schema.columns()[time_column]),
            erased_columns: erased.map(dimension).collect::<Result<_>>()?,
            reducer: Reducer::new(config, schema, time_column)?,
            segment_rows_max: config.positive("maxNumRecordsPerSegment", 5_000_000)?.min(i32::MAX as u64) as usize,
        })
    }

    /// Whether its outputs may have other rows or times than its inputs.
    pub fn changes_rows(&self) -> bool {
        self.round_ms.is_some() || self.reducer.is_some()
    }

    /// Builds segments of `target`, and returns a summary. `select` gives each input's test of a row's time, which it
    /// gets as a value or NULL, and in milliseconds.
    pub fn run<F: Fn(&Scalar, Option<i64>) -> bool + Sync>(
        &self,
        attempt: &Attempt<'_>,
        inputs: &[Arc<Segment>],
        select: impl Fn(&Segment) -> F,
        target: &Table,
        prefix: &str,
    ) -> Result<(Vec<SegmentFile>, String)> {
        let (memory, config) = (attempt.reserve_memory()?, target.config().map_err(Clone::clone)?);
        let (columns, scratch) = (config.column_specs(&attempt.schema)?, attempt.scratch.path());
        let (mut spill, mut rows_read) = (Spill::new(scratch)?, 0);
        let (fields, mut former) = (attempt.schema.columns(), FormerDefaults::default());
        for segment in inputs {
            let (input, deleted, mut first) = (attempt.open(segment)?, attempt.deleted_rows(segment), 0);
            let is_selected = select(segment);
            let stored = input.null_defaults(&columns)?.into_iter().enumerate();
            let changed = stored
                .filter(|(at, default)| *default != columns[*at].default_null && !self.erased_columns.contains(at));
            let ids: Vec<_> = changed.map(|(at, default)| former.add(at, default)).collect();
            let stored_fields = former.apply(&ids, fields);
            attempt.throttled(|| {
                for batch in input.batches(&columns) {
                    attempt.check_cancelled()?;
                    let (batch, is_deleted) = (batch?, |row| deleted.contains(first + row));
                    let former_of = |row| former.of_row(&ids, batch.columns(), row);
                    for (group, rows) in
                        self.split(&batch, is_deleted, &is_selected, former_of, config, &stored_fields)?
                    {
                        rows_read += rows.num_rows();
                        spill.push(group, &rows)?;
                    }
                    first += batch.num_rows() as u32;
                }
                Ok(())
            })?;
        }
        let (rows_max, bytes_max) = (self.segment_rows_max, memory.bytes() as usize / 2);
        let mut output = Output {
            attempt,
            target,
            prefix,
            rows_max,
            bytes_max,
            null_defaults: Vec::new(),
            pending: Vec::new(),
            rows: 0,
            files: Vec::new(),
        };
        let (registry, skips_nulls) = (attempt.minion.broker.registry(), has_null_handling(attempt, config));
        for ((.., ids), group) in spill.keys().zip(spill.groups()) {
            let fields = former.apply(ids, fields);
            let defaults = (!skips_nulls).then_some(&fields[..]);
            output.null_defaults = fields.iter().map(|field| field.default_null.clone()).collect();
            match &self.reducer {
                None => group.batches().try_for_each(|batch| output.push(batch?))?,
                Some(reducer) => {
                    let parts = attempt.throttled(|| reducer.partition(group, memory.bytes() / 16, scratch))?;
                    for part in parts.as_ref().map_or_else(|| vec![group], |parts| parts.groups().collect()) {
                        output.push(attempt.throttled(|| reducer.reduce(part, registry, defaults))?)?;
                    }
                }
            }
            output.cut()?;
        }
        let (segments, rows) = (output.files.len(), counted(output.rows, "row"));
        let (read, inputs) = (counted(rows_read, "row"), counted(inputs.len(), "segment"));
        Ok((output.files, format!("{read} of {inputs} became {rows} in {segments}")))
    }

    /// Drops unwanted rows, rounds times and erases dimensions. `fields` have the null defaults of the batch's segment.
    fn split(
        &self,
        batch: &RecordBatch,
        is_deleted: impl Fn(u32) -> bool,
        is_selected: impl Fn(&Scalar, Option<i64>) -> bool,
        former_defaults: impl Fn(usize) -> Vec<usize>,
        config: &TableConfig,
        fields: &[FieldSpec],
    ) -> Result<Vec<(Group, RecordBatch)>> {
        let mut arrays = batch.columns().to_vec();
        self.erased_columns
            .iter()
            .for_each(|at| arrays[*at] = new_null_array(arrays[*at].data_type(), batch.num_rows()));
        let time_type = type_of(&fields[self.time_column]);
        let format = TimeColumn::of(&fields[self.time_column]).context("the time column has no format")?;
        let partitioned =
            fields.iter().enumerate().find_map(|(at, field)| Some((at, config.partitioner(&field.name)?)));
        let (mut groups, mut rounded) = (BTreeMap::<Group, Vec<u32>>::new(), Vec::new());
        let mut rounder = self.round_ms.and_then(|period_ms| Rounder::new(&format, period_ms));
        for row in 0..batch.num_rows() {
            let mut stored = scalar_at(&arrays[self.time_column], time_type, row)?;
            let mut time = value_of(&stored).and_then(|value| format.millis(&value));
            let is_wanted = is_selected(&stored, time);
            if let Some(rounder) = &mut rounder {
                // The time boundary takes the default value for a null.
                if let Some(exact) = time.filter(|_| stored != self.default_time) {
                    let (value, start) = rounder.round(exact).context("a rounded time does not fit its column")?;
                    (stored, time) = (value, Some(start));
                }
                rounded.push(stored);
            }
            if is_wanted && !is_deleted(row as u32) {
                let partition = partitioned.as_ref().and_then(|(at, partitioner)| {
                    let value = value_of(&scalar_at(&arrays[*at], type_of(&fields[*at]), row).ok()?);
                    partitioner.partition(value.as_ref().unwrap_or(&fields[*at].default_null))
                });
                groups
                    .entry((time.map(|time| bucket_end(time, self.bucket_ms)), partition, former_defaults(row)))
                    .or_default()
                    .push(row as u32);
            }
        }
        if rounder.is_some() {
            arrays[self.time_column] = from_scalars(time_type, &rounded)?;
        }
        let batch = RecordBatch::try_new(batch.schema(), arrays)?;
        groups
            .into_iter()
            .map(|(group, rows)| Ok((group, take_record_batch(&batch, &UInt32Array::from(rows))?)))
            .collect()
    }
}

/// Collects rows, and builds a segment whenever they reach a limit.
struct Output<'a> {
    attempt: &'a Attempt<'a>,
    target: &'a Table,
    prefix: &'a str,
    rows_max: usize,
    bytes_max: usize,
    /// Of the pending rows.
    null_defaults: Vec<Value>,
    /// With the rows and bytes up to and including each.
    pending: Vec<(RecordBatch, (usize, usize))>,
    rows: usize,
    files: Vec<SegmentFile>,
}

impl Output<'_> {
    fn push(&mut self, mut batch: RecordBatch) -> Result<()> {
        // The columns of a spilled batch share one buffer, which their own sizes would each count in full.
        let size: usize =
            batch.columns().iter().map(|array| array.to_data().get_slice_memory_size()).sum::<Result<_, _>>()?;
        self.rows += batch.num_rows();
        while batch.num_rows() > 0 {
            let (rows, bytes) = self.pending.last().map_or((0, 0), |(_, totals)| *totals);
            let taken = batch.num_rows().min(self.rows_max - rows);
            self.pending.push((batch.slice(0, taken), (rows + taken, bytes + size)));
            batch = batch.slice(taken, batch.num_rows() - taken);
            if rows + taken == self.rows_max || bytes + size >= self.bytes_max {
                self.cut()?;
            }
        }
        Ok(())
    }

    fn cut(&mut self) -> Result<()> {
        let batches: Vec<_> = self.pending.drain(..).map(|(batch, _)| batch).collect();
        if !batches.is_empty() {
            ensure!(
                self.files.len() < OUTPUTS_MAX,
                "it would build more than {OUTPUTS_MAX} segments; use larger buckets"
            );
            let name = format!("{}_{}", self.prefix, self.files.len());
            self.files.push(self.attempt.build(self.target, name, |builder, path| {
                builder.write_batches_with_defaults(&batches, &self.null_defaults, path)
            })?);
        }
        Ok(())
    }
}

fn type_of(field: &FieldSpec) -> Type {
    Type { data: field.data_type, multi: field.multi_value }
}

pub(crate) fn value_of(scalar: &Scalar) -> Option<Value> {
    Some(match scalar {
        Scalar::Int(value) => Value::Int(*value),
        Scalar::Long(value) => Value::Long(*value),
        Scalar::Float(value) => Value::Float(*value),
        Scalar::Double(value) => Value::Double(*value),
        Scalar::BigDecimal(value) => Value::BigDecimal(value.to_vec()),
        Scalar::Boolean(value) => Value::Boolean(*value),
        Scalar::Timestamp(value) => Value::Timestamp(*value),
        Scalar::String(value) => Value::String(value.to_string()),
        Scalar::Json(value) => Value::Json(value.to_string()),
        Scalar::Bytes(value) => Value::Bytes(value.to_vec()),
        Scalar::Null(_) | Scalar::List(..) => return None,
    })
}
