"""A seeded generator of analytical queries over the tables of `generated_data`.

Each shape is a function that writes one query. One random generator chooses its columns and operators, and another its
literals, so the same query can be written again with new literals. Results are small, and are ordered only by values
that are exact in every engine.
"""

import datetime
import random
import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from .generated_data import SAMPLE_ROWS, Column, Schema, schemas
from .workload import Query, Table, Workload, distinct_statements

KEYS = "int long short text timestamp boolean decimal"
EXACT = "int long decimal"
NUMBERS = "int long decimal double"


def literal(value: Any) -> str:
    if isinstance(value, datetime.datetime):
        return f"TIMESTAMP '{value.isoformat(' ', 'milliseconds')}'"
    if isinstance(value, float):
        return f"{value:.3f}"
    return f"'{value}'" if isinstance(value, str) else str(value)


def order(*keys: str) -> str:
    """Engines differ in where nulls go by default."""
    return "ORDER BY " + ", ".join(f"{key} NULLS LAST" for key in keys)


@dataclass
class Writer:
    """Writes the parts of a query on one table."""

    table: Schema
    shape: random.Random
    literals: random.Random
    dimensions: tuple[Schema, ...] = ()
    prefix: str = ""

    def alias(self, table: Schema, alias: str) -> Writer:
        return Writer(table, self.shape, self.literals, prefix=f"{alias}.")

    def columns(self, kinds: str, sizes: str = "") -> list[Column]:
        """In random order."""
        found = [c for c in self.table.columns if c.kind in kinds.split() and (not sizes or c.size in sizes.split())]
        return self.shape.sample(found, len(found))

    def names(self, kinds: str, sizes: str = "") -> list[str]:
        return [self.prefix + column.name for column in self.columns(kinds, sizes)]

    def name(self, kinds: str, sizes: str = "") -> str:
        return self.names(kinds, sizes)[0]

    def number(self, low: int, high: int) -> int:
        return self.literals.randint(low, high)

    def quantile(self, column: Column, share: float) -> str:
        """A literal with about this share of the column's values below it."""
        return literal(column.sample[int(min(max(share + self.literals.uniform(-0.02, 0.02), 0), 0.999) * SAMPLE_ROWS)])

    def values(self, column: Column, count: int) -> str:
        return ", ".join(map(literal, self.literals.sample(column.sample, count)))

    def limit(self) -> str:
        return f"LIMIT {self.number(10, 100)}"

    def range(self, share: float) -> str:
        column = self.columns(f"{NUMBERS} timestamp", "some many large huge")[0]
        name, low = self.prefix + column.name, self.shape.uniform(0, 1 - share)
        if self.shape.random() < 0.5:
            return f"{name} >= {self.quantile(column, 1 - share)}"
        return f"{name} BETWEEN {self.quantile(column, low)} AND {self.quantile(column, low + share)}"

    def predicate(self) -> str:
        column = self.columns("int short", "few some")[0]
        name, nullable = self.prefix + column.name, [self.prefix + c.name for c in self.table.columns if c.nulls]
        choices = [
            self.range(self.shape.choice((0.05, 0.3, 0.7))),
            f"{name} IN ({self.values(column, self.shape.randint(2, 8))})",
            f"{name} <> {self.values(column, 1)}",
            f"({name} = {self.values(column, 1)} OR {self.range(0.2)})",
            f"{self.name('decimal double')} > {self.name('int', 'few some')} * {self.number(5, 20)}",
            *(f"{self.shape.choice(('', 'NOT '))}{flag}" for flag in self.names("boolean")[:1]),
            *([f"{self.shape.choice(nullable)} IS NOT NULL"] if nullable else []),
        ]
        return self.shape.choice(choices)

    def where(self) -> str:
        """No filter, or one that keeps many rows."""
        return self.shape.choice(("", f"WHERE {self.range(0.8)}", f"WHERE {self.range(0.4)}"))

    def selective(self) -> str:
        others = [self.predicate() for _ in range(self.shape.randint(0, 2))]
        return " AND ".join([self.range(self.shape.choice((0.1, 0.5))), *others])

    def aggregate(self) -> str:
        number = self.name(NUMBERS)
        choices = [
            f"sum({number})",
            f"avg({number})",
            f"{self.shape.choice(('min', 'max'))}({self.name(f'{NUMBERS} timestamp')})",
            f"count({self.name(KEYS)})",
            f"sum({self.name('double')} * {self.name('double')} + {self.number(1, 99)})",
            f"sum(CASE WHEN {self.predicate()} THEN {number} ELSE 0 END)",
        ]
        return self.shape.choice(choices)

    def aggregates(self) -> str:
        return ", ".join(f"{self.aggregate()} AS a{at}" for at in range(self.shape.randint(1, 3)))

    def top_groups(self, keys: list[str], aggregates: str, source: str, rank: str = "count(*)") -> str:
        named = ", ".join(f"{key} AS k{at}" for at, key in enumerate(keys))
        return (
            f"SELECT {named}, {rank} AS n, {aggregates} FROM {source} GROUP BY {', '.join(keys)} "
            f"{order('n DESC', *(f'k{at}' for at in range(len(keys))))} {self.limit()}"
        )

    def grouped(self, keys: list[str], aggregates: str = "") -> str:
        rank = self.shape.choice(("count(*)", f"sum({self.name(EXACT)})"))
        return self.top_groups(keys, aggregates or self.aggregates(), f"facts {self.where()}", rank)


