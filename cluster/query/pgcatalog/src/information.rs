//! `information_schema`, as PostgreSQL fills it.

use crate::Column;
use crate::tables::{Object, Relation, Tables, empty, relation as made};
use crate::types::Ty;
use crate::value::Value;

/// The number of the first relation; the others follow.
const FIRST: u32 = 13_100;

/// Every relation with its object number.
pub fn relations() -> impl Iterator<Item = (&'static str, u32)> {
    WITH_ROWS.iter().chain(EMPTY).copied().zip(FIRST..)
}

const WITH_ROWS: &[&str] = &[
    "columns",
    "schemata",
    "tables",
    "element_types",
    "information_schema_catalog_name",
    "role_table_grants",
    "table_privileges",
    "views",
];

const EMPTY: &[&str] = &[
    "administrable_role_authorizations",
    "applicable_roles",
    "attributes",
    "character_sets",
    "check_constraint_routine_usage",
    "check_constraints",
    "collation_character_set_applicability",
    "collations",
    "column_column_usage",
    "column_domain_usage",
    "column_options",
    "column_privileges",
    "column_udt_usage",
    "constraint_column_usage",
    "constraint_table_usage",
    "data_type_privileges",
    "domain_constraints",
    "domain_udt_usage",
    "domains",
    "enabled_roles",
    "foreign_data_wrapper_options",
    "foreign_data_wrappers",
    "foreign_server_options",
    "foreign_servers",
    "foreign_table_options",
    "foreign_tables",
    "key_column_usage",
    "parameters",
    "referential_constraints",
    "role_column_grants",
    "role_routine_grants",
    "role_udt_grants",
    "role_usage_grants",
    "routine_column_usage",
    "routine_privileges",
    "routine_routine_usage",
    "routine_sequence_usage",
    "routine_table_usage",
    "routines",
    "sequences",
    "sql_features",
    "sql_implementation_info",
    "sql_parts",
    "sql_sizing",
    "table_constraints",
    "transforms",
    "triggered_update_columns",
    "triggers",
    "udt_privileges",
    "usage_privileges",
    "user_defined_types",
    "user_mapping_options",
    "user_mappings",
    "view_column_usage",
    "view_routine_usage",
    "view_table_usage",
];

/// The database, or its name, beside what is in it: each row says it.
struct In<D, T>(D, T);

pub fn relation(tables: &Tables<'_>, name: &str) -> Option<Relation> {
    let database = tables.database.name.as_str();
    Some(match name {
        "schemata" => made(
            tables.schemas().iter().map(|(_, name)| In(database, *name)),
            &[
                ("catalog_name", Ty::NAME, |s| s.0.into()),
                ("schema_name", Ty::NAME, |s| s.1.into()),
                ("schema_owner", Ty::NAME, |_| "gamay".into()),
                ("default_character_set_catalog", Ty::NAME, |_| Value::Null),
                ("default_character_set_schema", Ty::NAME, |_| Value::Null),
                ("default_character_set_name", Ty::NAME, |_| Value::Null),
                ("sql_path", Ty::VARCHAR, |_| Value::Null),
            ],
        ),
        "tables" => made(tables.objects().iter().map(|object| In(database, object)), &tables_parts()),
        "columns" => made(
            tables.objects().iter().flat_map(|object| {
                object.columns.iter().enumerate().map(move |(n, column)| In(database, (object, n as i64 + 1, column)))
            }),
            &columns_parts(),
        ),
        "element_types" => made(
            tables.objects().iter().flat_map(|object| {
                let columns = object.columns.iter().enumerate();
                let lists = columns.filter(|(_, column)| column.ty.element().is_some());
                lists.map(move |(n, column)| In(database, (object, n as i64 + 1, column)))
            }),
            &elements_parts(),
        ),
        "information_schema_catalog_name" => made([database], &[("catalog_name", Ty::NAME, |name| (*name).into())]),
        // All may read all.
        "role_table_grants" | "table_privileges" => made(
            tables.objects().iter().map(|object| In(tables.database, object)),
            &[
                ("grantor", Ty::NAME, |_| "gamay".into()),
                ("grantee", Ty::NAME, |p| p.0.user.as_str().into()),
                ("table_catalog", Ty::NAME, |p| p.0.name.as_str().into()),
                ("table_schema", Ty::NAME, |p| p.1.schema_name.into()),
                ("table_name", Ty::NAME, |p| p.1.name.into()),
                ("privilege_type", Ty::VARCHAR, |_| "SELECT".into()),
                ("is_grantable", Ty::VARCHAR, |_| "NO".into()),
                ("with_hierarchy", Ty::VARCHAR, |_| "YES".into()),
            ],
        ),
        "views" => made(
            tables.objects().iter().filter(|object| object.kind == "v").map(|object| In(database, object)),
            &[
                ("table_catalog", Ty::NAME, |v| v.0.into()),
                ("table_schema", Ty::NAME, |v| v.1.schema_name.into()),
                ("table_name", Ty::NAME, |v| v.1.name.into()),
                ("view_definition", Ty::VARCHAR, |_| Value::Null),
                ("check_option", Ty::VARCHAR, |_| "NONE".into()),
                ("is_updatable", Ty::VARCHAR, |_| "NO".into()),
                ("is_insertable_into", Ty::VARCHAR, |_| "NO".into()),
                ("is_trigger_updatable", Ty::VARCHAR, |_| "NO".into()),
                ("is_trigger_deletable", Ty::VARCHAR, |_| "NO".into()),
                ("is_trigger_insertable_into", Ty::VARCHAR, |_| "NO".into()),
            ],
        ),
        name if EMPTY.contains(&name) => empty(),
        _ => return None,
    })
}

