//! What the planner asks of the catalog: tables by name, with what their schema and config say.

use crate::error::{Result, SqlError};
use cluster_types::{ErrorCode, FieldSpec, Schema, TableConfig, did_you_mean};
use segfmt::Value;
use shard_plan::{Scalar, Type};
use std::fmt::Debug;
use std::sync::Arc;

/// Finds tables. One value is one snapshot: two calls with one name give the same versions.
pub trait TableCatalog: Send + Sync {
    /// The table with this name: raw, with a type suffix, with a database before a dot; in any case.
    /// `None` when there is none.
    fn table(&self, name: &str) -> Result<Option<Arc<TableInfo>>>;
    /// The schema of a table, by its [`TableInfo::name`]. System tables have none.
    fn schema(&self, _table: &str) -> Option<&Schema> {
        None
    }
    /// Whether the table's config has `isDimTable`.
    fn is_dimension_table(&self, _table: &str) -> bool {
        false
    }
    /// The cluster's feature level. A plan may use only what servers at this level can run.
    fn feature_level(&self) -> u32 {
        u32::MAX
    }
    /// Raw names of all tables, for "did you mean".
    fn table_names(&self) -> Vec<String>;
    /// The database that the request selects. It must follow from the query option `database`, which keys cached plans.
    fn database(&self) -> Option<&str> {
        None
    }
    /// SQL conditions that every row must meet that a query reads from the table with this [`TableInfo::name`].
    fn row_filters(&self, _table: &str) -> Vec<&str> {
        Vec::new()
    }
    /// Equal only for catalogs with the same row filters, and empty without any. It keys cached plans.
    fn row_filters_key(&self) -> &str {
        ""
    }
    /// The side indexes in the config of the table that [`TableInfo::name`] names.
    fn side_indexes(&self, _table: &str) -> Vec<segfmt::side_index::SideIndexSpec> {
        Vec::new()
    }
    /// What is known of the values of a stored column, for the choice between plans; `None` where nothing is.
    fn column_facts(&self, _table: &str, _column: &str) -> Option<ColumnFacts> {
        None
    }
    /// Estimates for join ordering. Unlike [`TableCatalog::column_facts`], they may be wrong in either direction.
    fn column_summary(&self, table: &str, column: &str) -> Option<ColumnSummary> {
        let facts = self.column_facts(table, column)?;
        Some(ColumnSummary { rows: facts.rows, distinct: facts.distinct, range: None })
    }
}

/// Estimates of a stored column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ColumnSummary {
    /// Of the table.
    pub rows: u64,
    pub distinct: u64,
    /// Inclusive; known for integers and timestamps.
    pub range: Option<(i64, i64)>,
}

/// A stored column at a glance. Plans outlive these numbers.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ColumnFacts {
    /// Of the table.
    pub rows: u64,
    /// Distinct values, about.
    pub distinct: u64,
    /// The number that is farthest from zero; infinite where that is not known.
    pub largest: f64,
}

/// The table with this name, or an error that knows a name like it.
pub(crate) fn find_table(catalog: &dyn TableCatalog, name: &str) -> Result<Arc<TableInfo>> {
    if let Some(table) = catalog.table(name)? {
        return Ok(table);
    }
    let names = catalog.table_names();
    let hint = match did_you_mean(name, names.iter().map(String::as_str)) {
        Some(near) => format!("; did you mean {near}?"),
        None => String::new(),
    };
    Err(SqlError::new(ErrorCode::TableDoesNotExist, format!("table {name} does not exist{hint}")))
}