SHAPES: dict[str, tuple[Callable[[Writer], str], dict[str, bool]]] = {}


def shape(**traits: bool) -> Callable[[Callable[[Writer], str]], None]:
    """Registers a shape under its function's name. The traits are fields of `Query`."""

    def register(write: Callable[[Writer], str]) -> None:
        SHAPES[write.__name__.replace("_", "-")] = write, traits

    return register


@shape()
def filter_mixed(w: Writer) -> str:
    return f"SELECT count(*), {w.aggregates()} FROM facts WHERE {w.selective()}"


@shape()
def filter_like(w: Writer) -> str:
    column = w.columns("text")[0]
    words = w.literals.choice(column.sample).replace("/", " ").split()
    pattern = w.shape.choice(("%{1}%", "{0}%", "%{1}%{3}%", "%/{2}/%")).format(*words)
    return f"SELECT count(*), {w.aggregates()} FROM facts WHERE {column.name} LIKE '{pattern}'"


@shape()
def filter_like_column(w: Writer) -> str:
    return f"SELECT count(*) FROM facts WHERE {w.name('text short')} LIKE {w.name('pattern')} AND {w.range(0.8)}"


@shape()
def filter_concat(w: Writer) -> str:
    first, second = [column for column in w.columns("short") if not column.nulls][:2]
    value = w.literals.choice(first.sample) + w.literals.choice(second.sample)
    return f"SELECT count(*) FROM facts WHERE concat({first.name}, {second.name}) = {literal(value)}"


@shape()
def filter_extract(w: Writer) -> str:
    part, last = w.shape.choice((("MONTH", 12), ("DAY", 28), ("HOUR", 23)))
    condition = f"extract({part} FROM {w.name('timestamp', 'huge')}) = {w.number(1, last)}"
    return f"SELECT count(*), {w.aggregates()} FROM facts WHERE {condition}"


@shape()
def decimal_arithmetic(w: Writer) -> str:
    price, rate = w.name("decimal"), w.name("rate")
    sums = [
        f"sum({price} * (1 - {rate}))",
        f"sum({price} * (1 - {rate}) * ({w.number(1, 3)} + {rate}))",
        f"sum({price} + {w.name('decimal')} * {w.name('int', 'few')})",
        f"sum({w.name('wide')})",
        f"avg({price})",
    ]
    return w.grouped([w.name(KEYS, "few")], ", ".join(w.shape.sample(sums, 3)))


@shape()
def many_aggregates(w: Writer) -> str:
    column, first = w.name("int double"), w.number(1, 50)
    forms = w.shape.choice((["sum({} + {})"], ["sum({} + {})", "max({} * 2 - {})", "avg(abs({} - {}))"]))
    terms = (w.shape.choice(forms).format(column, first + at) for at in range(w.shape.randint(24, 60)))
    return f"SELECT {', '.join(terms)} FROM facts {w.where()}"


@shape()
def group_few(w: Writer) -> str:
    return w.top_groups(w.names(KEYS, "few")[: w.shape.randint(1, 3)], w.aggregates(), f"facts WHERE {w.selective()}")


@shape()
def group_many(w: Writer) -> str:
    return w.grouped([w.name(KEYS, "many large"), *w.names(KEYS, "few")[: w.shape.randint(0, 1)]])


@shape(large_group_by=True)
def group_huge(w: Writer) -> str:
    return w.grouped([w.name(KEYS, "huge")])


