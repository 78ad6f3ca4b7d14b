//! One moment of the catalog with the segments that serve it.

use crate::column_summary::summarize;
use crate::distributed::{ClusterView, RemoteRows};
use crate::{TableFilter, system};
use cluster_auth::Principal;
use cluster_catalog::{State, Table};
use cluster_leaf::metadata::ColumnStatistics;
use cluster_sql::{ColumnFacts, ColumnSummary, SqlError, TableCatalog, TableInfo};
use cluster_types::{Schema, TableIncarnation, TableName, TableType};
use imbl::OrdMap;
use segfmt::RowSet;
use segfmt::side_index::SideIndexSpec;
use std::borrow::Borrow;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_64;

pub use cluster_leaf::{ServedTable, Unavailable};

/// Any plan is fast enough for a smaller table.
const REPLAN_ROWS_MIN: u64 = 1024;

type ServedTables = OrdMap<TableIncarnation, Arc<ServedTable>>;
pub(crate) type ChangedTable = (TableIncarnation, Option<Arc<ServedTable>>);

/// Tables, schemas and segments as one query sees them.
#[derive(Clone)]
pub struct View {
    state: Arc<State>,
    /// A trait object, or proving that a future with a view is `Send` would exceed the compiler's recursion limit.
    tables: Arc<dyn Borrow<ServedTables> + Send + Sync>,
    /// By raw name in lower case: the spelling that queries compare.
    infos: OrdMap<String, Vec<Arc<TableInfo>>>,
    /// By raw name as the catalog spells it, which is how plans name a table: what it means to them.
    named: OrdMap<String, Arc<Named>>,
    cluster: Option<Arc<ClusterView>>,
    remote_rows: Option<Arc<RemoteRows>>,
    /// A table is readable if all of them accept it.
    filters: Vec<TableFilter>,
    /// The account whose queries system tables show, if it is restricted.
    account_id: Option<Arc<str>>,
    /// Set if the user has row filters.
    filtered_for: Option<Principal>,
}

impl View {
    pub fn empty(state: Arc<State>) -> View {
        let (tables, (infos, named)) = (Arc::new(ServedTables::new()), Default::default());
        View { state, tables, infos, named, cluster: None, remote_rows: None, filters: Vec::new(), account_id: None, filtered_for: None }
    }

    pub fn new(state: Arc<State>, tables: HashMap<TableIncarnation, Arc<ServedTable>>, before: &View) -> View {
        let changed = tables.into_iter().map(|(id, served)| (id, Some(served)));
        View::empty(state).replacing(changed, before)
    }

    /// The next view, which shares all but the `changed` tables with this one. A dropped table is `None`.
    pub(crate) fn updated(&self, state: Arc<State>, changed: impl IntoIterator<Item = ChangedTable>) -> View {
        View { state, ..self.clone() }.replacing(changed, self)
    }

    fn replacing(mut self, changed: impl IntoIterator<Item = ChangedTable>, before: &View) -> View {
        let (mut tables, mut raw_names) = (self.served().clone(), HashSet::new());
        for (id, served) in changed {
            let table = served.as_ref().map(|served| served.table().clone());
            let old = match served {
                Some(served) => tables.insert(id, served),
                None => tables.remove(&id),
            };
            let old = old.as_ref().map(|old| old.table());
            if old.map(Arc::as_ptr) != table.as_ref().map(Arc::as_ptr) {
                raw_names.extend(old.into_iter().chain(&table).map(|table| table.raw_name()));
            }
        }
        self.tables = Arc::new(tables);
        raw_names.into_iter().for_each(|raw| self.index_names(raw, before));
        self
    }

    /// Brings the names of a table and of its halves up to date.
    fn index_names(&mut self, raw: String, before: &View) {
        // Queries take such a name for a half of another table.
        if TableName::parse(&raw).is_ok_and(|name| name.table_type().is_some()) {
            return;
        }
        let (state, folded) = (&*self.state, raw.to_lowercase());
        let typed = [TableType::Offline, TableType::Realtime].map(|half| format!("{raw}_{}", half.name()));
        let halves: Vec<_> = typed.iter().filter_map(|name| state.table_by_name(name)).collect();
        let mut infos = self.infos.remove(&folded).unwrap_or_default();
        infos.retain(|info| info.name != raw);
        for name in typed.iter().chain([&raw]) {
            self.named.remove(name);
        }
        // Each half of a hybrid table can be queried under its own name.
        let served: &ServedTables = (*self.tables).borrow();
        for half in halves.iter().filter(|half| halves.len() > 1 && served.contains_key(&half.incarnation)) {
            let named = Named::new(state, half.name.clone(), &[half], before);
            self.named.extend(named.map(|named| (half.name.clone(), Arc::new(named))));
        }
        if halves.first().is_some_and(|first| served.contains_key(&first.incarnation))
            && let Some(whole) = Named::new(state, raw.clone(), &halves, before)
        {
            infos.push(whole.info.clone());
            self.named.insert(raw, Arc::new(whole));
        }
        if !infos.is_empty() {
            self.infos.insert(folded, infos);
        }
    }

