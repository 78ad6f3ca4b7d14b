"""Random correlated subqueries, guards, WITH queries and set operations, compared with DuckDB.

  python -m system.query.random_subqueries --gamay BINARY [--seed N] [--seconds N]

A query that DuckDB refuses is skipped. Any error of Gamay's is a difference, and each difference is shrunk.
"""

import argparse
import collections
import contextlib
import functools
import itertools
import os
import random
import sys
import time

import duckdb

from system.query.shrinking import Choices, shrink
from system.query.sql_tables import Database
from system.streams.stream_tables import shared_node

TABLES = {"sub_a": 7, "sub_b": 9, "sub_c": 4, "sub_empty": 0}
COLUMNS = ("id", "k", "v")
COMPARISONS = ("=", "=", "=", "<", "<>", ">=")
JOINS = ("JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN")
SET_OPERATIONS = ("UNION ALL", "UNION", "EXCEPT", "INTERSECT", "EXCEPT ALL")
# Ends a query whose rows must be in the same order.
ORDERED = " /* ordered */"


class Generator:
    """Values are integers, and queries have the columns c0 and c1. `outer` are the columns of enclosing queries."""

    def __init__(self, choices):
        self.choose, self.numbers, self.ctes = choices, itertools.count(1), []

    def statement(self):
        prefix = ""
        if self.choose.one_in(5):
            prefix, self.ctes = f"WITH w AS ({self.query([], 1)}) ", ["w", "w"]
        source, own = self.source([], 2 if self.choose.one_in(3) else 0)
        value, condition = self.choose.call_one_of(
            lambda: (self.scalar(own, 2), "TRUE"),
            lambda: (own[1], self.test(own, 2)),
            lambda: (self.value(own, [], 2), self.predicate(own, [], 2)),
        )
        return f"{prefix}SELECT {own[0]}, {value} FROM {source} WHERE {condition}"

    def column(self, own, outer):
        return self.choose.one_of(outer if outer and self.choose.one_in(3) else own)

    def value(self, own, outer, depth):
        def column():
            return self.column(own, outer)

        def guarded():
            divisor = column()
            return f"CASE WHEN {divisor} <> 0 THEN {column()} % {divisor} END"

        options = [column] * 6 + [
            lambda: f"({column()} + {column()})",
            lambda: f"COALESCE({column()}, {self.choose.below(3)})",
            guarded,
            lambda: f"({self.choose.below(2)} + 0)",
        ]
        if depth > 0:
            options += [
                lambda: self.scalar(own + outer, depth),
                lambda: (
                    f"CASE WHEN {self.predicate(own, outer, depth)} THEN {self.value(own, outer, depth - 1)} ELSE 7 END"
                ),
            ]
        return self.choose.call_one_of(*options)

    def predicate(self, own, outer, depth, operators=2):
        def comparison():
            return f"{self.choose.one_of(own)} {self.choose.one_of(COMPARISONS)} {self.choose.one_of(outer or own)}"

        def operand():
            return self.predicate(own, outer, depth, operators - 1)

        def literals():
            """The optimizer merges such conditions."""
            column, other = self.choose.one_of(own), self.choose.one_of(COMPARISONS)
            first, second = self.choose.below(2), self.choose.below(2)
            left = f"{column} {self.choose.one_of(('=', '<=', '>'))} {first}"
            right = self.choose.one_of((f"{column} {other} {second}", f"{second} {other} {column}"))
            return f"({left} {self.choose.one_of(('AND', 'AND', 'OR'))} {right})"

        options = [comparison] * 5 + [
            lambda: f"{self.value(own, outer, 0)} {self.choose.one_of(COMPARISONS)} {self.choose.below(4)}",
            lambda: f"{self.column(own, outer)} IS NULL",
            literals,
            lambda: f"({self.choose.one_of(own)} IS NOT DISTINCT FROM {self.choose.one_of(outer or own)})",
        ]
        if operators > 0:
            options += [lambda: f"({operand()} {self.choose.one_of(('AND', 'AND', 'OR'))} {operand()})"] * 2
            options += [lambda: f"NOT ({operand()})"]
        if depth > 0:
            options += [lambda: self.test(own + outer, depth)] * 2
        return self.choose.call_one_of(*options)

    def test(self, columns, depth):
        def one_column():
            return f"SELECT c0 FROM ({self.query(columns, depth - 1)}) {self.alias()}"

        negation, operand = self.choose.one_of(("", "NOT ")), self.choose.one_of([*columns, "(1 + 1)"])
        if self.choose.one_in(8):
            operand = f"CAST(({self.test(columns, 1)}) AS INT)"
        return self.choose.call_one_of(
            lambda: f"{negation}EXISTS ({self.query(columns, depth - 1)})",
            lambda: f"{operand} {negation}IN ({one_column()})",
            lambda: f"{operand} < {self.scalar(columns, depth)}",
            lambda: f"{self.scalar(columns, depth)} IS {negation}NULL",
            lambda: f"{operand} {self.choose.one_of(('< ANY', '>= ALL'))} ({one_column()})",
        )

    def scalar(self, outer, depth):
        kind = self.choose.below(4)
        if kind == 3:
            table, own = self.table(with_queries=False)
            value = self.value(own, outer, depth - 1)
            return f"(SELECT {value} FROM {table} WHERE {own[0]} = {self.choose.one_of(outer)})"
        source, own = self.source(outer, depth)
        rows = f"FROM {source} WHERE {self.predicate(own, outer, depth - 1)}"
        if kind == 2:
            return f"(SELECT {self.value(own, outer, 0)} {rows} {self.order(own)} LIMIT 1{self.offset()})"
        rest = self.choose.one_of(("", "", " + 1", f" + {outer[0]}"))
        return f"(SELECT {self.aggregate(own, outer)}{rest} {rows}{self.having()})"

    def aggregate(self, own, outer):
        column = self.choose.one_of(own)
        return self.choose.call_one_of(
            lambda: "count(*)",
            lambda: f"{self.choose.one_of(('sum', 'min', 'max', 'count'))}({column})",
            lambda: f"count(DISTINCT {column})",
            lambda: f"sum({column} + {self.column(own, outer)})",
            lambda: f"count({column}) FILTER (WHERE {self.predicate(own, outer, 0)})",
            lambda: f"count(*) FILTER (WHERE {column} IN (SELECT k FROM sub_b WHERE id > {self.choose.below(9)}))",
            lambda: f"sum(CASE WHEN {column} <> 0 THEN 7 % {column} END)",
        )

    def having(self):
        return f" HAVING count(*) {self.choose.one_of(('< 2', '> 0', '= 0'))}" if self.choose.one_in(5) else ""

    def order(self, columns):
        direction = self.choose.one_of(("ASC NULLS LAST", "DESC NULLS FIRST", "DESC NULLS LAST"))
        return "ORDER BY " + ", ".join(f"{column} {direction}" for column in reversed(columns))

    def offset(self):
        return self.choose.one_of(("", "", " OFFSET 1"))

    def alias(self):
        return f"t{next(self.numbers)}"

    def table(self, with_queries=True):
        name, alias = (
            self.choose.one_of([*TABLES, "sub_a", "sub_b", *(self.ctes if with_queries else [])]),
            self.alias(),
        )
        return f"{name} {alias}", [f"{alias}.{column}" for column in (COLUMNS if name in TABLES else ("c0", "c1"))]

    def derived(self, outer, depth):
        alias = self.alias()
        return f"({self.query(outer, depth - 1)}) {alias}", [f"{alias}.c0", f"{alias}.c1"]

    def source(self, outer, depth):
        def relation():
            return self.derived(outer, depth) if depth > 0 and self.choose.one_in(2) else self.table()

        left, own = relation()
        kind = self.choose.below(6)
        if kind == 4:
            right, more = relation()
            on = f"{self.choose.one_of(own)} = {self.choose.one_of(more)}"
            if self.choose.one_in(2):
                on += f" AND {self.predicate(own + more, outer, 0)}"
            return f"{left} {self.choose.one_of(JOINS)} {right} ON {on}", own + more
        if kind == 5 and depth > 0:
            right, more = self.derived(own + outer, depth)
            return f"{left} {self.choose.one_of(JOINS[:2])} LATERAL {right} ON TRUE", own + more
        return left, own

    def query(self, outer, depth):
        if self.choose.one_in(8):
            return f"({self.select(outer, depth)}) {self.choose.one_of(SET_OPERATIONS)} ({self.select(outer, 0)})"
        return self.select(outer, depth)

    def select(self, outer, depth):
        source, own = self.source(outer, depth)
        rows, key = f"FROM {source} WHERE {self.predicate(own, outer, depth)}", self.choose.one_of(own)

        def plain(distinct=""):
            return f"SELECT {distinct}{self.value(own, outer, depth)} AS c0, {self.value(own, outer, 0)} AS c1 {rows}"

        def grouped(keys, second=key):
            return f"SELECT {self.aggregate(own, outer)} AS c0, {second} AS c1 {rows}{keys}{self.having()}"

        def two_keys():
            other = self.choose.one_of(own)
            first = self.choose.one_of((other, f"sum(count(*)) OVER (ORDER BY {key} NULLS LAST)"))
            return f"SELECT {first} AS c0, {key} AS c1 {rows} GROUP BY {key}, {other}"

        def window():
            function = self.choose.one_of(("rank()", f"sum({key})", "count(*)"))
            partition = self.choose.one_of(("", f"PARTITION BY {self.column(own, outer)} "))
            return f"SELECT {function} OVER ({partition}{self.order(own)}) AS c0, {key} AS c1 {rows}"

        return self.choose.call_one_of(
            plain,
            plain,
            lambda: plain("DISTINCT "),
            lambda: f"{plain()} {self.order(['c0', 'c1'])} LIMIT {self.choose.one_of((1, 2, 0))}{self.offset()}",
            lambda: grouped("", f"max({key})"),
            lambda: grouped(f" GROUP BY {key}"),
            lambda: grouped(f" GROUP BY {key}, {self.choose.one_of(own)}"),
            two_keys,
            lambda: grouped(f" GROUP BY ROLLUP({key})", self.choose.one_of((key, f"grouping({key})"))),
            window,
        )


