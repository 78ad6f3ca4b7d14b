//! One moment of the catalog with the segments that serve it.

use crate::system;
use cluster_catalog::{State, Table};
use cluster_sql::{ColumnFacts, SqlError, TableCatalog, TableInfo};
use cluster_types::{Schema, TableIncarnation, TableName};
use segfmt::RowSet;
use std::collections::HashMap;
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_64;

pub use cluster_leaf::{ServedTable, Unavailable};

/// Tables, schemas and segments as one query sees them.
pub struct View {
    state: Arc<State>,
    tables: HashMap<TableIncarnation, Arc<ServedTable>>,
    /// By raw name in lower case: the spelling that queries compare.
    infos: HashMap<String, Vec<Arc<TableInfo>>>,
    /// By raw name as the catalog spells it, which is how plans name a table: what it means to them.
    named: HashMap<String, (Arc<TableInfo>, TableIncarnation)>,
}

impl View {
    pub fn empty(state: Arc<State>) -> View {
        View { state, tables: HashMap::new(), infos: HashMap::new(), named: HashMap::new() }
    }

    pub fn new(state: Arc<State>, tables: HashMap<TableIncarnation, Arc<ServedTable>>, before: &View) -> View {
        let mut infos: HashMap<String, Vec<Arc<TableInfo>>> = HashMap::new();
        let mut named = HashMap::new();
        for served in tables.values() {
            let Some(info) = table_info(&state, served.table(), before) else { continue };
            infos.entry(info.name.to_lowercase()).or_default().push(info);
        }
        // Of the halves of a hybrid table the first one stands for both, as where a name is looked up.
        for info in infos.values().flatten() {
            if let Some(table) = state.resolve(&info.name).first() {
                named.entry(info.name.clone()).or_insert_with(|| (info.clone(), table.incarnation));
            }
        }
        View { state, tables, infos, named }
    }

    pub fn state(&self) -> &Arc<State> {
        &self.state
    }

    pub fn table(&self, incarnation: TableIncarnation) -> Option<&Arc<ServedTable>> {
        self.tables.get(&incarnation)
    }

    /// The served table that a plan means by a raw name.
    pub fn table_named(&self, raw: &str) -> Option<&Arc<ServedTable>> {
        let table = match self.named.get(raw) {
            Some((_, table)) => *table,
            None => self.state.resolve(raw).first()?.incarnation,
        };
        self.tables.get(&table)
    }

    /// Every table of the state is here with all its segments.
    pub fn is_complete(&self) -> bool {
        self.tables.len() == self.state.tables().len()
            && self.tables.values().all(|table| table.unavailable().is_empty())
    }

    pub fn tables(&self) -> impl Iterator<Item = &Arc<ServedTable>> {
        self.tables.values()
    }

    /// The tables as plans see them.
    pub fn infos(&self) -> impl Iterator<Item = &Arc<TableInfo>> {
        self.infos.values().flatten()
    }

    /// The schema of the table that a plan means by a raw name.
    pub fn schema_of(&self, raw: &str) -> Option<&Schema> {
        self.state.schema(&self.table_named(raw)?.table().schema)?.schema().ok()
    }

    /// The table as plans see it.
    fn info(&self, name: &str) -> Option<&Arc<TableInfo>> {
        if let Some((info, _)) = self.named.get(name) {
            return Some(info);
        }
        let raw = TableName::parse(name).ok()?.raw();
        let found = self.infos.get(&raw.to_lowercase())?;
        found.iter().find(|info| info.name == raw).or_else(|| if found.len() == 1 { found.first() } else { None })
    }
}

/// Builds what the planner sees of a table, or takes it over from the view before.
fn table_info(state: &State, table: &Table, before: &View) -> Option<Arc<TableInfo>> {
    let name = table.raw_name();
    let row = state.schema(&table.schema)?;
    let mut key = Vec::with_capacity(24);
    for part in [table.incarnation.0, table.config_version, row.version] {
        key.extend_from_slice(&part.to_le_bytes());
    }
    let version = xxh3_64(&key);
    if let Some(known) = before.info(&name).filter(|known| known.version == version && known.name == name) {
        return Some(known.clone());
    }
    match row.schema() {
        Ok(schema) => Some(Arc::new(TableInfo::from_schema(&name, schema, table.config().ok(), version))),
        Err(error) => {
            tracing::error!(table = %name, %error, "the schema in the catalog cannot be read, so that the table cannot be asked");
            None
        }
    }
}

impl TableCatalog for View {
    fn table(&self, name: &str) -> Result<Option<Arc<TableInfo>>, SqlError> {
        let Some(info) = self.info(name) else { return Ok(system::find(name).map(|table| table.info().clone())) };
        let disabled = self.table_named(&info.name).is_some_and(|served| !served.table().enabled);
        if disabled {
            let code = cluster_types::ErrorCode::TableIsDisabled;
            return Err(SqlError::new(
                code,
                format!("table `{}` is disabled; enable it with PUT /tables/{}/state", info.name, info.name),
            ));
        }
        Ok(Some(info.clone()))
    }

    /// From what the footers say: a value may be in several segments, so that the largest count of one is what is sure.
    fn column_facts(&self, table: &str, column: &str) -> Option<ColumnFacts> {
        let snapshot = self.table_named(table)?.snapshot();
        let mut facts = ColumnFacts { rows: snapshot.rows(), distinct: 0, largest: 0.0 };
        let size = |value: segfmt::Result<Option<segfmt::Value>>| match value {
            Ok(None) => 0.0,
            Ok(Some(segfmt::Value::Int(v))) => f64::from(v).abs(),
            Ok(Some(segfmt::Value::Long(v) | segfmt::Value::Timestamp(v))) => (v as f64).abs(),
            _ => f64::INFINITY,
        };
        for segment in &snapshot.segments {
            let column = segment.segment()?.column(column)?;
            facts.distinct = facts.distinct.max(column.cardinality().map_or(segment.rows(), u64::from));
            facts.largest = facts.largest.max(size(column.min(RowSet::All))).max(size(column.max(RowSet::All)));
        }
        Some(facts)
    }

    fn table_names(&self) -> Vec<String> {
        self.infos().chain(system::all().map(|table| table.info())).map(|info| info.name.clone()).collect()
    }
}