    fn served(&self) -> &ServedTables {
        (*self.tables).borrow()
    }

    pub(crate) fn with_cluster(self, cluster: ClusterView) -> View {
        View { cluster: Some(Arc::new(cluster)), ..self }
    }

    pub fn local_node(&self) -> Option<cluster_types::NodeId> {
        self.cluster().map(|view| view.cluster.link.local())
    }

    pub(crate) fn cluster(&self) -> Option<&Arc<ClusterView>> {
        self.cluster.as_ref()
    }

    pub(crate) fn with_remote_rows(&self, rows: RemoteRows) -> View {
        View { remote_rows: Some(Arc::new(rows)), ..self.clone() }
    }

    pub(crate) fn remote_rows(&self) -> Option<&RemoteRows> {
        self.remote_rows.as_deref()
    }

    pub(crate) fn restricted(&self, filter: TableFilter, account_id: Option<&Arc<str>>) -> View {
        let mut view = self.clone();
        view.filters.push(filter);
        view.account_id = account_id.cloned();
        view
    }

    pub(crate) fn with_row_filters(self, user: Option<&Principal>) -> View {
        View { filtered_for: user.filter(|user| user.has_row_filters()).cloned().or(self.filtered_for), ..self }
    }

    pub(crate) fn has_row_filters(&self) -> bool {
        self.filtered_for.is_some()
    }

    fn is_filtered(&self, table: &Table) -> bool {
        self.filtered_for.as_ref().is_some_and(|user| !user.row_filters(&table.raw_name()).is_empty())
    }

    /// The readable tables that [`View::tables`] leaves out.
    pub(crate) fn filtered_tables(&self) -> impl Iterator<Item = &Arc<Table>> {
        let tables = self.served().values().map(|served| served.table());
        tables.filter(|table| self.is_filtered(table) && self.may_read(&table.raw_name()))
    }

    pub(crate) fn account_id(&self) -> Option<&str> {
        self.account_id.as_deref()
    }

    pub(crate) fn is_restricted(&self) -> bool {
        !self.filters.is_empty()
    }

    fn may_read(&self, raw_name: &str) -> bool {
        self.filters.iter().all(|filter| filter(raw_name))
    }

    pub fn state(&self) -> &Arc<State> {
        &self.state
    }

    pub fn table(&self, incarnation: TableIncarnation) -> Option<&Arc<ServedTable>> {
        self.served().get(&incarnation)
    }

    /// The served table that a plan means by a raw name.
    pub fn table_named(&self, raw: &str) -> Option<&Arc<ServedTable>> {
        let table = match self.named.get(raw) {
            Some(named) => named.halves[0],
            None => self.state.resolve(raw).first()?.incarnation,
        };
        self.served().get(&table)
    }

    /// Every table of the state is here with all its segments.
    pub fn is_complete(&self) -> bool {
        self.served().len() == self.state.tables().len()
            && self.served().values().all(|table| table.unavailable().is_empty())
    }

    /// The tables of which all rows may be read.
    pub fn tables(&self) -> impl Iterator<Item = &Arc<ServedTable>> {
        let is_open = |table: &Table| self.may_read(&table.raw_name()) && !self.is_filtered(table);
        self.served().values().filter(move |served| !self.is_restricted() || is_open(served.table()))
    }

    /// The tables as plans see them.
    pub fn infos(&self) -> impl Iterator<Item = &Arc<TableInfo>> {
        self.infos.values().flatten().filter(|info| self.may_read(&info.name))
    }

    /// The schema of the table that a plan means by a raw name.
    pub fn schema_of(&self, raw: &str) -> Option<&Schema> {
        self.state.schema(&self.table_named(raw)?.table().schema)?.schema().ok()
    }

    /// The table as plans see it.
    fn info(&self, name: &str) -> Option<&Arc<TableInfo>> {
        if let Some(named) = self.named.get(name) {
            return Some(&named.info);
        }
        let name = TableName::parse(name).ok()?;
        let raw = name.raw();
        let found = self.infos.get(&raw.to_lowercase())?;
        let whole = found
            .iter()
            .find(|info| info.name == raw)
            .or_else(|| if found.len() == 1 { found.first() } else { None })?;
        let Some(half) = name.table_type() else { return Some(whole) };
        if let Some(named) = self.named.get(&format!("{}_{}", whole.name, half.name())) {
            return Some(&named.info);
        }
        // Only a hybrid table's halves have entries of their own.
        let [only] = self.named.get(&whole.name)?.halves[..] else { return None };
        (self.state.table(only)?.table_type() == half).then_some(whole)
    }

    /// The tables behind a name in a plan: for a hybrid table the offline half, then the real-time half.
    pub(crate) fn halves<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Arc<ServedTable>> + use<'a> {
        self.named.get(name).into_iter().flat_map(|named| &named.halves).filter_map(|id| self.served().get(id))
    }

    /// See [`ClusterView::is_loading`].
    pub(crate) fn is_loading(&self, name: &str) -> bool {
        let cluster = self.cluster().filter(|cluster| cluster.has_loading);
        cluster.is_some_and(|cluster| self.halves(name).any(|half| cluster.is_loading(half.table().incarnation)))
    }

    /// False for real-time, hybrid and system tables.
    pub(crate) fn is_offline(&self, name: &str) -> bool {
        self.named.get(name).is_some_and(|named| named.offline)
    }
}