@shape(large_group_by=True)
def group_nearly_unique(w: Writer) -> str:
    return w.grouped([w.name(KEYS, "huge"), w.name(KEYS, "large"), *w.names(KEYS, "some")[: w.shape.randint(1, 2)]])


@shape(large_group_by=True)
def group_arithmetic(w: Writer) -> str:
    key, small = w.name("int long", "large huge"), w.name("int", "few some")
    choices = [
        [key, f"{key} - {w.number(1, 9)}", f"{key} + {w.number(1, 9)}"],
        [f"({key} + {small}) % {w.number(90_000, 110_000)}"],
        [f"{key} - {key} % {w.number(5, 9)}", f"{small} * {w.number(2, 9)}"],
    ]
    return w.grouped(w.shape.choice(choices))


@shape(large_group_by=True)
def group_case(w: Writer) -> str:
    case = f"CASE WHEN {w.range(0.5)} THEN {w.name('text')} ELSE {w.shape.choice((literal(''), w.name('short')))} END"
    return w.grouped([case, w.name(KEYS, "few some")])


@shape()
def group_string_function(w: Writer) -> str:
    text = w.name("text short", "many large huge")
    choices = (f"substring({text}, {w.number(1, 2)}, 4)", f"length({text})", f"upper(left({text}, {w.number(4, 5)}))")
    return w.grouped([w.shape.choice(choices)])


@shape()
def group_time(w: Writer) -> str:
    bucket = f"date_trunc('{w.shape.choice(('hour', 'day', 'month'))}', {w.name('timestamp')})"
    return w.grouped([bucket, *w.names(KEYS, "few")[: w.shape.randint(0, 1)]])


@shape()
def group_having(w: Writer) -> str:
    groups = f"SELECT count(*) AS n, sum({w.name(EXACT)}) AS total FROM facts GROUP BY {w.name(KEYS, 'many large')}"
    return f"SELECT count(*), max(n), sum(total) FROM ({groups} HAVING count(*) > {w.number(20, 60)}) AS frequent"


@shape(large_group_by=True, any_rows=True)
def group_limit(w: Writer) -> str:
    key = w.name(KEYS, "some large")
    return f"SELECT item_id AS k, {key}, count(*) AS n FROM facts GROUP BY item_id, {key} {w.limit()}"


@shape()
def distinct_text(w: Writer) -> str:
    return f"SELECT count(DISTINCT {w.name('text', 'huge')}) FROM facts {w.where()}"


@shape()
def distinct_several(w: Writer) -> str:
    counts = ", ".join(f"count(DISTINCT {name})" for name in w.names(KEYS, "some many large huge")[:2])
    return f"SELECT {counts} FROM facts WHERE {w.selective()}"


@shape()
def distinct_grouped(w: Writer) -> str:
    return w.grouped([w.name(KEYS, "few some many")], f"count(DISTINCT {w.name(KEYS, 'large huge')})")


@shape()
def median_grouped(w: Writer) -> str:
    return w.grouped([w.name(KEYS, "many")], f"percentile_cont(0.5) WITHIN GROUP (ORDER BY {w.name('double', 'huge')})")


@shape()
def percentiles(w: Writer) -> str:
    column = w.name("int long double")
    terms = (f"percentile_cont(0.{w.number(low, low + 9)}) WITHIN GROUP (ORDER BY {column})" for low in (45, 90))
    return w.grouped([w.name(KEYS, "few")], ", ".join(terms))


@shape()
def top_rows(w: Writer) -> str:
    keys = [f"{name} {w.shape.choice(('ASC', 'DESC'))}" for name in w.names(f"{KEYS} double")[: w.shape.randint(1, 2)]]
    columns = ", ".join(w.names(KEYS)[:4])
    return f"SELECT id, {columns} FROM facts WHERE {w.selective()} {order(*keys, 'id')} {w.limit()}"


@shape()
def top_expression(w: Writer) -> str:
    score = f"{w.name('int decimal', 'large huge')} + {w.name('int', 'few some')} * {w.number(2, 99)}"
    columns = f"id, {score} AS score, {w.name('text')}"
    return f"SELECT {columns} FROM facts {w.where()} {order('score DESC', 'id')} {w.limit()}"


@shape()
def window_top(w: Writer) -> str:
    value = w.name(NUMBERS, "huge")
    position = f"row_number() OVER (PARTITION BY {w.name(KEYS, 'large')} {order(f'{value} DESC', 'id')})"
    ranked = f"SELECT id, {value} AS v, {position} AS place FROM facts {w.where()}"
    return f"SELECT count(*), sum(id), sum(v) FROM ({ranked}) AS ranked WHERE place <= {w.number(1, 5)}"


