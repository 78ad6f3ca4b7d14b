"""Seeded tables whose columns vary in type, cardinality, distribution and share of nulls."""

import random
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

CHUNK_ROWS, SAMPLE_ROWS, FACT_ROWS = 500_000, 2000, 10_000_000
START_MS, DAY_MS, DAYS = 1_672_531_200_000, 86_400_000, 1000
SYLLABLES = "ba ce di fo gu ha je ki lo mu na pe qui ro su ta ve wi xo zu ré an el ist orn".split()
WORDS = [a + b for a in SYLLABLES for b in SYLLABLES]
DISTRIBUTIONS = ("uniform", "uniform", "skewed", "skewed", "runs", "rising")
NULL_SHARES = (0, 0, 0, 0.02, 0.3)


def scramble(codes: Any, salt: int) -> Any:
    """A hash of each code, below 2^31."""
    mixed = (codes.astype(np.uint64) + np.uint64(salt)) * np.uint64(0x9E3779B97F4A7C15)
    mixed = (mixed ^ (mixed >> np.uint64(31))) * np.uint64(0xBF58476D1CE4E5B9)
    return (mixed >> np.uint64(33)).astype(np.int64)


def decimals(unscaled: Any, precision: int, scale: int) -> pa.Array:
    return pa.array(unscaled).cast(pa.decimal128(38, 0)).view(pa.decimal128(precision, scale))


@dataclass(frozen=True)
class Column:
    name: str
    kind: str
    # The class of its cardinality, by which queries choose columns.
    size: str
    cardinality: int
    distribution: str
    nulls: float
    salt: int
    table_rows: int

    def codes(self, rng: Any, rows: Any) -> Any:
        """For each row number, which of the column's values the row has."""
        if self.distribution == "key":
            return rows
        if self.distribution == "runs":
            return scramble(rows // (4 + self.salt % 60), self.salt) % self.cardinality
        share = rng.random(len(rows))
        if self.distribution == "skewed":
            share **= 3 + self.salt % 4
        elif self.distribution == "rising":
            share = (0.99 * rows / self.table_rows + 0.01 * share) % 1
        return (share * self.cardinality).astype(np.int64)

    def values(self, codes: Any) -> pa.Array:
        """The magnitudes keep every sum and product of the generated queries within its type."""

        def words(offset: int) -> pa.Array:
            return pa.array(WORDS).take(scramble(codes, self.salt + offset * 7919_0000) % len(WORDS))

        def spread(span: int) -> Any:
            return codes * max(1, span // self.cardinality)

        match self.kind:
            case "key":
                return pa.array(codes)
            case "int":
                return pa.array((codes - self.salt % 2 * (self.cardinality // 10)).astype(np.int32))
            case "long":
                step = max(1, 10**10 // self.cardinality)
                return pa.array(codes * step + scramble(codes, self.salt) % step)
            case "double":
                return pa.array(spread(10**6) / 100 if self.salt % 2 else np.exp(9 * codes / self.cardinality))
            case "decimal":
                return decimals(spread(10**7), 15, 2)
            case "rate":
                return decimals(spread(5000), 6, 4)
            case "wide":
                # Beyond 64 bits.
                return pc.multiply(decimals(spread(10**15), 17, 6), decimals(np.full(len(codes), 100_003), 6, 0))
            case "timestamp":
                step = DAY_MS if self.cardinality <= DAYS else DAYS * DAY_MS // self.cardinality
                return pa.array(START_MS + codes * step, pa.timestamp("ms"))
            case "boolean":
                return pa.array(codes == 0)
            case "short":
                return pc.binary_join_element_wise(words(0), pa.array(codes).cast(pa.string()), "")
            case "text":
                path = pc.binary_join_element_wise(*map(words, range(1, 6 + self.salt % 6)), "/")
                return pc.binary_join_element_wise(words(0), path, pa.array(codes).cast(pa.string()), " ")
            case "pattern":
                return pc.binary_join_element_wise("%", pa.array(SYLLABLES).take(codes % len(SYLLABLES)), "%", "")
        raise ValueError(f"unknown kind of column: {self.kind}")

    def array(self, first_row: int, count: int) -> pa.Array:
        rng = np.random.default_rng([self.salt, first_row])
        values = self.values(self.codes(rng, np.arange(first_row, first_row + count)))
        return pc.if_else(rng.random(count) < self.nulls, None, values) if self.nulls else values

    @cached_property
    def sample(self) -> list[Any]:
        """Sorted values without nulls, as frequent as in the table. Literals are drawn from it."""
        rng = np.random.default_rng(self.salt)
        return sorted(self.values(self.codes(rng, rng.integers(self.table_rows, size=SAMPLE_ROWS))).to_pylist())


@dataclass(frozen=True)
class Schema:
    name: str
    rows: int
    columns: tuple[Column, ...]

    def chunk(self, first_row: int, count: int) -> pa.Table:
        return pa.table({column.name: column.array(first_row, count) for column in self.columns})

    def write(self, file: Path) -> None:
        with pq.ParquetWriter(file, self.chunk(0, 1).schema) as writer:
            for first_row in range(0, self.rows, CHUNK_ROWS):
                writer.write_table(self.chunk(first_row, min(CHUNK_ROWS, self.rows - first_row)))


def schemas(scale: float, seed: int) -> tuple[Schema, Schema, Schema]:
    """A fact table and two dimension tables. At scale 1 they have 10 million, 100,000 and 1,000 rows."""
    rng, facts = random.Random(seed), max(1000, round(FACT_ROWS * scale))
    items, zones = max(100, facts // 100), 1000

    def schema(name: str, rows: int, references: dict[str, int], kinds: dict[str, str]) -> Schema:
        def column(name: str, kind: str, size: str, cardinality: int) -> Column:
            distribution, nulls = rng.choice(DISTRIBUTIONS), rng.choice(NULL_SHARES)
            return Column(name, kind, size, cardinality, distribution, nulls, rng.getrandbits(31), rows)

        columns = [replace(column("id", "key", "unique", rows), distribution="key", nulls=0)]
        columns += [replace(column(key, "key", "reference", count), nulls=0) for key, count in references.items()]
        typical = {"few": 12, "some": 600, "many": facts / 1000, "large": facts / 100, "huge": facts / 5}
        for kind, sizes in kinds.items():
            for number, size in enumerate(sizes.split()):
                cardinality = 2 if kind == "boolean" else max(3, round(typical[size] * rng.uniform(0.6, 1.5)))
                made = column(f"{kind}_{size}_{number}", kind, size, cardinality)
                # Engines disagree on CONCAT of a null, so two short strings never have one.
                columns.append(replace(made, nulls=0) if kind == "short" and number < 2 else made)
        return Schema(name, rows, tuple(columns))

    fact_kinds = {
        "int": "few some many large huge",
        "long": "large huge",
        "double": "some huge huge",
        "decimal": "some huge",
        "rate": "few",
        "wide": "large",
        "timestamp": "some huge",
        "boolean": "few few",
        "short": "few some few large",
        "text": "many huge",
        "pattern": "few",
    }
    dimension_kinds = {"int": "few some", "decimal": "some", "double": "some", "short": "few some few"}
    return (
        # A third of the items have no facts, which gives anti-joins a result.
        schema("facts", facts, {"item_id": items * 2 // 3, "zone_id": zones}, fact_kinds),
        schema("items", items, {"zone_id": zones}, dimension_kinds),
        schema("zones", zones, {"parent_id": zones // 20}, dimension_kinds),
    )
