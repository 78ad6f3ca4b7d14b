"""Correlated subqueries, guarded expressions, WITH queries and set operations, on one node and on a cluster."""

import functools
import os
import subprocess
from pathlib import Path
from types import SimpleNamespace

import duckdb
from harness import Node, Playground, eventually

from system.query.sql_tables import Database, field
from system.streams.stream_tables import shared_node

COLUMNS = {"id": "INT", "k": "INT", "v": "INT", "s": "STRING", "tags": "STRING[]"}
TABLES = {
    "o": [
        (1, 1, 10, "a", ["x", "y"]),
        (2, 2, 20, "b", ["y"]),
        (3, None, 30, None, ["z", "x"]),
        (4, 4, None, "ab", ["x", "z"]),
        (5, 5, 50, "10", ["y"]),
        (6, 1, 10, "a", ["x", "y"]),
    ],
    "i": [
        (1, 1, 1, "a", ["x", "y"]),
        (2, 1, 2, "b", ["x"]),
        (3, None, 3, "c", ["y"]),
        (4, 5, None, None, ["q"]),
        (5, 2, 20, "b", ["z", "x"]),
        (6, 7, 7, "zz", ["y"]),
        (7, 1, 1, "a", ["x", "y"]),
    ],
}

SUBQUERIES = [
    "SELECT id FROM o WHERE EXISTS (SELECT 1 FROM i WHERE i.k = o.k HAVING count(*) < 2)",
    "SELECT id FROM o WHERE 0 IN (SELECT count(*) FROM i WHERE i.k = o.k)",
    "SELECT id FROM o WHERE EXISTS (SELECT 1 FROM i WHERE i.k = o.k LIMIT 1 OFFSET 1)",
    "SELECT o.id, r FROM o, LATERAL (SELECT row_number() OVER (ORDER BY id) r FROM i WHERE i.k = o.k) q",
    "SELECT id, (SELECT v FROM i WHERE i.id = o.id) FROM o",
    "SELECT id, (SELECT tags FROM i WHERE i.id = o.k) FROM o",
    "SELECT id, (SELECT s FROM i WHERE i.k = o.k ORDER BY id DESC LIMIT 1) FROM o",
    "SELECT id FROM o ORDER BY (SELECT count(*) FROM i WHERE i.k = o.k), id",
    "SELECT id FROM o ORDER BY (SELECT count(*) FROM i WHERE i.k < o.k) DESC, id LIMIT 3",
    "SELECT id FROM o WHERE EXISTS (SELECT 1 FROM i WHERE i.k = o.k AND "
    "EXISTS (SELECT 1 FROM i j WHERE j.id = i.v AND j.s = o.s))",
    "SELECT id FROM o WHERE k NOT IN (SELECT k FROM i WHERE EXISTS (SELECT 1 FROM i j "
    "WHERE j.id = i.id AND j.s = o.s))",
    "SELECT id, (SELECT count(*) FROM (SELECT DISTINCT v FROM i WHERE i.k = o.k) q) FROM o",
    "SELECT k, (SELECT max(v) FROM i WHERE i.k <= o.k) FROM o GROUP BY k "
    "HAVING count(*) < (SELECT count(*) FROM i WHERE i.k <> o.k)",
    "SELECT sum((SELECT v FROM i WHERE i.id = o.k)) FROM o",
    "SELECT id, (SELECT q.k FROM (SELECT o.k) q) FROM o",
    "SELECT id, (SELECT q.k FROM (SELECT o.k FROM i ORDER BY i.k LIMIT 1) q) FROM o",
    "SELECT q.v FROM (SELECT i.id + 1 AS v FROM i ORDER BY i.v DESC NULLS LAST LIMIT 2) q",
    "SELECT id FROM o WHERE id IN ((SELECT min(id) FROM i WHERE i.k = o.k), 3)",
    "SELECT id, rank() OVER (ORDER BY (SELECT count(*) FROM i WHERE i.k = o.k)) FROM o",
    "SELECT * FROM (VALUES ((SELECT count(*) FROM o)), (1)) s(v)",
    "SELECT id, x FROM o, LATERAL (VALUES (o.k), (o.v + 1)) q(x)",
    "SELECT id, (SELECT count(*) FROM i, UNNEST(i.tags) u(t) WHERE i.k = o.k AND t = 'x') FROM o",
    "SELECT id, (SELECT count(*) FROM UNNEST(o.tags) u(t) WHERE t <> 'x') FROM o",
    "SELECT id, n FROM (SELECT id, row_number() OVER (ORDER BY id) r FROM o) a, "
    "LATERAL (SELECT count(*) n FROM i WHERE i.k < r) b",
    "SELECT id FROM o WHERE EXISTS (SELECT v FROM i INTERSECT SELECT v FROM i WHERE i.k = o.k)",
    "SELECT o.id, q.v FROM o, LATERAL (SELECT v FROM i EXCEPT SELECT v FROM i WHERE i.k = o.k) q",
    "(SELECT k, sum(v) AS v FROM i GROUP BY k ORDER BY sum(i.v) DESC NULLS LAST) LIMIT 1",
    "SELECT id, c FROM o, LATERAL (SELECT 10 % (o.k - 1) c) q WHERE k <> 1",
    "SELECT q.k, count(*) FROM o, LATERAL (SELECT k, sum(v * o.id) t FROM i GROUP BY k) q GROUP BY q.k",
    "SELECT o.id FROM o JOIN i ON o.id = i.id WHERE (SELECT 20) IN (0, 1, 2, CASE WHEN o.k = 1 THEN 3 ELSE i.v END)",
    "SELECT id, (SELECT max(n) FROM (SELECT count(*) n FROM (SELECT min(v) m, v FROM i WHERE i.id < o.v GROUP BY v) a "
    "WHERE a.m >= o.id GROUP BY a.v) b) FROM o",
    "SELECT count(*) FILTER (WHERE k IN (SELECT k FROM i)), count(*) FILTER (WHERE k IN (SELECT k FROM i WHERE v > 5)) "
    "FROM o",
    "SELECT sum((SELECT max(v) FROM i)), sum((SELECT max(v) FROM o)) FROM o",
    "SELECT k, (SELECT max(v) FROM i WHERE i.k = o.k), (SELECT max(v) FROM i) FROM o GROUP BY 1, 2, 3",
    # The innermost o hides the outer one.
    "SELECT id, (SELECT count(*) FROM i WHERE i.k >= o.k AND EXISTS "
    "(SELECT 1 FROM o WHERE o.id = i.id AND EXISTS (SELECT 1 FROM i j WHERE j.k = o.k))) FROM o",
    "SELECT id, (SELECT sum(g) FROM (SELECT grouping(i.v, i.s) * 10 + count(*) g FROM i WHERE i.k = o.k AND o.k = 1 "
    "GROUP BY CUBE(i.v, i.s)) q) FROM o WHERE k = 1",
]

