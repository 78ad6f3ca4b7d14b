//! Keeps a schema change from altering what the stored rows mean.
//!
//! Segments know columns by name only. So before a dropped column comes back, its old values are removed, and before a
//! default changes, the segments that are older than its column store the old one. Before a type narrows, consumed rows are
//! committed, because a consumer would otherwise decode them again, and reject those that do not fit.

use crate::realtime::rules::is_keyed;
use crate::reload_job::Rewrite;
use crate::{Controller, Error, Result};
use cluster_catalog::command::PutRecord;
use cluster_catalog::jobs::JobStatus;
use cluster_catalog::{Body, State, Table};
use cluster_types::{FieldSpec, Role, Schema, segment_value};
use shard_plan::Type;
use shard_plan::cast::is_infallible;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// By schema name, the columns that it has lost, as a JSON list.
const DROPPED_COLUMNS: &str = "droppedColumns";
const REWRITE_WAIT: Duration = Duration::from_secs(20);

impl Controller {
    /// Returns once `new` may replace `old`.
    pub(crate) fn prepare_schema_change(&self, old: &Schema, new: &Schema, force: bool) -> Result<()> {
        if self.replacing_cluster().is_err() {
            return if force { Ok(()) } else { old.check_evolution(new).map_err(Error::from) };
        }
        if !force {
            old.check_widening_evolution(new)?;
        }
        let state = self.state();
        let has_rows = |table: &Table| table.segment_count() > 0 || table.stream().partitions().len() > 0;
        let mut tables: Vec<&Table> = state.tables().map(|table| &**table).collect();
        tables.retain(|table| table.schema == new.name() && has_rows(table));
        tables.iter().try_for_each(|table| check_partitioning(table, old, new))?;
        let mut halves = tables.iter().filter(|table| crate::realtime::rules::is_hybrid(&state, table));
        halves.try_for_each(|table| check_time_default(table, old, new))?;

        let record = state.record(DROPPED_COLUMNS, new.name());
        let mut dropped: BTreeSet<String> =
            record.and_then(|record| serde_json::from_str(&record.value).ok()).unwrap_or_default();
        let columns = new.columns().iter().filter_map(|field| match old.column(&field.name) {
            None => dropped.contains(&field.name).then(|| (field.name.clone(), false)),
            Some(before) => changes_default(before, field).then(|| (field.name.clone(), true)),
        });
        // A table whose config needs a dropped column cannot be rewritten, and force must be able to undo that drop.
        tables.retain(|table| !force || table.config().is_ok_and(|config| config.validate(old).is_ok()));
        self.rewrite_columns(&tables, &columns.collect())?;
        if let Some(field) = new.columns().iter().find(|new| old.column(&new.name).is_some_and(|old| narrows(old, new)))
        {
            tables.retain(|table| table.stream().partitions().len() > 0);
            self.reload_first(&tables, &BTreeMap::new(), "commit the consumed values", &field.name)?;
        }

        let known = dropped.len();
        dropped
            .extend(old.columns().iter().map(|field| &field.name).filter(|name| new.column(name).is_none()).cloned());
        if dropped.len() > known {
            self.record_dropped(new.name(), Some(&dropped), record.map_or(0, |record| record.version))?;
        }
        Ok(())
    }

    fn record_dropped(&self, schema: &str, columns: Option<&BTreeSet<String>>, version: u64) -> Result<()> {
        let (namespace, key) = (DROPPED_COLUMNS.to_owned(), schema.to_owned());
        let value = columns.map(|columns| serde_json::json!(columns).to_string());
        self.propose(Body::PutRecord(PutRecord { namespace, key, value, if_version: Some(version) })).map(drop)
    }

    pub(crate) fn forget_dropped_columns(&self, schema: &str) -> Result<()> {
        let version = self.state().record(DROPPED_COLUMNS, schema).map(|record| record.version);
        version.map_or(Ok(()), |version| self.record_dropped(schema, None, version))
    }

    fn rewrite_columns(&self, tables: &[&Table], columns: &BTreeMap<String, bool>) -> Result<()> {
        let Some((column, keeps_default)) = columns.first_key_value() else { return Ok(()) };
        let first = if *keeps_default { "store the old default" } else { "lose the old values" };
        self.reload_first(tables, columns, first, column)
    }

