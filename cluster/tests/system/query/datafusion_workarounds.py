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
CONSTANT = f"SELECT a.id, 1 AS c FROM {JOINED}"
# Two columns are named id, and j equals the second.
UNNESTED = f"sub_a a, (SELECT a.id, a.id AS j FROM {JOINED}) b, UNNEST(ARRAY[a.id, 7]) u(e)"
# Sorted by a constant column that the projection then drops.
RANKED = (
    "SELECT n + s AS a, rank() OVER () AS b, row_number() OVER (PARTITION BY n ORDER BY s) AS c "
    f"FROM (SELECT count(*) AS n, sum(a.id) AS s FROM {JOINED}) totals"
)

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
    "filter_above_union_with_empty_input": [
        f"SELECT * FROM (SELECT a.id, b.k FROM sub_a a {kind} JOIN sub_b b ON a.id = b.id + 3 "
        f"{union} SELECT k, id FROM sub_b WHERE 1 = 0) t WHERE {condition}"
        for kind in ("INNER", "LEFT", "FULL")
        for union in ("UNION ALL", "UNION")
        for condition in ("k = 1", "k < id")
    ],
    "widened_column_of_union_with_empty_input": [
        "SELECT t.id FROM (SELECT CAST(id AS BIGINT) AS id FROM sub_b WHERE 1 = 0 UNION SELECT id FROM sub_a) t "
        "JOIN sub_a u ON t.id - t.id = u.id"
    ],
    "lists_with_subqueries": [
        f"SELECT a.id FROM {JOINED} WHERE b.k {first} (1, (SELECT max(k) FROM sub_a)) "
        f"{junction} b.k {second} (0, (SELECT max(k) FROM sub_b))"
        for first, junction, second in (("IN", "AND", "IN"), ("NOT IN", "OR", "NOT IN"), ("IN", "AND", "NOT IN"))
    ],
    "lists_that_meet_after_inlining": [
        "SELECT a.id FROM (SELECT id, k NOT IN (1, 1 + 1, 5, 6) AS p, k NOT IN (3, 2 + 2, 8, 9) AS q FROM sub_b) a "
        f"JOIN sub_b b ON a.id = b.id WHERE {condition}"
        for condition in ("p OR q", "NOT (NOT p AND NOT q)", "(p OR q) IS NULL")
    ],
    "lists_that_are_negated_after_inlining": [
        "SELECT a.id FROM (SELECT id, k IN (1, 1 + 1, 5, 6) AS p, k NOT IN (3, 2 + 2, 8, 9) AS q FROM sub_b) a "
        f"JOIN sub_b b ON a.id = b.id WHERE {condition}"
        for condition in ("NOT p OR q", "p = FALSE OR q")
    ],
    "null_bound_after_inlining": [
        "SELECT id FROM (SELECT id, NULL AS c, 1 AS low FROM sub_a UNION ALL SELECT id, k, v FROM sub_b) t "
        f"WHERE {condition}"
        for condition in ("id > c AND id > low", "c <= id AND id >= low")
    ],
    "fallible_condition_on_join_key": [
        f"SELECT c.id FROM sub_c c JOIN (SELECT id, count(*) FROM sub_b GROUP BY id) b ON b.id = c.id {clause} "
        "6 / (c.id - 5) < 0"
        for clause in ("WHERE", "AND")
    ],
    "largest_limit": [
        f"SELECT count(*) FROM (SELECT id FROM sub_a UNION ALL SELECT id FROM sub_b LIMIT {2**63 - 1} OFFSET 1) t",
        f"SELECT a.id FROM sub_a a, sub_c c LIMIT {2**63 - 1} OFFSET 1000",
    ],
    "comparison_of_sorted_columns": [
        "SELECT s < rank() OVER (ORDER BY s DESC NULLS FIRST) FROM (SELECT sum(k) AS s FROM sub_b GROUP BY id) t "
        f"ORDER BY 1 NULLS LAST{ORDERED}"
    ],
    "boolean_window_keys": [
        f"SELECT id, rank() OVER ({window}) FROM sub_b"
        for window in (
            "ORDER BY k > (SELECT min(k) FROM sub_c) NULLS LAST",
            "PARTITION BY k IN (SELECT k FROM sub_c) ORDER BY id",
            "ORDER BY EXISTS (SELECT 1 FROM sub_c c WHERE c.id = sub_b.k)",
            "ORDER BY CASE WHEN v > 1 THEN k ELSE id END > 2 NULLS LAST",
        )
    ],
    "names_without_parentheses": [
        "SELECT count(*) FILTER (WHERE NOT (k = 0 AND v = 2)), count(*) FILTER (WHERE NOT k = 0 AND v = 2) FROM sub_b",
        "SELECT max((k = 0 AND v = 2) IS NULL), max(k = 0 AND (v = 2) IS NULL) FROM sub_b",
        "SELECT max(NOT (id > 1 AND NOT (k = 0 AND v = 2))), max(NOT id > 1 AND NOT (k = 0 AND v = 2)), "
        "max(NOT k = 0 AND v = 2) FROM sub_b",
        "SELECT (k = 0 OR v = 2) AND id > 7, k = 0 OR (v = 2 AND id > 7), count(*) FROM sub_b GROUP BY 1, 2",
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
    "constant_of_outer_join_behind_a_barrier": [
        f"SELECT c FROM ({rows}) t {kind} JOIN sub_b x ON x.id < t.id ORDER BY c NULLS {nulls}{limit}{ORDERED}"
        for rows in (
            f"{CONSTANT} ORDER BY 1 LIMIT 3",
            f"{CONSTANT} UNION ALL {CONSTANT}",
            f"SELECT a.id, count(*) OVER () AS c FROM {JOINED} ORDER BY 1 LIMIT 3",
        )
        for kind in ("RIGHT", "FULL")
        for nulls in ("FIRST", "LAST")
        for limit in ("", " LIMIT 5")
    ],
    "repeated_names_below_unnest": [
        f"SELECT a.id, b.id, j FROM {UNNESTED} ORDER BY 3 DESC, 1 DESC{ORDERED}",
        f"SELECT a.id, b.id, j FROM {UNNESTED} ORDER BY 3, 1 LIMIT 5{ORDERED}",
        f"SELECT a.id, b.id, rank() OVER (PARTITION BY j ORDER BY a.id) FROM {UNNESTED}",
        f"SELECT a.id, b.id, j, sum(e) FROM {UNNESTED} GROUP BY 1, 2, 3 ORDER BY 3, 1{ORDERED}",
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
    "subquery_in_the_operand_of_in": [
        f"SELECT a.id FROM sub_a a WHERE {rest}{operand.format(inner)} {outer}"
        for inner in (
            "a.k IN (SELECT a.k)",
            "a.k IN (SELECT v FROM sub_b)",
            "a.k NOT IN (SELECT b.v FROM sub_b b WHERE b.id > a.id)",
            "EXISTS (SELECT k FROM sub_b) = (a.k < (SELECT count(*) FROM sub_c c WHERE c.id = a.id))",
        )
        for operand, rest in (("({})", ""), ("coalesce({}, true)", "a.id = 1 OR "))
        for outer in ("IN (SELECT false)", "NOT IN (SELECT id < 99 FROM sub_b)", "IN (SELECT id > a.id FROM sub_c)")
    ],
    "order_lost_in_a_projection": [
        f"SELECT a, row_number() OVER (PARTITION BY a, b, c) FROM ({RANKED}) t",
        f"{RANKED} EXCEPT ALL SELECT id, id, id FROM sub_a",
        f"SELECT id, id, id FROM sub_a INTERSECT ALL {RANKED}",
        f"WITH t AS ({RANKED} EXCEPT ALL SELECT id, id, id FROM sub_a) SELECT * FROM t UNION ALL SELECT * FROM t",
        f"SELECT id, sum(id) OVER (ORDER BY id) FROM sub_b, ({RANKED} EXCEPT ALL SELECT id, id, id FROM sub_a) t "
        f"ORDER BY id DESC NULLS LAST LIMIT 4 OFFSET 1{ORDERED}",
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


def test_protected_conditions_are_still_pushed_down(args):
    def plan(sql):
        return str(db.query(f"EXPLAIN PLAN FOR {sql}")[0][-1])

    with Database(shared_node(args.gamay)) as db:
        load(db)
        joins = "sub_a a LEFT JOIN sub_b b ON a.id = b.id JOIN sub_c c ON c.id = a.k"
        assert "Left Join" not in plan(f"SELECT count(*) FROM {joins} WHERE b.k IN (1, 1 + 1)")
        inferred = plan(f"SELECT count(*) FROM {JOINED} WHERE a.id = 3 AND 6 / a.id = 2")
        assert inferred.count("id = ") - inferred.count("a.id = b.id") - inferred.count("b.id = a.id") >= 2, inferred


def test_a_filter_on_a_random_group_key_sees_that_key(args):
    sql = "SELECT floor(rand() * 10) AS r FROM sub_a a, sub_b b, sub_b c GROUP BY r HAVING r < 5 ORDER BY r"
    with Database(shared_node(args.gamay)) as db:
        load(db)
        db.check((sql, [[0], [1], [2], [3], [4]]))


def test_a_random_operand_of_in_is_drawn_once_for_each_row(args):
    coin = "CAST(floor(rand() * 2) AS INT)"
    places = [
        "SELECT count(*) FROM many a WHERE {}",
        "SELECT count(*) FROM many a WHERE a.id < 0 OR {}",
        "SELECT count(*) FROM (SELECT {} AS found FROM many a) t WHERE found",
        "SELECT count(*) FILTER (WHERE {}) FROM many a",
        "SELECT count(*) FROM (SELECT id FROM many a GROUP BY id HAVING {}) t",
        "SELECT max(n) FROM (SELECT sum(CASE WHEN {} THEN 1 ELSE 0 END) OVER () AS n FROM many a) t",
        "SELECT count(b.id) FROM many a LEFT JOIN many b ON a.id = b.id AND {}",
        "SELECT count(a.id) FROM many b LEFT JOIN many a ON a.id = b.id AND {}",
    ]
    # The subquery has both values of the coin, or one of them. Half of 200 rows is 100, give or take 7.
    tests = [
        (f"{coin} IN (SELECT id FROM sub_b)", range(200, 201)),
        (f"{coin} IN (SELECT id FROM sub_b WHERE id < a.id + 2)", range(200, 201)),
        (f"{coin} NOT IN (SELECT id FROM sub_b)", range(1)),
        (f"{coin} IN (SELECT id FROM sub_b WHERE id > 0)", range(45, 156)),
        (f"({coin} NOT IN (SELECT id FROM sub_b WHERE id > 0)) IN (SELECT true)", range(45, 156)),
    ]
    with Database(shared_node(args.gamay)) as db:
        load(db)
        db.create("many", {"id": "INT"}, [(i,) for i in range(200)])
        cases = [(place.format(test), counts) for place in places for test, counts in tests]
        results = [(sql, db.query(sql), counts) for sql, counts in cases]
    problems = [f"{sql}\n  {found}" for sql, found, counts in results if found[0][0] not in counts]
    assert not problems, "\n".join(problems)


def test_a_seeded_operand_of_in_stays_in_place(args):
    def found(seed):
        return f"CAST(floor(rand({seed}) * 2) AS INT) IN (SELECT id FROM sub_b)"

    with Database(shared_node(args.gamay)) as db:
        load(db)
        db.check(
            (f"SELECT count(*) FROM {JOINED} AND {found('a.id + b.id')}", [[7]]),
            (f"SELECT count(CASE WHEN id <> 0 THEN {found('7 % id')} END) FROM sub_a", [[6]]),
            (f"SELECT count(*) FROM sub_a WHERE {found('CAST(rand(id) * 9 AS BIGINT)')}", [[7]]),
        )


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
