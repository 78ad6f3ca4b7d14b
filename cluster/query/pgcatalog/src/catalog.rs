//! `pg_catalog`: each relation with its columns and what they say of a table, a column, a type.

use crate::tables::{INFORMATION_SCHEMA, PG_CATALOG, Part, Relation, Tables, empty, relation as made};
use crate::types::{TYPES, Ty, TypeInfo};
use crate::value::Value;
use crate::{Column, Database};

/// The role that owns everything.
pub const OWNER: u32 = 10;
const DATABASE: u32 = 16_000;
/// Of the first function; the others follow.
const FUNCTIONS: u32 = 0x7000_0000;

/// Relations that have rows, with PostgreSQL's object numbers; those of views are ours.
const RELATIONS: &[(&str, u32)] = &[
    ("pg_am", 2601),
    ("pg_attribute", 1249),
    ("pg_class", 1259),
    ("pg_collation", 3456),
    ("pg_database", 1262),
    ("pg_language", 2612),
    ("pg_namespace", 2615),
    ("pg_proc", 1255),
    ("pg_tablespace", 1213),
    ("pg_type", 1247),
    ("pg_roles", 12_001),
    ("pg_settings", 12_002),
    ("pg_tables", 12_003),
    ("pg_user", 12_004),
    ("pg_stat_all_tables", 12_005),
    ("pg_stat_user_tables", 12_006),
    ("pg_views", 12_007),
    ("pg_timezone_names", 12_008),
];

/// The number of the first relation without rows; the others follow.
const FIRST_EMPTY: u32 = 12_100;

/// Every relation with its object number.
pub fn relations() -> impl Iterator<Item = (&'static str, u32)> {
    RELATIONS.iter().copied().chain(EMPTY.iter().copied().zip(FIRST_EMPTY..))
}

/// What a Gamay has none of: indexes of PostgreSQL's kind, constraints, triggers, views, comments, replication.
const EMPTY: &[&str] = &[
    "pg_aggregate",
    "pg_amop",
    "pg_amproc",
    "pg_attrdef",
    "pg_auth_members",
    "pg_available_extension_versions",
    "pg_available_extensions",
    "pg_backend_memory_contexts",
    "pg_cast",
    "pg_config",
    "pg_constraint",
    "pg_conversion",
    "pg_cursors",
    "pg_db_role_setting",
    "pg_default_acl",
    "pg_depend",
    "pg_description",
    "pg_enum",
    "pg_event_trigger",
    "pg_extension",
    "pg_file_settings",
    "pg_foreign_data_wrapper",
    "pg_foreign_server",
    "pg_foreign_table",
    "pg_group",
    "pg_hba_file_rules",
    "pg_ident_file_mappings",
    "pg_index",
    "pg_indexes",
    "pg_inherits",
    "pg_init_privs",
    "pg_largeobject",
    "pg_largeobject_metadata",
    "pg_locks",
    "pg_matviews",
    "pg_opclass",
    "pg_operator",
    "pg_opfamily",
    "pg_parameter_acl",
    "pg_partitioned_table",
    "pg_policies",
    "pg_policy",
    "pg_prepared_statements",
    "pg_prepared_xacts",
    "pg_publication",
    "pg_publication_namespace",
    "pg_publication_rel",
    "pg_publication_tables",
    "pg_range",
    "pg_replication_origin",
    "pg_replication_origin_status",
    "pg_replication_slots",
    "pg_rewrite",
    "pg_rules",
    "pg_seclabel",
    "pg_seclabels",
    "pg_sequence",
    "pg_sequences",
    "pg_shdepend",
    "pg_shdescription",
    "pg_shmem_allocations",
    "pg_shseclabel",
    "pg_stat_activity",
    "pg_stat_all_indexes",
    "pg_stat_archiver",
    "pg_stat_bgwriter",
    "pg_stat_database",
    "pg_stat_database_conflicts",
    "pg_stat_gssapi",
    "pg_stat_io",
    "pg_stat_progress_analyze",
    "pg_stat_progress_basebackup",
    "pg_stat_progress_cluster",
    "pg_stat_progress_copy",
    "pg_stat_progress_create_index",
    "pg_stat_progress_vacuum",
    "pg_stat_recovery_prefetch",
    "pg_stat_replication",
    "pg_stat_replication_slots",
    "pg_stat_slru",
    "pg_stat_ssl",
    "pg_stat_subscription",
    "pg_stat_subscription_stats",
    "pg_stat_sys_indexes",
    "pg_stat_sys_tables",
    "pg_stat_user_functions",
    "pg_stat_user_indexes",
    "pg_stat_wal",
    "pg_stat_wal_receiver",
    "pg_stat_xact_all_tables",
    "pg_stat_xact_sys_tables",
    "pg_stat_xact_user_functions",
    "pg_stat_xact_user_tables",
    "pg_statio_all_indexes",
    "pg_statio_all_sequences",
    "pg_statio_all_tables",
    "pg_statio_sys_indexes",
    "pg_statio_sys_sequences",
    "pg_statio_sys_tables",
    "pg_statio_user_indexes",
    "pg_statio_user_sequences",
    "pg_statio_user_tables",
    "pg_statistic",
    "pg_statistic_ext",
    "pg_statistic_ext_data",
    "pg_stats",
    "pg_stats_ext",
    "pg_stats_ext_exprs",
    "pg_subscription",
    "pg_subscription_rel",
    "pg_timezone_abbrevs",
    "pg_transform",
    "pg_trigger",
    "pg_ts_config",
    "pg_ts_config_map",
    "pg_ts_dict",
    "pg_ts_parser",
    "pg_ts_template",
    "pg_user_mapping",
    "pg_user_mappings",
];

