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
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import duckdb
import pyarrow as pa
import pyarrow.parquet as pq
from bench import answers, figures, gate, streaming, suites
from bench.deployment import Deployment, single_node
from data import gen_hits

SUITE = suites.SUITES["hits"]
SORT = ",".join(SUITE.tables[0].sort)
QUERIES: dict[str, str] = dict(SUITE.statements())
APPENDED_ROWS = 1000
MEAN_LIMIT, QUERY_LIMIT = 1.5, 3.0

Times = dict[str, dict[str, float]]


def say(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def query(node: Deployment, sql: str) -> Any:
    with node.client() as client:
        return client.ask(sql)[1]


def measure(node: Deployment, seconds: float, warm_up: float) -> Times:
    with node.client() as client:
        if warm_up:
            in_turn(lambda sql: client.ask(sql)[0], warm_up)
        return in_turn(lambda sql: client.ask(sql)[0], seconds)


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


def differences(node: Deployment, duck: Any, phase: str) -> Iterator[str]:
    for name, sql in QUERIES.items():
        expected = answers.rows(duck.execute(sql).fetchall())
        if wrong := answers.difference(expected, query(node, sql), answers.is_ordered(sql), answers.TOLERANCE):
            yield f"{phase}: {name} differs from DuckDB: {wrong}"


def run_phases(
    args: argparse.Namespace, node: Deployment, folder: Path
) -> tuple[dict[str, Times], list[str], list[str]]:
    """The times, the wrong answers and the missed targets."""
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
    node.ingest("hits", history, f"--sort={SORT}", "--time-column=event_time", f"--rows-per-segment={-(-rows // 6)}")
    segments = streaming.segment_names(node, "hits")
    phases["idle"] = measure(node, rest, warm_up=rest)

    say("appended")
    pq.write_table(later.slice(0, APPENDED_ROWS), folder / "appended.parquet")
    node.ingest("hits", folder / "appended.parquet")
    node.await_rows("hits", rows + APPENDED_ROWS)
    phases["appended"] = measure(node, rest, warm_up=0)
    duck.from_arrow(later.slice(0, APPENDED_ROWS)).insert_into("hits")
    problems = list(differences(node, duck, "appended"))
    if args.offline_only:
        return phases, problems, []

    say("ingesting")
    duck.from_arrow(later.slice(APPENDED_ROWS)).insert_into("hits")
    lines = folder / "later.jsonl"
    streaming.write_lines(later, lines)
    streaming.make_realtime(node, "hits", segments, int(args.rate * args.commit_seconds))
    node.await_rows("hits", rows)
    phases["stream idle"] = measure(node, rest, warm_up=rest)
    started = time.monotonic()
    with ThreadPoolExecutor(1) as pool, lines.open("rb") as file:
        producer = pool.submit(streaming.produce, node, "hits", file, args.rate)
        phases["ingesting"] = measure(node, args.seconds, warm_up=0)
        producer.result()
    node.await_rows("hits", rows + len(later))
    rate = len(later) / (time.monotonic() - started)
    phases["stopped"] = measure(node, rest, warm_up=0)
    commits = query(node, "SELECT COUNT(*) FROM system.segments")[0][0] - len(segments)
    print(f"{rows:,} rows, then {len(later):,} at {rate:,.0f} rows/s with {commits} commits")
    is_behind = rate < 0.9 * args.rate or commits < args.seconds // args.commit_seconds - 1
    return phases, [*problems, *differences(node, duck, "ingesting")], ["ingestion fell behind"] if is_behind else []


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
    gate.add_flag(parser)
    args = parser.parse_args()
    if min(args.scale, args.rate, args.seconds, args.commit_seconds) <= 0:
        parser.error("sizes, rates and times must be positive")
    args.cache.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=args.cache) as folder, single_node(args.gamay, Path(folder, "node")) as node:
        phases, wrong, missed = run_phases(args, node, Path(folder))
    missed += report(phases)
    if args.out:
        args.out.write_text(json.dumps({"phases": phases, "problems": wrong + missed}, indent=1) + "\n")
    return gate.exit_code(args, missed, wrong)


if __name__ == "__main__":
    sys.exit(main())
