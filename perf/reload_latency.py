#!/usr/bin/env python3
"""Measures query p99 during a reload and a merge of the queried table, against the same node at rest."""

import argparse
import random
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from bench import engines, gate, numbered_rows
from bench.deployment import Deployment, single_node
from harness import request

TARGET = 1.3
SEGMENTS = 16
GROUPS = 50
JANUARY_MS = 1_767_225_600_000
SEGMENT_MS = 12 * 3_600_000
PAUSE_SECONDS = 0.002
QUERIES = {
    "lookup": numbered_rows.LOOKUP,
    "group by": "SELECT g, sum(v) FROM {table} WHERE id BETWEEN {key} AND {key} + 500 GROUP BY g",
}
MERGE = {"1day.bucketTimePeriod": "1d", "1day.bufferTimePeriod": "1d", "1day.maxNumParallelBuckets": str(SEGMENTS)}

Latencies = dict[str, list[float]]


class Benchmark:
    def __init__(self, node: Deployment, rows: int) -> None:
        self.node, self.rows = node, rows
        self.client = engines.Http(node.broker, options="")

    def command(self, *arguments: str) -> list[str]:
        return [str(self.node.gamay), *arguments, "--json", f"--controller={self.node.controller}"]

    def call(self, method: str, path: str, body: object = None) -> Any:
        return request(method, self.node.controller + path, body).ok()

    def load(self, file: Path) -> None:
        flags = ["--table=events", "--replace", "--time-column=ts", f"--rows-per-segment={self.rows // SEGMENTS}"]
        subprocess.check_output(self.command("ingest", str(file), *flags))
        config = self.call("GET", "/tables/events")["OFFLINE"]
        config["task"] = {"taskTypeConfigsMap": {"MergeRollupTask": MERGE}}
        self.call("PUT", "/tables/events", config)

    def is_correct(self, query: str, key: int, found: list[Any]) -> bool:
        if query == "lookup":
            return found == numbered_rows.lookup(key, self.rows)
        rows = numbered_rows.rows_of(key, key + 500, self.rows)
        sums = {f"g{row % GROUPS}": numbered_rows.total(rows[at::GROUPS]) for at, row in enumerate(rows[:GROUPS])}
        # Without a LIMIT, any ten groups are returned.
        return len(dict(found)) == min(10, len(sums)) and dict(found).items() <= sums.items()

    def query_while(self, busy: Callable[[], bool], latencies: Latencies) -> None:
        while busy():
            for name, sql in QUERIES.items():
                key = random.randrange(numbered_rows.KEYS)
                milliseconds, found = self.client.ask(sql.format(table="events", key=key))
                if not self.is_correct(name, key, found):
                    raise engines.Failed(f"INCORRECT {name} of {key}: {found}")
                latencies.setdefault(name, []).append(milliseconds)
                time.sleep(PAUSE_SECONDS)

    def rest(self, seconds: float, latencies: Latencies) -> None:
        end = time.monotonic() + seconds
        self.query_while(lambda: time.monotonic() < end, latencies)

    def measure(self, arguments: list[str], during: Latencies, idle: Latencies) -> float:
        """Runs a job between two periods of rest, and returns its seconds."""
        self.rest(0.5, {})
        self.rest(2, idle)
        before, started = self.call("GET", "/segments/events/zkmetadata"), time.monotonic()
        with subprocess.Popen(self.command(*arguments), stdout=subprocess.DEVNULL) as job:
            self.query_while(lambda: job.poll() is None, during)
        seconds = time.monotonic() - started
        if job.returncode or self.call("GET", "/segments/events/zkmetadata") == before:
            raise RuntimeError(f"{arguments} failed or rewrote nothing")
        self.rest(1, {})
        self.rest(2, idle)
        return seconds


def write_rows(file: Path, rows: int) -> None:
    with file.open("w") as out:
        out.write("ts,id,g,v,payload\n")
        for row in range(rows):
            time_ms = JANUARY_MS + row * SEGMENTS * SEGMENT_MS // rows
            key = numbered_rows.key_of(row, rows)
            out.write(f"{time_ms},{key},g{row % GROUPS},{row},x{random.randbytes(16).hex()}\n")


def report(job: str, seconds: float, during: Latencies, idle: Latencies) -> bool:
    ratios = []
    for query in QUERIES:
        busy, rest = (statistics.quantiles(times[query], n=100, method="inclusive")[98] for times in (during, idle))
        ratios.append(busy / rest)
        print(
            f"{job} ({seconds:.1f} s), {query}: p99 {busy:.2f} ms over {len(during[query])} queries,"
            f" idle {rest:.2f} ms, ratio {busy / rest:.2f} (target {TARGET})"
        )
    return max(ratios) <= TARGET


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gamay", default="target/release/gamay")
    parser.add_argument("--rows", type=int, default=4_000_000)
    parser.add_argument("--rounds", type=int, default=3)
    gate.add_flag(parser)
    args = parser.parse_args()
    jobs = {"reload": ["reload", "events", "--force"], "merge": ["task", "run", "MergeRollupTask", "events"]}
    results: dict[str, tuple[list[float], Latencies, Latencies]] = {name: ([], {}, {}) for name in jobs}
    with tempfile.TemporaryDirectory() as folder:
        write_rows(file := Path(folder, "events.csv"), args.rows)
        with single_node(args.gamay, Path(folder)) as node:
            benchmark = Benchmark(node, args.rows)
            for _ in range(args.rounds):
                benchmark.load(file)
                for name, (seconds, during, idle) in results.items():
                    seconds.append(benchmark.measure(jobs[name], during, idle))
    missed = [job for job, (seconds, *times) in results.items() if not report(job, statistics.mean(seconds), *times)]
    return gate.exit_code(args, missed)


if __name__ == "__main__":
    sys.exit(main())