pub fn relation(tables: &Tables<'_>, name: &str) -> Option<Relation> {
    let database = tables.database;
    Some(match name {
        "pg_namespace" => made(
            tables.schemas().iter().copied(),
            &[
                ("oid", Ty::OID, |s| s.0.into()),
                ("nspname", Ty::NAME, |s| s.1.into()),
                ("nspowner", Ty::OID, |_| OWNER.into()),
                ("nspacl", Ty::TEXTS, |_| Value::Null),
                ("xmin", Ty::XID, |_| 1u32.into()),
            ],
        ),
        "pg_class" => made(tables.objects(), &class()),
        "pg_attribute" => made(
            tables.objects().iter().flat_map(|object| {
                object.columns.iter().enumerate().map(|(n, column)| (object.oid, n as i64 + 1, column))
            }),
            &attribute(),
        ),
        "pg_type" => made(
            TYPES
                .iter()
                .map(|info| (info, false))
                .chain(TYPES.iter().filter(|i| i.array != 0).map(|info| (info, true))),
            TYPE,
        ),
        "pg_database" => made(
            [database],
            &[
                ("oid", Ty::OID, |_| DATABASE.into()),
                ("datname", Ty::NAME, |d| d.name.as_str().into()),
                ("datdba", Ty::OID, |_| OWNER.into()),
                ("encoding", Ty::INT4, |_| 6i64.into()),
                ("datlocprovider", Ty::CHAR, |_| "c".into()),
                ("datistemplate", Ty::BOOL, |_| false.into()),
                ("datallowconn", Ty::BOOL, |_| true.into()),
                ("datconnlimit", Ty::INT4, |_| (-1i64).into()),
                ("datfrozenxid", Ty::XID, |_| 0u32.into()),
                ("datminmxid", Ty::XID, |_| 0u32.into()),
                ("dattablespace", Ty::OID, |_| 1663u32.into()),
                ("datcollate", Ty::TEXT, |_| "C".into()),
                ("datctype", Ty::TEXT, |_| "C".into()),
                ("daticulocale", Ty::TEXT, |_| Value::Null),
                ("daticurules", Ty::TEXT, |_| Value::Null),
                ("datcollversion", Ty::TEXT, |_| Value::Null),
                ("datacl", Ty::TEXTS, |_| Value::Null),
            ],
        ),
        "pg_roles" | "pg_authid" => made([database], &role()),
        "pg_user" | "pg_shadow" => made(
            [database],
            &[
                ("usename", Ty::NAME, |d| d.user.as_str().into()),
                ("usesysid", Ty::OID, |_| OWNER.into()),
                ("usecreatedb", Ty::BOOL, |_| false.into()),
                ("usesuper", Ty::BOOL, |_| false.into()),
                ("userepl", Ty::BOOL, |_| false.into()),
                ("usebypassrls", Ty::BOOL, |_| false.into()),
                ("passwd", Ty::TEXT, |_| Value::Null),
                ("valuntil", Ty::TIMESTAMPTZ, |_| Value::Null),
                ("useconfig", Ty::TEXTS, |_| Value::Null),
            ],
        ),
        "pg_settings" => made(
            &database.settings,
            &[
                ("name", Ty::TEXT, |s| s.0.as_str().into()),
                ("setting", Ty::TEXT, |s| s.1.as_str().into()),
                ("unit", Ty::TEXT, |_| Value::Null),
                ("category", Ty::TEXT, |_| "Gamay".into()),
                ("short_desc", Ty::TEXT, |_| "".into()),
                ("extra_desc", Ty::TEXT, |_| Value::Null),
                ("context", Ty::TEXT, |_| "user".into()),
                ("vartype", Ty::TEXT, |_| "string".into()),
                ("source", Ty::TEXT, |_| "default".into()),
                ("min_val", Ty::TEXT, |_| Value::Null),
                ("max_val", Ty::TEXT, |_| Value::Null),
                ("enumvals", Ty::TEXTS, |_| Value::Null),
                ("boot_val", Ty::TEXT, |s| s.1.as_str().into()),
                ("reset_val", Ty::TEXT, |s| s.1.as_str().into()),
                ("sourcefile", Ty::TEXT, |_| Value::Null),
                ("sourceline", Ty::INT4, |_| Value::Null),
                ("pending_restart", Ty::BOOL, |_| false.into()),
            ],
        ),
        "pg_tables" => made(
            tables.objects().iter().filter(|object| object.kind == "r"),
            &[
                ("schemaname", Ty::NAME, |o| o.schema_name.into()),
                ("tablename", Ty::NAME, |o| o.name.into()),
                ("tableowner", Ty::NAME, |_| "gamay".into()),
                ("tablespace", Ty::NAME, |_| Value::Null),
                ("hasindexes", Ty::BOOL, |_| false.into()),
                ("hasrules", Ty::BOOL, |_| false.into()),
                ("hastriggers", Ty::BOOL, |_| false.into()),
                ("rowsecurity", Ty::BOOL, |_| false.into()),
            ],
        ),
        "pg_stat_all_tables" | "pg_stat_user_tables" => {
            let all = name == "pg_stat_all_tables";
            let of_users = |schema: u32| !matches!(schema, PG_CATALOG | INFORMATION_SCHEMA);
            let objects = tables.objects().iter();
            made(objects.filter(move |object| object.kind == "r" && (all || of_users(object.schema))), &statistics())
        }
        "pg_views" => made(
            tables.objects().iter().filter(|object| object.kind == "v"),
            &[
                ("schemaname", Ty::NAME, |o| o.schema_name.into()),
                ("viewname", Ty::NAME, |o| o.name.into()),
                ("viewowner", Ty::NAME, |_| "gamay".into()),
                ("definition", Ty::TEXT, |_| Value::Null),
            ],
        ),
        // Times are in UTC here, whatever a client sets.
        "pg_timezone_names" => made(
            [()],
            &[
                ("name", Ty::TEXT, |()| "UTC".into()),
                ("abbrev", Ty::TEXT, |()| "UTC".into()),
                ("utc_offset", Ty::TEXT, |()| "00:00:00".into()),
                ("is_dst", Ty::BOOL, |()| false.into()),
            ],
        ),
        "pg_am" => made(
            [()],
            &[
                ("oid", Ty::OID, |()| 2u32.into()),
                ("amname", Ty::NAME, |()| "heap".into()),
                ("amhandler", Ty::REGPROC, |()| 0u32.into()),
                ("amtype", Ty::CHAR, |()| "t".into()),
            ],
        ),
        "pg_collation" => made(
            [(100u32, "default", "d"), (950, "C", "c")],
            &[
                ("oid", Ty::OID, |c| c.0.into()),
                ("collname", Ty::NAME, |c| c.1.into()),
                ("collnamespace", Ty::OID, |_| PG_CATALOG.into()),
                ("collowner", Ty::OID, |_| OWNER.into()),
                ("collprovider", Ty::CHAR, |c| c.2.into()),
                ("collisdeterministic", Ty::BOOL, |_| true.into()),
                ("collencoding", Ty::INT4, |_| (-1i64).into()),
                ("collcollate", Ty::TEXT, |_| "C".into()),
                ("collctype", Ty::TEXT, |_| "C".into()),
                ("collicurules", Ty::TEXT, |_| Value::Null),
                ("colliculocale", Ty::TEXT, |_| Value::Null),
                ("collversion", Ty::TEXT, |_| Value::Null),
            ],
        ),
        "pg_language" => made(
            [()],
            &[
                ("oid", Ty::OID, |()| 12u32.into()),
                ("lanname", Ty::NAME, |()| "internal".into()),
                ("lanowner", Ty::OID, |()| OWNER.into()),
                ("lanispl", Ty::BOOL, |()| false.into()),
                ("lanpltrusted", Ty::BOOL, |()| false.into()),
                ("lanplcallfoid", Ty::OID, |()| 0u32.into()),
                ("laninline", Ty::OID, |()| 0u32.into()),
                ("lanvalidator", Ty::OID, |()| 0u32.into()),
                ("lanacl", Ty::TEXTS, |()| Value::Null),
                ("tableoid", Ty::OID, |()| 2612u32.into()),
            ],
        ),
        "pg_tablespace" => made(
            [()],
            &[
                ("oid", Ty::OID, |()| 1663u32.into()),
                ("spcname", Ty::NAME, |()| "pg_default".into()),
                ("spcowner", Ty::OID, |()| OWNER.into()),
                ("spcacl", Ty::TEXTS, |()| Value::Null),
                ("spcoptions", Ty::TEXTS, |()| Value::Null),
            ],
        ),
        "pg_proc" => made(database.functions.iter().enumerate(), &procedure()),
        name if EMPTY.contains(&name) => empty(),
        _ => return None,
    })
}

