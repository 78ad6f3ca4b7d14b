//! Deep statements end in an answer or in error 150, never in a stack overflow.

use crate::common::{World, column, rows, table_info};
use cluster_sql::{Profile, QueryResult, SqlError};
use cluster_types::ErrorCode;
use shard_plan::{Scalar, Type};
use std::sync::Arc;

fn run(sql: &str) -> Result<QueryResult, SqlError> {
    let mut world = World::new();
    let columns = vec![column("x", Type::LONG), column("b", Type::BOOLEAN)];
    world.add(table_info("t", columns), vec![vec![Scalar::Long(1)], vec![Scalar::Boolean(true)]]);
    Arc::new(world).query(sql, "", Profile::Mse)
}

#[track_caller]
fn assert_too_deep(sql: &str) {
    let Err(error) = run(sql) else { panic!("answered: {sql:.80}") };
    assert!(
        error.code == ErrorCode::SqlParsing && error.message.contains("nested"),
        "{sql:.80}: {:.200}",
        error.message
    );
}

/// `count` CTEs, each of which computes `expr` from the one before it.
fn cte_chain(count: usize, expr: &str, last: &str) -> String {
    let links: Vec<String> = (0..count).map(|n| format!("c{} AS (SELECT {expr} AS x FROM c{n})", n + 1)).collect();
    format!("WITH c0 AS (SELECT x FROM t), {} SELECT x FROM c{count} {last}", links.join(","))
}

#[test]
fn repetition_up_to_the_length_limit_is_rejected() {
    for (head, link, tail) in [
        ("SELECT ", "INTERVAL ", "'1'"),
        ("SELECT CAST(1 AS ", "ARRAY<", "INT)"),
        ("SELECT CAST(1 AS ", "TABLE(a ", "INT)"),
        ("SELECT 1", "+1", ""),
        ("SELECT 1", "+1", " IS DISTINCT FROM 1"),
        ("SELECT 1 LIMIT 1", "+1", ""),
        ("SELECT 1", " IS DISTINCT FROM 1", ""),
        ("SELECT 1", "::INT", ""),
        ("SELECT x", "[1]", " FROM t"),
        ("SELECT x", "[x]", " FROM t"),
        ("SELECT now() + INTERVAL '", "1 day ", "'"),
        ("VALUES(1)", " UNION VALUES(1)", ""),
        ("SELECT 1 FROM t", " UNPIVOT(a FOR b IN (c))", ""),
    ] {
        assert_too_deep(&format!("{head}{}{tail}", link.repeat(1_000_000 / link.len())));
    }
}

#[test]
fn flat_statements_with_deep_plans_are_rejected() {
    let tables: Vec<String> = (0..20_000).map(|n| format!("t t{n}")).collect();
    assert_too_deep(&format!("SELECT 1 FROM {}", tables.join(",")));
    assert_too_deep(&format!("SELECT 1 FROM t WHERE b{}", " AND x IN (SELECT x FROM t)".repeat(5_000)));
    assert_too_deep(&format!("SELECT rank() OVER (ORDER BY x) FROM t WHERE b{}", " AND b".repeat(17_000)));
    assert_too_deep(&cte_chain(5_000, "x", ""));
    let sum = format!("x{}", "+1".repeat(20));
    assert_too_deep(&cte_chain(60, &sum, "WHERE x > 0"));
    assert_too_deep(&cte_chain(500, &sum, ""));
}

#[test]
fn long_statements_within_the_limits_are_answered() {
    let ors = " OR b".repeat(10_000);
    for sql in [
        format!("SELECT x FROM t WHERE (b{ors}) IS DISTINCT FROM false AND b"),
        format!("SELECT x{} FROM t", "*1".repeat(250)),
        cte_chain(500, "x", ""),
    ] {
        assert_eq!(rows(&run(&sql).unwrap()), [[Scalar::Long(1)]], "{sql:.80}");
    }
    let name = &run(&format!("SELECT b{} FROM t", " OR b".repeat(2_000))).unwrap().columns[0].name;
    assert!(name.starts_with(&"or(".repeat(1365)), "{name:.80}");
}
