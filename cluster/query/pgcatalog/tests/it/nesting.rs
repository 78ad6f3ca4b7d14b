//! Deep statements and values end in an answer or an error, never in a stack overflow.

use crate::{ask, rows};
use cluster_pgcatalog::{CatalogQuery, Ty};

#[test]
fn statements_over_the_limits_are_left_to_the_sql_engine() {
    for (head, link, tail) in [
        ("SELECT ", "INTERVAL ", "'1' FROM pg_am"),
        ("SELECT 1::", "TABLE(a ", "int FROM pg_am"),
        ("SELECT 1::int", "[]", " FROM pg_am"),
        ("SELECT 1", "::int", " FROM pg_am"),
        ("SELECT 1", "^1", " FROM pg_am"),
        ("SELECT 1", " NOTNULL", " FROM pg_am"),
        ("SELECT amname", "[oid]", " FROM pg_am"),
        ("SELECT 1 FROM pg_am", " UNION VALUES(1)", ""),
    ] {
        let sql = format!("{head}{}{tail}", link.repeat(1_000_000 / link.len()));
        assert!(CatalogQuery::parse(&sql).is_none(), "{link}");
    }
}

#[test]
fn chains_within_the_limits_are_answered() {
    for (link, count) in [("::int", 8_000), (" * 1", 8_000)] {
        assert_eq!(rows(&format!("SELECT 1{} FROM pg_am", link.repeat(count))), "1");
    }
    assert_eq!(rows(&format!("SELECT 1 FROM pg_am{}", " UNION VALUES(1)".repeat(8_000))), "1");
    assert_eq!(rows(&format!("SELECT 1 FROM pg_am WHERE {}true", "false OR ".repeat(100_000))), "1");
}

#[test]
fn type_names_are_parsed_without_recursion() {
    assert_eq!(Ty::parse(&format!("{}text", "_".repeat(50_000))), Some(Ty::TEXT.array()));
}

#[test]
fn recursive_queries_cannot_nest_values_without_limit() {
    let sql = "WITH RECURSIVE r(n, a) AS (SELECT 1, ARRAY[1] FROM pg_am UNION ALL \
               SELECT n + 1, ARRAY[a] FROM r WHERE n < 200000) SELECT a FROM r WHERE n = 200000";
    assert_eq!(ask(sql, &[]).unwrap_err().state, "54001");
}