def new_oracle():
    rng, oracle = random.Random(48), duckdb.connect()
    for name, count in TABLES.items():
        rows = [(n, rng.choice([None, 0, 1, 1, 2, 3]), rng.choice([None, 0, 1, 2, 3, 5])) for n in range(count)]
        oracle.execute(f"CREATE TABLE {name} (id INT, k INT, v INT)")
        for row in rows:
            oracle.execute(f"INSERT INTO {name} VALUES (?, ?, ?)", row)
    return oracle


def load(db):
    oracle = new_oracle()
    for name in TABLES:
        db.create(name, dict.fromkeys(COLUMNS, "INT"), oracle.execute(f"FROM {name}").fetchall())
    return oracle


def compare(db, oracle, sql):
    """None if DuckDB refuses the query, and otherwise the difference, which is empty if there is none."""
    numbered = enumerate if sql.endswith(ORDERED) else iter
    try:
        expected = collections.Counter(numbered(oracle.execute(sql).fetchall()))
    except duckdb.Error:
        return None
    found = db.query(sql)
    if isinstance(found, str):
        return found
    found = collections.Counter(numbered(map(tuple, found)))
    if found != expected:
        # DuckDB's optimizer can lose the LIMIT of a left join.
        oracle.execute("PRAGMA disable_optimizer")
        with contextlib.suppress(duckdb.Error):
            expected = collections.Counter(numbered(oracle.execute(sql).fetchall()))
        oracle.execute("PRAGMA enable_optimizer")
    return "" if found == expected else f"only Gamay: {dict(found - expected)}, only DuckDB: {dict(expected - found)}"