KEYS = "(SELECT k FROM o GROUP BY k) a"
PAIRS = f"(SELECT a.k, i.v, count(*) c FROM {KEYS}, i GROUP BY a.k, i.v) x"
OUTER_JOIN = "o LEFT JOIN i ON o.k = i.k"
# What the optimizer may conclude from keys, literals and NOT NULL.
DEDUCTIONS = [
    f"SELECT sum(c) FROM {PAIRS} GROUP BY k, v",
    f"SELECT k, count(*) FROM {PAIRS} GROUP BY k",
    f"WITH w AS (SELECT * FROM {PAIRS}) SELECT k, count(*) FROM w GROUP BY k",
    f"SELECT DISTINCT k FROM {PAIRS}",
    f"SELECT DISTINCT k FROM (SELECT DISTINCT a.k, i.v FROM {KEYS}, i) x",
    f"SELECT k, v FROM {PAIRS} ORDER BY k, v DESC NULLS LAST LIMIT 2",
    f"SELECT count(*) FROM o JOIN {PAIRS} ON o.k = x.k",
    f"SELECT count(*) FROM o LEFT JOIN {PAIRS} ON o.k = x.k",
    f"SELECT sum(count(*)) OVER (ORDER BY a.k) FROM {KEYS}, i GROUP BY a.k, i.v",
    f"SELECT o.id FROM {OUTER_JOIN} WHERE o.id = 1 AND o.id = 1",
    f"SELECT o.id = 1 AND o.id <> 1 FROM {OUTER_JOIN}",
    f"SELECT count(*) FROM (SELECT o.id FROM {OUTER_JOIN} WHERE o.id = 4) x WHERE id = 4",
    f"SELECT o.k + 1, count(*) FROM {OUTER_JOIN} GROUP BY ROLLUP(o.k + 1)",
    "SELECT o.id FROM o JOIN i ON o.k = i.k AND 1 = i.k AND o.k = 1",
    "SELECT o.id FROM o JOIN i ON o.id = i.id AND o.id >= 2 AND 2 < o.id",
    "SELECT r FROM (SELECT r, 2 a FROM (SELECT row_number() OVER () r FROM o) p) q WHERE a = r AND r = 2",
    *(
        f"SELECT o.id FROM {OUTER_JOIN} WHERE {operand} NOT IN (SELECT k FROM i)"
        for operand in ("1 + 2", "COALESCE(3, o.k)", "(SELECT id FROM o WHERE id = 3)", "o.k + 2")
    ),
    "SELECT x, count(*) FROM o LEFT JOIN (SELECT (SELECT 1 WHERE false) x, count(*) c FROM o GROUP BY 1) q "
    "ON q.c = o.id GROUP BY x",
    "SELECT (SELECT 1 WHERE false) IS NULL",
    "SELECT id, (SELECT row_number() OVER () FROM i WHERE id < 0) FROM o",
    "SELECT id FROM o WHERE (SELECT 1 FROM i WHERE id < 0) IS NULL",
    "SELECT id, x IS NULL FROM (SELECT id, (SELECT 1 FROM i WHERE i.id = o.k + 4) x FROM o) q",
    "WITH w AS (SELECT DISTINCT (SELECT 1 WHERE false) x FROM o) SELECT a.x IS NULL, b.x FROM w a, w b",
]