type Object<'t, 'a> = &'t crate::tables::Object<'a>;

fn class<'t, 'a>() -> [Part<Object<'t, 'a>>; 36] {
    [
        ("oid", Ty::OID, |o| o.oid.into()),
        ("relname", Ty::NAME, |o| o.name.into()),
        ("relnamespace", Ty::OID, |o| o.schema.into()),
        ("reltype", Ty::OID, |_| 0u32.into()),
        ("reloftype", Ty::OID, |_| 0u32.into()),
        ("relowner", Ty::OID, |_| OWNER.into()),
        ("relam", Ty::OID, |o| if o.kind == "r" { 2u32 } else { 0 }.into()),
        ("relfilenode", Ty::OID, |o| o.oid.into()),
        ("reltablespace", Ty::OID, |_| 0u32.into()),
        ("relpages", Ty::INT4, |o| (o.rows / 100).min(i64::from(i32::MAX)).into()),
        ("reltuples", Ty::FLOAT4, |o| Value::Float(o.rows as f64)),
        ("relallvisible", Ty::INT4, |_| 0u32.into()),
        ("reltoastrelid", Ty::OID, |_| 0u32.into()),
        ("relhasindex", Ty::BOOL, |_| false.into()),
        ("relisshared", Ty::BOOL, |_| false.into()),
        ("relpersistence", Ty::CHAR, |_| "p".into()),
        ("relkind", Ty::CHAR, |o| o.kind.into()),
        ("relnatts", Ty::INT2, |o| (o.columns.len() as i64).into()),
        ("relchecks", Ty::INT2, |_| 0u32.into()),
        ("relhasrules", Ty::BOOL, |_| false.into()),
        ("relhastriggers", Ty::BOOL, |_| false.into()),
        ("relhassubclass", Ty::BOOL, |_| false.into()),
        ("relrowsecurity", Ty::BOOL, |_| false.into()),
        ("relforcerowsecurity", Ty::BOOL, |_| false.into()),
        ("relispopulated", Ty::BOOL, |_| true.into()),
        ("relreplident", Ty::CHAR, |_| "n".into()),
        ("relispartition", Ty::BOOL, |_| false.into()),
        ("relrewrite", Ty::OID, |_| 0u32.into()),
        ("relfrozenxid", Ty::XID, |_| 0u32.into()),
        ("relminmxid", Ty::XID, |_| 0u32.into()),
        ("relacl", Ty::TEXTS, |_| Value::Null),
        ("reloptions", Ty::TEXTS, |_| Value::Null),
        ("relpartbound", Ty::TEXT, |_| Value::Null),
        ("relhasoids", Ty::BOOL, |_| false.into()),
        ("xmin", Ty::XID, |_| 1u32.into()),
        ("tableoid", Ty::OID, |_| 1259u32.into()),
    ]
}

