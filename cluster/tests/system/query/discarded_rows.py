"""An optimization must not raise an error for a row that the query discards, or for one that it makes up."""

import duckdb
import pytest

from system.query.random_subqueries import compare
from system.query.sql_tables import Database
from system.streams.stream_tables import shared_node

# Key 9 has no partner, and only its values overflow.
TABLES = {
    "facts": ("k", "v", [(n % 10, -(2**31) if n % 10 == 9 else n) for n in range(400)]),
    "weights": ("k", "w", [(k, k + 1) for k in range(10)]),
    "wanted": ("k", "g", [(1, 1), (2, 1)]),
    # Too many keys for a runtime filter, which would drop key 9 early.
    "many": ("k", "g", [(k, 1) for k in range(30) if k != 9]),
}
JOINED = "facts f JOIN many d ON f.k = d.k"
# A runtime filter cannot pass the LIMIT.
LIMITED = "(SELECT k FROM facts ORDER BY k LIMIT 1000)"
BOTH = f"(SELECT k, 0 AS w FROM {LIMITED} l UNION ALL SELECT k, w FROM weights) u"
QUERIES = {
    "eager_aggregation": [
        f"SELECT d.g, {call} FROM {JOINED} GROUP BY d.g"
        for call in ("sum(v * v)", "sum(v * 2)", "min(v - 1)", "max(-v)", "max(abs(v))", "max(substring('a', 1, v))")
    ],
    "other_rewrites": [
        "SELECT count(coalesce(w, v * v)) FROM facts f LEFT JOIN weights b ON f.k = b.k",
        "SELECT (SELECT max(v * v) FROM facts f WHERE f.k = d.k) FROM many d",
        f"SELECT d.k FROM wanted d JOIN {LIMITED} f ON f.k = d.k WHERE d.k * 1000000000 > 0",
    ],
    "runtime_filter": [
        f"SELECT sum(x) FROM wanted d JOIN ({rows}) t ON t.k = d.k"
        for rows in (
            f"SELECT f.k, 7 % coalesce(w, 0) AS x FROM {LIMITED} f LEFT JOIN weights b ON f.k = b.k",
            f"SELECT k, 7 % k AS x FROM {LIMITED} f WHERE NOT EXISTS (SELECT 1 FROM weights b WHERE f.k = b.k)",
            f"SELECT k, 7 % max(w) AS x FROM {BOTH} GROUP BY k",
            f"SELECT k, 7 % max(w) OVER (PARTITION BY k) AS x FROM {BOTH}",
        )
    ],
}


@pytest.fixture
def tables(args):
    with Database(shared_node(args.gamay)) as db, duckdb.connect() as oracle:
        for name, (key, value, rows) in TABLES.items():
            db.create(name, {key: "INT", value: "INT"}, rows)
            # Nothing overflows in these wider columns.
            oracle.execute(f"CREATE TABLE {name} ({key} BIGINT, {value} BIGINT)")
            oracle.execute(f"INSERT INTO {name} VALUES {', '.join(map(str, rows))}")
        yield db, oracle


@pytest.mark.parametrize("case", QUERIES)
def test_results_equal_duckdb(tables, case):
    differences = {sql: compare(*tables, sql) for sql in QUERIES[case]}
    assert differences == dict.fromkeys(QUERIES[case], ""), differences


def test_arithmetic_that_fits_is_still_aggregated_below_the_join(tables):
    db, _ = tables
    for value in ("f.k * f.k", "f.k * (100 - f.k)", "CAST(v AS BIGINT) * 2 + f.k", "v * 0.5"):
        assert "gamay_part" in str(db.query(f"EXPLAIN ANALYZE SELECT d.g, sum({value}) FROM {JOINED} GROUP BY d.g"))


def test_widened_arithmetic_in_a_subquery_needs_no_extra_join(tables):
    db, _ = tables
    select = "SELECT (SELECT max({}) FROM facts f WHERE f.k = d.k) FROM many d".format

    def joins(value):
        return str(db.query(f"EXPLAIN {select(value)}")).lower().count("join")

    for value in ("CAST(v AS BIGINT) + f.k", "CAST(v AS BIGINT) * v + f.k"):
        assert joins(value) == joins("v") > 0, value
        assert not compare(*tables, select(value))
    assert joins("CAST(v AS BIGINT) * v * v") > joins("v")


def test_a_cached_plan_survives_larger_values(tables):
    db, _ = tables
    rows = [(n % 10, n) for n in range(400)]
    db.create("growing", {"k": "INT", "v": "INT"}, rows)
    select = "SELECT sum({}) FROM growing f JOIN many d ON f.k = d.k GROUP BY d.g".format
    models = {"v * v": lambda v: v * v, "-v": lambda v: -v, "abs(v)": abs, "v - 1": lambda v: v - 1}
    cases = [(select(value), [[sum(model(v) for k, v in rows if k != 9)]]) for value, model in models.items()]
    assert "gamay_part" in str(db.query(f"EXPLAIN ANALYZE {cases[0][0]}"))
    db.check(*cases)
    db.load("growing", [{"k": 9, "v": -(2**31)}])
    db.check(("SELECT count(*) FROM growing", [[401]]), *cases)