NESTED = functools.reduce(lambda inner, n: f"COALESCE({inner}, o.k + i.k + {n})", range(18), "o.v")
GUARDS = [
    "SELECT id FROM o WHERE CASE WHEN 'all' = 'all' THEN true ELSE id = CAST('all' AS INT) END",
    "SELECT COALESCE(o.id, CAST('x' AS INT)) FROM o JOIN i ON o.id = i.id",
    "SELECT CASE WHEN id > 0 THEN id ELSE CAST('x' AS INT) END FROM o",
    f"SELECT {NESTED} FROM o JOIN i ON o.id = i.id",
    "SELECT COALESCE(o.k + i.id * 0, 5, i.v % (i.id - 3)) FROM o JOIN i ON o.id = i.id",
    "SELECT COALESCE(o.v, CASE WHEN i.id > 0 THEN 7 % (o.id - 1) END) FROM o JOIN i ON o.id = i.id",
    "SELECT COALESCE(k, abs(v)), count(*) FROM o GROUP BY CUBE(COALESCE(k, abs(v)))",
    "SELECT sum(CASE WHEN k <> 1 THEN v % (k - 1) END) FROM o",
    "SELECT s, sum(CASE WHEN k <> 1 THEN v % (k - 1) END) FROM o GROUP BY s",
    "SELECT sum(CASE WHEN c <> 0 THEN 7 % c END) FROM (SELECT 0 AS c, id FROM o) t",
    "SELECT s, max(CASE WHEN c <> 0 THEN v % c END) FROM (SELECT 0 AS c, v, s FROM o) t GROUP BY s",
    "SELECT sum(CASE WHEN c <> 0 THEN v % c ELSE 0 END) FROM (SELECT 0 AS c, v FROM o) t",
    "SELECT sum(CASE WHEN v < 20 THEN v * 200000000 END) FROM o",
    "SELECT o.id FROM o JOIN i ON o.id = i.id WHERE CASE WHEN o.k = 1 THEN true ELSE i.v % (o.k - 1) > 0 END",
    "SELECT o.id, COALESCE(o.k, i.v % (i.id - 1)) FROM o JOIN i ON o.id = i.id",
]