/// A column of a view: its name, its type, and its value of a row.
type Part<Row> = (&'static str, Ty, fn(&Row) -> Value);

fn tables_parts<'t, 'a>() -> [Part<In<&'t str, &'t Object<'a>>>; 12] {
    [
        ("table_catalog", Ty::NAME, |t| t.0.into()),
        ("table_schema", Ty::NAME, |t| t.1.schema_name.into()),
        ("table_name", Ty::NAME, |t| t.1.name.into()),
        ("table_type", Ty::VARCHAR, |t| if t.1.kind == "v" { "VIEW" } else { "BASE TABLE" }.into()),
        ("self_referencing_column_name", Ty::NAME, |_| Value::Null),
        ("reference_generation", Ty::VARCHAR, |_| Value::Null),
        ("user_defined_type_catalog", Ty::NAME, |_| Value::Null),
        ("user_defined_type_schema", Ty::NAME, |_| Value::Null),
        ("user_defined_type_name", Ty::NAME, |_| Value::Null),
        ("is_insertable_into", Ty::VARCHAR, |_| "NO".into()),
        ("is_typed", Ty::VARCHAR, |_| "NO".into()),
        ("commit_action", Ty::VARCHAR, |_| Value::Null),
    ]
}

type OfTable<'t, 'a> = In<&'t str, (&'t Object<'a>, i64, &'t Column)>;