/// A table as queries see it. Immutable.
#[derive(Debug, Clone, PartialEq)]
pub struct TableInfo {
    /// Raw name, as the catalog spells it.
    pub name: String,
    pub columns: Vec<ColumnInfo>,
    /// Standard SQL nulls by the table's own word: `enableColumnBasedNullHandling` or `nullHandlingEnabled`.
    /// `None` leaves it to the cluster's default.
    pub null_handling: Option<bool>,
    /// Nulls are per column (`notNull`), not per table.
    pub column_based_nulls: bool,
    /// Part of the plan cache's key: a new version makes new plans.
    pub version: u64,
    /// `query.timeoutMs` of the table config.
    pub timeout_ms: Option<u64>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct ColumnInfo {
    pub name: String,
    pub ty: Type,
    pub not_null: bool,
    /// The default null value; of one element for a multi-value column.
    pub default: Scalar,
}

/// The columns that every table has, hidden from `*`.
const VIRTUAL: [(&str, Type, Scalar); 9] = [
    ("$docId", Type::INT, Scalar::Int(0)),
    ("$partitionId", Type::STRING, Scalar::Null(Type::STRING)),
    ("$hostName", Type::STRING, Scalar::Null(Type::STRING)),
    ("$segmentName", Type::STRING, Scalar::Null(Type::STRING)),
    ("$creationTime", Type::TIMESTAMP, Scalar::Timestamp(0)),
    ("$startTime", Type::TIMESTAMP, Scalar::Timestamp(0)),
    ("$endTime", Type::TIMESTAMP, Scalar::Timestamp(0)),
    ("$totalDocs", Type::INT, Scalar::Int(0)),
    ("$segmentOrdinal", Type::LONG, Scalar::Long(0)),
];

impl TableInfo {
    /// `version` must change with the schema or the config. `config` is the offline or the realtime one.
    pub fn from_schema(name: &str, schema: &Schema, config: Option<&TableConfig>, version: u64) -> TableInfo {
        let mut columns: Vec<ColumnInfo> = schema.columns().iter().map(ColumnInfo::from).collect();
        for (name, ty, default) in VIRTUAL {
            if !columns.iter().any(|c| c.name.eq_ignore_ascii_case(name)) {
                let not_null = !matches!(name, "$startTime" | "$endTime");
                columns.push(ColumnInfo { name: name.to_owned(), ty, not_null, default });
            }
        }
        let column_based_nulls = schema.column_based_null_handling();
        let by_table = config.and_then(|c| c.table_index_config.null_handling_enabled);
        TableInfo {
            name: name.to_owned(),
            columns,
            null_handling: if column_based_nulls { Some(true) } else { by_table },
            column_based_nulls,
            version,
            timeout_ms: config.and_then(|c| c.query.as_ref()).and_then(|q| q.timeout_ms),
        }
    }

    /// A table that whoever runs the leaves makes by itself: it has no default values, and no version.
    pub fn system(name: &str, columns: &[(&str, Type)]) -> TableInfo {
        let column = |(name, ty): &(&str, Type)| ColumnInfo {
            name: (*name).to_owned(),
            ty: *ty,
            not_null: false,
            default: Scalar::Null(*ty),
        };
        TableInfo {
            name: name.to_owned(),
            columns: columns.iter().map(column).collect(),
            null_handling: Some(true),
            column_based_nulls: false,
            version: 0,
            timeout_ms: None,
        }
    }

    /// A column by name: exactly, else in any case.
    pub fn column(&self, name: &str) -> Option<&ColumnInfo> {
        self.columns
            .iter()
            .find(|c| c.name == name)
            .or_else(|| self.columns.iter().find(|c| c.name.eq_ignore_ascii_case(name)))
    }
}

impl From<&FieldSpec> for ColumnInfo {
    fn from(field: &FieldSpec) -> ColumnInfo {
        ColumnInfo {
            name: field.name.clone(),
            ty: Type { data: field.data_type, multi: field.multi_value },
            not_null: field.not_null,
            default: scalar_of(&field.default_null),
        }
    }
}

pub(crate) fn scalar_of(value: &Value) -> Scalar {
    match value {
        Value::Int(v) => Scalar::Int(*v),
        Value::Long(v) => Scalar::Long(*v),
        Value::Float(v) => Scalar::Float(*v),
        Value::Double(v) => Scalar::Double(*v),
        Value::BigDecimal(v) => Scalar::BigDecimal(v.as_slice().into()),
        Value::Boolean(v) => Scalar::Boolean(*v),
        Value::Timestamp(v) => Scalar::Timestamp(*v),
        Value::String(v) => Scalar::String(v.as_str().into()),
        Value::Json(v) => Scalar::Json(v.as_str().into()),
        Value::Bytes(v) => Scalar::Bytes(v.as_slice().into()),
    }
}