SET_OPERATIONS = [
    f"SELECT {columns} FROM o {operation} SELECT {columns} FROM i"
    for columns in ("tags", "k, tags")
    for operation in ("UNION", "EXCEPT", "INTERSECT", "EXCEPT ALL", "INTERSECT ALL")
]

WITH_QUERIES = [
    "WITH w AS (SELECT o.id, c FROM o, LATERAL (SELECT count(*) c FROM i WHERE i.k < o.k) q) SELECT o.id FROM o JOIN "
    "(SELECT a.c FROM w a JOIN LATERAL (SELECT id FROM w WHERE c = 0) b ON TRUE "
    "UNION ALL SELECT id FROM i) u ON o.id = c",
    "WITH g AS (SELECT k, count(v) c FROM i GROUP BY k) "
    "SELECT k FROM g WHERE c <> 0 AND 100 % c > 0 UNION ALL SELECT k FROM g",
    "WITH g AS (SELECT k, sum(v) t, min(s) m FROM i GROUP BY k) SELECT k FROM g WHERE t = (SELECT max(t) FROM g)",
    "WITH g AS (SELECT k, sum(v) t FROM i GROUP BY k) SELECT a.t, b.t FROM g a, g b WHERE a.k = 1 "
    "AND b.k > 1 ORDER BY 2",
    "WITH g AS (SELECT DISTINCT k FROM i), h AS (SELECT a.k FROM g a JOIN g b ON a.k < b.k) "
    "SELECT count(*) FROM h UNION ALL SELECT count(*) FROM h UNION ALL SELECT count(*) FROM g",
]

