//! Tables: made, changed and dropped.

use super::retention::retention_ms;
use super::{Controller, Error, Result};
use cluster_catalog::command::{CreateTable, DropSegments, DropTable, SetTableState, UpdateTable};
use cluster_catalog::deletion::Deletion;
use cluster_catalog::jobs::Transaction;
use cluster_catalog::{Body, Outcome, State, Table};
use cluster_types::feature_level;
pub(crate) use cluster_types::period::parse_period;
use cluster_types::{Schema, TableConfig, TableName, TableType, did_you_mean};
use std::sync::Arc;

/// How long the files of a dropped table or segment are kept, as Pinot does, where the table config says nothing.
const DROP_WINDOW_MS: u64 = 7 * 24 * 3600 * 1000;

/// How long the files of a replaced segment are kept: longer than the longest query may read them.
pub const REPLACE_WINDOW_MS: u64 = 15 * 60 * 1000;

/// The schemas of the system tables.
const RESERVED_DATABASES: [&str; 3] = ["system", "information_schema", "pg_catalog"];

/// A new table there would replace a system table for every user.
fn check_not_reserved(name: &TableName) -> Result<()> {
    let database = name.database();
    if RESERVED_DATABASES.iter().any(|reserved| database.eq_ignore_ascii_case(reserved)) {
        return Err(Error::Invalid(format!("the database `{database}` is reserved for system tables; choose another")));
    }
    Ok(())
}

/// A config that has been checked against its schema.
#[derive(Debug)]
pub struct CheckedTable {
    pub config: TableConfig,
    pub name: TableName,
    pub schema: String,
    /// What is kept and not acted on, for the reader of the answer.
    pub unrecognized: Vec<(String, Option<&'static str>)>,
}

impl Controller {
    /// The tables that a name means: with type at most one, without the offline and the realtime one.
    pub fn tables_named(&self, name: &str, table_type: Option<TableType>) -> Result<Vec<Arc<Table>>> {
        let state = self.state();
        let parsed = TableName::parse(name)?;
        if let (Some(asked), Some(said)) = (table_type, parsed.table_type())
            && asked != said
        {
            return Err(Error::Invalid(format!("type {asked} does not fit table `{name}`")));
        }
        let found: Vec<_> = state
            .resolve(name)
            .into_iter()
            .filter(|table| table_type.is_none_or(|wanted| table.table_type() == wanted))
            .cloned()
            .collect();
        if found.is_empty() { Err(no_table(&state, name)) } else { Ok(found) }
    }

    /// The one table that a name means.
    pub fn table_named(&self, name: &str, table_type: Option<TableType>) -> Result<Arc<Table>> {
        let mut found = self.tables_named(name, table_type)?;
        if found.len() > 1 {
            return Err(Error::Invalid(format!(
                "table `{name}` has an offline and a realtime half; add _OFFLINE or _REALTIME to its name"
            )));
        }
        Ok(found.remove(0))
    }

    /// The table that receives pushed segments: of a hybrid table the offline half, unless the name or type says otherwise.
    pub fn push_target(&self, name: &str, table_type: Option<TableType>) -> Result<Arc<Table>> {
        Ok(self.tables_named(name, table_type)?.remove(0))
    }

    /// The schema of a table.
    pub fn schema_of(&self, table: &Table) -> Result<Schema> {
        Ok(self.schema(&table.schema)?.schema().map_err(Clone::clone)?.clone())
    }

    /// Checks a table config against `schema`, or against the schema in the catalog that it names.
    pub fn check_table(&self, config: TableConfig, schema: Option<&Schema>) -> Result<CheckedTable> {
        let name = config.name()?;
        if self.state().table_by_name(&name.to_string()).is_none() {
            check_not_reserved(&name)?;
        }
        let config = self.with_dialect(config)?;
        let schema_name = match schema {
            Some(schema) => schema.name().to_owned(),
            None => config.schema_name()?,
        };
        let stored;
        let schema = match schema {
            Some(schema) => schema,
            None => {
                stored = self.schema(&schema_name)?.schema().map_err(Clone::clone)?.clone();
                &stored
            }
        };
        self.check_logical_types(schema)?;
        config.validate(schema)?;
        cluster_ingest::check_star_trees(&config.star_trees(schema)?, schema)
            .map_err(|e| Error::Invalid(e.to_string()))?;
        if let Some(column) = &config.segments_config.time_column_name {
            schema.require("segmentsConfig.timeColumnName", column)?;
        }
        if config.has_inverted_raw_column(schema) {
            self.state()
                .require_level(feature_level::RAW_INVERTED_INDEX, "an inverted index on a RAW column")
                .map_err(cluster_catalog::Error::from)?;
        }
        retention_ms(&config)?;
        self.check_realtime(&config, schema)?;
        let state = self.state();
        let stored = state.table_by_name(&name.to_string()).and_then(|table| table.config().ok());
        crate::assign::check_config(&state, &config, stored)?;
        let unrecognized = config.unrecognized_properties();
        Ok(CheckedTable { config, name, schema: schema_name, unrecognized })
    }