def run(db, seeds, seconds=float("inf"), differences_max=5, generator=Generator):
    def generate(choices):
        return generator(choices).statement()

    oracle, end, agreed, differences = load(db), time.monotonic() + seconds, 0, []
    for seed in seeds:
        if time.monotonic() > end or len(differences) == differences_max:
            break
        try:
            oracle.execute("SELECT 1")
        except duckdb.FatalException:
            # After an internal error DuckDB refuses everything, so all further queries would be skipped.
            oracle = new_oracle()
        choices = Choices(seed)
        difference = compare(db, oracle, generate(choices))
        agreed += difference == ""
        if difference:
            sql = shrink(generate, choices.made, functools.partial(compare, db, oracle))
            differences.append(f"seed {seed}: {sql}\n    {compare(db, oracle, sql):.400}")
            print(differences[-1], flush=True)
    return agreed, differences


def test_random_subqueries_agree_with_duckdb(args):
    with Database(shared_node(args.gamay)) as db:
        agreed, differences = run(db, range(70))
    assert not differences, "\n".join(differences)
    assert agreed > 45, f"DuckDB answered only {agreed} queries"


def main(generator, description):
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--gamay", required=True, type=os.path.abspath)
    parser.add_argument("--seed", type=int, default=1000)
    parser.add_argument("--seconds", type=float, default=1200)
    options = parser.parse_args()
    with Database(shared_node(options.gamay)) as database:
        count, found = run(database, itertools.count(options.seed), options.seconds, generator=generator)
    print(f"{count} agree, {len(found)} differ")
    sys.exit(1 if found else 0)


if __name__ == "__main__":
    main(Generator, __doc__)
