"""Random arithmetic on dates and intervals, through aliases, functions and stored columns, compared with DuckDB.

  python -m system.query.random_dates --gamay BINARY [--seed N] [--seconds N]

Any error of Gamay's is a difference, and each difference is shrunk. The session's zone must not change a date.
"""

import argparse
import itertools
import os
import random
import sys
import time

import duckdb

from system.query.shrinking import Choices, shrink
from system.query.sql_tables import Database
from system.streams.stream_tables import shared_node

DAYS = ["2024-03-09", "2024-01-31", "2024-02-29", "2023-12-31", "2024-03-11", "2024-11-03", "1969-12-31", "2024-01-01"]
INTERVALS = [
    "INTERVAL '1' DAY",
    "INTERVAL '1 month'",
    "INTERVAL '36 hours'",
    "INTERVAL '1 year 2 days'",
    "CAST('90 min' AS INTERVAL)",
]
COLUMNS = {"date": ["d", "e"], "number": ["n", "id"], "interval": [], "time": ["t"]}


class Generator:
    def __init__(self, choices):
        self.choose, self.numbers = choices, itertools.count()
        self.zone = self.choose.one_of(["UTC", "UTC", "America/New_York", "Asia/Tokyo"])
        # A stored timestamp is another wall clock in another zone.
        self.kinds = ["date", "number", "interval", "time"][: 4 if self.zone == "UTC" else 2]

    def value(self, kind, columns, depth):
        def of(other=kind):
            return self.value(other, columns, depth - 1)

        literals = {
            "date": [f"DATE '{day}'" for day in DAYS],
            "number": ["1", "0", "30", "3 * 7"],
            "interval": INTERVALS,
        }
        literals["time"] = ["TIMESTAMP '2024-01-31 10:30:00'"]
        options = [lambda: self.choose.one_of(columns[kind] or literals[kind])] * 2 + [
            lambda: self.choose.one_of(literals[kind])
        ]
        if depth <= 0:
            return f"({self.choose.call_one_of(*options)})"
        sign = self.choose.one_of("+-")
        options += [
            lambda: f"coalesce({of()}, {of()})",
            lambda: f"CASE WHEN {self.test(columns, depth - 1)} THEN {of()} ELSE {of()} END",
        ]
        options += {
            "date": [
                lambda: f"{of()} {sign} CAST({of('number')} AS INT)",
                lambda: f"CAST({of('number')} AS INT) + {of()}",
                lambda: f"CAST({of(self.kinds[-1] if self.zone == 'UTC' else kind)} AS DATE)",
                lambda: f"CAST({of()} {sign} INTERVAL '1 month' AS DATE)",
                lambda: f"CAST(date_trunc('{self.choose.one_of(('month', 'week', 'year'))}', {of()}) AS DATE)",
                lambda: f"greatest(coalesce({of()}, DATE '2024-01-01'), DATE '2024-02-01')",
                lambda: f"nullif({of()}, {of()})",
                lambda: f"SELECT {self.choose.one_of(('min(d)', 'max(e)'))} FROM days",
            ],
            "number": [
                lambda: f"({of('date')} - {of('date')}) % 400",
                lambda: f"{self.choose.one_of(('month', 'day', 'quarter'))}({of('date')})",
                lambda: f"extract(DAY FROM {of('date')})",
            ],
            "interval": [
                lambda: f"{of()} {sign} {of()}",
                lambda: f"{of()} * CAST({of('number')} % 5 AS INT)",
                lambda: f"-{of()}",
            ],
            "time": [
                lambda: f"{of(self.choose.one_of(('time', 'date')))} {sign} {of('interval')}",
                lambda: f"{of('interval')} + {of()}",
            ],
        }[kind] * 2
        return f"({self.choose.call_one_of(*options)})"

    def test(self, columns, depth):
        # DuckDB orders intervals of mixed signs in its own way.
        kind = self.choose.one_of([kind for kind in self.kinds if kind != "interval"])
        a, b, c = (self.value(kind, columns, depth) for _ in range(3))
        return self.choose.one_of((f"{a} < {b}", f"{a} = {b}", f"{a} BETWEEN {b} AND {c}", f"{a} IN ({b}, {c})"))

    def relation(self, depth):
        """A FROM item, and its columns by kind."""
        if depth == 0 or self.choose.one_in(4):
            return "days", COLUMNS
        (source, columns), number = self.relation(depth - 1), next(self.numbers)
        names = {kind: [f"{kind}{number}"] for kind in self.kinds}

        def select(of_date="{}", of_others="{}", key="id"):
            values = {kind: self.value(kind, columns, 1) for kind in names}
            items = [
                f"{(of_date if kind == 'date' else of_others).format(values[kind])} AS {names[kind][0]}"
                for kind in names
            ]
            return f"SELECT {key} AS id, {', '.join(items)} FROM {source}"

        query = self.choose.call_one_of(
            select,
            lambda: f"{select()} UNION ALL {select(key='id + 100 * ' + str(2**number))}",
            lambda: select(self.choose.one_of(("lag({}) OVER (ORDER BY id)", "max({}) OVER (ORDER BY id)"))),
            lambda: select("min({})", "max({})") + " GROUP BY id",
            lambda: f"WITH w{number} AS ({select()}) SELECT * FROM w{number}",
        )
        return f"({query}) q{number}", names

    def statement(self):
        source, columns = self.relation(2)
        kind = self.choose.one_of([kind for kind in self.kinds if kind != "interval"])
        value = self.value(kind, columns, 2)
        value = value if kind == "number" else f"CAST({value} AS TIMESTAMP)"
        test = self.test(columns, 1)
        return f"SET timeZone = '{self.zone}'; SELECT id, {value} FROM {source} WHERE id < 2 OR {test} ORDER BY id"


