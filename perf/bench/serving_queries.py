"""The statements of the serving benchmark. `{t}` stands for the table, and every call draws new literals."""

import datetime
import random
from collections.abc import Callable

from .serving_data import COUNTRIES, DAY_MS, DAYS, KINDS, SHOPS, START_MS

LOOKUP_SHARE = 0.7
# Pinot's functions, for DuckDB.
MACROS = (
    "CREATE TEMP MACRO fromDateTime(text, pattern) AS epoch_ms(CAST(text AS TIMESTAMP))",
    "CREATE TEMP MACRO toEpochDays(ms) AS ms // 86400000",
    "CREATE TEMP MACRO toEpochHoursBucket(ms, hours) AS ms // 3600000 // hours",
)


class Draw(random.Random):
    """Literals."""

    def __init__(self, seed: int, users: int) -> None:
        super().__init__(seed)
        self.users = users

    def user(self) -> int:
        return self.randrange(self.users)

    def cents(self) -> int:
        return self.randrange(10_000)

    def kind(self) -> str:
        return f"'{self.choice(KINDS)}'"

    def ms(self) -> int:
        return START_MS + self.randrange(DAYS * DAY_MS // 2)

    def time(self) -> str:
        return f"'{datetime.datetime.fromtimestamp(self.ms() // 1000, datetime.UTC):%Y-%m-%d %H:%M:%S}'"


Part = Callable[[Draw], str]
# A statement around a condition and an aggregate.
Shape = Callable[[Draw, str, str], str]

CONDITIONS: dict[str, Part] = {
    "range": lambda d: f"ts BETWEEN {d.ms()} AND {d.ms() + DAYS * DAY_MS // 2}",
    "date-function": lambda d: f"ts >= fromDateTime({d.time()}, 'yyyy-MM-dd HH:mm:ss')",
    "like": lambda d: f"sku LIKE '%{d.randrange(1000)}%'",
    "regexp": lambda d: f"regexp_like(sku, '{d.randrange(100)}[0-{d.randrange(10)}]$')",
    "upper": lambda d: f"upper(sku) <> 'A-{d.randrange(100_000)}'",
    "substring": lambda d: f"length(sku) + {d.randrange(1000)} > {d.randrange(1000)}",
    "arithmetic": lambda d: f"cents * {d.randrange(1, 99)} + {d.cents()} > {d.cents() * 40}",
    "in-list": lambda d: f"kind IN ({', '.join(d.kind() for _ in range(d.randrange(2, 5)))})",
    "or": lambda d: f"(kind = {d.kind()} OR cents > {d.cents()})",
}
AGGREGATES: dict[str, Part] = {
    "filter": lambda d: f"count(*) FILTER (WHERE ts >= {d.ms()})",
    "case": lambda d: f"sum(CASE WHEN kind = {d.kind()} THEN cents ELSE {d.cents()} END)",
    "scaled": lambda d: f"sum(cents * {d.randrange(1, 999)}) + {d.cents()}",
    "distinct": lambda d: "count(DISTINCT sku)",
    "greatest": lambda d: f"max(greatest(cents, {d.cents()}))",
}
SHAPES: dict[str, Shape] = {
    "plain": lambda d, where, value: f"SELECT count(*), {value} FROM {{t}} WHERE {where}",
    "group-by": lambda d, where, value: f"SELECT kind, {value} FROM {{t}} WHERE {where} GROUP BY kind ORDER BY kind",
    "having": lambda d, where, value: (
        f"SELECT kind, {value} FROM {{t}} WHERE {where} GROUP BY kind HAVING sum(cents) > {d.cents() * 4} ORDER BY kind"
    ),
    "time-buckets": lambda d, where, value: (
        f"SELECT toEpochHoursBucket(ts, {d.randrange(24, 240)}) AS b, {value} FROM {{t}} WHERE {where} "
        "GROUP BY 1 ORDER BY 1"
    ),
    "offset": lambda d, where, _: (
        f"SELECT ts, kind, cents FROM {{t}} WHERE {where} ORDER BY ts DESC "
        f"LIMIT {d.randrange(5, 25)} OFFSET {d.randrange(30)}"
    ),
    "two-stages": lambda d, where, value: (
        f"SELECT avg(n) FROM (SELECT kind, {value} AS n FROM {{t}} WHERE {where} GROUP BY kind) x "
        f"WHERE n > {d.randrange(1000)} - 1000"
    ),
    "window": lambda d, where, _: (
        f"SELECT ts, sum(cents) OVER (ORDER BY ts) + {d.cents()} FROM {{t}} WHERE {where} ORDER BY ts LIMIT 10"
    ),
    "latest-per-key": lambda d, where, _: (
        "SELECT kind, ts FROM (SELECT kind, ts, row_number() OVER (PARTITION BY kind ORDER BY ts DESC) AS n "
        f"FROM {{t}} WHERE {where}) x WHERE n = 1 ORDER BY kind"
    ),
    "join": lambda d, where, value: (
        f"SELECT region, {value} FROM {{t}} e JOIN shops s ON e.shop = s.shop WHERE {where} "
        "GROUP BY region ORDER BY region"
    ),
    "two-joins": lambda d, where, value: (
        f"SELECT country, region, {value} FROM {{t}} e JOIN shops s ON e.shop = s.shop JOIN users u ON e.usr = u.usr "
        f"WHERE e.{where} AND country <> '{d.choice(COUNTRIES)}' GROUP BY country, region ORDER BY region"
    ),
}


def form(shape: str, conditions: tuple[str, ...] = (), aggregate: str | None = None) -> Part:
    def statement(d: Draw) -> str:
        where = " AND ".join([f"usr = {d.user()}", *(CONDITIONS[name](d) for name in conditions)])
        return SHAPES[shape](d, where, AGGREGATES[aggregate](d) if aggregate else "sum(cents)")

    return statement


def forms(seed: int, combinations: int) -> dict[str, Part]:
    """The lookup of one user: plain, with each feature alone, and with seeded combinations of features."""
    found = {name: form(name) for name in SHAPES}
    found |= {name: form("plain", (name,)) for name in CONDITIONS}
    found |= {name: form("plain", (), name) for name in AGGREGATES}
    choose = random.Random(seed)
    for _ in range(combinations):
        shape, aggregate = choose.choice(list(SHAPES)), choose.choice(list(AGGREGATES))
        conditions = tuple(choose.sample(list(CONDITIONS), choose.randrange(1, 3)))
        found["+".join([shape, *conditions, aggregate])] = form(shape, conditions, aggregate)
    return found


def mix(d: Draw) -> str:
    """Mostly lookups of one user, else a group-by for one shop."""
    if d.random() < LOOKUP_SHARE:
        return form("plain")(d)
    return f"SELECT kind, count(*), sum(cents) FROM {{t}} WHERE shop = {d.randrange(SHOPS)} GROUP BY kind ORDER BY kind"
