"""Throughput and latency on a table of many segments that a stream has cut, while that stream keeps adding rows.

The queries select the new rows too. The stream has one partition, so a correct answer is that of a prefix of it.
"""

import argparse
import contextlib
import itertools
import multiprocessing
import os
import random
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Executor, ProcessPoolExecutor, ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import duckdb
import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from . import answers, clients, deployment, engines, figures, serving_data, streaming, usage
from .deployment import Deployment
from .serving_data import DAY_MS, DAYS, KINDS, SHOPS, START_MS, Data
from .serving_queries import LOOKUP_SHARE
from .workload import Rows

TABLE = "events"
CLIENTS, SERVERS, REPLICATION = (1, 32), 3, 2
# DuckDB has the rows as they arrived, and again in the order that suits the lookups.
DUCKDB_ORDERS = {"DuckDB, in time order": "ts", "DuckDB, sorted by user": "usr, ts"}
# A cluster commits more slowly than the history is sent, and refuses rows once its backlog is large.
BACKLOG_ROWS = 100_000
COLUMNS = ("queries/s", "p50 ms", "p99 ms", "CPU µs", "client CPU µs", "rows/s in", "commits", "segments")
STATEMENTS = {
    "usr": "SELECT count(*), sum(cents) FROM events WHERE usr = {} AND ts >= {}",
    "shop": "SELECT kind, count(*), sum(cents) FROM events WHERE shop = {} AND ts >= {} GROUP BY kind ORDER BY kind",
}
Figures = dict[str, float]


class Query(NamedTuple):
    column: str
    key: int
    since: int

    @property
    def sql(self) -> str:
        return STATEMENTS[self.column].format(self.key, self.since)


def queries(seed: int, users: int) -> Iterator[Query]:
    """The time makes each statement new. It lies in the first day, so that it prunes few segments."""
    draw = random.Random(seed)
    while True:
        column, keys = ("usr", users) if draw.random() < LOOKUP_SHARE else ("shop", SHOPS)
        yield Query(column, draw.randrange(keys), START_MS + draw.randrange(DAY_MS))


class Model:
    """Checks answers, of which there are too many to ask DuckDB for each. DuckDB's own are checked too."""

    def __init__(self, events: pa.Table) -> None:
        self.ts, self.cents = events["ts"].to_numpy(), events["cents"].to_numpy()
        self.kinds = pc.index_in(events["kind"], pa.array(sorted(KINDS))).to_numpy()
        self.indexes = {}
        for column in STATEMENTS:
            keys = events[column].to_numpy().astype(np.int64)
            order = np.argsort(keys, kind="stable")
            self.indexes[column] = (keys[order], order)

    def check(self, query: Query, got: Rows, least: int, most: int) -> None:
        """The answer must be that of the first `least` to `most` rows."""
        keys, order = self.indexes[query.column]
        rows = order[slice(*keys.searchsorted([query.key, query.key + 1]))]
        rows = rows[rows.searchsorted(self.ts.searchsorted(query.since)) : rows.searchsorted(most)]
        rows = rows[: max(sum(row[-2] for row in got), rows.searchsorted(least))]
        expected: Rows
        if query.column == "usr":
            expected = [[len(rows), int(self.cents[rows].sum()) if len(rows) else None]]
        else:
            counts, sums = (np.bincount(self.kinds[rows], weights, len(KINDS)) for weights in (None, self.cents[rows]))
            groups = zip(sorted(KINDS), counts, sums, strict=True)
            expected = [[kind, int(count), int(total)] for kind, count, total in groups if count]
        if problem := answers.difference(expected, got, ordered=True):
            raise engines.Failed(f"INCORRECT {query.sql}: {problem}")


def later_events(history: pa.Table, count: int) -> pa.Table:
    later = history.take(np.random.default_rng(1).integers(0, len(history), count))
    for name, first in (("id", len(history)), ("ts", START_MS + DAYS * DAY_MS)):
        later = later.set_column(later.column_names.index(name), name, pa.array(first + np.arange(count)))
    return later


def summary(milliseconds: list[float], seconds: float, cpu_ms: float) -> Figures:
    return {
        "queries/s": len(milliseconds) / seconds,
        "p50 ms": figures.quantile(milliseconds, 0.5),
        "p99 ms": figures.quantile(milliseconds, 0.99),
        "CPU µs": cpu_ms * 1000 / len(milliseconds),
    }


def medians(run: Callable[[int], Figures], rounds: int) -> dict[int, Figures]:
    """By number of clients, after one run that warms up."""
    run(max(CLIENTS))
    found = [{count: run(count) for count in CLIENTS} for _ in range(rounds)]
    return {
        count: {name: statistics.median(one[count][name] for one in found) for name in found[0][count]}
        for count in CLIENTS
    }