SAMPLE = "WITH r AS (SELECT id, rand() AS x FROM i)"
# DuckDB refuses these, or departs from the standard.
BY_THE_STANDARD = [
    ("SELECT count(v % c) FILTER (WHERE c <> 0) FROM (SELECT 0 AS c, v FROM o) t", [[0]]),
    ("SELECT count(*) FROM (SELECT DISTINCT o.id, rand() FROM o JOIN i ON o.k = i.k) q", [[8]]),
    ("SELECT CASE WHEN id > 1 THEN id ELSE CAST('x' AS INT) END FROM o", "cannot cast"),
    (
        "SELECT c, n FROM (SELECT a.k, c, count(*) n FROM (SELECT k, count(*) c FROM o GROUP BY k) a "
        "JOIN i ON a.k = i.k GROUP BY a.k, c) z WHERE k = 1 GROUP BY k",
        [[2, 3]],
    ),
    (
        "SELECT listagg(s, '') OVER w, array_agg(id) OVER (w ROWS 1 PRECEDING), listagg(s, '' ORDER BY s) OVER w "
        "FROM o WHERE id IN (1, 2, 4) WINDOW w AS (ORDER BY id DESC) ORDER BY id LIMIT 1",
        [["abba", [2, 1], "aabb"]],
    ),
    ("SELECT k, c FROM (SELECT k, count(*) c FROM o GROUP BY k) x WHERE k = 1 GROUP BY k", [[1, 2]]),
    ("SELECT count(*) FROM o WHERE EXISTS (SELECT 1 FROM i WHERE i.k = o.k GROUP BY ROLLUP(i.k))", [[6]]),
    ("SELECT DISTINCT (SELECT count(*) FROM i a LEFT JOIN i b ON a.id = b.id AND b.k = o.k) FROM o", [[7]]),
    ("SELECT (SELECT v FROM i WHERE i.k = o.k) FROM o", "more than one row"),
    ("SELECT (SELECT v FROM i WHERE i.k = o.k) FROM o WHERE k = 2", [[20]]),
    (
        "SELECT CASE WHEN k <> 1 THEN (SELECT v FROM i WHERE i.k = o.k) END FROM o WHERE id < 3 ORDER BY id",
        [[None], [20]],
    ),
    ("SELECT COALESCE(v, (SELECT v FROM i WHERE i.k = o.k)) FROM o WHERE id = 1", [[10]]),
    (
        "SELECT CASE WHEN k <> 1 THEN (SELECT sum(i.id / (o.k - 1)) FROM i) END FROM o WHERE id < 3 ORDER BY id",
        [[None], [28]],
    ),
    ("SELECT sum((SELECT v % (id - 7) FROM i WHERE i.id = o.id)) FROM o", [[6]]),
    ("SELECT sum(CASE WHEN k <> 1 THEN (SELECT v FROM i WHERE i.k = o.k) END) FROM o", [[20]]),
    ("SELECT sum((SELECT v FROM i WHERE i.k = o.k)) FILTER (WHERE k <> 1) FROM o", [[20]]),
    ("SELECT sum(COALESCE(v, (SELECT v FROM i WHERE i.k = o.k))) FROM o", [[120]]),
    (
        "SELECT count(j.id) FROM o LEFT JOIN i j ON j.v = CASE WHEN o.k <> 1 THEN (SELECT v "
        "FROM i WHERE i.k = o.k) END",
        [[1]],
    ),
    *(
        (f"SELECT (SELECT {rest.format('(SELECT * FROM i WHERE i.id = o.id LIMIT 1) q')}) FROM o", "more than one row")
        for rest in (
            "DISTINCT tags FROM {}",
            "count(*) FROM {} GROUP BY ROLLUP(k)",
            "k FROM {} FULL JOIN (SELECT 99 z) b ON k = z",
        )
    ),
    (
        "SELECT (WITH w AS (SELECT max(v) x FROM i WHERE i.k = o.k) "
        "SELECT count(*) FROM o WHERE o.id <= (SELECT x FROM w)) FROM o ORDER BY id",
        [[2], [6], [0], [0], [0], [2]],
    ),
    *(
        (f"SELECT count(CASE WHEN s = '10' THEN {subquery} END) FROM o", [[1]])
        for subquery in (
            "(SELECT count(*) FROM i WHERE i.id = CAST(o.s AS INT))",
            "EXISTS (SELECT 1 FROM i WHERE i.id = CAST(o.s AS INT))",
            "CAST(s AS INT) IN (SELECT id FROM i WHERE i.k = o.k)",
        )
    ),
    (
        "SELECT count(COALESCE((SELECT max(v) FROM i WHERE i.k = o.k), (SELECT sum(i.id % (o.k - 1)) FROM i))) FROM o",
        [[5]],
    ),
    (
        "SELECT count(COALESCE((SELECT max(a.id) FROM i a WHERE a.id = i.id AND rand() < 0.5), i.id + o.id)) FROM i, o",
        [[42]],
    ),
    ("SELECT array_agg(CAST(s AS INT) ORDER BY CAST(s AS INT)) FILTER (WHERE s = '10') FROM o", [[[10]]]),
    (
        f"WITH w AS (SELECT a0.id FROM {', '.join(f'i a{n}' for n in range(12))}) "
        "SELECT count(*) FROM (SELECT * FROM w LIMIT 1) a, (SELECT * FROM w LIMIT 2) b",
        [[2]],
    ),
    (
        "SELECT kk, c FROM o, LATERAL (SELECT o.k kk, count(*) c FROM i GROUP BY ROLLUP(o.k)) q "
        "WHERE id = 2 ORDER BY 1",
        [[2, 7], [None, 7]],
    ),
    ("SELECT k, (SELECT count(*) FROM i WHERE i.v < max(o.v)) FROM o GROUP BY k", "aggregate of an outer query"),
    ("SELECT array(SELECT k FROM o)", "array_agg"),
    ("SELECT (SELECT sum(o.v) FROM i) FROM o", "reads only outer columns"),
    ("SELECT k, (SELECT count(*) FROM i WHERE i.v = o.v) FROM o GROUP BY k", "GROUP BY"),
    ("SELECT 1 FROM o RIGHT JOIN LATERAL (SELECT o.k FROM i) q ON TRUE", "LATERAL"),
    ("SELECT sum(CAST(s AS INT)) FILTER (WHERE s = '10') FROM o", [[10]]),
    ("SELECT sum(CAST(o.s AS INT)) FILTER (WHERE o.s = '10' AND i.v > 0) FROM o JOIN i ON o.id = i.id", [[10]]),
    ("SELECT DISTINCT sum(CAST(s AS INT)) FILTER (WHERE s = '10') OVER () FROM o", [[10]]),
    ("SELECT sum(CAST(s AS INT)) FILTER (WHERE s <> '10') FROM o", "cannot cast"),
    (f"{SAMPLE} SELECT count(*) FROM r a JOIN r b ON a.id = b.id AND a.x = b.x", [[7]]),
    (f"{SAMPLE} SELECT count(*) FROM r WHERE x IN (SELECT x FROM r)", [[7]]),
    (
        "WITH r AS (SELECT a.id * 100 + b.id AS n FROM i a, i b WHERE rand() < 0.5) "
        "SELECT count(*) FROM (SELECT n FROM r EXCEPT SELECT n FROM r) d",
        [[0]],
    ),
    # The outer rows differ in each evaluation, and the subquery needs their distinct values.
    ("SELECT sum((SELECT count(*) FROM i WHERE i.id > r.x)) FROM (SELECT rand() AS x FROM o) r", [[42]]),
    ("SELECT trim(BOTH 'a' FROM 'aba'), trim('a' FROM 'aba'), trim(LEADING FROM '  a ')", [["b", "b", "a "]]),
    ("SELECT lag(v, 1, 0.5) OVER (ORDER BY id) FROM o ORDER BY id LIMIT 2", [[0.5], [10]]),
    ("SELECT 1_000", "not a number"),
]