@shape()
def window_running(w: Writer) -> str:
    value, window = w.name("int decimal"), f"PARTITION BY {w.name(KEYS, 'some many large')} ORDER BY id"
    choices = (
        f"sum({value}) OVER ({window} ROWS BETWEEN {w.number(3, 9)} PRECEDING AND CURRENT ROW)",
        f"abs({value} - lag({value}) OVER ({window}))",
        f"rank() OVER (PARTITION BY {w.name(KEYS, 'few some')} {order(value)})",
    )
    values = f"SELECT {w.shape.choice(choices)} AS v FROM facts WHERE {w.range(0.3)}"
    return f"SELECT count(v), sum(v), max(v) FROM ({values}) AS windowed"


@shape(joins=True)
def join_star(w: Writer) -> str:
    f, i, z = w.alias(w.table, "f"), w.alias(w.dimensions[0], "i"), w.alias(w.dimensions[1], "z")
    source = f"facts f JOIN items i ON f.item_id = i.id JOIN zones z ON f.zone_id = z.id WHERE {i.range(0.3)}"
    return w.top_groups([i.name(KEYS, "few"), z.name(KEYS, "few")], f.aggregates(), f"{source} AND {f.predicate()}")


@shape(joins=True)
def join_outer(w: Writer) -> str:
    f, i = w.alias(w.table, "f"), w.alias(w.dimensions[0], "i")
    source = f"items i LEFT JOIN facts f ON f.item_id = i.id AND {f.range(0.3)}"
    return w.top_groups([i.name(KEYS)], f"count(f.id), sum({f.name(NUMBERS)} * {i.name('int', 'few')})", source)


@shape(joins=True)
def join_six_tables(w: Writer) -> str:
    f, i, p = w.alias(w.table, "f"), w.alias(w.dimensions[0], "i"), w.alias(w.dimensions[1], "p")
    source = (
        "facts f, items i, zones fz, zones iz, zones p, zones q "
        "WHERE f.item_id = i.id AND f.zone_id = fz.id AND i.zone_id = iz.id AND fz.parent_id = p.id "
        f"AND iz.parent_id = q.id AND p.id <= q.id AND {f.range(0.3)} AND {i.range(0.5)}"
    )
    return w.top_groups([p.name(KEYS, "few")], f"sum({f.name('double')} * {i.name('double')})", source)


@shape(joins=True)
def join_anti(w: Writer) -> str:
    f, i, j = w.alias(w.table, "f"), w.alias(w.dimensions[0], "i"), w.alias(w.dimensions[0], "j")
    value = i.columns("decimal double")[0].name
    source = (
        f"items i WHERE i.{value} > (SELECT avg(j.{value}) FROM items j WHERE {j.range(0.7)}) "
        f"AND NOT EXISTS (SELECT 1 FROM facts f WHERE f.item_id = i.id AND {f.range(0.5)})"
    )
    return w.top_groups([i.name(KEYS, "few")], f"sum(i.{value})", source)


def queries(tables: tuple[Schema, ...], seed: int, per_shape: int, statements: int) -> tuple[Query, ...]:
    def query(name: str, write: Callable[[Writer], str], traits: dict[str, bool]) -> Query:
        literals = random.Random(f"{seed} {name} literals")

        def draw() -> str:
            return " ".join(write(Writer(tables[0], random.Random(f"{seed} {name}"), literals, tables[1:])).split())

        return Query(name, distinct_statements(draw, statements), **traits)

    return tuple(query(f"{name}-{at + 1}", *SHAPES[name]) for name in SHAPES for at in range(per_shape))


def workload(
    scale: float, cache: Path, *, data_seed: int = 0, seed: int = 0, per_shape: int = 1, statements: int = 1
) -> Workload:
    """Generates the data unless the cache has it."""
    tables, folder = schemas(scale, data_seed), cache / f"generated-{scale:g}-{data_seed}"
    if not folder.exists():
        cache.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=cache) as scratch:
            Path(scratch, "data").mkdir()
            for table in tables:
                table.write(Path(scratch, "data", f"{table.name}.parquet"))
            Path(scratch, "data").rename(folder)
    files = tuple(Table(table.name, folder / f"{table.name}.parquet", ("id",)) for table in tables)
    later_rows = partial(tables[0].chunk, tables[0].rows)
    return Workload(folder.name, files, queries(tables, seed, per_shape, statements), later_rows)
