"""Random filters, groups and orders over tables with extreme values, compared with DuckDB.

  python -m system.query.random_scans --gamay BINARY [--seed N] [--seconds N]

A seed determines one table and its queries, so `--seed N --seconds 0` replays a difference. Any error of Gamay's is a
difference, and the first difference of each table is shrunk.
"""

import argparse
import functools
import itertools
import json
import math
import os
import random
import re
import sys
import time

import duckdb
from harness import eventually

from system.query.shrinking import Choices, shrink
from system.query.sql_tables import Database
from system.streams.stream_tables import shared_node

COLUMNS = {"id": "INT", "i": "INT", "j": "INT", "k": "LONG", "m": "LONG", "d": "DOUBLE", "s": "STRING", "t": "STRING"}
BITS = {"INT": 32, "LONG": 64}
SPAN_BITS = (3, 8, 16, 31, 32, 32, 63)
# The smallest numbers and the string "null" are also what is stored for a NULL.
LIMITS = {
    "INT": (-(2**31), -(2**31) + 1, -1, 0, 2**31 - 1),
    "LONG": (-(2**63), -(2**63) + 1, -1, 0, 2**53 + 1, 2**63 - 1),
    "DOUBLE": (-math.inf, -1.7e308, 0.0, 5e-324, 1.7e308, math.inf),
    "STRING": ("", " ", "null", "a", "a" * 300, "é", "\U0010ffff"),
}
QUERIES_PER_TABLE = 60