/// Rows are counted, never changed one by one, and no table is vacuumed.
fn statistics<'t, 'a>() -> [Part<Object<'t, 'a>>; 23] {
    [
        ("relid", Ty::OID, |o| o.oid.into()),
        ("schemaname", Ty::NAME, |o| o.schema_name.into()),
        ("relname", Ty::NAME, |o| o.name.into()),
        ("seq_scan", Ty::INT8, |_| 0u32.into()),
        ("seq_tup_read", Ty::INT8, |_| 0u32.into()),
        ("idx_scan", Ty::INT8, |_| Value::Null),
        ("idx_tup_fetch", Ty::INT8, |_| Value::Null),
        ("n_tup_ins", Ty::INT8, |o| o.rows.into()),
        ("n_tup_upd", Ty::INT8, |_| 0u32.into()),
        ("n_tup_del", Ty::INT8, |_| 0u32.into()),
        ("n_tup_hot_upd", Ty::INT8, |_| 0u32.into()),
        ("n_live_tup", Ty::INT8, |o| o.rows.into()),
        ("n_dead_tup", Ty::INT8, |_| 0u32.into()),
        ("n_mod_since_analyze", Ty::INT8, |_| 0u32.into()),
        ("n_ins_since_vacuum", Ty::INT8, |_| 0u32.into()),
        ("last_vacuum", Ty::TIMESTAMPTZ, |_| Value::Null),
        ("last_autovacuum", Ty::TIMESTAMPTZ, |_| Value::Null),
        ("last_analyze", Ty::TIMESTAMPTZ, |_| Value::Null),
        ("last_autoanalyze", Ty::TIMESTAMPTZ, |_| Value::Null),
        ("vacuum_count", Ty::INT8, |_| 0u32.into()),
        ("autovacuum_count", Ty::INT8, |_| 0u32.into()),
        ("analyze_count", Ty::INT8, |_| 0u32.into()),
        ("autoanalyze_count", Ty::INT8, |_| 0u32.into()),
    ]
}

