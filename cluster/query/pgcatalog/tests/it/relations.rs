//! Relations that tools read beside the tables and their columns.

use super::rows;

#[test]
fn what_tools_ask_beside_the_tables() {
    assert_eq!(
        rows("SELECT schemaname, relname, n_live_tup, last_vacuum FROM pg_stat_user_tables ORDER BY 2"),
        "public\tAir Ports\t0\t<null>\npublic\tflights\t7\t<null>"
    );
    assert_eq!(
        rows("SELECT viewname, definition FROM pg_catalog.pg_views WHERE schemaname = 'system'"),
        "nodes\t<null>"
    );
    assert_eq!(rows("SELECT table_name FROM information_schema.views WHERE table_schema = 'system'"), "nodes");
    assert_eq!(
        rows(
            "SELECT grantee, table_name, privilege_type FROM information_schema.table_privileges \
              WHERE table_schema = 'public' ORDER BY 2"
        ),
        "postgres\tAir Ports\tSELECT\npostgres\tflights\tSELECT"
    );
    assert_eq!(
        rows(
            "SELECT c.column_name, c.data_type, e.data_type FROM information_schema.columns c \
              LEFT JOIN information_schema.element_types e ON (c.table_catalog, c.table_schema, c.table_name, 'TABLE', c.dtd_identifier) \
              = (e.object_catalog, e.object_schema, e.object_name, e.object_type, e.collection_type_identifier) \
              WHERE c.table_name = 'flights' ORDER BY c.ordinal_position"
        ),
        "carrier\ttext\t<null>\ndelays\tARRAY\tinteger\nat\ttimestamp without time zone\t<null>"
    );
    assert_eq!(rows("SELECT catalog_name FROM information_schema.information_schema_catalog_name"), "postgres");
    assert_eq!(rows("SELECT name FROM pg_timezone_names"), "UTC");
    // Every relation of PostgreSQL can be named.
    assert_eq!(rows("SELECT count(*) FROM pg_stat_ssl JOIN pg_stat_bgwriter ON true"), "0");
}
