#!/usr/bin/env python3
"""Measures query p99 during a reload and a merge of the queried table, against the same node at rest."""

import argparse
import http.client
import json
import random
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

TARGET = 1.3
SEGMENTS = 16
KEYS = 20_000
JANUARY_MS = 1_767_225_600_000
SEGMENT_MS = 12 * 3_600_000
PAUSE_SECONDS = 0.002
QUERIES = {
    "lookup": "SELECT count(*), sum(v) FROM events WHERE id = {key}",
    "group by": "SELECT g, sum(v) FROM events WHERE id BETWEEN {key} AND {key} + 500 GROUP BY g",
}
MERGE = {"1day.bucketTimePeriod": "1d", "1day.bufferTimePeriod": "1d", "1day.maxNumParallelBuckets": str(SEGMENTS)}

Latencies = dict[str, list[float]]


class Port:
    def __init__(self) -> None:
        with socket.create_server(("127.0.0.1", 0)) as probe:
            self.number: int = probe.getsockname()[1]
        self.connection = http.client.HTTPConnection("127.0.0.1", self.number, timeout=60)

    def call(self, method: str, path: str, body: object = None) -> Any:
        self.connection.request(method, path, None if body is None else json.dumps(body).encode())
        response = self.connection.getresponse()
        answer = json.load(response)
        if response.status != 200 or answer.get("exceptions"):
            raise RuntimeError(f"{path}: {answer}")
        return answer


class Node:
    def __init__(self, gamay: str) -> None:
        self.gamay, self.controller, self.broker = gamay, Port(), Port()

    def command(self, *arguments: str) -> list[str]:
        return [self.gamay, *arguments, "--json", f"--controller=http://127.0.0.1:{self.controller.number}"]

    def await_start(self) -> None:
        for _ in range(600):
            with suppress(OSError):
                self.controller.connection.connect()
                return
            time.sleep(0.1)
        raise TimeoutError("the node did not start")

    def load(self, file: Path, rows: int) -> None:
        flags = ["--table=events", "--replace", "--time-column=ts", f"--rows-per-segment={rows // SEGMENTS}"]
        subprocess.check_output(self.command("ingest", str(file), *flags))
        self.controller.connection.close()
        config = self.controller.call("GET", "/tables/events")["OFFLINE"]
        config["task"] = {"taskTypeConfigsMap": {"MergeRollupTask": MERGE}}
        self.controller.call("PUT", "/tables/events", config)

    def query_while(self, busy: Callable[[], bool], latencies: Latencies) -> None:
        while busy():
            for name, sql in QUERIES.items():
                body = {"sql": sql.format(key=random.randrange(KEYS))}
                started = time.perf_counter()
                self.broker.call("POST", "/query/sql", body)
                latencies.setdefault(name, []).append((time.perf_counter() - started) * 1000)
                time.sleep(PAUSE_SECONDS)

    def rest(self, seconds: float, latencies: Latencies) -> None:
        end = time.monotonic() + seconds
        self.query_while(lambda: time.monotonic() < end, latencies)

    def measure(self, arguments: list[str], during: Latencies, idle: Latencies) -> float:
        """Runs a job between two periods of rest, and returns its seconds."""
        self.rest(0.5, {})
        self.rest(2, idle)
        before, started = self.controller.call("GET", "/segments/events/zkmetadata"), time.monotonic()
        with subprocess.Popen(self.command(*arguments), stdout=subprocess.DEVNULL) as job:
            self.query_while(lambda: job.poll() is None, during)
        seconds = time.monotonic() - started
        self.controller.connection.close()
        if job.returncode or self.controller.call("GET", "/segments/events/zkmetadata") == before:
            raise RuntimeError(f"{arguments} failed or rewrote nothing")
        self.rest(1, {})
        self.rest(2, idle)
        return seconds


def write_rows(file: Path, rows: int) -> None:
    with file.open("w") as out:
        out.write("ts,id,g,v,payload\n")
        for row in range(rows):
            time_ms = JANUARY_MS + row * SEGMENTS * SEGMENT_MS // rows
            out.write(f"{time_ms},{row * KEYS // rows},g{row % 50},{row},x{random.randbytes(16).hex()}\n")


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


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gamay", default="target/release/gamay")
    parser.add_argument("--rows", type=int, default=4_000_000)
    parser.add_argument("--rounds", type=int, default=3)
    args = parser.parse_args()
    node = Node(args.gamay)
    jobs = {"reload": ["reload", "events", "--force"], "merge": ["task", "run", "MergeRollupTask", "events"]}
    results: dict[str, tuple[list[float], Latencies, Latencies]] = {name: ([], {}, {}) for name in jobs}
    with tempfile.TemporaryDirectory() as folder:
        write_rows(file := Path(folder, "events.csv"), args.rows)
        ports = [f"--controller-port={node.controller.number}", f"--broker-port={node.broker.number}"]
        start = [args.gamay, "start", f"--data-dir={folder}/data", *ports]
        with subprocess.Popen(start, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
            try:
                node.await_start()
                for _ in range(args.rounds):
                    node.load(file, args.rows)
                    for name, (seconds, during, idle) in results.items():
                        seconds.append(node.measure(jobs[name], during, idle))
            finally:
                process.terminate()
    met = [report(name, statistics.mean(seconds), *latencies) for name, (seconds, *latencies) in results.items()]
    sys.exit(0 if all(met) else 1)


if __name__ == "__main__":
    main()
