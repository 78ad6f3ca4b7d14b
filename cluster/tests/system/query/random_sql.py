#!/usr/bin/env python3
"""Random SQL over the edge tables of cluster/tests/slt/data, with DuckDB as the judge.

  python -m system.query.random_sql --gamay target/release/gamay [--seed N] [--seconds N]      prints each difference with its seed

Queries keep to what both dialects mean alike: nulls first or last is said, a LIMIT orders by every column, divisions are of
DOUBLEs. What DuckDB refuses is skipped; what Gamay refuses by name is counted.
"""
import argparse
import datetime
import decimal
import glob
import math
import os
import random
import subprocess
import sys
import time

import duckdb
from harness import node

DATA = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "slt", "data")
NUMBER, REAL, TEXT, TRUTH, TIME = "number", "real", "text", "truth", "time"
# Columns whose sums and products stay far from any overflow.
TABLES = {
    "jl": {"id": NUMBER, "k": TEXT, "v": NUMBER},
    "jr": {"rid": NUMBER, "k": TEXT, "w": NUMBER},
    "nulls": {"k": TEXT, "v": NUMBER, "w": REAL, "n": NUMBER},
    "texts": {"id": NUMBER, "s": TEXT},
    "types": {"id": NUMBER, "b": TRUTH, "s": TEXT, "t": TIME},
    "one": {"id": NUMBER, "s": TEXT},
    "groups": {"id": NUMBER, "g": TEXT, "h": NUMBER, "v": NUMBER, "w": REAL},
}
# What Gamay may refuse by name.
REFUSED = ("not supported", "CAST", "nested more than")