def draw_values(rng, kind, count, span_bits):
    """The distinct values of a column, in ascending order. Without `span_bits`, their span is random too."""
    if not span_bits and rng.random() < 0.2:
        return sorted(rng.sample(LIMITS[kind], rng.randint(2, 4)))
    limit, distinct = 2 ** (BITS.get(kind, 64) - 1), rng.choice((2, 3, 10, 10, 257, count // 4, count))
    span = 2 ** (span_bits or rng.choice(SPAN_BITS))
    span += rng.choice((-2, -1, 0, 1, -span // 16, span // 16, span // 5))
    span = min(distinct - 1 if not span_bits and rng.random() < 0.3 else span, 2 * limit - 1)
    first = min(rng.choice((0, 0, -10, -span // 2, -limit, limit)), limit - 1 - span)
    values = {first, first + span, *(first + span * n // distinct for n in range(distinct - 1))}
    if kind == "STRING":
        return sorted(f"v{value:x}" for value in values)
    divisor = rng.choice((1, 4, 100))
    return sorted({value / divisor for value in values} if kind == "DOUBLE" else values)


def draw_column(rng, kind, segments, span_bits):
    """The value of each row, and a description."""
    count = segments[-1].stop
    values, order = draw_values(rng, kind, count, span_bits), rng.choice(("random", "runs", "ascending"))
    length = rng.choice((2, 7, 100)) if order == "runs" else 1
    rows = [value for value in rng.choices(values, k=count // length + 1) for _ in range(length)][:count]
    if order == "ascending":
        rows.sort()
    segment = rng.choice(segments)
    nulls = {
        "none": [],
        "one": [rng.randrange(count)],
        "a few": rng.sample(range(count), count // 30),
        "some of a segment": segment[::3],
        "a whole segment": segment,
        "all": range(count),
    }
    (where,) = rng.choices(list(nulls), (12, 4, 3, 3, 1, 1))
    for row in nulls[where]:
        rows[row] = None
    return rows, f"{len(values)} values from {values[0]!r:.30} to {values[-1]!r:.30}, {order}, nulls: {where}"


class Table:
    def __init__(self, seed):
        rng = random.Random(seed)
        self.name, count = f"scan_{seed}", rng.choice((200, 400, 800, 2000, 5000))
        cuts = [0, *sorted(rng.sample(range(1, count), rng.randint(1, 3))), count]
        self.segments, self.realtime = list(itertools.starmap(range, itertools.pairwise(cuts))), rng.random() < 0.25
        raw = rng.sample(list(COLUMNS), rng.choice((0, 4, len(COLUMNS))))
        self.indexes = {
            "noDictionaryColumns": raw,
            "invertedIndexColumns": [name for name in COLUMNS if name not in raw and rng.random() < 0.25],
            "sortedColumn": rng.sample(list(COLUMNS), rng.choice((0, 0, 1))),
        }
        self.layout = [f"{'real-time' if self.realtime else 'offline'}, batches cut at {cuts}, {self.indexes}"]
        # Four group keys of 16 bits, or three of 21, take about 64 bits together.
        self.rows, span_bits = {"id": list(range(count))}, rng.choice((None, None, None, None, 16, 21))
        for name, kind in list(COLUMNS.items())[1:]:
            self.rows[name], description = draw_column(rng, kind, self.segments, span_bits)
            self.layout.append(f"{name} {kind}: {description}")
        self.values = {name: sorted(set(rows) - {None}) or LIMITS[COLUMNS[name]] for name, rows in self.rows.items()}
        self.summable = [name for name, kind in COLUMNS.items() if kind != "STRING" and self.can_sum(name)]

    def load(self, db, oracle):
        # JSON has no infinite numbers.
        names = {math.inf: "Infinity", -math.inf: "-Infinity"}
        records = [{name: names.get(rows[n], rows[n]) for name, rows in self.rows.items()} for n in self.rows["id"]]
        db.create(self.name, COLUMNS, realtime=self.realtime, config={"tableIndexConfig": self.indexes})
        for segment in self.segments:
            status, answer = db.load(self.name, records[segment.start : segment.stop], self.realtime)
            assert status == 200, answer
        rows = f"unnest(from_json(?, '{json.dumps([COLUMNS])}'), recursive := true)"
        oracle.execute(f"CREATE TABLE {self.name} AS SELECT {rows}", [json.dumps(records)])
        eventually(lambda: db.query(f"SELECT count(*) FROM {self.name}"), [[len(records)]])

    def can_sum(self, column):
        """Whether no order of additions overflows."""
        limit = sys.float_info.max if COLUMNS[column] == "DOUBLE" else 2**63
        return sum(abs(value) for value in self.rows[column] if value and math.isfinite(value)) < limit

    def tolerance(self, expression):
        """The rounding error of a sum depends on its largest operand, however small the result is."""
        rounded = re.match(r"(sum|avg|median)\((\w+)", expression)
        if not rounded:
            return 0
        largest = max(filter(math.isfinite, [0, *map(abs, self.values[rounded[2]])]))
        # The product underflows for subnormal numbers, as DuckDB's median of 5e-324 and 5e-324 does.
        return max(1e-8 * largest, math.ulp(0.0))


def to_sql(value, step=0):
    """A literal for the value or, with a step of 1 or -1, for its neighbor."""
    if isinstance(value, str):
        return f"'{value[:-1] if step < 0 else value + '0' * step}'"
    if isinstance(value, int):
        return str(value + step)
    value = math.nextafter(value, step * math.inf) if step else value
    return f"{value:.16e}" if math.isfinite(value) else f"CAST('{json.dumps(value)}' AS DOUBLE)"


class Generator:
    def __init__(self, table, choices):
        self.table, self.choose = table, choices

    def column(self, *kinds):
        return self.choose.one_of([name for name, kind in COLUMNS.items() if not kinds or kind in kinds])

    def several(self, draw, *counts):
        return [draw() for _ in range(self.choose.one_of(counts))]

    def literal(self, column):
        values = self.table.values[column]
        value = self.choose.one_of(self.choose.one_of((values[:3], values[-3:], values)))
        return to_sql(value, self.choose.one_of((0, 0, 0, 1, -1)))

    def alternatives(self, column):
        """Adjacent values, split between two levels of OR that merge if all rows of a segment pass the guard."""
        tests = [f"{column} = {to_sql(value)}" for value in self.table.values[column][: 4 + self.choose.below(3)]]
        inner = [tests.pop(self.choose.below(len(tests))) for _ in range(min(3, len(tests)))]
        guard = f"{column} <> {self.literal(column)}"
        return "(" + " OR ".join([f"({' OR '.join(inner)}) AND {guard}", *tests]) + ")"

    def predicate(self, depth, favorite=None):
        """Prefers one column, because the scan merges the conditions on a column."""
        column = favorite if favorite and not self.choose.one_in(4) else self.column()
        literal, negation = functools.partial(self.literal, column), self.choose.one_of(("", "", "NOT "))
        if depth > 0 and not self.choose.one_in(4):
            operands = self.several(lambda: self.predicate(depth - 1, column), 2, 2, 3)
            return f"{negation}({self.choose.one_of((' OR ', ' AND ')).join(operands)})"
        return self.choose.call_one_of(
            lambda: f"{column} = {literal()}",
            lambda: f"{column} {self.choose.one_of(('<', '<=', '>', '>=', '<>'))} {literal()}",
            lambda: f"{column} {negation}IN ({', '.join(self.several(literal, 2, 3, 9))})",
            lambda: self.alternatives(column),
            lambda: f"{column} {negation}BETWEEN {literal()} AND {literal()}",
            lambda: f"{column} IS {negation}NULL",
        )

    def key(self):
        if self.choose.one_in(4):
            return f"{self.column(*BITS)} {self.choose.one_of('//%')} {self.choose.one_of((2, 3, 1000, 2**16, 2**31))}"
        return self.column(*self.choose.one_of((BITS, ())))

    def aggregate(self):
        column, number, addend = self.column(), self.column(*BITS, "DOUBLE"), self.choose.one_of(self.table.summable)
        options = ["count(*)", f"count({column})", f"count(DISTINCT {column})", f"min({column})", f"max({column})"]
        options += [f"sum({addend})", f"sum({addend})", f"avg({addend})", f"median({number})"]
        call = self.choose.one_of(options)
        return f"{call} FILTER (WHERE {self.predicate(1)})" if self.choose.one_in(6) else call

    def statement(self):
        """The keys come first and identify a row."""
        if self.choose.one_in(6):
            keys, values, groups = ["id"], self.several(self.column, 1, 2, 3), ""
        else:
            keys = list(dict.fromkeys(self.several(self.key, 0, 0, 1, 1, 1, 2, 3, 4, 4)))
            values, groups = self.several(self.aggregate, 1, 1, 2, 4), f" GROUP BY {', '.join(keys)}" if keys else ""
        where = f" WHERE {self.predicate(self.choose.below(4))}" if self.choose.one_in(2) else ""
        sql = f"SELECT {', '.join(keys + values)} FROM {self.table.name}{where}{groups}"
        if not keys or not self.choose.one_in(3):
            return sql
        # Rounding may change the order of inexact values, and the keys break ties.
        exact = [value for value in values if not value.startswith(("sum(d", "avg", "median"))]
        order = ", ".join(
            f"{term} {self.choose.one_of(('ASC', 'DESC'))} NULLS {self.choose.one_of(('LAST', 'FIRST'))}"
            for term in exact[: self.choose.below(3)] + keys
        )
        return f"{sql} ORDER BY {order} LIMIT {self.choose.one_of((1, 10, 300))}"


def same(found, expected, tolerance):
    if isinstance(expected, float) and found is not None:
        return str(found) == str(expected) or math.isclose(found, expected, rel_tol=0, abs_tol=tolerance)
    return found == expected


def compare(db, oracle, table, sql):
    """The difference, which is empty if there is none."""
    expected, rows = oracle.execute(sql).fetchall(), db.query(sql)
    if isinstance(rows, str):
        return rows
    tolerances = [table.tolerance(column[0]) for column in oracle.description]
    found = [[float(value) if value in ("Infinity", "-Infinity", "NaN") else value for value in row] for row in rows]
    if len(found) != len(expected):
        return f"Gamay has {len(found)} rows, DuckDB {len(expected)}"
    if "ORDER BY" not in sql:
        for result in (found, expected):
            result.sort(key=lambda row: [(value is None, value) for value in row])
    for ours, theirs in zip(found, expected, strict=True):
        if tuple(ours) != theirs and not all(map(same, ours, theirs, tolerances, strict=True)):
            return f"Gamay: {ours}, DuckDB: {list(theirs)}"
    return ""


def run_table(node, seed):
    """How many queries agree, and the first difference."""
    table = Table(seed)

    def generate(choices):
        return Generator(table, choices).statement()

    with Database(node) as db, duckdb.connect(config={"integer_division": True, "threads": 1}) as oracle:
        table.load(db, oracle)
        differs = functools.partial(compare, db, oracle, table)
        for number in range(QUERIES_PER_TABLE):
            choices = Choices(f"{seed}/{number}")
            if difference := differs(sql := generate(choices)):
                shorter = shrink(generate, choices.made, differs, attempts=100)
                # Caches and background work can make a fault disappear.
                if again := differs(shorter):
                    sql, difference = shorter, again
                return number, "\n    ".join([f"seed {seed}: {sql}", f"{difference:.400}", *table.layout])
    return QUERIES_PER_TABLE, ""


def run(node, seeds, seconds=math.inf, differences_max=5):
    end, agreed, differences = time.monotonic() + seconds, 0, []
    for seed in seeds:
        count, difference = run_table(node, seed)
        agreed += count
        if difference:
            differences.append(difference)
            print(difference, flush=True)
        if time.monotonic() > end or len(differences) == differences_max:
            break
    return agreed, differences


def test_random_scans_agree_with_duckdb(args):
    _, differences = run(shared_node(args.gamay), range(2))
    assert not differences, "\n".join(differences)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--gamay", required=True, type=os.path.abspath)
    parser.add_argument("--seed", type=int, default=1000)
    parser.add_argument("--seconds", type=float, default=1200)
    options = parser.parse_args()
    count, found = run(shared_node(options.gamay), itertools.count(options.seed), options.seconds)
    print(f"{count} agree, {len(found)} differ")
    sys.exit(1 if found else 0)


if __name__ == "__main__":
    main()