def load(db):
    rng, oracle = random.Random(48), duckdb.connect()
    days, columns = [*DAYS, None], {"id": "INT", "d": "TIMESTAMP", "e": "TIMESTAMP", "t": "TIMESTAMP", "n": "INT"}
    rows = [
        (n, rng.choice(days), rng.choice(days), f"{rng.choice(DAYS)} 23:30:00", rng.choice([0, 2, -40, None]))
        for n in range(8)
    ]
    fields = [
        {"name": name, "dataType": kind} | ({"logicalType": "DATE"} if name in "de" else {})
        for name, kind in columns.items()
    ]
    db.create("days", columns, rows, schema={"dimensionFieldSpecs": fields})
    oracle.execute("CREATE TABLE days (id INT, d DATE, e DATE, t TIMESTAMP, n INT)")
    oracle.executemany("INSERT INTO days VALUES (?, ?, ?, ?, ?)", rows)
    return oracle


def compare(db, oracle, sql):
    """The difference, which is empty if there is none."""
    rows = oracle.execute(sql.split("; ", 1)[1]).fetchall()
    expected = [[id, value if isinstance(value, int | None) else f"{value}.0"] for id, value in rows]
    found = db.query(sql)
    return "" if found == expected else f"{found}, not {expected}"


def run(db, seeds, seconds=float("inf")):
    def generate(choices):
        return Generator(choices).statement()

    oracle, end, agreed, differences = load(db), time.monotonic() + seconds, 0, []
    for seed in itertools.takewhile(lambda _: time.monotonic() < end and len(differences) < 5, seeds):
        choices = Choices(seed)
        if compare(db, oracle, generate(choices)):
            sql = shrink(generate, choices.made, lambda sql: compare(db, oracle, sql))
            differences.append(f"seed {seed}: {sql}\n    {compare(db, oracle, sql):.600}")
            print(differences[-1], flush=True)
        else:
            agreed += 1
    return agreed, differences


def test_random_dates_agree_with_duckdb(args):
    with Database(shared_node(args.gamay)) as db:
        _, differences = run(db, range(200))
    assert not differences, "\n".join(differences)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--gamay", required=True, type=os.path.abspath)
    parser.add_argument("--seed", type=int, default=1000)
    parser.add_argument("--seconds", type=float, default=1200)
    options = parser.parse_args()
    with Database(shared_node(options.gamay)) as database:
        count, found = run(database, itertools.count(options.seed), options.seconds)
    print(f"{count} agree, {len(found)} differ")
    sys.exit(1 if found else 0)
