"""Tables and queries that every engine can run, and the check of Gamay's answers against DuckDB's."""

import contextlib
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from . import answers, engines
from .deployment import Deployment

Rows = list[list[Any]]
SEGMENTS, SEGMENT_ROWS_MIN, SEGMENT_ROWS_MAX = 6, 1000, 2_000_000


@dataclass(frozen=True)
class Table:
    name: str
    file: Path
    sort: tuple[str, ...]

    @property
    def rows(self) -> int:
        return int(pq.read_metadata(self.file).num_rows)


@dataclass(frozen=True)
class Query:
    name: str
    # The same query with different literals.
    statements: tuple[str, ...]
    joins: bool = False
    large_group_by: bool = False
    # The query ends with a LIMIT but has no ORDER BY, so any of its rows will do. Its first column is an integer `k`.
    any_rows: bool = False


@dataclass(frozen=True)
class Workload:
    # Identifies the data, so that a loaded copy can be reused.
    key: str
    tables: tuple[Table, ...]
    queries: tuple[Query, ...]
    # Makes this many more rows for the first table.
    later_rows: Callable[[int], pa.Table] | None = None


def distinct_statements(draw: Callable[[], str], count: int) -> tuple[str, ...]:
    """Up to `count` different statements; fewer if the literals have fewer values."""
    found: dict[str, None] = {}
    for _ in range(100 * count):
        found[draw()] = None
        if len(found) == count:
            break
    return tuple(found)


def load(deployment: Deployment, tables: Iterable[Table]) -> None:
    """Returns when all rows are visible."""
    for table in tables:
        rows = min(max(-(-table.rows // SEGMENTS), SEGMENT_ROWS_MIN), SEGMENT_ROWS_MAX)
        deployment.ingest(table.name, table.file, f"--sort={','.join(table.sort)}", f"--rows-per-segment={rows}")
        deployment.await_rows(table.name, table.rows)


def oracle(tables: Iterable[Table]) -> contextlib.closing[engines.Process]:
    """DuckDB on the Parquet files. A table that is listed several times has the rows of all its files."""
    files: dict[str, list[str]] = {}
    for table in tables:
        files.setdefault(table.name, []).append(str(table.file))
    return contextlib.closing(engines.peer("duckdb-files", {"tables": files, "threads": 2}))


def difference(query: Query, sql: str, expected: Rows, got: Rows, duckdb: engines.Process) -> str | None:
    """How an answer differs from DuckDB's, if it does."""
    if query.any_rows and got and len(got) == len(expected):
        keys = ", ".join(str(row[0]) for row in got)
        candidates = duckdb.ask(f"SELECT * FROM ({sql.rpartition(' LIMIT ')[0]}) AS unlimited WHERE k IN ({keys})")[1]
        for row in got:
            match = next((candidate for candidate in candidates if answers.same_value(candidate, row)), None)
            if match is None:
                return f"{row} is repeated, or is not a row of the full result"
            candidates.remove(match)
        return None
    found: str | None = answers.difference(expected, got, answers.is_ordered(sql))
    return found


def mismatches(deployment: Deployment, tables: Iterable[Table], queries: Iterable[Query]) -> Iterator[tuple[str, str]]:
    """Runs every statement on Gamay and DuckDB. Yields the query's name and what went wrong."""
    with oracle(tables) as duckdb, deployment.client() as gamay:
        for query in queries:
            for sql in query.statements:
                expected = duckdb.ask(sql)[1]
                try:
                    if wrong := difference(query, sql, expected, gamay.ask(sql)[1], duckdb):
                        yield query.name, f"wrong: {wrong}: {sql}"
                except engines.Failed as error:
                    yield query.name, f"failed: {error}: {sql}"