fn attribute<'t>() -> [Part<(u32, i64, &'t Column)>; 27] {
    [
        ("attrelid", Ty::OID, |a| a.0.into()),
        ("attname", Ty::NAME, |a| a.2.name.as_str().into()),
        ("atttypid", Ty::OID, |a| a.2.ty.0.into()),
        ("attlen", Ty::INT2, |a| a.2.ty.info().map_or(-1, |info| info.len).into()),
        ("attnum", Ty::INT2, |a| a.1.into()),
        ("attcacheoff", Ty::INT4, |_| (-1i64).into()),
        ("atttypmod", Ty::INT4, |_| (-1i64).into()),
        ("attndims", Ty::INT2, |a| i64::from(a.2.ty.element().is_some()).into()),
        ("attstattarget", Ty::INT2, |_| (-1i64).into()),
        ("attbyval", Ty::BOOL, |a| a.2.ty.info().is_some_and(|info| info.len > 0).into()),
        ("attalign", Ty::CHAR, |_| "i".into()),
        ("attstorage", Ty::CHAR, |_| "p".into()),
        ("attcompression", Ty::CHAR, |_| "".into()),
        ("attnotnull", Ty::BOOL, |a| a.2.not_null.into()),
        ("atthasdef", Ty::BOOL, |_| false.into()),
        ("atthasmissing", Ty::BOOL, |_| false.into()),
        ("attidentity", Ty::CHAR, |_| "".into()),
        ("attgenerated", Ty::CHAR, |_| "".into()),
        ("attisdropped", Ty::BOOL, |_| false.into()),
        ("attislocal", Ty::BOOL, |_| true.into()),
        ("attinhcount", Ty::INT2, |_| 0u32.into()),
        ("attcollation", Ty::OID, |a| if a.2.ty.is_text() { 100u32 } else { 0 }.into()),
        ("attacl", Ty::TEXTS, |_| Value::Null),
        ("attoptions", Ty::TEXTS, |_| Value::Null),
        ("attfdwoptions", Ty::TEXTS, |_| Value::Null),
        ("attmissingval", Ty::TEXT, |_| Value::Null),
        ("xmin", Ty::XID, |_| 1u32.into()),
    ]
}

