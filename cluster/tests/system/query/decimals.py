"""BIG_DECIMAL in scans and above joins, checked against DuckDB on seeded random rows."""

import random
from decimal import Decimal

import duckdb

from system.query.sql_tables import Database
from system.streams.stream_tables import shared_node

# `wide` does not fit 64 bits.
TYPES = {"price": "DECIMAL(15,2)", "discount": "DECIMAL(4,2)", "wide": "DECIMAL(28,6)"}
REVENUE = "price * (1 - discount)"
QUERIES = [
    f"SELECT k, sum(price), sum({REVENUE}), sum({REVENUE} * (1 + discount)), avg(price) FROM t GROUP BY k ORDER BY k",
    "SELECT sum(price * discount) FROM t WHERE discount BETWEEN 0.05 AND 0.07 AND price < 24000.505",
    "SELECT min(price), max(price * n), min(-wide), max(wide), sum(wide * discount), avg(wide) FROM t",
    "SELECT sum(CASE WHEN k = 1 THEN price ELSE 0 END), sum(price) FILTER (WHERE wide > 0) FROM t",
    "SELECT avg(CASE WHEN price > 0 THEN price * n ELSE 0 END), max(CASE WHEN k = 1 THEN price END) FROM t",
    "SELECT count(*) FROM t WHERE price * discount > n * 10 OR NOT price >= wide",
    "SELECT n, sum(price), min(price), max(wide) FROM t GROUP BY n ORDER BY 2 DESC NULLS LAST, n LIMIT 500",
    "SELECT price, count(*) FROM t GROUP BY price ORDER BY price NULLS LAST LIMIT 50",
    "SELECT id, price FROM t ORDER BY price DESC NULLS LAST, id LIMIT 20",
    "SELECT count(DISTINCT price), count(DISTINCT discount), sum(DISTINCT discount) FROM t",
    "SELECT id, round(wide, 2), floor(price), ceil(price), abs(price), price % 7, CAST(wide AS DECIMAL(30,3)),"
    " CAST(price AS DOUBLE), CAST(n AS DECIMAL(9,2)) - price FROM t ORDER BY id LIMIT 200",
    "SELECT b.k, sum(a.price * (1 - b.discount)), min(a.price + b.wide), avg(a.price - b.price)"
    " FROM t a JOIN t b ON a.n = b.id WHERE a.price < b.price GROUP BY b.k ORDER BY 1",
    # Each side's arithmetic moves below the join.
    "SELECT b.k, count(a.price * a.discount), sum(a.price * (1 - a.discount) - b.wide * b.discount)"
    " FROM t a JOIN t b ON a.n = b.id WHERE a.price < b.price GROUP BY b.k ORDER BY 1",
    "SELECT a.id, a.price * (2 + a.discount), b.price - b.discount FROM t a JOIN t b ON a.n = b.id ORDER BY 1 LIMIT 99",
    "SELECT count(*) FROM t a JOIN t b ON a.price = b.price",
    "SELECT id, sum(price) OVER (PARTITION BY k ORDER BY id) FROM t ORDER BY id LIMIT 200",
]


def same(found, expected):
    if isinstance(expected, Decimal):
        return found is not None and Decimal(found) == expected
    if isinstance(expected, float):
        return abs(found - expected) <= abs(expected) * 1e-14
    return found == expected


def test_decimals_equal_duckdb(args):
    rng, oracle = random.Random(38), duckdb.connect()

    def number(low, high, scale):
        return None if rng.random() < 0.1 else f"{Decimal(rng.randrange(low, high)).scaleb(-scale):f}"

    def row(n):
        decimals = number(-(10**6), 10**7, 2), number(0, 11, 2), number(-(10**25), 10**25, 6)
        return n, rng.randrange(4), rng.randrange(300), *decimals

    rows = [row(n) for n in range(2000)]
    oracle.execute(f"CREATE TABLE t (id INT, k INT, n INT, {', '.join(map(' '.join, TYPES.items()))})")
    oracle.execute(f"INSERT INTO t VALUES {', '.join(map(str, rows)).replace('None', 'NULL')}")
    columns = dict.fromkeys(["id", "k", "n"], "INT") | dict.fromkeys(TYPES, "BIG_DECIMAL")
    for realtime in (False, True):
        with Database(shared_node(args.gamay)) as db:
            name = f"decimals_{realtime}".lower()
            db.create(name, columns, rows, realtime=realtime)
            for sql in QUERIES:
                found = db.query(sql.replace("FROM t", f"FROM {name}").replace("JOIN t", f"JOIN {name}"))
                expected = oracle.execute(sql).fetchall()
                assert isinstance(found, list) and len(found) == len(expected), (sql, found)
                for ours, theirs in zip(found, expected, strict=True):
                    assert all(map(same, ours, theirs, strict=True)), (sql, ours, theirs)