def check(db, options=""):
    oracle, cases = duckdb.connect(), [(options + sql, expected) for sql, expected in BY_THE_STANDARD]
    for name, rows in TABLES.items():
        db.create(name, COLUMNS, rows)
        oracle.execute(f"CREATE TABLE {name} (id INT, k INT, v INT, s VARCHAR, tags VARCHAR[])")
        oracle.executemany(f"INSERT INTO {name} VALUES (?, ?, ?, ?, ?)", rows)
    failures = []
    for sql in SUBQUERIES + DEDUCTIONS + GUARDS + SET_OPERATIONS + WITH_QUERIES:
        found, expected = db.query(options + sql), [list(row) for row in oracle.execute(sql).fetchall()]
        if not isinstance(found, str) and "FROM o ORDER BY" not in sql:
            found, expected = sorted(found, key=repr), sorted(expected, key=repr)
        if found != expected:
            failures.append(f"{sql}\n  expected {expected}\n  found    {found}")
    try:
        db.check(*cases)
    except AssertionError as error:
        failures.append(str(error))
    assert not failures, "\n".join(failures)


def test_on_one_node(args):
    with Database(shared_node(args.gamay)) as db:
        check(db)
        plan = db.query("EXPLAIN SELECT c FROM o, LATERAL (SELECT count(*) c FROM i WHERE i.k < o.k) q WHERE id = 5")
        assert "FILTER(id = 5)" in str(plan), plan
        with_query = "WITH g AS (SELECT k, count(*) c FROM i GROUP BY k) SELECT k FROM g WHERE c IN (SELECT c FROM g)"
        assert "WithShared" in str(db.query(f"EXPLAIN {with_query}"))


def test_with_joins_on_the_servers(args):
    with Playground(args.gamay, shape={"controller": 1, "broker": 1, "server": 2}) as cluster:
        controller, broker = (cluster.nodes[name]["url"] for name in ("controller-1", "broker-1"))
        check(Database(SimpleNamespace(controller=controller, broker=broker)), "SET runInBroker = false; ")