    /// Refuses what [`Self::check_table`] accepted only because the stored table already has it.
    pub fn check_as_new(&self, table: &CheckedTable) -> Result<()> {
        check_not_reserved(&table.name)?;
        if table.config.table_type == TableType::Realtime {
            crate::realtime::rules::check_aggregates(&table.config, None)?;
        }
        crate::assign::check_config(&self.state(), &table.config, None)
    }

    pub fn create_table(&self, table: &CheckedTable) -> Result<()> {
        let name = table.name.to_string();
        if self.state().table_by_name(&name).is_some() {
            return Err(Error::Exists { what: "table", name, advice: "; PUT it to change it" });
        }
        let document = table.config.to_json();
        let command = CreateTable { name, schema: table.schema.clone(), document };
        if table.config.table_type == TableType::Realtime {
            return self.create_realtime(table, command);
        }
        self.propose(Body::CreateTable(command))?;
        Ok(())
    }

    /// Like [`Controller::create_paused`], but the table also refuses queries until it is enabled.
    pub fn create_disabled(&self, table: &CheckedTable) -> Result<()> {
        let name = table.name.to_string();
        // Before the proposal, because an older node stops at a command that it does not know.
        self.state()
            .require_level(feature_level::CREATE_DISABLED, "creating a disabled table")
            .map_err(cluster_catalog::Error::from)?;
        let command = CreateTable { name, schema: table.schema.clone(), document: table.config.to_json() };
        self.propose(Body::CreateDisabled(command)).map(drop)
    }

    pub fn update_table(&self, table: &CheckedTable) -> Result<()> {
        let existing = self.table_named(&table.name.to_string(), None)?;
        if existing.schema != table.schema {
            return Err(Error::Invalid(format!(
                "table `{}` has schema `{}`, which cannot become `{}`",
                table.name, existing.schema, table.schema
            )));
        }
        let document = table.config.to_json();
        self.propose(Body::UpdateTable(UpdateTable { table: existing.incarnation, document, if_version: None }))?;
        Ok(())
    }

    /// Drops a table with its segments. `retention` (`7d`, `0d`) says how long the files are kept.
    pub fn drop_table(&self, table: &Table, retention: Option<&str>) -> Result<()> {
        self.propose(self.drop_command(table, retention)?).map(drop)
    }

    /// Drops the halves of a table in one step, so that no query reads only one of them.
    pub fn drop_halves(&self, halves: &[Arc<Table>], retention: Option<&str>) -> Result<()> {
        if let [table] = halves {
            return self.drop_table(table, retention);
        }
        let mut changes = Transaction::default();
        for half in halves {
            changes.command(self.drop_command(half, retention)?);
        }
        self.propose(Body::Transaction(changes)).map(drop)
    }

    fn drop_command(&self, table: &Table, retention: Option<&str>) -> Result<Body> {
        let window_ms = self.window(table, retention)?;
        Ok(Body::Deletion(Deletion::DropTable(DropTable { table: table.incarnation, window_ms })))
    }

    pub fn set_table_state(&self, table: &Table, enabled: bool) -> Result<()> {
        self.propose(Body::SetTableState(SetTableState { table: table.incarnation, enabled }))?;
        Ok(())
    }

    /// Drops segments by name, or all. Returns how many.
    pub fn drop_segments(&self, table: &Table, names: Option<Vec<String>>, retention: Option<&str>) -> Result<u64> {
        let window_ms = self.window(table, retention)?;
        crate::realtime::rules::check_dropped(table, names.as_deref().unwrap_or_default())?;
        let names = self.prepare_drop(table, names)?;
        match self.propose(Body::DropSegments(DropSegments { table: table.incarnation, names, window_ms }))? {
            Outcome::Dropped { segments, .. } => Ok(segments),
            _ => Ok(0),
        }
    }

    pub(super) fn window(&self, table: &Table, retention: Option<&str>) -> Result<u64> {
        let configured = table.config().ok().and_then(|c| c.segments_config.deleted_segments_retention_period.clone());
        match retention.map(str::to_owned).or(configured) {
            None => Ok(DROP_WINDOW_MS),
            Some(text) => parse_period(&text).ok_or_else(|| {
                Error::Invalid(format!("retention `{text}` is not a period such as 7d, 12h, 30m or 0d"))
            }),
        }
    }
}

/// An error that names the table that was probably meant.
pub fn no_table(state: &State, name: &str) -> Error {
    let names: Vec<String> = state.tables().map(|table| table.raw_name()).collect();
    let raw = TableName::parse(name).map_or_else(|_| name.to_owned(), |name| name.raw());
    Error::not_found("table", name, did_you_mean(&raw, names.iter().map(String::as_str)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periods() {
        assert_eq!(parse_period("0d"), Some(0));
        assert_eq!(parse_period("1d12h"), Some(36 * 3600 * 1000));
        assert_eq!(parse_period("-1d"), Some(0));
        for bad in ["", "7", "d", "7w", "1d2", "99999999999999999999d"] {
            assert_eq!(parse_period(bad), None, "{bad}");
        }
    }
}