fn columns_parts<'t, 'a>() -> [Part<OfTable<'t, 'a>>; 44] {
    [
        ("table_catalog", Ty::NAME, |c| c.0.into()),
        ("table_schema", Ty::NAME, |c| c.1.0.schema_name.into()),
        ("table_name", Ty::NAME, |c| c.1.0.name.into()),
        ("column_name", Ty::NAME, |c| c.1.2.name.as_str().into()),
        ("ordinal_position", Ty::INT4, |c| c.1.1.into()),
        ("column_default", Ty::VARCHAR, |_| Value::Null),
        ("is_nullable", Ty::VARCHAR, |c| if c.1.2.not_null { "NO" } else { "YES" }.into()),
        ("data_type", Ty::VARCHAR, |c| match c.1.2.ty.element() {
            Some(_) => "ARRAY".into(),
            None => c.1.2.ty.to_string().into(),
        }),
        ("character_maximum_length", Ty::INT4, |_| Value::Null),
        ("character_octet_length", Ty::INT4, |_| Value::Null),
        ("numeric_precision", Ty::INT4, |c| precision(c.1.2.ty).map(i64::from).into()),
        ("numeric_precision_radix", Ty::INT4, |c| precision(c.1.2.ty).map(|_| 2i64).into()),
        ("numeric_scale", Ty::INT4, |c| matches!(c.1.2.ty, Ty::INT2 | Ty::INT4 | Ty::INT8).then_some(0i64).into()),
        ("datetime_precision", Ty::INT4, |c| matches!(c.1.2.ty, Ty::TIMESTAMP).then_some(3i64).into()),
        ("interval_type", Ty::VARCHAR, |_| Value::Null),
        ("interval_precision", Ty::INT4, |_| Value::Null),
        ("character_set_catalog", Ty::NAME, |_| Value::Null),
        ("character_set_schema", Ty::NAME, |_| Value::Null),
        ("character_set_name", Ty::NAME, |_| Value::Null),
        ("collation_catalog", Ty::NAME, |_| Value::Null),
        ("collation_schema", Ty::NAME, |_| Value::Null),
        ("collation_name", Ty::NAME, |_| Value::Null),
        ("domain_catalog", Ty::NAME, |_| Value::Null),
        ("domain_schema", Ty::NAME, |_| Value::Null),
        ("domain_name", Ty::NAME, |_| Value::Null),
        ("udt_catalog", Ty::NAME, |c| c.0.into()),
        ("udt_schema", Ty::NAME, |_| "pg_catalog".into()),
        ("udt_name", Ty::NAME, |c| match c.1.2.ty.element() {
            Some(element) => format!("_{}", element.info().map_or("", |info| info.name)).into(),
            None => c.1.2.ty.info().map(|info| info.name).into(),
        }),
        ("scope_catalog", Ty::NAME, |_| Value::Null),
        ("scope_schema", Ty::NAME, |_| Value::Null),
        ("scope_name", Ty::NAME, |_| Value::Null),
        ("maximum_cardinality", Ty::INT4, |_| Value::Null),
        ("dtd_identifier", Ty::NAME, |c| c.1.1.to_string().into()),
        ("is_self_referencing", Ty::VARCHAR, |_| "NO".into()),
        ("is_identity", Ty::VARCHAR, |_| "NO".into()),
        ("identity_generation", Ty::VARCHAR, |_| Value::Null),
        ("identity_start", Ty::VARCHAR, |_| Value::Null),
        ("identity_increment", Ty::VARCHAR, |_| Value::Null),
        ("identity_maximum", Ty::VARCHAR, |_| Value::Null),
        ("identity_minimum", Ty::VARCHAR, |_| Value::Null),
        ("identity_cycle", Ty::VARCHAR, |_| "NO".into()),
        ("is_generated", Ty::VARCHAR, |_| "NEVER".into()),
        ("generation_expression", Ty::VARCHAR, |_| Value::Null),
        ("is_updatable", Ty::VARCHAR, |_| "NO".into()),
    ]
}

/// What the values of an array are; its column names it by the same number.
fn elements_parts<'t, 'a>() -> [Part<OfTable<'t, 'a>>; 11] {
    fn element(column: &Column) -> Ty {
        column.ty.element().unwrap_or(column.ty)
    }
    [
        ("object_catalog", Ty::NAME, |c| c.0.into()),
        ("object_schema", Ty::NAME, |c| c.1.0.schema_name.into()),
        ("object_name", Ty::NAME, |c| c.1.0.name.into()),
        ("object_type", Ty::VARCHAR, |_| "TABLE".into()),
        ("collection_type_identifier", Ty::NAME, |c| c.1.1.to_string().into()),
        ("data_type", Ty::VARCHAR, |c| element(c.1.2).to_string().into()),
        ("character_maximum_length", Ty::INT4, |_| Value::Null),
        ("udt_catalog", Ty::NAME, |c| c.0.into()),
        ("udt_schema", Ty::NAME, |_| "pg_catalog".into()),
        ("udt_name", Ty::NAME, |c| element(c.1.2).info().map(|info| info.name).into()),
        ("dtd_identifier", Ty::NAME, |c| format!("a{}", c.1.1).into()),
    ]
}

fn precision(ty: Ty) -> Option<i32> {
    Some(match ty {
        Ty::INT2 => 16,
        Ty::INT4 => 32,
        Ty::INT8 => 64,
        Ty::FLOAT4 => 24,
        Ty::FLOAT8 => 53,
        _ => return None,
    })
}