def test_dates_pass_through_aliases_and_aggregates(args):
    times = ["2024-01-31 10:00:00", "2024-02-29 00:00:00", None, "2023-12-31 23:59:00", "2024-03-10 07:30:00"]
    with Database(shared_node(args.gamay)) as db:
        db.create("times", {"id": "INT", "t": "TIMESTAMP"}, list(enumerate(times, 1)))
        db.check(
            ("SELECT id FROM (SELECT id, CAST(t AS DATE) d FROM times) q WHERE d + 1 = DATE '2024-03-01'", [[2]]),
            ("SELECT coalesce(CAST(t AS DATE), 0) + 5 FROM times WHERE t IS NULL", [[5]]),
            ("SELECT max(CAST(t AS DATE)) - min(CAST(t AS DATE)) FROM times", [[70]]),
            ("SELECT id FROM times WHERE t > DATE '2024-03-01' - 3 * 7 ORDER BY id", [[2], [5]]),
        )


def test_a_date_column_in_a_time_zone(args):
    days = ["2024-01-01", "2024-11-03", "2024-11-04"]
    schema = {"dimensionFieldSpecs": [field("d", "TIMESTAMP") | {"logicalType": "DATE"}]}
    with Database(shared_node(args.gamay)) as db:
        db.create("zoned", {"d": "TIMESTAMP"}, [(day,) for day in days], realtime=True, schema=schema)
        db.load("zoned", [{"d": "2024-01-09 10:00:00"}], realtime=True)
        eventually(
            lambda: db.query("SELECT count(*) FROM system.dead_letters WHERE reason LIKE '%time of day%'"), [[1]]
        )
        frame = "count(*) OVER (ORDER BY d RANGE {} PRECEDING) FROM zoned ORDER BY d"
        cases = [
            ("min(toEpochDays(d)), min(year(d)), min(CAST(d AS LONG)) FROM zoned", [[19723, 2024, 1704067200000]]),
            ("count(*) FROM zoned WHERE d = 1704067200000 AND d = '2024-01-01'", [[1]]),
            ("count(*) FROM zoned WHERE d - (now() - 1000) < 0", [[3]]),
            ("min(to_char(date_trunc('month', d), 'YYYY-MM-DD')) FROM zoned", [["2024-01-01"]]),
            ("max(to_char(datebin('P1D', d, DATE '2024-01-01'), 'MM-DD HH24')) FROM zoned", [["11-04 00"]]),
            ("listagg(d, ' '), listagg(d, ' ' ORDER BY d) FROM zoned", [[" ".join(days)] * 2]),
            ("max(d - '2024-01-01') FROM zoned", [[308]]),
            ("percentile_disc(0.5) WITHIN GROUP (ORDER BY d) - min(d) FROM zoned", [[307]]),
            ("percentile(d, 50) - min(d), percentileEst(d, 50) - min(d), minMaxRange(d) FROM zoned", [[307, 307, 308]]),
            ("median(d), avg(d) FROM zoned WHERE d > '2024-02-01'", [["2024-11-03 12:00:00.0"] * 2]),
            ("CAST(median(d) AS DATE) - min(d), day(median(d)) FROM zoned", [[307, 3]]),
            ("median(d) + INTERVAL '1' DAY FROM zoned", [["2024-11-04 00:00:00.0"]]),
            ("max(m) + 1 FROM (SELECT median(d) AS m FROM zoned) q", "cast it to DATE"),
            ("stddev_pop(d) FROM zoned", "not defined for a DATE"),
            ("min(coalesce(d, 0) + 1) FROM zoned", [["2024-01-02 00:00:00.0"]]),
            ("min(d - coalesce(nullif(d, d), 0)) FROM zoned", [[19723]]),
            ("min(d - coalesce(nullif(d, d), 86400000)) FROM zoned", [[19722]]),
            ("min(d - coalesce(nullif(d, d), 5)) FROM zoned", "no common type"),
            ("d - lag(d, 1, 0) OVER (ORDER BY d) FROM zoned ORDER BY d", [[19723], [307], [1]]),
            ("min(x - DATE '2023-12-31') FROM (SELECT NULL x UNION ALL SELECT d FROM zoned) q", [[1]]),
            (frame.format(1), [[1], [1], [2]]),
            (frame.format("INTERVAL '1' DAY"), [[1], [1], [2]]),
            ("count(coalesce(d + INTERVAL '1' HOUR, NULL + INTERVAL '1' DAY)) FROM zoned", [[3]]),
            ("nullif(INTERVAL '1' DAY, INTERVAL '24' HOUR), INTERVAL '1 hour 1 hour'", [[None, "02:00:00"]]),
        ]
        for zone in ("UTC", "Asia/Tokyo", "America/New_York"):
            db.check(*((f"SET timeZone = '{zone}'; SELECT {sql}", rows) for sql, rows in cases))


