"""Operators on narrow rows that do not fit in a query's memory, compared with DuckDB."""

import duckdb
import pytest
from harness import Node

from system.query.random_subqueries import compare
from system.query.sql_tables import Database


def rows(table):
    """The limit keeps operators from moving into the subquery."""
    columns = "CAST(p.i * 1000 + q.i AS INT) AS i, CAST(NULLIF((p.i + q.i) % 7, 3) AS INT) AS x"
    return f"(SELECT {columns} FROM {table} p, n q LIMIT 900000) {table}"


A, B = rows("a"), rows("b")
QUERIES = {
    "sort_by_two_keys": f"SELECT sum(i) FROM (SELECT i FROM {A} ORDER BY x NULLS LAST, i DESC OFFSET 100000) t",
    "window": f"SELECT sum(w * x) FROM (SELECT x, row_number() OVER (PARTITION BY x ORDER BY i) AS w FROM {A}) t",
    "join_by_two_keys": f"SELECT count(*), count(a.i), sum(b.x) FROM {A} FULL JOIN {B} ON a.i = b.i AND a.x = b.x",
    "hash_table_larger_than_its_rows": f"SELECT count(*), sum(b.x) FROM {A} JOIN {B} ON a.i = b.i",
    "sort_above_aggregation": "SELECT sum(r * c) FROM "
    f"(SELECT sum(x) AS c, rank() OVER (ORDER BY sum(x) NULLS LAST, i) AS r FROM {A} GROUP BY i) t",
}


@pytest.mark.parametrize("case", QUERIES)
def test_results_equal_duckdb(args, case):
    oracle = duckdb.connect()
    with Node(args.gamay, "start", ["--query-memory-mib", "8"]) as node, Database(node) as db:
        for name, count in (("n", 200), ("a", 1700), ("b", 1500)):
            db.create(name, {"i": "INT"}, [(i,) for i in range(count)])
            oracle.execute(f"CREATE TABLE {name} AS FROM range({count}) t(i)")
        difference = compare(db, oracle, QUERIES[case])
        assert difference == "", difference


def test_a_sort_leaves_memory_for_its_scan(args):
    count = 300_000
    numbered = "SELECT row_number() OVER (ORDER BY x, y, i) AS r, rank() OVER (PARTITION BY i) AS one FROM t"
    with Node(args.gamay, "start", ["--query-memory-mib", "8"]) as node, Database(node) as db:
        db.create("t", dict.fromkeys("ixy", "LONG"), [(i, i % 7, i % 11) for i in range(count)])
        db.check((f"SELECT sum(r), sum(one) FROM ({numbered}) u", [[count * (count + 1) // 2, count]]))
