//! Refuses the configs and changes that would make a real-time or hybrid table return wrong rows.

use crate::schema_change::keep_key_defaults;
use crate::{Controller, Error, Result};
use cluster_catalog::{State, Table};
use cluster_ingest::TimeColumn;
use cluster_types::stream_config::StreamConfig;
use cluster_types::{Schema, TableConfig, TableType};
use cluster_types::{feature_level, segment_value};
use segfmt::stats::RowSet;
use std::collections::BTreeSet;

impl Controller {
    /// Checks a config against its stream settings, its stored version and the table's other half.
    pub(crate) fn check_realtime(&self, config: &TableConfig, schema: &Schema) -> Result<()> {
        let (state, name) = (self.state(), config.name()?);
        if config.table_type == TableType::Realtime {
            state
                .require_level(feature_level::REALTIME_TABLES, "real-time tables")
                .map_err(cluster_catalog::Error::from)?;
            self.check_streams(&state, config, schema)?;
            fixed_settings(config, schema)?;
            check_aggregates(config, state.table_by_name(&name.to_string()).and_then(|stored| stored.config().ok()))?;
            let delete_column = config.upsert(schema)?.and_then(|upsert| upsert.delete_column);
            if delete_column.is_some_and(|at| schema.columns()[at].data_type != segfmt::DataType::Boolean) {
                state
                    .require_level(feature_level::UPSERT_HISTORY, "a deleteRecordColumn that is not BOOLEAN")
                    .map_err(cluster_catalog::Error::from)?;
            }
            if let Some(stored) = state.table_by_name(&name.to_string()) {
                check_change(&state, stored, config, schema)?;
            }
        }
        let other = if config.table_type == TableType::Offline { TableType::Realtime } else { TableType::Offline };
        let Some(other) = state.table_by_name(&name.with_type(other).to_string()) else { return Ok(()) };
        self.check_halves(config, other.config()?, schema)?;
        if other.table_type() == TableType::Offline && !is_hybrid(&state, other) {
            self.check_time_ranges(other)?;
        }
        Ok(())
    }

    /// A segment needs no time range if none of its rows has a time.
    fn check_time_ranges(&self, table: &Table) -> Result<()> {
        let time_column = table.config()?.segments_config.time_column_name.as_deref();
        for segment in table.segments().filter(|of| of.rows > 0 && of.min_time_ms.or(of.max_time_ms).is_none()) {
            let footer = self.footer(segment)?;
            let Some(column) = time_column.and_then(|name| footer.column(name)) else { continue };
            let failed = |source| Error::Segment { name: segment.name.to_string(), source };
            if column.min(RowSet::NonNull).map_err(failed)?.is_some() {
                return Err(Error::Invalid(format!(
                    "segment `{}` has no time range, which the time boundary needs; push it again, with the table's \
                     retention unset if the time column has a date pattern",
                    segment.name
                )));
            }
        }
        Ok(())
    }

    /// Fails if no push into the table could succeed.
    pub fn check_takes_pushes(&self, table: &Table) -> Result<()> {
        check_added(table, std::iter::empty())
    }

    /// Checks that two configs can be the halves of one hybrid table.
    pub fn check_halves(&self, one: &TableConfig, other: &TableConfig, schema: &Schema) -> Result<()> {
        let column = &one.segments_config.time_column_name;
        let needed = if one.schema_name()? != other.schema_name()? {
            "the same schema"
        } else if column.is_none() || *column != other.segments_config.time_column_name {
            "the same segmentsConfig.timeColumnName"
        } else if column.as_ref().and_then(|name| TimeColumn::of(schema.column(name)?)).is_none() {
            "a time column that sorts by time: TIMESTAMP, a numeric EPOCH, or a date pattern from the year down"
        } else if one.upsert(schema)?.is_some() || other.upsert(schema)?.is_some() {
            "no upsertConfig, because the stream cannot replace offline rows"
        } else {
            return Ok(());
        };
        Err(Error::Invalid(format!("the OFFLINE and REALTIME halves of `{}` need {needed}", one.name()?.raw())))
    }
}