def test_exported_files_have_dates(args, tmp_path):
    (tmp_path / "in.csv").write_text("id,d,t\n1,1969-12-31,2024-01-01 10:00:00\n2,,\n")
    select = f"SELECT d, d + 1 AS next, t FROM '{tmp_path}/in.csv' ORDER BY id"
    for name in ("out.csv", "out.jsonl", "out.parquet"):
        subprocess.run([args.gamay, "sql", select, "--output", tmp_path / name], check=True)
        found = duckdb.sql(f"SELECT d, next, t::TIMESTAMP FROM '{tmp_path / name}'").fetchall()
        assert found == duckdb.sql(select).fetchall(), (name, found)


def test_a_null_has_one_value_after_its_column_is_widened(args):
    with Database(shared_node(args.gamay)) as db:
        db.create("widened", {"id": "INT", "l": "INT"}, [(1, None), (2, 5)])
        fields = [field("id", "INT"), field("l", "LONG")]
        db.admin("PUT", "/schemas/widened", {"schemaName": "widened", "dimensionFieldSpecs": fields})
        assert db.load("widened", [{"id": 3, "l": None}])[0] == 200
        raw, default = "SET enableNullHandling = false; SELECT", -(2**63)
        cases = [
            (f"{raw} l FROM widened ORDER BY id", [[default], [5], [default]]),
            (f"{raw} count(DISTINCT l), min(l) FROM widened", [[2, default]]),
            (f"{raw} count(*) FROM widened WHERE l = {default}", [[2]]),
            (f"{raw} count(*) FROM widened WHERE l = {-(2**31)}", [[0]]),
            (f"{raw} l, count(*) FROM widened GROUP BY l ORDER BY l", [[default, 2], [5, 1]]),
        ]
        db.check(*cases)
        subprocess.run([args.gamay, "reload", "widened", "--controller", db.node.controller], check=True)
        db.check(*cases)


def test_a_large_with_query_spills(args):
    with Node(args.gamay, "start", ["--query-memory-mib", "16"]) as node, Database(node) as db:
        db.create("n", {"i": "INT"}, [(i,) for i in range(700)])
        sample = "WITH r AS (SELECT rand() AS x, repeat(CAST(a.i AS STRING), 20) AS s FROM n a, n b)"
        total = "SELECT count(*) AS c, max(x) AS x, sum(length(s)) AS l FROM r"
        sql = f"{sample} SELECT p.c, p.x = q.x, q.l FROM ({total}) p, ({total}) q"
        db.check((sql, [[490_000, True, 700 * 20 * sum(len(str(i)) for i in range(700))]]))


def test_the_priority_of_joins_is_a_setting(args):
    with Node(args.gamay, "start", ["--join-nice", "3"]) as node, Database(node) as db:
        db.create("n", {"i": "INT"}, [(1,), (2,)])
        db.check(("SELECT sum(r) FROM (SELECT rank() OVER (ORDER BY i) AS r FROM n) q", [[3]]))
        threads = [
            task
            for task in Path(f"/proc/{node.process.pid}/task").iterdir()
            if (task / "comm").read_text() == "above\n"
        ]
        expected = max(3, os.getpriority(os.PRIO_PROCESS, 0))
        assert {os.getpriority(os.PRIO_PROCESS, int(task.name)) for task in threads} == {expected}
