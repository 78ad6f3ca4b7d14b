//! `information_schema`: what tools of standard SQL look for.

use super::rows::{Cell, Rows};
use super::{Definition, Known};
use cluster_sql::{ColumnInfo, TableInfo};
use cluster_types::Role;
use cluster_types::table_name::DEFAULT_DATABASE;
use segfmt::DataType;
use shard_plan::Type;
use shard_plan::eval::scalar_text;
use std::sync::Arc;

/// The one catalog that there is.
const CATALOG: &str = "gamay";

pub const TABLES: &[Definition] = &[
    ("information_schema.schemata", &[("catalog_name", Type::STRING), ("schema_name", Type::STRING)], schemata),
    (
        "information_schema.tables",
        &[
            ("table_catalog", Type::STRING),
            ("table_schema", Type::STRING),
            ("table_name", Type::STRING),
            ("table_type", Type::STRING),
        ],
        tables,
    ),
    (
        "information_schema.columns",
        &[
            ("table_catalog", Type::STRING),
            ("table_schema", Type::STRING),
            ("table_name", Type::STRING),
            ("column_name", Type::STRING),
            ("ordinal_position", Type::LONG),
            ("column_default", Type::STRING),
            ("is_nullable", Type::STRING),
            ("data_type", Type::STRING),
            // Pinot's words for the type and for what the column is there for.
            ("pinot_type", Type::STRING),
            ("field_type", Type::STRING),
        ],
        columns,
    ),
];

/// All tables, the users' first, by schema and name.
fn all_tables(known: &Known<'_>) -> Vec<(String, String, Arc<TableInfo>, bool)> {
    let parts = |name: &str| match name.split_once('.') {
        Some((schema, table)) => (schema.to_owned(), table.to_owned()),
        None => (DEFAULT_DATABASE.to_owned(), name.to_owned()),
    };
    let mut found: Vec<_> = known.view.infos().map(|info| (parts(&info.name), info.clone(), false)).collect();
    found.extend(super::all().map(|table| (parts(&table.info().name), table.info().clone(), true)));
    found.sort_by(|a, b| (a.2, &a.0).cmp(&(b.2, &b.0)));
    // The halves of a hybrid table are one to SQL.
    found.dedup_by(|a, b| a.0 == b.0);
    found.into_iter().map(|((schema, table), info, system)| (schema, table, info, system)).collect()
}

fn schemata(known: &Known<'_>, rows: &mut Rows) {
    let mut names: Vec<String> = all_tables(known).into_iter().map(|(schema, ..)| schema).collect();
    names.push(DEFAULT_DATABASE.to_owned());
    names.sort_unstable();
    names.dedup();
    names.iter().for_each(|name| rows.push([CATALOG.into(), name.as_str().into()]));
}

fn tables(known: &Known<'_>, rows: &mut Rows) {
    for (schema, table, _, system) in all_tables(known) {
        let kind = if system { "SYSTEM VIEW" } else { "BASE TABLE" };
        rows.push([CATALOG.into(), schema.as_str().into(), table.as_str().into(), kind.into()]);
    }
}

fn columns(known: &Known<'_>, rows: &mut Rows) {
    for (schema, table, info, system) in all_tables(known) {
        let fields = known.view.schema_of(&info.name);
        for (n, column) in info.columns.iter().filter(|column| !column.name.starts_with('$')).enumerate() {
            let field = fields.and_then(|fields| fields.column(&column.name));
            let field_type = match field.map(|field| &field.role) {
                Some(Role::Dimension) => Cell::Text("DIMENSION"),
                Some(Role::Metric) => Cell::Text("METRIC"),
                Some(Role::DateTime { .. }) => Cell::Text("DATE_TIME"),
                None => Cell::Null,
            };
            let default = (!system && !column.default.is_null()).then(|| scalar_text(&column.default));
            rows.push([
                CATALOG.into(),
                schema.as_str().into(),
                table.as_str().into(),
                column.name.as_str().into(),
                (n + 1).into(),
                default.as_deref().into(),
                if column.not_null { "NO" } else { "YES" }.into(),
                standard_type(column).into(),
                column.ty.to_string().as_str().into(),
                field_type,
            ]);
        }
    }
}

/// The type as the standard, and PostgreSQL, call it.
fn standard_type(column: &ColumnInfo) -> &'static str {
    if column.ty.multi {
        return "ARRAY";
    }
    match column.ty.data {
        DataType::Int => "integer",
        DataType::Long => "bigint",
        DataType::Float => "real",
        DataType::Double => "double precision",
        DataType::BigDecimal => "numeric",
        DataType::Boolean => "boolean",
        DataType::Timestamp => "timestamp without time zone",
        DataType::String => "text",
        DataType::Json => "json",
        DataType::Bytes => "bytea",
    }
}