/// What a table name means in a plan.
struct Named {
    info: Arc<TableInfo>,
    /// The name that permissions refer to.
    raw_name: String,
    halves: Vec<TableIncarnation>,
    offline: bool,
}

impl Named {
    fn new(state: &State, name: String, halves: &[&Arc<Table>], before: &View) -> Option<Named> {
        Some(Named {
            info: table_info(state, name, halves, before)?,
            raw_name: halves[0].raw_name(),
            halves: halves.iter().map(|half| half.incarnation).collect(),
            offline: halves.iter().all(|half| half.table_type() == TableType::Offline),
        })
    }
}

/// Builds what the planner sees of a table, or takes it over from the view before.
fn table_info(state: &State, name: String, halves: &[&Arc<Table>], before: &View) -> Option<Arc<TableInfo>> {
    let table = halves[0];
    let row = state.schema(&table.schema)?;
    let mut key = name.clone().into_bytes();
    for half in halves {
        // Plans are chosen by cost, so they are made again when the row count has doubled.
        let size_class = u64::from(half.rows().max(REPLAN_ROWS_MIN).ilog2());
        for part in [half.incarnation.0, half.config_version, row.version, size_class] {
            key.extend_from_slice(&part.to_le_bytes());
        }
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
        if self.is_restricted() && !self.may_read(&self.named[&info.name].raw_name) {
            let message = format!("permission denied for table `{}`; ask an administrator for read access", info.name);
            return Err(SqlError::new(cluster_types::ErrorCode::AccessDenied, message));
        }
        let disabled = self.halves(&info.name).any(|served| !served.table().enabled);
        if disabled {
            let code = cluster_types::ErrorCode::TableIsDisabled;
            let advice = format!("enable it with PUT /tables/{}/state, unless its restore is unfinished", info.name);
            return Err(SqlError::new(code, format!("table `{}` is disabled; {advice}", info.name)));
        }
        Ok(Some(info.clone()))
    }

    fn feature_level(&self) -> u32 {
        self.state.feature_level()
    }

    fn row_filters(&self, table: &str) -> Vec<&str> {
        let user = self.filtered_for.as_ref();
        user.zip(self.named.get(table)).map(|(user, named)| user.row_filters(&named.raw_name)).unwrap_or_default()
    }

    fn row_filters_key(&self) -> &str {
        self.filtered_for.as_ref().map_or("", Principal::row_filters_key)
    }

    /// Where both halves of a hybrid table have an index, the options of the offline half apply.
    fn side_indexes(&self, table: &str) -> Vec<SideIndexSpec> {
        let configs = self.halves(table).filter_map(|half| half.table().config().ok().zip(self.schema_of(table)));
        let mut indexes: Vec<_> = configs.flat_map(|(config, schema)| config.side_indexes(schema)).collect();
        let mut seen = HashSet::new();
        indexes.retain(|index| seen.insert((index.column.clone(), index.kind.name())));
        indexes
    }

    /// From what the footers say: a value may be in several segments, so that the largest count of one is what is sure.
    fn column_facts(&self, table: &str, column: &str) -> Option<ColumnFacts> {
        let served = self.table_named(table)?;
        if !self.is_offline(table) {
            // The committed segments give an estimate, but no bound on the values that arrive.
            let facts = self.cluster()?.column_facts(served.table().incarnation, column)?;
            return Some(ColumnFacts { largest: f64::INFINITY, ..facts });
        }
        if let Some(cluster) = self.cluster().filter(|cluster| !cluster.is_local(served.table().incarnation)) {
            return cluster.column_facts(served.table().incarnation, column);
        }
        let snapshot = served.snapshot();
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

    fn column_summary(&self, table: &str, column: &str) -> Option<ColumnSummary> {
        let served = self.table_named(table)?;
        let rows = self.halves(table).map(|half| half.table().rows()).sum();
        let is_remote = |cluster: &&Arc<ClusterView>| !self.is_offline(table) || !cluster.is_local(served.table().incarnation);
        if let Some(cluster) = self.cluster().filter(is_remote) {
            return summarize(rows, cluster.segment_statistics(served.table().incarnation, column)?.into_iter());
        }
        let segments = served.snapshot().segments.iter();
        summarize(rows, segments.filter_map(|segment| Some((segment.rows(), ColumnStatistics::of(segment, column)?))))
    }

    fn schema(&self, table: &str) -> Option<&Schema> {
        self.schema_of(table)
    }

    fn is_dimension_table(&self, table: &str) -> bool {
        self.halves(table).any(|served| served.table().config().is_ok_and(|config| config.is_dim_table == Some(true)))
    }

    fn table_names(&self) -> Vec<String> {
        self.infos().chain(system::all().map(|table| table.info())).map(|info| info.name.clone()).collect()
    }
}