@dataclass
class Gamay:
    args: argparse.Namespace
    node: Deployment
    model: Model
    queries: Iterator[Query]
    # The rows that have not been sent, and the process that sends them, so that it does not delay the clients.
    lines: Iterator[bytes]
    producer: Executor
    rows: int = 0

    def load(self, replication: int) -> None:
        commit_rows = max(self.args.rows // self.args.segments, 1)
        serving_data.create_stream(self.node, TABLE, commit_rows, replication=replication)
        while count := min(BACKLOG_ROWS, self.args.rows - self.rows):
            serving_data.send(self.node, TABLE, itertools.islice(self.lines, count))
            self.rows += count
            self.node.await_rows(TABLE, self.rows)

    def segments(self) -> int:
        with self.node.client() as client:
            return int(client.ask(f"SELECT segments FROM system.tables WHERE name = '{TABLE}'")[1][0][0])

    def run(self, connections: int) -> Figures:
        """Each connection sends its next query when it has the last answer, for as long as rows arrive."""
        lines, segments = list(itertools.islice(self.lines, rows_per_run(self.args))), self.segments()
        asked, sending = itertools.tee(itertools.takewhile(lambda _: not producing.done(), self.queries))
        with contextlib.closing(clients.Clients(self.node.broker, connections)) as client:
            client.exchange([client.encode("SELECT 1")] * connections)
            producing = self.producer.submit(streaming.produce, self.node, TABLE, iter(lines), self.args.rate)
            started, own, before = time.perf_counter(), time.process_time(), usage.cpu_ms(self.node.pids.values())
            bodies, milliseconds = client.timed(client.encode(query.sql) for query in sending)
            seconds, own = time.perf_counter() - started, time.process_time() - own
            cpu_ms = usage.cpu_ms(self.node.pids.values()) - before
        least, self.rows = self.rows, self.rows + producing.result()
        self.node.await_rows(TABLE, self.rows)
        rate = len(lines) / (time.perf_counter() - started)
        for query, body in zip(asked, bodies, strict=True):
            self.model.check(query, clients.rows(body), least, self.rows)
        ingestion = {"rows/s in": rate, "commits": self.segments() - segments, "segments": segments}
        return {**summary(milliseconds, seconds, cpu_ms), "client CPU µs": own * 1e6 / len(bodies), **ingestion}


def rows_per_run(args: argparse.Namespace) -> int:
    return max(int(args.rate * args.seconds), 1)


def measure_duckdb(args: argparse.Namespace, data: Data, model: Model, order: str) -> dict[int, Figures]:
    """In this process and without new rows. A client is a thread."""
    seeds = itertools.count(args.seed)

    def client(seed: int, deadline: float) -> list[tuple[Query, Any, float]]:
        answered, drawn = [], queries(seed, len(data.users))
        with connection.cursor() as cursor:
            while (started := time.perf_counter()) < deadline:
                rows = cursor.execute((query := next(drawn)).sql).fetchall()
                answered.append((query, rows, (time.perf_counter() - started) * 1000))
        return answered

    def run(threads: int) -> Figures:
        started, before = time.perf_counter(), time.process_time()
        with ThreadPoolExecutor(threads) as pool:
            running = [pool.submit(client, next(seeds), started + args.seconds) for _ in range(threads)]
        seconds, cpu_ms = time.perf_counter() - started, (time.process_time() - before) * 1000
        answered = [one for thread in running for one in thread.result()]
        for query, rows, _ in answered:
            model.check(query, answers.rows(rows), args.rows, args.rows)
        return summary([ms for _, _, ms in answered], seconds, cpu_ms)

    with duckdb.connect(config={"threads": len(os.sched_getaffinity(0))}) as connection:
        connection.from_arrow(data.events).order(order).create(TABLE)
        return medians(run, 1)


def measure(args: argparse.Namespace, data: Data, say: Callable[[str], None]) -> dict[str, dict[int, Figures]]:
    """By deployment and number of clients. Only one deployment runs at a time."""
    later = later_events(data.events, rows_per_run(args) * (1 + len(CLIENTS) * args.rounds))
    events = pa.concat_tables([data.events, later])
    model, found = Model(events), {}
    spawn = multiprocessing.get_context("spawn")
    with tempfile.TemporaryDirectory() as folder, ProcessPoolExecutor(1, spawn) as producer:
        for name, replication, start in (
            ("one node", 1, deployment.single_node(args.gamay, Path(folder, "node"))),
            ("cluster", REPLICATION, deployment.playground(args.gamay, Path(folder, "cluster"), SERVERS)),
        ):
            with start as node:
                drawn = queries(args.seed, len(data.users))
                gamay = Gamay(args, node, model, drawn, serving_data.lines(events), producer)
                say(f"production, {name}: loading")
                gamay.load(replication)
                say(f"production, {name}: measuring {', '.join(node.pids)}")
                found[name] = medians(gamay.run, args.rounds)
    return found | {name: measure_duckdb(args, data, model, order) for name, order in DUCKDB_ORDERS.items()}


def text(found: dict[str, dict[int, Figures]]) -> str:
    def cell(column: str, value: float | None) -> str:
        return "-" if value is None else f"{value:.2f}" if column.endswith(" ms") else f"{value:,.0f}"

    body = [
        [name, count, *(cell(column, row.get(column)) for column in COLUMNS)]
        for name, by_clients in found.items()
        for count, row in by_clients.items()
    ]
    return str(figures.table(["production", "clients", *COLUMNS], body))
