"""Queries whose results DataFusion would get wrong without our workarounds, compared with DuckDB."""

import duckdb
import pytest
from harness import Node

from system.query.random_subqueries import ORDERED, compare, load
from system.query.sql_tables import Database
from system.streams.stream_tables import shared_node

JOINED = "sub_a a JOIN sub_b b ON a.id = b.id"
PAIRS = "SELECT a.k, b.id FROM (SELECT DISTINCT k FROM sub_a) a JOIN sub_b b ON b.id >= a.k GROUP BY a.k, b.id"
AHEAD = "OVER (ORDER BY id ROWS BETWEEN CURRENT ROW AND 2 FOLLOWING)"
SPARSE = "CASE WHEN id % 3 <> 1 THEN id END"

QUERIES = {
    "group_keys_after_join_ordering": [
        f"SELECT g.k, g.n FROM (SELECT k, count(*) AS n FROM ({PAIRS}) p GROUP BY k, id) g "
        "JOIN sub_b x ON x.id = g.k JOIN sub_c y ON y.id = x.k WHERE y.v = 5"
    ],
    "projection_over_filter": [
        f"SELECT b.id, {value} FROM sub_a a FULL JOIN sub_b b ON a.id = b.id WHERE a.id IS NULL"
        for value in ("a.k + a.v", "b.k + a.v")
    ],
    "join_key_of_two_tables": [
        "SELECT count(*) FROM sub_a a JOIN (sub_b b JOIN sub_c c ON b.id = c.id) ON a.k = b.k + c.k",
        "SELECT count(*) FROM sub_a a CROSS JOIN sub_b b JOIN sub_c c ON a.k + b.k = c.k AND a.id = c.id",
    ],
    "offset_in_subquery": [
        f"SELECT * FROM (SELECT a.id, b.v FROM {JOINED} ORDER BY a.id LIMIT 3 OFFSET 2) t ORDER BY 1{ORDERED}",
        f"SELECT * FROM (SELECT a.id, b.v FROM {JOINED} ORDER BY a.id OFFSET 2) t ORDER BY 1 DESC{ORDERED}",
        f"SELECT sum(id) FROM (SELECT a.id FROM {JOINED} ORDER BY b.v, a.id OFFSET 3) t",
    ],
    "constants_of_union": [
        f"SELECT a.id, 7 FROM {JOINED} UNION ALL SELECT a.id, 4 FROM {JOINED} ORDER BY 2, 1 LIMIT 3{ORDERED}",
        "SELECT id, count(*) OVER () FROM sub_a UNION ALL SELECT id, count(*) OVER () FROM sub_c ORDER BY 2, 1 LIMIT 3",
        "SELECT k FROM (SELECT k, rank() OVER (), sum(id) OVER () FROM sub_b "
        f"UNION ALL SELECT a.id, a.id, a.id FROM {JOINED} ORDER BY 1, 2, 3 OFFSET 2) t",
    ],
    "constant_of_outer_join": [
        f"SELECT a.id, c FROM (SELECT 3 AS id, 1 AS c) b {kind} JOIN sub_b a ON a.id < b.id "
        f"ORDER BY c NULLS FIRST, 1{ORDERED}"
        for kind in ("RIGHT", "FULL")
    ],
    "limit_above_windows": [f"SELECT id, sum(x) {AHEAD} FROM (SELECT id, sum(id) {AHEAD} AS x FROM sub_b) t LIMIT 2"],
    "repeated_keys_of_union": [
        f"SELECT id, id FROM sub_b GROUP BY CUBE(id) UNION ALL SELECT a.id, a.id FROM {JOINED} ORDER BY 1, 2{ORDERED}"
    ],
    "null_peers_in_several_batches": [
        f"SELECT DISTINCT k, count(*) OVER (ORDER BY k {order} RANGE BETWEEN 2 PRECEDING AND 1 PRECEDING) "
        "FROM (SELECT a.k FROM sub_b a, sub_b b, sub_b c, sub_b d, sub_b e) t"
        for order in ("NULLS LAST", "DESC NULLS FIRST")
    ],
    "repeated_key_of_ordered_aggregate": [
        "SELECT string_agg(CAST(id AS VARCHAR), ',' ORDER BY id, id) FROM sub_b GROUP BY ROLLUP(k)",
        "SELECT (array_agg(id ORDER BY id DESC))[1] FROM sub_b GROUP BY ROLLUP(k)",
    ],
    "ignore_nulls": [
        f"SELECT id, {function}({SPARSE}, 2 IGNORE NULLS) OVER (ORDER BY id) FROM sub_b" for function in ("lead", "lag")
    ],
}


@pytest.mark.parametrize("case", QUERIES)
def test_results_equal_duckdb(args, case):
    with Database(shared_node(args.gamay)) as db:
        oracle = load(db)
        for sql in QUERIES[case]:
            difference = compare(db, oracle, sql)
            assert difference == "", (sql, difference)


def test_top_n_above_parallel_windows(args):
    calls = "sum(k) OVER (), k, sum(k) OVER (PARTITION BY k)"
    sql = f"SET stageParallelism=3; SELECT {calls} FROM (SELECT id, 1 AS k FROM sub_a) t ORDER BY 1, 2, 3 LIMIT 1"
    with Database(shared_node(args.gamay)) as db:
        load(db)
        db.check((sql, [[7, 1, 7]]))


def test_the_filter_of_a_join_on_disk(args):
    def rows(table, limit):
        columns = "p.i * 1000 + q.i AS i, (p.i + q.i) % 7 AS x, (p.i + q.i) % 11 AS y"
        return f"(SELECT {columns} FROM {table} p, n q LIMIT {limit})"

    oracle = duckdb.connect()
    oracle.execute("CREATE MACRO rand() AS random()")
    with Node(args.gamay, "start", ["--query-memory-mib", "8"]) as node, Database(node) as db:
        for name, count in (("n", 200), ("a", 1700), ("b", 1500)):
            db.create(name, {"i": "INT"}, [(i,) for i in range(count)])
            oracle.execute(f"CREATE TABLE {name} AS FROM range({count}) t(i)")
        for kind, condition in (("INNER", "t.x < u.y"), ("LEFT", "rand() < 0")):
            # The limits are the row estimates by which DataFusion swaps the inputs.
            join = f"{rows('a', 900_000)} t {kind} JOIN {rows('b', 800_000)} u ON t.i = u.i AND {condition}"
            sql = f"SELECT count(*), count(t.y + u.x) FROM {join}"
            difference = compare(db, oracle, sql)
            assert difference == "", (sql, difference)
        assert "sorted and merged" in str(db.query(f"EXPLAIN ANALYZE {sql}"))


def test_ordered_aggregates_on_disk(args):
    rows = "SELECT p.i * 1000 + q.i AS i FROM n p, n q WHERE p.i < 90"
    calls = "array_agg(i ORDER BY i) AS a, array_agg(i ORDER BY i DESC) AS b, min(i) AS low, max(i) AS high"
    sql = f"SELECT count(*) FROM (SELECT {calls} FROM ({rows}) t GROUP BY i % 80000) t WHERE a[1] = low AND b[1] = high"
    with Node(args.gamay, "start", ["--query-memory-mib", "26"]) as node, Database(node) as db:
        db.create("n", {"i": "INT"}, [(i,) for i in range(200)])
        db.check((sql, [[80 * 200]]))