/// Each type, and the arrays of it where the flag is set.
const TYPE: &[Part<(&TypeInfo, bool)>] = &[
    ("oid", Ty::OID, |t| if t.1 { t.0.array } else { t.0.ty.0 }.into()),
    ("typname", Ty::NAME, |t| if t.1 { format!("_{}", t.0.name) } else { t.0.name.to_owned() }.into()),
    ("typnamespace", Ty::OID, |_| PG_CATALOG.into()),
    ("typowner", Ty::OID, |_| OWNER.into()),
    ("typlen", Ty::INT2, |t| if t.1 { -1 } else { t.0.len }.into()),
    ("typbyval", Ty::BOOL, |t| (!t.1 && t.0.len > 0 && t.0.len <= 8).into()),
    ("typtype", Ty::CHAR, |t| if !t.1 && t.0.category == "P" { "p" } else { "b" }.into()),
    ("typcategory", Ty::CHAR, |t| if t.1 { "A" } else { t.0.category }.into()),
    ("typispreferred", Ty::BOOL, |t| (!t.1 && matches!(t.0.ty, Ty::TEXT | Ty::FLOAT8 | Ty::BOOL | Ty::OID)).into()),
    ("typisdefined", Ty::BOOL, |_| true.into()),
    ("typdelim", Ty::CHAR, |_| ",".into()),
    ("typrelid", Ty::OID, |_| 0u32.into()),
    ("typsubscript", Ty::REGPROC, |_| 0u32.into()),
    ("typelem", Ty::OID, |t| match t {
        (info, true) => info.ty.0.into(),
        // A name is an array of characters, too.
        (info, false) => if info.ty == Ty::NAME { Ty::CHAR.0 } else { 0 }.into(),
    }),
    ("typarray", Ty::OID, |t| if t.1 { 0 } else { t.0.array }.into()),
    // Clients tell arrays by it.
    ("typinput", Ty::REGPROC, |t| form_function(if t.1 { ANY_ARRAY } else { t.0.ty.0 }, 0).into()),
    ("typoutput", Ty::REGPROC, |t| form_function(if t.1 { ANY_ARRAY } else { t.0.ty.0 }, 1).into()),
    ("typreceive", Ty::REGPROC, |t| form_function(if t.1 { ANY_ARRAY } else { t.0.ty.0 }, 2).into()),
    ("typsend", Ty::REGPROC, |t| form_function(if t.1 { ANY_ARRAY } else { t.0.ty.0 }, 3).into()),
    ("typmodin", Ty::REGPROC, |_| 0u32.into()),
    ("typmodout", Ty::REGPROC, |_| 0u32.into()),
    ("typanalyze", Ty::REGPROC, |_| 0u32.into()),
    ("typalign", Ty::CHAR, |_| "i".into()),
    ("typstorage", Ty::CHAR, |_| "p".into()),
    ("typnotnull", Ty::BOOL, |_| false.into()),
    ("typbasetype", Ty::OID, |_| 0u32.into()),
    ("typtypmod", Ty::INT4, |_| (-1i64).into()),
    ("typndims", Ty::INT4, |_| 0u32.into()),
    ("typcollation", Ty::OID, |t| if t.0.ty.is_text() { 100u32 } else { 0 }.into()),
    ("typdefaultbin", Ty::TEXT, |_| Value::Null),
    ("typdefault", Ty::TEXT, |_| Value::Null),
    ("typacl", Ty::TEXTS, |_| Value::Null),
    ("xmin", Ty::XID, |_| 1u32.into()),
];

fn role<'d>() -> [Part<&'d Database>; 13] {
    [
        ("oid", Ty::OID, |_| OWNER.into()),
        ("rolname", Ty::NAME, |d| d.user.as_str().into()),
        ("rolsuper", Ty::BOOL, |_| false.into()),
        ("rolinherit", Ty::BOOL, |_| true.into()),
        ("rolcreaterole", Ty::BOOL, |_| false.into()),
        ("rolcreatedb", Ty::BOOL, |_| false.into()),
        ("rolcanlogin", Ty::BOOL, |_| true.into()),
        ("rolreplication", Ty::BOOL, |_| false.into()),
        ("rolconnlimit", Ty::INT4, |_| (-1i64).into()),
        ("rolpassword", Ty::TEXT, |_| Value::Null),
        ("rolvaliduntil", Ty::TIMESTAMPTZ, |_| Value::Null),
        ("rolbypassrls", Ty::BOOL, |_| false.into()),
        ("rolconfig", Ty::TEXTS, |_| Value::Null),
    ]
}