class Generator:
    def __init__(self, seed):
        self.r = random.Random(seed)
        self.names = 0

    def name(self, prefix):
        self.names += 1
        return f"{prefix}{self.names}"

    def pick(self, *options):
        return self.r.choice(options)()

    # Expressions. `columns` is a list of (SQL, type).
    def column(self, columns, kind):
        found = [sql for sql, of in columns if of == kind]
        return self.r.choice(found) if found else None

    def literal(self, kind):
        if self.r.random() < 0.05:
            return f"CAST(NULL AS {dict(number='INT', real='DOUBLE', text='VARCHAR', truth='BOOLEAN', time='TIMESTAMP')[kind]})"
        return {
            NUMBER: lambda: str(self.r.choice([0, 1, 2, 3, 5, 10, 20, 100, 300, -1, -7])),
            REAL: lambda: f"CAST({self.r.choice(['0.5', '1.25', '-2.5', '100.0'])} AS DOUBLE)",
            TEXT: lambda: self.r.choice(["'a'", "'b'", "''", "'g07'", "'zz'", "'A'"]),
            TRUTH: lambda: self.r.choice(["true", "false"]),
            TIME: lambda: f"CAST('{self.r.choice(['1970-01-01', '2021-01-04', '2000-06-01 12:00:00'])}' AS TIMESTAMP)",
        }[kind]()

    def expr(self, columns, kind, depth=2):
        column = self.column(columns, kind)
        if depth == 0 or self.r.random() < 0.4:
            return column if column and self.r.random() < 0.85 else self.literal(kind)
        sub = lambda of=kind: self.expr(columns, of, depth - 1)
        common = [lambda: f"CASE WHEN {sub(TRUTH)} THEN {sub()} ELSE {sub()} END",
                  lambda: f"CASE WHEN {sub(TRUTH)} THEN {sub()} END",
                  lambda: f"COALESCE({sub()}, {sub()})", lambda: f"NULLIF({sub()}, {sub()})"]
        own = {
            NUMBER: [lambda: f"({sub()} {self.r.choice('+-')} {sub()})", lambda: f"({sub()} * {self.r.choice([2, 3, -1])})",
                     lambda: f"({sub()} % {self.r.choice([2, 3, 7])})", lambda: f"ABS({sub()})", lambda: f"LENGTH({sub(TEXT)})",
                     lambda: f"(-{sub()})"],
            REAL: [lambda: f"({sub()} {self.r.choice('+-*')} {sub()})", lambda: f"CAST({sub(NUMBER)} AS DOUBLE)",
                   lambda: f"({sub()} / NULLIF({sub()}, 0))"],
            TEXT: [lambda: f"LOWER({sub()})", lambda: f"SUBSTRING({sub()}, 1, {self.r.randint(1, 3)})",
                   lambda: f"({sub()} || {sub()})", lambda: f"CAST({sub(NUMBER)} AS VARCHAR)"],
            TRUTH: [lambda: self.predicate(columns, depth - 1)] * 4,
            TIME: [lambda: f"DATE_TRUNC('{self.r.choice(['day', 'month', 'hour'])}', {sub()})"],
        }[kind]
        return self.r.choice(own + common)()

    def predicate(self, columns, depth=2):
        kind = self.r.choice([of for _, of in columns])
        sub = lambda of=kind: self.expr(columns, of, max(0, depth - 1))
        options = [lambda: f"{sub()} {self.r.choice(['=', '<>', '<', '<=', '>', '>='])} {sub()}", lambda: f"{sub()} IS NULL",
                   lambda: f"{sub()} IS NOT NULL", lambda: f"{sub()} IS DISTINCT FROM {sub()}",
                   lambda: f"{sub()} BETWEEN {sub()} AND {sub()}"]
        if kind in (NUMBER, TEXT, REAL):
            listed = lambda: ", ".join(self.literal(kind) for _ in range(self.r.randint(1, 5)))
            column = self.column(columns, kind)
            options += [lambda: f"{column} {self.r.choice(['IN', 'IN', 'NOT IN'])} ({listed()})"] * 2
        if kind == TEXT:
            options.append(lambda: f"{sub()} LIKE '{self.r.choice(['a%', '%a%', '_', '%1', 'g0_'])}'")
        if kind == TRUTH:
            options.append(sub)
        if depth > 0:
            both = lambda: f"({self.predicate(columns, depth - 1)} {self.r.choice(['AND', 'OR'])} {self.predicate(columns, depth - 1)})"
            options += [both, both, lambda: f"(NOT {self.predicate(columns, depth - 1)})"]
        return "(" + self.r.choice(options)() + ")"

    # Relations: (SQL in FROM, columns)
    def table(self, small=False):
        names = [n for n in TABLES if not (small and n == "groups")]
        name, alias = self.r.choice(names), self.name("t")
        return f"{name} {alias}", [(f"{alias}.{c}", of) for c, of in TABLES[name].items()]

    def relation(self, depth, small=False):
        if depth > 0 and self.r.random() < 0.25:
            alias = self.name("d")
            sql, kinds = self.select(depth - 1, small=True)
            return f"({sql}) {alias}", [(f"{alias}.c{n}", of) for n, of in enumerate(kinds)]
        return self.table(small)

    def source(self, depth, small=False):
        sql, columns = self.relation(depth, small)
        for _ in range(self.r.choice([0, 0, 1, 1, 2])):
            other, more = self.relation(depth - 1, small=True)
            keys = [(a, b) for a, of in columns for b, with_ in more if of == with_ and of in (NUMBER, TEXT)]
            kind = self.r.choice(["JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN"])
            if not keys:
                continue
            a, b = self.r.choice(keys)
            on = f"{a} {self.r.choice(['='] * 7 + ['IS NOT DISTINCT FROM'])} {b}"
            if self.r.random() < 0.3:
                on += f" AND {self.predicate(columns + more, 0)}"
            if self.r.random() < 0.1:
                # One name for both sides' column; the tables' own names stay.
                a, b = (column.split(".")[1] for column in (a, b))
                named = [c for c, _ in columns if c.endswith("." + a)]
                if a == b and len(named) == 1 and " USING " not in sql:
                    sql, columns = f"{sql} {kind} {other} USING ({a})", columns + more
                    continue
            sql, columns = f"{sql} {kind} {other} ON {on}", columns + more
        return sql, columns

    def subquery(self, columns, depth):
        """A condition with a subquery, which may read the columns around it."""
        source, own = self.table(small=True)
        kind = self.r.choice([NUMBER, TEXT])
        inner, outer = self.column(own, kind), self.column(columns, kind)
        if not inner or not outer:
            return self.predicate(columns, 0)
        where = []
        if self.r.random() < 0.6:
            also = self.column(own, NUMBER), self.column(columns, NUMBER)
            if all(also):
                where.append(f"{also[0]} {self.r.choice(['=', '=', '=', '<', '<>'])} {also[1]}")
        if self.r.random() < 0.5:
            where.append(self.predicate(own, 0))
        where = " WHERE " + " AND ".join(where) if where else ""
        number, outer_number = self.column(own, NUMBER), self.column(columns, NUMBER) or "1"
        return self.r.choice([
            lambda: f"{outer} {self.r.choice(['', 'NOT '])}IN (SELECT {inner} FROM {source}{where})",
            lambda: f"{self.r.choice(['', 'NOT '])}EXISTS (SELECT 1 FROM {source}{where})",
            lambda: f"{outer_number} {self.r.choice(['<', '>', '='])} (SELECT {self.r.choice(['MAX', 'MIN', 'SUM', 'COUNT'])}({number}) FROM {source}{where})",
            lambda: f"{outer} {self.r.choice(['<', '>=', '=', '<>'])} {self.r.choice(['ANY', 'ALL'])} (SELECT {inner} FROM {source}{where})",
        ])()

    def aggregate(self, columns):
        """(SQL, type)"""
        number, real = self.expr(columns, NUMBER, 1), self.expr(columns, REAL, 1)
        kind = self.r.choice([NUMBER, TEXT, REAL])
        value = self.expr(columns, kind, 1)
        sql, of = self.r.choice([("COUNT(*)", NUMBER), (f"COUNT({value})", NUMBER), (f"COUNT(DISTINCT {value})", NUMBER), (f"SUM({number})", NUMBER),
                                 (f"SUM({real})", REAL), (f"AVG({number})", REAL), (f"MIN({value})", kind), (f"MAX({value})", kind), (f"MEDIAN({number})", REAL),
                                 (f"PERCENTILE_CONT(0.3) WITHIN GROUP (ORDER BY {number} DESC)", REAL)])
        if self.r.random() < 0.2:
            sql += f" FILTER (WHERE {self.predicate(columns, 0)})"
        elif self.r.random() < 0.2:
            when = f"CASE WHEN {self.predicate(columns, 0)} THEN"
            return self.r.choice([f"SUM({when} {number} ELSE 0 END)", f"SUM({when} {number} END)", f"COUNT({when} 1 END)", f"COUNT(DISTINCT {when} {number} END)"]), NUMBER
        return sql, of

    def where(self, columns, depth):
        parts = [self.predicate(columns)] if self.r.random() < 0.6 else []
        if depth > 0 and self.r.random() < 0.3:
            parts.append(self.subquery(columns, depth))
        joined = self.r.choice([" AND ", " OR "]).join(parts)
        return f" WHERE {joined}" if parts else ""

    def select(self, depth, small=False):
        """(SQL with columns c0, c1 ..., their types)"""
        source, columns = self.source(depth, small)
        where = self.where(columns, depth)
        if self.r.random() < 0.4:
            keys = [(self.expr(columns, of, 1), of) for of in self.r.choices([NUMBER, TEXT, TRUTH], k=self.r.randint(0, 2))]
            keys = list({sql: (sql, of) for sql, of in keys if "." in sql}.values())
            values = [self.aggregate(columns) for _ in range(self.r.randint(1, 3))]
            group = ", ".join(sql for sql, _ in keys)
            group = " GROUP BY " + (f"{self.r.choice(['ROLLUP', 'CUBE'])}({group})" if self.r.random() < 0.1 else group) if keys else ""
            having = ""
            if keys and self.r.random() < 0.3:
                number = next((sql for sql, of in values if of == NUMBER), "COUNT(*)")
                having = f" HAVING {number} {self.r.choice(['>', '<='])} {self.r.randint(0, 20)}"
            selected, tail = keys + values, group + having
        else:
            selected = [(self.expr(columns, of), of) for of in self.r.choices([NUMBER, REAL, TEXT, TRUTH, TIME], [4, 2, 4, 2, 1], k=self.r.randint(1, 4))]
            if self.r.random() < 0.15:
                selected.append(self.window(columns))
            tail = ""
        distinct = "DISTINCT " if self.r.random() < 0.12 else ""
        items = ", ".join(f"{sql} AS c{n}" for n, (sql, _) in enumerate(selected))
        return f"SELECT {distinct}{items} FROM {source}{where}{tail}", [of for _, of in selected]

    def window(self, columns):
        order = ", ".join(f"{sql} NULLS FIRST" for sql, _ in columns)
        part = f"PARTITION BY {self.r.choice(columns)[0]} " if self.r.random() < 0.5 else ""
        number = self.column(columns, NUMBER) or "1"
        frame = self.r.choice(["", " ROWS BETWEEN 1 PRECEDING AND 1 FOLLOWING", " ROWS BETWEEN UNBOUNDED PRECEDING AND CURRENT ROW"])
        return self.r.choice([
            (f"RANK() OVER ({part}ORDER BY {order})", NUMBER),
            (f"SUM({number}) OVER ({part}ORDER BY {order}{frame})", NUMBER),
            (f"COUNT({number}) OVER ({part})", NUMBER),
            (f"LAG({number}) OVER ({part}ORDER BY {order})", NUMBER),
        ])

    def query(self):
        sql, kinds = self.select(2)
        if self.r.random() < 0.12:
            # The same types again, so that the sides fit.
            for _ in range(20):
                other, others = self.select(1)
                if others == kinds:
                    operator = self.r.choice(["UNION", "UNION ALL", "EXCEPT", "INTERSECT"])
                    sql = f"SELECT * FROM ({sql}) a {operator} SELECT * FROM ({other}) b"
                    break
        if self.r.random() < 0.4:
            order = ", ".join(f"{n + 1} {self.r.choice(['ASC', 'DESC'])} NULLS {self.r.choice(['FIRST', 'LAST'])}" for n in range(len(kinds)))
            sql += f" ORDER BY {order}"
            if self.r.random() < 0.6:
                sql += f" LIMIT {self.r.choice([1, 3, 10])}"
                sql += f" OFFSET {self.r.randint(1, 4)}" if self.r.random() < 0.3 else ""
        return sql