pub(crate) fn is_hybrid(state: &State, table: &Table) -> bool {
    state.resolve(&table.raw_name()).len() == 2
}

/// A table that already has an ambiguous name can still be updated.
pub(crate) fn check_aggregates(config: &TableConfig, stored: Option<&TableConfig>) -> Result<()> {
    let known = stored.map(cluster_stream::ambiguous_aggregates).unwrap_or_default();
    match cluster_stream::ambiguous_aggregates(config).into_iter().find(|name| !known.contains(name)) {
        Some(name) => Err(Error::Invalid(format!(
            "aggregationConfigs: `{name}` is both an aggregate and an input of an aggregation, transform or filter; \
             give the aggregate another name"
        ))),
        None => Ok(()),
    }
}

/// The settings that give the stored rows and offsets their meaning.
fn fixed_settings(config: &TableConfig, schema: &Schema) -> Result<impl PartialEq + use<>> {
    // The key index encodes an INT as it does a LONG, but not as a DOUBLE.
    let typed = |at: &usize| (schema.columns()[*at].name.clone(), schema.columns()[*at].data_type.physical());
    let names = |columns: &[usize]| columns.iter().map(typed).collect::<Vec<_>>();
    let upsert = config.upsert(schema)?.map(|of| {
        (of.partial, names(&of.key_columns), names(&of.comparison_columns), names(of.delete_column.as_slice()))
    });
    let dedup = config.dedup(schema)?.map(|of| names(&of.key_columns));
    Ok((StreamConfig::is_embedded_table(config), upsert, dedup))
}

fn check_change(state: &State, stored: &Table, config: &TableConfig, schema: &Schema) -> Result<()> {
    let Some(row) = state.schema(&stored.schema) else { return Ok(()) };
    check_same_keys(stored, row.schema()?, config, &keep_key_defaults(state, schema)?)
}

/// Checks that rows which were stored under the schema `old` keep their keys and their order.
pub(crate) fn check_same_keys(stored: &Table, old: &Schema, config: &TableConfig, schema: &Schema) -> Result<()> {
    if fixed_settings(stored.config()?, old)? != fixed_settings(config, schema)? {
        return Err(Error::Invalid(format!(
            "the stream type, upsert mode, dedup, primary key, comparison columns and delete column of `{}` cannot change; \
             create a new table",
            stored.name
        )));
    }
    let may_have_rows = stored.segment_count() > 0 || stored.stream().partitions().len() > 0;
    if is_keyed(stored) && may_have_rows { check_key_columns(stored, old, config, schema) } else { Ok(()) }
}

fn check_key_columns(stored: &Table, old: &Schema, config: &TableConfig, schema: &Schema) -> Result<()> {
    use segfmt::DataType::{Int, Long, Timestamp};
    let (comparison, delete) =
        config.upsert(schema)?.map(|of| (of.comparison_columns, of.delete_column)).unwrap_or_default();
    for (at, after) in schema.columns().iter().enumerate() {
        let (is_key, is_compared) = (schema.primary_key_columns().contains(&after.name), comparison.contains(&at));
        let Some(before) = old.column(&after.name).filter(|_| is_key || is_compared || delete == Some(at)) else {
            continue;
        };
        let (from, to) = (before.data_type, after.data_type);
        // The FLOAT 0.1 does not equal the DOUBLE 0.1 of a later message.
        let keeps_values = from == to
            || matches!((from, to), (Int | Long | Timestamp, Long | Timestamp))
            || (!is_key && !is_compared && from.widens_to(to));
        let default = segment_value::text(&before.default_null);
        let problem = if !keeps_values {
            format!("type cannot change from {} to {}; create a new table", from.pinot_name(), to.pinot_name())
        } else if is_key && default != segment_value::text(&after.default_null) {
            format!("null value cannot change; set its defaultNullValue to {default}")
        } else {
            continue;
        };
        return Err(Error::Invalid(format!(
            "column `{}` decides which rows of `{}` are kept, so its {problem}",
            after.name, stored.name
        )));
    }
    Ok(())
}