    /// Commits the consuming segments and rewrites `columns`. `first` and `column` are for the error message.
    fn reload_first(
        &self,
        tables: &[&Table],
        columns: &BTreeMap<String, bool>,
        first: &str,
        column: &str,
    ) -> Result<()> {
        let start = |table: &&Table| self.start_reload(table, None, Rewrite::Columns(columns.clone()));
        let deadline = Instant::now() + REWRITE_WAIT;
        for id in tables.iter().map(start).collect::<Result<Vec<_>>>()? {
            let advice = match self.await_job(&id, deadline) {
                Some(job) if job.status == JobStatus::Done => continue,
                Some(job) => format!("job `{id}` is {}: {}", job.status, job.message),
                // Each attempt commits the rows that arrived since the last one.
                None if columns.is_empty() => {
                    format!("pause the table, run `gamay jobs wait {id}`, then send the schema again")
                }
                None => format!("run `gamay jobs wait {id}`, then send the schema again"),
            };
            return Err(Error::Refused(format!(
                "the schema is unchanged, because segments must first {first} of column `{column}`; {advice}"
            )));
        }
        Ok(())
    }
}

/// `new`, in which a primary key that was widened to LONG keeps the default of INT, so that a null stays the same key.
pub(crate) fn keep_key_defaults(state: &State, new: &Schema) -> Result<Schema> {
    let Some(old) = state.schema(new.name()).and_then(|row| row.schema().ok()) else { return Ok(new.clone()) };
    let mut json = new.json().clone();
    for field in json.dimension_field_specs.iter_mut().chain(&mut json.date_time_field_specs) {
        let name = &field.name;
        let relies_on_it = |table: &Table| {
            is_keyed(table)
                || table.segments().any(|segment| segment.partition.as_ref().is_some_and(|of| of.column == *name))
        };
        if field.default_null_value.is_none()
            && old.primary_key_columns().contains(name)
            && old.column(name).is_some_and(|before| segment_value::text(&before.default_null) == i32::MIN.to_string())
            && new.column(name).is_some_and(|after| after.data_type == segfmt::DataType::Long)
            && state.tables().any(|table| table.schema == new.name() && relies_on_it(table))
        {
            field.default_null_value = Some(i32::MIN.into());
        }
    }
    Ok(Schema::new(json)?)
}

fn narrows(old: &FieldSpec, new: &FieldSpec) -> bool {
    let [from, to] = [old, new].map(|field| Type { data: field.data_type, multi: field.multi_value });
    !is_infallible(from, to)
}

/// A type's own default, such as the smallest INT, follows the type.
fn changes_default(old: &FieldSpec, new: &FieldSpec) -> bool {
    let is_explicit = |field: &FieldSpec| {
        field.default_null != segfmt::Value::default_null(field.data_type, field.role == Role::Metric)
    };
    (old.data_type == new.data_type || is_explicit(old) || is_explicit(new))
        && segment_value::text(&old.default_null) != segment_value::text(&new.default_null)
}

/// The time boundary takes the default value for no time, so another default would change the side of some rows.
fn check_time_default(table: &Table, old: &Schema, new: &Schema) -> Result<()> {
    let Some(name) = &table.config()?.segments_config.time_column_name else { return Ok(()) };
    match (old.column(name), new.column(name)) {
        (Some(before), Some(after)) if !before.not_null && changes_default(before, after) => {
            Err(Error::Invalid(format!(
                "hybrid table `{}` could lose its rows without a time; set the defaultNullValue of `{name}` to {}",
                table.raw_name(),
                segment_value::text(&before.default_null)
            )))
        }
        _ => Ok(()),
    }
}

/// Brokers prune by partition, so a value must stay in the partition that it was stored under.
fn check_partitioning(table: &Table, old: &Schema, new: &Schema) -> Result<()> {
    for of in table.segments().filter_map(|segment| segment.partition.as_ref()) {
        let [from, to] = [old, new].map(|schema| schema.column(&of.column).map(|field| field.data_type));
        let is_stable = (from, to) == (Some(segfmt::DataType::Int), Some(segfmt::DataType::Long))
            && !of.function.eq_ignore_ascii_case("HashCode");
        if from.is_some() && to.is_some() && from != to && !is_stable {
            return Err(Error::Invalid(format!(
                "table `{}` is partitioned by column `{}`, whose values would move to other partitions in the new type; \
                 remove it from segmentPartitionConfig and run `gamay reload --force` first",
                table.name, of.column
            )));
        }
        // A null is in the partition of the default that it was stored with.
        if let (Some(before), Some(after)) = (old.column(&of.column), new.column(&of.column))
            && segment_value::text(&before.default_null) != segment_value::text(&after.default_null)
        {
            return Err(Error::Invalid(format!(
                "table `{}` is partitioned by column `{}`, whose nulls would move to another partition; \
                 set its defaultNullValue to {}",
                table.name,
                of.column,
                segment_value::text(&before.default_null)
            )));
        }
    }
    Ok(())
}