/// The functions of Gamay's SQL. They take several kinds of arguments, which PostgreSQL has no word for but `any`.
fn procedure<'d>() -> [Part<(usize, &'d String)>; 31] {
    [
        ("oid", Ty::OID, |f| (FUNCTIONS + f.0 as u32).into()),
        ("proname", Ty::NAME, |f| f.1.as_str().into()),
        ("pronamespace", Ty::OID, |_| PG_CATALOG.into()),
        ("proowner", Ty::OID, |_| OWNER.into()),
        ("prolang", Ty::OID, |_| 12u32.into()),
        ("procost", Ty::FLOAT4, |_| Value::Float(1.0)),
        ("prorows", Ty::FLOAT4, |_| Value::Float(0.0)),
        ("provariadic", Ty::OID, |_| 0u32.into()),
        ("prosupport", Ty::REGPROC, |_| 0u32.into()),
        ("prokind", Ty::CHAR, |_| "f".into()),
        ("prosecdef", Ty::BOOL, |_| false.into()),
        ("proleakproof", Ty::BOOL, |_| false.into()),
        ("proisstrict", Ty::BOOL, |_| false.into()),
        ("proretset", Ty::BOOL, |_| false.into()),
        ("provolatile", Ty::CHAR, |_| "i".into()),
        ("proparallel", Ty::CHAR, |_| "s".into()),
        ("pronargs", Ty::INT2, |_| 1u32.into()),
        ("pronargdefaults", Ty::INT2, |_| 0u32.into()),
        ("prorettype", Ty::OID, |_| Ty::ANY.0.into()),
        ("proargtypes", Ty::OIDS, |_| Value::array([Ty::ANY.0.into()])),
        ("proallargtypes", Ty::OIDS, |_| Value::Null),
        ("proargmodes", Ty::TEXTS, |_| Value::Null),
        ("proargnames", Ty::TEXTS, |_| Value::Null),
        ("proargdefaults", Ty::TEXT, |_| Value::Null),
        ("protrftypes", Ty::OIDS, |_| Value::Null),
        ("prosrc", Ty::TEXT, |f| f.1.as_str().into()),
        ("probin", Ty::TEXT, |_| Value::Null),
        ("prosqlbody", Ty::TEXT, |_| Value::Null),
        ("proconfig", Ty::TEXTS, |_| Value::Null),
        ("proacl", Ty::TEXTS, |_| Value::Null),
        ("xmin", Ty::XID, |_| 1u32.into()),
    ]
}

/// What reads and writes the values of a type is a function of its name: `int4in`, `array_send`.
const FORMS: [&str; 4] = ["in", "out", "recv", "send"];
const FORM_FUNCTIONS: u32 = 0x6000_0000;
const ANY_ARRAY: u32 = 2277;

fn form_function(ty: u32, form: u32) -> u32 {
    FORM_FUNCTIONS + ty * 4 + form
}

pub fn function(database: &Database, name: &str) -> Option<u32> {
    let name = name.strip_prefix("pg_catalog.").unwrap_or(name);
    let name = name.split('(').next().unwrap_or(name);
    let of_form = FORMS.iter().zip(0..).find_map(|(form, n)| {
        let ty = match name.strip_suffix(form)? {
            "array_" => ANY_ARRAY,
            name => TYPES.iter().find(|info| info.name == name.trim_end_matches('_'))?.ty.0,
        };
        Some(form_function(ty, n))
    });
    of_form.or_else(|| database.functions.iter().position(|known| known == name).map(|at| FUNCTIONS + at as u32))
}

pub fn function_name(database: &Database, oid: u32) -> Option<String> {
    if let Some(at) = oid.checked_sub(FUNCTIONS) {
        return database.functions.get(at as usize).cloned();
    }
    let form = oid.checked_sub(FORM_FUNCTIONS)?;
    let name = if form / 4 == ANY_ARRAY { "array_" } else { Ty(form / 4).info()?.name };
    // ADBC recognises a type by the exact name of its receive function.
    let separated = ["time", "date", "interval", "numeric", "json", "uuid", "void", "record", "any"];
    let separator = if separated.iter().any(|prefix| name.starts_with(prefix)) { "_" } else { "" };
    Some(format!("{name}{separator}{}", FORMS[form as usize % 4]))
}