pub(crate) fn check_schema_change(state: &State, schema: &Schema) -> Result<()> {
    let mut users = state.tables().filter(|table| table.schema == schema.name() && is_keyed(table));
    users.try_for_each(|table| check_change(state, table, table.config()?, schema))
}

pub(crate) fn is_keyed(table: &Table) -> bool {
    table.config().is_ok_and(TableConfig::has_primary_key_index)
}

/// Checks segments that do not come from the stream. A restore or a load of history adds them before the table has partitions.
pub(crate) fn check_added<'a>(table: &Table, mut names: impl Iterator<Item = &'a str>) -> Result<()> {
    if is_keyed(table) && (table.stream().partitions().len() > 0 || table.stream().pause().is_none()) {
        return Err(Error::Invalid(format!(
            "table `{}` keeps one row per primary key, so its rows must come through its stream; an upsert table takes \
             files only before its first start, when it was created with POST /tableConfigs?paused=true",
            table.name
        )));
    }
    names.try_for_each(|name| check_committed(table, name))
}

pub(super) fn check_first_start(table: &Table) -> Result<()> {
    if table.segment_count() == 0 {
        return Ok(());
    }
    Err(Error::Invalid(format!(
        "table `{}` has segments but no offsets, as after an interrupted restore; run `gamay restore --replace`",
        table.name
    )))
}

fn check_committed(table: &Table, name: &str) -> Result<()> {
    if table.stream().partitions().flat_map(|partition| partition.open_segments()).all(|open| open.name != name) {
        return Ok(());
    }
    Err(Error::Invalid(format!("segment `{name}` is still consuming; run `gamay stream commit` first")))
}

pub(crate) fn check_dropped(table: &Table, names: &[String]) -> Result<()> {
    names.iter().try_for_each(|name| check_committed(table, name))?;
    check_history_dropped(table, names)?;
    match blocked_by_older(table, names).first() {
        None => Ok(()),
        Some(name) => Err(Error::Invalid(format!(
            "deleting segment `{name}` would bring back rows that it replaced; delete the older segments of its partition too"
        ))),
    }
}

/// Loaded segments do not record which of their rows lost against another loaded row.
fn check_history_dropped(table: &Table, names: &[String]) -> Result<()> {
    let going: BTreeSet<&str> = names.iter().map(String::as_str).collect();
    for partition in table.stream().partitions() {
        let history = table.stream().committed(partition.id).take_while(|(_, offsets)| offsets.is_history());
        let history = history.filter_map(|(at, _)| table.segment_by_ordinal(at)).map(|segment| &*segment.name);
        let (dropped, kept): (Vec<&str>, Vec<&str>) = history.partition(|name| going.contains(name));
        if let Some((dropped, kept)) = dropped.first().zip(kept.first()) {
            return Err(Error::Invalid(format!(
                "deleting segment `{dropped}` could bring back rows of `{kept}`; delete all loaded segments of \
                 partition {} together",
                partition.id
            )));
        }
    }
    Ok(())
}

/// Those of `names` that must stay because an older segment of their partition stays.
pub(crate) fn blocked_by_older<'a>(table: &'a Table, names: &[String]) -> BTreeSet<&'a str> {
    if !is_keyed(table) {
        return BTreeSet::new();
    }
    let going: BTreeSet<&str> = names.iter().map(String::as_str).collect();
    let after_first_kept = table.stream().partitions().flat_map(|partition| {
        let segments = table.stream().committed(partition.id).filter_map(|(at, _)| table.segment_by_ordinal(at));
        segments.map(|segment| &*segment.name).skip_while(|name| going.contains(name))
    });
    after_first_kept.filter(|name| going.contains(name)).collect()
}
