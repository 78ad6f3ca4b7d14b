#!/usr/bin/env python3
"""Measures the hits suite while rows arrive, beside DuckDB at rest. Takes about three minutes.

  idle        an OFFLINE table of six segments
  appended    after one more segment of 1,000 rows
  stream idle the six segments in a REALTIME table, before any row arrives
  ingesting   that table at --rate rows/s, with a commit every --commit-seconds
  stopped     afterwards, which separates the cost of the added segments from the competition for CPU

Queries run in turn over HTTP, so each one meets rows that it has not seen. Times are medians in milliseconds.
Exit code 1: a result differs from DuckDB's, ingestion fell behind, or a phase is over 1.5x slower than idle
(geometric mean) or over 3x for one query.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from itertools import islice
from pathlib import Path
from typing import Any

import duckdb
import pyarrow as pa
import pyarrow.parquet as pq
from bench import answers, engines, figures, suites
from data import gen_hits

SUITE = suites.SUITES["hits"]
SORT = ",".join(SUITE.tables[0].sort)
QUERIES: dict[str, str] = dict(SUITE.statements())
APPENDED_ROWS = 1000
POSTS_PER_SECOND = 50
MEAN_LIMIT, QUERY_LIMIT = 1.5, 3.0

Times = dict[str, dict[str, float]]


def say(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


class Node:
    def __init__(self, binary: Path, controller: str, broker: str) -> None:
        self.binary, self.controller, self.broker = binary, controller, broker

    def call(self, method: str, path: str, body: bytes | None = None, kind: str = "application/json") -> bytes:
        request = urllib.request.Request(self.controller + path, body, {"Content-Type": kind}, method=method)
        try:
            with urllib.request.urlopen(request, timeout=120) as response:
                return bytes(response.read())
        except urllib.error.HTTPError as error:
            raise SystemExit(f"{method} {path}: {error.code} {error.read().decode()}") from error

    def ingest(self, file: Path, *options: str) -> None:
        command = [str(self.binary), "ingest", str(file), "--table", "hits", "--controller", self.controller, *options]
        done = subprocess.run(command, check=False, capture_output=True, text=True)
        if done.returncode:
            raise SystemExit(done.stderr)

    def query(self, sql: str) -> Any:
        with closing(engines.Http(self.broker)) as client:
            return client.ask(sql)[1]

    def await_rows(self, rows: int) -> None:
        deadline, found = time.monotonic() + 120, None
        while time.monotonic() < deadline:
            try:
                found = self.query("SELECT COUNT(*) FROM hits")[0][0]
            except engines.Failed as error:
                found = error
            if found == rows:
                return
            time.sleep(0.05)
        raise SystemExit(f"expected {rows} rows, got {found}")

    def measure(self, seconds: float, warm_up: float) -> Times:
        with closing(engines.Http(self.broker)) as client:
            if warm_up:
                in_turn(lambda sql: client.ask(sql)[0], warm_up)
            return in_turn(lambda sql: client.ask(sql)[0], seconds)


@contextmanager
def start_node(binary: Path, folder: Path) -> Iterator[Node]:
    command = [str(binary), "start", "--data-dir", str(folder), "--controller-port", "0", "--broker-port", "0"]
    with (
        (folder.parent.parent / "live-node.log").open("w") as log,
        subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True) as process,
    ):
        try:
            addresses = {}
            for line in process.stdout or ():
                role, _, address = line.strip().partition(" ")
                addresses[role] = address.strip()
                if {"controller", "broker"} <= addresses.keys():
                    yield Node(binary, addresses["controller"], addresses["broker"].split()[0])
                    return
            raise SystemExit(f"the node did not start; see {log.name}")
        finally:
            process.terminate()


def in_turn(run: Callable[[str], float], seconds: float) -> Times:
    times: dict[str, list[float]] = {name: [] for name in QUERIES}
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        for name, sql in QUERIES.items():
            times[name].append(run(sql))
    return {name: figures.summary(taken) for name, taken in times.items()}


def later_views(history_rows: int, count: int, rate: int) -> Any:
    """More views by the same visitors, after the end of the history. Some pages and phrases are new."""
    views = gen_hits.views(gen_hits.World(history_rows, 1), 1, history_rows, count, history_rows)
    start = views["event_time"][0].value
    times = pa.array([start + row * 1000 // rate for row in range(count)], pa.timestamp("ms"))
    return views.set_column(views.column_names.index("event_time"), "event_time", times)


def make_realtime(node: Node, segments: list[str], commit_rows: int) -> None:
    """Replaces the OFFLINE table by a REALTIME table that starts with these of its segments."""
    files = [node.call("GET", f"/segments/hits_OFFLINE/{name}") for name in segments]
    config = json.loads(node.call("GET", "/tables/hits"))["OFFLINE"]
    node.call("DELETE", "/tables/hits?type=OFFLINE&retention=0d")
    config.update(tableName="hits", tableType="REALTIME")
    stream = {"streamType": "http", "realtime.segment.flush.threshold.rows": str(commit_rows)}
    config["tableIndexConfig"]["streamConfigs"] = stream
    node.call("POST", "/tables", json.dumps(config).encode())
    for file in files:
        node.call("POST", "/v2/segments?tableName=hits&tableType=REALTIME", file, "application/octet-stream")


def produce(node: Node, lines: Path, rate: int) -> None:
    due, per_post = time.monotonic(), max(1, rate // POSTS_PER_SECOND)
    with lines.open("rb") as file:
        # After a slow acknowledgement, the next request also carries the rows that have become due.
        while rows := list(islice(file, per_post + int(min(max(time.monotonic() - due, 0) * rate, 5000)))):
            node.call("POST", "/tables/hits/rows", b"".join(rows), "application/x-ndjson")
            due += len(rows) / rate
            time.sleep(max(0, due - time.monotonic()))


def differences(node: Node, duck: Any, phase: str) -> Iterator[str]:
    for name, sql in QUERIES.items():
        expected = answers.rows(duck.execute(sql).fetchall())
        if wrong := answers.difference(expected, node.query(sql), answers.is_ordered(sql), answers.TOLERANCE):
            yield f"{phase}: {name} differs from DuckDB: {wrong}"


def run_phases(args: argparse.Namespace, node: Node, folder: Path) -> tuple[dict[str, Times], list[str]]:
    history = Path(suites.parquet(SUITE.tables[0], args.scale, str(args.cache), say))
    rows, rest = pq.read_metadata(history).num_rows, args.seconds / 5
    later = later_views(rows, max(APPENDED_ROWS, int(args.rate * args.seconds)), args.rate)
    duck = duckdb.connect(folder / "duckdb", config={"threads": len(os.sched_getaffinity(0))})
    duck.execute("CREATE MACRO regexp_like(text, pattern) AS regexp_matches(text, pattern)")
    duck.read_parquet(str(history)).order(SORT).create("hits")
    duck.execute("CHECKPOINT")

    def time_duckdb(sql: str) -> float:
        started = time.perf_counter()
        duck.execute(sql).fetchall()
        return (time.perf_counter() - started) * 1000

    phases = {"duckdb": in_turn(time_duckdb, rest * 2)}
    say("idle")
    node.ingest(history, "--sort", SORT, "--time-column", "event_time", "--rows-per-segment", str(-(-rows // 6)))
    segments = json.loads(node.call("GET", "/segments/hits"))[0]["OFFLINE"]
    phases["idle"] = node.measure(rest, warm_up=rest)

    say("appended")
    pq.write_table(later.slice(0, APPENDED_ROWS), folder / "appended.parquet")
    node.ingest(folder / "appended.parquet")
    node.await_rows(rows + APPENDED_ROWS)
    phases["appended"] = node.measure(rest, warm_up=0)
    duck.from_arrow(later.slice(0, APPENDED_ROWS)).insert_into("hits")
    problems = list(differences(node, duck, "appended"))
    if args.offline_only:
        return phases, problems

    say("ingesting")
    duck.from_arrow(later.slice(APPENDED_ROWS)).insert_into("hits")
    for name in ("event_time", "event_date"):
        millis = later[name].cast(pa.timestamp("ms")).cast(pa.int64())
        later = later.set_column(later.column_names.index(name), name, millis)
    duck.register("later", later)
    lines = folder / "later.jsonl"
    duck.execute("COPY later TO ? (FORMAT json)", [str(lines)])
    make_realtime(node, segments, int(args.rate * args.commit_seconds))
    node.await_rows(rows)
    phases["stream idle"] = node.measure(rest, warm_up=rest)
    started = time.monotonic()
    with ThreadPoolExecutor(1) as pool:
        producer = pool.submit(produce, node, lines, args.rate)
        phases["ingesting"] = node.measure(args.seconds, warm_up=0)
        producer.result()
    node.await_rows(rows + len(later))
    rate = len(later) / (time.monotonic() - started)
    phases["stopped"] = node.measure(rest, warm_up=0)
    commits = node.query("SELECT COUNT(*) FROM system.segments")[0][0] - len(segments)
    print(f"{rows:,} rows, then {len(later):,} at {rate:,.0f} rows/s with {commits} commits")
    if rate < 0.9 * args.rate or commits < args.seconds // args.commit_seconds - 1:
        problems.append("ingestion fell behind")
    return phases, [*problems, *differences(node, duck, "ingesting")]


def report(phases: dict[str, Times]) -> list[str]:
    """Prints the table. Returns the missed targets."""
    columns = {phase: [times[name]["median_ms"] for name in QUERIES] for phase, times in phases.items()}
    missed = []
    for phase in (phase for phase in ("appended", "ingesting") if phase in phases):
        ratios = columns[f"{phase}/idle"] = [a / b for a, b in zip(columns[phase], columns["idle"], strict=True)]
        columns[f"duckdb/{phase}"] = [a / b for a, b in zip(columns["duckdb"], columns[phase], strict=True)]
        missed += [f"{phase}: {n} is {r:.1f}x idle" for n, r in zip(QUERIES, ratios, strict=True) if r > QUERY_LIMIT]
        if (mean := statistics.geometric_mean(ratios)) > MEAN_LIMIT:
            missed.append(f"{phase}: the suite is {mean:.2f}x idle")
    if "ingesting" in phases:
        columns["ingesting p95"] = [phases["ingesting"][name]["p95_ms"] for name in QUERIES]
    body = [[name, *(f"{column[at]:.2f}" for column in columns.values())] for at, name in enumerate(QUERIES)]
    body.append(["geometric mean", *(f"{statistics.geometric_mean(column):.2f}" for column in columns.values())])
    print(figures.table(["query", *columns], body))
    return missed


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--gamay", type=Path, default="target/release/gamay", help="the binary to measure")
    parser.add_argument("--cache", type=Path, default=Path.home() / ".cache/gamay/bench", help="folder for data")
    parser.add_argument("--scale", type=float, default=1.0, help="1 is 5 million rows")
    parser.add_argument("--rate", type=int, default=20_000, help="rows per second")
    parser.add_argument("--seconds", type=float, default=35, help="length of the ingestion")
    parser.add_argument("--commit-seconds", type=float, default=10)
    parser.add_argument("--offline-only", action="store_true", help="stop after the append, to compare older binaries")
    parser.add_argument("--out", type=Path, help="also write the times as JSON")
    args = parser.parse_args()
    if min(args.scale, args.rate, args.seconds, args.commit_seconds) <= 0:
        parser.error("sizes, rates and times must be positive")
    args.cache.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=args.cache) as folder, start_node(args.gamay, Path(folder, "node")) as node:
        phases, problems = run_phases(args, node, Path(folder))
    problems += report(phases)
    if args.out:
        args.out.write_text(json.dumps({"phases": phases, "problems": problems}, indent=1) + "\n")
    for problem in problems:
        say(problem)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