def plain(value):
    """One form for both engines' values."""
    if isinstance(value, bool) or value is None:
        return value
    if isinstance(value, (int, float, decimal.Decimal)):
        return float(value) + 0.0
    if isinstance(value, datetime.datetime):
        return value.strftime("%Y-%m-%d %H:%M:%S.") + (f"{value.microsecond // 1000:03d}".rstrip("0") or "0")
    return value


def same(a, b):
    if isinstance(a, float) and isinstance(b, float):
        return (math.isnan(a) and math.isnan(b)) or math.isclose(a, b, rel_tol=1e-9, abs_tol=1e-9)
    return a == b


def agree(ours, theirs):
    key = lambda row: [(v is None, type(v).__name__, round(v, 6) if isinstance(v, float) and math.isfinite(v) else str(v)) for v in row]
    ours, theirs = sorted(([plain(v) for v in row] for row in ours), key=key), sorted(([plain(v) for v in row] for row in theirs), key=key)
    return len(ours) == len(theirs) and all(same(x, y) for a, b in zip(ours, theirs) for x, y in zip(a, b))


def run(gamay, seed, seconds=None, queries=None, say=print, options=""):
    """Asks both until time or count is up; returns (compared, refused, differences)."""
    judge = duckdb.connect()
    judge.execute("SET TimeZone='UTC'")
    compared, refused, differences = 0, 0, []
    with node.Node(gamay, "start") as served:
        for file in sorted(glob.glob(os.path.join(DATA, "*.parquet"))):
            table = os.path.basename(file).removesuffix(".parquet")
            judge.execute(f"CREATE TABLE {table} AS SELECT * FROM '{file}'")
            command = [gamay, "ingest", file, "--table", table, "--rows-per-segment", "1000", "--controller", served.controller]
            subprocess.run(command, check=True, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        end = time.time() + (seconds or 1e9)
        while time.time() < end and (queries is None or compared + refused < queries):
            sql = Generator(seed).query()
            seed += 1
            try:
                theirs = judge.execute(sql).fetchall()
            except duckdb.Error:
                continue
            if len(theirs) > 20_000:
                continue
            answer = served.query(sql, f"useMultistageEngine=true;timeoutMs=30000;{options}")
            if answer["exceptions"]:
                message = answer["exceptions"][0]["message"]
                if any(text in message for text in REFUSED):
                    refused += 1
                    continue
                differences.append((seed - 1, sql, message))
            elif agree(answer["resultTable"]["rows"], theirs):
                compared += 1
                continue
            else:
                differences.append((seed - 1, sql, f"{answer['resultTable']['rows'][:5]} is not {theirs[:5]}"))
            say(f"seed {seed - 1}: {sql}\n    {differences[-1][2][:600]}", flush=True)
    return compared, refused, differences


def test_random_queries_agree_with_duckdb(args):
    compared, refused, differences = run(args.gamay, seed=1, queries=400)
    assert not differences, f"{len(differences)} queries differ from DuckDB"
    assert compared > 300, f"only {compared} queries were compared, {refused} refused"


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("--gamay", required=True)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--seconds", type=float, default=60)
    options = parser.parse_args()
    compared, refused, differences = run(os.path.abspath(options.gamay), options.seed, options.seconds)
    print(f"{compared} agree, {refused} refused, {len(differences)} differ")
    sys.exit(1 if differences else 0)
